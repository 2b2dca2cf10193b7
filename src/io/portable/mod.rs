//! The portable backend: `std::fs` and blocking calls, on every platform.

mod dir;
mod file;
mod fs;
#[cfg(target_os = "linux")]
mod inotify;
#[cfg(unix)]
mod kept;
#[cfg(unix)]
mod listing;
#[cfg(unix)]
mod owner;
pub(crate) mod queue;
#[cfg(target_os = "linux")]
mod read_ahead;
#[cfg(unix)]
mod spares;
mod storage;
#[cfg(unix)]
mod writable;

#[cfg(all(test, unix))]
pub(crate) use dir::LISTED;
#[cfg(feature = "datawal")]
pub(crate) use fs::FileLock;
#[cfg(unix)]
pub(crate) use owner::try_set_owner;
pub use queue::StdQueue;
pub use storage::StdStorage;

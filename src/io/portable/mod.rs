//! The portable backend: `std::fs` and blocking calls, on every platform.

pub(super) mod file;
pub(crate) mod queue;
#[cfg(target_os = "linux")]
mod read_ahead;
mod storage;
#[cfg(target_os = "linux")]
mod uncached;

pub use queue::StdQueue;
pub use storage::StdStorage;

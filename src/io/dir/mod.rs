//! A log's directory on a real file system, and what guards it against other programs. Both
//! backends use this through [`StdStorage`](super::StdStorage).
//!
//! | file | job | platform |
//! |---|---|---|
//! | `handle` | opens the directory once, and finds out whether it is still in place | all |
//! | `fs` | opens only regular files, identifies them, and locks them | all |
//! | `beacon` | shows any reader that a file is locked | Linux |
//! | `kept` | checks that files keep their names and their lengths | Unix |
//! | `spares` | checks that the spare that is installed is the one that is written | Unix |
//! | `writable` | replaces a file that has another hard link | Unix |
//! | `grant` | the rule for the owner and the rights of every new file | Unix |
//! | `joining` | gives the new files of a log the rights of its `state` | Unix |
//! | `owner` | the ids of a file that a user namespace really maps | Unix |
//! | `process` | the umask, the ids and the user namespace of this process | Unix |
//! | `rights` | reads, combines and sets modes and access control lists | Unix |
//! | `listing` | one recent listing for all shards | Unix |
//! | `inotify` | reports the changes of another process | Linux |
//! | `tail_locks` | shows a writer the tails of other processes | Linux |

pub(super) mod beacon;
pub(super) mod fs;
#[cfg(unix)]
pub(super) mod grant;
mod handle;
#[cfg(target_os = "linux")]
pub(super) mod inotify;
#[cfg(unix)]
pub(super) mod joining;
#[cfg(unix)]
pub(super) mod kept;
#[cfg(unix)]
pub(super) mod listing;
#[cfg(unix)]
pub(super) mod owner;
#[cfg(unix)]
pub(super) mod process;
#[cfg(unix)]
pub(super) mod rights;
#[cfg(unix)]
pub(super) mod spares;
pub(super) mod tail_locks;
#[cfg(unix)]
pub(super) mod writable;

pub(super) use handle::Dir;
#[cfg(all(test, unix))]
pub(crate) use handle::LISTED;

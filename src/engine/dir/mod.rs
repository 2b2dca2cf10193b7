//! The directories of logs and their copies.
//!
//! | file | job |
//! |---|---|
//! | `listed` | a reader begins with names that were listed for many shards |
//! | `log_dir` | creates a log's directory, or checks that it may hold a log |
//! | `look` | asks whether a path exists, and fails if that is unknown |
//! | `partial_dir` | a new directory that gets its final name once it is complete |
//! | `private` | closes a private log's replica or archive to other users |
//! | `shard_files` | one listing of a directory for all its shards |
//! | `target_dir` | which existing directory a copy may replace |

mod listed;
pub(crate) mod log_dir;
pub(crate) mod look;
pub(crate) mod partial_dir;
#[cfg(unix)]
pub(crate) mod private;
pub(crate) mod shard_files;
pub(crate) mod target_dir;

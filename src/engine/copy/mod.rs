//! Calls that write a log as files, without opening it.
//!
//! | file | job |
//! |---|---|
//! | `backup` | a consistent copy of a log that may be in use |
//! | `shards_backup` | such copies of several shards in one directory |
//! | `shard_set` | which shards a directory has, and which it should have |
//! | `restore` | puts a copy of a backup in place of a log |
//! | `replace` | exchanges a log for a new one inside its directory |
//! | `salvage` | copies the intact records of a damaged log, truncates it, or repairs it |
//! | `rebuild` | a log from records that already have sequence numbers and times |
//! | `exported` | what an export takes besides the records |
//! | `replica` | a log that takes another log's batches |
//! | `gather` | the large writes of a rebuild and of a replica |
//! | `new_log` | completes and verifies the new directory |

pub(crate) mod backup;
mod exported;
mod gather;
mod new_log;
pub(crate) mod rebuild;
pub(crate) mod replace;
pub(crate) mod replica;
mod restore;
pub(crate) mod salvage;
pub(crate) mod shard_set;
pub(crate) mod shards_backup;

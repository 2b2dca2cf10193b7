//! Reading: returns records from disk to callers, while the log is appended to and truncated.
//!
//! | file | what it does |
//! |---|---|
//! | `record`, `slot` | a record, and its position; the same in 20 bytes |
//! | `reader`, `missing` | an iterator over records, and what it says where one is missing |
//! | `replay` | records while recovery verifies them; logs opened to read only |
//! | `tail/` | follows the end of a log, of this process or of another one |
//! | `segments`, `file_cache` | the segments that exist, and their open files |
//! | `appended`, `recent` | a record before it is written; the newest batches, in memory |
//! | `places` | where some batches lie: a reader that begins in the middle scans little |
//! | `cuts`, `watch` | what was truncated meanwhile, by this process or by another one |

mod appended;
pub(crate) mod cuts;
pub(crate) mod file_cache;
mod missing;
pub(crate) mod places;
pub(crate) mod reader;
pub(crate) mod recent;
pub(crate) mod record;
pub(crate) mod replay;
pub(crate) mod segments;
pub(crate) mod slot;
pub(crate) mod tail;
pub(crate) mod watch;

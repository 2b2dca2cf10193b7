//! Reading: returns records from disk to callers, while the log is appended to and truncated.
//!
//! | file | what it does |
//! |---|---|
//! | `slot` | a record's position in 20 bytes |
//! | `reader`, `missing` | an iterator over records, and what it says where one is missing |
//! | `replay` | records while recovery verifies them; logs opened to read only |
//! | `tail/` | follows the end of a log, of this process or of another one |
//! | `appended` | reads a record before it is written |

mod appended;
mod missing;
pub(crate) mod reader;
pub(crate) mod replay;
pub(crate) mod slot;
pub(crate) mod tail;
#[cfg(test)]
mod tests;

//! Copies: calls that write a new log as files, without opening it.
//!
//! | file | job |
//! |---|---|
//! | `backup` | a consistent copy of a log that may be in use |
//! | `salvage` | the intact records of a damaged log |
//! | `rebuild` | a log from records that already have sequence numbers and times |
//! | `new_log` | completes and verifies the new directory |

pub(crate) mod backup;
mod new_log;
pub(crate) mod rebuild;
pub(crate) mod salvage;

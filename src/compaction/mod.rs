//! What the key-value log and the log of streams share to free space: both append what is live in
//! their oldest segments again, and then remove these, oldest first.
//!
//! | file | purpose |
//! |---|---|
//! | `group` | how many records are copied as one batch |
//! | `retired` | the segments that nothing live is in, and who may still read them |
//! | `compactor` | the thread that compacts in the background |

mod compactor;
mod group;
mod retired;

pub(crate) use compactor::{Compact, Compactor};
pub(crate) use group::{GROUP_BYTES, GroupRoom};
pub(crate) use retired::{Pin, Retired};

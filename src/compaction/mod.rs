//! Compaction machinery shared by the key-value log and streams. Both copy the live records of
//! their oldest segments to the end of the log, and then remove those segments, oldest first.
//!
//! | file | purpose |
//! |---|---|
//! | `compactor` | the background thread, and the write path that waits for it |
//! | `scheduler` | when the thread compacts, and its backoff after a failure |
//! | `space` | disk usage, the space limit, and the thresholds for compaction |
//! | `backlog` | the garbage that consumers hold, and that for which no writer is throttled |
//! | `extent` | how far a compaction may go beside consumers and readers |
//! | `horizon` | how far a call goes that continues an earlier one |
//! | `throttle` | the writers that wait for compaction |
//! | `wait_list` | the order in which they continue |
//! | `credit` | what those writers may write, for the progress of a compaction |
//! | `pacing` | when a compaction spares the disk |
//! | `copies` | copies live records, and points their keys or streams to the copies |
//! | `group` | which records are copied in one batch |
//! | `retired` | compacted segments, and the readers that pin them |
//! | `removals` | when those segments are removed |

mod backlog;
mod compactor;
mod copies;
mod credit;
mod extent;
mod group;
mod horizon;
mod pacing;
mod removals;
mod retired;
mod scheduler;
mod space;
mod throttle;
mod wait_list;

pub(crate) use backlog::Held;
pub(crate) use compactor::{Compactor, is_disk_full};
#[cfg(test)]
pub(crate) use copies::COPIES_BYTES;
pub(crate) use copies::{Candidate, Copies, Locations};
pub(crate) use credit::RunCredit;
pub(crate) use group::GROUP_BYTES;
pub(crate) use horizon::Horizon;
pub(crate) use retired::{Pin, Retired};
pub(crate) use scheduler::Compact;
pub(crate) use space::{Caller, Space, Tally};
pub(crate) use throttle::Pressure;

/// The first advice for a damaged record that stops a compaction. The others give the record up.
pub(crate) const REPAIR: &str =
    "close the log and take the record from a copy with `ringwal repair`; without a copy, ";

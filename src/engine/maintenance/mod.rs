//! Maintenance: calls that manage a log and its disk space.
//!
//! | file | job |
//! |---|---|
//! | `checkpoint` | stores checkpoints and votes, and acknowledges losses |
//! | `blocking` | async versions of those calls, which run on a helper thread |
//! | `truncate` | rotation, and truncation at both ends |
//! | `restart` | restarts the log at a higher sequence number |
//! | `copied` | marks a new log as the compacted copy of another |
//! | `retention` | chooses the segments that exceed the size or age limit |
//! | `budget` | counts the log's files against the size limit |
//! | `upkeep` | the thread that applies retention and exports the lag of consumers |
//! | `emergency` | restores the emergency segments, and seals a segment to free space for copies |
//! | `scrub` | verifies a log from the disk, at a limited rate |
//! | `stats` | statistics from the batch headers |
//! | `disk_space` | whether the next segment fits, and what can be freed, for the command |
//! | `inspect` | finds one batch, and summarizes the records, for the command |

mod blocking;
pub(crate) mod budget;
mod checkpoint;
mod copied;
pub(crate) mod disk_space;
mod emergency;
mod inspect;
mod restart;
mod retention;
mod scrub;
pub(crate) mod stats;
pub(crate) mod truncate;
mod upkeep;

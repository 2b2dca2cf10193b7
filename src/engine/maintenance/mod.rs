//! Maintenance: calls that manage a log without appending to it.
//!
//! | file | job |
//! |---|---|
//! | `checkpoint` | stores checkpoints and votes, and acknowledges losses |
//! | `blocking` | async versions of those calls, which run on a helper thread |
//! | `truncate` | rotation, and truncation at both ends |
//! | `restart` | restarts the log at a higher sequence number |
//! | `retention` | chooses the segments that exceed the size or age limit |
//! | `upkeep` | the thread that applies retention and exports the lag of consumers |
//! | `scrub` | verifies a log from the disk, at a limited rate |
//! | `stats` | statistics from the batch headers |

mod blocking;
mod checkpoint;
mod restart;
mod retention;
mod scrub;
pub(crate) mod stats;
pub(crate) mod truncate;
mod upkeep;

//! [`Target`]: the end that a restore is asked for.

use ringwal::Seq;

/// Where a restored log ends. Unless it is an [excerpt](crate::Start), it ends with a whole batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Target {
    /// At the last archived record.
    Latest,
    /// At the last batch that ends at or before this record. An excerpt ends at this very record.
    Seq(Seq),
    /// Before the first batch that is later than this time, in nanoseconds since the Unix epoch.
    /// A batch has its [wall-clock time](ringwal::replication::History::wall_time_of), and a
    /// [notice](crate::Archive::on_notice) says if that is in doubt. If the log's clock was set
    /// back across that time, the restore ends at one of the crossings.
    /// A batch that the store had received a minute before this time is never later than it.
    /// Another notice names an earlier timeline that had other records at this time.
    ///
    /// The times of an import can be in any order, so finding an end among them downloads the
    /// entries before it.
    TimeNanos(u64),
}

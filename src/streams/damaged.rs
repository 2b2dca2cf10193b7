//! Damaged live records that stop compaction.

use crate::compaction::REPAIR;
use crate::streams::id::StreamId;

/// A damaged record that compaction cannot copy; see
/// [`Streams::damaged`](crate::streams::Streams::damaged).
///
/// If a copy of the log has the record, close the log and [repair](crate::Builder::repair_from) it.
/// Otherwise give the record up:
///
/// ```
/// use ringwal::streams::Streams;
///
/// let dir = tempfile::tempdir()?;
/// let streams = Streams::open(dir.path().join("log"))?;
/// for damaged in streams.damaged() {
///     let stream = streams.stream(damaged.stream)?;
///     match damaged.index {
///         Some(index) => stream.truncate_before(index + 1)?, // also drops earlier records
///         None => drop(stream.set_meta(stream.meta()?)?),    // memory has an intact copy
///     }
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DamagedEntry {
    /// The stream that the record belongs to.
    pub stream: StreamId,
    /// Its index, or `None` for the record that holds the stream's metadata and first index.
    pub index: Option<u64>,
}

impl DamagedEntry {
    /// Explains how to get compaction past this record, one of `count` damaged ones.
    pub(crate) fn remedy(&self, count: usize) -> String {
        let stream = &self.stream;
        let what = match self.index {
            Some(index) => format!(
                "index {index} of stream {stream}: {REPAIR}once you have copied the other entries \
                 that you need, remove it with truncate_before({}) or truncate_after({:?}), or \
                 delete the stream",
                index + 1,
                index.checked_sub(1)
            ),
            None => format!("the metadata of stream {stream}: write it again with set_meta"),
        };
        match count {
            1 => format!("compaction cannot copy {what}"),
            _ => format!(
                "compaction cannot copy {what} (Streams::damaged lists all {count} records)"
            ),
        }
    }
}

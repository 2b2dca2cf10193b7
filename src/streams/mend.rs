//! Mending: makes a log of streams open again after a salvage, which may have left changes behind.

use std::ops::Range;
use std::path::PathBuf;

use crate::streams::StreamId;
use crate::streams::builder::StreamsBuilder;
use crate::streams::record::{Head, Step};
use crate::streams::replay::{Gap, Replay};
use crate::{Result, Salvage};

/// A stream that lacks records after a salvage. It begins with the oldest record that it has, and
/// ends before the next one that it lacks.
///
/// ```
/// use ringwal::streams::CutStream;
///
/// fn describe(cut: &CutStream) -> String {
///     format!("stream {} goes on at {}", cut.id, cut.next_index)
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CutStream {
    /// Its number or name.
    pub id: StreamId,
    /// The indexes that it lacks before its oldest record; often none. Either those records are
    /// lost, or the truncation that removed them is, and with it the stream's metadata.
    pub missing_at_front: Range<u64>,
    /// The index at which it goes on.
    pub next_index: u64,
    /// How many whole records it loses, because they lie behind that index.
    pub records_lost: u64,
}

impl CutStream {
    fn of((id, gap): (StreamId, Gap)) -> CutStream {
        let missing_at_front = gap.first..gap.kept.first;
        CutStream { id, missing_at_front, next_index: gap.kept.next, records_lost: gap.behind }
    }
}

impl Salvage {
    /// The streams that will lack a record in the new log. [`StreamsBuilder::mend`] cuts each of
    /// them, with one more record of the log for each end. This reads everything that can be saved.
    ///
    /// ```
    /// use ringwal::Log;
    /// use ringwal::streams::Streams;
    ///
    /// let dir = tempfile::tempdir()?;
    /// Streams::open(dir.path().join("log"))?.stream("orders")?.append("paid")?;
    /// let found = Log::builder(dir.path().join("log")).salvage()?;
    /// assert!(found.cut_streams()?.is_empty());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::NotALog`](crate::Error::NotALog) if it is no log of streams, and as
    /// [`write_to`](Self::write_to).
    pub fn cut_streams(&self) -> Result<Vec<CutStream>> {
        let (dir, mut replay) = (PathBuf::from(self.dir()), Replay::default());
        self.for_each_record(&mut |place, bytes| replay.take(&dir, place, bytes))?;
        Ok(replay.gaps().into_iter().map(CutStream::of).collect())
    }
}

impl StreamsBuilder {
    /// [Cuts](CutStream) each stream that lacks a record, durably, so that a
    /// [salvaged](crate::Builder::salvage) log opens again. Returns those streams. Changes nothing
    /// if no record is missing.
    ///
    /// If the lost changes were truncations, a stream may have records again that had been removed
    /// or replaced. So do not let a Raft node go on with such a log: replace it by a new one.
    ///
    /// ```
    /// use ringwal::streams::Streams;
    ///
    /// let dir = tempfile::tempdir()?;
    /// Streams::open(dir.path().join("log"))?.stream("orders")?.append("paid")?;
    /// assert!(Streams::builder(dir.path().join("log")).mend()?.is_empty());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// As [`open`](Self::open).
    pub fn mend(self) -> Result<Vec<CutStream>> {
        let (engine, _) = self.checked()?;
        let dir = engine.options.dir.clone();
        let mut replay = Replay::default();
        let log = engine.open_replaying(|place, bytes| replay.take(&dir, place, bytes))?;
        let gaps = replay.gaps();
        for (id, Gap { kept, .. }) in &gaps {
            let beginning = Step::Beginning { first: kept.first, meta: &kept.meta };
            for step in [beginning, Step::End { next: kept.next }] {
                log.append(step.encode(id.as_ref(), &mut Head::new()).concat())?;
            }
        }
        log.close()?;
        Ok(gaps.into_iter().map(CutStream::of).collect())
    }
}

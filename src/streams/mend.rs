//! Repairs a salvaged log of streams, so that it opens although some records are missing.

use std::ops::Range;
use std::path::Path;
use std::time::SystemTime;

use crate::streams::StreamId;
use crate::streams::builder::StreamsBuilder;
use crate::streams::record::{Head, Step};
use crate::streams::replay::{Gap, Replay};
use crate::{BackupReport, Result, Salvage};

/// A stream that a salvage truncates because it has a gap. It starts with its oldest saved record
/// and ends before its first missing one.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CutStream {
    /// Its number or name.
    pub id: StreamId,
    /// The missing indexes before its oldest record; usually empty. Either those records are lost,
    /// or the truncation that removed them is lost together with the stream's metadata.
    pub missing_at_front: Range<u64>,
    /// The index of its next append.
    pub next_index: u64,
    /// The missing indexes from that one up to its next intact record; empty if it has none.
    pub gap: Range<u64>,
    /// The number of intact records that it loses because they follow the gap.
    pub records_lost: u64,
}

impl CutStream {
    fn of(id: StreamId, gap: Gap) -> CutStream {
        let missing_at_front = gap.first..gap.kept.first;
        let next_index = gap.kept.next;
        let later = gap.runs.iter().map(|run| run.start).find(|start| *start > next_index);
        let missing = next_index..later.unwrap_or(next_index);
        CutStream { id, missing_at_front, next_index, gap: missing, records_lost: gap.behind }
    }
}

impl Salvage {
    /// The streams that will have a gap in the new log. [`StreamsBuilder::mend`] truncates each of
    /// them, which appends two records per stream. This call reads all saved records.
    ///
    /// # Errors
    ///
    /// [`Error::NotALog`](crate::Error::NotALog) if this is not a log of streams. Other errors are
    /// as for [`write_to`](Self::write_to).
    pub fn cut_streams(&self) -> Result<Vec<CutStream>> {
        self.cut_streams_filling(&[])
    }

    /// The missing indexes between the saved records of each stream, in order. Filling them with
    /// [`write_mended_to`](Self::write_mended_to) keeps the records after them. A stream is left
    /// out if it lacks more indexes than the log has lost records.
    ///
    /// # Errors
    ///
    /// As [`cut_streams`](Self::cut_streams).
    pub fn stream_gaps(&self) -> Result<Vec<(StreamId, Range<u64>)>> {
        let mut gaps = Vec::new();
        for (id, gap) in self.replay_streams(&[])? {
            let missing = gap.runs.windows(2).map(|pair| pair[0].end..pair[1].start);
            let missing: Vec<_> = missing.filter(|range| !range.is_empty()).collect();
            if missing.iter().map(|range| range.end - range.start).sum::<u64>()
                <= self.records_lost()
            {
                gaps.extend(missing.into_iter().map(|range| (id.clone(), range)));
            }
        }
        Ok(gaps)
    }

    /// Like [`cut_streams`](Self::cut_streams), if the gaps in `fill` are filled.
    ///
    /// # Errors
    ///
    /// As [`cut_streams`](Self::cut_streams).
    pub fn cut_streams_filling(&self, fill: &[(StreamId, Range<u64>)]) -> Result<Vec<CutStream>> {
        Ok(self.replay_streams(fill)?.into_iter().map(|(id, gap)| CutStream::of(id, gap)).collect())
    }

    /// [`write_to`](Self::write_to) and [`StreamsBuilder::mend`] in one atomic step, so that the
    /// new log of streams opens as soon as it exists.
    ///
    /// Each index in `fill` gets an empty record as a placeholder. Pass some or all of the
    /// [`stream_gaps`](Self::stream_gaps), or none to truncate every stream at its first gap.
    ///
    /// # Errors
    ///
    /// As [`cut_streams`](Self::cut_streams).
    pub fn write_mended_to(
        &self,
        target: impl AsRef<Path>,
        fill: &[(StreamId, Range<u64>)],
    ) -> Result<BackupReport> {
        let gaps = self.replay_streams(fill)?;
        let mut log = self.write_unfinished(target.as_ref())?;
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let now = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX);
        for record in placeholders(fill).chain(gaps.iter().flat_map(|(id, gap)| mending(id, gap))) {
            log.push(now, [record])?;
        }
        log.finish()
    }

    /// Replays the saved records and the placeholders. Returns the streams that still have a gap.
    fn replay_streams(&self, fill: &[(StreamId, Range<u64>)]) -> Result<Vec<(StreamId, Gap)>> {
        let mut replay = Replay::default();
        let mut last = None;
        self.for_each_record(&mut |position, bytes| {
            replay.take(self.dir(), *last.insert(position), bytes)
        })?;
        // No record is read back, so any location serves for a placeholder.
        if let Some(position) = last {
            placeholders(fill).try_for_each(|bytes| replay.take(self.dir(), position, &bytes))?;
        }
        Ok(replay.gaps())
    }
}

/// An empty record for each index in `fill`.
fn placeholders(fill: &[(StreamId, Range<u64>)]) -> impl Iterator<Item = Vec<u8>> {
    fill.iter().flat_map(|(id, indexes)| {
        let step = |index| Step::Record { index, data: &[] };
        indexes.clone().map(move |index| step(index).encode(id.as_ref(), &mut Head::new()).concat())
    })
}

/// The two records that cut a stream to the range that it keeps.
fn mending(id: &StreamId, Gap { kept, .. }: &Gap) -> [Vec<u8>; 2] {
    [Step::Beginning { first: kept.first, meta: &kept.meta }, Step::End { next: kept.next }]
        .map(|step| step.encode(id.as_ref(), &mut Head::new()).concat())
}

impl StreamsBuilder {
    /// Repairs a [salvaged](crate::Builder::salvage) log so that it opens again: durably
    /// [truncates](CutStream) each stream that has a gap, and returns those streams. Changes
    /// nothing if there is no gap.
    ///
    /// If a truncation was lost, removed or replaced records may reappear. So do not restart a Raft
    /// node from such a log; replace the node.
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
    #[doc(alias = "repair")]
    pub fn mend(self) -> Result<Vec<CutStream>> {
        let (engine, _) = self.checked()?;
        let dir = engine.options.dir.clone();
        let mut replay = Replay::default();
        let log = engine.open_replaying(|place, bytes| replay.take(&dir, place, bytes))?;
        let gaps = replay.gaps();
        for record in gaps.iter().flat_map(|(id, gap)| mending(id, gap)) {
            log.append(record)?;
        }
        log.close()?;
        Ok(gaps.into_iter().map(|(id, gap)| CutStream::of(id, gap)).collect())
    }
}

//! Statistics of disk use, by stream and by segment.

use std::cell::RefCell;
use std::sync::Arc;

use crate::streams::StreamId;
use crate::streams::live::{BySegment, Count};
use crate::streams::replay::Replay;
use crate::streams::shared::{Shared, StreamCell};
use crate::streams::state::{Bounds, LOCKED_SLOTS};
use crate::{Builder, Error, Kind, Recovery, Replayed, Result, Segment, Seq, Slot, Verdict};

/// Disk use by stream and by segment; see [`Streams::stats`](crate::streams::Streams::stats).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamsStats {
    /// The streams that exist: numbers first, then names.
    pub streams: Vec<StreamStats>,
    /// The segments, oldest first.
    pub segments: Vec<SegmentUse>,
    /// The size of all live records and metadata, including record headers.
    pub live_bytes: u64,
    /// The size of all segments up to the end of their last batches: live and dead records, batch
    /// headers and padding.
    pub log_bytes: u64,
    /// The disk space set aside for truncations and compaction, which `log_bytes` excludes. It is 0
    /// in the result of [`StreamsStats::of`].
    pub reserve_bytes: u64,
}

/// The disk use of one stream.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamStats {
    /// Its number or name.
    pub id: StreamId,
    /// The index of its first record.
    pub first_index: u64,
    /// The index of its next record.
    pub next_index: u64,
    /// The size of its records and metadata in the log, including record headers.
    pub live_bytes: u64,
    /// The first sequence number of the oldest segment that holds one of its records. Compaction
    /// moves the records once that is worthwhile.
    pub oldest_segment: Option<Seq>,
}

/// How much of a segment is live.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SegmentUse {
    /// Its first sequence number.
    pub first_seq: Seq,
    /// Its size up to the end of its last batch.
    pub bytes: u64,
    /// The live bytes in it.
    pub live_bytes: u64,
    /// The live records in it.
    pub live_records: u64,
}

impl StreamsStats {
    /// Computes the statistics of a log that is closed, or open in another process. This reads the
    /// whole log, takes no lock and changes nothing.
    ///
    /// ```
    /// use ringwal::Log;
    /// use ringwal::streams::{Streams, StreamsStats};
    ///
    /// let dir = tempfile::tempdir()?;
    /// Streams::open(dir.path())?.stream(7)?.append("record")?;
    /// let stats = StreamsStats::of(Log::builder(dir.path()))?;
    /// assert_eq!(stats.streams[0].next_index, 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// As [`Builder::read_only`]; [`Error::OtherKind`] and
    /// [`Error::NotALog`] if it is not a log of streams; [`Error::Corrupt`] if it is damaged.
    pub fn of(log: Builder) -> Result<StreamsStats> {
        let dir = &log.options.dir.clone();
        let replay = RefCell::new(Replay::default());
        // The engine may scan the directory several times; each attempt starts from scratch.
        let begin = &mut || *replay.borrow_mut() = Replay::default();
        let take = &mut |record: Replayed<'_>| {
            replay.borrow_mut().take(dir, record.record_ref(), record.data())
        };
        let reader = log.kind(Some(Kind::Streams)).read_only_std(begin, take)?;
        if let Some(Recovery { verdict: Verdict::Corrupt, corruption: Some(corruption), .. }) =
            reader.recovery()
        {
            return Err(Error::Corrupt(corruption.clone()));
        }
        let replay = replay.into_inner();
        let mut live = BySegment::default();
        let mut streams = Vec::with_capacity(replay.len());
        for found in replay.finish(dir) {
            let (id, state) = found?;
            let mut stats = StreamStats::empty(id, state.bounds());
            stats.add(state.live().map(|(_, slot)| slot), &mut live);
            streams.push(stats);
        }
        Ok(StreamsStats::new(streams, &reader.found_segments(), &live))
    }

    fn new(mut streams: Vec<StreamStats>, segments: &[Segment], live: &BySegment) -> StreamsStats {
        streams.sort_unstable_by(|a, b| a.id.cmp(&b.id));
        let segments = segments.iter().map(|segment| {
            let Count { records: live_records, bytes: live_bytes } =
                live.in_segment(segment.first_seq);
            let first_seq = segment.first_seq;
            let bytes = segment.bytes;
            SegmentUse { first_seq, bytes, live_bytes, live_records }
        });
        let segments: Vec<SegmentUse> = segments.collect();
        StreamsStats {
            live_bytes: live.bytes(),
            log_bytes: segments.iter().map(|segment| segment.bytes).sum(),
            reserve_bytes: 0,
            streams,
            segments,
        }
    }
}

impl Shared {
    pub(crate) fn stats(&self) -> StreamsStats {
        let mut live = BySegment::default();
        let of = |stream: Arc<StreamCell>| StreamStats::of(&stream, &mut live);
        let streams = self.all().map(of).collect();
        let stats = StreamsStats::new(streams, &self.log.segments(), &live);
        StreamsStats { reserve_bytes: self.log.emergency_usage().1, ..stats }
    }
}

impl StreamStats {
    /// The statistics of a stream that may be in use. Also adds its live records to `all`.
    fn of(stream: &StreamCell, all: &mut BySegment) -> StreamStats {
        let state = stream.state();
        let mut stats = StreamStats::empty(stream.id.clone(), state.bounds());
        let beginning = state.beginning();
        drop(state);
        stats.add(beginning, all);
        for from in (stats.first_index..stats.next_index).step_by(LOCKED_SLOTS as usize) {
            let part = stream.state().copy_slots(from..stats.next_index.min(from + LOCKED_SLOTS));
            stats.add(part, all);
        }
        stats
    }

    fn empty(id: StreamId, bounds: &Bounds) -> StreamStats {
        let first_index = bounds.first;
        let next_index = bounds.next;
        StreamStats { id, first_index, next_index, live_bytes: 0, oldest_segment: None }
    }

    /// Counts live records, here and in `all`.
    fn add(&mut self, slots: impl IntoIterator<Item = Slot>, all: &mut BySegment) {
        for slot in slots {
            self.live_bytes += slot.record_bytes();
            all.add(&slot);
            let oldest = self.oldest_segment.get_or_insert(slot.segment());
            *oldest = slot.segment().min(*oldest);
        }
    }
}

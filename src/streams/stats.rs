//! Statistics of disk use, by stream and by segment.

use std::cell::RefCell;
use std::sync::Arc;

use crate::streams::StreamId;
use crate::streams::live::{BySegment, Count};
use crate::streams::replay::Replay;
use crate::streams::shared::{Shared, StreamCell};
use crate::streams::state::StreamState;
use crate::{Builder, Error, Kind, Recovery, Replayed, Result, Segment, Seq, Verdict};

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
    /// The disk space reserved for truncations and compaction, which `log_bytes` excludes. It is 0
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
        let (mut live, mut streams) = (BySegment::default(), Vec::new());
        for (id, state) in replay.into_inner().finish(dir)? {
            streams.push(StreamStats::of(&id, &state, &mut live));
        }
        Ok(StreamsStats::new(streams, &reader.found_segments(), &live))
    }

    fn new(mut streams: Vec<StreamStats>, segments: &[Segment], live: &BySegment) -> StreamsStats {
        streams.sort_unstable_by(|a, b| a.id.cmp(&b.id));
        let segments = segments.iter().map(|segment| {
            let Count { records: live_records, bytes: live_bytes } =
                live.in_segment(segment.first_seq);
            let (first_seq, bytes) = (segment.first_seq, segment.bytes);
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
        let of = |stream: &Arc<StreamCell>| StreamStats::of(&stream.id, &stream.state(), &mut live);
        let streams = self.all().iter().map(of).collect();
        let stats = StreamsStats::new(streams, &self.log.segments(), &live);
        StreamsStats { reserve_bytes: self.log.reserved().1, ..stats }
    }
}

impl StreamStats {
    /// Also adds the stream's live records to `all`.
    fn of(id: &StreamId, state: &StreamState, all: &mut BySegment) -> StreamStats {
        let (mut live, mut oldest_segment) = (Count::default(), None);
        for (_, slot) in state.live() {
            live.add(Count::of(&slot));
            all.add(&slot);
            let oldest = oldest_segment.get_or_insert(slot.segment());
            *oldest = slot.segment().min(*oldest);
        }
        let (first_index, next_index) = (state.bounds().first, state.bounds().next);
        let (id, live_bytes) = (id.clone(), live.bytes);
        StreamStats { id, first_index, next_index, live_bytes, oldest_segment }
    }
}

//! Excerpts: restores that begin at a chosen record, whatever the log had retained.
//!
//! An excerpt is a log that never existed, so it must not take the archived log's place. It would
//! bring back freed records, or lack some that a checkpoint or a consumer needs.
//!
//! 1. It has no checkpoint and no consumers.
//! 2. It has an id and an origin of its own, with the mark of a salvage. Without the mark, its last
//!    record would prove to an archiver or a follower that it is the archived log.
//! 3. That of a store or of streams is a raw log. Their records depend on earlier ones, so a part
//!    of them would open as a state that lacks keys or entries, without any error.

use ringwal::replication::{Batches, RetentionPoint};
use ringwal::{Kind, Seq};

use crate::bounds::{end_at, start_at_time};
use crate::error::{Error, Result};
use crate::history::{History, broken_chain};
use crate::target::Target;

/// Where a restored log begins.
///
/// Any start but [`Retained`](Self::Retained) makes an *excerpt*, which every kind of log allows
/// except a state machine's. It is for reading: it has no checkpoint and no consumers, and no
/// archiver or follower takes it for the archived log.
///
/// The excerpt of a key-value store or of streams is a raw log, which neither of them opens. Parse
/// its records with [`KvRecord::parse`](ringwal::kv::KvRecord::parse) or
/// [`Step::of`](ringwal::streams::Step::of).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Start {
    /// At the first record that the log still had at the restore's end.
    Retained,
    /// At this record, even inside a batch. It may be any from a timeline's
    /// [first](crate::Timeline::first_seq) to its last.
    Seq(Seq),
    /// At the first batch that is not earlier than this time, in nanoseconds since the Unix epoch.
    /// Batches are dated as for [`Target::TimeNanos`]. The plan fails if a gap or a prune may have
    /// taken a batch from that time on.
    TimeNanos(u64),
}

/// Whether a log of this kind has excerpts. For `ringwal-archive`; not stable.
#[doc(hidden)]
pub fn has_excerpts(kind: Option<Kind>) -> bool {
    matches!(kind, None | Some(Kind::Raw | Kind::Events | Kind::Kv | Kind::Streams))
}

/// The kind of an excerpt of a log of this kind: invariant 3.
pub(crate) fn kind_of_excerpt(kind: Option<Kind>) -> Option<Kind> {
    match kind {
        Some(Kind::Kv | Kind::Streams) => Some(Kind::Raw),
        kind => kind,
    }
}

/// The records of an excerpt.
pub(crate) struct Excerpt {
    /// Its first record, without a checkpoint: invariant 1.
    pub(crate) point: RetentionPoint,
    pub(crate) last_seq: Seq,
    pub(crate) last_time_nanos: u64,
}

impl Excerpt {
    /// `None` if `start` makes no excerpt.
    pub(crate) async fn find(
        history: &History,
        floor: u64,
        start: Start,
        target: Target,
    ) -> Result<Option<Excerpt>> {
        let first_seq = match start {
            Start::Retained => return Ok(None),
            _ if !has_excerpts(history.end.identity.kind) => {
                return Err(Error::Excerpt {
                    reason: "only a raw log, an event log, a key-value store or streams can begin \
                             at a chosen record; leave out --from-seq and --from-time, and select \
                             an earlier state with --to-seq or --to-time",
                });
            }
            Start::Seq(Seq::NONE) => {
                return Err(Error::Excerpt { reason: "there is no record 0; pass --from-seq 1" });
            }
            Start::Seq(seq) if seq > history.end.last.seq() => {
                return Err(history.not_restorable("ends before the record of --from-seq"));
            }
            Start::Seq(seq) => seq,
            Start::TimeNanos(time) => start_at_time(history, floor, time).await?,
        };
        let (last_seq, last_time_nanos) = match target {
            Target::Seq(seq) if seq < first_seq => return Err(ends_before_start()),
            // At the end of the batch before it, a short excerpt could have no records.
            Target::Seq(seq) if seq < history.end.last.seq() => (seq, time_of(history, seq).await?),
            _ => end_at(history, floor, target).await.map(|end| (end.seq, end.time_nanos))?,
        };
        if last_seq < first_seq {
            return Err(ends_before_start());
        }
        let mut point = RetentionPoint::START;
        point.first_seq = first_seq;
        Ok(Some(Excerpt { point, last_seq, last_time_nanos }))
    }
}

fn ends_before_start() -> Error {
    Error::Excerpt {
        reason: "no record lies between its start and its end; choose an earlier start or a later \
                 end",
    }
}

/// The time of the batch that has record `seq`.
async fn time_of(history: &History, seq: Seq) -> Result<u64> {
    let (_, entry) = history.locate(seq).await?;
    let (_, batches) = history.archive.entry(entry.number).await?;
    let mut headers = batches.iter().flat_map(Batches::iter).map(|batch| *batch.header());
    let found = headers.find(|header| header.last_seq() >= seq.get());
    found.map(|header| header.time_nanos).ok_or(broken_chain(entry.number))
}

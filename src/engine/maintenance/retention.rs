//! Applies a log's [`Retention`](crate::Retention): frees the segments that exceed its limits.
//!
//! 1. The byte limit counts every file of the log, and space for the next spare. A recycled file
//!    takes that space.
//! 2. A segment expires by the log time of its last batch. File times change when files are copied.
//! 3. The segments are chosen and freed under the `state` lock, so no cut can come in between.

use std::time::Duration;

use crate::engine::Log;
use crate::engine::maintenance::truncate::Truncated;
use crate::engine::recovery::SegmentInfo;
use crate::error::Result;
use crate::io::Access;
use crate::segment::headers::Headers;
use crate::segment::name::is_auxiliary;
use crate::seq::Seq;
use crate::wakers::may_block;

/// A file occupies whole blocks of at least this size.
const BLOCK_BYTES: u64 = 4096;
/// The active segment is sealed after the age limit divided by this, but not before `SEAL_MIN`.
const SEALS_PER_AGE: u32 = 8;
const SEAL_MIN: Duration = Duration::from_secs(1);

/// What earlier rounds found out about the age of segments.
#[derive(Default)]
pub(super) struct Ages {
    /// The log's cut count when the other fields were set. A cut invalidates them.
    cuts: u64,
    /// The segments before this record have expired, but a consumer may still hold them.
    expired_before: Seq,
    /// The first record and the time of the segment that was examined last.
    last: Option<(Seq, u64)>,
}

/// The outcome of one round of retention.
pub(super) struct Retained {
    pub(super) freed: Truncated,
    /// The next spare does not fit, although every sealed segment was freed.
    pub(super) needs_seal: bool,
}

impl Log {
    /// Applies the log's [`Retention`](crate::Retention) now. The background thread does this for
    /// each new segment and once a second, so call it only to see the outcome or an error, or on a
    /// simulated disk.
    ///
    /// # Errors
    ///
    /// As [`truncate_before`](Self::truncate_before).
    pub fn apply_retention(&self) -> Result<Truncated> {
        self.require_own_process()?;
        may_block()?;
        self.retain(&mut Ages::default()).map(|retained| retained.freed)
    }

    pub(super) fn retain(&self, ages: &mut Ages) -> Result<Retained> {
        let retention = self.options().retention;
        let mut file = self.inner.state();
        self.check()?;
        let checkpoint = Seq::new(file.current().checkpoint.as_ref().map_or(0, |last| last.seq));
        let max = if retention.beyond_checkpoint { Seq::new(u64::MAX) } else { checkpoint.next() };
        let cuts = file.current().cuts.count();
        if cuts != ages.cuts {
            *ages = Ages { cuts, ..Ages::default() };
        }
        let by_age = match retention.age {
            Some(age) => self.expired_before(ages, age, max)?,
            None => Seq::NONE,
        };
        let (by_bytes, is_over) = match retention.bytes {
            Some(limit) => self.excess_before(limit)?,
            None => (Seq::NONE, false),
        };
        let seq = by_age.max(by_bytes).min(max).min(self.durable_seq().next());
        let freed = self.truncate_before_in(&mut file, seq)?;
        if retention.age.is_some() && freed.first_seq <= self.appended_seq() {
            // Without the note, records only stay longer.
            let _noted = self.inner.clock.note(&*self.inner.storage, file.current());
        }
        Ok(Retained { freed, needs_seal: is_over && freed.first_seq >= by_bytes })
    }

    /// The first record to keep within `limit`, and whether the log would still exceed it.
    fn excess_before(&self, limit: u64) -> Result<(Seq, bool)> {
        let block_bytes = self.backend().unit_bytes.max(BLOCK_BYTES);
        let padded = |bytes: u64| bytes.next_multiple_of(block_bytes);
        let (storage, segment_bytes) = (&self.inner.storage, padded(self.options().segment_bytes));
        let mut total = segment_bytes;
        for name in storage.list()?.iter().filter(|it| is_auxiliary(self.options().shard, it)) {
            // A file that cannot be opened is most likely small, or gone.
            let bytes = storage.open(name, Access::Read).and_then(|file| file.bytes());
            total += bytes.unwrap_or(0).next_multiple_of(BLOCK_BYTES);
        }
        // Under the committer's lock, each file is either sealed or the committer's.
        let committer = self.shared().committer();
        total += committer.unsealed_bytes(segment_bytes);
        let sizes = |it: &SegmentInfo| (it.last_seq, padded(it.bytes));
        let segments: Vec<_> = self.shared().segments().iter().map(sizes).collect();
        drop(committer);
        total += segments.iter().map(|(_, bytes)| bytes).sum::<u64>();
        let mut first_kept = Seq::NONE;
        for (last_seq, bytes) in segments {
            if total <= limit || last_seq == Seq::NONE {
                break;
            }
            (total, first_kept) = (total - bytes, last_seq.next());
        }
        Ok((first_kept, total > limit))
    }

    /// The record after the expired segments that end before `max`. Seals the active segment if it
    /// is old enough, unless older segments are waiting to be freed.
    fn expired_before(&self, ages: &mut Ages, age: Duration, max: Seq) -> Result<Seq> {
        self.find_expired(ages, age, max);
        let is_waiting = ages.expired_before > self.first_seq();
        let active = self.shared().segments().last().filter(|it| it.last_seq == Seq::NONE).cloned();
        if let Some(active) = active.filter(|it| !is_waiting && it.first_seq < max)
            && let Some(time_nanos) = self.batch_time(&active, active.first_seq)
            && self.inner.clock.age(active.first_seq, time_nanos)
                >= (age / SEALS_PER_AGE).max(SEAL_MIN)
        {
            drop(self.inner.quiesce()?);
            self.find_expired(ages, age, max);
        }
        Ok(ages.expired_before)
    }

    /// Advances `ages` over the expired sealed segments that end before `max`.
    fn find_expired(&self, ages: &mut Ages, age: Duration, max: Seq) {
        let from = ages.expired_before;
        for segment in self.sealed_before(max).iter().filter(|it| it.last_seq >= from) {
            let time_nanos = match ages.last {
                Some((first_seq, time_nanos)) if first_seq == segment.first_seq => Some(time_nanos),
                _ => self.batch_time(segment, segment.last_seq),
            };
            // A segment whose headers cannot be read expires with the next one.
            let Some(time_nanos) = time_nanos else { continue };
            ages.last = Some((segment.first_seq, time_nanos));
            if self.inner.clock.age(segment.last_seq, time_nanos) < age {
                break;
            }
            ages.expired_before = segment.last_seq.next();
        }
    }

    /// The time of the batch that has record `seq`, if the segment's headers lead to it.
    fn batch_time(&self, segment: &SegmentInfo, seq: Seq) -> Option<u64> {
        // An error must not end the round, or one unreadable file would suspend both limits. The
        // segment then stays until a later one expires, which proves that it has expired too.
        self.read_batch_time(segment, seq).ok().flatten()
    }

    fn read_batch_time(&self, segment: &SegmentInfo, seq: Seq) -> Result<Option<u64>> {
        let file = self.inner.storage.open(&segment.name, Access::Read)?;
        let mut headers = Headers::new(self.options().shard.get(), None, segment.first_seq.get());
        while let Some((_, header)) = headers.next(&*file)? {
            if header.last_seq() >= seq.get() {
                return Ok(Some(header.time_nanos));
            }
        }
        Ok(None)
    }
}

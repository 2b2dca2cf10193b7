//! Compaction: copies live records forward and frees old segments. Reads and writes continue.
//!
//! The [`plan`](super::plan) sets how far it goes. If that includes the active segment, the segment
//! is sealed first. Compaction then waits for the writes in flight, and processes the sealed
//! segments oldest first, a few at a time:
//!
//! 1. *Copy.* Read a group of records and lock the shards of their keys. Append those that are
//!    still the newest of their keys as one batch. The lock keeps writers from getting a sequence
//!    number between the check and the copy. A key with a pending write is skipped, because that
//!    write supersedes the record.
//! 2. *Relocate.* Once the copies are written, point the index to them, unless the key was written
//!    again.
//! 3. *Sync.* Make everything appended so far durable: the copies, and the writes that superseded
//!    the other records. Wait until those writes are in the index.
//! 4. *Retire.* No key points into the segments. They are removed once no snapshot pins them.
//!
//! A crash after any step leaves a log that replays to the same store. Before step 4, a copy
//! repeats the current value: a write between original and copy would have prevented the copy. Step
//! 4 removes deletes too, which is safe because segments are freed in order, so every record that
//! they delete is gone as well.
//!
//! Damage to dead records does not stop compaction, which then reads the live records by location.
//! A damaged live record keeps its segment and all later ones. The other live records of that
//! segment are copied once, so a retry writes nothing, and it seals no segment until it gets past
//! the damage. Later segments are not copied, since that would free nothing.
//!
//! One compaction runs at a time, on the caller's thread or the compactor's.

mod damage;

use std::ops::AddAssign;
use std::sync::atomic::Ordering;

use crate::compaction::{
    Caller, Candidate, Compact, Copies, Horizon, Locations, Pressure, RunCredit, Space, Tally,
};
use crate::kv::compact::damage::Damaged;
use crate::kv::copy::CopyStats;
use crate::kv::index::{KeyHash, Newest};
use crate::kv::plan::{CompactionPlan, Goal};
use crate::kv::record::{mark_as_copy, pair};
use crate::kv::stats::Stats;
use crate::kv::store::Store;
use crate::wakers::may_block;
use crate::{Error, Result, Segment, Seq, Slot, Truncated};

/// The result of [`DataWal::compact`](crate::kv::DataWal::compact).
///
/// `+=` adds the counts of two results, and sets `deleted_remain` if either has it. To continue the
/// sum is to continue the later call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Compacted {
    /// The live records that were copied.
    pub copied: CopyStats,
    /// The segments that were removed.
    pub freed_segments: usize,
    /// The size of those segments. Segments that a snapshot pins are removed when it is dropped,
    /// and are not counted.
    pub freed_bytes: u64,
    /// Whether the store's directory may still have records that were deleted or overwritten before
    /// the call. If a consumer or a snapshot holds them, pass this result to
    /// [`continue_compaction`](crate::kv::DataWal::continue_compaction) later.
    ///
    /// It is also true while the directory has a file that is kept as
    /// [evidence](crate::manual::retention#deleted-data), such as `torn-*`, whatever that contains.
    /// `compact` never deletes those, so only their removal clears the flag.
    pub deleted_remain: bool,
    horizon: Horizon,
}

impl From<Truncated> for Compacted {
    fn from(freed: Truncated) -> Compacted {
        Compacted {
            freed_segments: freed.segments,
            freed_bytes: freed.bytes,
            ..Compacted::default()
        }
    }
}

impl AddAssign for Compacted {
    fn add_assign(&mut self, other: Compacted) {
        self.copied.keys += other.copied.keys;
        self.copied.records += other.copied.records;
        self.copied.bytes += other.copied.bytes;
        self.freed_segments += other.freed_segments;
        self.freed_bytes += other.freed_bytes;
        self.deleted_remain |= other.deleted_remain;
        self.horizon = self.horizon.later(other.horizon);
    }
}

impl Tally for Compacted {
    fn add_freed(&mut self, freed: Truncated) {
        *self += Compacted::from(freed);
    }
}

/// Totals of the records that were read.
#[derive(Default)]
struct SegmentScan {
    records: u64,
    bytes: u64,
    /// Whether the segment has damage, so that some records were not read.
    is_partial: bool,
}

/// A record that was the newest of its key when it was read.
pub(crate) struct Original {
    hash: KeyHash,
    slot: Slot,
}

impl Store {
    /// Removes the records that were dead at the `earlier` call, or else those that are dead now,
    /// and reports whether any remain.
    pub(crate) fn compact_all(&self, earlier: Compacted) -> Result<Compacted> {
        let horizon = self.space.own_horizon(earlier.horizon);
        let done = self.compact(Goal { horizon, ..Goal::ALL_GARBAGE })?;
        let is_in_log = self.log.first_seq() <= done.horizon.erases_through;
        Ok(Compacted { deleted_remain: is_in_log || self.log.has_evidence()?, ..done })
    }

    /// Compacts as far as the [`CompactionPlan`] says.
    pub(crate) fn compact(&self, goal: Goal) -> Result<Compacted> {
        self.check_usable()?;
        may_block()?;
        let _only_one = self.compacting.lock();
        self.space.compaction(goal.caller, || self.compact_as_planned(goal))
    }

    fn compact_as_planned(&self, goal: Goal) -> Result<Compacted> {
        self.check_open()?;
        self.write_gate.catch_up(&self.log)?;
        let mut done = Compacted::from(self.retired.free()?);
        let plan = CompactionPlan::of(self, goal)?;
        if let Some(last_seq) = plan.last_seq {
            let stuck_at = self.stuck.lock().at;
            if let Some(stuck_at) = stuck_at {
                // Get past the damage first: until then, sealing another segment frees nothing.
                self.compact_up_to(stuck_at, &plan, &mut done)?;
            }
            self.compact_up_to(last_seq, &plan, &mut done)?;
        }
        if goal.is_thorough {
            // `DataWal::compact` promises a sync even if it compacts nothing.
            self.log.flush()?;
        }
        done.horizon = plan.horizon;
        Ok(done)
    }

    /// Compacts the segments that begin at or before `seq`, until a consumer or a reader stops it.
    fn compact_up_to(&self, seq: Seq, plan: &CompactionPlan, done: &mut Compacted) -> Result<()> {
        if !self.space.may_continue(plan.caller)? {
            return Ok(());
        }
        let segments = self.space.seal_through(seq, plan.caller)?;
        // After listing the segments, so that no pending record is in one of them.
        self.wait_for_writers();
        let mut rest = &segments[..];
        while let Some(first) = rest.first() {
            let len = self.space.run_len(rest, |segment| plan.live_bytes(segment));
            let compacted = self.compact_run(&rest[..len], done);
            self.stuck.lock().at = compacted.is_err().then_some(first.first_seq);
            rest = &rest[compacted?..];
            if !self.space.may_continue(plan.caller)? {
                break;
            }
        }
        Ok(())
    }

    /// Compacts some segments with one sync, and returns how many. A segment with damage is
    /// compacted alone, so that it cannot keep the segments before it.
    fn compact_run(&self, run: &[Segment], done: &mut Compacted) -> Result<usize> {
        let mut copies = Copies::new(self, &self.log, &self.space);
        let mut credit = self.space.begin_run(run);
        let mut total = SegmentScan::default();
        let mut count = 0;
        let mut damaged = Damaged::new();
        for segment in run {
            let last_seq = segment.last_seq.expect("only sealed segments are compacted");
            let mut scan = SegmentScan::default();
            match self.copy_in_order(segment, &mut scan, &mut copies, &mut credit) {
                Err(Error::Corrupt(_)) if count > 0 => break,
                Err(Error::Corrupt(_)) => {
                    copies.finish()?;
                    damaged = self.copy_by_slot(segment, &mut copies)?;
                    let first_seq = segment.first_seq.max(self.log.first_seq());
                    let records = last_seq.next().get().saturating_sub(first_seq.get());
                    total = SegmentScan { records, is_partial: true, ..scan };
                    count = 1;
                    break;
                }
                copied => copied?,
            }
            total.records += scan.records;
            total.bytes += scan.bytes;
            count += 1;
        }
        copies.finish()?;
        self.log.flush()?;
        self.wait_for_writers();
        // The intact records are copied by now, so another attempt has nothing to write.
        self.require_none(self.still_live(damaged))?;
        if total.is_partial {
            // The unread records are dead. Their size is unknown, but exceeds neither the store's
            // dead bytes nor the segment.
            let dead_bytes = Stats::of_sums(&self.index).dead_bytes;
            total.bytes = run[0].bytes.min(dead_bytes).max(total.bytes);
        }
        let Copies { records, bytes, .. } = copies;
        let copied = CopyStats { keys: records, records, bytes };
        self.index.sums.remove(total.records, total.bytes);
        credit.retire(&run[..count], done)?;
        *done += Compacted { copied, ..Compacted::default() };
        Ok(count)
    }

    /// Copies the live records of an intact segment, in log order.
    fn copy_in_order(
        &self,
        segment: &Segment,
        scan: &mut SegmentScan,
        copies: &mut Copies<'_, Store>,
        credit: &mut RunCredit<'_>,
    ) -> Result<()> {
        let first_seq = segment.first_seq.max(self.log.first_seq());
        let mut reader = self.log.reader_from(first_seq)?.paced_by(self.space.pacer());
        while Some(reader.next_seq()) <= segment.last_seq {
            let Some(record) = reader.next().transpose()? else { break };
            self.check_open()?;
            let slot = self.log.slot_of(record.record_ref())?;
            credit.reach(&slot);
            scan.records += 1;
            scan.bytes += slot.record_bytes();
            let Some((key, _)) = pair(record.data()) else { continue };
            let hash = self.index.hash(key);
            if self.index.get(hash) != Some(slot) {
                // A superseded record never becomes live again, so no shard lock is needed.
                continue;
            }
            copies.add(slot, (Original { hash, slot }, record.into_data()))?;
        }
        Ok(())
    }

    /// Copies the live records of a damaged segment by location, which skips any damage between
    /// them. Returns the live records that are damaged themselves.
    fn copy_by_slot(&self, segment: &Segment, copies: &mut Copies<'_, Store>) -> Result<Damaged> {
        let mut slots = Vec::new();
        let mut unsure = Vec::new();
        let mut damaged = Damaged::new();
        self.index.for_each_slot(|slot| {
            if slot.place().segment() == segment.first_seq {
                slots.push(*slot);
            }
        });
        slots.sort_unstable_by_key(Slot::seq);
        for slot in slots {
            self.check_open()?;
            let record = match self.log.read(slot.place()) {
                Err(Error::Corrupt(corruption)) => {
                    damaged.push((slot, corruption));
                    continue;
                }
                read => read?,
            };
            let Some((key, _)) = pair(record.data()) else {
                return Err(slot.not_the_record(self.log.dir()));
            };
            let hash = self.index.hash(key);
            match self.index.get(hash) {
                Some(found) if found == slot => {
                    copies.add(slot, (Original { hash, slot }, record.into_data()))?;
                }
                // Either superseded since the scan, or the wrong record. Checked after the loop.
                _ => unsure.push(slot),
            }
        }
        self.require_superseded(unsure)?;
        Ok(damaged)
    }

    /// Fails if the index still points to one of these slots.
    fn require_superseded(&self, mut slots: Vec<Slot>) -> Result<()> {
        if slots.is_empty() {
            return Ok(());
        }
        slots.sort_unstable_by_key(Slot::seq);
        let mut found = None;
        self.index.for_each_slot(|slot| {
            if slots.binary_search_by_key(&slot.seq(), Slot::seq).is_ok() {
                found = Some(*slot);
            }
        });
        found.map_or(Ok(()), |slot| Err(slot.not_the_record(self.log.dir())))
    }

    /// Waits until every write that has a sequence number is in the index or has failed.
    fn wait_for_writers(&self) {
        drop(self.write_gate.stop(&self.log));
    }
}

impl Locations for Store {
    type Original = Original;

    fn mark_as_copy(bytes: &mut [u8]) {
        mark_as_copy(bytes);
    }

    fn while_live<T>(
        &self,
        candidates: &mut Vec<Candidate<Original>>,
        append: impl FnOnce(&[Candidate<Original>]) -> T,
    ) -> T {
        let mut shards = self.index.lock_shards(candidates.iter().map(|(it, _)| it.hash));
        candidates.retain(|(it, _)| shards.newest(it.hash) == Newest::Published(it.slot));
        append(candidates)
    }

    fn count(&self, copies: &[(Original, Slot)]) {
        let bytes = copies.iter().map(|(_, copy)| copy.record_bytes()).sum();
        self.index.sums.add(copies.len() as u64, bytes);
    }

    fn relocate(&self, original: Original, copy: Slot) {
        self.index.relocate(original.hash, original.slot.seq(), copy);
    }
}

impl Compact for Store {
    fn space(&self) -> &Space {
        &self.space
    }

    fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Relaxed)
    }

    #[inline]
    fn live_bytes(&self) -> u64 {
        self.index.sums.live_bytes.load(Ordering::Relaxed)
    }

    fn is_due(&self, pressure: Pressure) -> bool {
        // Some live records are in held segments, so this overlooks garbage. That must not keep a
        // full disk from being freed.
        let bytes = match pressure {
            Pressure::Normal => self.space.released_bytes(),
            _ => self.space.log_bytes(),
        };
        let live = self.live_bytes();
        pressure == Pressure::DeleteRefused || self.space.is_worthwhile(pressure, bytes, live, live)
    }

    fn compact_under(&self, pressure: Pressure) -> Result<()> {
        let goal = Goal {
            pressure: Some(pressure),
            is_thorough: pressure >= Pressure::DiskFull,
            caller: Caller::Compactor,
            horizon: None,
        };
        self.compact(goal).map(drop)
    }
}

#[cfg(test)]
mod tests;

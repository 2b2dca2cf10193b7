//! Compaction: appends what is live in the oldest segments again, and frees them. Reads and writes
//! continue.
//!
//! ```text
//! oldest                                            newest
//! [ 10 % live ][ 90 % live ][ 20 % live ][ active ]
//! |--- together 40 % live: these go ---|
//! ```
//!
//! A log frees space at its old end alone. So the question is not whether a segment is worth it but
//! whether the segments up to it are, all together: at most half of their bytes are live. Then each
//! byte that is copied frees at least one other. A stream that nobody truncates is copied along and
//! holds nobody up.
//!
//! The steps, for one segment after the other:
//!
//! 1. *Copy.* The records are read and appended again, as they are. Their streams are locked while
//!    the copies get their numbers, and what is dead by then is left out. So a copy never lies
//!    behind the truncation of its record, and replay need not know that it is one.
//! 2. *Relocate.* Once the copies are written, their streams point to them, unless the record was
//!    truncated meanwhile.
//! 3. *Sync*, and only then *retire*: the segment is removed when no [`Entries`] read it.
//!
//! A truncation or a deletion may go with its segment: what it removed is older, so it lies in the
//! same segment or in one that is gone. What a stream is besides its records, where it begins and
//! its metadata, is one more live record of it.
//!
//! A damaged live record keeps its segment and all later ones. The others of that segment are
//! copied once. Truncate it away, and the next compaction goes on.
//!
//! [`Entries`]: crate::streams::Entries

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::compaction::{Compact, GroupRoom};
use crate::mutation::mutated;
use crate::streams::live::BySegment;
use crate::streams::shared::{Shared, StreamCell};
use crate::streams::state::LiveStep;
use crate::streams::write::{LockedStreams, Write};
use crate::wakers::may_block;
use crate::{
    Attempted, Batch, Commit, Corruption, Durability, Error, Log, Payload, Record, Result, Segment,
    Slot, Truncated,
};

/// The bytes of copies in flight before compaction waits for them.
const COPIES_BYTES: u64 = 4 << 20;
/// How many live records one look at all streams may collect, unless a segment has more.
const LOOK_RECORDS: u64 = 1 << 18;

/// The result of [`Streams::compact`](crate::streams::Streams::compact).
///
/// ```
/// use ringwal::streams::Streams;
///
/// let dir = tempfile::tempdir()?;
/// let streams = Streams::open(dir.path().join("log"))?;
/// assert_eq!(streams.compact()?.freed_segments, 0); // nothing to free in a new log
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Compacted {
    /// The live records that were appended again.
    pub copied_records: u64,
    /// Their bytes, with their heads.
    pub copied_bytes: u64,
    /// The segments that were removed. Those that [`Entries`](crate::streams::Entries) still read
    /// go later, and are not counted.
    pub freed_segments: u64,
    /// Their bytes.
    pub freed_bytes: u64,
}

impl Compacted {
    fn add_freed(&mut self, freed: Truncated) {
        self.freed_segments += freed.segments as u64;
        self.freed_bytes += freed.bytes;
    }
}

/// How much has to be dead for a compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Aim {
    /// Half, so that each copied byte frees another one; and as much as a segment.
    Balance,
    /// A tenth.
    Room,
}

impl Aim {
    fn of(needs_room: bool) -> Aim {
        if needs_room || mutated("streams_compact_at_any_price") { Aim::Room } else { Aim::Balance }
    }
}

/// A live record, as it was found.
struct Found {
    stream: Arc<StreamCell>,
    step: LiveStep,
    slot: Slot,
}

/// Copies in flight.
#[derive(Default)]
struct Copies {
    /// Each with the slot of its copy.
    moves: Vec<(Found, Slot)>,
    bytes: u64,
    last: Option<Commit>,
}

impl Shared {
    /// The sealed segments that are worth a compaction, oldest first.
    pub(crate) fn worth_compacting(&self, aim: Aim) -> Vec<Segment> {
        self.worth_compacting_without(&BySegment::default(), aim)
    }

    /// Whether compaction needs these changes to make room: nothing is worth it without them, or
    /// they remove a record that it is stuck at. That one is damaged, or too large to be copied
    /// into the reserve.
    pub(crate) fn lets_compaction_go_further(&self, writes: &[Write<'_>]) -> bool {
        let mut writes = writes.to_vec();
        writes.sort_by_key(|write| Arc::as_ptr(write.stream));
        let damaged = self.accounts.lock().damaged.clone();
        let (mut dead, mut removes_damage) = (BySegment::default(), false);
        for writes in writes.chunk_by(|one, next| Arc::ptr_eq(one.stream, next.stream)) {
            let changes = writes.iter().map(|write| write.change);
            for slot in writes[0].stream.state().removed_by(changes) {
                dead.add(slot);
                removes_damage |= damaged.binary_search(&slot.seq()).is_ok();
            }
        }
        let Some(oldest) = self.worth_compacting(Aim::Room).first().map(|it| it.first_seq) else {
            return !self.worth_compacting_without(&dead, Aim::Room).is_empty();
        };
        removes_damage || dead.in_segment(oldest).bytes > self.options.segment_bytes
    }

    fn worth_compacting_without(&self, dead: &BySegment, aim: Aim) -> Vec<Segment> {
        let mut segments = self.log.segments();
        let before = self.retired.before();
        segments.retain(|segment| segment.first_seq >= before);
        // Up to the first one that is not sealed: a later one may be sealed already, and whoever
        // frees that frees all before it.
        let sealed = segments.iter().take_while(|segment| segment.last_seq.is_some()).count();
        segments.truncate(sealed);
        let accounts = self.accounts.lock();
        let (mut live, mut all, mut worth) = (0, 0, 0);
        let (percent, gain_min) = match aim {
            Aim::Balance => (50, self.options.segment_bytes),
            Aim::Room => (90, 0),
        };
        for (at, segment) in segments.iter().enumerate() {
            let bytes = accounts.live_in(&self.log, segment.first_seq).bytes;
            live += bytes.saturating_sub(dead.in_segment(segment.first_seq).bytes);
            all += segment.bytes;
            let is_enough = u128::from(live) * 100 <= u128::from(all) * percent;
            if is_enough && all.saturating_sub(live) >= gain_min {
                worth = at + 1;
            }
        }
        segments.truncate(worth);
        segments
    }

    /// Compacts what is worth it, one thread at a time.
    pub(crate) fn compact(&self, aim: Aim) -> Result<Compacted> {
        self.check_usable()?;
        may_block()?;
        let _only_one = self.compacting.lock();
        self.retired.restoring_reserve(|| self.compact_for(aim))
    }

    fn compact_for(&self, aim: Aim) -> Result<Compacted> {
        let mut done = Compacted::default();
        done.add_freed(self.retired.free()?);
        let mut segments = self.worth_compacting(aim);
        while !segments.is_empty() {
            let count = self.in_one_look(&segments);
            let rest = segments.split_off(count);
            self.compact_segments(&segments, &mut done)?;
            segments = rest;
        }
        Ok(done)
    }

    /// How many of the segments one look at all streams is enough for.
    fn in_one_look(&self, segments: &[Segment]) -> usize {
        let (accounts, mut sum) = (self.accounts.lock(), 0);
        let fits = |segment: &&Segment| {
            sum += accounts.live_in(&self.log, segment.first_seq).records;
            sum <= LOOK_RECORDS
        };
        segments.iter().take_while(fits).count().max(1)
    }

    fn compact_segments(&self, segments: &[Segment], done: &mut Compacted) -> Result<()> {
        let mut found = self.live_in(segments).into_iter().peekable();
        for (at, segment) in segments.iter().enumerate() {
            let (mut copies, mut damaged) = (Copies::default(), Vec::new());
            let before = done.copied_records;
            let mut group = Vec::new();
            let mut room = GroupRoom::default();
            while let Some(next) = found.next_if(|next| next.slot.segment() == segment.first_seq) {
                if self.is_closing() {
                    return Err(Error::Closed);
                }
                match self.log.read(next.slot.place()) {
                    Err(Error::Corrupt(damage)) => damaged.push((next, damage)),
                    read => {
                        if !room.take(&next.slot) {
                            self.copy(std::mem::take(&mut group), &mut copies, done)?;
                            room = GroupRoom::after(&next.slot, &self.log);
                        }
                        group.push((next, read?));
                    }
                }
            }
            self.copy(group, &mut copies, done)?;
            self.relocate(&mut copies)?;
            self.require_dead(damaged)?;
            // Dead segments in a row go with one sync, and before the next copy: that may need
            // their room, or fail.
            let is_dead = |next: &Segment| {
                found.peek().is_none_or(|live| live.slot.segment() > next.first_seq)
            };
            if done.copied_records > before || !segments.get(at + 1).is_some_and(is_dead) {
                self.retire(segment, done)?;
            }
        }
        Ok(())
    }

    /// An error if some of these damaged records are still live. They are noted.
    fn require_dead(&self, mut damaged: Vec<(Found, Corruption)>) -> Result<()> {
        damaged.retain(|(found, _)| found.stream.state().is_at(found.step, found.slot));
        self.accounts.lock().damaged = damaged.iter().map(|(found, _)| found.slot.seq()).collect();
        damaged.into_iter().next().map_or(Ok(()), |(_, damage)| Err(Error::Corrupt(damage)))
    }

    /// Step 3. Nothing live is in this segment and in those before it.
    fn retire(&self, segment: &Segment, done: &mut Compacted) -> Result<()> {
        let Some(last_seq) = segment.last_seq else { return Ok(()) };
        if !mutated("streams_free_unsynced") {
            self.log.flush()?;
        }
        self.accounts.lock().forget_before(last_seq.next());
        let freed = self.retired.retire_before(last_seq.next())?;
        done.add_freed(freed);
        Ok(())
    }

    /// All that is live in some sealed segments, in the order of the log.
    fn live_in(&self, segments: &[Segment]) -> Vec<Found> {
        let (Some(first), Some(last)) = (segments.first(), segments.last()) else {
            return Vec::new();
        };
        let range = first.first_seq..=last.first_seq;
        let mut found = Vec::new();
        // No record gets a number in a sealed segment, so what is there by now is all there is.
        for stream in self.all() {
            let state = stream.state();
            let is_there = |(_, slot): &(LiveStep, Slot)| range.contains(&slot.segment());
            let live = state.live().filter(is_there);
            found.extend(live.map(|(step, slot)| Found {
                stream: Arc::clone(&stream),
                step,
                slot,
            }));
        }
        found.sort_unstable_by_key(|found| found.slot.seq());
        found
    }

    /// Step 1, for one group.
    fn copy(
        &self,
        mut group: Vec<(Found, Record)>,
        copies: &mut Copies,
        done: &mut Compacted,
    ) -> Result<()> {
        let mut admission = self.log.at(Durability::Written).admission();
        let commit = loop {
            let mut streams: Vec<Arc<StreamCell>> =
                group.iter().map(|(found, _)| Arc::clone(&found.stream)).collect();
            let locked = LockedStreams::of(&mut streams);
            group.retain(|(found, _)| {
                locked.state(&found.stream).is_at(found.step, found.slot)
                    || mutated("streams_copy_what_is_dead")
            });
            let mut batch = Batch::new();
            for (_, record) in &group {
                batch.push(record.data())?;
            }
            if batch.is_empty() {
                return Ok(());
            }
            let attempted = admission.attempt(&Payload::copies(&batch)?, false)?;
            // The copies have their numbers: whatever changes these streams now comes later. Or
            // they wait for room, and what is live by then is looked at again.
            drop(locked);
            match attempted {
                Attempted::Taken(admitted) => break admission.submit(admitted),
                Attempted::NotYet(queued) => admission.block(queued)?,
            }
        };
        drop(admission);
        let (mut place, mut accounts) = (commit.record_ref(), self.accounts.lock());
        for (at, (found, record)) in group.into_iter().enumerate() {
            place = if at == 0 { place } else { place.next(record.data().len() as u32) };
            let copy = self.log.slot_of(place)?;
            accounts.bury(&copy);
            copies.bytes += copy.record_bytes();
            done.copied_records += 1;
            done.copied_bytes += copy.record_bytes();
            copies.moves.push((found, copy));
        }
        drop(accounts);
        copies.last = Some(commit);
        if copies.bytes >= COPIES_BYTES { self.relocate(copies) } else { Ok(()) }
    }

    /// Step 2.
    fn relocate(&self, copies: &mut Copies) -> Result<()> {
        let Some(last) = copies.last.take() else { return Ok(()) };
        self.log.wait_for(&last)?;
        for (found, copy) in copies.moves.drain(..) {
            let mut state = found.stream.state();
            if state.is_at(found.step, found.slot) && !mutated("streams_relocate_nothing") {
                state.relocate(found.step, copy);
                let mut accounts = self.accounts.lock();
                accounts.adopted.add(&copy);
                accounts.bury(&found.slot);
            }
        }
        copies.bytes = 0;
        Ok(())
    }
}

impl Compact for Shared {
    fn log(&self) -> &Log {
        &self.log
    }

    fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Relaxed)
    }

    /// A full disk alone is no reason: futile attempts would make the compactor pause, and it would
    /// miss the truncation that helps.
    fn is_due(&self) -> bool {
        // Cleared before the look, so that a truncation during it leads to another one.
        let may_pay = self.may_have_space.load(Ordering::Relaxed)
            && self.may_have_space.swap(false, Ordering::Acquire);
        let aim = || Aim::of(self.needs_room.load(Ordering::Relaxed));
        let pays = may_pay && (self.retired.can_free() || !self.worth_compacting(aim()).is_empty());
        if pays {
            self.may_have_space.store(true, Ordering::Release);
        }
        pays
    }

    fn compact_in_background(&self) -> Result<bool> {
        let aim = Aim::of(self.needs_room.swap(false, Ordering::Relaxed));
        let outcome = self.compact(aim);
        self.needs_room.fetch_or(aim == Aim::Room && outcome.is_err(), Ordering::Relaxed);
        outcome.map(|done| done != Compacted::default())
    }
}

#[cfg(test)]
#[cfg(feature = "sim")]
mod tests;

//! Compaction: copies the live records of the oldest segments forward, and frees those segments.
//! Reads and writes continue.
//!
//! The [`plan`](super::plan) chooses the segments. They are processed oldest first, a few at a
//! time:
//!
//! 1. *Copy.* Read the live records and append copies of them. Their streams are locked while the
//!    copies get sequence numbers, and records that have died are left out. A copy therefore never
//!    follows the truncation of its record, and replay treats it like its original.
//! 2. *Relocate.* Once the copies are written, point the streams to them, unless the record was
//!    truncated meanwhile.
//! 3. *Sync*, and only then *retire*. The segments are removed once no [`Entries`] pin them.
//!
//! A truncation or deletion can be removed with its segment, because the records that it removed
//! are in that segment or an earlier one. A stream's first index and metadata are kept in one more
//! live record.
//!
//! A damaged live record keeps its segment and all later ones until it is truncated. The other
//! records of that segment are copied once.
//!
//! [`Entries`]: crate::streams::Entries

use std::cmp::max_by_key;
use std::ops::{AddAssign, RangeInclusive};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::compaction::{
    Caller, Candidate, Compact, Copies, Horizon, Locations, Pressure, RunCredit, Space, Tally,
};
use crate::streams::damaged::DamagedEntry;
use crate::streams::record::mark_as_copy;
use crate::streams::shared::{Shared, StreamCell};
use crate::streams::state::LiveStep;
use crate::streams::write::LockedStreams;
use crate::wakers::may_block;
use crate::{Corruption, Error, Result, Segment, Seq, Slot, Truncated};

/// The most live records that one scan of the streams collects, unless a single segment has more.
const SCAN_RECORDS: u64 = 1 << 18;
/// The most records that a scan visits before it releases the lock of their stream.
const LOCKED_RECORDS: u64 = 4096;
/// A scan grants writers credit after this many streams.
const SCANNED_PER_GRANT: u64 = 4096;

/// The result of [`Streams::compact`](crate::streams::Streams::compact).
///
/// `+=` adds the counts of two results, and sets `deleted_remain` if either has it. To continue the
/// sum is to continue the later call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Compacted {
    /// The number of live records that were copied.
    pub copied_records: u64,
    /// The size of those records, including their headers.
    pub copied_bytes: u64,
    /// The number of segments removed. Segments that [`Entries`](crate::streams::Entries) pin are
    /// removed later, and are not counted.
    pub freed_segments: u64,
    /// The size of those segments.
    pub freed_bytes: u64,
    /// Whether the log's directory may still have records of a stream that was deleted before the
    /// call. If a consumer or [`Entries`](crate::streams::Entries) hold them, pass this result to
    /// [`continue_compaction`](crate::streams::Streams::continue_compaction) later.
    ///
    /// It is also true while the directory has a file that is kept as
    /// [evidence](crate::manual::retention#deleted-data), such as `torn-*`, whatever that contains.
    /// `compact` never deletes those, so only their removal clears the flag.
    pub deleted_remain: bool,
    horizon: Horizon,
}

impl AddAssign for Compacted {
    fn add_assign(&mut self, other: Compacted) {
        self.copied_records += other.copied_records;
        self.copied_bytes += other.copied_bytes;
        self.freed_segments += other.freed_segments;
        self.freed_bytes += other.freed_bytes;
        self.deleted_remain |= other.deleted_remain;
        self.horizon = self.horizon.later(other.horizon);
    }
}

impl Tally for Compacted {
    fn add_freed(&mut self, freed: Truncated) {
        self.freed_segments += freed.segments as u64;
        self.freed_bytes += freed.bytes;
    }
}

/// A live record, and its location at the time of the scan.
pub(crate) struct Found {
    stream: Arc<StreamCell>,
    step: LiveStep,
    slot: Slot,
}

impl Shared {
    /// Compacts the segments that are worth it, and removes the records of the streams that were
    /// deleted at the `earlier` call, or else of those that are deleted now.
    pub(crate) fn compact(&self, earlier: Compacted) -> Result<Compacted> {
        // Check before taking any lock: in a forked child, a lock may be held forever.
        self.check_usable()?;
        let horizon = self.space.own_horizon(earlier.horizon).unwrap_or_else(|| {
            let last_deletion = self.accounts.lock().deletions.last().copied();
            self.space.horizon(self.log.appended_seq(), last_deletion.unwrap_or(Seq::NONE))
        });
        let done = self.compact_once(Pressure::DiskFull, Some(horizon))?;
        // A freed segment lives on if its file was recycled, also by an earlier compaction.
        let first_seq = self.log.first_seq();
        if self.accounts.lock().has_freed_deletion(first_seq, horizon.erases_through) {
            self.log.remove_recycled()?;
            self.accounts.lock().mark_erased_before(first_seq);
        }
        let is_in_log = !self.accounts.lock().is_erased(horizon.erases_through);
        Ok(Compacted { deleted_remain: is_in_log || self.log.has_evidence()?, horizon, ..done })
    }

    /// Only one thread compacts at a time. Only a call of the program has a `horizon`; the
    /// compactor treats deleted streams like any garbage.
    fn compact_once(&self, pressure: Pressure, horizon: Option<Horizon>) -> Result<Compacted> {
        self.check_usable()?;
        may_block()?;
        let caller = if horizon.is_some() { Caller::Program } else { Caller::Compactor };
        let _only_one = self.compacting.lock();
        self.space.compaction(caller, || self.compact_for(pressure, caller, horizon))
    }

    fn compact_for(
        &self,
        pressure: Pressure,
        caller: Caller,
        horizon: Option<Horizon>,
    ) -> Result<Compacted> {
        let mut done = Compacted::default();
        done.add_freed(self.retired.free()?);
        if !self.space.may_continue(caller)? {
            return Ok(done);
        }
        // An open forgets which segments were retired. Those that a consumer holds would count as
        // a gain that is worth copying all live records again, and it would then hold those too.
        let usage = self.sealed_usage();
        let mut dead: Vec<_> = usage.iter().take_while(|it| it.1 == 0).map(|it| it.0).collect();
        if caller == Caller::Program {
            // Their removal would give up an open consumer that is over its limits.
            let held = self.space.held_for(caller)?;
            dead.retain(|segment| !held.contains(segment));
        }
        if !dead.is_empty()
            && self.log.consumers().exist()?
            && !self.compact_segments(&dead, caller, &mut done)?
        {
            return Ok(done);
        }
        // A pass that cannot be whole would not get the space of truncations back.
        let is_whole = self.needs_whole_pass(pressure) && !self.space.find_held();
        let appended = self.log.appended_seq();
        let mut segments = if is_whole {
            self.log.rotate()?;
            self.space.sealed_segments()
        } else {
            // Listed first, so that none is sealed after the look at the consumers.
            let mut usage = self.sealed_usage();
            usage.retain(|(segment, _)| horizon.is_none_or(|it| it.covers(segment)));
            self.worth_among(usage, pressure, self.space.held_for(caller)?)
        };
        if let Some(horizon) = horizon {
            let erased = self.through_deletions(horizon.erases_through)?;
            segments = max_by_key(segments, erased, Vec::len);
        }
        while !segments.is_empty() {
            let count = self.scan_len(&segments);
            let rest = segments.split_off(count);
            if !self.compact_segments(&segments, caller, &mut done)? {
                return Ok(done);
            }
            segments = rest;
        }
        if is_whole {
            self.accounts.lock().compact_at = Seq::new(appended.get() + done.copied_records);
        }
        Ok(done)
    }

    /// Seals the active segment if it is then worth compacting.
    fn seal_if_worthwhile(&self, pressure: Pressure) -> Result<()> {
        let live_in = |segment| {
            self.live_in(&(segment..=segment)).iter().map(|found| found.slot.record_bytes()).sum()
        };
        // The first test is optimistic, and usually saves the second one's scan of all streams.
        if self.is_worth_sealing(pressure, |_| 0) && self.is_worth_sealing(pressure, live_in) {
            self.log.rotate()?;
        }
        Ok(())
    }

    /// How many of the segments one scan can cover.
    fn scan_len(&self, segments: &[Segment]) -> usize {
        let accounts = self.accounts.lock();
        let mut sum = 0;
        let fits = |segment: &&Segment| {
            sum += accounts.live_in(&self.log, segment.first_seq).records;
            sum <= SCAN_RECORDS
        };
        segments.iter().take_while(fits).count().max(1)
    }

    /// Returns false if a reader has stopped the compaction.
    fn compact_segments(
        &self,
        mut segments: &[Segment],
        caller: Caller,
        done: &mut Compacted,
    ) -> Result<bool> {
        let first = segments.first().expect("a scan covers at least one segment");
        let last = segments[segments.len() - 1];
        // Sealed segments get no new records, so this list cannot miss one.
        let mut found = self.live_in(&(first.first_seq..=last.first_seq)).into_iter().peekable();
        let live = |it: &Segment| self.accounts.lock().live_in(&self.log, it.first_seq).bytes;
        while !segments.is_empty() {
            let (run, rest) = segments.split_at(self.space.run_len(segments, live));
            let last = run[run.len() - 1].first_seq;
            let in_run = std::iter::from_fn(|| found.next_if(|next| next.slot.segment() <= last));
            let mut credit = self.space.begin_run(run);
            let damaged = self.copy_all(in_run.collect(), &mut credit, done)?;
            let stuck_at = damaged.first().map(|(found, _)| found.slot.segment());
            let intact = run.partition_point(|it| stuck_at.is_none_or(|at| it.first_seq < at));
            self.retire(&run[..intact], credit, done)?;
            self.require_none(damaged)?;
            if !self.space.may_continue(caller)? {
                return Ok(false);
            }
            segments = rest;
        }
        Ok(true)
    }

    /// Copies and relocates the live records (steps 1 and 2). Returns those that are damaged.
    fn copy_all(
        &self,
        records: Vec<Found>,
        credit: &mut RunCredit<'_>,
        done: &mut Compacted,
    ) -> Result<Vec<(Found, Corruption)>> {
        let mut copies = Copies::new(self, &self.log, &self.space);
        let mut damaged = Vec::new();
        let slots: Vec<Slot> = records.iter().map(|found| found.slot).collect();
        let mut pacer = self.log.slots_paced_by(self.space.pacer());
        for (at, next) in records.into_iter().enumerate() {
            if self.is_closing() {
                return Err(Error::Closed);
            }
            pacer.reach(&slots[at..]);
            credit.reach(&next.slot);
            match self.log.read(next.slot.place()) {
                Err(Error::Corrupt(damage)) => damaged.push((next, damage)),
                read => copies.add(next.slot, (next, read?.into_data()))?,
            }
        }
        copies.finish()?;
        done.copied_records += copies.records;
        done.copied_bytes += copies.bytes;
        damaged.retain(|(found, _)| found.stream.state().is_at(found.step, found.slot));
        Ok(damaged)
    }

    /// Stores the damaged records for `Streams::damaged`. Returns an error if there are any.
    fn require_none(&self, damaged: Vec<(Found, Corruption)>) -> Result<()> {
        let entry = |(found, _): &(Found, Corruption)| {
            let index = match found.step {
                LiveStep::Record(index) => Some(index),
                LiveStep::Beginning => None,
            };
            (found.slot.seq(), DamagedEntry { stream: found.stream.id.clone(), index })
        };
        let entries: Vec<_> = damaged.iter().map(entry).collect();
        let remedy = entries.first().map(|(_, first)| Arc::new(first.remedy(entries.len())));
        self.accounts.lock().damaged = entries;
        match damaged.into_iter().next() {
            Some((_, first)) => Err(Error::Corrupt(Corruption { remedy, ..first })),
            None => Ok(()),
        }
    }

    /// Syncs, and retires these segments (step 3). No live record is in them or in earlier ones.
    fn retire(&self, run: &[Segment], credit: RunCredit<'_>, done: &mut Compacted) -> Result<()> {
        // The run is empty if its first segment has a damaged record.
        let Some(last) = run.last() else { return Ok(()) };
        let last_seq = last.last_seq.expect("only sealed segments are compacted");
        self.log.flush()?;
        self.accounts.lock().forget_before(last_seq.next());
        credit.retire(run, done)
    }

    /// The live records of a range of segments, in log order. The cost depends on their number and
    /// on the number of streams, not on the records in other segments.
    fn live_in(&self, segments: &RangeInclusive<Seq>) -> Vec<Found> {
        let mut found = Vec::new();
        for (count, stream) in (1..).zip(self.all()) {
            if count % SCANNED_PER_GRANT == 0 {
                self.space.scanned(SCANNED_PER_GRANT);
            }
            let mut add =
                |step, slot| found.push(Found { stream: Arc::clone(&stream), step, slot });
            let mut resume_at = Some(0);
            while let Some(from) = resume_at {
                let visit = |index, slot| add(LiveStep::Record(index), slot);
                resume_at = stream.state().records_in(segments, from, LOCKED_RECORDS, visit);
            }
            let beginning = stream.state().beginning();
            if let Some(slot) = beginning.filter(|slot| segments.contains(&slot.segment())) {
                add(LiveStep::Beginning, slot);
            }
        }
        found.sort_unstable_by_key(|found| found.slot.seq());
        found
    }
}

impl Locations for Shared {
    type Original = Found;

    fn mark_as_copy(bytes: &mut [u8]) {
        mark_as_copy(bytes);
    }

    fn while_live<T>(
        &self,
        candidates: &mut Vec<Candidate<Found>>,
        append: impl FnOnce(&[Candidate<Found>]) -> T,
    ) -> T {
        let mut streams: Vec<Arc<StreamCell>> =
            candidates.iter().map(|(found, _)| Arc::clone(&found.stream)).collect();
        let locked = LockedStreams::of(&mut streams);
        candidates.retain(|(found, _)| locked.state(&found.stream).is_at(found.step, found.slot));
        append(candidates)
    }

    fn count(&self, copies: &[(Found, Slot)]) {
        let mut accounts = self.accounts.lock();
        for (_, copy) in copies {
            accounts.mark_dead(copy);
        }
    }

    fn relocate(&self, found: Found, copy: Slot) {
        let mut state = found.stream.state();
        if state.is_at(found.step, found.slot) {
            state.relocate(found.step, copy);
            let mut accounts = self.accounts.lock();
            accounts.adopted.add(&copy);
            accounts.mark_dead(&found.slot);
        }
    }
}

impl Compact for Shared {
    fn space(&self) -> &Space {
        &self.space
    }

    fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Relaxed)
    }

    /// Counts sealed segments only: appends do not update the accounts.
    fn live_bytes(&self) -> u64 {
        self.sealed_usage().iter().map(|(_, live)| live).sum()
    }

    fn is_due(&self, pressure: Pressure) -> bool {
        self.needs_whole_pass(pressure)
            || self.is_worth_compacting(pressure)
            || pressure >= Pressure::DiskFull && self.is_worth_sealing(pressure, |_| 0)
    }

    fn compact_under(&self, pressure: Pressure) -> Result<()> {
        if pressure >= Pressure::DiskFull && !self.is_worth_compacting(pressure) {
            self.seal_if_worthwhile(pressure)?;
            self.space.find_held();
        }
        self.compact_once(pressure, None).map(drop)
    }

    fn on_pause(&self) {
        // No write will fill the active segment. A rotation fails only if the log is closed or
        // poisoned, which every later call reports.
        let _: Result<()> = self.seal_if_worthwhile(Pressure::Normal);
    }
}

#[cfg(test)]
#[cfg(feature = "sim")]
mod tests;

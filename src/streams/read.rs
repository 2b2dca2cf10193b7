//! The read path: recent records come from the cache, others from a positional read.
//!
//! A record is returned only once it has the reader's *level* of durability. Otherwise a crash
//! could undo a record that the program has acted on, and give its index to another one.

use std::fmt;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;

use crate::compaction::Pin;
use crate::streams::record::Step;
use crate::streams::shared::{Shared, StreamCell};
use crate::streams::state::{Bounds, LOCKED_SLOTS, StreamState};
use crate::sync::plain::MutexGuard;
use crate::{Durability, Error, Neighbours, Prefetch, Record, Result, Slot};

/// A record that was read from a stream.
#[derive(Clone)]
pub struct Entry {
    index: u64,
    /// The log record; the entry's data starts at offset `at`.
    record: Record,
    at: usize,
}

impl Entry {
    /// Its index in the stream.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Its bytes.
    pub fn data(&self) -> &[u8] {
        &self.record.data()[self.at..]
    }

    /// Converts it into an owned buffer.
    pub fn into_data(self) -> Vec<u8> {
        self.record.into_data_after(self.at)
    }
}

impl AsRef<[u8]> for Entry {
    fn as_ref(&self) -> &[u8] {
        self.data()
    }
}

impl PartialEq for Entry {
    fn eq(&self, other: &Entry) -> bool {
        (self.index, self.data()) == (other.index, other.data())
    }
}

impl Eq for Entry {}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let index = self.index;
        let bytes = self.data().len();
        f.debug_struct("Entry").field("index", &index).field("bytes", &bytes).finish()
    }
}

impl Shared {
    /// Reads one record of a stream.
    pub(crate) fn read(&self, stream: &StreamCell, index: u64, level: Durability) -> Result<Entry> {
        self.log.require_own_process()?;
        let mut last = None;
        loop {
            let found = find(stream, index);
            // Check after the lookup, even if that found nothing.
            self.check_usable()?;
            let slot = found?;
            match self.log.read_appended(slot.place()) {
                // Compaction removed the segment between the lookup and the read. The stream
                // already points to the copy, so retry. If the slot has not changed, the error is
                // real.
                Err(Error::Truncated { .. }) if last != Some(slot) => last = Some(slot),
                read => return self.entry(stream, index, slot, read?, level),
            }
        }
    }

    /// Checks that `record` is the one that was asked for, and waits until it has `level`.
    #[inline(always)]
    fn entry(
        &self,
        stream: &StreamCell,
        index: u64,
        slot: Slot,
        record: Record,
        level: Durability,
    ) -> Result<Entry> {
        match Step::parse(record.data()) {
            Some((
                id,
                step @ (Step::Record { index: found, data } | Step::Copy { index: found, data }),
            )) if id == stream.id.as_ref() && found == index => {
                // A copy needs no wait. Its original is in a sealed segment, which is durable, and
                // stays until the copy is durable too.
                if let Step::Record { .. } = step {
                    self.log.wait_until_at(slot.place().seq(), level)?;
                }
                let at = record.data().len() - data.len();
                Ok(Entry { index, record, at })
            }
            _ => Err(slot.not_the_record(self.log.dir())),
        }
    }
}

fn find(stream: &StreamCell, index: u64) -> Result<Slot> {
    let state = stream.state();
    state.slot(index).ok_or_else(|| not_found(stream, state.bounds(), index))
}

fn not_found(stream: &StreamCell, bounds: &Bounds, index: u64) -> Error {
    let name = stream.id.to_string();
    match index < bounds.first {
        true => Error::IndexTruncated { stream: name, index, first_index: bounds.first },
        false if !bounds.exists() => stream.no_stream(),
        false => Error::IndexAhead { stream: name, index, next_index: bounds.next },
    }
}

/// An iterator over a snapshot of a stream's records; see
/// [`Stream::entries`](crate::streams::Stream::entries). It ends after an error. Compaction frees
/// no segment that it may need until it is exhausted or dropped.
pub struct Entries {
    shared: Arc<Shared>,
    stream: Arc<StreamCell>,
    level: Durability,
    /// The index of the next entry.
    next: u64,
    slots: std::vec::IntoIter<Slot>,
    neighbours: Neighbours,
    prefetch: Prefetch,
    /// Released when the last record is read.
    pin: Option<Pin>,
}

impl Entries {
    pub(crate) fn new(
        shared: &Arc<Shared>,
        stream: &Arc<StreamCell>,
        range: impl RangeBounds<u64>,
        is_strict: bool,
        level: Durability,
    ) -> Result<Entries> {
        shared.log.require_own_process()?;
        // Pin first, so that the segments of the slots listed next cannot be removed.
        let pin = shared.retired.pin();
        let mut listing = Listing::new();
        let next = loop {
            let state = stream.state();
            let bounds = state.bounds();
            let (next, end) = clip(&range, bounds.first, bounds.next);
            if let Some(start) = start_of(&range).filter(|&start| is_strict && start != next) {
                break Err(not_found(stream, bounds, start));
            }
            if listing.advance(state, next..end) {
                break Ok(next);
            }
        };
        let slots = listing.slots;
        shared.check_usable()?;
        pin.must_not_wait(next.is_err() || slots.is_empty());
        let next = next?;
        let shared = Arc::clone(shared);
        let stream = Arc::clone(stream);
        let pin = (!slots.is_empty()).then_some(pin);
        Ok(Entries {
            shared,
            stream,
            level,
            next,
            slots: slots.into_iter(),
            neighbours: Neighbours::new(),
            prefetch: Prefetch::new(),
            pin,
        })
    }

    /// Whether all remaining records are cached and as durable as the handle requires, so that
    /// neither iterating nor dropping this waits for the disk. If so, an async task can iterate
    /// directly instead of using a blocking thread.
    pub fn are_recent(&self) -> bool {
        let Some(pin) = &self.pin else { return true };
        let log = &self.shared.log;
        let seqs = self.slots.as_slice().iter().map(|slot| slot.place().seq());
        let span = seqs.map(|seq| (seq, seq)).reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)));
        let are_recent = span
            .is_none_or(|(oldest, newest)| log.is_at(newest, self.level) && log.is_recent(oldest));
        let never_waits = are_recent && !pin.keeps_any();
        pin.must_not_wait(never_waits);
        never_waits
    }
}

/// Copies a range of slots in parts, so that writers never wait for all of them. The result is the
/// range as it was during the last part.
struct Listing {
    /// The index of the first slot.
    first: u64,
    slots: Vec<Slot>,
    part_len: u64,
}

impl Listing {
    fn new() -> Listing {
        Listing { first: 0, slots: Vec::new(), part_len: LOCKED_SLOTS }
    }

    /// Copies the next part of `wanted`, and unlocks the stream. Returns whether it was the last.
    fn advance(&mut self, state: MutexGuard<'_, StreamState>, wanted: Range<u64>) -> bool {
        let mut from = self.first + self.slots.len() as u64;
        // A record is replaced only together with all later ones. So if the last slot is unchanged,
        // the earlier ones still hold the same records, or were truncated at the front. If
        // compaction has moved them, the caller's pin keeps the originals.
        if self.slots.last().is_some_and(|last| state.slot(from - 1) != Some(*last)) {
            self.slots.clear();
            // Longer parts ensure that this ends, however often the stream changes.
            self.part_len *= 2;
        }
        if self.slots.is_empty() {
            self.first = wanted.start;
            from = wanted.start;
        }
        let to = wanted.end.min(from.saturating_add(self.part_len));
        let part = state.copy_slots(from..to);
        // The slow steps come after the unlock, which also gives a waiting writer time to wake up.
        drop(state);
        if self.slots.is_empty() {
            self.slots = part;
        } else {
            if self.slots.spare_capacity_mut().len() < part.len() {
                self.slots.reserve_exact((wanted.end - from) as usize);
            }
            self.slots.extend(part);
        }
        if to == wanted.end {
            self.slots.drain(..(wanted.start - self.first) as usize);
        }
        to == wanted.end
    }
}

fn start_of(range: &impl RangeBounds<u64>) -> Option<u64> {
    match range.start_bound() {
        Bound::Included(&start) => Some(start),
        Bound::Excluded(&before) => Some(before.saturating_add(1)),
        Bound::Unbounded => None,
    }
}

/// Intersects a range with `first..next`.
fn clip(range: &impl RangeBounds<u64>, first: u64, next: u64) -> (u64, u64) {
    let end = match range.end_bound() {
        Bound::Included(&last) => last.saturating_add(1),
        Bound::Excluded(&end) => end,
        Bound::Unbounded => next,
    };
    let start = start_of(range).unwrap_or(first).clamp(first, next);
    (start, end.clamp(start, next))
}

impl Iterator for Entries {
    type Item = Result<Entry>;

    fn next(&mut self) -> Option<Result<Entry>> {
        let Entries { shared, stream, slots, .. } = self;
        let slot = *slots.as_slice().first()?;
        self.prefetch.advance(slots.as_slice(), &shared.log);
        let together = self.neighbours.next(slots.as_slice(), |it| shared.log.read_together(it));
        let record = match together {
            Some(data) => Ok(Record::of(slot.place(), data.to_vec())),
            None => shared.log.read_appended(slot.place()),
        };
        let entry = record.and_then(|it| shared.entry(stream, self.next, slot, it, self.level));
        slots.next();
        // Check after the read: if the log has failed, a cached record may not exist on disk.
        let entry = self.shared.check_usable().and(entry);
        self.next += 1;
        if entry.is_err() {
            self.slots = Vec::new().into_iter();
        }
        self.pin.take_if(|_| self.slots.as_slice().is_empty());
        Some(entry)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (0, Some(self.slots.len()))
    }
}

impl std::iter::FusedIterator for Entries {}

impl fmt::Debug for Entries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let next = self.next;
        let left = self.slots.len();
        f.debug_struct("Entries").field("next", &next).field("left", &left).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sync::plain::Mutex;
    use crate::{RecordRef, Seq};

    #[test]
    fn a_listing_has_the_records_of_its_last_part_whatever_changed_before() {
        let slot = |seq| Slot::of(RecordRef::new(Seq::new(seq), Seq::FIRST, 0, 1)).unwrap();
        let front = |first| Step::Beginning { first, meta: b"" };
        let end = |next| Step::End { next };
        for step in [front(2), front(15), front(40), end(2), end(8), end(15), Step::Deletion] {
            for appends in [0, 30] {
                let (stream, mut listing) = (Mutex::<StreamState>::default(), Listing::new());
                (1..=20).for_each(|seq| stream.lock().push(slot(seq)));
                assert!(!listing.advance(stream.lock(), 0..20));
                assert!(!listing.advance(stream.lock(), 0..20));
                assert_eq!(listing.slots.len() as u64, 2 * LOCKED_SLOTS);
                stream.lock().apply(&step, slot(21));
                (22..22 + appends).for_each(|seq| stream.lock().push(slot(seq)));
                let Bounds { first, next, .. } = *stream.lock().bounds();
                assert!((0..20).any(|_| listing.advance(stream.lock(), first..next)));
                assert_eq!(listing.slots, stream.lock().copy_slots(first..next), "{step:?}");
            }
        }
    }
}

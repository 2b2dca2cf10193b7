//! Reading the records of a stream: from memory if they are new, else by their places.

use std::fmt;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use crate::compaction::Pin;
use crate::streams::record::Step;
use crate::streams::shared::{Shared, StreamCell};
use crate::{Error, Record, Result, Slot};

/// A record of a stream, as it was read.
///
/// ```
/// use ringwal::streams::Streams;
///
/// let dir = tempfile::tempdir()?;
/// let orders = Streams::open(dir.path().join("log"))?.stream("orders")?;
/// let index = orders.append("order 17")?;
/// let entry = orders.read(index)?;
/// assert_eq!((entry.index(), entry.data()), (0, &b"order 17"[..]));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct Entry {
    index: u64,
    /// A record of the log, and where in it the data begin.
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

    /// Its bytes, in memory of their own.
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
        let (index, bytes) = (self.index, self.data().len());
        f.debug_struct("Entry").field("index", &index).field("bytes", &bytes).finish()
    }
}

impl Shared {
    /// Reads one record of a stream.
    pub(crate) fn read(&self, stream: &StreamCell, index: u64) -> Result<Entry> {
        self.log.require_own_process()?;
        let mut last = None;
        loop {
            let found = find(stream, index);
            // Checked afterwards, also for what is not there.
            self.check_usable()?;
            let slot = found?;
            match self.read_at(stream, index, slot) {
                // Its segment was removed between the look and the read, so the stream knows of a
                // copy by now. An unchanged place is a real error.
                Err(Error::Truncated { .. }) if last != Some(slot) => last = Some(slot),
                read => return read,
            }
        }
    }

    fn read_at(&self, stream: &StreamCell, index: u64, slot: Slot) -> Result<Entry> {
        let record = self.log.read_appended(slot.place())?;
        match Step::parse(record.data()) {
            Some((id, Step::Record { index: found, data }))
                if id == stream.id.as_ref() && found == index =>
            {
                let at = record.data().len() - data.len();
                Ok(Entry { index, record, at })
            }
            _ => Err(slot.not_the_record(self.log.dir())),
        }
    }
}

fn find(stream: &StreamCell, index: u64) -> Result<Slot> {
    let state = stream.state();
    if let Some(slot) = state.slot(index) {
        return Ok(slot);
    }
    let (bounds, name) = (state.bounds(), || stream.id.to_string());
    match index < bounds.first {
        true => {
            let first_index = bounds.first;
            Err(Error::IndexTruncated { stream: name(), index, first_index })
        }
        false if !bounds.exists() => Err(stream.no_stream()),
        false => Err(Error::IndexAhead { stream: name(), index, next_index: bounds.next }),
    }
}

/// Some records of a stream in order, as they were when this was made; see
/// [`Stream::entries`](crate::streams::Stream::entries). It ends after an error.
pub struct Entries {
    shared: Arc<Shared>,
    stream: Arc<StreamCell>,
    /// The index of the next one.
    next: u64,
    slots: std::vec::IntoIter<Slot>,
    /// Keeps all segments, until the last record is read.
    pin: Option<Pin>,
}

impl Entries {
    pub(crate) fn new(
        shared: &Arc<Shared>,
        stream: &Arc<StreamCell>,
        range: impl RangeBounds<u64>,
    ) -> Result<Entries> {
        shared.log.require_own_process()?;
        // First: what is live from now on stays.
        let pin = shared.retired.pin();
        let (next, slots) = {
            let state = stream.state();
            let (first, next) = clip(&range, state.bounds().first, state.bounds().next);
            (first, state.slots(first, next).copied().collect::<Vec<_>>())
        };
        shared.check_usable()?;
        let (shared, stream) = (Arc::clone(shared), Arc::clone(stream));
        pin.must_not_wait(slots.is_empty());
        let pin = Some(pin).filter(|_| !slots.is_empty());
        Ok(Entries { shared, stream, next, slots: slots.into_iter(), pin })
    }

    /// Whether all that are left are in memory now, so that no call waits for the disk, nor does
    /// dropping this. Then a task may iterate by itself, instead of on a thread that may block.
    pub fn are_recent(&self) -> bool {
        let Some(pin) = &self.pin else { return true };
        let oldest = self.slots.as_slice().iter().map(|slot| slot.place().seq()).min();
        let are_recent = oldest.is_none_or(|seq| self.shared.log.is_recent(seq));
        let never_waits = are_recent && !pin.keeps_any();
        pin.must_not_wait(never_waits);
        never_waits
    }
}

/// The part of a range that a stream from `first` to `next` has.
fn clip(range: &impl RangeBounds<u64>, first: u64, next: u64) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(&start) => start,
        Bound::Excluded(&before) => before.saturating_add(1),
        Bound::Unbounded => first,
    };
    let end = match range.end_bound() {
        Bound::Included(&last) => last.saturating_add(1),
        Bound::Excluded(&end) => end,
        Bound::Unbounded => next,
    };
    let start = start.clamp(first, next);
    (start, end.clamp(start, next))
}

impl Iterator for Entries {
    type Item = Result<Entry>;

    fn next(&mut self) -> Option<Result<Entry>> {
        let slot = self.slots.next()?;
        let entry = self.shared.read_at(&self.stream, self.next, slot);
        // Afterwards: of a log that has failed, what is in memory may not exist.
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
        let (next, left) = (self.next, self.slots.len());
        f.debug_struct("Entries").field("next", &next).field("left", &left).finish_non_exhaustive()
    }
}

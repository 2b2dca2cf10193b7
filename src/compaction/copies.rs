//! The first two steps of a compaction, whose order keeps a crash from reviving a dead record.
//!
//! 1. *Copy.* Lock the owners of a group of records, and append those that are still live as one
//!    batch. The locks keep writers from getting a sequence number between the check and the copy,
//!    so a copy never follows the write that superseded or removed its original.
//! 2. *Relocate.* Once the copies are written, point the owners to them, unless the original has
//!    died meanwhile.
//!
//! The caller must then sync the log before it retires the originals.

use crate::compaction::group::{GROUP_BYTES, Group};
use crate::compaction::space::Space;
use crate::{Attempted, Batch, Commit, Durability, Log, Payload, Result, Slot};

/// The most bytes of copies that are not durable. Copies reach the page cache at the speed of
/// memory, and the next rotation would make every append wait until the disk has them all: a
/// quarter of a second for a segment, on a volume of 125 MB/s.
pub(crate) const COPIES_BYTES: u64 = 2 << 20;

/// A record that was live when it was read, and its bytes. They are owned, because a shared window
/// would keep many dead records in memory for a few live ones.
pub(crate) type Candidate<O> = (O, Vec<u8>);

/// Knows which records of a log are live, and where they are.
pub(crate) trait Locations {
    /// Names a record's owner, a key or a stream, and the slot in which the record was found.
    type Original;

    /// Changes the kind of a record, but not its length, so that a consumer does not take the copy
    /// for another write.
    fn mark_as_copy(bytes: &mut [u8]);

    /// Locks the owners of `candidates`, drops those that have died, and calls `append` with the
    /// others before it unlocks.
    fn while_live<T>(
        &self,
        candidates: &mut Vec<Candidate<Self::Original>>,
        append: impl FnOnce(&[Candidate<Self::Original>]) -> T,
    ) -> T;

    /// Counts copies that were just submitted, and that nothing points to yet.
    fn count(&self, copies: &[(Self::Original, Slot)]);

    /// Points the owner to `copy`, if it still points to the original.
    fn relocate(&self, original: Self::Original, copy: Slot);
}

/// The candidates for the next batch of copies, and the copies in flight.
pub(crate) struct Copies<'a, L: Locations> {
    locations: &'a L,
    log: &'a Log,
    space: &'a Space,
    group: Group,
    candidates: Vec<Candidate<L::Original>>,
    /// Each original that is not relocated yet, and the slot of its copy.
    moves: Vec<(L::Original, Slot)>,
    moves_bytes: u64,
    /// How many bytes of copies may be in flight now, if they are paced.
    piece_bytes: Option<u64>,
    last: Option<Commit>,
    /// The number of copies so far.
    pub(crate) records: u64,
    /// Their size, including their headers.
    pub(crate) bytes: u64,
}

impl<'a, L: Locations> Copies<'a, L> {
    pub(crate) fn new(locations: &'a L, log: &'a Log, space: &'a Space) -> Copies<'a, L> {
        Copies {
            locations,
            log,
            space,
            group: Group::default(),
            candidates: Vec::new(),
            moves: Vec::new(),
            moves_bytes: 0,
            piece_bytes: piece_bytes(space),
            last: None,
            records: 0,
            bytes: 0,
        }
    }

    /// Adds the next record in log order. Copies the earlier ones first if their group is full.
    pub(crate) fn add(&mut self, slot: Slot, mut candidate: Candidate<L::Original>) -> Result<()> {
        if self.group.begins_at(&slot, self.group_bytes(), self.log) {
            self.copy()?;
        }
        L::mark_as_copy(&mut candidate.1);
        self.candidates.push(candidate);
        Ok(())
    }

    /// Copies and relocates all that was added. The next record begins a new group.
    pub(crate) fn finish(&mut self) -> Result<()> {
        self.group = Group::default();
        self.copy()?;
        self.relocate()
    }

    /// Appends the live candidates again (step 1).
    pub(crate) fn copy(&mut self) -> Result<()> {
        let mut candidates = std::mem::take(&mut self.candidates);
        let Some(commit) = self.log.copying(|| self.submit_live(&mut candidates))? else {
            return Ok(());
        };
        let first = self.moves.len();
        let mut place = commit.record_ref();
        let mut bytes = 0;
        for (at, (original, data)) in candidates.into_iter().enumerate() {
            place = if at == 0 { place } else { place.next(data.len() as u32) };
            let copy = self.log.slot_of(place)?;
            self.records += 1;
            bytes += copy.record_bytes();
            self.moves.push((original, copy));
        }
        self.locations.count(&self.moves[first..]);
        let records = (self.moves.len() - first) as u64;
        self.space.record_copies(&self.log.slot_of(place)?, records, bytes);
        self.bytes += bytes;
        self.moves_bytes += bytes;
        let last_seq = self.last.insert(commit).seq();
        let in_flight_max = self.piece_bytes.unwrap_or(COPIES_BYTES).min(COPIES_BYTES);
        if self.moves_bytes + self.group_bytes() > in_flight_max {
            self.log.wait_durable(last_seq)?;
            self.relocate()?;
        }
        self.piece_bytes = piece_bytes(self.space);
        Ok(())
    }

    fn group_bytes(&self) -> u64 {
        self.piece_bytes.unwrap_or(GROUP_BYTES).min(GROUP_BYTES)
    }

    /// Appends the candidates that are still live, if there are any, and drops the others.
    fn submit_live(&self, candidates: &mut Vec<Candidate<L::Original>>) -> Result<Option<Commit>> {
        let mut admission = self.log.at(Durability::Written).admission();
        loop {
            let attempted = self.locations.while_live(candidates, |live| {
                let mut batch = Batch::new();
                for (_, data) in live {
                    batch.push(data)?;
                }
                if batch.is_empty() {
                    return Ok(None);
                }
                admission.attempt(&Payload::copies(&batch)?, false).map(Some)
            })?;
            // If the copies were admitted, later writes of their owners get higher numbers. If not,
            // liveness is checked again after the wait for capacity.
            match attempted {
                None => return Ok(None),
                Some(Attempted::Taken(admitted)) => return Ok(Some(admission.submit(admitted))),
                Some(Attempted::NotYet(queued)) => admission.block(queued)?,
            }
        }
    }

    /// Waits for the copies, and points their owners to them (step 2).
    fn relocate(&mut self) -> Result<()> {
        let Some(last) = self.last.take() else { return Ok(()) };
        last.wait()?;
        for (original, copy) in self.moves.drain(..) {
            self.locations.relocate(original, copy);
        }
        self.moves_bytes = 0;
        Ok(())
    }
}

fn piece_bytes(space: &Space) -> Option<u64> {
    space.pacer()?.next_piece_bytes()
}

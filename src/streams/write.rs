//! The way of changes into the log, for a thread and for a task.
//!
//! The streams of a call are locked while its records get their numbers, and their states change
//! under the same lock. So the order of a stream's records in the log is the order in which its
//! state changed, and replay comes to the same state. A reader sees a record at once; until it is
//! written, it is read from memory.

use std::future::poll_fn;
use std::io::IoSlice;
use std::sync::Arc;
use std::task::Poll;

use crate::mutation::mutated;
use crate::streams::record::{Head, Step};
use crate::streams::shared::{Shared, StreamCell};
use crate::streams::state::{Bounds, Change, StreamState};
use crate::sync::plain::MutexGuard;
use crate::wakers::may_block;
use crate::{Admission, Admitted, Attempted, Batch, Commit, Pieces, Purpose, Queued};
use crate::{Durability, RecordRef, Result, Seq, Slot};

/// The typical size of a record without its data.
const STEP_BYTES: u64 = 16;

/// A change of one stream.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Write<'w> {
    pub(crate) stream: &'w Arc<StreamCell>,
    pub(crate) change: &'w Change<'w>,
}

/// Changes that happen all or none.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Request<'w> {
    pub(crate) writes: &'w [Write<'w>],
    pub(crate) durability: Durability,
    pub(crate) purpose: Purpose,
}

impl<'w> Request<'w> {
    /// On a full disk, changes that free space may use what is reserved for them, also with
    /// metadata beside them: whoever truncates notes how far.
    #[inline(always)]
    pub(crate) fn new(writes: &'w [Write<'w>], durability: Durability) -> Request<'w> {
        let appends = writes.iter().any(|write| matches!(write.change, Change::Append(_)));
        let frees = !appends && writes.iter().any(|write| write.change.frees());
        let purpose = match frees && !mutated("streams_truncate_without_reserve") {
            true => Purpose::Delete,
            false => Purpose::Keep,
        };
        Request { writes, durability, purpose }
    }

    /// The approximate size of the records.
    pub(crate) fn bytes(&self) -> u64 {
        let bytes = |write: &Write<'_>| match write.change {
            Change::Append(data) => data.len() as u64,
            Change::Meta(meta) => meta.len() as u64,
            _ => 0,
        };
        self.writes.iter().map(|write| STEP_BYTES + bytes(write)).sum()
    }
}

/// What an attempt comes to.
enum Outcome<'s> {
    /// The records have their numbers; with the index of the last one that was appended.
    Taken(Admitted<'s>, u64),
    NotYet(Queued<'s>),
    /// A stream has its share of the queue until this record is durable.
    ShareIsFull(Seq),
}

impl Shared {
    /// Makes changes, all or none, and waits until they are durable. Returns the index of the last
    /// record that was appended.
    pub(crate) fn write(&self, request: Request<'_>) -> Result<u64> {
        may_block()?;
        let (admission, admitted, index) = self.admit(request, true)?;
        drop(admission.wait(admitted)?);
        Ok(index)
    }

    /// Makes changes, all or none, and returns when they have their place in the log.
    pub(crate) fn submit(&self, request: Request<'_>) -> Result<(u64, Commit)> {
        let (admission, admitted, index) = self.admit(request, false)?;
        Ok((index, admission.submit(admitted)))
    }

    fn admit(
        &self,
        request: Request<'_>,
        waits: bool,
    ) -> Result<(Admission<'_>, Admitted<'_>, u64)> {
        // Before any lock: in a forked child, a lock may be held for ever.
        self.log.require_own_process()?;
        let mut admission = self.log.at(request.durability).admission();
        loop {
            match self.attempt(request, &mut admission, waits)? {
                Outcome::Taken(admitted, index) => return Ok((admission, admitted, index)),
                Outcome::NotYet(queued) => admission.block(queued)?,
                Outcome::ShareIsFull(seq) => {
                    // Who waits for room of its own must not stand in the line for everybody's.
                    admission = self.log.at(request.durability).admission();
                    self.log.wait_durable(seq)?;
                }
            }
        }
    }

    /// [`submit`](Self::submit) of one record, if that takes no wait. All of the way is inlined
    /// here, so the compiler leaves out what only other changes need.
    #[inline(always)]
    pub(crate) fn append_if_room(
        &self,
        stream: &Arc<StreamCell>,
        data: &[u8],
        durability: Durability,
    ) -> Result<Option<(u64, Commit)>> {
        self.log.require_own_process()?;
        let writes = &[Write { stream, change: &Change::Append(data.into()) }];
        let request = Request { writes, durability, purpose: Purpose::Keep };
        let mut admission = self.log.at(request.durability).admission();
        // Dropped before the turn: it may hold the lock that the turn needs to leave the line.
        let outcome = self.attempt(request, &mut admission, false)?;
        Ok(match outcome {
            Outcome::Taken(admitted, index) => Some((index, admission.submit(admitted))),
            Outcome::NotYet(_) | Outcome::ShareIsFull(_) => None,
        })
    }

    /// [`submit`](Self::submit) that blocks no thread.
    pub(crate) async fn submit_async(&self, request: Request<'_>) -> Result<(u64, Commit)> {
        loop {
            self.log.require_own_process()?;
            let mut admission = self.log.at(request.durability).admission();
            let attempt = poll_fn(|context| {
                if let Err(forked) = self.log.require_own_process() {
                    return Poll::Ready(Err(forked));
                }
                // Foreign code, so before the locks.
                let waker = context.waker().clone();
                match self.attempt(request, &mut admission, false) {
                    Ok(Outcome::NotYet(queued)) => {
                        let before = queued.wake_by(waker);
                        drop(before);
                        Poll::Pending
                    }
                    Ok(Outcome::Taken(admitted, index)) => {
                        Poll::Ready(Ok(Ok((index, admission.submit(admitted)))))
                    }
                    Ok(Outcome::ShareIsFull(seq)) => Poll::Ready(Ok(Err(seq))),
                    Err(error) => Poll::Ready(Err(error)),
                }
            });
            match attempt.await? {
                Ok(submitted) => return Ok(submitted),
                Err(share_is_full) => {
                    drop(admission);
                    self.log.wait_durable_async(share_is_full).await?;
                }
            }
        }
    }

    /// Gets the records their numbers, if there is room for them. The streams are locked for that
    /// alone.
    #[inline(always)]
    fn attempt<'s>(
        &'s self,
        request: Request<'_>,
        admission: &mut Admission<'s>,
        waits: bool,
    ) -> Result<Outcome<'s>> {
        let [write] = request.writes else { return self.attempt_batch(request, admission, waits) };
        let mut state = write.stream.state();
        state.prefetch();
        let purpose = request.purpose;
        if let Some(seq) = self.waits_for(&mut state, purpose) {
            return Ok(Outcome::ShareIsFull(seq));
        }
        let meta = state.bounds().meta_for(write.change);
        let step = write.change.step(state.bounds(), &meta);
        let mut head = Head::new();
        let [first, rest] = step.encode(write.stream.id.as_ref(), &mut head);
        let pieces = Pieces(&[IoSlice::new(first), IoSlice::new(rest)]);
        let payload = match rest.is_empty() {
            true => self.log.payload(&first, purpose)?,
            false => self.log.payload(&pieces, purpose)?,
        };
        match admission.attempt(&payload, waits)? {
            Attempted::NotYet(queued) => Ok(Outcome::NotYet(queued)),
            Attempted::Taken(admitted) => {
                let index = state.bounds().next;
                let place = admitted.commit().record_ref();
                self.apply(&step, &mut state, place)?;
                Ok(Outcome::Taken(admitted, index))
            }
        }
    }

    fn attempt_batch<'s>(
        &'s self,
        request: Request<'_>,
        admission: &mut Admission<'s>,
        waits: bool,
    ) -> Result<Outcome<'s>> {
        let Request { writes, purpose, .. } = request;
        let mut streams = writes.iter().map(|write| Arc::clone(write.stream)).collect();
        let mut streams = LockedStreams::of(&mut streams);
        if let Some(seq) = streams.states.iter_mut().find_map(|it| self.waits_for(it, purpose)) {
            return Ok(Outcome::ShareIsFull(seq));
        }
        // What becomes of the streams while the records are encoded; they count only once they have
        // their numbers.
        let mut bounds: Vec<Bounds> =
            streams.states.iter().map(|state| state.bounds().clone()).collect();
        let (mut batch, mut lens) = (Batch::new(), Vec::with_capacity(writes.len()));
        let mut head = Head::new();
        for write in writes {
            let stream = streams.position(write.stream);
            let bounds = &mut bounds[stream];
            let meta = bounds.meta_for(write.change);
            let step = write.change.step(bounds, &meta);
            let [first, rest] = step.encode(write.stream.id.as_ref(), &mut head);
            batch.push_parts([first, rest])?;
            lens.push((first.len() + rest.len()) as u32);
            bounds.apply(&step);
        }
        let records = &batch;
        let payload = self.log.payload(&records, purpose)?;
        match admission.attempt(&payload, waits)? {
            Attempted::NotYet(queued) => Ok(Outcome::NotYet(queued)),
            Attempted::Taken(admitted) => {
                let mut place = admitted.commit().record_ref();
                let mut index = 0;
                for (at, write) in writes.iter().enumerate() {
                    place = if at == 0 { place } else { place.next(lens[at]) };
                    let stream = streams.position(write.stream);
                    let state = &mut streams.states[stream];
                    if let Change::Append(_) = write.change {
                        index = state.bounds().next;
                    }
                    let meta = state.bounds().meta_for(write.change);
                    self.apply(&write.change.step(state.bounds(), &meta), state, place)?;
                }
                Ok(Outcome::Taken(admitted, index))
            }
        }
    }

    /// What has to be durable before a stream's share has room. A truncation waits for no sync.
    #[inline(always)]
    fn waits_for(&self, state: &mut StreamState, purpose: Purpose) -> Option<Seq> {
        let (share, durable) = (self.options.share_bytes, self.log.durable_seq());
        let seq = state.on_its_way.waits_for(share, durable);
        seq.filter(|_| purpose == Purpose::Keep)
    }

    /// A step whose record has a place happens.
    #[inline(always)]
    fn apply(&self, step: &Step<'_>, state: &mut StreamState, place: RecordRef) -> Result<()> {
        let slot = self.log.slot_of(place)?;
        self.space.record_append(&slot);
        match step {
            Step::Record { .. } => state.push(slot),
            _ => self.apply_bounds(step, state, slot),
        }
        Ok(())
    }

    /// A step that is no record happens. Records may die of it.
    fn apply_bounds(&self, step: &Step<'_>, state: &mut StreamState, slot: Slot) {
        let dead = state.apply(step, slot);
        let mut accounts = self.accounts.lock();
        if state.beginning() != Some(slot) {
            accounts.bury(&slot);
        }
        accounts.bury_all(&dead);
        accounts.unseen_bytes += dead.bytes();
        if accounts.unseen_bytes >= self.space.step_bytes() {
            accounts.unseen_bytes = 0;
            self.space.request_check();
        }
    }
}

/// Several streams, each locked once.
pub(crate) struct LockedStreams<'s> {
    /// In the order of their addresses, in which every thread locks them: so two cannot wait for
    /// each other.
    streams: &'s [Arc<StreamCell>],
    states: Vec<MutexGuard<'s, StreamState>>,
}

impl<'s> LockedStreams<'s> {
    /// Sorts the streams, and locks them.
    pub(crate) fn of(streams: &'s mut Vec<Arc<StreamCell>>) -> LockedStreams<'s> {
        streams.sort_unstable_by_key(Arc::as_ptr);
        streams.dedup_by_key(|stream| Arc::as_ptr(stream));
        let states = streams.iter().map(|stream| stream.state()).collect();
        LockedStreams { streams, states }
    }

    pub(crate) fn state(&self, stream: &Arc<StreamCell>) -> &StreamState {
        &self.states[self.position(stream)]
    }

    fn position(&self, stream: &Arc<StreamCell>) -> usize {
        let found = self.streams.binary_search_by_key(&Arc::as_ptr(stream), Arc::as_ptr);
        found.expect("the streams that are asked for are locked")
    }
}

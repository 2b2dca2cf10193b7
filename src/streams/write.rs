//! The write path of streams.
//!
//! A write locks its streams while its records get sequence numbers, and updates their state under
//! the same locks. The log therefore has a stream's records in the order of its state changes, and
//! replay reaches the same state. Readers find a record immediately, in memory until it is written.

use std::future::poll_fn;
use std::io::IoSlice;
use std::sync::Arc;
use std::task::Poll;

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

/// Changes that are applied atomically.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Request<'w> {
    pub(crate) writes: &'w [Write<'w>],
    pub(crate) durability: Durability,
    pub(crate) purpose: Purpose,
}

impl<'w> Request<'w> {
    /// On a full disk, changes that free space may use an emergency segment. So may metadata in the
    /// same batch, because callers typically store how far they have truncated.
    #[inline(always)]
    pub(crate) fn new(writes: &'w [Write<'w>], durability: Durability) -> Request<'w> {
        let appends = writes.iter().any(|write| matches!(write.change, Change::Append(_)));
        let frees = !appends && writes.iter().any(|write| write.change.frees());
        let purpose = if frees { Purpose::Delete } else { Purpose::Keep };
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

/// The outcome of an attempt.
enum Outcome<'s> {
    /// The records have sequence numbers. The `u64` is the index of the last appended record.
    Taken(Admitted<'s>, u64),
    NotYet(Queued<'s>),
    /// A stream's share of the queue is full until this record is durable.
    ShareIsFull(Seq),
}

impl Shared {
    /// Applies changes atomically and waits until they are durable. Returns the index of the last
    /// appended record.
    pub(crate) fn write(&self, request: Request<'_>) -> Result<u64> {
        may_block()?;
        let (admission, admitted, index) = self.admit(request, true)?;
        drop(admission.wait(admitted)?);
        Ok(index)
    }

    /// Applies changes atomically, and returns once they are queued.
    pub(crate) fn submit(&self, request: Request<'_>) -> Result<(u64, Commit)> {
        let (admission, admitted, index) = self.admit(request, false)?;
        Ok((index, admission.submit(admitted)))
    }

    fn admit(
        &self,
        request: Request<'_>,
        waits: bool,
    ) -> Result<(Admission<'_>, Admitted<'_>, u64)> {
        // Check before taking any lock: in a forked child, a lock may be held forever.
        self.log.require_own_process()?;
        let mut admission = self.log.at(request.durability).admission();
        loop {
            match self.attempt(request, &mut admission, waits)? {
                Outcome::Taken(admitted, index) => return Ok((admission, admitted, index)),
                Outcome::NotYet(queued) => admission.block(queued)?,
                Outcome::ShareIsFull(seq) => {
                    // Leave the shared wait list, so that a full share does not hold up other
                    // streams.
                    admission = self.log.at(request.durability).admission();
                    self.log.wait_durable(seq)?;
                }
            }
        }
    }

    /// Submits one record if that needs no wait. The whole path is inlined here, so the compiler
    /// drops the code that only other changes need.
    #[inline(always)]
    pub(crate) fn try_append(
        &self,
        stream: &Arc<StreamCell>,
        data: &[u8],
        durability: Durability,
    ) -> Result<Option<(u64, Commit)>> {
        self.log.require_own_process()?;
        let writes = &[Write { stream, change: &Change::Append(data.into()) }];
        let request = Request { writes, durability, purpose: Purpose::Keep };
        let mut admission = self.log.at(request.durability).task_admission();
        // `outcome` must drop before `admission`: it may hold the queue lock, which `admission`
        // needs in order to leave the wait list.
        let outcome = self.attempt(request, &mut admission, false)?;
        Ok(match outcome {
            Outcome::Taken(admitted, index) => Some((index, admission.submit(admitted))),
            Outcome::NotYet(_) | Outcome::ShareIsFull(_) => None,
        })
    }

    /// The async form of [`submit`](Self::submit).
    pub(crate) async fn submit_async(&self, request: Request<'_>) -> Result<(u64, Commit)> {
        loop {
            self.log.require_own_process()?;
            let mut admission = self.log.at(request.durability).task_admission();
            let attempt = poll_fn(|context| {
                if let Err(forked) = self.log.require_own_process() {
                    return Poll::Ready(Err(forked));
                }
                // Cloning a waker runs user code, so do it before taking locks.
                let waker = context.waker().clone();
                match self.attempt(request, &mut admission, false) {
                    Ok(Outcome::NotYet(queued)) => {
                        let before = queued.wake_by(waker);
                        drop(before);
                        self.log.pending(context)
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

    /// Assigns sequence numbers to the records if the queue has capacity. The streams are locked
    /// only for this call.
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
        // Encode against a copy of the bounds. The streams change only once the records have
        // sequence numbers.
        let mut bounds: Vec<Bounds> =
            streams.states.iter().map(|state| state.bounds().clone()).collect();
        let mut batch = Batch::new();
        let mut lens = Vec::with_capacity(writes.len());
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

    /// The record that must be durable before the stream may queue more. Truncations are exempt,
    /// so that one that is submitted never waits for a sync.
    #[inline(always)]
    fn waits_for(&self, state: &mut StreamState, purpose: Purpose) -> Option<Seq> {
        let share = self.options.share_bytes;
        let durable = self.log.durable_seq();
        let seq = state.queued.waits_for(share, durable);
        seq.filter(|_| purpose == Purpose::Keep)
    }

    /// Applies a step whose record is queued at `place`.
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

    /// Applies a step that is not a record, and accounts for the records that it makes dead.
    fn apply_bounds(&self, step: &Step<'_>, state: &mut StreamState, slot: Slot) {
        let dead = state.apply(step, slot);
        let mut accounts = self.accounts.lock();
        if state.beginning() != Some(slot) {
            accounts.mark_dead(&slot);
        }
        accounts.mark_all_dead(&dead);
        if let Step::Deletion = step {
            accounts.deletions.insert(slot.segment());
        }
        accounts.unchecked_bytes += dead.bytes();
        if accounts.unchecked_bytes >= self.space.step_bytes() {
            accounts.unchecked_bytes = 0;
            self.space.request_check();
        }
    }
}

/// Several streams, each locked once.
pub(crate) struct LockedStreams<'s> {
    /// Sorted by address. Every thread locks in this order, which prevents deadlock.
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

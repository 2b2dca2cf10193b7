//! The write path into the log and the index.
//!
//! Every write goes through [`Store::attempt`]. A blocking write waits for its record and publishes
//! it. A `Commit` or a future may be dropped at any time, so the log publishes those writes
//! ([`pending_writes`](super::pending_writes)).

use crate::sync::plain::RwLockReadGuard;
use std::future::poll_fn;
use std::ops::Deref;
use std::sync::Arc;
use std::task::{Context, Poll};

use crate::kv::index::{Index, IndexEntry, KeyHash, Newest, PendingWrite};
use crate::kv::store::Store;
use crate::kv::write_gate::GateWaiter;
use crate::wakers::budget::cooperate;
use crate::wakers::may_block;
use crate::{Admission, Admitted, Attempted, Commit, Durability, Payload, Purpose, Queued};
use crate::{Error, Records, Result};

/// A put, a delete, or a batch of them.
pub(crate) struct Write<'r, R> {
    pub(crate) records: &'r R,
    /// One for each record.
    pub(crate) ops: &'r [WriteOp],
    pub(crate) durability: Durability,
    /// Skips the write if it deletes a key that does not exist.
    pub(crate) only_existing: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct WriteOp {
    pub(crate) hash: KeyHash,
    pub(crate) is_put: bool,
    /// The length of the record.
    pub(crate) bytes: u32,
}

impl<R> Write<'_, R> {
    pub(crate) fn bytes(&self) -> u64 {
        self.ops.iter().map(|op| u64::from(op.bytes)).sum()
    }

    pub(crate) fn purpose(&self) -> Purpose {
        match self.ops.iter().any(|op| op.is_put) {
            true => Purpose::Keep,
            false => Purpose::Delete,
        }
    }
}

/// The outcome of an attempt.
enum Step<'s, I: Deref<Target = Index>> {
    /// The key does not exist, so there is nothing to delete.
    Nothing,
    Taken(Admitted<'s>, PendingWrite<I>, Newest),
    NotYet(Queued<'s>),
}

/// Unregisters a task from the write gate when its future is dropped.
struct Entry<'s> {
    store: &'s Store,
    waits: Option<GateWaiter>,
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        if let Some(waits) = self.waits.filter(|_| self.store.log.require_own_process().is_ok()) {
            self.store.write_gate.leave(waits);
        }
    }
}

impl Store {
    /// Writes, waits for the acknowledgement, and publishes the records atomically. For a single
    /// delete, returns the key's previous newest record.
    pub(crate) fn write<R: Records>(&self, write: &Write<'_, R>) -> Result<Newest> {
        // Check before taking any lock: in a forked child, a lock may be held forever.
        self.log.require_own_process()?;
        may_block()?;
        let payload = self.log.payload(write.records, write.purpose())?;
        let mut admission = self.log.at(write.durability).admission();
        loop {
            let entered = self.write_gate.enter(&admission)?;
            match self.attempt(write, &payload, &mut admission, true, &*self.index)? {
                Step::Nothing => {
                    drop(entered);
                    self.check_usable()?;
                    if write.must_sync_if_skipped() {
                        self.log.flush()?;
                    }
                    return Ok(Newest::Absent);
                }
                Step::Taken(admitted, pending, newest) => {
                    // Publish only what is acknowledged. On an error, dropping `pending` discards
                    // the records.
                    drop(admission.wait(admitted)?);
                    pending.publish();
                    return Ok(newest);
                }
                Step::NotYet(queued) => {
                    drop(entered);
                    admission.block(queued)?;
                }
            }
        }
    }

    /// Queues a write, and returns once its records have sequence numbers.
    pub(crate) fn submit<'s, R: Records>(
        &'s self,
        write: &Write<'_, R>,
        mut admission: Admission<'s>,
    ) -> Result<Commit> {
        self.log.require_own_process()?;
        let payload = self.log.payload(write.records, write.purpose())?;
        loop {
            let entered = self.write_gate.enter(&admission)?;
            match self.attempt(write, &payload, &mut admission, false, Arc::clone(&self.index))? {
                Step::Nothing => return Err(Error::BatchEmpty),
                Step::Taken(admitted, pending, _) => {
                    let commit = admission.submit(admitted);
                    return Ok(self.publish_when_done(commit, write.durability, pending, entered));
                }
                Step::NotYet(queued) => {
                    drop(entered);
                    admission.block(queued)?;
                }
            }
        }
    }

    /// The async form of [`write`](Self::write).
    pub(crate) async fn write_async<R: Records>(&self, write: &Write<'_, R>) -> Result<Newest> {
        let Some((commit, newest)) = self.submit_async(write).await? else {
            self.check_usable()?;
            if write.must_sync_if_skipped() {
                self.log.flush_async().await?;
            }
            cooperate().await;
            return Ok(Newest::Absent);
        };
        commit.await?;
        // Update the live bytes, which the caller compares with the space limit.
        self.write_gate.catch_up(&self.log)?;
        Ok(newest)
    }

    /// The async form of [`submit`](Self::submit). Returns `None` if there is nothing to write.
    pub(crate) async fn submit_async<R: Records>(
        &self,
        write: &Write<'_, R>,
    ) -> Result<Option<(Commit, Newest)>> {
        self.log.require_own_process()?;
        let payload = self.log.payload(write.records, write.purpose())?;
        let mut admission = self.log.at(write.durability).task_admission();
        let mut entry = Entry { store: self, waits: None };
        poll_fn(|context| self.poll_write(write, &payload, &mut admission, &mut entry, context))
            .await
    }

    fn poll_write<'s, R: Records>(
        &'s self,
        write: &Write<'_, R>,
        payload: &Payload<'_>,
        admission: &mut Admission<'s>,
        entry: &mut Entry<'s>,
        context: &Context<'_>,
    ) -> Poll<Result<Option<(Commit, Newest)>>> {
        self.log.require_own_process()?;
        // Cloning a waker runs user code, so do it before taking locks.
        let waker = context.waker().clone();
        let Poll::Ready(entered) = self.write_gate.poll_enter(&waker, &mut entry.waits) else {
            return Poll::Pending;
        };
        match self.attempt(write, payload, admission, false, Arc::clone(&self.index))? {
            Step::Nothing => Poll::Ready(Ok(None)),
            Step::NotYet(queued) => {
                let before = queued.wake_by(waker);
                drop(entered);
                drop(before);
                self.log.pending(context)
            }
            Step::Taken(admitted, pending, newest) => {
                let commit = admission.submit(admitted);
                let commit = self.publish_when_done(commit, write.durability, pending, entered);
                Poll::Ready(Ok(Some((commit, newest))))
            }
        }
    }

    /// Arranges for the write to be published even if its `Commit` is dropped.
    fn publish_when_done(
        &self,
        commit: Commit,
        durability: Durability,
        pending: PendingWrite<Arc<Index>>,
        entered: RwLockReadGuard<'_, ()>,
    ) -> Commit {
        let submitted = Arc::clone(self.write_gate.submitted(durability));
        let seq = commit.seq();
        submitted.add(seq, pending);
        // From here on, a snapshot waits for the write in `submitted`.
        drop(entered);
        commit.on_done(move |outcome| match outcome {
            Ok(_) => submitted.publish_through(seq),
            Err(_) => submitted.forget(seq),
        });
        commit
    }

    /// Assigns sequence numbers to the records, if the queue has capacity and the write is needed.
    /// The shards are locked only for this call: that orders the writers of a key, and no shard
    /// lock is held while waiting for capacity or the disk.
    fn attempt<'s, R: Records, I: Deref<Target = Index>>(
        &'s self,
        write: &Write<'_, R>,
        payload: &Payload<'_>,
        admission: &mut Admission<'s>,
        waits: bool,
        index: I,
    ) -> Result<Step<'s, I>> {
        if write.only_existing {
            // An acknowledged delete of the same key makes this one unnecessary.
            self.write_gate.catch_up(&self.log)?;
        }
        let mut shards = self.index.lock_shards(write.ops.iter().map(|op| op.hash));
        let newest = match write.ops {
            [op] if !op.is_put => shards.newest(op.hash),
            // Only a single delete uses the result.
            _ => Newest::Absent,
        };
        // Another writer's pending delete does not allow an early return: it is not published, so a
        // reader could still see the key after this call.
        if write.only_existing && newest == Newest::Absent {
            return Ok(Step::Nothing);
        }
        match admission.attempt(payload, waits)? {
            Attempted::NotYet(queued) => Ok(Step::NotYet(queued)),
            Attempted::Taken(admitted) => {
                let mut place = admitted.commit().record_ref();
                let entries = write.ops.iter().enumerate().map(|(at, op)| {
                    place = if at == 0 { place } else { place.next(op.bytes) };
                    let hash = op.hash;
                    let is_put = op.is_put;
                    Ok(IndexEntry { hash, slot: self.log.slot_of(place)?, is_put })
                });
                let entries = entries.collect::<Result<Vec<_>>>()?;
                if let Some(last) = entries.last() {
                    self.space.record_append(&last.slot);
                }
                let pending = shards.begin(index, entries);
                Ok(Step::Taken(admitted, pending, newest))
            }
        }
    }
}

impl<R> Write<'_, R> {
    /// Whether a skipped delete must sync, because the earlier delete of the key may not be durable
    /// yet.
    fn must_sync_if_skipped(&self) -> bool {
        self.durability == Durability::Synced
    }
}

#[cfg(test)]
mod tests;

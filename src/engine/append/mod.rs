//! The append path, from a caller's bytes to a place in the open batch.
//!
//! The checksum is computed before the lock is taken. Under the lock, the record gets its sequence
//! number and is copied once, into the aligned buffer that is written to the disk. The result also
//! says who commits the batch (`Role`): this thread, another one, or the ring thread.
//!
//! [`At`] has all forms of an append. They differ in what they wait for: room in the queue, the
//! disk, both or neither. [`waiter`](super::append::waiter) waits for room.
//!
//! | file | job |
//! |---|---|
//! | `records`, `batch` | what an append takes: a record, its pieces, or an atomic batch |
//! | `ticket` | `Commit`: the sequence numbers at once, the acknowledgement later |
//! | `waiter`, `permit` | backpressure: waiting for queue capacity, or reserving it in advance |
//! | `admission` | appends under a lock of the key-value log, the streams or the event log |
//! | `flush` | waiting for the durable watermark |

pub(crate) mod admission;
pub(crate) mod batch;
pub(crate) mod flush;
pub(crate) mod permit;
pub(crate) mod records;
pub(crate) mod ticket;
mod waiter;

use std::future::poll_fn;

use crate::engine::Log;
use crate::engine::append::permit::Permit;
use crate::engine::append::records::{Payload, Records};
use crate::engine::append::ticket::Commit;
use crate::engine::append::waiter::{Waiter, used_up};
use crate::engine::commit::latch::Outcome;
use crate::engine::commit::policy::Role;
use crate::engine::commit::queue::WriteQueue;
use crate::engine::commit::queue::batch::{Arrival, Blocked};
use crate::engine::commit::queue::capacity::PermitBytes;
use crate::engine::options::Durability;
use crate::error::{Error, Result};
use crate::mutation::mutated;
use crate::seq::Seq;
use crate::sync::now;
use crate::wakers::may_block;

/// A log whose appends are acknowledged at one [`Durability`]: [`Log::at`].
///
/// It has the same calls as the log, which are these at the durability that the log was opened
/// with.
///
/// ```
/// use ringwal::{Durability, Log};
///
/// let dir = tempfile::tempdir()?;
/// let log = Log::open(dir.path().join("log"))?;
/// let quick = log.at(Durability::Written); // survives this process, not yet a loss of power
/// quick.append("one")?;
/// quick.submit("two")?.wait()?;
/// log.flush()?; // now both are durable
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug)]
pub struct At<'a> {
    log: &'a Log,
    durability: Durability,
}

impl Log {
    /// Appends records and blocks until they, and every record before them, are durable as the
    /// log's [`Durability`] says. Returns the last one's sequence number.
    ///
    /// # Errors
    ///
    /// [`Error::RecordTooLarge`], [`Error::BatchTooLarge`], [`Error::BatchEmpty`] and
    /// [`Error::NoSpace`] before anything was written, [`Error::Closed`], or [`Error::Poisoned`]
    /// with the first failure of the log: then it is unknown whether the records are on disk until
    /// the log was opened again. [`Error::InWaker`] in a waker or a callback, [`Error::Forked`] in
    /// a child of the process that opened the log.
    pub fn append(&self, records: impl Records) -> Result<Seq> {
        self.at(self.durability()).append(records)
    }

    /// Appends records and returns at once with a ticket. Blocks only for room, in the order of
    /// arrival: while the queue is full, or no segment is ready. Those who wait are woken several
    /// at a time, so their sequence numbers may be in another order.
    ///
    /// # Errors
    ///
    /// As [`append`](Self::append); a later failure comes out of the ticket.
    pub fn submit(&self, records: impl Records) -> Result<Commit> {
        self.at(self.durability()).submit(records)
    }

    /// [`submit`](Self::submit) that never blocks.
    ///
    /// # Errors
    ///
    /// [`Error::QueueFull`] where `submit` would wait; [`reserve`](Self::reserve) waits without
    /// blocking a thread. Else as `submit`.
    pub fn try_submit(&self, records: impl Records) -> Result<Commit> {
        self.at(self.durability()).try_submit(records)
    }

    /// Waits for room for one record of so many bytes, or for a batch of so many with its heads (8
    /// bytes for each record after the first), without blocking a thread and in the order of
    /// arrival. What is submitted with the [`Permit`] neither waits nor is refused for room, unless
    /// the log is rotated or its end truncated meanwhile: see [`Permit::submit`].
    ///
    /// Use or drop a permit before you wait for more room, here or in an append. Else you may wait
    /// for ever: for the room that you hold, or behind somebody who needs it.
    ///
    /// # Errors
    ///
    /// [`Error::RecordTooLarge`] for more than the log takes, [`Error::NoSpace`],
    /// [`Error::Closed`], [`Error::Poisoned`], [`Error::Forked`].
    pub async fn reserve(&self, bytes: usize) -> Result<Permit<'_>> {
        self.at(self.durability()).reserve(bytes).await
    }

    /// Appends records and waits until they are durable, without blocking a thread: neither for
    /// room nor for the disk. In any runtime, also one with a single thread.
    ///
    /// A future that is dropped before its first poll, or while it waits for room, appends nothing.
    /// Later the records are on their way and become durable all the same.
    ///
    /// # Errors
    ///
    /// As [`append`](Self::append).
    pub fn append_async(&self, records: impl Records) -> impl Future<Output = Result<Seq>> {
        self.at(self.durability()).append_async(records)
    }

    /// The same calls, with another durability.
    pub fn at(&self, durability: Durability) -> At<'_> {
        At { log: self, durability }
    }
}

impl<'a> At<'a> {
    /// As [`Log::append`].
    ///
    /// # Errors
    ///
    /// As [`Log::append`].
    pub fn append(&self, records: impl Records) -> Result<Seq> {
        Ok(self.append_placed(records)?.seq())
    }

    /// [`append`](Self::append) that returns the ticket, which knows the place.
    pub(crate) fn append_placed(&self, records: impl Records) -> Result<Commit> {
        let payload = records.payload(self.log.options())?;
        may_block()?;
        let (commit, role) = self.admit(&payload, self.durability.stage().is_some())?;
        self.wait(commit, role)
    }

    /// As [`Log::submit`].
    ///
    /// # Errors
    ///
    /// As [`Log::submit`].
    pub fn submit(&self, records: impl Records) -> Result<Commit> {
        self.submit_payload(&records.payload(self.log.options())?)
    }

    /// As [`Log::try_submit`].
    ///
    /// # Errors
    ///
    /// As [`Log::try_submit`].
    pub fn try_submit(&self, records: impl Records) -> Result<Commit> {
        let payload = records.payload(self.log.options())?;
        let (commit, role) = self.admit_at_once(&payload)?;
        self.leave_to_the_ring(role);
        Ok(commit)
    }

    /// As [`Log::reserve`].
    ///
    /// # Errors
    ///
    /// As [`Log::reserve`].
    pub async fn reserve(&self, bytes: usize) -> Result<Permit<'a>> {
        let payload = Permit::payload_of(bytes, self.log.options())?;
        let mut waiter = Waiter::new(self.log.shared());
        let hold = |queue: &mut WriteQueue, ticket| queue.hold(payload, ticket);
        let room = poll_fn(|context| waiter.poll(context, hold)).await?;
        Ok(Permit::new(self.log, self.durability, room))
    }

    /// As [`Log::append_async`].
    ///
    /// # Errors
    ///
    /// As [`Log::append_async`].
    #[expect(clippy::manual_async_fn, reason = "an async fn stores its arguments twice")]
    pub fn append_async(self, records: impl Records) -> impl Future<Output = Result<Seq>> {
        async move {
            let commit = 'admitted: {
                if let Some(commit) = self.submit_if_room(&records)? {
                    break 'admitted commit;
                }
                // The rare wait for room is boxed. Thousands of tasks each hold this future, and
                // every cache line of it is a miss when the task is polled.
                Box::pin(self.submit_in_line(records)).await?
            };
            commit.await
        }
    }

    /// Submits if that takes no wait.
    #[inline(always)]
    fn submit_if_room(&self, records: &impl Records) -> Result<Option<Commit>> {
        let (payload, shared) = (records.payload(self.log.options())?, self.log.shared());
        shared.require_own_process()?;
        let pushed = self.push(&mut shared.queue(), &payload, None, false);
        let Ok((commit, role)) = pushed else { return Ok(None) };
        self.leave_to_the_ring(role);
        Ok(Some(commit))
    }

    /// Submits, and waits in the line for room without blocking a thread.
    async fn submit_in_line(self, records: impl Records) -> Result<Commit> {
        let payload = records.payload(self.log.options())?;
        let mut waiter = Waiter::new(self.log.shared());
        let push = |queue: &mut WriteQueue, ticket| self.push(queue, &payload, ticket, false);
        let (commit, role) = poll_fn(|context| waiter.poll(context, push)).await?;
        self.leave_to_the_ring(role);
        Ok(commit)
    }

    pub(crate) fn log(&self) -> &'a Log {
        self.log
    }

    pub(crate) fn durability(&self) -> Durability {
        self.durability
    }

    /// Waits for a commit of this thread, and commits its batch if that is this thread's part.
    pub(super) fn wait(&self, commit: Commit, role: Role) -> Result<Commit> {
        let shared = self.log.shared();
        let mut deadline = None;
        match role {
            Role::Follow => {}
            Role::WakeRing => shared.wake_ring(),
            Role::Lead => deadline = shared.commit_inline(),
            Role::LeadAt(time) => deadline = Some(time),
        }
        loop {
            self.log.inner.run_until(|| !commit.is_pending() || commit.is_called());
            match commit.wait_or_lead(deadline)? {
                Outcome::Reached => return Ok(commit),
                Outcome::Lead | Outcome::TimedOut => deadline = shared.commit_inline(),
            }
        }
    }

    pub(crate) fn submit_payload(&self, payload: &Payload<'_>) -> Result<Commit> {
        let (commit, role) = self.admit(payload, false)?;
        self.leave_to_the_ring(role);
        Ok(commit)
    }

    /// Submits with the room of a permit.
    pub(crate) fn submit_with(
        &self,
        payload: &Payload<'_>,
        room: Option<PermitBytes>,
    ) -> Result<Commit> {
        let shared = self.log.shared();
        let mut waiter = Waiter::with_room(shared);
        let (commit, role) = waiter.block_on(self.log, |queue, ticket| {
            let arrival = Arrival { room, ..self.arrival(payload, ticket, false) };
            self.push_arrival(queue, payload, arrival)
        })?;
        self.leave_to_the_ring(role);
        Ok(commit)
    }

    pub(super) fn leave_to_the_ring(&self, role: Role) {
        if role != Role::Follow {
            self.log.shared().wake_ring();
        }
    }

    // What is returned through several calls is stored in pieces and loaded as a whole, for which
    // the processor waits: about a tenth of an append that is not waited for.
    #[inline(always)]
    fn admit(&self, payload: &Payload<'_>, waits: bool) -> Result<(Commit, Role)> {
        let shared = self.log.shared();
        shared.require_own_process()?;
        // As a rule there is room at once, and no line.
        let pushed = self.push(&mut shared.queue(), payload, None, waits);
        match pushed {
            Ok(admitted) => Ok(admitted),
            Err(Blocked::Ended(ended)) => Err(ended.into()),
            Err(Blocked::Numbers) => Err(Waiter::new(shared).numbers()),
            Err(Blocked::Capacity | Blocked::Segment) => Waiter::new(shared)
                .block_on(self.log, |queue, ticket| self.push(queue, payload, ticket, waits)),
        }
    }

    pub(super) fn admit_at_once(&self, payload: &Payload<'_>) -> Result<(Commit, Role)> {
        let shared = self.log.shared();
        shared.require_own_process()?;
        let mut queue = shared.queue();
        match self.push(&mut queue, payload, None, false) {
            Ok(admitted) => Ok(admitted),
            Err(Blocked::Ended(ended)) => Err(ended.into()),
            Err(Blocked::Numbers) => Err(used_up(&queue)),
            Err(Blocked::Capacity) => Err(Error::QueueFull),
            Err(Blocked::Segment) => {
                let refusal = queue.take_refusal();
                drop(queue);
                shared.wake_ring();
                Err(refusal.map_or(Error::QueueFull, |why| (*why).clone()))
            }
        }
    }

    #[inline(always)]
    pub(super) fn push(
        &self,
        queue: &mut WriteQueue,
        payload: &Payload<'_>,
        ticket: Option<u64>,
        waits: bool,
    ) -> Result<(Commit, Role), Blocked> {
        let arrival = self.arrival(payload, ticket, waits);
        self.push_arrival(queue, payload, arrival)
    }

    #[inline(always)]
    pub(super) fn arrival<'p>(
        &self,
        payload: &'p Payload<'_>,
        ticket: Option<u64>,
        waits: bool,
    ) -> Arrival<'p> {
        Arrival {
            records: payload.records,
            heads: payload.heads(),
            bytes: payload.len(),
            sync: self.durability == Durability::Synced,
            waits,
            ticket,
            room: None,
            purpose: payload.purpose,
        }
    }

    #[inline(always)]
    pub(super) fn push_arrival(
        &self,
        queue: &mut WriteQueue,
        payload: &Payload<'_>,
        arrival: Arrival<'_>,
    ) -> Result<(Commit, Role), Blocked> {
        let placed = queue.push(arrival, now, |place| payload.copy_to(place))?;
        let (records, first_bytes, role) = (payload.records, payload.first_bytes, placed.role);
        Ok((Commit::new(placed, records, first_bytes, self.durability.stage()), role))
    }
}

/// What the crate's other logs need of an append.
impl Log {
    /// The last record that has this durability, with all before it.
    pub(crate) fn watermark(&self, durability: Durability) -> Seq {
        match durability {
            Durability::Queued => self.appended_seq(),
            Durability::Written => self.written_seq(),
            Durability::Synced => self.durable_seq(),
        }
    }

    /// The segments that are held back for records that give room back, and their bytes.
    pub(crate) fn reserved(&self) -> (u64, u64) {
        self.shared().queue().reserve()
    }

    /// After segments were freed: seals the active one if it is of the reserve, which frees its
    /// unused end. Appends may not use that, and the reserve may need it to become whole.
    pub(crate) fn restore_reserve(&self) -> Result<()> {
        if !self.shared().queue().writes_to_reserve() || mutated("keep_the_end_of_the_reserve") {
            return Ok(());
        }
        self.rotate()?;
        self.shared().queue().want_reserve();
        self.shared().wake_ring();
        Ok(())
    }

    /// The bytes of records, with their heads, that the active segment still takes in one batch.
    pub(crate) fn segment_room(&self) -> u64 {
        self.shared().queue().segment_room()
    }

    /// How many records were appended to a sealed segment since the log was opened, and their bytes
    /// with their heads.
    pub(crate) fn appended_to(&self, segment: Seq) -> (u64, u64) {
        let segments = self.shared().segments();
        let at = segments.binary_search_by_key(&segment, |info| info.first_seq).ok();
        let appended = at.map(|at| &segments[at]).and_then(|info| {
            let bytes = info.payload_bytes?;
            Some((info.last_seq.get() - segment.get() + 1, bytes))
        });
        appended.unwrap_or_default()
    }

    /// Waits for a commit of this log that was left to the ring thread, on whatever runs that.
    pub(crate) fn wait_for(&self, commit: &Commit) -> Result<Seq> {
        self.inner.run_until(|| !commit.is_pending());
        commit.wait()
    }
}

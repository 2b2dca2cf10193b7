//! The append methods. They mirror those of `Log`, and differ in what they wait for: queue
//! capacity, the disk, both or neither.

use std::future::poll_fn;
use std::task::Poll;

#[cfg(doc)]
use crate::Error;
use crate::format::RECORD_HEAD_SIZE;
use crate::wakers::may_block;
use crate::wal::events::{Attempt, Step};
use crate::wal::format::EVENT_BATCH_BYTES;
use crate::wal::{Events, WalHandle};
use crate::{Admission, Admitted, Durability, Result};

/// A view of an event log whose appends are acknowledged at one [`Durability`]; see
/// [`WalHandle::at`]. A duplicate also waits for this durability, whatever its original requested.
///
/// ```
/// # use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
/// # let dir = tempfile::tempdir()?;
/// # let config = WalConfig { dir: dir.path().to_path_buf(), ..WalConfig::default() };
/// # let event = |n| SignalEvent { entity_id: n, signal_type: 0, weight: 1.0, timestamp_nanos: 5 };
/// let (wal, _, _) = WalHandle::open(config)?;
/// wal.at(ringwal::Durability::Written).append(event(7))?; // survives this process
/// assert_eq!(wal.append(event(7))?, 0); // a duplicate; now it survives a loss of power
/// assert_eq!(wal.durable_seq(), 1);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug)]
pub struct At<'a> {
    wal: &'a WalHandle,
    durability: Durability,
}

/// Reserved queue capacity, from [`WalHandle::reserve`]. Dropping the permit releases it.
///
/// ```
/// # use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
/// # let dir = tempfile::tempdir()?;
/// # let config = WalConfig { dir: dir.path().to_path_buf(), ..WalConfig::default() };
/// # let event = |n| SignalEvent { entity_id: n, signal_type: 0, weight: 1.0, timestamp_nanos: 5 };
/// let (wal, _, _) = WalHandle::open(config)?;
/// tokio::runtime::Runtime::new()?.block_on(async {
///     let permit = wal.reserve(1).await?; // waits here if the disk is slower than the tasks
///     permit.submit(event(7))?.await
/// })?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
#[must_use = "dropping a permit releases its capacity"]
pub struct Permit<'a> {
    at: At<'a>,
    capacity: crate::Permit<'a>,
}

impl WalHandle {
    /// Appends one event or several ([`Events`]), blocks until they and all earlier events are
    /// durable, and returns their sequence numbers. A duplicate is not written; it gets 0 once all
    /// earlier events, and so its original, are durable.
    ///
    /// # Errors
    ///
    /// After [`Error::NoSpace`], [`Error::LogFull`], [`Error::DedupWindowFull`] or
    /// [`Error::BatchTooLarge`], nothing was written and no event is remembered.
    /// [`Error::Poisoned`] carries the log's first failure; a duplicate fails if an earlier event
    /// does. [`Error::InWaker`] in a waker or a callback.
    pub fn append<E: Events>(&self, events: E) -> Result<E::Seqs> {
        self.at_its_own().append(events)
    }

    /// Appends events and returns a ticket for each, without waiting for the disk. Blocks only
    /// while the queue is full (backpressure).
    ///
    /// # Errors
    ///
    /// As [`append`](Self::append); the ticket reports a later failure.
    pub fn submit<E: Events>(&self, events: E) -> Result<E::Tickets> {
        self.at_its_own().submit(events)
    }

    /// Like [`submit`](Self::submit), but never blocks.
    ///
    /// # Errors
    ///
    /// [`Error::QueueFull`] if `submit` would block; no event is remembered. Otherwise as `submit`.
    pub fn try_submit<E: Events>(&self, events: E) -> Result<E::Tickets> {
        self.at_its_own().try_submit(events)
    }

    /// Reserves queue capacity for `events` events, without blocking a thread. Waiters are served
    /// in FIFO order. Use or drop the permit before you reserve again, or you may deadlock on your
    /// own reservation.
    ///
    /// # Errors
    ///
    /// As [`Log::reserve`](crate::Log::reserve).
    pub async fn reserve(&self, events: usize) -> Result<Permit<'_>> {
        self.at_its_own().reserve(events).await
    }

    /// The async form of [`append`](Self::append). It blocks no thread for queue capacity or for
    /// the disk, so it also works in a single-threaded runtime.
    ///
    /// Cancellation: a future that is dropped before its first poll, or while it waits for
    /// capacity, appends nothing and remembers no event. Once an event has its sequence number, it
    /// becomes durable even if the future is dropped.
    ///
    /// # Errors
    ///
    /// As [`append`](Self::append).
    pub async fn append_async<E: Events>(&self, events: E) -> Result<E::Seqs> {
        self.at_its_own().append_async(events).await
    }

    /// The append methods, with another durability.
    pub fn at(&self, durability: Durability) -> At<'_> {
        At { wal: self, durability }
    }

    fn at_its_own(&self) -> At<'_> {
        self.at(self.log.durability())
    }
}

impl<'a> At<'a> {
    /// As [`WalHandle::append`].
    ///
    /// # Errors
    ///
    /// As [`WalHandle::append`].
    pub fn append<E: Events>(&self, events: E) -> Result<E::Seqs> {
        may_block()?;
        let mut admission = self.log().admission();
        let waits = self.durability > Durability::Queued;
        let (mut tickets, admitted) = self.admit(&events, &mut admission, waits)?;
        match admitted {
            Some(admitted) => drop(admission.wait(admitted)?),
            None => drop(admission),
        }
        for commit in E::each(&mut tickets).iter().filter_map(|ticket| ticket.commit.as_ref()) {
            commit.wait()?;
        }
        Ok(E::seqs(&tickets))
    }

    /// As [`WalHandle::submit`].
    ///
    /// # Errors
    ///
    /// As [`WalHandle::submit`].
    pub fn submit<E: Events>(&self, events: E) -> Result<E::Tickets> {
        self.submit_in(self.log().admission(), &events)
    }

    /// As [`WalHandle::try_submit`].
    ///
    /// # Errors
    ///
    /// As [`WalHandle::try_submit`].
    pub fn try_submit<E: Events>(&self, events: E) -> Result<E::Tickets> {
        self.submit_in(self.log().at_once(), &events)
    }

    /// As [`WalHandle::reserve`].
    ///
    /// # Errors
    ///
    /// As [`WalHandle::reserve`].
    pub async fn reserve(self, events: usize) -> Result<Permit<'a>> {
        let bytes = events.saturating_mul(EVENT_BATCH_BYTES).saturating_sub(RECORD_HEAD_SIZE);
        Ok(Permit { at: self, capacity: self.log().reserve(bytes).await? })
    }

    /// As [`WalHandle::append_async`].
    ///
    /// # Errors
    ///
    /// As [`WalHandle::append_async`].
    pub async fn append_async<E: Events>(self, events: E) -> Result<E::Seqs> {
        let mut admission = self.log().task_admission();
        let mut tickets = poll_fn(move |context| -> Poll<Result<E::Tickets>> {
            // Cloning a waker runs user code, so do it before taking any lock.
            let waker = context.waker().clone();
            match self.attempt(&events, &mut admission, false)? {
                Step::Taken(tickets, admitted) => {
                    drop(admitted.map(|admitted| admission.submit(admitted)));
                    Poll::Ready(Ok(tickets))
                }
                Step::NotYet(queued) => {
                    drop(queued.wake_by(waker));
                    self.wal.log.pending(context)
                }
            }
        })
        .await?;
        for ticket in E::each(&mut tickets) {
            ticket.await?;
        }
        Ok(E::seqs(&tickets))
    }

    fn log(&self) -> crate::At<'a> {
        self.wal.log.at(self.durability)
    }

    fn submit_in<E: Events>(&self, mut admission: Admission<'a>, events: &E) -> Result<E::Tickets> {
        let (tickets, admitted) = self.admit(events, &mut admission, false)?;
        drop(admitted.map(|admitted| admission.submit(admitted)));
        Ok(tickets)
    }

    /// Blocks until the new events have their sequence numbers.
    fn admit<E: Events>(
        &self,
        events: &E,
        admission: &mut Admission<'a>,
        waits: bool,
    ) -> Result<(E::Tickets, Option<Admitted<'a>>)> {
        loop {
            match self.attempt(events, admission, waits)? {
                Step::Taken(tickets, admitted) => return Ok((tickets, admitted)),
                Step::NotYet(queued) => admission.block(queued)?,
            }
        }
    }

    fn attempt<E: Events>(
        &self,
        events: &E,
        admission: &mut Admission<'a>,
        waits: bool,
    ) -> Result<Step<'a, E::Tickets>> {
        // Check before locking the window: in a forked child, that lock may never be released.
        self.wal.log.require_own_process()?;
        events.attempt(Attempt { wal: self.wal, durability: self.durability, admission, waits })
    }
}

impl Permit<'_> {
    /// Appends events into the reserved capacity, and returns a ticket for each. Does not block.
    ///
    /// # Errors
    ///
    /// [`Error::PermitTooSmall`], with sizes in bytes, if there are more new events than were
    /// reserved; the capacity is released. Otherwise as [`WalHandle::submit`]: a permit reserves no
    /// room in the deduplication window.
    pub fn submit<E: Events>(self, events: E) -> Result<E::Tickets> {
        self.at.submit_in(self.capacity.admission(), &events)
    }
}

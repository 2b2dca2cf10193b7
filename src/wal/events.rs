//! The argument of an append, and its path through the deduplication window into the log.
//!
//! An attempt finds duplicates, assigns sequence numbers and remembers the new events, all under
//! the window's lock and without waiting. So the window holds only numbered events, in order, and
//! an attempt that meets backpressure leaves no trace.

use std::collections::HashSet;

use crate::sync::plain::MutexGuard;
use crate::wal::dedup::{Found, WindowState};
use crate::wal::format::EventRecord;
use crate::wal::ticket::DUPLICATE;
use crate::wal::{EventCommit, SignalEvent, WalHandle};
use crate::{Admission, Admitted, Attempted, Batch, Commit, Durability, Purpose, Queued};
use crate::{Records, Result};

/// The argument of an append to an event log.
///
/// - A [`SignalEvent`] gets one sequence number or one ticket.
/// - A reference to a slice, array or vector of events is appended atomically, in one batch even if
///   it exceeds `batch_size`. The result is a vector with one number or ticket per event. An event
///   may be a duplicate of an earlier one in the same call.
///
/// This trait is sealed.
///
/// ```
/// # use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
/// # let dir = tempfile::tempdir()?;
/// # let config = WalConfig { dir: dir.path().to_path_buf(), ..WalConfig::default() };
/// # let event = |n| SignalEvent { entity_id: n, signal_type: 0, weight: 1.0, timestamp_nanos: 5 };
/// let (wal, _, _) = WalHandle::open(config)?;
/// assert_eq!(wal.append(event(7))?, 1);
/// assert_eq!(wal.append(&[event(8), event(7), event(9), event(8)])?, [2, 0, 3, 0]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[expect(private_interfaces, reason = "they seal the trait")]
pub trait Events {
    /// `u64`, or a vector of them.
    type Seqs;
    /// [`EventCommit`], or a vector of them.
    type Tickets;

    #[doc(hidden)]
    fn attempt<'a>(&self, attempt: Attempt<'_, 'a>) -> Result<Step<'a, Self::Tickets>>;

    #[doc(hidden)]
    fn each(tickets: &mut Self::Tickets) -> &mut [EventCommit];

    #[doc(hidden)]
    fn seqs(tickets: &Self::Tickets) -> Self::Seqs;
}

#[expect(private_interfaces, reason = "they seal the trait")]
impl Events for SignalEvent {
    type Seqs = u64;
    type Tickets = EventCommit;

    fn attempt<'a>(&self, attempt: Attempt<'_, 'a>) -> Result<Step<'a, EventCommit>> {
        attempt.one(*self)
    }

    fn each(ticket: &mut EventCommit) -> &mut [EventCommit] {
        std::slice::from_mut(ticket)
    }

    fn seqs(ticket: &EventCommit) -> u64 {
        ticket.seq
    }
}

#[expect(private_interfaces, reason = "they seal the trait")]
impl<T: AsRef<[SignalEvent]> + ?Sized> Events for &T {
    type Seqs = Vec<u64>;
    type Tickets = Vec<EventCommit>;

    fn attempt<'a>(&self, attempt: Attempt<'_, 'a>) -> Result<Step<'a, Vec<EventCommit>>> {
        attempt.batch(self.as_ref())
    }

    fn each(tickets: &mut Vec<EventCommit>) -> &mut [EventCommit] {
        tickets
    }

    fn seqs(tickets: &Vec<EventCommit>) -> Vec<u64> {
        tickets.iter().map(|ticket| ticket.seq).collect()
    }
}

/// One attempt of an append.
pub(super) struct Attempt<'t, 'a> {
    pub(super) wal: &'a WalHandle,
    pub(super) durability: Durability,
    pub(super) admission: &'t mut Admission<'a>,
    /// Whether the thread will wait for the events.
    pub(super) waits: bool,
}

/// The outcome of an attempt.
pub(super) enum Step<'a, T> {
    /// The tickets, and the admitted records if any event was new.
    Taken(T, Option<Admitted<'a>>),
    NotYet(Queued<'a>),
}

impl<'a> Attempt<'_, 'a> {
    fn one(mut self, event: SignalEvent) -> Result<Step<'a, EventCommit>> {
        let event = EventRecord::from(event).to_bytes();
        let mut window = self.lock_window();
        let new = match window.as_mut().map(|window| (window.look_up(&event), window)) {
            Some((Found::Duplicate, window)) => {
                let commit = self.commit_of_duplicates(window)?;
                return Ok(Step::Taken(EventCommit::new(DUPLICATE, commit), None));
            }
            Some((Found::New(new), _)) => Some(new),
            None => None,
        };
        let admitted = match self.append(event, window.as_deref(), 1)? {
            Attempted::Taken(admitted) => admitted,
            Attempted::NotYet(queued) => return Ok(Step::NotYet(queued)),
        };
        let commit = admitted.commit().clone();
        if let Some(mut window) = window {
            window.appended(new, &commit);
        }
        let ticket = EventCommit::new(commit.seq().get(), Some(commit));
        Ok(Step::Taken(ticket, Some(admitted)))
    }

    fn batch(mut self, events: &[SignalEvent]) -> Result<Step<'a, Vec<EventCommit>>> {
        let mut batch = Batch::new();
        let mut news = Vec::new();
        let mut seen = HashSet::with_capacity(events.len());
        let mut are_new = Vec::with_capacity(events.len());
        let mut window = self.lock_window();
        for &event in events {
            let event = EventRecord::from(event).to_bytes();
            let is_new = match window.as_mut().map(|window| window.look_up(&event)) {
                Some(Found::Duplicate) => false,
                Some(Found::New(_)) if !seen.insert(event) => false,
                Some(Found::New(new)) => {
                    news.push(new);
                    true
                }
                None => true,
            };
            if is_new {
                batch.push(event)?;
            }
            are_new.push(is_new);
        }
        if batch.is_empty() {
            let commit = match window.filter(|_| !events.is_empty()) {
                Some(window) => self.commit_of_duplicates(&window)?,
                None => None,
            };
            let tickets = events.iter().map(|_| EventCommit::new(DUPLICATE, commit.clone()));
            return Ok(Step::Taken(tickets.collect(), None));
        }
        let admitted = match self.append(&batch, window.as_deref(), news.len())? {
            Attempted::Taken(admitted) => admitted,
            Attempted::NotYet(queued) => return Ok(Step::NotYet(queued)),
        };
        let commit = admitted.commit();
        if let Some(mut window) = window {
            window.appended(news, commit);
        }
        let mut next = commit.seqs().start().get();
        let mut tickets = Vec::with_capacity(events.len());
        for is_new in are_new {
            let seq = if is_new { next } else { DUPLICATE };
            tickets.push(EventCommit::new(seq, Some(commit.clone())));
            next += u64::from(is_new);
        }
        Ok(Step::Taken(tickets, Some(admitted)))
    }

    /// `None` if deduplication is off.
    fn lock_window(&self) -> Option<MutexGuard<'a, WindowState>> {
        self.wal.window.as_ref().map(|window| window.lock())
    }

    /// Appends the records of `count` new events.
    fn append(
        &mut self,
        records: impl Records,
        window: Option<&WindowState>,
        count: usize,
    ) -> Result<Attempted<'a>> {
        let payload = self.wal.log.payload(&records, Purpose::Keep)?;
        if let Some(Err(full)) = window.map(|window| window.require_room(count)) {
            // A caller would retry for a whole window before it learns that the log has failed.
            self.wal.log.check()?;
            return Err(full);
        }
        self.admission.attempt(&payload, self.waits)
    }

    /// What a duplicate waits for: the log's last event, whose append may have requested less
    /// durability. The original would not do, because a caller that waits only for its newest
    /// ticket would then take the events in between for durable.
    fn commit_of_duplicates(&self, window: &WindowState) -> Result<Option<Commit>> {
        let (seq, commit) = window.newest();
        if self.wal.log.durable_seq() < seq {
            // If the log has failed, the original may be lost.
            self.wal.log.check()?;
        }
        let commit = if self.wal.log.watermark(self.durability) >= seq {
            None
        } else if commit.as_ref().is_some_and(|commit| commit.promises(self.durability)) {
            commit
        } else {
            self.wal.log.sync_through(seq)?
        };
        Ok(commit)
    }
}

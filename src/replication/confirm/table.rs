//! The waits for each copy, ordered by record, and the rules that end them.
//!
//! 1. A wait is for the record that had its number when the wait began. A cut of that record fails
//!    it, and an acknowledgement from before a cut covers only the records that the cut kept.
//! 2. An acknowledgement visits only the waits up to its last record. Only a cut or an error visits
//!    them all.
//!
//! Threading: the owner locks it, and calls the returned wakers after unlocking.

use std::collections::{BTreeMap, BTreeSet};
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use slab::Slab;

use crate::engine::consumer::confirmed::{Confirmed, Moment};
use crate::engine::consumer::registry::Consumers;
use crate::error::{Error, Result};
use crate::seq::Seq;
use crate::sync::now;

/// The bounds of the pause between two polls.
const PAUSE_MIN: Duration = Duration::from_micros(250);
pub(in crate::replication) const PAUSE_MAX: Duration = Duration::from_millis(20);

const LAST: Seq = Seq::new(u64::MAX);

#[derive(Debug, Default)]
pub(super) struct Table {
    /// The copies that are connected, or that have an undecided wait.
    copies: BTreeMap<String, Entry>,
    waits: Slab<Waiting>,
    /// The waits whose waker is called at a deadline, even without an outcome.
    deadlines: BTreeSet<(Instant, usize)>,
}

#[derive(Debug)]
struct Entry {
    /// The last acknowledgement, while the copy is connected to this shipper.
    connected: Option<Confirmed>,
    /// The program reports its progress, so it has no session and never disconnects.
    is_reported: bool,
    /// The record and the key of each wait that has no outcome yet.
    undecided: BTreeSet<(Seq, usize)>,
    /// No cut up to this moment has removed the record of an undecided wait.
    checked: Option<Moment>,
    /// When the entry was created, or its cursor last ended a wait.
    active_at: Instant,
}

#[derive(Debug)]
pub(super) struct Waiting {
    seq: Seq,
    since: Moment,
    deadline: Option<Instant>,
    waker: Option<Waker>,
    outcome: Option<Result<()>>,
}

/// The cuts of a log, looked up once for each moment. A lookup may read `state`.
struct Cuts<'a> {
    log: &'a Consumers,
    known: Vec<(Moment, Seq)>,
}

impl Cuts<'_> {
    fn has_kept(&mut self, seq: Seq, since: Moment) -> Result<bool> {
        if let Some(&(_, uncut)) = self.known.iter().find(|(moment, _)| *moment == since) {
            return Ok(seq <= uncut);
        }
        let uncut = self.log.uncut_since(since)?;
        self.known.push((since, uncut));
        Ok(seq <= uncut)
    }

    fn require_record(&mut self, &Waiting { seq, since, .. }: &Waiting) -> Result<()> {
        if self.has_kept(seq, since)? {
            return Ok(());
        }
        Err(Error::Truncated { seq, first_seq: Seq::new(self.log.state()?.first_seq) })
    }
}

impl Entry {
    fn pause(&self) -> Duration {
        // Nothing notifies this process when a cursor moves, so the pause adds to each wait.
        // A sixteenth of the time since the last progress keeps that share small for any round
        // trip, and a copy that is down is soon polled at the lowest rate.
        match self.connected {
            Some(_) => PAUSE_MAX,
            None => (now().duration_since(self.active_at) / 16).clamp(PAUSE_MIN, PAUSE_MAX),
        }
    }
}

impl Table {
    fn entry(&mut self, name: &str) -> &mut Entry {
        if !self.copies.contains_key(name) {
            let entry = Entry {
                connected: None,
                is_reported: false,
                undecided: BTreeSet::new(),
                checked: None,
                active_at: now(),
            };
            self.copies.insert(name.to_owned(), entry);
        }
        self.copies.get_mut(name).expect("the entry was just inserted")
    }

    fn forget_if_unused(&mut self, name: &str) {
        let is_unused = |it: &Entry| it.connected.is_none() && it.undecided.is_empty();
        if self.copies.get(name).is_some_and(is_unused) {
            self.copies.remove(name);
        }
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.copies.keys().cloned().collect()
    }

    pub(super) fn connected(&self, name: &str) -> Option<Confirmed> {
        self.copies.get(name)?.connected
    }

    pub(super) fn set_connected(&mut self, name: &str, connected: Option<Confirmed>) {
        self.entry(name).connected = connected;
        self.forget_if_unused(name);
    }

    pub(super) fn set_reported(&mut self, name: &str) {
        self.entry(name).is_reported = true;
    }

    pub(super) fn is_reported(&self, name: &str) -> bool {
        self.copies.get(name).is_some_and(|entry| entry.is_reported)
    }

    /// The lowest record that an undecided wait is for.
    pub(super) fn first_awaited(&self, name: &str) -> Option<Seq> {
        self.copies.get(name)?.undecided.first().map(|&(seq, _)| seq)
    }

    /// The highest such record up to `end`.
    pub(super) fn last_awaited(&self, name: &str, end: Seq) -> Option<Seq> {
        let mut waits = self.copies.get(name)?.undecided.range(..=(end, usize::MAX));
        waits.next_back().map(|&(seq, _)| seq)
    }

    /// The time until the next poll is due.
    pub(super) fn pause(&self) -> Duration {
        self.copies.values().map(Entry::pause).min().unwrap_or(PAUSE_MAX)
    }

    /// Adds a wait for the record that had the number `seq` at the moment `since`. Returns its key.
    pub(super) fn insert(
        &mut self,
        name: &str,
        seq: Seq,
        since: Moment,
        deadline: Option<Instant>,
    ) -> usize {
        let key = self.waits.insert(Waiting { seq, since, deadline, waker: None, outcome: None });
        if let Some(deadline) = deadline {
            self.deadlines.insert((deadline, key));
        }
        let entry = self.entry(name);
        entry.undecided.insert((seq, key));
        // A poll may have dealt with a cut between `since` and now.
        if entry.checked != Some(since) {
            entry.checked = None;
        }
        key
    }

    /// Removes a wait. The caller drops it after unlocking, because it may have a waker.
    pub(super) fn remove(&mut self, name: &str, key: usize) -> Waiting {
        let wait = self.waits.remove(key);
        if let Some(deadline) = wait.deadline {
            self.deadlines.remove(&(deadline, key));
        }
        if wait.outcome.is_none() {
            self.entry(name).undecided.remove(&(wait.seq, key));
            self.forget_if_unused(name);
        }
        wait
    }

    /// The outcome of a wait. Until it has one, `waker` is exchanged for the one that it had.
    pub(super) fn outcome(&mut self, key: usize, waker: &mut Option<Waker>) -> Poll<Result<()>> {
        let wait = &mut self.waits[key];
        if let Some(outcome) = &wait.outcome {
            return Poll::Ready(outcome.clone());
        }
        std::mem::swap(&mut wait.waker, waker);
        Poll::Pending
    }

    /// The wakers of all undecided waits. Each wait leaves a new one when it looks for its outcome.
    #[cfg(feature = "machine")]
    pub(super) fn take_wakers(&mut self, name: &str) -> Vec<Waker> {
        let Some(entry) = self.copies.get(name) else { return Vec::new() };
        entry.undecided.iter().filter_map(|&(_, key)| self.waits[key].waker.take()).collect()
    }

    /// Ends the waits that `confirmed` decides: invariant 1.
    pub(super) fn settle(&mut self, log: &Consumers, name: &str, it: Confirmed) -> Vec<Waker> {
        let mut cuts = Cuts { log, known: Vec::new() };
        self.decide(name, it.last_seq.max(it.start_seq.prev()), |wait| {
            cuts.require_record(wait)?;
            // An acknowledgement from before a cut says nothing about the record that now has this
            // number, not even that the copy started after it. So this test comes first.
            if !cuts.has_kept(wait.seq, it.at)? {
                return Ok(false);
            }
            if wait.seq < it.start_seq && wait.seq > Seq::NONE {
                return Err(Error::Truncated { seq: wait.seq, first_seq: it.start_seq });
            }
            assert!(wait.seq <= it.last_seq, "a write is confirmed only if the copy has it");
            Ok(true)
        })
    }

    /// Fails the waits whose records a cut up to `now` has removed.
    pub(super) fn fail_cut(&mut self, log: &Consumers, name: &str, now: Moment) -> Vec<Waker> {
        let Some(entry) = self.copies.get_mut(name) else { return Vec::new() };
        if entry.checked == Some(now) {
            return Vec::new();
        }
        entry.checked = Some(now);
        let mut cuts = Cuts { log, known: Vec::new() };
        self.decide(name, LAST, |wait| cuts.require_record(wait).map(|()| false))
    }

    pub(super) fn fail_all(&mut self, name: &str, error: &Error) -> Vec<Waker> {
        self.decide(name, LAST, |_| Err(error.clone()))
    }

    /// The wakers of the waits whose deadline has passed.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<Waker> {
        let mut wakers = Vec::new();
        // A task that has no waker yet may have looked at the time just before its deadline.
        let expired = self.deadlines.extract_if(..=(now, usize::MAX), |&(_, key)| {
            let Some(waker) = self.waits[key].waker.take() else { return false };
            wakers.push(waker);
            true
        });
        expired.for_each(drop);
        wakers
    }

    /// Visits the undecided waits up to record `end`, and ends each unless `is_confirmed` returns
    /// false.
    fn decide(
        &mut self,
        name: &str,
        end: Seq,
        mut is_confirmed: impl FnMut(&Waiting) -> Result<bool>,
    ) -> Vec<Waker> {
        let mut wakers = Vec::new();
        let Some(entry) = self.copies.get_mut(name) else { return wakers };
        let ended = entry.undecided.extract_if(..=(end, usize::MAX), |&(_, key)| {
            let wait = &mut self.waits[key];
            wait.outcome = match is_confirmed(wait) {
                Ok(false) => return false,
                Ok(true) => Some(Ok(())),
                Err(error) => Some(Err(error)),
            };
            wakers.extend(wait.waker.take());
            true
        });
        if ended.count() > 0 && entry.connected.is_none() {
            entry.active_at = now();
            self.forget_if_unused(name);
        }
        wakers
    }
}

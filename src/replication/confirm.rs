//! Who waits for which follower, and what each follower has acknowledged.
//!
//! 1. A wait is for the record that had its number when the wait began. A cut of that record fails
//!    it, and an acknowledgement from before a cut covers only the records that the cut kept.
//! 2. A session settles the waits for its follower at each acknowledgement. Everything else is
//!    polled: the cursor of a follower that another shipper serves, cuts, and the end of the log.
//!    Blocked threads poll for themselves, and one thread polls for all tasks while any waits.
//!
//! Threading: any thread. `log` is locked before `table`. Wakers run with neither held.

use std::cell::LazyCell;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use slab::Slab;

use crate::engine::consumer::confirmed::{Confirmed, Moment, SyncRequest};
use crate::engine::consumer::registry::Consumers;
use crate::error::{Error, Result};
use crate::replication::protocol::check_name;
use crate::seq::Seq;
use crate::wakers::run_callback;

/// The interval of invariant 2.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The state that a shipper's clones and sessions share.
#[derive(Debug, Default)]
pub(super) struct Confirmations {
    table: Mutex<Table>,
    /// The polling thread's handle of the log, while a task waits. The last task takes it away, so
    /// that the thread never keeps a log open that the program has dropped.
    log: Mutex<Option<Consumers>>,
}

#[derive(Debug, Default)]
struct Table {
    followers: HashMap<String, Entry>,
    /// The number of waiting tasks.
    tasks: usize,
    has_thread: bool,
}

#[derive(Debug, Default)]
struct Entry {
    /// The last acknowledgement, while the follower is connected to this shipper.
    connected: Option<Confirmed>,
    /// Not ordered: most waits end at the first or second acknowledgement that visits them.
    waits: Slab<Waiting>,
}

#[derive(Debug)]
struct Waiting {
    seq: Seq,
    since: Moment,
    /// After this time, the waker is called even without an outcome.
    deadline: Option<Instant>,
    waker: Option<Waker>,
    outcome: Option<Result<()>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Decides the waits that `confirmed` or a cut ends (invariant 1), and returns their wakers.
fn settle<'a>(
    log: &Consumers,
    confirmed: &Result<Option<Confirmed>>,
    waits: impl Iterator<Item = &'a mut Waiting>,
) -> Vec<Waker> {
    let mut known = None;
    let mut uncut_since = |moment| match known {
        Some((at, seq)) if at == moment => Ok(seq),
        _ => log.uncut_since(moment).inspect(|&seq| known = Some((moment, seq))),
    };
    let mut is_confirmed = |wait: &Waiting| {
        let (seq, confirmed) = (wait.seq, confirmed.clone()?);
        if seq > uncut_since(wait.since)? {
            return Err(Error::Truncated { seq, first_seq: Seq::new(log.state()?.first_seq) });
        }
        match confirmed {
            Some(it) if seq < it.start_seq && seq > Seq::NONE => {
                Err(Error::Truncated { seq, first_seq: it.start_seq })
            }
            Some(it) => Ok(seq <= it.last_seq && seq <= uncut_since(it.at)?),
            None => Ok(false),
        }
    };
    let mut wakers = Vec::new();
    let now = LazyCell::new(Instant::now);
    for wait in waits.filter(|wait| wait.outcome.is_none()) {
        wait.outcome = is_confirmed(wait).map(|it| it.then_some(())).transpose();
        let is_over = wait.outcome.is_some() || wait.deadline.is_some_and(|it| it <= *now);
        wakers.extend(wait.waker.take_if(|_| is_over));
    }
    wakers
}

fn wake(wakers: Vec<Waker>) {
    run_callback(|| wakers.into_iter().for_each(Waker::wake));
}

impl Table {
    fn entry(&mut self, name: &str) -> &mut Entry {
        if !self.followers.contains_key(name) {
            self.followers.insert(name.to_owned(), Entry::default());
        }
        self.followers.get_mut(name).expect("the entry was just inserted")
    }

    fn forget_if_unused(&mut self, name: &str) {
        let entry = self.entry(name);
        if entry.connected.is_none() && entry.waits.is_empty() {
            self.followers.remove(name);
        }
    }
}

impl Confirmations {
    /// What the follower has confirmed: from its session, or else from its cursor.
    pub(super) fn of(&self, log: &Consumers, name: &str) -> Result<Option<Confirmed>> {
        let connected = lock(&self.table).followers.get(name).and_then(|it| it.connected);
        connected.map_or_else(|| log.confirmed(name), |it| Ok(Some(it)))
    }

    /// Records an acknowledgement of a connected follower, and ends the waits that it covers.
    pub(super) fn acknowledge(&self, log: &Consumers, name: &str, confirmed: Confirmed) {
        let mut table = lock(&self.table);
        let entry = table.entry(name);
        entry.connected = Some(confirmed);
        let wakers = settle(log, &Ok(Some(confirmed)), entry.waits.iter_mut().map(|it| it.1));
        drop(table);
        wake(wakers);
    }

    pub(super) fn disconnect(&self, name: &str) {
        let mut table = lock(&self.table);
        table.entry(name).connected = None;
        table.forget_if_unused(name);
    }

    /// Looks for whatever ends a wait for `name`, and returns the wakers to call.
    fn poll(&self, log: &Consumers, name: &str) -> Vec<Waker> {
        let confirmed = self.of(log, name);
        let mut table = lock(&self.table);
        let waits = table.followers.get_mut(name).into_iter().flat_map(|it| it.waits.iter_mut());
        settle(log, &confirmed, waits.map(|it| it.1))
    }

    /// The polling thread. It ends after an interval in which no task has waited.
    fn watch(&self) {
        loop {
            let log = lock(&self.log);
            let mut table = lock(&self.table);
            let Some(consumers) = &*log else { return table.has_thread = false };
            let names: Vec<_> = table.followers.keys().cloned().collect();
            drop(table);
            let wakers = names.iter().flat_map(|name| self.poll(consumers, name)).collect();
            drop(log);
            wake(wakers);
            std::thread::park_timeout(POLL_INTERVAL);
        }
    }
}

/// One call's wait for a record. Dropping it cancels the wait.
pub(super) struct Wait<'a> {
    all: &'a Arc<Confirmations>,
    log: &'a Consumers,
    name: &'a str,
    key: usize,
    is_watched: bool,
    _sync: Option<SyncRequest<'a>>,
}

impl<'a> Wait<'a> {
    pub(super) fn begin(
        all: &'a Arc<Confirmations>,
        log: &'a Consumers,
        name: &'a str,
        seq: Seq,
        deadline: Option<Instant>,
    ) -> Result<Wait<'a>> {
        check_name(name)?;
        let since = log.now()?;
        // An event log returns 0 for a duplicate. Its original is among the records so far.
        let seq = if seq == Seq::NONE { log.appended_seq()? } else { seq };
        let _sync = log.request_sync(seq)?;
        let mut wait = Waiting { seq, since, deadline, waker: None, outcome: None };
        let mut table = lock(&all.table);
        let entry = table.entry(name);
        if let Some(confirmed) = entry.connected {
            settle(log, &Ok(Some(confirmed)), [&mut wait].into_iter());
        }
        Ok(Wait { all, log, name, key: entry.waits.insert(wait), is_watched: false, _sync })
    }

    /// The outcome; until there is one, `waker` is called when it arrives.
    pub(super) fn outcome(&self, waker: &Waker) -> Poll<Result<()>> {
        let (waker, mut table) = (waker.clone(), lock(&self.all.table));
        let wait = &mut table.entry(self.name).waits[self.key];
        let (outcome, _replaced) = (wait.outcome.clone(), wait.waker.replace(waker));
        drop(table);
        outcome.map_or(Poll::Pending, Poll::Ready)
    }

    /// Polls on the caller's thread: invariant 2.
    pub(super) fn poll(&self) {
        wake(self.all.poll(self.log, self.name));
    }

    /// Has the polling thread look after this wait.
    pub(super) fn watch(&mut self) -> Result<()> {
        if std::mem::replace(&mut self.is_watched, true) {
            return Ok(());
        }
        let mut table = lock(&self.all.table);
        table.tasks += 1;
        if table.tasks > 1 && table.has_thread {
            return Ok(());
        }
        drop(table);
        let mut log = lock(&self.all.log);
        let mut table = lock(&self.all.table);
        log.get_or_insert_with(|| self.log.clone());
        if !table.has_thread {
            let (all, thread) = (Arc::clone(self.all), std::thread::Builder::new());
            let spawned = thread.name("ringwal-confirm".to_owned()).spawn(move || all.watch());
            spawned.map_err(|error| Error::io("start a thread", "ringwal-confirm", error))?;
            table.has_thread = true;
        }
        Ok(())
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        let mut table = lock(&self.all.table);
        let _wait = table.entry(self.name).waits.remove(self.key);
        table.forget_if_unused(self.name);
        table.tasks -= usize::from(self.is_watched);
        let was_last = self.is_watched && table.tasks == 0;
        drop(table);
        if was_last {
            let mut log = lock(&self.all.log);
            log.take_if(|_| lock(&self.all.table).tasks == 0);
        }
    }
}

//! Who waits for which copy, and what each copy has acknowledged. Every wait for a follower or an
//! archive is a [`Wait`], and [`table`] has the rules that end it.
//!
//! 1. A copy that is connected to this shipper ends its waits at each acknowledgement.
//! 2. Everything else is polled: the cursor of any other copy, cuts, and the end of the log. One
//!    thread polls for all waiters, and the cost of a poll does not depend on their number.
//! 3. A copy that is not connected may be reading the log's files, so a wait for it asks the log
//!    for proof that the record is durable. That costs a sync, unless the copy's shipper shows its
//!    acknowledgements. A wait for a connected copy writes nothing.
//! 4. The end of the log fails every wait, except while a session serves its copy. That session
//!    takes the last acknowledgements, and then disconnects.
//!
//! Threading: any thread. `log` is locked before `state`. Wakers run with neither held.

mod table;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use crate::engine::consumer::confirmed::{Confirmed, SyncRequest};
use crate::engine::consumer::registry::Consumers;
use crate::engine::for_readers::proof::Needs;
use crate::error::{Error, Result};
use crate::replication::protocol::check_name;
use crate::seq::Seq;
use crate::sync::thread::{self, Thread};
use crate::sync::{Mutex, now, park_timeout};
use crate::wakers::run_callback;

pub(super) use table::PAUSE_MAX;
use table::Table;

/// The state that a shipper's clones and sessions share.
#[derive(Debug, Default)]
pub(super) struct Confirmations {
    state: Mutex<State>,
    /// The polling thread's handle of the log, while it watches a wait. The last wait takes it
    /// away, so that the thread never keeps a log open that the program has dropped.
    log: Mutex<Option<Consumers>>,
}

#[derive(Debug, Default)]
struct State {
    table: Table,
    /// The polling thread, and the length of its current pause.
    thread: Option<Thread>,
    pause: Duration,
    /// The number of waits that it watches.
    watched: usize,
    /// It has been given a wait since it last found none.
    was_needed: bool,
}

fn wake(wakers: Vec<Waker>) {
    for waker in wakers {
        run_callback(|| waker.wake());
    }
}

impl Confirmations {
    /// What the copy has confirmed: from its session, or else from its cursor. The result may be
    /// too low if it does not reach `wanted`.
    pub(super) fn of(&self, log: &Consumers, name: &str, wanted: Seq) -> Result<Option<Confirmed>> {
        if let Some(confirmed) = self.state.lock().table.connected(name) {
            return Ok(Some(confirmed));
        }
        log.confirmed(name, wanted)
    }

    /// Records an acknowledgement of a connected copy, and ends the waits that it covers.
    pub(super) fn acknowledge(&self, log: &Consumers, name: &str, confirmed: Confirmed) {
        let mut state = self.state.lock();
        state.table.set_connected(name, Some(confirmed));
        let wakers = state.table.settle(log, name, confirmed);
        drop(state);
        // The log must expect these appenders before the first of them can append again.
        log.expect_appends(wakers.len());
        wake(wakers);
    }

    /// Like [`acknowledge`](Self::acknowledge), for a copy that has no session.
    pub(super) fn report(&self, log: &Consumers, name: &str, confirmed: Confirmed) {
        self.acknowledge(log, name, confirmed);
        self.state.lock().table.set_reported(name);
    }

    pub(super) fn disconnect(&self, name: &str) {
        self.state.lock().table.set_connected(name, None);
    }

    /// Wakes the waits for `name` without ending them.
    #[cfg(feature = "machine")]
    pub(super) fn wake_all(&self, name: &str) {
        let wakers = self.state.lock().table.take_wakers(name);
        wake(wakers);
    }

    /// The lowest record that a caller is waiting for.
    pub(super) fn first_awaited(&self, name: &str) -> Option<Seq> {
        self.state.lock().table.first_awaited(name)
    }

    /// Asks the log to prove the awaited records to a copy that is not connected (invariant 3). A
    /// record that is not appended yet is left to a later poll, because a request cannot be
    /// withdrawn.
    fn request_proof(&self, log: &Consumers, name: &str, needs: Needs) {
        log.request_proof(needs, |appended| {
            let table = &self.state.lock().table;
            if table.connected(name).is_some() {
                return None;
            }
            table.last_awaited(name, appended)
        });
    }

    /// Looks for whatever ends a wait for `name`, and returns the wakers to call.
    fn poll(&self, log: &Consumers, name: &str) -> Vec<Waker> {
        let wakers = self.end_waits(log, name);
        // As for a connected copy. Otherwise its appenders split into groups that take turns.
        log.expect_appends(wakers.len());
        wakers
    }

    fn end_waits(&self, log: &Consumers, name: &str) -> Vec<Waker> {
        let Some(first) = self.first_awaited(name) else { return Vec::new() };
        // This comes first, so that a cut before the end is reported as such.
        let usable = log.check_open();
        // This may read files, so it comes before the lock.
        let found = self.of(log, name, first).and_then(|it| Ok((it, log.now()?)));
        let is_shown = matches!(found, Ok((Some(Confirmed { is_shown: true, .. }), _)));
        self.request_proof(log, name, if is_shown { Needs::AnyProof } else { Needs::StoredProof });
        let table = &mut self.state.lock().table;
        match found {
            Ok((confirmed, now)) => {
                let mut wakers = table.fail_cut(log, name, now);
                if let Some(confirmed) = confirmed {
                    wakers.extend(table.settle(log, name, confirmed));
                }
                if let Err(ended) = usable
                    && table.is_reported(name)
                {
                    wakers.extend(table.fail_all(name, &ended));
                }
                wakers
            }
            Err(error) => table.fail_all(name, &error),
        }
    }

    /// The polling thread. It ends after a pause in which nobody has waited.
    fn watch(&self) {
        loop {
            let log = self.log.lock();
            let names = self.state.lock().table.names();
            let mut wakers = Vec::new();
            if let Some(log) = &*log {
                for name in &names {
                    wakers.extend(self.poll(log, name));
                }
            }
            drop(log);
            wakers.append(&mut self.state.lock().table.expire(now()));
            wake(wakers);

            let mut state = self.state.lock();
            if state.watched == 0 {
                if !state.was_needed {
                    state.thread = None;
                    return;
                }
                state.was_needed = false;
            }
            let pause = state.table.pause();
            state.pause = pause;
            drop(state);
            park_timeout(pause);
        }
    }
}

/// One call's wait for a record. Dropping it cancels the wait.
pub(super) struct Wait<'a> {
    all: &'a Arc<Confirmations>,
    log: &'a Consumers,
    name: &'a str,
    key: usize,
    /// Another wait for this record or an earlier one had no outcome when this one began.
    pub(super) is_behind_another: bool,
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
        log.require_own_process()?;
        check_name(name)?;
        let since = log.now()?;
        // An event log returns 0 for a duplicate. Its original is among the records so far.
        let seq = if seq == Seq::NONE { log.appended_seq()? } else { seq };
        let _sync = log.request_sync(seq)?;
        let mut state = all.state.lock();
        let is_behind_another = state.table.first_awaited(name).is_some_and(|first| first <= seq);
        let key = state.table.insert(name, seq, since, deadline);
        // The wait is inserted and settled under one lock, so it misses no acknowledgement.
        if let Some(confirmed) = state.table.connected(name) {
            let wakers = state.table.settle(log, name, confirmed);
            drop(state);
            wake(wakers);
        } else {
            drop(state);
            all.request_proof(log, name, Needs::AnyProof);
        }
        Ok(Wait { all, log, name, key, is_behind_another, is_watched: false, _sync })
    }

    /// The outcome; until there is one, `waker` is called when it arrives.
    pub(super) fn outcome(&self, waker: &Waker) -> Poll<Result<()>> {
        // Cloning and dropping a waker run user code, so both happen outside the lock.
        let mut waker = Some(waker.clone());
        self.all.state.lock().table.outcome(self.key, &mut waker)
    }

    /// Polls on the caller's thread.
    pub(super) fn poll(&self) {
        wake(self.all.poll(self.log, self.name));
    }

    /// Has the polling thread look after this wait: invariant 2.
    pub(super) fn watch(&mut self) -> Result<()> {
        if self.is_watched {
            return Ok(());
        }
        self.is_watched = true;
        let mut state = self.all.state.lock();
        state.watched += 1;
        state.was_needed = true;
        if state.watched == 1 || state.thread.is_none() {
            // `log` is locked before `state`. This wait is counted already, so no other wait takes
            // the handle away again.
            drop(state);
            self.all.log.lock().get_or_insert_with(|| self.log.clone());
            state = self.all.state.lock();
        }
        let pause = state.table.pause();
        match &state.thread {
            Some(thread) if pause < state.pause => thread.unpark(),
            Some(_) => return Ok(()),
            None => {
                let all = Arc::clone(self.all);
                let thread = thread::Builder::new();
                let spawned = thread.name("ringwal-confirm".to_owned()).spawn(move || all.watch());
                let failed = |error| Error::io("start a thread", "ringwal-confirm", error);
                state.thread = Some(spawned.map_err(failed)?.thread().clone());
            }
        }
        state.pause = pause;
        Ok(())
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        // In a forked child, the locks may be held forever.
        if self.log.require_own_process().is_err() {
            return;
        }
        let mut state = self.all.state.lock();
        let _wait = state.table.remove(self.name, self.key);
        if self.is_watched {
            state.watched -= 1;
        }
        let was_last = self.is_watched && state.watched == 0;
        drop(state);
        if was_last {
            let mut log = self.all.log.lock();
            // Another wait may have begun while neither lock was held.
            if self.all.state.lock().watched == 0 {
                *log = None;
            }
        }
    }
}

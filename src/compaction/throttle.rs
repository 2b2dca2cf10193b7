//! Backpressure: the state that writers and the compactor share, and the writers that wait on it.
//!
//! 1. The throttle is *engaged* while the log exceeds its space limit and compaction is able to
//!    reduce it. A compactor that has failed or stopped never holds writers back.
//! 2. While it is engaged, a write needs credit. Compaction grants credit in proportion to its
//!    progress, so a writer waits until a few times its size is compacted, not for a whole pass.
//!    Writers can save some credit during a compaction, and lose it at its end.
//! 3. The compactor works in numbered rounds, one per wakeup. A writer that found the disk full
//!    requests a round and retries until that round has ended.
//! 4. Every change is an event that wakes those writers. Writers that wait for credit are woken
//!    when they are admitted, and at the end of a round, so that they request the next one.
//! 5. The lock is a leaf, and is not held while a waker is cloned, woken or dropped.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll};

use crate::compaction::wait_list::WaitList;
use crate::sync::plain::Mutex;
use crate::wakers::{Key, Wakers};
use crate::{Log, Purpose, Seq};

/// Writers are short of credit if they have less than one part in this many of what they may save.
const SHORT_PART: i64 = 8;

/// How urgently disk space is needed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Pressure {
    #[default]
    Normal,
    /// The next segment could not be preallocated, but no write has been refused yet.
    LowSpace,
    /// A write was refused.
    DiskFull,
    /// A delete or a truncation was refused, so only compaction can free anything.
    DeleteRefused,
}

#[derive(Debug)]
pub(super) struct Throttle {
    /// Changed only under the lock; read without it on every write.
    is_engaged: AtomicBool,
    credit_max: i64,
    unit_bytes: u64,
    /// The size of the writes that were admitted and have not returned; see [`Claim`].
    claimed_bytes: AtomicU64,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    is_over_limit: bool,
    /// The last compaction failed, or could not reduce a log that exceeds the limit.
    is_stalled: bool,
    is_stopped: bool,
    /// The bytes that may be written while the throttle is engaged. A large write overdraws it.
    credit: i64,
    /// The segment and the offset up to which the log's growth is charged, while it is engaged.
    charged_to: Option<(Seq, u64)>,
    /// The end of the log when a write last found the disk full.
    refused_at: Option<Seq>,
    /// What the writes that were refused since the last round began have reported.
    refusals: Pressure,
    rounds_begun: u64,
    rounds_ended: u64,
    events: u64,
    /// Those that wait for the next event.
    waiters: Wakers,
    wait_list: WaitList,
}

/// Keeps the credit for a write from the time that it is admitted. Only its append shows what it
/// costs, and until then, a single byte of credit would admit every waiting writer.
pub(super) struct Claim<'a> {
    throttle: &'a Throttle,
    bytes: u64,
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        // This wakes no waiter. The next grant does, or the end of the round.
        self.throttle.claimed_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl Throttle {
    /// Writers can save `credit_max` bytes of credit. A segment has whole blocks of `unit_bytes`.
    pub(super) fn new(credit_max: u64, unit_bytes: u64) -> Throttle {
        Throttle {
            is_engaged: AtomicBool::new(false),
            credit_max: credit_max.cast_signed(),
            unit_bytes,
            claimed_bytes: AtomicU64::new(0),
            state: Mutex::default(),
        }
    }

    #[inline]
    pub(super) fn is_engaged(&self) -> bool {
        self.is_engaged.load(Ordering::Relaxed)
    }

    pub(super) fn set_over_limit(&self, is_over_limit: bool) {
        if self.state.lock().is_over_limit != is_over_limit {
            self.update(|state| {
                state.is_over_limit = is_over_limit;
                state.is_stalled &= is_over_limit;
            });
        }
    }

    /// Records that compaction has made progress, which is worth `credit` bytes of writes.
    pub(super) fn grant(&self, credit: u64) {
        self.update(|state| state.credit = state.credit.saturating_add_unsigned(credit));
    }

    /// Drops the credit that writers have saved. It must not let them past the limit while no
    /// compaction runs.
    pub(super) fn end_compaction(&self) {
        let mut state = self.state.lock();
        state.credit = state.credit.min(0);
    }

    /// Whether writers wait for credit, or soon will.
    pub(super) fn is_short_of_credit(&self) -> bool {
        self.is_engaged() && self.state.lock().credit <= self.credit_max / SHORT_PART
    }

    /// A stalled compaction does not hold writers back.
    pub(super) fn set_stalled(&self, is_stalled: bool) {
        self.update(|state| state.is_stalled = is_stalled);
    }

    /// Releases the writers permanently.
    pub(super) fn stop(&self) {
        self.update(|state| state.is_stopped = true);
    }

    /// Admits a write of about `bytes`, unless it must wait for credit.
    pub(super) fn try_admit(&self, bytes: u64) -> Option<Claim<'_>> {
        let state = self.state.lock();
        if self.free_credit(&state) <= 0 {
            return None;
        }
        self.claimed_bytes.fetch_add(bytes, Ordering::Relaxed);
        Some(Claim { throttle: self, bytes })
    }

    /// Adds a write of about `bytes` to the wait list.
    pub(super) fn wait_for_credit<'a>(&'a self, bytes: u64, log: &'a Log) -> CreditWaiter<'a> {
        let mut state = self.state.lock();
        // A grant since the write was refused has not seen it.
        let id = if self.free_credit(&state) > 0 {
            self.claimed_bytes.fetch_add(bytes, Ordering::Relaxed);
            None
        } else {
            Some(state.wait_list.push(bytes))
        };
        CreditWaiter { throttle: self, log, id, bytes, rounds_ended: state.rounds_ended }
    }

    /// The credit that no admitted write has claimed.
    fn free_credit(&self, state: &State) -> i64 {
        let claimed_bytes = self.claimed_bytes.load(Ordering::Relaxed).cast_signed();
        if self.is_engaged() { state.credit - claimed_bytes } else { i64::MAX }
    }

    /// Charges the writers for the log's growth up to `end`, a segment and an offset, except for
    /// `copies_bytes` of it.
    ///
    /// A write's size does not show its cost. It takes a whole block if it is synced alone, and no
    /// more than its own bytes if it shares a batch. The sum does not depend on the order of the
    /// calls, which may differ from that of the appends.
    #[cold]
    pub(super) fn charge(&self, end: (Seq, u64), copies_bytes: u64) {
        let mut state = self.state.lock();
        if !self.is_engaged() {
            return;
        }
        let Some(before) = state.charged_to else {
            state.charged_to = Some(end);
            return;
        };
        let growth = if end <= before {
            0
        } else if end.0 == before.0 {
            end.1 - before.1
        } else {
            before.1.next_multiple_of(self.unit_bytes) - before.1 + end.1
        };
        state.charged_to = Some(end.max(before));
        state.credit += copies_bytes.cast_signed() - growth.cast_signed();
    }

    pub(super) fn record_refusal(&self, log: &Log) {
        let appended_seq = log.appended_seq();
        self.state.lock().refused_at = Some(appended_seq);
    }

    /// Whether the log has not grown since it refused a write.
    pub(super) fn is_refusing(&self, log: &Log) -> bool {
        let refused_at = self.state.lock().refused_at;
        refused_at.is_some_and(|seq| seq == log.appended_seq())
    }

    /// Whether writes are refused, or soon will be.
    pub(super) fn is_disk_full(&self, log: &Log) -> bool {
        self.is_refusing(log) || log.lacks_disk_space()
    }

    /// Reports a full disk. Returns the number of the round that will handle it.
    pub(super) fn report_disk_full(&self, purpose: Purpose) -> u64 {
        let mut state = self.state.lock();
        state.refusals = state.refusals.max(match purpose {
            Purpose::Keep => Pressure::DiskFull,
            Purpose::Delete | Purpose::Compact => Pressure::DeleteRefused,
        });
        state.rounds_begun + 1
    }

    /// Returns the pressure from the writes that were refused since the previous round began.
    pub(super) fn begin_round(&self) -> Pressure {
        let mut state = self.state.lock();
        state.rounds_begun += 1;
        std::mem::take(&mut state.refusals)
    }

    pub(super) fn end_round(&self) {
        self.update(|state| state.rounds_ended = state.rounds_begun);
    }

    pub(super) fn has_ended(&self, round: u64) -> bool {
        let state = self.state.lock();
        state.rounds_ended >= round || state.is_stopped
    }

    /// A future for the first event after this call. Create it before checking the condition to
    /// wait for, so that no wakeup is lost.
    pub(super) fn next_event<'a>(&'a self, log: &'a Log) -> NextEvent<'a> {
        NextEvent { throttle: self, log, seen: self.state.lock().events, key: None }
    }

    fn update(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        let rounds_ended = state.rounds_ended;
        change(&mut state);
        let is_engaged = state.is_over_limit && !state.is_stalled && !state.is_stopped;
        if !is_engaged {
            state.credit = state.credit.max(0);
            state.charged_to = None;
        }
        state.credit = state.credit.min(self.credit_max);
        self.is_engaged.store(is_engaged, Ordering::Relaxed);
        state.events += 1;
        let mut woken = state.waiters.take();
        let credit = self.free_credit(&state);
        self.claimed_bytes.fetch_add(state.wait_list.admit(credit, &mut woken), Ordering::Relaxed);
        if state.rounds_ended != rounds_ended {
            state.wait_list.wake_all(&mut woken);
        }
        drop(state);
        woken.wake();
    }
}

/// A write in the wait list. In a forked child it never waits, and takes no lock.
pub(super) struct CreditWaiter<'a> {
    throttle: &'a Throttle,
    log: &'a Log,
    /// `None` once it knows that it is admitted. Its `bytes` are claimed from its admission on.
    id: Option<u64>,
    bytes: u64,
    rounds_ended: u64,
}

impl<'a> CreditWaiter<'a> {
    /// Waits for the admission. Returns `None` instead if a round ends first.
    pub(super) async fn admission(&mut self) -> Option<Claim<'a>> {
        poll_fn(|context| self.poll(context)).await;
        let throttle = self.throttle;
        self.id.is_none().then(|| Claim { throttle, bytes: std::mem::take(&mut self.bytes) })
    }

    fn poll(&mut self, context: &Context<'_>) -> Poll<()> {
        let (Some(id), Ok(())) = (self.id, self.log.require_own_process()) else {
            return Poll::Ready(());
        };
        let waker = context.waker().clone();
        let mut state = self.throttle.state.lock();
        let rounds_ended = state.rounds_ended;
        let Some(waiting) = state.wait_list.get_mut(id) else {
            self.id = None;
            return Poll::Ready(());
        };
        if std::mem::replace(&mut self.rounds_ended, rounds_ended) != rounds_ended {
            return Poll::Ready(());
        }
        let replaced = waiting.waker.replace(waker);
        drop(state);
        drop(replaced);
        Poll::Pending
    }
}

impl Drop for CreditWaiter<'_> {
    fn drop(&mut self) {
        if self.log.require_own_process().is_err() {
            return;
        }
        let waiting = self.id.and_then(|id| self.throttle.state.lock().wait_list.remove(id));
        if waiting.is_none() {
            drop(Claim { throttle: self.throttle, bytes: self.bytes });
        }
    }
}

/// See [`Throttle::next_event`]. In a forked child it is ready at once and takes no lock.
pub(super) struct NextEvent<'a> {
    throttle: &'a Throttle,
    log: &'a Log,
    seen: u64,
    /// Valid only until the next event, which empties the list of waiters.
    key: Option<Key>,
}

impl Future for NextEvent<'_> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.log.require_own_process().is_err() {
            return Poll::Ready(());
        }
        let waker = context.waker().clone();
        let mut state = self.throttle.state.lock();
        if state.events != self.seen {
            return Poll::Ready(());
        }
        let replaced = state.waiters.enter(&mut self.key, waker);
        drop(state);
        drop(replaced);
        Poll::Pending
    }
}

impl Drop for NextEvent<'_> {
    fn drop(&mut self) {
        let Some(key) = self.key.filter(|_| self.log.require_own_process().is_ok()) else { return };
        let mut state = self.throttle.state.lock();
        let waker = if state.events == self.seen { state.waiters.leave(key) } else { None };
        drop(state);
        drop(waker);
    }
}

#[cfg(test)]
#[cfg(feature = "sim")]
mod tests;

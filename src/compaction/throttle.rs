//! Backpressure: the state that writers and the compactor share, and the writers that wait on it.
//!
//! 1. The throttle is *engaged* while the log exceeds its space limit and compaction is able to
//!    reduce it. A compactor that has failed or stopped never holds writers back.
//! 2. While it is engaged, a write needs credit. Compaction grants credit in proportion to its
//!    progress, so a writer waits until sixteen times its size is compacted, not for a whole pass.
//! 3. The compactor works in numbered rounds, one per wakeup. A writer that found the disk full
//!    requests a round and retries until that round has ended.
//! 4. Every change is an event that wakes all waiters. The lock is a leaf, and is not held while a
//!    waker is cloned, woken or dropped.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use crate::sync::plain::Mutex;
use crate::wakers::{Key, Wakers};
use crate::{Log, Purpose};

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

#[derive(Debug, Default)]
pub(super) struct Throttle {
    /// Changed only under the lock; read without it on every write.
    is_engaged: AtomicBool,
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
    /// What the writes that were refused since the last round began have reported.
    refusals: Pressure,
    rounds_begun: u64,
    rounds_ended: u64,
    events: u64,
    waiters: Wakers,
}

impl Throttle {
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

    /// A stalled compaction does not hold writers back.
    pub(super) fn set_stalled(&self, is_stalled: bool) {
        self.update(|state| state.is_stalled = is_stalled);
    }

    /// Releases the writers permanently.
    pub(super) fn stop(&self) {
        self.update(|state| state.is_stopped = true);
    }

    /// Whether a write of `bytes` may proceed. Charges it if the throttle is engaged.
    pub(super) fn try_admit(&self, bytes: u64) -> bool {
        let mut state = self.state.lock();
        if self.is_engaged() {
            if state.credit <= 0 {
                return false;
            }
            state.credit = state.credit.saturating_sub_unsigned(bytes);
        }
        true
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
        change(&mut state);
        let is_engaged = state.is_over_limit && !state.is_stalled && !state.is_stopped;
        if !is_engaged {
            state.credit = 0;
        }
        self.is_engaged.store(is_engaged, Ordering::Relaxed);
        state.events += 1;
        let mut waiters = state.waiters.take();
        drop(state);
        waiters.wake();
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
mod tests {
    use crate::SimDisk;
    use crate::kv::{DataWal, WriteBatch};

    #[test]
    fn writers_get_credit_while_a_segment_is_copied() {
        let disk = SimDisk::new(7);
        disk.set_unit(4096);
        let store = DataWal::builder("sim").disk(disk.holding_polls()).open().unwrap();
        let mut batch = WriteBatch::new();
        for key in 0..2048_u32 {
            batch.put(key.to_le_bytes(), [7; 1024]).unwrap();
        }
        store.write(batch.put(0_u32.to_le_bytes(), "again").unwrap()).unwrap();
        let throttle = &store.store().space.throttle;
        throttle.set_over_limit(true);
        let before = throttle.state.lock().events;
        assert_eq!(store.compact().unwrap().freed_segments, 1);
        let state = throttle.state.lock();
        // One for each page of the index, and one for each 16 blocks.
        assert!(state.events - before >= 64 + 30, "{} grants", state.events - before);
        assert!((128 << 10..136 << 10).contains(&state.credit), "{}", state.credit);
    }
}

//! The written and durable watermarks, and their waiters.
//!
//! - W1 `durable <= written <= appended`. None decreases, except by an explicit tail truncation.
//! - W2 No record above `durable` is acknowledged as synced, and recovery returns at least the last
//!   published durable watermark.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Waker;

use crate::engine::commit::latch::{Latch, Stage};
use crate::error::Error;
use crate::io::Stepper;
use crate::sync::Mutex;
use crate::sync::atomic::{AtomicU64, Ordering};
use crate::wakers::run_callback;

/// A latch that opens when the watermark of `stage` reaches `seq`.
#[derive(Debug)]
struct Waiter {
    seq: u64,
    stage: Stage,
    latch: Arc<Latch>,
}

/// A follower's place in the order of waking: the next record that it needs, and its arrival.
type Turn = (u64, u64);

/// Tailing readers. A process may have thousands, so no call looks at those that it does not wake.
#[derive(Debug, Default)]
struct Followers {
    wakers: BTreeMap<Turn, Waker>,
    /// The turn of each of those wakers, by its address. Each is made from an `Arc` of its own.
    turns: BTreeMap<usize, Turn>,
    arrivals: u64,
}

impl Followers {
    fn add(&mut self, seq: u64, waker: Waker) {
        self.arrivals += 1;
        let turn = (seq, self.arrivals);
        self.turns.insert(waker.data().addr(), turn);
        self.wakers.insert(turn, waker);
    }

    fn remove(&mut self, waker: &Waker) -> Option<Waker> {
        self.wakers.remove(&self.turns.remove(&waker.data().addr())?)
    }

    fn take_reached(&mut self, durable: u64) -> Vec<Waker> {
        let mut reached = Vec::new();
        for (_, waker) in self.wakers.extract_if(..=(durable, u64::MAX), |_, _| true) {
            self.turns.remove(&waker.data().addr());
            reached.push(waker);
        }
        reached
    }
}

#[derive(Debug, Default)]
pub(crate) struct Watermarks {
    written: AtomicU64,
    durable: AtomicU64,
    waiters: Mutex<Vec<Waiter>>,
    /// They request no sync, and are also woken by a truncation or the end of the log.
    followers: Mutex<Followers>,
}

impl Watermarks {
    pub(crate) fn new(seq: u64) -> Watermarks {
        Watermarks {
            written: AtomicU64::new(seq),
            durable: AtomicU64::new(seq),
            waiters: Mutex::default(),
            followers: Mutex::default(),
        }
    }

    pub(crate) fn written(&self) -> u64 {
        self.written.load(Ordering::Acquire)
    }

    pub(crate) fn durable(&self) -> u64 {
        self.durable.load(Ordering::Acquire)
    }

    pub(crate) fn of(&self, stage: Stage) -> u64 {
        match stage {
            Stage::Written => self.written(),
            Stage::Synced => self.durable(),
        }
    }

    /// Stores new values without waking any waiter.
    pub(crate) fn publish(&self, written: u64, durable: u64) {
        assert!(durable <= written, "W1: a record is durable before it is written");
        self.written.store(written, Ordering::Release);
        self.durable.store(durable, Ordering::Release);
    }

    /// Wakes the waiters and followers that the published watermarks satisfy.
    pub(crate) fn wake_reached(&self) {
        let mut waiters = self.waiters.lock();
        let reached = self.take_reached(&mut waiters);
        drop(waiters);
        open(reached);
        self.wake_followers(self.durable());
    }

    /// Wakes `waker` when the durable watermark reaches `seq`, is reset, or can no longer advance.
    /// The caller must check the watermark after this call.
    pub(crate) fn follow(&self, seq: u64, waker: Waker) {
        let mut followers = self.followers.lock();
        let replaced = followers.remove(&waker);
        followers.add(seq, waker);
        drop(followers);
        drop(replaced);
    }

    /// Removes a follower.
    pub(crate) fn leave(&self, waker: &Waker) {
        let gone = self.followers.lock().remove(waker);
        drop(gone);
    }

    pub(crate) fn wake_followers(&self, durable: u64) {
        let reached = self.followers.lock().take_reached(durable);
        for waker in reached {
            run_callback(|| waker.wake());
        }
    }

    /// Moves both watermarks to `seq`, in either direction. Waits for records that were durable
    /// before a truncation succeed, and so do waits for numbers that a restart skips.
    pub(crate) fn reset(&self, seq: u64) {
        let mut waiters = self.waiters.lock();
        let mut reached = self.take_reached(&mut waiters);
        self.publish(seq, seq);
        reached.extend(self.take_reached(&mut waiters));
        drop(waiters);
        open(reached);
        self.wake_followers(u64::MAX);
    }

    fn take_reached(&self, waiters: &mut Vec<Waiter>) -> Vec<Waiter> {
        waiters.extract_if(.., |waiter| waiter.seq <= self.of(waiter.stage)).collect()
    }

    /// A latch that reaches `stage` when the watermark of that stage reaches `seq`.
    pub(crate) fn latch_for(&self, seq: u64, stage: Stage, stepper: Stepper) -> Arc<Latch> {
        let latch = Latch::new(stepper);
        let mut waiters = self.waiters.lock();
        waiters.push(Waiter { seq, stage, latch: Arc::clone(&latch) });
        if self.of(stage) >= seq {
            latch.reach(stage);
        }
        drop(waiters);
        latch
    }

    /// The highest record up to `written` whose sync a waiter waits for.
    pub(crate) fn awaited_up_to(&self, written: u64) -> Option<u64> {
        let waiters = self.waiters.lock();
        let synced = waiters.iter().filter(|waiter| waiter.stage == Stage::Synced);
        synced.map(|waiter| waiter.seq).filter(|seq| *seq <= written).max()
    }

    /// Removes a waiter.
    pub(crate) fn forget(&self, latch: &Arc<Latch>) {
        let mut waiters = self.waiters.lock();
        let at = waiters.iter().position(|waiter| Arc::ptr_eq(&waiter.latch, latch));
        let gone = at.map(|at| waiters.swap_remove(at));
        drop(waiters);
        drop(gone);
    }

    #[cfg(any(test, feature = "sim"))]
    pub(crate) fn waiting(&self) -> usize {
        self.waiters.lock().len()
    }

    #[cfg(any(test, feature = "sim"))]
    pub(crate) fn following(&self) -> usize {
        self.followers.lock().wakers.len()
    }

    /// Fails all waiters whose records have not reached their stage.
    pub(crate) fn fail(&self, cause: &Arc<Error>) {
        let (reached, waiters) = {
            let mut waiters = self.waiters.lock();
            (self.take_reached(&mut waiters), std::mem::take(&mut *waiters))
        };
        // The thread that published the watermark may not have woken these yet.
        open(reached);
        for waiter in waiters {
            waiter.latch.fail(cause);
        }
        self.wake_followers(u64::MAX);
    }
}

fn open(waiters: Vec<Waiter>) {
    for waiter in waiters {
        waiter.latch.reach(waiter.stage);
    }
}

#[cfg(test)]
mod tests {
    use std::task::Wake;

    use super::*;

    #[test]
    fn a_follower_is_woken_once_at_the_record_that_it_named_last() {
        struct Count(AtomicU64);

        impl Wake for Count {
            fn wake(self: Arc<Self>) {
                self.0.fetch_add(1, Ordering::Relaxed);
            }
        }

        let marks = Watermarks::new(0);
        let counts = [0; 3].map(|count| Arc::new(Count(AtomicU64::new(count))));
        let wakers = counts.clone().map(Waker::from);
        for (follower, seq) in [(0, 1), (1, 1), (2, 1), (1, 2), (0, 1)] {
            marks.follow(seq, wakers[follower].clone());
        }
        marks.leave(&wakers[2]);
        for (durable, woken) in [(0, [0, 0, 0]), (1, [1, 0, 0]), (u64::MAX, [1, 1, 0])] {
            marks.wake_followers(durable);
            assert_eq!(counts.each_ref().map(|count| count.0.load(Ordering::Relaxed)), woken);
        }
        assert!(marks.followers.lock().turns.is_empty());
    }

    #[test]
    fn a_wait_for_a_durable_record_succeeds_although_the_log_fails() {
        let marks = Watermarks::new(0);
        let (reached, future) = (
            marks.latch_for(1, Stage::Synced, Default::default()),
            marks.latch_for(2, Stage::Synced, Default::default()),
        );
        marks.publish(1, 1);
        marks.fail(&Arc::new(Error::Closed));
        assert!(reached.check(Stage::Synced).unwrap() && future.check(Stage::Synced).is_err());
    }

    #[test]
    fn a_wait_for_a_write_asks_for_no_sync_and_ends_with_the_write_or_the_log() {
        let marks = Watermarks::new(0);
        let [first, second] =
            [1, 2].map(|seq| marks.latch_for(seq, Stage::Written, Default::default()));
        assert_eq!(marks.awaited_up_to(2), None);
        marks.publish(1, 0);
        marks.wake_reached();
        assert!(first.check(Stage::Written).unwrap() && !second.check(Stage::Written).unwrap());
        marks.fail(&Arc::new(Error::Closed));
        assert!(second.check(Stage::Written).is_err());
    }

    #[test]
    fn setting_the_watermarks_back_ends_the_waits_for_what_had_been_durable() {
        let marks = Watermarks::new(0);
        let (reached, future) = (
            marks.latch_for(3, Stage::Synced, Default::default()),
            marks.latch_for(6, Stage::Synced, Default::default()),
        );
        marks.publish(5, 5);
        marks.reset(2);
        assert!(reached.check(Stage::Synced).unwrap());
        assert!(!future.check(Stage::Synced).unwrap());
        assert!(
            !marks.latch_for(3, Stage::Synced, Default::default()).check(Stage::Synced).unwrap()
        );
        assert_eq!((marks.written(), marks.durable()), (2, 2));
    }
}

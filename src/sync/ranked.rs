//! Locks with a rank: a thread takes them in ascending order, and debug builds assert it.
//!
//! One global lock order prevents deadlocks. Release builds omit the check.
//!
//! The lock order is: `state`, committer, queue, then one of segments, metrics and the batch cache.
//! `SharedState` does not contain the committer's lock, so code that has only a `SharedState`
//! cannot take it out of order. Debug builds assert the order from the committer's lock on. The
//! ring thread and the housekeeping thread never wait for the `state` lock; they only try it. An
//! event log's window is locked after `state` and before the queue. When the disk refuses a segment
//! for which an append waits, the committer reads the cursors to name their holder, with no lock
//! but its own. On a copy-on-write file system, the logs of one process and volume share the
//! ballast's lock. The commit path takes it only to repeat a write that has found no space
//! (`io/ballast.rs`).

use std::ops::{Deref, DerefMut};

use crate::sync::{Mutex, MutexGuard};

/// The order of a log's locks: a thread that holds one may take only those below it in this list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(crate) enum Rank {
    Committer,
    Queue,
    /// Leaf locks: no other lock is taken while one of these is held.
    Leaf,
}

/// A [`Mutex`] with a rank.
pub(crate) struct Ranked<T> {
    rank: Rank,
    mutex: Mutex<T>,
}

impl<T> Ranked<T> {
    pub(crate) fn new(rank: Rank, value: T) -> Ranked<T> {
        Ranked { rank, mutex: Mutex::new(value) }
    }

    #[inline]
    pub(crate) fn lock(&self) -> RankedGuard<'_, T> {
        held::require_order(self.rank);
        RankedGuard { guard: self.mutex.lock(), _held: held::Held::new(self.rank) }
    }

    /// Like [`lock`](Self::lock), for threads that take the lock again and again. After each failed
    /// attempt it stays away twice as long, so that the holder gets many turns while the guarded
    /// data is in its cache. That is unfair, so after some microseconds it waits like any other.
    #[inline]
    pub(crate) fn lock_with_backoff(&self) -> RankedGuard<'_, T> {
        held::require_order(self.rank);
        // A model checker runs no other thread during a spin.
        if cfg!(ringwal_model) {
            return self.lock();
        }
        self.try_lock().unwrap_or_else(|| self.back_off())
    }

    #[cold]
    fn back_off(&self) -> RankedGuard<'_, T> {
        // A longer first pause slows a lone appender, which meets only the ring thread here.
        let attempt = |spins: u32| {
            (0..spins).for_each(|_| std::hint::spin_loop());
            self.try_lock()
        };
        [8, 16, 32, 64, 128, 256, 512].into_iter().find_map(attempt).unwrap_or_else(|| self.lock())
    }

    /// `None` if another thread holds the lock. The call never waits, so it may ignore the order.
    #[inline]
    pub(crate) fn try_lock(&self) -> Option<RankedGuard<'_, T>> {
        let guard = self.mutex.try_lock()?;
        Some(RankedGuard { guard, _held: held::Held::new(self.rank) })
    }
}

/// A [`Ranked`] lock that this thread holds.
pub(crate) struct RankedGuard<'a, T> {
    guard: MutexGuard<'a, T>,
    _held: held::Held,
}

impl<T> Deref for RankedGuard<'_, T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        &self.guard
    }
}

impl<T> DerefMut for RankedGuard<'_, T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut T {
        &mut self.guard
    }
}

/// The ranks that this thread holds. A model checker runs all threads of a model on one thread of
/// the system, so it finds wrong orders by itself, as deadlocks.
#[cfg(all(debug_assertions, not(any(ringwal_loom, ringwal_shuttle))))]
mod held {
    use std::cell::Cell;

    use super::Rank;

    std::thread_local! {
        /// One bit for each rank.
        static HELD: Cell<u8> = const { Cell::new(0) };
    }

    pub(super) fn require_order(rank: Rank) {
        let held = HELD.get();
        assert!(held >> rank as u8 == 0, "{rank:?} is locked behind a lock of its rank or below");
    }

    pub(super) struct Held(Rank);

    impl Held {
        pub(super) fn new(rank: Rank) -> Held {
            HELD.set(HELD.get() | 1 << rank as u8);
            Held(rank)
        }
    }

    impl Drop for Held {
        fn drop(&mut self) {
            HELD.set(HELD.get() & !(1 << self.0 as u8));
        }
    }
}

#[cfg(not(all(debug_assertions, not(any(ringwal_loom, ringwal_shuttle)))))]
mod held {
    use super::Rank;

    #[inline(always)]
    pub(super) fn require_order(_rank: Rank) {}

    pub(super) struct Held;

    impl Held {
        #[inline(always)]
        pub(super) fn new(_rank: Rank) -> Held {
            Held
        }
    }
}

#[cfg(all(test, debug_assertions, not(any(ringwal_loom, ringwal_shuttle))))]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use super::*;

    #[test]
    fn a_lock_is_taken_in_the_order_of_ranks_or_not_at_all() {
        let (committer, queue) = (Ranked::new(Rank::Committer, 1), Ranked::new(Rank::Queue, 2));
        let both = *committer.lock() + *queue.lock();
        assert_eq!(both, 3);
        let held = queue.lock();
        let wrong = catch_unwind(AssertUnwindSafe(|| *committer.lock()));
        assert!(wrong.is_err(), "the queue was held");
        assert_eq!(committer.try_lock().as_deref(), Some(&1), "an attempt waits for nobody");
        drop(held);
        assert_eq!(*committer.lock(), 1);
    }
}

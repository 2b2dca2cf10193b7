//! The lock around the state, which is held while the user's code runs.
//!
//! Threads block on it. Futures only try it, and otherwise wait in a [`Fifo`]. Every later caller
//! waits behind them, so a stream of readers cannot starve a future that wants to write.
//!
//! A future that gets the lock wakes the next one at once, so that readers share it. That waker
//! cannot deadlock on the lock: it may not make a blocking call, and a future only tries the lock.

use std::cell::RefCell;
use std::future::poll_fn;
use std::ops::{Deref, DerefMut};
use std::pin::pin;
use std::task::{Poll, ready};
use std::time::Duration;

use crate::machine::fifo::{Fifo, retry};
use crate::sync::{CachePadded, RwLock, RwLockReadGuard, RwLockWriteGuard};
use crate::wakers::block_on;
use crate::{MachineError, Result};

/// How long a future retries the lock before it starts a wait list. Most holders leave at once, or
/// have only been preempted, and a list that every caller must pass halves the throughput.
const RETRY_TIME: Duration = Duration::from_millis(1);

thread_local! {
    /// The addresses of the locks under which this thread is running the user's code.
    static ENTERED: RefCell<Vec<usize>> = const { RefCell::new(Vec::new()) };
}

pub(super) struct StateLock<T> {
    lock: CachePadded<RwLock<T>>,
    waiters: Fifo,
}

pub(super) type ReadGuard<'a, T> = Guard<'a, RwLockReadGuard<'a, T>>;
pub(super) type WriteGuard<'a, T> = Guard<'a, RwLockWriteGuard<'a, T>>;

impl<T> StateLock<T> {
    pub(super) fn new(value: T, has_threads: bool) -> StateLock<T> {
        StateLock { lock: CachePadded(RwLock::new(value)), waiters: Fifo::new(has_threads) }
    }

    pub(super) fn read(&self) -> ReadGuard<'_, T> {
        self.wait_for_futures();
        self.guard(self.lock.read())
    }

    pub(super) fn write(&self) -> WriteGuard<'_, T> {
        self.wait_for_futures();
        self.guard(self.lock.write())
    }

    /// Acquires a resource and then blocks on the lock. It waits for the futures first, because
    /// they may need the same resource.
    pub(super) async fn write_blocking<R>(
        &self,
        acquire: impl Future<Output = R>,
    ) -> (R, WriteGuard<'_, T>) {
        self.wait_for_futures();
        (acquire.await, self.guard(self.lock.write()))
    }

    fn wait_for_futures(&self) {
        if self.waiters.has_waiters() {
            // This fails only in a forked child, which the callers have excluded.
            let _forked = block_on(self.waiters.run(pin!(async { Ok(()) })));
        }
    }

    pub(super) async fn read_async(&self) -> Result<ReadGuard<'_, T>> {
        if let Some(guard) = self.try_first(|| self.lock.try_read()) {
            return Ok(guard);
        }
        let locked = poll_fn(|_| match self.lock.try_read() {
            Some(guard) => Poll::Ready(Ok(self.guard(guard))),
            None => Poll::Pending,
        });
        self.waiters.run(pin!(locked)).await
    }

    /// Acquires a resource and then the lock. The resource is released during each wait for the
    /// lock, because this future may not be polled again.
    pub(super) async fn write_async<F: Future>(
        &self,
        acquire: impl Fn() -> F,
    ) -> Result<(F::Output, WriteGuard<'_, T>)> {
        // The first wait for the resource is outside the wait list, where it holds up no reader.
        let resource = acquire().await;
        if let Some(guard) = self.try_first(|| self.lock.try_write()) {
            return Ok((resource, guard));
        }
        drop(resource);
        let mut acquiring = Box::pin(acquire());
        let locked = poll_fn(|context| {
            let resource = ready!(acquiring.as_mut().poll(context));
            acquiring.set(acquire());
            match self.lock.try_write() {
                Some(guard) => Poll::Ready(Ok((resource, self.guard(guard)))),
                None => Poll::Pending,
            }
        });
        self.waiters.run(pin!(locked)).await
    }

    /// Tries the lock, unless others wait for it.
    fn try_first<G>(&self, try_lock: impl Fn() -> Option<G>) -> Option<Guard<'_, G>> {
        if self.waiters.has_waiters() {
            return None;
        }
        retry(RETRY_TIME, try_lock).map(|guard| self.guard(guard))
    }

    fn guard<G>(&self, guard: G) -> Guard<'_, G> {
        Guard { guard, _wake: WakeOnDrop(&self.waiters) }
    }

    /// Runs the user's code, for a caller that holds this lock.
    pub(super) fn enter<R>(&self, code: impl FnOnce() -> R) -> R {
        struct Leave;

        impl Drop for Leave {
            fn drop(&mut self) {
                ENTERED.with_borrow_mut(Vec::pop);
            }
        }

        // A thread that is exiting has no list any more.
        let entered = ENTERED.try_with(|it| it.borrow_mut().push(self.address()));
        let _leave = entered.map(|()| Leave);
        code()
    }

    /// Fails inside [`enter`](Self::enter), where a wait for the lock would never end.
    pub(super) fn require_outside(&self) -> Result<()> {
        if ENTERED.try_with(|it| it.borrow().contains(&self.address())) == Ok(true) {
            return Err(MachineError::Reentrant.into());
        }
        Ok(())
    }

    fn address(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }
}

/// The fields are dropped in this order, so the woken future finds the lock free.
pub(super) struct Guard<'a, G> {
    guard: G,
    _wake: WakeOnDrop<'a>,
}

struct WakeOnDrop<'a>(&'a Fifo);

impl Drop for WakeOnDrop<'_> {
    fn drop(&mut self) {
        self.0.wake_first();
    }
}

impl<G: Deref> Deref for Guard<'_, G> {
    type Target = G::Target;

    fn deref(&self) -> &G::Target {
        &self.guard
    }
}

impl<G: DerefMut> DerefMut for Guard<'_, G> {
    fn deref_mut(&mut self) -> &mut G::Target {
        &mut self.guard
    }
}

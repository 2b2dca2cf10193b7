//! Runs futures in the order of their first polls.
//!
//! A future cannot tell which task polls it, so one order serves all tasks. A future joins the wait
//! list only if it has to wait, or if another one is waiting.
//!
//! A future that is neither polled nor dropped must not stop all others. So while one waits behind
//! another, a thread wakes the first now and then, and marks it as *stalled* if no poll follows.
//! Its task may just be slow, and may own later futures too. A future therefore yields before it
//! overtakes a stalled one: if both belong to one task, that task polls the earlier one meanwhile,
//! which clears the mark. The order never depends on timing.
//!
//! Threading: any thread. Wakers are cloned, woken and dropped outside the list's lock.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use crate::Result;
use crate::sync::atomic::{AtomicBool, Ordering, fence};
use crate::sync::thread::{self, ThreadId};
use crate::sync::{Mutex, Process, now, park_timeout};
use crate::wakers::run_callback;

/// The time between two checks for stalled futures.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// How long a new future holds back while another thread empties the list.
const DRAIN_TIME: Duration = Duration::from_micros(20);

/// One yield is not enough, because `join!` may poll its branches in another order each time.
const YIELDS_TO_OVERTAKE: u8 = 2;

pub(super) struct Fifo {
    has_waiters: AtomicBool,
    list: Arc<Mutex<WaitList>>,
    has_threads: bool,
    process: Process,
}

#[derive(Default)]
struct WaitList {
    waiters: BTreeMap<u64, Waiter>,
    /// These have been woken, so they need no waker.
    stalled: BTreeSet<u64>,
    last_id: u64,
    is_watched: bool,
    /// The thread on which a future has last left, if others were still waiting.
    drainer: Option<ThreadId>,
}

struct Waiter {
    waker: Arc<Waker>,
    /// A check has woken it since its last poll.
    is_checked: bool,
    yields: u8,
}

impl Fifo {
    pub(super) fn new(has_threads: bool) -> Fifo {
        Fifo {
            has_waiters: AtomicBool::new(false),
            list: Arc::default(),
            has_threads,
            process: Process::current(),
        }
    }

    pub(super) fn has_waiters(&self) -> bool {
        self.has_waiters.load(Ordering::Acquire)
    }

    /// Starts `work` once all earlier work has ended.
    pub(super) fn run<T>(
        &self,
        mut work: Pin<&mut impl Future<Output = Result<T>>>,
    ) -> impl Future<Output = Result<T>> {
        let mut place = Place { fifo: self, id: None };
        let mut has_started = false;
        poll_fn(move |context| {
            self.process.require_own(Path::new(""))?;
            if place.id.is_some() || self.has_waiters() && !self.drains_soon() {
                has_started |= place.register(context.waker());
                return if has_started { work.as_mut().poll(context) } else { Poll::Pending };
            }
            has_started = true;
            let polled = work.as_mut().poll(context);
            if polled.is_pending() {
                place.register(context.waker());
                // It may have missed a `wake_first`.
                context.waker().wake_by_ref();
            }
            polled
        })
    }

    /// Slows down arrivals while the list moves. Under full load they would otherwise refill it as
    /// fast as it drains, long after the wait that began it.
    fn drains_soon(&self) -> bool {
        let drainer = self.list.lock().drainer;
        let emptied = || if self.has_waiters() { None } else { Some(()) };
        drainer.is_some_and(|it| it != thread::current().id())
            && retry(DRAIN_TIME, emptied).is_some()
    }

    /// Has the first work polled again.
    pub(super) fn wake_first(&self) {
        // With the fence in `register`: either this sees the waiter, or the waiter's next poll sees
        // what the caller has changed.
        fence(Ordering::SeqCst);
        if self.has_waiters() {
            let first = self.list.lock().waiters.values().next().map(|it| Arc::clone(&it.waker));
            wake(first);
        }
    }
}

/// A future's place in the wait list, which it leaves when dropped.
struct Place<'a> {
    fifo: &'a Fifo,
    id: Option<u64>,
}

impl Place<'_> {
    /// Records a poll, and returns whether the work may start.
    fn register(&mut self, waker: &Waker) -> bool {
        let mut waiter = Waiter { waker: Arc::new(waker.clone()), is_checked: false, yields: 0 };
        let mut list = self.fifo.list.lock();
        let id = *self.id.get_or_insert_with(|| {
            list.last_id += 1;
            list.last_id
        });
        list.stalled.remove(&id);
        let before = list.waiters.remove(&id);
        let is_first = list.waiters.range(..id).next().is_none();
        let mut must_yield = false;
        if is_first && list.stalled.range(..id).next().is_some() {
            let yields = before.as_ref().map_or(0, |before| before.yields);
            must_yield = yields < YIELDS_TO_OVERTAKE;
            waiter.yields = if must_yield { yields + 1 } else { yields };
        }
        list.waiters.insert(id, waiter);
        self.fifo.has_waiters.store(true, Ordering::Release);
        if list.waiters.len() > 1 && !list.is_watched && self.fifo.has_threads {
            let watched = Arc::clone(&self.fifo.list);
            let thread = thread::Builder::new().name("ringwal-order".to_owned());
            // After a failure, the next poll tries again.
            list.is_watched = thread.spawn(move || watch(&watched)).is_ok();
        }
        drop(list);
        fence(Ordering::SeqCst);
        if must_yield {
            waker.wake_by_ref();
        }
        is_first && !must_yield
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let Some(id) = self.id else { return };
        // In a forked child, the lock may be held forever.
        if self.fifo.process.is_forked() {
            return;
        }
        let mut list = self.fifo.list.lock();
        let _waiter = list.waiters.remove(&id);
        list.stalled.remove(&id);
        list.drainer = if list.waiters.is_empty() { None } else { Some(thread::current().id()) };
        let is_empty = list.waiters.is_empty() && list.stalled.is_empty();
        self.fifo.has_waiters.store(!is_empty, Ordering::Release);
        drop(list);
        self.fifo.wake_first();
    }
}

/// The thread that finds stalled futures. It ends once no future waits behind another.
fn watch(list: &Mutex<WaitList>) {
    loop {
        park_timeout(CHECK_INTERVAL);
        let mut list = list.lock();
        if list.waiters.len() < 2 {
            list.is_watched = false;
            return;
        }
        let stalled: Vec<_> = list.waiters.extract_if(.., |_, it| it.is_checked).collect();
        list.stalled.extend(stalled.iter().map(|(id, _)| id));
        // A stalled task often has many futures, so all of them are checked at once.
        let count = if stalled.is_empty() { 1 } else { usize::MAX };
        let mut wakers = Vec::new();
        for waiter in list.waiters.values_mut().take(count) {
            waiter.is_checked = true;
            if !stalled.is_empty() {
                waiter.yields = 0;
            }
            wakers.push(Arc::clone(&waiter.waker));
        }
        drop(list);
        wake(wakers);
        run_callback(|| drop(stalled));
    }
}

fn wake(wakers: impl IntoIterator<Item = Arc<Waker>>) {
    for waker in wakers {
        run_callback(move || waker.wake_by_ref());
    }
}

/// Repeats `attempt` for at most `time`, and lets other threads run in between.
pub(super) fn retry<T>(time: Duration, attempt: impl Fn() -> Option<T>) -> Option<T> {
    let mut start = None;
    loop {
        if let Some(outcome) = attempt() {
            return Some(outcome);
        }
        // The first attempt nearly always succeeds, so the clock is read only after it.
        let start = *start.get_or_insert_with(now);
        // In a model, the holder would always leave in time, and no wait list would be tested.
        if now().duration_since(start) >= time || cfg!(ringwal_model) {
            return None;
        }
        thread::yield_now();
    }
}

//! Runs blocking calls for async callers, without the runtime's help.
//!
//! 1. Calls run in order, on at most one thread, however many a hung disk holds up. The thread ends
//!    when no call is left: each call syncs a file, which costs more than starting a thread.
//! 2. A call whose future is dropped before it begins is discarded, with everything that it owns.
//!
//! Threading: any thread. The lock is a leaf, and no call or waker runs under it.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::task::{Poll, Waker};

use crate::error::{Error, Result};
use crate::sync::{Mutex, Process, thread};
use crate::wakers::run_callback;

/// The helper thread of one log or one consumer.
#[derive(Default)]
pub(crate) struct HelperThread(Arc<Mutex<Jobs>>);

#[derive(Default)]
struct Jobs {
    /// The calls that have not begun, by their number.
    waiting: BTreeMap<u64, Job>,
    count: u64,
    has_thread: bool,
}

type Job = Box<dyn FnOnce() + Send>;

/// The result of a call, and the waker of its future.
struct Call<T> {
    outcome: Option<Result<T>>,
    waker: Option<Waker>,
}

/// Discards a call that has not begun: invariant 2.
struct Queued<'a> {
    jobs: &'a Mutex<Jobs>,
    number: u64,
    process: Process,
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        // In a forked child the lock may be held for ever.
        if !self.process.is_forked() {
            let job = self.jobs.lock().waiting.remove(&self.number);
            drop(job);
        }
    }
}

impl HelperThread {
    /// Runs `call` for the log in `dir`. Its argument says whether the future was dropped, and
    /// only then may it return `None`. Everything that it owns is dropped before the future
    /// completes.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        dir: PathBuf,
        call: impl FnOnce(&dyn Fn() -> bool) -> Option<Result<T>> + Send + 'static,
    ) -> Result<T> {
        let shared = Arc::new(Mutex::new(Call { outcome: None, waker: None }));
        let theirs = Arc::clone(&shared);
        let path = dir.clone();
        let job = move || {
            let is_dropped = || Arc::strong_count(&theirs) == 1;
            let outcome = catch_unwind(AssertUnwindSafe(|| call(&is_dropped)));
            let mut call = theirs.lock();
            call.outcome = outcome.unwrap_or_else(|_| {
                let source = io::Error::other("a helper thread panicked; this is a defect");
                Some(Err(Error::io("write to", path, source)))
            });
            let waker = call.waker.take();
            drop(call);
            run_callback(|| waker.into_iter().for_each(Waker::wake));
        };
        let queued = self.enqueue(Box::new(job));
        let queued = queued.map_err(|source| Error::io("start a thread", &dir, source))?;
        poll_fn(|context| {
            queued.process.require_own(&dir)?;
            // Cloning a waker runs user code, so do it before taking the lock.
            let waker = context.waker().clone();
            let mut call = shared.lock();
            match call.outcome.take() {
                Some(outcome) => Poll::Ready(outcome),
                None => {
                    let before = call.waker.replace(waker);
                    drop(call);
                    drop(before);
                    Poll::Pending
                }
            }
        })
        .await
    }

    fn enqueue(&self, job: Job) -> io::Result<Queued<'_>> {
        let mut jobs = self.0.lock();
        if !jobs.has_thread {
            let theirs = Arc::clone(&self.0);
            let work = move || std::iter::from_fn(|| next_job(&theirs)).for_each(|job| job());
            thread::Builder::new().name("ringwal-note".to_owned()).spawn(work)?;
            jobs.has_thread = true;
        }
        jobs.count += 1;
        let number = jobs.count;
        jobs.waiting.insert(number, job);
        Ok(Queued { jobs: &self.0, number, process: Process::current() })
    }

    /// The number of threads, and of the calls that wait for one.
    #[cfg(test)]
    pub(crate) fn load(&self) -> (usize, usize) {
        (Arc::strong_count(&self.0) - 1, self.0.lock().waiting.len())
    }
}

/// Takes the oldest call. If there is none, the thread must end.
fn next_job(jobs: &Mutex<Jobs>) -> Option<Job> {
    let mut jobs = jobs.lock();
    let next = jobs.waiting.pop_first();
    jobs.has_thread = next.is_some();
    next.map(|(_, job)| job)
}

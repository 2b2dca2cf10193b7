//! Keeps the kernel's workers on the disk's CPU, and the ring thread while it commits.
//!
//! The kernel runs each fsync on a worker. Left alone, it wakes that worker, and then the ring
//! thread, on another, idle CPU, so each batch pays for two interrupts between CPUs. The workers'
//! mask saves one of them, and [holding](hold) the ring thread on the same CPU saves the other.
//!
//! 1. A hold begins with a wait for a commit. It ends before user code runs, which so never sees
//!    the changed mask, and at the next *check*. Checking for every commit would take a quarter of
//!    the thread's time, and lose more than the placement gains.
//! 2. A thread is freed with the mask of all CPUs. The kernel would intersect every later cpuset
//!    with a restored mask, so the thread could never gain a CPU. That erases the mask of a
//!    `taskset`, so a thread that has one is never placed, and the check restores a new one.
//! 3. While other threads need the disk's CPU, both are free; see [`credit`].
//! 4. A change of the masks from outside, or a seccomp filter, ends the placement for good.

mod credit;
#[cfg(test)]
mod tests;
mod workers;

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::thread;
use std::time::{Duration, Instant};

use crate::sys::cpus::{self, Mask, THIS_THREAD};
use crate::sys::hold;
use credit::Credit;
use workers::{Mover, Order};

/// `taskset --all-tasks` changes the main thread first, and needs time to reach the others.
const TASKSET_TAKES: Duration = Duration::from_millis(2);

/// The time from the first wait for a commit to the check.
const PERIOD: Duration = Duration::from_millis(4);

pub(super) struct Placement {
    cpu: usize,
    period: Option<Period>,
    /// The masks at the open, of the log's threads and of the main thread.
    own: Mask,
    main: Mask,
    schedstat: File,
    credit: Credit,
    mover: Mover,
    /// The mover stays after the end, because it may have yet to free the workers.
    has_ended: bool,
}

/// The placement must end.
struct Ended;

impl From<io::Error> for Ended {
    fn from(_: io::Error) -> Ended {
        Ended
    }
}

/// The time in which the thread may be held, up to the next check.
struct Period {
    ends_at: Instant,
    delayed_before: Duration,
    /// The sum of its waits for commits.
    waited: Duration,
}

impl Placement {
    /// Moves the workers of the calling thread to `cpu`.
    pub(super) fn new(cpu: usize) -> io::Result<Placement> {
        Ok(Placement {
            cpu,
            period: None,
            own: Mask::of_this_thread()?,
            main: Mask::of_main_thread()?,
            schedstat: File::open("/proc/thread-self/schedstat")?,
            credit: Credit::default(),
            mover: Mover::start(Mask::only(cpu))?,
            has_ended: false,
        })
    }

    /// Calls `wait`, which blocks until a commit completes, on the disk's CPU if that pays.
    pub(super) fn around<T>(&mut self, wait: impl FnOnce() -> T) -> T {
        let since = Instant::now();
        if self.period.is_none() && !self.has_ended && self.begin_period(since).is_err() {
            self.end();
        }
        let Some(period) = &mut self.period else { return wait() };
        hold::begin(self.cpu, &self.own);
        let result = wait();
        period.waited += since.elapsed();
        result
    }

    /// Makes the check if it is due. Returns the time until the next, which an idle thread must not
    /// sleep through: it would stay held, or without the mask of a `taskset`.
    pub(super) fn check(&mut self, now: Instant) -> Option<Duration> {
        if let Some(period) = self.period.take_if(|period| period.ends_at <= now)
            && self.end_period(&period, now).is_err()
        {
            self.end();
        }
        self.period.as_ref().map(|period| period.ends_at - now)
    }

    fn begin_period(&mut self, now: Instant) -> Result<(), Ended> {
        let resumes = self.credit.resumes(now);
        if self.credit.is_paused() {
            return Ok(());
        }
        if Mask::of_main_thread()? != self.main {
            return Err(Ended);
        }
        if resumes {
            self.mover.order(Order::Pin(Mask::only(self.cpu)));
        }
        let delayed_before = self.delayed()?;
        self.period =
            Some(Period { ends_at: now + PERIOD, delayed_before, waited: Duration::ZERO });
        Ok(())
    }

    fn end_period(&mut self, period: &Period, now: Instant) -> Result<(), Ended> {
        hold::release();
        if cpus::is_filtered() {
            return Err(Ended);
        }
        // A release may have erased a `taskset` to the disk's CPU, or one between its two calls.
        if Mask::of_main_thread()? != self.main {
            #[allow(clippy::disallowed_methods, reason = "a taskset reports no end")]
            thread::sleep(TASKSET_TAKES);
        }
        let wanted = Mask::of(self.mover.id)?;
        if wanted != self.own {
            cpus::free(THIS_THREAD, wanted)?;
            return Err(Ended);
        }
        if hold::is_disturbed() {
            return Err(Ended);
        }
        let delayed = self.delayed()?.saturating_sub(period.delayed_before);
        self.credit.count(period.waited, delayed, now);
        if self.credit.is_paused() {
            self.mover.order(Order::Free);
        }
        Ok(())
    }

    fn end(&mut self) {
        self.has_ended = true;
        self.mover.order(Order::Free);
    }

    /// The time that this thread has spent in run queues.
    fn delayed(&self) -> io::Result<Duration> {
        let mut text = [0; 64];
        let len = self.schedstat.read_at(&mut text, 0)?;
        let nanos = str::from_utf8(&text[..len]).ok().and_then(|it| it.split(' ').nth(1));
        let nanos = nanos.and_then(|it| it.parse().ok()).ok_or(io::ErrorKind::InvalidData)?;
        Ok(Duration::from_nanos(nanos))
    }
}

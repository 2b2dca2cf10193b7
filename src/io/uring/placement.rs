//! Keeps the kernel's workers on the disk's CPU, and the ring thread while it waits for a commit.
//!
//! The kernel runs each fsync on a worker. Left alone, it wakes that worker, and then the ring
//! thread, on another, idle CPU, so each batch pays for two interrupts between CPUs. The workers'
//! mask saves one of them, and *holding* the ring thread on the same CPU saves the other.
//!
//! 1. Only `io_uring_enter` runs during a hold, so user code never sees the changed mask.
//! 2. A thread is freed with the mask of all CPUs. The kernel would intersect every later cpuset
//!    with a restored mask, so the thread could never gain a CPU. That erases the mask of a
//!    `taskset`, so a thread that has one is never placed.
//! 3. While other threads need the disk's CPU, both are free; see [`credit`]. While the ring thread
//!    wakes there by itself, it is not held.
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
use credit::Credit;
use workers::{Mover, Order, free};

/// `taskset --all-tasks` changes the main thread first, and needs time to reach the others.
const TASKSET_TAKES: Duration = Duration::from_millis(2);

/// The holds after which the thread tries a wait without one. A hold makes a commit about 15%
/// slower if the thread would wake on the disk's CPU anyway, as it does while all others are busy.
const HOLDS: u32 = 64;

pub(super) struct Placement {
    disk: Mask,
    holds_left: u32,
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

/// A wait on the disk's CPU that has begun.
struct Hold {
    since: Instant,
    delayed_before: Duration,
}

impl Placement {
    /// Moves the workers of the calling thread to `cpu`.
    pub(super) fn new(cpu: usize) -> io::Result<Placement> {
        Ok(Placement {
            disk: Mask::only(cpu),
            holds_left: HOLDS,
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
        if self.has_ended {
            return wait();
        }
        let hold = self.begin();
        let result = wait();
        if hold.and_then(|hold| self.end(hold)).is_err() {
            self.has_ended = true;
            self.mover.order(Order::Free);
        }
        result
    }

    /// Precedes a wait for a commit. Returns `None` if the thread is not held.
    fn begin(&mut self) -> Result<Option<Hold>, Ended> {
        let since = Instant::now();
        let resumes = self.credit.resumes(since);
        if self.credit.is_paused() {
            return Ok(None);
        }
        if cpus::is_filtered()
            || Mask::of_this_thread()? != self.own
            || Mask::of_main_thread()? != self.main
        {
            return Err(Ended);
        }
        if resumes {
            self.mover.order(Order::Pin(self.disk));
        }
        if self.holds_left == 0 {
            return Ok(None);
        }
        self.holds_left -= 1;
        let delayed_before = self.delayed()?;
        self.disk.apply()?;
        Ok(Some(Hold { since, delayed_before }))
    }

    /// Follows the wait.
    fn end(&mut self, hold: Option<Hold>) -> Result<(), Ended> {
        let Some(hold) = hold else {
            if !self.credit.is_paused() && Mask::only(cpus::current()?) != self.disk {
                self.holds_left = HOLDS;
            }
            return Ok(());
        };
        // A thread that stays on the disk's CPU is better than a process that is killed.
        if cpus::is_filtered() {
            return Err(Ended);
        }
        let changed = Mask::of_this_thread()?;
        if changed != self.disk {
            // A cpuset that loses the disk's CPU only hides the mask of the hold. That would
            // confine the thread, and so the callbacks, once the CPU is back.
            free(THIS_THREAD, changed)?;
            return Err(Ended);
        }
        Mask::ALL.apply()?;
        // That may have erased a `taskset` to the disk's CPU, or one between the two calls.
        if Mask::of_main_thread()? != self.main {
            #[allow(clippy::disallowed_methods, reason = "a taskset reports no end")]
            thread::sleep(TASKSET_TAKES);
        }
        let wanted = Mask::of(self.mover.id)?;
        if wanted != self.own {
            free(THIS_THREAD, wanted)?;
            return Err(Ended);
        }
        let (delayed, now) = (self.delayed()?.saturating_sub(hold.delayed_before), Instant::now());
        self.credit.count(now - hold.since, delayed, now);
        if self.credit.is_paused() {
            self.mover.order(Order::Free);
        }
        Ok(())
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

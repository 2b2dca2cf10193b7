//! Keeps the ring thread on the disk's CPU while it waits for a commit.
//!
//! The kernel runs each fsync on a worker. Left alone, it wakes that worker, and then the ring
//! thread, on another, idle CPU, so each batch pays for two interrupts between CPUs. The workers'
//! mask saves one of them, and *holding* the ring thread on the same CPU saves the other.
//!
//! 1. Only `io_uring_enter` runs during a hold, so user code never sees the changed mask.
//! 2. A hold ends with the mask of all CPUs. The kernel would intersect every later cpuset with a
//!    restored mask, so the thread could never gain a CPU. That erases the mask of a `taskset`, so
//!    a thread that has one is never held.
//! 3. A change of the masks from outside, or a seccomp filter, ends the placement for good.

#[cfg(test)]
mod tests;
mod trials;

use std::io;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::sys::cpus::{self, Mask};
use trials::Trials;

/// `taskset --all-tasks` changes the main thread first, and needs time to reach the others.
const TASKSET_TAKES: Duration = Duration::from_millis(2);

pub(super) struct Placement {
    disk: Mask,
    /// The masks at the open, of the log's threads and of the main thread.
    own: Mask,
    main: Mask,
    /// `None` if the thread is never held.
    trials: Option<Trials>,
}

/// The placement has ended, so the workers' mask must be unregistered: it outlives both `taskset`
/// and a change of the cpuset.
pub(super) struct Ended;

impl From<io::Error> for Ended {
    fn from(_: io::Error) -> Ended {
        Ended
    }
}

/// A wait for a commit that has begun.
pub(super) struct Waiting {
    since: Instant,
    is_held: bool,
}

impl Placement {
    /// A placement of the calling thread, whose workers are on `cpu`.
    pub(super) fn new(cpu: usize, may_hold: bool) -> io::Result<Placement> {
        Ok(Placement {
            disk: Mask::only(cpu),
            own: Mask::of_this_thread()?,
            main: Mask::of_main_thread()?,
            trials: may_hold.then(Trials::default),
        })
    }

    /// Precedes a wait for a commit.
    pub(super) fn begin(&mut self) -> Result<Waiting, Ended> {
        let since = Instant::now();
        if cpus::is_filtered()
            || Mask::of_this_thread()? != self.own
            || Mask::of_main_thread()? != self.main
        {
            return Err(Ended);
        }
        let is_held = self.trials.as_ref().is_some_and(Trials::holds);
        if is_held {
            self.disk.apply()?;
        }
        Ok(Waiting { since, is_held })
    }

    /// Follows the wait. `sibling` is another thread of the log, which is never held.
    pub(super) fn end(&mut self, waiting: Waiting, sibling: &JoinHandle<()>) -> Result<(), Ended> {
        if waiting.is_held {
            // A thread that stays on the disk's CPU is better than a process that is killed.
            if cpus::is_filtered() || Mask::of_this_thread()? != self.disk {
                return Err(Ended);
            }
            Mask::ALL.apply()?;
            // That may have erased a `taskset` to the disk's CPU, or one between the two calls.
            if Mask::of_main_thread()? != self.main {
                #[allow(clippy::disallowed_methods, reason = "a taskset reports no end")]
                thread::sleep(TASKSET_TAKES);
            }
            let wanted = Mask::of_thread(sibling)?;
            if wanted != self.own {
                if Mask::of_this_thread()? != wanted {
                    wanted.apply()?;
                }
                return Err(Ended);
            }
        }
        if let Some(trials) = &mut self.trials {
            trials.waited(waiting.since.elapsed());
        }
        Ok(())
    }

    /// Counts a finished commit.
    pub(super) fn committed(&mut self) {
        if let Some(trials) = &mut self.trials {
            trials.committed();
        }
    }
}

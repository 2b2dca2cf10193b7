//! [`Signal`] wakes the thread of a ring.
//!
//! The thread announces that it is about to block, and only then does a waker make a system call. A
//! wake-up that arrives earlier is remembered, and cancels the next sleep.
//!
//! Threading: one thread sleeps; any thread wakes.

use std::fs::File;
use std::io::Write;
use std::thread::{self, Thread};
use std::time::Duration;

use crate::io::Wake;
use crate::sync::atomic::{AtomicU32, Ordering};

const AWAKE: u32 = 0;
const ASLEEP: u32 = 1;
const WOKEN: u32 = 2;
const PARKED: u32 = 3;

/// Whether the queue's thread sleeps: `AWAKE`, `ASLEEP` in the ring, `PARKED`, or `WOKEN`.
#[derive(Debug, Default)]
struct Sleep(AtomicU32);

impl Sleep {
    fn fall_asleep(&self, how: u32) -> bool {
        let asleep = self.0.compare_exchange(AWAKE, how, Ordering::AcqRel, Ordering::Acquire);
        if asleep.is_err() {
            // A wake-up arrived first: consume it, and stay awake to do the work.
            self.0.swap(AWAKE, Ordering::AcqRel);
        }
        asleep.is_ok()
    }

    fn wake_up(&self) -> bool {
        self.0.swap(AWAKE, Ordering::AcqRel) == WOKEN
    }

    /// Returns the previous state.
    fn wake(&self) -> u32 {
        self.0.swap(WOKEN, Ordering::AcqRel)
    }
}

/// The state of the queue's thread, and the eventfd that wakes it.
pub(super) struct Signal {
    sleep: Sleep,
    event: File,
    thread: Thread,
}

impl Signal {
    pub(super) fn new(event: File) -> Signal {
        Signal { sleep: Sleep::default(), event, thread: thread::current() }
    }

    /// The eventfd, on which a read is pending while the thread blocks in the ring.
    pub(super) fn event(&self) -> &File {
        &self.event
    }

    /// Announces that the thread will block in the ring. Returns false instead if a wake-up is
    /// pending.
    pub(super) fn fall_asleep(&self) -> bool {
        self.sleep.fall_asleep(ASLEEP)
    }

    /// Sleeps outside the ring for at most `timeout`; returns true if it was woken.
    pub(super) fn park(&self, timeout: Option<Duration>) -> bool {
        if !self.sleep.fall_asleep(PARKED) {
            return true;
        }
        timeout.map_or_else(thread::park, thread::park_timeout);
        self.sleep.wake_up()
    }

    /// Marks the thread as awake; returns true if a wake-up arrived.
    pub(super) fn wake_up(&self) -> bool {
        self.sleep.wake_up()
    }

    /// Completes the pending eventfd read.
    pub(super) fn write_event(&self) {
        // Any nonzero value works, so byte order does not matter. The counter cannot overflow: it
        // is written once per sleep, and the read resets it.
        let _written = (&self.event).write(&1u64.to_le_bytes());
    }
}

impl Wake for Signal {
    fn wake(&self) {
        // Set the state first, so that a thread that is about to block sees it.
        match self.sleep.wake() {
            ASLEEP => self.write_event(),
            PARKED => self.thread.unpark(),
            _ => {}
        }
    }
}

#[cfg(ringwal_loom)]
#[cfg(test)]
mod tests {
    use super::*;
    use crate::sync::{Condvar, Mutex, thread};
    use std::sync::Arc;

    /// A ring whose only request is the eventfd read.
    #[derive(Default)]
    struct ModelRing {
        sleep: Sleep,
        event: Mutex<bool>,
        written: Condvar,
        work: Mutex<u32>,
    }

    impl ModelRing {
        fn give_work(&self) {
            *self.work.lock() += 1;
            if self.sleep.wake() == ASLEEP {
                *self.event.lock() = true;
                self.written.notify_one();
            }
        }

        fn wait(&self) {
            if !self.sleep.fall_asleep(ASLEEP) {
                return;
            }
            let mut event = self.event.lock();
            while !std::mem::take(&mut *event) {
                event = self.written.wait(event);
            }
            drop(event);
            self.sleep.wake_up();
        }
    }

    #[test]
    fn model_check_new_work_never_finds_the_thread_asleep_for_good() {
        crate::engine::tests::model_check::all_schedules(3, || {
            let ring = Arc::new(ModelRing::default());
            let givers = [(); 2].map(|()| {
                let ring = Arc::clone(&ring);
                thread::spawn(move || ring.give_work())
            });
            let mut done = 0;
            while done < 2 {
                ring.wait();
                done += std::mem::take(&mut *ring.work.lock());
            }
            for giver in givers {
                giver.join().unwrap();
            }
            assert_eq!(*ring.work.lock(), 0);
        });
    }
}

//! A counter on which threads sleep until it increases.

#[cfg(any(not(target_os = "linux"), ringwal_loom, ringwal_shuttle))]
pub(crate) use portable::Futex;
#[cfg(all(target_os = "linux", not(any(ringwal_loom, ringwal_shuttle))))]
pub(crate) use system::Futex;

#[cfg(all(target_os = "linux", not(any(ringwal_loom, ringwal_shuttle))))]
mod system {
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::time::Duration;

    use crate::sys::{futex_wait, futex_wake};

    /// A monotonic counter on which threads can sleep.
    #[derive(Debug, Default)]
    pub(crate) struct Futex(AtomicU32);

    impl Futex {
        pub(crate) fn get(&self) -> u32 {
            self.0.load(Ordering::SeqCst)
        }

        /// Increases the counter and returns its previous value.
        pub(crate) fn raise(&self, to: u32) -> u32 {
            self.0.fetch_max(to, Ordering::SeqCst)
        }

        /// Sleeps while the counter equals `seen`. May wake spuriously.
        pub(crate) fn sleep(&self, seen: u32, timeout: Option<Duration>) {
            futex_wait(&self.0, seen, timeout);
        }

        /// Wakes one sleeping thread.
        pub(crate) fn wake_one(&self) {
            futex_wake(&self.0, 1);
        }

        pub(crate) fn wake_all(&self) {
            futex_wake(&self.0, u32::MAX);
        }
    }
}

#[cfg(any(not(target_os = "linux"), ringwal_loom, ringwal_shuttle))]
mod portable {
    use std::time::Duration;

    use crate::sync::atomic::{AtomicU32, Ordering};
    use crate::sync::{Condvar, Mutex};

    /// A portable futex, built from a mutex and a condition variable.
    #[derive(Debug, Default)]
    pub(crate) struct Futex {
        number: AtomicU32,
        lock: Mutex<()>,
        cond: Condvar,
    }

    impl Futex {
        pub(crate) fn get(&self) -> u32 {
            fence();
            self.number.load(Ordering::SeqCst)
        }

        /// Increases the counter and returns its previous value.
        pub(crate) fn raise(&self, to: u32) -> u32 {
            let before = self.number.fetch_max(to, Ordering::SeqCst);
            fence();
            before
        }

        /// Sleeps while the counter equals `seen`. May wake spuriously.
        pub(crate) fn sleep(&self, seen: u32, timeout: Option<Duration>) {
            // Compare under the lock. The waking thread increases the counter before it takes the
            // lock, so its notification cannot fall between the comparison and the wait.
            let lock = self.lock.lock();
            if self.get() != seen {
                return;
            }
            match timeout {
                #[cfg(not(any(ringwal_loom, ringwal_shuttle)))]
                Some(timeout) => drop(self.cond.wait_timeout(lock, timeout)),
                #[cfg(any(ringwal_loom, ringwal_shuttle))]
                Some(timeout) => {
                    drop(lock);
                    crate::sync::doze(timeout);
                }
                None => drop(self.cond.wait(lock)),
            }
        }

        /// Wakes one sleeping thread.
        pub(crate) fn wake_one(&self) {
            // A thread that saw the old value is waiting once this lock is acquired.
            drop(self.lock.lock());
            self.cond.notify_one();
        }

        pub(crate) fn wake_all(&self) {
            drop(self.lock.lock());
            self.cond.notify_all();
        }
    }

    /// Loom weakens sequentially consistent accesses to acquire and release; a fence makes up for
    /// it.
    fn fence() {
        #[cfg(ringwal_loom)]
        crate::sync::atomic::fence(Ordering::SeqCst);
    }
}

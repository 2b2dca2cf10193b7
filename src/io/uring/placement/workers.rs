//! Moves the kernel's workers of the ring thread, from a thread of its own.
//!
//! `IORING_REGISTER_IOWQ_AFF` places only future workers, and a busy ring keeps its worker for
//! ever. So that call could not free a worker from a CPU that has become busy. Since Linux 6.3, a
//! worker's mask can be set like that of any thread.
//!
//! Only their names identify the workers, and reading those of 4,000 threads takes 60 ms. No commit
//! may wait for that, so the ring thread only sends an order.

use std::fs;
use std::io::{self, ErrorKind};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded, unbounded};
use nix::unistd::{Pid, gettid};

use crate::sys::cpus::{self, Mask};

/// The time until a failed move is tried again. A lack of descriptors, for example, passes.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Where the workers are to run.
#[derive(Clone, Copy, Debug)]
pub(super) enum Order {
    Pin(Mask),
    /// On the CPUs of the mover, which is never pinned.
    Free,
}

/// The thread that moves the workers. Dropping it waits for its end.
pub(super) struct Mover {
    /// Dropped first, which ends the thread.
    orders: Option<Sender<Order>>,
    thread: Option<JoinHandle<()>>,
    pub(super) id: Pid,
}

impl Mover {
    /// Starts a mover for the workers of the calling thread, and pins them. Fails if it has none,
    /// because a worker that cannot be found could not be freed.
    pub(super) fn start(mask: Mask) -> io::Result<Mover> {
        let mut workers = Workers::of_this_thread();
        workers.search(|| false)?;
        if workers.known.is_empty() {
            return Err(io::Error::other("none was found"));
        }
        let known = workers.known.clone();
        let (orders, received) = unbounded();
        let (started, id) = bounded(1);
        let thread = thread::Builder::new().name("ringwal-mover".to_owned()).spawn(move || {
            if started.send(gettid()).is_ok() {
                obey(&received, |order| workers.move_all(order, || !received.is_empty()));
            }
        })?;
        let id = id.recv().expect("the thread sends its id first");
        let mover = Mover { orders: Some(orders), thread: Some(thread), id };
        known.into_iter().try_for_each(|worker| mask.apply_to(worker))?;
        Ok(mover)
    }

    /// Returns at once. The order cuts short the search for an earlier one.
    pub(super) fn order(&self, order: Order) {
        // The thread has ended if it has found a seccomp filter.
        if let Some(orders) = &self.orders {
            let _ended = orders.send(order);
        }
    }
}

impl Drop for Mover {
    fn drop(&mut self) {
        self.orders = None;
        let _panicked = self.thread.take().map(JoinHandle::join);
    }
}

/// Carries out each order, and repeats one that fails until the next arrives.
pub(super) fn obey(orders: &Receiver<Order>, mut carry_out: impl FnMut(Order) -> io::Result<()>) {
    let mut failed = None;
    loop {
        let next = match failed {
            Some(_) => orders.recv_timeout(RETRY_AFTER),
            None => orders.recv().map_err(RecvTimeoutError::from),
        };
        let order = match (next, failed) {
            (Ok(order), _) | (Err(RecvTimeoutError::Timeout), Some(order)) => order,
            _ => return,
        };
        if cpus::is_filtered() {
            return;
        }
        // A right that the process has given up does not come back.
        let may_pass = carry_out(order).is_err_and(|it| it.kind() != ErrorKind::PermissionDenied);
        failed = may_pass.then_some(order);
    }
}

/// The workers of one thread.
pub(super) struct Workers {
    /// It has that thread's id in the first PID namespace, so no worker is found in another.
    name: String,
    pub(super) known: Vec<Pid>,
}

impl Workers {
    pub(super) fn of_this_thread() -> Workers {
        Workers { name: format!("iou-wrk-{}\n", gettid()), known: Vec::new() }
    }

    /// The known workers come first, because commits suffer until those have moved. There can be
    /// others, because one that the ring thread starts during a hold inherits its mask.
    fn move_all(&mut self, order: Order, is_outdated: impl Fn() -> bool) -> io::Result<()> {
        self.move_known(order)?;
        self.search(is_outdated)?;
        self.move_known(order)
    }

    fn move_known(&self, order: Order) -> io::Result<()> {
        for &worker in &self.known {
            // An idle worker can end at any time, and another thread can get its id.
            if !self.is_worker(worker)? {
                continue;
            }
            let moved = match order {
                Order::Pin(mask) => mask.apply_to(worker),
                Order::Free => Mask::of_this_thread().and_then(|own| cpus::free(worker, own)),
            };
            match moved {
                Err(error) if !has_ended(&error) => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Finds the workers that exist, unless it `is_outdated` first.
    pub(super) fn search(&mut self, is_outdated: impl Fn() -> bool) -> io::Result<()> {
        let mut found = Vec::new();
        for task in fs::read_dir("/proc/self/task")? {
            if is_outdated() {
                return Ok(());
            }
            let id = task?.file_name().to_str().and_then(|id| id.parse().ok());
            if let Some(thread) = id.map(Pid::from_raw)
                && self.is_worker(thread)?
            {
                found.push(thread);
            }
        }
        self.known = found;
        Ok(())
    }

    fn is_worker(&self, thread: Pid) -> io::Result<bool> {
        match fs::read(format!("/proc/self/task/{thread}/comm")) {
            Ok(name) => Ok(name == self.name.as_bytes()),
            Err(error) if has_ended(&error) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

fn has_ended(error: &io::Error) -> bool {
    error.kind() == ErrorKind::NotFound || error.raw_os_error() == Some(libc::ESRCH)
}

//! A failure outside the committer, at every step of the writes and syncs that are pending.
//!
//! Every simulated log checks for itself that it leaves no waiter behind (`engine/stepped.rs`).
//! This test looks from the outside, at tickets, futures and callbacks.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use ringwal::Durability::{Synced, Written};
use ringwal::{Commit, Error, Log, Result, Seq, SimDisk, SimFault, TailFrom};
use support::rng::Rng;

#[derive(Default)]
struct Count(AtomicUsize);

impl Wake for Count {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, SeqCst);
    }
}

/// A future that is polled only after a wake-up.
struct Task<'a> {
    future: Pin<Box<dyn Future<Output = ()> + 'a>>,
    wakes: Arc<Count>,
}

#[derive(Default)]
struct Waiters<'a> {
    tickets: Vec<Commit>,
    callbacks: Arc<Count>,
    tasks: Vec<Task<'a>>,
}

impl<'a> Waiters<'a> {
    fn of(log: &'a Log, rng: &mut Rng) -> Waiters<'a> {
        let mut waiters = Waiters::default();
        for _ in 0..rng.between(2, 8) {
            let level = rng.pick(&[Synced, Written]);
            let record = vec![7; rng.pick(&[10, 10, 3000])];
            if let Ok(ticket) = log.at(level).try_submit(&record) {
                let callbacks = Arc::clone(&waiters.callbacks);
                ticket.on_done(|_| callbacks.wake());
                waiters.tickets.push(ticket);
            }
            waiters.spawn(log.at(level).append_async(record));
        }
        waiters.spawn(log.reserve(4000));
        waiters.spawn(log.wait_durable_async(Seq::new(1000)));
        let mut tail = log.tail(TailFrom::END).unwrap();
        waiters.spawn(async move { while let Ok(Some(_)) = tail.next_async().await {} });
        waiters
    }

    fn spawn(&mut self, future: impl Future + 'a) {
        let wakes = Arc::new(Count(1.into()));
        self.tasks.push(Task { future: Box::pin(async { drop(future.await) }), wakes });
        self.poll_woken();
    }

    fn poll_woken(&mut self) {
        support::repeat_while(|| {
            let Some(at) = self.tasks.iter().position(|it| it.wakes.0.swap(0, SeqCst) > 0) else {
                return false;
            };
            let waker = Waker::from(Arc::clone(&self.tasks[at].wakes));
            if self.tasks[at].future.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
                self.tasks.remove(at);
            }
            true
        });
    }

    fn assert_answered(&mut self) {
        self.poll_woken();
        assert_eq!(self.tasks.len(), 0, "futures are pending");
        assert_eq!(self.callbacks.0.load(SeqCst), self.tickets.len(), "callbacks are pending");
        for ticket in &self.tickets {
            assert!(!matches!(ticket.wait_timeout(Duration::ZERO), Ok(None)), "{ticket:?}");
        }
    }
}

/// The calls that change files on their own thread.
const CALLS: [fn(&Log) -> Result<()>; 3] = [
    |log| log.save_vote("vote"),
    |log| log.checkpoint(Seq::FIRST, ""),
    |log| log.truncate_before(Seq::new(2)).map(drop),
];

/// How far a run has come.
enum Reached {
    Fault,
    /// The call needs fewer I/O calls.
    EndOfCall,
    /// The log needs fewer steps.
    Idle,
}

/// Runs the log for `steps`, and then fails the I/O call `at` of a call.
fn run(seed: u64, steps: u64, at: u64) -> Reached {
    let (mut rng, disk) = (Rng::new(seed), SimDisk::new(seed));
    let log = Log::builder("sim")
        .durability(rng.pick(&[Written, Written, Synced]))
        .segment_bytes(rng.pick(&[8192, 65_536]))
        .recycle_segments(rng.pick(&[0, 1]))
        .batch_records(rng.pick(&[1, 100]))
        .batch_bytes(4096)
        .queue_bytes(rng.pick(&[8192, 1 << 20]))
        .disk(disk.holding_polls())
        .open()
        .unwrap();
    log.append("sealed").and_then(|_| log.rotate()).unwrap();
    log.at(Synced).append("active").unwrap();
    let mut waiters = Waiters::of(&log, &mut rng);
    for _ in 0..steps {
        log.step();
        waiters.poll_woken();
    }
    if waiters.tasks.len() == 2 {
        // Only the tail and the wait for a future record are left.
        return Reached::Idle;
    }

    let callbacks = waiters.callbacks.0.load(SeqCst);
    let durable = log.durable_seq();
    disk.fail_at(at, SimFault::Errno(libc::EIO));
    if !matches!(rng.pick(&CALLS)(&log), Err(Error::Poisoned(_))) {
        return if disk.struck().is_empty() { Reached::EndOfCall } else { Reached::Fault };
    }
    assert_eq!(waiters.callbacks.0.load(SeqCst), callbacks, "the call has run callbacks");
    assert!(matches!(log.try_submit("later"), Err(Error::Poisoned(_))));
    log.run_until(|| false);
    waiters.assert_answered();
    assert_eq!(log.durable_seq(), durable, "a failed log has acknowledged records");
    assert_eq!(log.metrics().queued_bytes, 0);
    assert!(matches!(log.close(), Err(Error::Poisoned(_))));
    waiters.assert_answered();
    Reached::Fault
}

// Checks promises 7 and 34.
#[test]
fn a_failure_outside_the_committer_ends_every_wait_without_a_close() {
    crate::seeds::assert_each_seed(24, |seed| {
        for steps in support::rounds() {
            for at in support::rounds() {
                match run(seed, steps, at) {
                    Reached::Fault => {}
                    Reached::EndOfCall => break,
                    Reached::Idle => return assert!(steps > 0, "nothing was pending"),
                }
            }
        }
    });
}

/// A callback may wait for a lock that the program holds during any of these waits.
#[test]
fn every_wait_has_its_answer_before_a_callback_learns_of_the_failure() {
    crate::seeds::assert_each_seed(24, |seed| {
        let (mut rng, disk) = (Rng::new(seed), SimDisk::new(seed));
        let log = Log::builder("sim")
            .durability(rng.pick(&[Written, Synced]))
            .segment_bytes(65_536)
            .batch_records(1)
            .batch_bytes(4096)
            .queue_bytes(rng.pick(&[16_384, 1 << 20]))
            .disk(disk.holding_polls())
            .open()
            .unwrap();
        log.at(Synced).append("active").unwrap();
        let mut waiters = Waiters::of(&log, &mut rng);
        support::repeat_while(|| {
            waiters.poll_woken();
            log.step()
        });
        let first = log.at(Synced).try_submit("first").unwrap();
        for _ in 0..rng.between(1, 8) {
            waiters.spawn(log.at(Synced).append_async("in a later batch, or waiting for capacity"));
        }
        let wakes: Vec<_> = waiters.tasks.iter().map(|task| Arc::clone(&task.wakes)).collect();
        let (sender, asleep) = std::sync::mpsc::channel();
        first.on_done(move |outcome| {
            let asleep = wakes.iter().filter(|wakes| wakes.0.load(SeqCst) == 0).count();
            sender.send((outcome.is_err(), asleep)).unwrap();
        });
        disk.fail_from(0, SimFault::Errno(libc::EIO));
        log.run_until(|| false);
        assert_eq!(asleep.try_recv(), Ok((true, 0)));
        waiters.assert_answered();
    });
}

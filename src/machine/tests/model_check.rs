//! The waits of a state machine, under shuttle: for the lock, a turn, a clone, a sync and a
//! follower. The first follower dies, and an operator drops or replaces it.
//!
//! Every call must return, and none may show a command that the named follower lacks.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::task::Poll;
use std::time::Duration;

use shuttle::future::block_on;

use crate::engine::tests::model_check::open;
use crate::engine::tests::model_check::shuttle::{rarely, roll, sample_schedules};
use crate::format::machine::{Body, Entry};
use crate::machine::snapshot::{SnapshotOptions, Snapshots};
use crate::machine::state::{Growth, Machine};
use crate::machine::{Durable, StateMachine};
use crate::sync::thread;
use crate::wakers::poll_once;
use crate::{Kind, Log, Seq, SimDisk};

/// Counts its commands.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Counter(u64);

impl StateMachine for Counter {
    type Command = ();
    type Reply = u64;

    fn apply(&mut self, (): &()) -> u64 {
        self.0 += 1;
        self.0
    }
}

/// Access to the numbers adds no scheduling points.
struct Run {
    log: Log,
    counter: Durable<Counter>,
    /// For each setting so far, the last command that may be shown under it.
    allowed: [AtomicU64; 2],
    /// The setting that is known to be in force; the next one may be too.
    setting: AtomicU64,
    working_clients: AtomicU64,
}

#[test]
fn every_call_of_a_state_machine_returns_and_shows_only_what_is_confirmed() {
    sample_schedules("machine", run);
}

fn run() {
    let builder = Log::builder("machine").kind(Some(Kind::Machine)).segment_bytes(64 << 10);
    let log = open(builder, &SimDisk::new(roll(u64::MAX))).unwrap();
    let machine = Machine::new(log.clone(), Counter(0), 0, Growth::default(), true, false);
    let options = SnapshotOptions { after_bytes: 1, checks_replay: false, has_threads: false };
    let snapshots = Snapshots::new(machine, None, Default::default(), options);
    let counter =
        if rarely(4) { Durable::start(snapshots).unwrap() } else { Durable::new(snapshots) };
    counter.set_follower(Some(("old", Duration::MAX))).unwrap();

    let clients = 2 + roll(2);
    let run = Arc::new(Run {
        log,
        counter,
        allowed: Default::default(),
        setting: AtomicU64::new(0),
        working_clients: AtomicU64::new(clients),
    });
    let start = |_| {
        let run = Arc::clone(&run);
        thread::spawn(move || {
            (0..1 + roll(3)).for_each(|_| run.call());
            run.working_clients.fetch_sub(1, SeqCst);
        })
    };
    let clients: Vec<_> = (0..clients).map(start).collect();
    run.operate();
    for client in clients {
        client.join().unwrap();
    }
    run.counter.set_follower(None).unwrap();
    assert_eq!(run.counter.read(|it| it.0).unwrap(), run.commands_up_to(run.log.durable_seq()));
    run.counter.close().unwrap();
}

fn pause() {
    for _ in 0..=roll(150) {
        thread::yield_now();
    }
}

impl Run {
    fn operate(&self) {
        let mut confirmed = Seq::NONE;
        for _ in 0..roll(4) {
            confirmed = self.confirm("old", 0);
        }
        // A command takes so many steps that the change would nearly always come before any wait.
        if rarely(2) {
            let first_awaited =
                || self.counter.shipper().acknowledge("old", Seq::NONE, confirmed, 0);
            while self.working_clients.load(SeqCst) > 0 && first_awaited().is_none() {
                pause();
            }
            pause();
        }
        if rarely(2) {
            self.allowed[1].store(u64::MAX, SeqCst);
            self.counter.set_follower(None).unwrap();
            return;
        }
        self.counter.set_follower(Some(("new", Duration::MAX))).unwrap();
        self.setting.store(1, SeqCst);
        while self.working_clients.load(SeqCst) > 0 {
            self.confirm("new", 1);
        }
    }

    /// After a while, the follower `name` acknowledges all durable records. Returns the last.
    fn confirm(&self, name: &str, setting: usize) -> Seq {
        pause();
        let seq = self.log.durable_seq();
        self.allowed[setting].store(self.commands_up_to(seq), SeqCst);
        self.counter.shipper().acknowledge(name, Seq::NONE, seq, 0);
        seq
    }

    /// The log has a single segment, so it frees no command.
    fn commands_up_to(&self, seq: Seq) -> u64 {
        let records = self.log.reader().unwrap().take(seq.get() as usize).map(Result::unwrap);
        let is_command =
            |data: &[u8]| matches!(Entry::parse(data).unwrap().body, Body::Command { .. });
        records.filter(|record| is_command(record.data())).count() as u64
    }

    fn call(&self) {
        let counter = &self.counter;
        let setting = self.setting.load(SeqCst) as usize;
        let shown = match roll(8) {
            0 => counter.execute(&()),
            1 => block_on(counter.execute_async(&())),
            2 => counter.read(|it| it.0),
            3 => block_on(counter.read_async(|it| it.0)),
            4 => block_on(counter.submit(&()).unwrap()),
            5 => Ok(self.execute_two()),
            6 => {
                // This future is cancelled, or else it stalls during the next command.
                let mut future = Box::pin(counter.execute_async(&()));
                let _perhaps_pending = poll_once(&mut future);
                if rarely(2) {
                    drop(future);
                }
                block_on(counter.execute_async(&()))
            }
            _ => counter.snapshot().map(|()| 0),
        };
        let shown = shown.unwrap();
        assert!(self.allowed[setting..].iter().any(|it| shown <= it.load(SeqCst)), "{shown}");
    }

    /// Runs two commands in one task, which must be applied in order.
    fn execute_two(&self) -> u64 {
        let execute = || self.counter.execute_async(&());
        let mut futures = [pin!(execute()), pin!(execute())];
        let mut replies = [None; 2];
        block_on(poll_fn(|context| {
            for (future, reply) in futures.iter_mut().zip(&mut replies) {
                if reply.is_none()
                    && let Poll::Ready(outcome) = future.as_mut().poll(context)
                {
                    *reply = Some(outcome.unwrap());
                }
            }
            let [Some(first), Some(second)] = replies else { return Poll::Pending };
            assert!(first < second);
            Poll::Ready(second)
        }))
    }
}

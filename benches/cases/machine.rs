//! State machines: their cost over a hand-written service, and what a snapshot costs its writers.

pub(crate) mod keys;
pub(crate) mod process;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ringwal::Log;
use ringwal::machine::{Durable, StateMachine};
use serde::{Deserialize, Serialize};

use crate::rounds::{Bound, Figure, Outcome, Samples, Setup, interleave};

/// The length of one variant in one round.
const TIME: Duration = Duration::from_millis(500);
const THREADS: u64 = 16;
const TASKS: u64 = 1000;
const NOTE_BYTES: usize = 1024;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Bank {
    /// The number of deposits to each account.
    balances: BTreeMap<String, u64>,
    /// Makes the state large.
    notes: Vec<String>,
    end: End,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Deposit { account: String, amount: u64, memo: String },
    Grow { mib: usize },
}

impl StateMachine for Bank {
    type Command = Command;
    type Reply = u64;

    fn apply(&mut self, command: &Command) -> u64 {
        match command {
            Command::Deposit { account, amount, .. } => {
                if !self.balances.contains_key(account) {
                    self.balances.insert(account.clone(), 0);
                }
                let balance = self.balances.get_mut(account).expect("it was just inserted");
                *balance += amount;
                *balance
            }
            Command::Grow { mib } => {
                let notes = 0..(mib << 20) / NOTE_BYTES;
                self.notes.extend(notes.map(|n| format!("{n:NOTE_BYTES$}")));
                0
            }
        }
    }
}

impl Bank {
    fn total(&self) -> u64 {
        self.balances.values().sum()
    }
}

fn deposit(client: u64, memo_bytes: usize) -> Command {
    Command::Deposit {
        account: format!("account {client}"),
        amount: 1,
        memo: "m".repeat(memo_bytes),
    }
}

/// The last field of the state. It notes when the state's clone and its encoding are complete.
#[derive(Default, Deserialize)]
struct End;

static CLONED: Mutex<Option<Instant>> = Mutex::new(None);
static ENCODED: Mutex<Option<Instant>> = Mutex::new(None);

impl Clone for End {
    fn clone(&self) -> End {
        *CLONED.lock().expect("no thread panics") = Some(Instant::now());
        End
    }
}

impl Serialize for End {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        *ENCODED.lock().expect("no thread panics") = Some(Instant::now());
        serializer.serialize_unit()
    }
}

trait Service: Send + Sync + Sized + 'static {
    fn open(dir: &Path) -> Outcome<Self>;
    fn call(&self, command: &Command) -> Outcome<u64>;
    fn call_async(&self, command: &Command) -> impl Future<Output = Outcome<u64>> + Send;
    fn total(&self) -> Outcome<u64>;
}

impl Service for Durable<Bank> {
    fn open(dir: &Path) -> Outcome<Self> {
        Ok(Durable::open(dir)?)
    }

    fn call(&self, command: &Command) -> Outcome<u64> {
        Ok(self.execute(command)?)
    }

    async fn call_async(&self, command: &Command) -> Outcome<u64> {
        Ok(self.execute_async(command).await?)
    }

    fn total(&self) -> Outcome<u64> {
        Ok(self.read(Bank::total)?)
    }
}

/// The manual's recipe for a plain log, with the same codec and without checkpoints.
struct HandWritten {
    log: Log,
    bank: Mutex<Bank>,
}

impl Service for HandWritten {
    fn open(dir: &Path) -> Outcome<Self> {
        let mut bank = Bank::default();
        let log = Log::builder(dir).try_open_replaying(|_, record| -> Outcome<()> {
            bank.apply(&rmp_serde::from_slice(record)?);
            Ok(())
        })?;
        Ok(HandWritten { log, bank: Mutex::new(bank) })
    }

    fn call(&self, command: &Command) -> Outcome<u64> {
        let record = rmp_serde::to_vec_named(command)?;
        let mut bank = self.bank.lock().expect("no thread panics");
        let commit = self.log.submit(record)?;
        let reply = bank.apply(command);
        drop(bank);
        commit.wait()?;
        Ok(reply)
    }

    async fn call_async(&self, command: &Command) -> Outcome<u64> {
        let record = rmp_serde::to_vec_named(command)?;
        let permit = self.log.reserve(record.len()).await?;
        let (commit, reply) = {
            let mut bank = self.bank.lock().expect("no task panics");
            (permit.submit(record)?, bank.apply(command))
        };
        commit.await?;
        Ok(reply)
    }

    fn total(&self) -> Outcome<u64> {
        Ok(self.bank.lock().expect("no thread panics").total())
    }
}

/// The start and the latency of each deposit that threads make while `work` runs.
fn with_threads(
    service: &impl Service,
    work: impl FnOnce() -> Outcome<()>,
) -> Outcome<Vec<(Instant, Duration)>> {
    let is_over = AtomicBool::new(false);
    let client = |client| -> Outcome<Vec<_>> {
        let command = deposit(client, 0);
        let mut calls = Vec::new();
        while !is_over.load(Ordering::Relaxed) {
            let start = Instant::now();
            service.call(&command)?;
            calls.push((start, start.elapsed()));
        }
        Ok(calls)
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..THREADS).map(|n| scope.spawn(move || client(n))).collect();
        let worked = work();
        is_over.store(true, Ordering::Relaxed);
        let calls = threads.into_iter().map(|it| it.join().expect("no client panics"));
        worked.and(calls.collect::<Outcome<Vec<_>>>()).map(|calls| calls.concat())
    })
}

fn pause() -> Outcome<()> {
    let start = Instant::now();
    while let Some(left) = TIME.checked_sub(start.elapsed()) {
        std::thread::park_timeout(left);
    }
    Ok(())
}

/// Makes deposits from tasks, each while `goes_on` accepts its count. Returns their number.
fn from_tasks<S: Service>(
    service: &Arc<S>,
    memo_bytes: usize,
    goes_on: impl Fn(u64) -> bool + Copy + Send + 'static,
) -> Outcome<u64> {
    let runtime = tokio::runtime::Builder::new_multi_thread().build()?;
    let task = |client| {
        let service = Arc::clone(service);
        runtime.spawn(async move {
            let command = deposit(client, memo_bytes);
            let mut calls = 0;
            while goes_on(calls) {
                service.call_async(&command).await?;
                calls += 1;
            }
            Outcome::Ok(calls)
        })
    };
    let tasks: Vec<_> = (0..TASKS).map(task).collect();
    tasks.into_iter().map(|task| runtime.block_on(task)?).sum()
}

/// Commands per second.
fn rate<S: Service>(setup: &Setup, has_tasks: bool) -> Outcome<f64> {
    let dir = setup.new_dir()?;
    let service = Arc::new(S::open(dir.path())?);
    let start = Instant::now();
    let calls = match has_tasks {
        true => from_tasks(&service, 0, move |_| start.elapsed() < TIME)?,
        false => with_threads(&*service, pause)?.len() as u64,
    };
    let seconds = start.elapsed().as_secs_f64();
    drop(service);
    assert_eq!(S::open(dir.path())?.total()?, calls);
    Ok(calls as f64 / seconds)
}

pub(crate) fn execute(setup: &Setup) -> Outcome<Vec<Figure>> {
    let of = |(load, has_tasks, published)| {
        let [machine, baseline] =
            interleave([&|_| rate::<Durable<Bank>>(setup, has_tasks), &|_| {
                rate::<HandWritten>(setup, has_tasks)
            }])?;
        let name = format!("execute from {load}, of a hand-written service");
        let ratio = machine.over(&baseline);
        println!("{name}: {ratio}; {:.0} commands/s", machine.median());
        Ok(Figure::new(name, ratio.median(), Bound::Speed(published)))
    };
    [("16 threads", false, 0.9), ("1,000 tasks", true, 0.78)].into_iter().map(of).collect()
}

/// The p99 of `execute` while a snapshot is written, relative to that without one.
pub(crate) fn snapshot(setup: &Setup) -> Outcome<Vec<Figure>> {
    let dir = setup.new_dir()?;
    let bank = Durable::<Bank>::builder(dir.path()).snapshot_after_bytes(u64::MAX).open()?;
    bank.execute(&Command::Grow { mib: 100 })?;
    let [clones, writes, totals] = [const { Mutex::new(Vec::new()) }; 3];
    let note = |list: &Mutex<Vec<f64>>, time: Duration| {
        list.lock().expect("no thread panics").push(time.as_secs_f64() * 1e3);
    };
    let p99 = |calls: &[(Instant, Duration)], counts: &dyn Fn(Instant) -> bool| {
        let counted = calls.iter().filter(|(start, _)| counts(*start));
        let millis = Samples(counted.map(|(_, time)| time.as_secs_f64() * 1e3).collect());
        (millis.quantile(0.99), calls.len() as u64)
    };
    let without = |_| Ok(p99(&with_threads(&bank, pause)?, &|_| true));
    let with = |_| {
        let mut start = Instant::now();
        let calls = with_threads(&bank, || {
            pause()?;
            start = Instant::now();
            bank.snapshot()?;
            note(&totals, start.elapsed());
            Ok(())
        })?;
        let [cloned, encoded] = [&CLONED, &ENCODED]
            .map(|time| time.lock().expect("no thread panics").expect("there was a snapshot"));
        note(&clones, cloned - start);
        note(&writes, encoded - cloned);
        Ok(p99(&calls, &|start| (cloned..encoded).contains(&start)))
    };
    let variants = interleave([&without, &with])?;
    let calls: u64 = variants.iter().flat_map(|it| &it.0).map(|(_, calls)| calls).sum();
    drop(bank);
    assert_eq!(Durable::<Bank>::open(dir.path())?.total()?, calls);

    let [without, with] = variants.map(|it| Samples(it.0.iter().map(|(p99, _)| *p99).collect()));
    let [clones, writes, totals] =
        [clones, writes, totals].map(|it| Samples(it.into_inner().expect("no thread panics")));
    let name = "p99 of execute while 100 MiB are written, of that without a snapshot";
    println!("{name}: {}; {with} ms", with.over(&without));
    println!("the clone: {clones} ms; writing: {writes} ms; the whole snapshot: {totals} ms");
    Ok(vec![Figure::new(name, with.over(&without).median(), Bound::AtMost(3.2))])
}

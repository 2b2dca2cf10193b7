//! Tasks that wait for each record, relative to the log of `examples/minimal_ring.rs`. That log has
//! the same linked write and sync, but no segments, readers or heuristics.
//!
//! In every round, both logs get a new zero-filled file, alternate in short time slices, and are
//! reopened and verified.

#[allow(dead_code, unused_imports, reason = "only the example's log is needed here")]
#[path = "../../examples/minimal_ring.rs"]
mod example;

use std::cell::RefCell;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use ringwal::Log;
use tokio::runtime::Runtime;

use crate::files::{evict, prepared_builder, prepared_file};
use crate::process::cpu_seconds;
use crate::records::{RECORD_BYTES, numbered};
use crate::rounds::{
    Bound, Figure, Outcome, ROUNDS, Samples, Setup, geometric_mean, interleave_for,
};

use example::log::Log as MinimalLog;

const TASKS: [u64; 3] = [256, 1000, 4000];
/// The time slices of each log in a round. The first is a warm-up.
const SLICES: usize = 4;
const SLICE: Duration = Duration::from_millis(80);
/// A slice ends early once a task has appended its share of these, so that the files never fill.
const SLICE_APPENDS_MAX: u64 = 160_000;
const FILE_BYTES: usize = 96 << 20;

trait Wal: Send + Sync + 'static {
    fn append_durably(&self, record: &[u8]) -> impl Future<Output = Outcome<()>> + Send;
}

impl Wal for Log {
    async fn append_durably(&self, record: &[u8]) -> Outcome<()> {
        Ok(self.append_async(record).await.map(drop)?)
    }
}

impl Wal for MinimalLog {
    async fn append_durably(&self, record: &[u8]) -> Outcome<()> {
        Ok(self.append(record).await.map(drop)?)
    }
}

/// The result of a time slice.
struct Slice {
    appends: u64,
    seconds: f64,
    cpu_seconds: f64,
}

/// A log under load. Task `t` of `n` appends the records with the numbers `t`, `t + n`, and so on.
struct Load<W> {
    log: Arc<W>,
    /// The number of acknowledged records of each task.
    counts: RefCell<Vec<u64>>,
}

impl<W: Wal> Load<W> {
    fn new(log: W, tasks: u64) -> Load<W> {
        Load { log: Arc::new(log), counts: RefCell::new(vec![0; tasks as usize]) }
    }

    fn slice(&self, runtime: &Runtime) -> Outcome<Slice> {
        let mut counts = self.counts.borrow_mut();
        let tasks = counts.len() as u64;
        let appends_before: u64 = counts.iter().sum();
        let is_over = Arc::new(AtomicBool::new(false));
        let (end_early, ended_early) = mpsc::channel();
        let spawn = |(task, &first): (u64, &u64)| {
            let log = Arc::clone(&self.log);
            let is_over = Arc::clone(&is_over);
            let end_early = end_early.clone();
            runtime.spawn(async move {
                let end = first + SLICE_APPENDS_MAX / tasks;
                for nth in first..end {
                    log.append_durably(&numbered::<RECORD_BYTES>(task + nth * tasks)).await?;
                    if is_over.load(Ordering::Relaxed) {
                        return Ok(nth + 1);
                    }
                }
                end_early.send(())?;
                Outcome::Ok(end)
            })
        };
        let cpu_before = cpu_seconds()?;
        let start = Instant::now();
        let spawned: Vec<_> = (0..).zip(counts.iter()).map(spawn).collect();
        let _or_timed_out = ended_early.recv_timeout(SLICE);
        is_over.store(true, Ordering::Relaxed);
        for (count, task) in counts.iter_mut().zip(spawned) {
            *count = runtime.block_on(task)??;
        }
        Ok(Slice {
            seconds: start.elapsed().as_secs_f64(),
            cpu_seconds: cpu_seconds()? - cpu_before,
            appends: counts.iter().sum::<u64>() - appends_before,
        })
    }

    /// Closes the log, and returns the counts.
    fn close(self) -> Vec<u64> {
        drop(Arc::into_inner(self.log).expect("every task has ended"));
        self.counts.into_inner()
    }
}

/// Checks that `records` are exactly the acknowledged records of every task, in each task's order.
fn verify(counts: &[u64], records: impl Iterator<Item = Outcome<Vec<u8>>>) -> Outcome<()> {
    let tasks = counts.len() as u64;
    let mut found = vec![0; counts.len()];
    for record in records {
        let record = record?;
        let task = u64::from_le_bytes(*record.first_chunk().ok_or("a record is short")?) % tasks;
        let nth = &mut found[task as usize];
        assert_eq!(record, numbered::<RECORD_BYTES>(task + *nth * tasks));
        *nth += 1;
    }
    assert_eq!(found, counts);
    Ok(())
}

/// One log's figures, round by round.
#[derive(Default)]
struct Rounds {
    per_second: Samples,
    cpu_micros: Samples,
}

impl Rounds {
    fn add(&mut self, slices: &Samples<Slice>) {
        let sum = |of: fn(&Slice) -> f64| slices.0[1..].iter().map(of).sum::<f64>();
        let appends = sum(|slice| slice.appends as f64);
        self.per_second.0.push(appends / sum(|slice| slice.seconds));
        self.cpu_micros.0.push(sum(|slice| slice.cpu_seconds) * 1e6 / appends);
    }
}

/// Returns the slices of ringwal, and those of the minimal log.
fn round(setup: &Setup, runtime: &Runtime, tasks: u64) -> Outcome<[Samples<Slice>; 2]> {
    let own_dir = setup.new_dir()?;
    let own = Load::new(prepared_builder(own_dir.path(), FILE_BYTES).open()?, tasks);
    let minimal_dir = setup.new_dir()?;
    let path = prepared_file(minimal_dir.path(), "log", FILE_BYTES)?;
    let minimal = Load::new(MinimalLog::open(&path, 0)?.0, tasks);
    // Its recovery has read the file, and each direct write would have to evict those pages.
    evict(minimal_dir.path())?;

    let slices = interleave_for(SLICES, [&|_| own.slice(runtime), &|_| minimal.slice(runtime)])?;

    let counts = own.close();
    let reopened = Log::open(own_dir.path())?;
    verify(&counts, reopened.reader()?.map(|record| Ok(record?.into_data())))?;
    let counts = minimal.close();
    let (_, records) = MinimalLog::open(&path, 0)?;
    verify(&counts, records.into_iter().map(Ok))?;
    Ok(slices)
}

/// Prints the figures of one load, and returns its ratio.
fn compare(setup: &Setup, runtime: &Runtime, tasks: u64) -> Outcome<f64> {
    let mut own = Rounds::default();
    let mut minimal = Rounds::default();
    for _ in 0..ROUNDS {
        let [own_slices, minimal_slices] = round(setup, runtime, tasks)?;
        own.add(&own_slices);
        minimal.add(&minimal_slices);
    }
    let ratio = own.per_second.over(&minimal.per_second);
    println!(
        "{tasks:>4} tasks: {ratio} of the minimal log; {:.0} and {:.0} appends/s; \
         {:.2} and {:.2} µs of CPU time per append",
        own.per_second.median(),
        minimal.per_second.median(),
        own.cpu_micros.median(),
        minimal.cpu_micros.median()
    );
    Ok(ratio.median())
}

pub(crate) fn limit(setup: &Setup) -> Outcome<Vec<Figure>> {
    if setup.skips_without_ring("limit")? || setup.skips_without_direct_io("limit")? {
        return Ok(Vec::new());
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().build()?;
    let ratios = TASKS.into_iter().map(|tasks| compare(setup, &runtime, tasks));
    let mean = geometric_mean(&ratios.collect::<Outcome<Vec<_>>>()?);
    Ok(vec![Figure::new("tasks, of the minimal log: mean", mean, Bound::Speed(0.88))])
}

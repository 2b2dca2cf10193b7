//! Randomized runs of a whole log under random schedules.
//!
//! A run has a log with a ring thread on a simulated disk, and a few threads that each perform a
//! few operations. The options, operations and faults all come from the schedule's random numbers,
//! so replaying a failed schedule reproduces the run.

mod acts;
mod failure;
mod shared_lock;

use crate::sync::plain::Mutex;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use shuttle::rand::Rng;
use shuttle::scheduler::{PctScheduler, RandomScheduler, ReplayScheduler, Scheduler};
use shuttle::{Config, FailurePersistence, MaxSteps, Runner};

use crate::engine::Log;
use crate::engine::options::{Builder, Durability};
use crate::error::Error;
use crate::io::{SimDisk, SimFault, Strategy};
use crate::seq::Seq;
use crate::sync::thread;

/// The default number of schedules. Half of them use the PCT scheduler.
const ITERATIONS: usize = 6000;
/// The depth of the PCT scheduler.
const PREEMPTIONS: usize = 4;
const STEPS_MAX: usize = 200_000;
const STACK_BYTES: usize = 1 << 20;

#[test]
fn a_log_keeps_its_word_under_every_schedule() {
    sample_schedules("log", || Run::new().run());
}

/// Runs `run` under many schedules, or under the one to replay if that belongs to `name`.
pub(crate) fn sample_schedules(name: &str, run: fn()) {
    // Next to the test binary.
    let dir = std::env::current_exe().unwrap().with_file_name(name);
    std::fs::create_dir_all(&dir).unwrap();
    if let Ok(schedule) = std::env::var("RINGWAL_SHUTTLE_REPLAY") {
        if Path::new(&schedule).with_file_name("").ends_with(name) {
            check(ReplayScheduler::new_from_file(schedule).unwrap(), &dir, run);
        }
        return;
    }
    let iterations = std::env::var("RINGWAL_SHUTTLE_ITERATIONS").map(|n| n.parse().unwrap());
    let iterations = iterations.unwrap_or(ITERATIONS);
    check(RandomScheduler::new(iterations / 2), &dir, run);
    check(PctScheduler::new(PREEMPTIONS, iterations.div_ceil(2)), &dir, run);
}

/// Shuttle fails a run that deadlocks or does not end, and writes its schedule to a file.
fn check(scheduler: impl Scheduler + 'static, dir: &Path, run: fn()) {
    let mut config = Config::new();
    config.stack_size = STACK_BYTES;
    config.max_steps = MaxSteps::FailAfter(STEPS_MAX);
    config.failure_persistence = FailurePersistence::File(Some(dir.to_owned()));
    config.silence_warnings = true;
    Runner::new(scheduler, config).run(run);
}

pub(crate) fn roll(bound: u64) -> u64 {
    shuttle::rand::thread_rng().gen_range(0..bound)
}

/// True once in `times`.
pub(crate) fn rarely(times: u64) -> bool {
    roll(times) == 0
}

/// One log and its expected state. Access to these fields adds no scheduling points.
struct Run {
    disk: SimDisk,
    builder: Builder,
    /// Some operation may fail.
    faulty: bool,
    /// A thread may have closed the log.
    closed: AtomicBool,
    /// Records after this one may have been truncated.
    cut: AtomicU64,
    /// Records before this one may have been freed.
    freed: AtomicU64,
    acknowledged: Mutex<Vec<(Seq, Vec<u8>, Durability)>>,
    records: AtomicU64,
}

impl Run {
    fn new() -> Run {
        // `None`, the default, mixes linked batches with inline commits.
        let strategy = Strategy::ALL.get(roll(5) as usize).copied();
        let builder = Log::builder("model_check")
            .segment_bytes([2048, 4096, 8192, 1 << 20][roll(4) as usize])
            .spare_segments(roll(3) as usize)
            .batch_bytes(4096)
            .batch_records([1, 2, 65_536][roll(3) as usize])
            .batch_delay(Duration::from_micros([0, 0, 20][roll(3) as usize]))
            .queue_bytes([4096, 8192, 1 << 20][roll(3) as usize])
            // Each append has a level of its own, so this chooses only the layout.
            .durability(if rarely(2) { Durability::Written } else { Durability::Synced })
            .gather(!rarely(3))
            .inline(!rarely(3))
            .note_after((!rarely(3)).then_some(Duration::from_millis(10)))
            .strategy(strategy);
        // With the default depth, batches can share a write.
        let builder = match roll(4) as usize {
            0 => builder,
            depth => builder.queue_depth(depth),
        };
        Run {
            disk: SimDisk::new(roll(u64::MAX)),
            builder,
            faulty: rarely(4),
            closed: AtomicBool::new(false),
            cut: AtomicU64::new(u64::MAX),
            freed: AtomicU64::new(0),
            acknowledged: Mutex::default(),
            records: AtomicU64::new(0),
        }
    }

    fn run(self) {
        let log = super::open(self.builder.clone(), &self.disk).unwrap();
        let run = Arc::new(self);
        if run.faulty {
            run.disk.fail_at(run.disk.calls() + roll(40), SimFault::Errno(libc::EIO));
        }
        let threads: Vec<_> = (0..2 + roll(3))
            .map(|_| {
                let (run, log) = (Arc::clone(&run), log.clone());
                thread::spawn(move || {
                    for _ in 0..1 + roll(4) {
                        run.act(&log);
                    }
                })
            })
            .collect();
        if rarely(2) {
            run.act(&log);
        }
        // Any thread may drop the last handle.
        drop(log);
        for thread in threads {
            thread.join().unwrap();
        }
        // If the ring thread dropped it, that thread exits by itself.
        while run.disk.users() > 1 {
            thread::yield_now();
        }
        run.check_after_the_end();
    }

    /// A unique record.
    fn record(&self) -> Vec<u8> {
        let mut record = self.records.fetch_add(1, Ordering::SeqCst).to_le_bytes().to_vec();
        record.resize([8, 100, 900, 1900][roll(4) as usize], b'.');
        record
    }

    /// Asserts that an error has a legitimate cause.
    fn refused(&self, error: &Error) {
        let closed = self.closed.load(Ordering::SeqCst);
        match error {
            Error::Closed if closed => {}
            Error::OutOfRange { .. } => {}
            _ if self.faulty => {}
            _ => panic!("without a reason: {error}"),
        }
    }

    /// Checks the watermark for an acknowledged record, and remembers that it must survive.
    fn acknowledged(&self, log: &Log, seq: Seq, record: Vec<u8>, level: Durability) {
        if self.cut.load(Ordering::SeqCst) == u64::MAX {
            let reached = match level {
                Durability::Synced => log.durable_seq(),
                _ => log.written_seq(),
            };
            let cut = self.cut.load(Ordering::SeqCst) < u64::MAX;
            assert!(cut || reached >= seq, "{seq} at {level:?}, but the watermark is {reached}");
        }
        self.acknowledged.lock().push((seq, record, level));
        if rarely(4) && !self.faulty {
            self.check_after(&self.disk.fork());
        }
    }

    fn check_after_the_end(&self) {
        self.check_after(&self.disk);
    }

    /// Asserts that the acknowledged records survive a power cut or a process crash.
    fn check_after(&self, disk: &SimDisk) {
        let known = self.acknowledged.lock().clone();
        let power_cut = rarely(2);
        let disk = if power_cut { disk.crash() } else { disk.kill() };
        let (freed, cut) = (self.freed.load(Ordering::SeqCst), self.cut.load(Ordering::SeqCst));
        let log = self.builder.clone().disk(&disk).open().unwrap();
        let found: Vec<_> = log.reader().unwrap().map(|record| record.unwrap()).collect();
        for (seq, bytes, level) in known {
            // A failed sync may lose records that were only written.
            let must = level == Durability::Synced || !power_cut && !self.faulty;
            if !must || seq.get() < freed || seq.get() > cut {
                continue;
            }
            let record = found.iter().find(|record| record.seq() == seq);
            let record = record.unwrap_or_else(|| panic!("{seq} at {level:?} is lost"));
            assert_eq!(record.data(), bytes, "{seq}");
        }
    }
}

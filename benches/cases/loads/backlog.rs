//! The latency of appends while a consumer in the same process reads a backlog from the disk.
//!
//! ringwal has its default options. The hand-written log has one preallocated file, which its
//! consumer reads through the page cache without checking it. So both logs write to new blocks.
//! Neither consumer commits its position.

use std::fs::File;
use std::io::Read;
use std::thread;
use std::time::{Duration, Instant};

use ringwal::Log;

use crate::loads::appenders;
use crate::loads::hand_written::HandWritten;
use crate::loads::hand_written::files::{FIRST_FILE, preallocate, write_and_sync};
use crate::loads::load::Load;
use crate::loads::subject::{FILL_STEP_BYTES, Subject, Wal};
use crate::records::checked;
use crate::rounds::{Bound, Figure, Outcome, Samples, Setup, interleave_for, seconds};

const RECORD_BYTES: usize = 1024;
/// These follow the backlog, because ringwal's consumers get the newest records from memory.
const NEWER_BYTES: usize = 32 << 20;
/// The appends end after this time even if the consumer starves, so that the disk does not fill.
const SECONDS_MAX: u64 = 10;

/// The rates of appends in MB/s, and the goal for their relative latency on the cloud volume.
const GOALS: [(u64, f64); 2] = [(6, 0.15), (50, 0.35)];
/// The goal for the consumer's relative rate on that volume.
const DRAIN_GOAL: f64 = 0.9;

#[derive(Clone, Copy)]
struct Backlog {
    bytes: usize,
    appended_bytes_per_second: u64,
}

struct Round {
    mean_millis: f64,
    drained_mb_per_second: f64,
}

pub(crate) fn backlog(setup: &Setup) -> Outcome<Vec<Figure>> {
    if setup.skips_without_direct_io("backlog")? {
        return Ok(Vec::new());
    }
    let mut figures = Vec::new();
    for (rate, goal) in GOALS {
        let bytes = (setup.log_bytes as usize / 2).next_multiple_of(FILL_STEP_BYTES);
        let backlog = Backlog { bytes, appended_bytes_per_second: rate * 1_000_000 };
        let ringwal = |round| backlog.ringwal(setup, round);
        let logs = interleave_for(3, [&ringwal, &|round| backlog.hand_written(setup, round)])?;
        let mut report = |what, unit, figure: fn(&Round) -> f64, bound| {
            let [own, other] =
                logs.each_ref().map(|rounds| Samples(rounds.0.iter().map(figure).collect()));
            let name = format!("a backlog and appends at {rate} MB/s: {what}, of a writer thread");
            let ratio = own.over(&other);
            println!("{name}: {ratio}; {:.1} and {:.1} {unit}", own.median(), other.median());
            if setup.disk == "gp3" {
                figures.push(Figure::new(name, ratio.median(), bound));
            }
        };
        report("mean latency", "ms", |round| round.mean_millis, Bound::Cost(goal));
        report("drain rate", "MB/s", |round| round.drained_mb_per_second, Bound::Speed(DRAIN_GOAL));
    }
    Ok(figures)
}

impl Backlog {
    fn ringwal(self, setup: &Setup, round: usize) -> Outcome<Round> {
        let dir = setup.new_dir()?;
        let log = Log::open(dir.path())?;
        let mut consumer = log.consumer("sink")?;
        self.measure(Subject::empty(Wal::Ringwal(log), dir), round, move || {
            for _ in 0..self.bytes / RECORD_BYTES {
                checked(consumer.next().expect("the log is open")?);
            }
            Ok(())
        })
    }

    fn hand_written(self, setup: &Setup, round: usize) -> Outcome<Round> {
        let dir = setup.new_dir()?;
        let file_bytes =
            (self.bytes + NEWER_BYTES) as u64 + SECONDS_MAX * self.appended_bytes_per_second;
        let mut file = File::open(preallocate(dir.path(), FIRST_FILE, file_bytes)?)?;
        let log = HandWritten::with_one_file(dir.path(), write_and_sync)?;
        self.measure(Subject::empty(Wal::HandWritten(log), dir), round, move || {
            let mut buffer = vec![0; 1 << 20];
            for _ in 0..self.bytes / buffer.len() {
                file.read_exact(&mut buffer)?;
            }
            Ok(())
        })
    }

    fn measure(
        self,
        log: Subject,
        round: usize,
        drain: impl FnOnce() -> Outcome<()> + Send + 'static,
    ) -> Outcome<Round> {
        // Both logs write with direct I/O, so the backlog is not in the page cache.
        for _ in 0..(self.bytes + NEWER_BYTES) / FILL_STEP_BYTES {
            log.fill_step(RECORD_BYTES)?;
        }
        let gap =
            Duration::from_secs_f64(RECORD_BYTES as f64 / self.appended_bytes_per_second as f64);
        let end = Instant::now() + Duration::from_secs(SECONDS_MAX);
        let consumer = thread::spawn(|| seconds(drain));
        let is_over = || consumer.is_finished() || Instant::now() >= end;
        let mean_millis = appenders::paced(&log, RECORD_BYTES, gap, round as u64, is_over)?;
        let drain_seconds = consumer.join().expect("the records are intact")?;
        log.close_and_verify(Load::Ingest { record_bytes: RECORD_BYTES })?;
        Ok(Round { mean_millis, drained_mb_per_second: self.bytes as f64 / 1e6 / drain_seconds })
    }
}

//! Runs threads or tasks against one log for one time slice.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use hdrhistogram::Histogram;
use tokio::runtime::Runtime;

use crate::case::{Case, Driver};
use crate::logs::AnyLog;
use crate::records::{Ledger, Source};

/// The appenders run for this long before the measurement starts.
const SETTLE: Duration = Duration::from_millis(20);

/// The phases of a slice.
const SETTLING: u8 = 0;
const MEASURING: u8 = 1;
const OVER: u8 = 2;

pub struct Sample {
    elapsed: Duration,
    /// The latency of each append that was acknowledged during the measurement.
    micros: Histogram<u64>,
}

impl Sample {
    pub fn new() -> Sample {
        Sample { elapsed: Duration::ZERO, micros: Histogram::new(3).expect("a valid precision") }
    }

    pub fn add(&mut self, other: Sample) {
        self.elapsed += other.elapsed;
        self.micros += other.micros;
    }

    pub fn per_second(&self) -> f64 {
        self.micros.len() as f64 / self.elapsed.as_secs_f64()
    }

    pub fn p99_micros(&self) -> f64 {
        self.micros.value_at_quantile(0.99) as f64
    }
}

/// One thread or task.
struct Appender {
    source: Source,
    phase: Arc<AtomicU8>,
    since: Instant,
    micros: Vec<u32>,
}

impl Appender {
    /// Counts an acknowledgement. Returns whether to append again.
    fn acknowledged(&mut self) -> bool {
        let (phase, now) = (self.phase.load(Ordering::Relaxed), Instant::now());
        if phase == MEASURING {
            self.micros.push((now - self.since).as_micros() as u32);
        }
        self.since = now;
        self.source.advance();
        phase != OVER
    }
}

#[expect(clippy::disallowed_methods, reason = "a slice is a span of time")]
pub fn run(log: &Arc<AnyLog>, ledger: &mut Ledger, case: Case, slice: Duration) -> Result<Sample> {
    let phase = Arc::new(AtomicU8::new(SETTLING));
    let appenders = ledger.acknowledged.drain(..).map(|source| {
        let phase = Arc::clone(&phase);
        Appender { source, phase, since: Instant::now(), micros: Vec::new() }
    });
    let mut sample = Sample::new();
    let mut observe = || {
        thread::scope(|scope| {
            for _ in 0..case.busy_loops {
                scope.spawn(|| while phase.load(Ordering::Relaxed) != OVER {});
            }
            thread::sleep(SETTLE);
            phase.store(MEASURING, Ordering::Relaxed);
            let started = Instant::now();
            thread::sleep(slice);
            phase.store(OVER, Ordering::Relaxed);
            sample.elapsed = started.elapsed();
        });
    };
    let done: Vec<Result<Appender>> = match case.driver {
        Driver::Threads => thread::scope(|scope| {
            let spawn = |appender| scope.spawn(|| append(log, appender));
            let threads: Vec<_> = appenders.map(spawn).collect();
            observe();
            threads.into_iter().map(|it| it.join().expect("an appender panicked")).collect()
        }),
        Driver::Tasks => {
            // It has a worker thread for each CPU.
            let runtime = Runtime::new()?;
            let spawn = |appender| runtime.spawn(append_async(Arc::clone(log), appender));
            let tasks: Vec<_> = appenders.map(spawn).collect();
            observe();
            tasks
                .into_iter()
                .map(|it| runtime.block_on(it).expect("an appender panicked"))
                .collect()
        }
    };
    for appender in done {
        let Appender { source, micros, .. } = appender?;
        micros.into_iter().for_each(|micros| sample.micros += u64::from(micros));
        ledger.acknowledged.push(source);
    }
    Ok(sample)
}

fn append(log: &AnyLog, mut appender: Appender) -> Result<Appender> {
    let mut append = log.appender();
    loop {
        append(appender.source.record())?;
        if !appender.acknowledged() {
            return Ok(appender);
        }
    }
}

async fn append_async(log: Arc<AnyLog>, mut appender: Appender) -> Result<Appender> {
    loop {
        log.append_async(appender.source.record()).await?;
        if !appender.acknowledged() {
            return Ok(appender);
        }
    }
}

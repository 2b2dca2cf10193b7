//! Runs a load on a log for one time slice, and waits for all of its records.

#[path = "../../../src/bin/ringwal/util/random.rs"]
mod random;

use std::collections::VecDeque;
use std::sync::{OnceLock, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use crate::loads::load::{Load, Plan};
use crate::loads::subject::{FILLER, Subject, Ticket};
use crate::records::{INGEST_TICKETS, INGEST_WINDOW_BYTES, RECORD_BYTES};
use crate::rounds::Outcome;

use random::exponential;

/// A task's own work between two appends.
const TASK_WORK: Duration = Duration::from_nanos(300);
const TRUNCATE_EVERY: Duration = Duration::from_millis(50);

/// Returns the latencies.
pub(super) fn run(log: &Subject, plan: Plan, seed: u64) -> Outcome<Vec<Duration>> {
    match plan.load {
        Load::Threads { count, pause_syncs } => {
            threads(log, plan, count, plan.sync.mul_f64(pause_syncs), seed)
        }
        Load::Arrivals { per_sync } => arrivals(log, plan, plan.sync.div_f64(per_sync), seed),
        Load::Window { records } => window(log, plan, records),
        Load::Ingest { record_bytes } => ingest(log, plan, record_bytes),
    }
}

/// The end of a slice, by time or by the number of records.
struct End {
    time: Instant,
    records: u64,
}

impl End {
    fn from_now(log: &Subject, plan: Plan) -> End {
        let records = log.records().saturating_add(plan.slice_records() as u64);
        End { time: Instant::now() + plan.slice_time(), records }
    }

    fn is_reached(&self, log: &Subject, at: Instant) -> bool {
        at >= self.time || log.records() >= self.records
    }
}

/// A record in flight.
struct Timed<'a> {
    submitted: Instant,
    ticket: Ticket<'a>,
}

impl<'a> Timed<'a> {
    fn submit(log: &'a Subject, record: &mut [u8]) -> Outcome<Timed<'a>> {
        Ok(Timed { submitted: Instant::now(), ticket: log.submit(record)? })
    }

    fn wait(self) -> Outcome<Duration> {
        self.ticket.wait()?;
        Ok(self.submitted.elapsed())
    }
}

#[expect(clippy::disallowed_methods, reason = "the pause is the load; it waits for no event")]
fn sleep_until(time: Instant) {
    thread::sleep(time.saturating_duration_since(Instant::now()));
}

fn threads(
    log: &Subject,
    plan: Plan,
    count: usize,
    pause: Duration,
    seed: u64,
) -> Outcome<Vec<Duration>> {
    // Set once all threads exist, because starting hundreds takes a good part of a slice.
    let end = OnceLock::<End>::new();
    let append = |thread: u64| {
        let mut seed = seed << 32 | thread;
        let mut latencies = Vec::new();
        let end = end.wait();
        loop {
            let due = Instant::now() + exponential(&mut seed, pause);
            // However long the pauses are, a slice needs one record for its mean.
            let is_needed = thread == 0 && latencies.is_empty();
            if end.is_reached(log, due) && !is_needed {
                return Outcome::Ok(latencies);
            }
            sleep_until(due.min(end.time));
            let start = Instant::now();
            log.append(&mut [FILLER; RECORD_BYTES])?;
            latencies.push(start.elapsed());
        }
    };
    thread::scope(|scope| {
        let spawn = |thread| thread::Builder::new().spawn_scoped(scope, move || append(thread));
        let threads: Result<Vec<_>, _> = (0..count as u64).map(spawn).collect();
        end.get_or_init(|| End::from_now(log, plan));
        let mut latencies = Vec::new();
        for thread in threads? {
            latencies.extend(thread.join().expect("no appender panics")?);
        }
        Ok(latencies)
    })
}

/// Latency counts from the submission, which never waits for the disk here. Counting from the due
/// time would add the overshoot of a sleep to all logs, and hide their difference on a fast disk.
fn arrivals(log: &Subject, plan: Plan, gap: Duration, mut seed: u64) -> Outcome<Vec<Duration>> {
    thread::scope(|scope| {
        let (sender, receiver) = mpsc::channel();
        let waiter = scope.spawn(move || receiver.into_iter().map(Timed::wait).collect());
        let end = End::from_now(log, plan);
        let mut due = Instant::now();
        while !end.is_reached(log, due) {
            sleep_until(due);
            if sender.send(Timed::submit(log, &mut [FILLER; RECORD_BYTES])?).is_err() {
                break;
            }
            due += exponential(&mut seed, gap);
        }
        drop(sender);
        waiter.join().expect("the waiter does not panic")
    })
}

/// Arrivals that may outrun the disk, until `is_over`. Those beyond [`INGEST_WINDOW_BYTES`] have to
/// wait, so latency counts from the due time.
pub(super) fn paced(
    log: &Subject,
    record_bytes: usize,
    gap: Duration,
    mut seed: u64,
    is_over: impl Fn() -> bool,
) -> Outcome<Vec<Duration>> {
    thread::scope(|scope| {
        let (sender, receiver) = mpsc::sync_channel(INGEST_WINDOW_BYTES / record_bytes);
        let waiter = scope.spawn(move || receiver.into_iter().map(Timed::wait).collect());
        let mut record = vec![FILLER; record_bytes];
        let mut due = Instant::now();
        loop {
            let timed = Timed { submitted: due, ticket: log.submit(&mut record)? };
            if sender.send(timed).is_err() || is_over() {
                break;
            }
            due += exponential(&mut seed, gap);
            sleep_until(due);
        }
        drop(sender);
        waiter.join().expect("the waiter does not panic")
    })
}

fn window(log: &Subject, plan: Plan, records: usize) -> Outcome<Vec<Duration>> {
    let end = End::from_now(log, plan);
    let submit = || Timed::submit(log, &mut [FILLER; RECORD_BYTES]);
    let mut in_flight = (0..records).map(|_| submit()).collect::<Outcome<VecDeque<_>>>()?;
    let mut latencies = Vec::with_capacity(plan.slice_records());
    while let Some(oldest) = in_flight.pop_front() {
        latencies.push(oldest.wait()?);
        let resumed = Instant::now();
        while resumed.elapsed() < TASK_WORK {}
        if !end.is_reached(log, resumed) {
            in_flight.push_back(submit()?);
        }
    }
    Ok(latencies)
}

fn ingest(log: &Subject, plan: Plan, record_bytes: usize) -> Outcome<Vec<Duration>> {
    let records_per_ticket = INGEST_WINDOW_BYTES / INGEST_TICKETS / record_bytes;
    let mut record = vec![FILLER; record_bytes];
    let end = Instant::now() + plan.slice_time();
    let truncate = || {
        while Instant::now() < end {
            sleep_until(end.min(Instant::now() + TRUNCATE_EVERY));
            log.truncate()?;
        }
        Outcome::Ok(())
    };
    thread::scope(|scope| {
        let truncator = scope.spawn(truncate);
        let mut in_flight = VecDeque::new();
        let mut latencies = Vec::new();
        while Instant::now() < end {
            for _ in 1..records_per_ticket {
                log.submit(&mut record)?;
            }
            in_flight.push_back(Timed::submit(log, &mut record)?);
            if in_flight.len() == INGEST_TICKETS {
                latencies.push(in_flight.pop_front().expect("the window is full").wait()?);
            }
        }
        for timed in in_flight {
            latencies.push(timed.wait()?);
        }
        truncator.join().expect("the truncator does not panic")?;
        Ok(latencies)
    })
}

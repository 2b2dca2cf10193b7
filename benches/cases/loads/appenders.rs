//! Runs a load on a log for one time slice, and waits for all of its records.

use std::cell::{Cell, LazyCell};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::{Duration, Instant};
use std::{iter, thread};

use tokio::runtime::Runtime;

use crate::arrivals::Arrivals;
use crate::loads::load::{Load, Plan};
use crate::loads::subject::{FILLER, Subject, Ticket};
use crate::records::{INGEST_TICKETS, INGEST_WINDOW_BYTES, RECORD_BYTES};
use crate::rounds::Outcome;
use crate::util::random::exponential;
use crate::window::keep_in_flight;

/// A task's own work between two appends.
const TASK_WORK: Duration = Duration::from_nanos(300);
const TRUNCATE_EVERY: Duration = Duration::from_millis(50);

/// Returns the latencies.
pub(super) fn run(log: &Arc<Subject>, plan: Plan, seed: u64) -> Outcome<Vec<Duration>> {
    match plan.load {
        Load::Threads { count, pause_syncs } => {
            threads(log, plan, count, plan.sync.mul_f64(pause_syncs), seed)
        }
        Load::Arrivals { per_sync } => arrivals(log, plan, plan.sync.div_f64(per_sync), seed),
        Load::Window { records } => window(log, plan, records),
        Load::Tasks { count } => tasks(log, plan, count),
        Load::Ingest { record_bytes } => ingest(log, plan, record_bytes),
    }
}

/// The end of a slice, by time or by the number of records.
#[derive(Clone, Copy)]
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

    fn wait(self, latencies: &mut Vec<Duration>) -> Outcome<()> {
        self.ticket.wait()?;
        latencies.push(self.submitted.elapsed());
        Ok(())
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
fn arrivals(log: &Subject, plan: Plan, gap: Duration, seed: u64) -> Outcome<Vec<Duration>> {
    // The slice begins with its first arrival, so it always has a record.
    let end = LazyCell::new(|| End::from_now(log, plan));
    let mut latencies = Vec::new();
    Arrivals::new(gap, plan.slice_records(), seed).run(
        |due| !end.is_reached(log, due),
        || Timed::submit(log, &mut [FILLER; RECORD_BYTES]),
        |timed, _| timed.wait(&mut latencies),
        Into::into,
    )?;
    Ok(latencies)
}

/// Arrivals that may outrun the disk, until `is_over`. Those beyond [`INGEST_WINDOW_BYTES`] have to
/// wait, so latency counts from the due time. Returns its mean in milliseconds.
pub(super) fn paced(
    log: &Subject,
    record_bytes: usize,
    gap: Duration,
    seed: u64,
    is_over: impl Fn() -> bool,
) -> Outcome<f64> {
    paced_into(|record| log.submit(record), record_bytes, gap, seed, is_over)
}

/// [`paced`] for any call that submits a record.
pub(super) fn paced_into<'a>(
    submit: impl FnMut(&mut [u8]) -> Outcome<Ticket<'a>>,
    record_bytes: usize,
    gap: Duration,
    seed: u64,
    is_over: impl Fn() -> bool,
) -> Outcome<f64> {
    let latencies = paced_latencies(submit, record_bytes, gap, seed, is_over)?;
    Ok(latencies.iter().sum::<Duration>().as_secs_f64() * 1e3 / latencies.len() as f64)
}

/// Like [`paced_into`], but returns each latency.
pub(super) fn paced_latencies<'a>(
    mut submit: impl FnMut(&mut [u8]) -> Outcome<Ticket<'a>>,
    record_bytes: usize,
    gap: Duration,
    seed: u64,
    is_over: impl Fn() -> bool,
) -> Outcome<Vec<Duration>> {
    let mut record = vec![FILLER; record_bytes];
    let mut latencies = Vec::new();
    Arrivals::new(gap, INGEST_WINDOW_BYTES / record_bytes, seed).run(
        |_| !is_over(),
        || submit(&mut record),
        |ticket, due| Timed { submitted: due, ticket }.wait(&mut latencies),
        Into::into,
    )?;
    Ok(latencies)
}

fn window(log: &Subject, plan: Plan, records: usize) -> Outcome<Vec<Duration>> {
    let mut latencies = Vec::with_capacity(plan.slice_records());
    let resumed = Cell::new(Instant::now());
    let end = End::from_now(log, plan);
    let submit = || Timed::submit(log, &mut [FILLER; RECORD_BYTES]);
    let tickets = iter::from_fn(|| (!end.is_reached(log, resumed.get())).then(submit));
    keep_in_flight(records, tickets, |timed| {
        timed.wait(&mut latencies)?;
        resumed.set(Instant::now());
        while resumed.get().elapsed() < TASK_WORK {}
        Ok(())
    })?;
    Ok(latencies)
}

fn tasks(log: &Arc<Subject>, plan: Plan, count: usize) -> Outcome<Vec<Duration>> {
    static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().expect("threads start"));
    let end = End::from_now(log, plan);
    let append = |log: Arc<Subject>| async move {
        let mut latencies = Vec::new();
        let mut resumed = Instant::now();
        while latencies.is_empty() || !end.is_reached(&log, resumed) {
            while resumed.elapsed() < TASK_WORK {}
            log.append_async(&mut [FILLER; RECORD_BYTES]).await?;
            let started = std::mem::replace(&mut resumed, Instant::now());
            latencies.push(resumed - started);
        }
        Outcome::Ok(latencies)
    };
    let tasks: Vec<_> = (0..count).map(|_| RUNTIME.spawn(append(Arc::clone(log)))).collect();
    let mut latencies = Vec::new();
    for task in tasks {
        latencies.extend(RUNTIME.block_on(task)??);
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
    let mut submit = || {
        for _ in 1..records_per_ticket {
            log.submit(&mut record)?;
        }
        Timed::submit(log, &mut record)
    };
    thread::scope(|scope| {
        let truncator = scope.spawn(truncate);
        let mut latencies = Vec::new();
        let tickets = iter::from_fn(|| (Instant::now() < end).then(&mut submit));
        keep_in_flight(INGEST_TICKETS, tickets, |timed| timed.wait(&mut latencies))?;
        truncator.join().expect("the truncator does not panic")?;
        Ok(latencies)
    })
}

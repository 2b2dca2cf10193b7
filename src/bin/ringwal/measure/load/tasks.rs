//! The tokio tasks that append: each appends a record and awaits it, again and again.
//!
//! What is noted of an append belongs to the worker that ran it. A histogram for each of thousands
//! of tasks would take gigabytes, and a list for each would cost a cache miss for every record.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use crossbeam_channel::{Sender, bounded, unbounded};
use tokio::runtime::{Builder, Runtime};

use crate::measure::case::Case;
use crate::measure::load::appender::Measured;
use crate::measure::load::phase::{Phase, observe};
use crate::measure::records::acked::Acked;
use crate::measure::records::content::Content;
use crate::measure::sample::{Counts, Latencies, Sample};
use crate::measure::setting::Setting;
use crate::output::exit::Failure;

/// A log that a task appends to.
pub(crate) trait AppendAsync: Clone + Send + Sync + 'static {
    /// Appends a record and waits until it is durable. Returns its number.
    fn append_async(&self, record: &[u8]) -> impl Future<Output = Result<u64, Failure>> + Send;
}

/// What a worker notes, in cache lines of its own.
#[repr(align(128))]
struct Notes {
    latencies: Latencies,
    /// The number of a task's record, the task, and the sequence number that was acknowledged.
    acked: Vec<(u64, usize, u64)>,
}

thread_local! {
    /// The workers of a runtime have consecutive numbers.
    static WORKER: usize = {
        static WORKERS: AtomicUsize = AtomicUsize::new(0);
        WORKERS.fetch_add(1, Ordering::Relaxed)
    };
}

/// What all tasks share.
struct Shared {
    phase: Phase,
    /// Records acknowledged during the measurement.
    measured: AtomicU64,
    workers: Vec<Mutex<Notes>>,
    /// A failing task reports this to end the measurement at once; the message may go unread.
    failing: Sender<()>,
}

/// Measures the tasks of `case`. Record 0 of task 0 was acknowledged as `first`, if there is one.
pub(crate) fn run_tasks(
    setting: &Setting<'_>,
    case: &Case,
    (run, first): (u64, Option<u64>),
    counts: &dyn Fn() -> Counts,
    log: impl AppendAsync,
) -> Result<Measured, Failure> {
    let (failing, failed) = bounded(1);
    let notes = |_| Mutex::new(Notes { latencies: Latencies::new(), acked: Vec::new() });
    let shared = Arc::new(Shared {
        phase: Phase::default(),
        measured: AtomicU64::new(0),
        workers: (0..case.workers).map(notes).collect(),
        failing,
    });
    let (end, ended) = unbounded();
    let runtime = start_runtime(case.workers)?;
    for number in 0..case.threads {
        let (log, shared, end) = (log.clone(), shared.clone(), end.clone());
        let from = u64::from(first.is_some() && number == 0);
        let content = Content::new(run, number as u32, case.size);
        runtime.spawn(async move {
            let result = append_each(&log, &shared, content, (number, from)).await;
            if result.is_err() {
                let _ = shared.failing.try_send(());
            }
            drop(log);
            // The receiver waits for all tasks.
            let _ = end.send(result);
        });
    }
    drop((log, end));
    let measured = observe(setting, counts, &shared.phase, &failed);
    shared.phase.end();
    let mut result = Ok(());
    let mut tasks = 0;
    for how in ended.iter().take(case.threads) {
        result = result.and(how);
        tasks += 1;
    }
    drop(runtime);
    result?;
    if tasks < case.threads {
        return Err(Failure::Invariant(format!("{} tasks panicked", case.threads - tasks)));
    }
    let mut latencies = Latencies::new();
    let mut noted = Vec::from_iter(first.map(|seq| (0, 0, seq)));
    for notes in &shared.workers {
        let mut notes = notes.lock().unwrap_or_else(PoisonError::into_inner);
        latencies.add(&notes.latencies);
        noted.extend(std::mem::take(&mut notes.acked));
    }
    noted.sort_unstable();
    let mut acked = vec![Acked::default(); case.threads];
    for (_, task, seq) in noted {
        acked[task].extend(seq..=seq);
    }
    let records = shared.measured.load(Ordering::Relaxed);
    Ok((Sample { latencies, records, ..measured? }, acked))
}

fn start_runtime(workers: usize) -> Result<Runtime, Failure> {
    let build = || Builder::new_multi_thread().worker_threads(workers).thread_name("tasks").build();
    // Tokio panics if the system refuses its first thread.
    let refused = |_| Err(std::io::Error::other("the system refused a thread"));
    let runtime = std::panic::catch_unwind(build).unwrap_or_else(refused);
    runtime.map_err(|error| Failure::Setup("thread for tasks", error))
}

/// Appends the records of a `task`, `from` this one on.
async fn append_each(
    log: &impl AppendAsync,
    shared: &Shared,
    mut content: Content,
    (task, from): (usize, u64),
) -> Result<(), Failure> {
    let mut measured = 0;
    for number in (from..).take_while(|_| !shared.phase.is_over()) {
        let record = content.record(number);
        let since = Instant::now();
        let seq = log.append_async(record).await?;
        let notes = &shared.workers[WORKER.with(|worker| worker % shared.workers.len())];
        let mut notes = notes.lock().unwrap_or_else(PoisonError::into_inner);
        if shared.phase.counts() {
            measured += 1;
            notes.latencies.note(since);
        }
        notes.acked.push((number, task, seq));
    }
    shared.measured.fetch_add(measured, Ordering::Relaxed);
    Ok(())
}

//! Appends from tokio tasks. Each task appends a record, awaits it and may pause, in a loop.
//!
//! Statistics are kept per worker thread. With thousands of tasks, per-task histograms would take
//! gigabytes, and per-task lists would cost a cache miss per record.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use crossbeam_channel::unbounded;
use tokio::runtime::{Builder, Runtime};

use crate::lab::measure::case::Case;
use crate::lab::measure::load::offered_load::OfferedLoad;
use crate::lab::measure::load::subject::{Subject, Tally, Target};
use crate::lab::measure::load::time_slices::{Follower, TimeSlices};
use crate::lab::measure::load::timer::Timer;
use crate::lab::measure::records::acked::Acked;
use crate::lab::measure::records::content::Content;
use crate::lab::measure::sample::Latencies;
use crate::output::exit::Failure;

/// One worker's statistics for one subject, aligned to avoid false sharing.
#[repr(align(128))]
struct Stats {
    /// Records acknowledged during the measurement.
    measured: u64,
    latencies: Latencies,
    /// The record's number within its task, the task, and the acknowledged sequence number.
    acked: Vec<(u64, usize, u64)>,
}

thread_local! {
    /// The workers of a runtime have consecutive numbers.
    static WORKER: usize = {
        static WORKERS: AtomicUsize = AtomicUsize::new(0);
        WORKERS.fetch_add(1, Ordering::Relaxed)
    };
}

struct Shared {
    subjects: Arc<[Subject]>,
    slices: Arc<TimeSlices>,
    timer: Timer,
    /// Indexed by subject, then by worker.
    stats: Vec<Vec<Mutex<Stats>>>,
}

/// Runs the tasks of `case` while this thread runs `observe`, which ends the measurement. Returns a
/// tally for each subject, and the result of `observe`.
pub(super) fn run_tasks<T>(
    case: &Case,
    run: u64,
    (subjects, slices): (&Arc<[Subject]>, &Arc<TimeSlices>),
    observe: impl FnOnce() -> Result<T, Failure>,
) -> Result<(Vec<Tally>, T), Failure> {
    let stats =
        |_| Mutex::new(Stats { measured: 0, latencies: Latencies::new(), acked: Vec::new() });
    let stats = subjects.iter().map(|_| (0..case.workers).map(stats).collect()).collect();
    let timer = Timer::start()?;
    let shared =
        Arc::new(Shared { subjects: subjects.clone(), slices: slices.clone(), timer, stats });
    let (end, ended) = unbounded();
    let runtime = start_runtime(case.workers)?;
    for task in 0..case.threads {
        let (shared, end) = (shared.clone(), end.clone());
        let content = Content::new(run, task as u32, case.size);
        let offered = OfferedLoad::new(case, run, task as u32);
        runtime.spawn(async move {
            // The receiver waits for all tasks.
            let _ = end.send(append_each(&shared, content, offered, task).await);
        });
    }
    drop(end);
    let observed = observe();
    shared.timer.stop();
    let ended: Vec<_> = ended.iter().collect();
    drop(runtime);
    let panicked = case.threads - ended.len();
    ended.into_iter().collect::<Result<(), _>>()?;
    if panicked > 0 {
        return Err(Failure::Invariant(format!("{panicked} tasks panicked")));
    }
    let observed = observed?;
    let tallies = subjects.iter().zip(&shared.stats);
    Ok((tallies.map(|(subject, stats)| tally(subject, stats, case.threads)).collect(), observed))
}

fn tally(subject: &Subject, workers: &[Mutex<Stats>], tasks: usize) -> Tally {
    let mut tally = Tally::new();
    let mut noted = Vec::from_iter(subject.first.map(|seq| (0, 0, seq)));
    for stats in workers {
        let mut stats = lock(stats);
        tally.measured += stats.measured;
        tally.latencies.add(&stats.latencies);
        noted.extend(std::mem::take(&mut stats.acked));
    }
    noted.sort_unstable();
    let mut acked = vec![Acked::default(); tasks];
    for (_, task, seq) in noted {
        acked[task].extend(seq..=seq);
    }
    Tally { acked, ..tally }
}

fn lock(stats: &Mutex<Stats>) -> MutexGuard<'_, Stats> {
    stats.lock().unwrap_or_else(PoisonError::into_inner)
}

fn start_runtime(workers: usize) -> Result<Runtime, Failure> {
    let build = || Builder::new_multi_thread().worker_threads(workers).thread_name("tasks").build();
    // Tokio panics if the system refuses its first thread.
    let refused = |_| Err(std::io::Error::other("the system refused a thread"));
    let runtime = std::panic::catch_unwind(build).unwrap_or_else(refused);
    runtime.map_err(|error| Failure::Setup("worker thread", error))
}

/// The loop of one task. It appends at least one record in each time slice that it joins.
async fn append_each(
    shared: &Shared,
    mut content: Content,
    mut offered: OfferedLoad,
    task: usize,
) -> Result<(), Failure> {
    let follower = Follower(&shared.slices);
    let before = |subject: &Subject| u64::from(subject.first.is_some() && task == 0);
    let mut appended: Vec<u64> = shared.subjects.iter().map(before).collect();
    while let Some(subject) = follower.next_async().await {
        let (target, workers) = (&shared.subjects[subject].target, &shared.stats[subject]);
        for number in appended[subject].. {
            let record = content.record(number);
            let since = Instant::now();
            let seq = match target {
                Target::Log(log, _) => log.append_async(record).await?.get(),
                Target::Channel(channel, _) => channel.append_async(record).await?,
                Target::Group(group, _) => group.append(record)?,
            };
            {
                let mut stats = lock(&workers[WORKER.with(|worker| worker % workers.len())]);
                stats.measured += u64::from(follower.counts(subject));
                if follower.overlaps(subject, since) {
                    stats.latencies.note(since);
                }
                stats.acked.push((number, task, seq));
            }
            offered.count();
            if let Some(pause) = offered.take_pause() {
                shared.timer.sleep(pause).await;
            }
            if !follower.is_on(subject) {
                appended[subject] = number + 1;
                break;
            }
            // With queued durability an append may never be pending, so yield to other tasks.
            tokio::task::coop::consume_budget().await;
        }
    }
    Ok(())
}

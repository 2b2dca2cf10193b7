//! Latency under the loads of a service, on both backends, relative to a writer thread.
//!
//! The unit of time is a *sync*: the median time of one direct write and `fdatasync` on this disk.
//! In every round, the logs get new files, alternate in time slices with the same random pauses,
//! and are closed and verified. Rounds repeat until the load's time is used up. Where there is no
//! io_uring, only the std backend runs.
//!
//! | module | content |
//! |---|---|
//! | `load` | the loads and their names |
//! | `appenders` | runs a load for one time slice |
//! | `subject` | prepares and verifies a log |
//! | `hand_written` | the baseline: a hand-written log with a writer thread, and its linked form |
//! | `table` | the results |
//! | `backlog`, `beside`, `compaction`, `growth`, `standby` | other cases with the same logs |

mod appenders;
pub(crate) mod backlog;
pub(crate) mod beside;
pub(crate) mod compaction;
pub(crate) mod growth;
mod hand_written;
mod load;
pub(crate) mod standby;
mod subject;
mod table;

use std::env;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringwal::BackendKind;

use crate::rounds::{Bound, Figure, Outcome, Samples, Setup, turns};

use load::{Load, Plan, SLICES};
use subject::Subject;
use table::{Row, Slice};

/// The disks with published figures: a fast local one, and two profiles of
/// `scripts/slow-disk/run.sh`.
const DISKS: [&str; 3] = ["local", "gp3", "4ms"];

/// The default loads, and the figure of io_uring on each disk: the mean latency relative to the
/// writer thread, or for ingest the relative rate. The local disk's stalls decide the mean of
/// arrivals, so those two figures are for the median. Both backends ingest with direct writes, so
/// that figure also bounds the std backend.
const EXPECTED: [(&str, [f64; 3]); 7] = [
    ("threads:16:0", [1.05, 0.77, 0.77]),
    ("threads:16:1", [0.98, 0.81, 1.02]),
    ("threads:16:10", [1.18, 0.83, 1.02]),
    ("arrivals:2", [1.62, 0.84, 1.03]),
    ("arrivals:10", [1.7, 0.87, 1.02]),
    ("window:1000", [1.21, 0.68, 0.58]),
    ("ingest:1024", [0.88, 0.96, 0.77]),
];

pub(crate) fn loads(setup: &Setup) -> Outcome<Vec<Figure>> {
    let mut names: Vec<&str> = setup.loads.iter().map(String::as_str).collect();
    if names.is_empty() {
        names.extend(EXPECTED.map(|(name, _)| name));
    }
    let loads = names.iter().map(|name| name.parse()).collect::<Result<Vec<Load>, _>>()?;
    let time = time_per_load()?;
    if setup.skips_without_direct_io("loads")? {
        return Ok(Vec::new());
    }
    let backends: &[BackendKind] = if setup.skips_without_ring("the ring's part of loads")? {
        &[BackendKind::Std]
    } else {
        &[BackendKind::Uring, BackendKind::Std]
    };
    let dir = setup.new_dir()?;
    let sync = hand_written::sync_time(dir.path())?;

    table::print_header(&setup.disk, sync, backends);
    let mut rows = Vec::new();
    let mut figures = Vec::new();
    for (name, load) in names.into_iter().zip(loads) {
        let row = measure(setup, Plan { load, sync }, backends, time)?;
        println!("{row}");
        figures.extend(bounded(name, &setup.disk, &row).unwrap_or_default());
        rows.push(row);
    }
    println!();
    rows.iter().for_each(Row::print_details);
    Ok(figures)
}

fn time_per_load() -> Outcome<Duration> {
    let Ok(text) = env::var("RINGWAL_BENCH_SECONDS") else { return Ok(Duration::from_secs(7)) };
    match text.parse() {
        Ok(seconds @ 1..=600) => Ok(Duration::from_secs(seconds)),
        _ => Err("RINGWAL_BENCH_SECONDS: expected 1 to 600".into()),
    }
}

/// Returns `None` if this load has no bound on this disk.
fn bounded(name: &str, disk: &str, row: &Row) -> Option<Vec<Figure>> {
    let (_, by_disk) = EXPECTED.iter().find(|(known, _)| *known == name)?;
    let at = DISKS.iter().position(|known| *known == disk)?;
    let mut figures = Vec::new();
    for (&backend, log) in row.backends.iter().zip(&row.logs) {
        let figure = |what, ratio: Samples, bound| {
            let name = format!("{name}: {what} on {backend}, of a writer thread");
            Figure::new(name, ratio.median(), bound)
        };
        figures.push(match row.plan.load {
            Load::Ingest { .. } => figure("rate", row.ratio(log), Bound::Speed(by_disk[at])),
            _ if backend == BackendKind::Std => continue,
            Load::Arrivals { .. } if disk == "local" => {
                figure("median latency", row.median_ratio(log), Bound::Cost(by_disk[at]))
            }
            _ => figure("mean latency", row.ratio(log), Bound::Cost(by_disk[at])),
        });
    }
    Some(figures)
}

/// Runs as many rounds as fit in `time`, and at least one.
fn measure(
    setup: &Setup,
    plan: Plan,
    backends: &'static [BackendKind],
    time: Duration,
) -> Outcome<Row> {
    let start = Instant::now();
    let mut row = Row::new(plan, backends);
    loop {
        round(setup, &mut row)?;
        row.rounds += 1;
        if start.elapsed() / row.rounds * (row.rounds + 1) > time {
            return Ok(row);
        }
    }
}

fn round(setup: &Setup, row: &mut Row) -> Outcome<()> {
    let mut subjects = Vec::new();
    for &backend in row.backends {
        subjects.push(Subject::ringwal(setup, row.plan, backend)?);
    }
    subjects.push(Subject::hand_written(setup, row.plan, hand_written::files::write_and_sync)?);
    #[cfg(ringwal_uring)]
    if row.has_linked_log() {
        subjects.push(Subject::hand_written(
            setup,
            row.plan,
            hand_written::linked::write_and_sync,
        )?);
    }
    let subjects: Vec<Arc<Subject>> = subjects.into_iter().map(Arc::new).collect();
    row.logs.resize_with(subjects.len(), Default::default);
    for nth in 0..SLICES {
        let seed = (row.rounds as usize * SLICES + nth) as u64;
        for at in turns(nth, subjects.len()) {
            let slice = slice(setup, &subjects[at], row.plan, seed)?;
            // The first is a warm-up.
            if nth > 0 {
                row.logs[at].slices.push(slice);
            }
        }
    }
    for (subject, results) in subjects.into_iter().zip(&mut row.logs) {
        let subject = Arc::into_inner(subject).expect("its tasks have ended");
        results.verified.push(subject.close_and_verify(row.plan.load)?);
    }
    Ok(())
}

fn slice(setup: &Setup, subject: &Arc<Subject>, plan: Plan, seed: u64) -> Outcome<Slice> {
    let records_before = subject.records();
    let writes_before = device_writes(&setup.dir);
    let start = Instant::now();
    let latencies = appenders::run(subject, plan, seed)?;
    let seconds = start.elapsed().as_secs_f64();
    let writes = device_writes(&setup.dir).zip(writes_before).map(|(now, before)| now - before);
    Ok(Slice { latencies, seconds, records: subject.records() - records_before, writes })
}

/// The writes that the device has completed for all processes, if the kernel counts them.
fn device_writes(dir: &Path) -> Option<f64> {
    let device = dir.metadata().ok()?.dev();
    let path = format!("/sys/dev/block/{}:{}/stat", libc::major(device), libc::minor(device));
    let stat = std::fs::read_to_string(path).ok()?;
    let field = |at: usize| stat.split_whitespace().nth(at)?.parse::<f64>().ok();
    let writes = field(4)?;
    let flushes = field(15)?;
    // The kernel also counts each request for a flush as a write.
    Some(writes - flushes)
}

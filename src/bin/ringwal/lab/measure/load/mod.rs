//! Measures several logs under the same load. One set of threads or tasks appends to each log in
//! short, interleaved time slices. Afterwards every acknowledged record is verified.
//!
//! | module | content |
//! |---|---|
//! | `subject` | opens and verifies a log or the baseline WAL |
//! | `prepare` | waits for a log's segments |
//! | `time_slices`, `clock` | the current subject; the length and counters of each slice |
//! | `appender`, `tasks` | the threads and the tasks |
//! | `offered_load`, `timer` | their think times |
//! | `arrivals` | independent arrivals at a fixed rate |
//! | `window` | a fixed number of records in flight |
//!
//! `benches/cases` includes the last two files, so they use nothing of the command but `random`.
//!
//! 1. The throughput counts the acknowledgements in the measured part of a slice. A latency counts
//!    if the append was in flight during that part, or the arrival was due in it: a stall outlasts
//!    the slice, and so do most of the records that it delays. Verification covers all records.
//! 2. Generating a record writes only a few bytes. Its noise is precomputed.
//! 3. No thread exits before the last reading of the counters.
//! 4. Record 0 of thread 0 is appended first, and the log prepares its segments before the threads
//!    start. In a growing case, neither the log nor the baseline WAL is prepared.

mod appender;
mod arrivals;
mod clock;
mod offered_load;
mod prepare;
mod subject;
mod tasks;
mod time_slices;
mod timer;
pub(crate) mod window;

use std::path::Path;
use std::sync::Arc;

use crate::lab::measure::case::{Case, Mode};
use crate::lab::measure::load::appender::run_threads;
use crate::lab::measure::load::clock::Clock;
use crate::lab::measure::load::subject::Subject;
use crate::lab::measure::load::tasks::run_tasks;
use crate::lab::measure::load::time_slices::TimeSlices;
use crate::lab::measure::sample::Sample;
use crate::lab::measure::scratch::remove_dir;
use crate::lab::measure::setting::Setting;
use crate::output::exit::Failure;

pub(crate) use clock::Raw;
pub(crate) use subject::{Engine, Kind, LoadResult, Variant};

/// Measures the `variants` under the load of `case`, interleaved with the `raw` baselines. Returns
/// the results of both in the given order. Creates `dir`, and removes it on success.
pub(crate) fn measure(
    setting: &Setting<'_>,
    case: &Case,
    (dir, run): (&Path, u64),
    (variants, raw): (&[Variant], &[Raw<'_>]),
) -> Result<(Vec<LoadResult>, Vec<Sample>), Failure> {
    std::fs::create_dir(dir).map_err(|error| Failure::Raw(dir.to_path_buf(), error))?;
    let open = |(number, &variant): (usize, _)| {
        Subject::open(setting, case, variant, (dir.join(number.to_string()), run))
    };
    // Open the growing variants, which come last, first. Their first append is timed, and
    // zero-filling the other variants would disturb it.
    let opened: Vec<_> = variants.iter().enumerate().rev().map(open).collect::<Result<_, _>>()?;
    let subjects: Arc<[Subject]> = opened.into_iter().rev().collect();
    let slices = Arc::new(TimeSlices::new(subjects.len()));
    let counts = |subject: usize| subjects[subject].counts();
    // A pause can outlast a slice, so the clock does not wait for appenders that pause.
    let followers = if case.think.is_zero() { case.threads } else { 0 };
    let clock = Clock::new(setting, &slices, followers, &counts);
    let observe = || clock.observe(subjects.len(), raw, run);
    let (tallies, mut samples) = match case.mode {
        Mode::Tasks => run_tasks(case, run, (&subjects, &slices), observe),
        _ => run_threads(setting, case, run, (&subjects, &slices), observe),
    }?;
    let limits = samples.split_off(subjects.len());
    let results = (subjects.iter().zip(tallies).zip(samples))
        .map(|((subject, tally), sample)| subject.finish(setting, tally, sample))
        .collect::<Result<_, _>>()?;
    drop(subjects);
    remove_dir(dir)?;
    Ok((results, limits))
}

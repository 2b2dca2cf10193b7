//! Measures logs beside each other: the same threads or tasks append to one after the other, in
//! short turns. Then everything that each has acknowledged is compared with what it returns.
//!
//! | module | content |
//! |---|---|
//! | `subject` | a log or the log by hand: how it is opened, appended to and compared |
//! | `prepare` | the wait for the segments of a prepared log |
//! | `time_slices`, `clock` | whose turn it is; how long it lasts, and what is counted in it |
//! | `appender`, `offered_load`, `tasks` | the threads, their pauses, and the tasks |
//!
//! 1. A record acknowledged in the measured part of a turn counts, whenever its append began. All
//!    acknowledged records are compared.
//! 2. Making a record costs a few bytes; its noise is made beforehand.
//! 3. No thread ends before the counters were read for the last time.
//! 4. Record 0 of thread 0 is appended alone. Then the log gets its segments before the threads
//!    start, just as the baseline files have their blocks. If it grows, nothing is prepared:
//!    neither for the log nor by hand.

mod appender;
mod clock;
mod offered_load;
mod prepare;
mod subject;
mod tasks;
mod time_slices;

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

/// Measures the `variants` under the load of `case`, and the `raw` limits in turns with them.
/// Returns the results of both, in the same order. Their files are in `dir`, which is removed
/// unless something fails.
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
    // Those that grow are last. Their first append is timed, so it comes before the others' zeros.
    let opened: Vec<_> = variants.iter().enumerate().rev().map(open).collect::<Result<_, _>>()?;
    let subjects: Arc<[Subject]> = opened.into_iter().rev().collect();
    let turns = Arc::new(TimeSlices::new());
    let counts = |subject: usize| subjects[subject].counts();
    // A thread that thinks does not append, and may think for longer than a turn.
    let followers = if case.think.is_zero() { case.threads } else { 0 };
    let clock = Clock::new(setting, &turns, followers, &counts);
    let observe = || clock.observe(subjects.len(), raw, run);
    let (tallies, mut samples) = match case.mode {
        Mode::Tasks => run_tasks(case, run, (&subjects, &turns), observe),
        _ => run_threads(case, run, (&subjects, &turns), observe),
    }?;
    let limits = samples.split_off(subjects.len());
    let results = (subjects.iter().zip(tallies).zip(samples))
        .map(|((subject, tally), sample)| subject.finish(setting, tally, sample))
        .collect::<Result<_, _>>()?;
    drop(subjects);
    remove_dir(dir)?;
    Ok((results, limits))
}

//! Measures a log under several loads, and verifies every acknowledged record.

use std::num::NonZeroUsize;
use std::path::Path;
use std::time::Duration;

use crate::lab::measure::case::{Case, Mode};
use crate::lab::measure::load::{Kind, LoadResult, Variant, measure as measure_load};
use crate::lab::measure::sample::Figure;
use crate::lab::measure::setting::Setting;
use crate::lab::probe::findings::{LogLoad, Times, figure, late_share};
use crate::output::exit::Failure;
use crate::output::progress::Progress;

/// The loads: appenders, and whether they are tasks.
pub(crate) const LOADS: [(usize, bool); 4] = [(1, false), (16, false), (256, false), (1000, true)];

/// The size of a record, the same as in the README's figures.
pub(crate) const RECORD_BYTES: usize = 100;

/// Measures all loads, each with a new log in `dir` that is removed afterwards.
pub(crate) fn measure(
    setting: &Setting<'_>,
    dir: &Path,
    progress: &Progress,
) -> Result<Vec<LogLoad>, Failure> {
    let dir = dir.join("log");
    let mut loads = Vec::with_capacity(LOADS.len());
    for (run, load) in (1..).zip(LOADS) {
        loads.push(measure_one(setting, (&dir, run), load)?);
        progress.add(1);
    }
    Ok(loads)
}

fn measure_one(
    setting: &Setting<'_>,
    log: (&Path, u64),
    (appenders, tasks): (usize, bool),
) -> Result<LogLoad, Failure> {
    let variant = Variant { kind: Kind::Log, grow: false };
    let (mut loaded, _) = measure_load(setting, &case(appenders, tasks), log, (&[variant], &[]))?;
    // A time slice always ends with an acknowledgement, even on a slow disk.
    let nothing = || Failure::Invariant("a measurement ended without an append".to_owned());
    let Some(LoadResult { ref sample, compared, engine: Some(engine), .. }) = loaded.pop() else {
        return Err(nothing());
    };
    Ok(LogLoad {
        appenders,
        tasks,
        times: Times::of(&sample.latencies).ok_or_else(nothing)?,
        per_second: figure(sample, Figure::PerSecond),
        mib_per_second: figure(sample, Figure::MibPerSecond),
        records_per_batch: figure(sample, Figure::BatchRecords),
        late_share: late_share(sample, appenders),
        strategy: engine.backend.strategy.to_string(),
        compared,
    })
}

fn case(appenders: usize, tasks: bool) -> Case {
    Case {
        mode: if tasks { Mode::Tasks } else { Mode::Blocking },
        threads: appenders,
        workers: std::thread::available_parallelism().map_or(1, NonZeroUsize::get),
        size: RECORD_BYTES,
        window: 1,
        think: Duration::ZERO,
        burst: 1,
        grow: false,
    }
}

//! Measures a log under several loads, and verifies every acknowledged record.

use std::num::NonZeroUsize;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::lab::measure::case::{Case, Mode};
use crate::lab::measure::load::{Kind, Variant, measure as measure_load};
use crate::lab::measure::sample::{Figure, Sample};
use crate::lab::measure::setting::Setting;
use crate::lab::probe::findings::{LogLoad, Times, figure, late_share};
use crate::output::exit::Failure;

/// The loads: appenders, and whether they are tasks.
pub(crate) const LOADS: [(usize, bool); 4] = [(1, false), (16, false), (256, false), (1000, true)];

/// The size of a record, the same as in the README's figures.
pub(crate) const RECORD_BYTES: usize = 100;

/// The size of a log is checked only fifty times, so a longer one could far outgrow its limit.
const LOG_TIME_MAX: Duration = Duration::from_secs(10);

/// Measures one load. A log that is full is removed, and a new one in `dir` takes the time left.
pub(crate) fn measure(
    setting: &Setting<'_>,
    dir: &Path,
    (appenders, tasks): (usize, bool),
) -> Result<LogLoad, Failure> {
    // A time slice always ends with an acknowledgement, even on a slow disk.
    let nothing = || Failure::Invariant("a measurement ended without an append".to_owned());
    let (case, variants) = (case(appenders, tasks), [Variant { kind: Kind::Log, grow: false }]);
    let (mut sample, mut compared, mut run) = (Sample::empty(), 0, 0);
    let (mut left, end) = (setting.duration, Instant::now() + setting.duration);
    let engine = loop {
        run += 1;
        let setting = Setting { duration: left.min(LOG_TIME_MAX), ..*setting };
        let (mut loaded, _) = measure_load(&setting, &case, (dir, run), (&variants, &[]))?;
        let loaded = loaded.pop().ok_or_else(nothing)?;
        sample.add(loaded.sample);
        compared += loaded.compared;
        left = end.saturating_duration_since(Instant::now());
        if left.is_zero() {
            break loaded.engine.ok_or_else(nothing)?;
        }
    };
    Ok(LogLoad {
        appenders,
        tasks,
        times: Times::of(&sample.latencies).ok_or_else(nothing)?,
        per_second: figure(&sample, Figure::PerSecond),
        mib_per_second: figure(&sample, Figure::MibPerSecond),
        records_per_batch: figure(&sample, Figure::BatchRecords),
        late_share: late_share(&sample, appenders),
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

//! What growing costs: the latency of a log that is never truncated, and of one that reuses files.
//!
//! Records of 1 KiB arrive at random times. Both logs have default options.

use std::time::{Duration, Instant};

use ringwal::Log;

use crate::loads::appenders;
use crate::loads::load::Load;
use crate::loads::subject::{Subject, Wal};
use crate::rounds::{Bound, Figure, Outcome, Setup, interleave_for};

const RECORD_BYTES: usize = 1024;
const ROUNDS: usize = 3;
const RATES_MB: [u64; 6] = [10, 35, 45, 55, 80, 110];
const WARM_UP: Duration = Duration::from_millis(500);
/// A recycled log is truncated between two of these slices.
const SLICE: Duration = Duration::from_millis(500);
const SLICES: u32 = 4;

/// The goals on the cloud volume: a growing log's latency at a rate, relative to the lowest rate.
const GOALS: [(u64, f64); 3] = [(35, 1.15), (45, 1.35), (55, 1.35)];

pub(crate) fn growth(setup: &Setup) -> Outcome<Vec<Figure>> {
    if setup.skips_without_direct_io("growth")? {
        return Ok(Vec::new());
    }
    let recycled = new_log(setup)?;
    recycled.warm_up(RECORD_BYTES)?;
    let mut figures = Vec::new();
    let mut lowest_rate_millis = None;
    for rate in RATES_MB {
        let of_growing = |round| {
            let log = new_log(setup)?;
            let millis = mean_millis(&log, rate, round, || Ok(()))?;
            log.close_and_verify(Load::Ingest { record_bytes: RECORD_BYTES })?;
            Ok(millis)
        };
        let of_recycled = |round| mean_millis(&recycled, rate, round, || recycled.truncate());
        let [growing, reusing] = interleave_for(ROUNDS, [&of_growing, &of_recycled])?;
        let (millis, ratio) = (growing.median(), growing.over(&reusing));
        println!("{rate:>3} MB/s: {millis:.2} ms, and {:.2} recycled: {ratio}", reusing.median());
        let ratio = millis / *lowest_rate_millis.get_or_insert(millis);
        if let Some(&(_, goal)) = GOALS.iter().find(|(known, _)| *known == rate) {
            let name = format!("mean latency of a growing log at {rate} MB/s, of its lowest rate");
            figures.push(Figure::new(name, ratio, Bound::AtMost(goal)));
        }
    }
    recycled.close_and_verify(Load::Ingest { record_bytes: RECORD_BYTES })?;

    // Other disks have no goal.
    Ok(if setup.disk == "gp3" { figures } else { Vec::new() })
}

fn new_log(setup: &Setup) -> Outcome<Subject> {
    let dir = setup.new_dir()?;
    Ok(Subject::empty(Wal::Ringwal(Log::open(dir.path())?), dir))
}

fn mean_millis(
    log: &Subject,
    rate_mb: u64,
    round: usize,
    after_slice: impl Fn() -> Outcome<()>,
) -> Outcome<f64> {
    let gap = Duration::from_secs_f64(RECORD_BYTES as f64 / (rate_mb as f64 * 1e6));
    let arrivals = |time| {
        let end = Instant::now() + time;
        let millis =
            appenders::paced(log, RECORD_BYTES, gap, round as u64, || Instant::now() >= end);
        after_slice().and(millis)
    };
    arrivals(WARM_UP)?;
    Ok((0..SLICES).map(|_| arrivals(SLICE)).sum::<Outcome<f64>>()? / f64::from(SLICES))
}

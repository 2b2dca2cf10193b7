//! The terminal tables of `bench`.
//!
//! Columns are separated by spaces, no cell contains a space, and `-` marks an unavailable value.

use std::collections::BTreeSet;
use std::fmt;

use crate::lab::bench::args::BenchArgs;
use crate::lab::bench::recovery::{RECOVERY_FIGURES, Recovered};
use crate::lab::bench::report::aged::write_ages;
use crate::lab::bench::report::changed_options::ChangedOptions;
use crate::lab::bench::report::columns::{Named, write_named};
use crate::lab::bench::report::results::{
    BaselineResult, CaseResult, CaseRound, Environment, IngestResult, Ratio, RecoveryResult,
    Results, wal_design,
};
use crate::lab::measure::ingest::{INGEST_FIGURES, Ingested};
use crate::lab::measure::machine::Device;
use crate::lab::measure::rough::{cell, fewest, mark};
use crate::lab::measure::sample::{Figure, Sample};
use crate::lab::process::command_line;
use crate::lab::report::rows::{number, range};
use crate::util::text::count;

/// Displays all results.
pub(crate) struct Table<'a> {
    pub(crate) args: &'a BenchArgs,
    pub(crate) environment: &'a Environment<'a>,
    pub(crate) results: &'a Results,
}

impl fmt::Display for Table<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Table { args, environment, results } = self;
        let BenchArgs { rounds, secs, background, wide, .. } = **args;
        let (rounds, secs) = (count(rounds.into(), "round"), secs.as_secs_f64());
        let background = count(background.into(), "busy loop");
        let up_to = if results.is_partial { "up to " } else { "" };
        writeln!(f, "medians of {up_to}{rounds} of {secs} s, with {background}")?;
        if let Some(changed) = ChangedOptions::of(&command_line())
            && let Some(options) = changed.not_in(&ChangedOptions::default())
        {
            writeln!(f, "options: {options}")?;
        }
        writeln!(f, "file system: {}; {}", environment.filesystem, WriteOuts(environment.device))?;
        let logs = results.cases.iter().flat_map(|case| &case.rounds);
        for pinning in BTreeSet::from_iter(logs.map(|round| &round.backend.pinning)) {
            writeln!(f, "pinning: {pinning}")?;
        }
        if !results.recoveries.is_empty() || !results.ages.is_empty() {
            writeln!(f, "before each open: {}", environment.cache_drop)?;
        }
        if !wide {
            writeln!(
                f,
                "latencies are in microseconds; --help explains the columns, --wide shows all"
            )?;
        }
        writeln!(f)?;
        let has_wal = |case: &&CaseResult| case.rounds.iter().any(|it| it.wal.is_some());
        let logs: Vec<_> = results.cases.iter().map(case_row).collect();
        let wals = results.cases.iter().filter(has_wal).map(wal_row).collect();
        let recoveries = results.recoveries.iter().map(recovery_row).collect();
        let ingests = results.ingests.iter().map(ingest_row).collect();
        for rows in [logs, wals, ingests, recoveries].into_iter().filter(|rows| !rows.is_empty()) {
            write_named(f, rows, wide)?;
            writeln!(f)?;
        }
        if !results.ages.is_empty() {
            write_ages(f, &results.ages, wide)?;
        }
        if !results.baselines.is_empty() {
            write_named(f, results.baselines.iter().map(baseline_row).collect(), wide)?;
        }
        results.warnings(environment).iter().try_for_each(|line| writeln!(f, "{line}"))
    }
}

/// Says whether the device counts how often it writes out its cache.
pub(super) struct WriteOuts<'a>(pub(super) &'a Device);

impl fmt::Display for WriteOuts<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0.name {
            Ok(name) => {
                let cache = self.0.write_cache.as_deref().unwrap_or("unknown write cache");
                write!(f, "write-outs of the cache are counted for all of {name} ({cache})")?;
                if !self.0.counts_every_flush() {
                    write!(f, ", but not checked: it may not need them")?;
                }
                Ok(())
            }
            Err(reason) => write!(f, "write-outs of the cache are not counted: {reason}"),
        }
    }
}

/// The columns of a load, and the figures of a log or of the baseline WAL under it.
fn load_cells(result: &CaseResult, rounds: &[&Sample]) -> Named {
    let case = &result.case;
    let median = |figure, digits| cell(rounds, figure, |it| number(Some(it), digits));
    vec![
        ("mode", case.mode.to_string()),
        ("threads", case.threads.to_string()),
        ("size", case.size.to_string()),
        ("window", case.window.to_string()),
        ("think", case.think.as_micros().to_string()),
        ("burst", case.burst.to_string()),
        ("rate", number(case.rate().map(f64::from), 0)),
        ("segments", case.segments().to_owned()),
        ("outgrown", outgrown(result)),
        ("acked/s", median(Figure::PerSecond, 0)),
        ("mean", if_paced(result, median(Figure::Mean, 0))),
        ("p50", median(Figure::P50, 0)),
        ("p99", median(Figure::P99, 0)),
        ("p99.9", median(Figure::P999, 0)),
        ("max", median(Figure::Max, 0)),
        ("cpu-us", median(Figure::CpuMicros, 2)),
        ("stolen", median(Figure::Stolen, 2)),
        ("write-outs", median(Figure::Flushes, 4)),
        ("bytes", median(Figure::Bytes, 0)),
        ("padding", median(Figure::Padding, 2)),
        ("batch", median(Figure::BatchRecords, 1)),
    ]
}

fn case_row(result: &CaseResult) -> Named {
    let ratio = |of: Ratio| number(result.ratio(of), 3);
    let ranged = |of: Ratio| range(result.rounds.iter().map(of));
    let mut row = load_cells(result, &result.samples());
    row.extend([
        ("x-floor", ratio(|round| round.to_baseline)),
        ("floor-range", ranged(|round| round.to_baseline)),
        ("x-ideal", ratio(|round| round.to_batch_bound)),
        ("ideal-range", ranged(|round| round.to_batch_bound)),
        ("x-hand", ratio(|round| round.to_wal)),
        ("hand-range", ranged(|round| round.to_wal)),
        ("x-hand-mean", if_paced(result, ratio(CaseRound::to_wal_mean))),
        ("x-hand-p99", p99_to_wal(result, 3).unwrap_or_else(|| "-".to_owned())),
        ("x-prepared", ratio(|round| round.to_prepared)),
        ("prepared-range", ranged(|round| round.to_prepared)),
        ("x-std", ratio(|round| round.to_std)),
        ("std-range", ranged(|round| round.to_std)),
        ("x-hand-std", ratio(CaseRound::std_to_wal)),
        ("x-first", ratio(|round| round.first_append_flushes)),
        ("strategy", result.strategies()),
        ("compared", result.compared().to_string()),
        ("explained", explained(result.rounds.iter().map(|round| round.unexplained))),
        ("rounds", result.rounds.len().to_string()),
    ]);
    row
}

/// The ratio of the log's p99 to the baseline WAL's, which is rough if either is.
pub(super) fn p99_to_wal(result: &CaseResult, digits: usize) -> Option<String> {
    let mark = mark(Figure::P99, fewest(&result.all_samples()));
    Some(format!("{mark}{:.digits$}", result.ratio(CaseRound::to_wal_p99)?))
}

/// Without pauses or a rate, the mean latency follows from the throughput, and needs no column.
fn if_paced(result: &CaseResult, cell: String) -> String {
    if result.case.is_paced() { cell } else { "-".to_owned() }
}

/// The row of the baseline WAL for a case.
fn wal_row(result: &CaseResult) -> Named {
    let rounds = || result.rounds.iter().filter_map(|round| round.wal.as_ref());
    let mut row = load_cells(result, &result.wal_samples());
    row.retain(|(name, _)| !["burst", "outgrown", "bytes", "padding"].contains(name));
    row.insert(0, ("by-hand", wal_design(result.case.mode).to_owned()));
    row.push(("compared", rounds().map(|round| round.compared).sum::<u64>().to_string()));
    row.push(("explained", explained(rounds().map(|round| round.unexplained))));
    row
}

fn baseline_row(result: &BaselineResult) -> Named {
    let median = |figure, digits| cell(&result.samples(), figure, |it| number(Some(it), digits));
    vec![
        ("floor", result.baseline.name().to_owned()),
        ("at-once", result.baseline.outstanding().to_string()),
        ("size", result.baseline.size().to_string()),
        ("per-s", median(Figure::PerSecond, 0)),
        ("MiB/s", median(Figure::MibPerSecond, 1)),
        ("p50", median(Figure::P50, 0)),
        ("p99", median(Figure::P99, 0)),
        ("p99.9", median(Figure::P999, 0)),
        ("max", median(Figure::Max, 0)),
        ("write-outs", median(Figure::Flushes, 4)),
        ("explained", explained(result.rounds.iter().map(|(_, unexplained)| *unexplained))),
    ]
}

pub(super) fn ingest_row(result: &IngestResult) -> Named {
    let mut row = vec![
        ("ingest", "sustained".to_owned()),
        ("size", result.case.size.to_string()),
        ("window", result.case.window.to_string()),
    ];
    let samples = Vec::from_iter(result.rounds.iter().map(|round| &round.log));
    row.extend(INGEST_FIGURES.map(|(figure, _, name, digits)| match name {
        "p99" => (name, cell(&samples, Figure::P99, |it| number(Some(it), digits))),
        _ => (name, number(result.median(figure), digits)),
    }));
    row.push(("raw-range", range(result.rounds.iter().map(Ingested::ratio))));
    row.push(("compared", result.compared().to_string()));
    row
}

fn recovery_row(result: &RecoveryResult) -> Named {
    let last = |of: fn(&Recovered) -> u64| number(result.rounds.last().map(|it| of(it) as f64), 0);
    let mut row = vec![
        ("recovery", "cold".to_owned()),
        ("size", result.size.to_string()),
        ("records", last(|it| it.records)),
        ("bytes", last(|it| it.bytes)),
    ];
    row.extend(RECOVERY_FIGURES.map(|(figure, _, name)| (name, number(result.median(figure), 3))));
    row
}

pub(super) fn outgrown(result: &CaseResult) -> String {
    if result.is_outgrown() { "YES" } else { "no" }.to_owned()
}

/// `NO` if any round is unexplained, `-` if one was not judged.
pub(super) fn explained(rounds: impl Iterator<Item = Option<bool>>) -> String {
    let rounds: Vec<_> = rounds.collect();
    let word = if rounds.contains(&Some(true)) {
        "NO"
    } else if rounds.contains(&None) {
        "-"
    } else {
        "yes"
    };
    word.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_unexplained_round_is_enough_and_one_unjudged_says_so() {
        assert_eq!(explained([Some(false), Some(true)].into_iter()), "NO");
        assert_eq!(explained([Some(false)].into_iter()), "yes");
        assert_eq!(explained([Some(false), None].into_iter()), "-");
    }

    #[test]
    fn an_unjudged_round_does_not_hide_an_unexplained_one() {
        assert_eq!(explained([None, Some(true)].into_iter()), "NO");
    }
}

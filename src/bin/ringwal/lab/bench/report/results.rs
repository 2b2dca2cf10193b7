//! The results of a run: every case and baseline, round by round, and their ratios.
//!
//! Ratios are computed within a round, from interleaved measurements, and the median is taken
//! afterwards. Drift during the run then affects both sides equally.

use std::collections::BTreeSet;

use ringwal::{Backend, Metrics};

use crate::lab::bench::aged::AgedResult;
use crate::lab::bench::recovery::{Recovered, RecoveryFigure};
use crate::lab::measure::baseline::raw::Baseline;
use crate::lab::measure::case::{Case, Mode};
use crate::lab::measure::ingest::{IngestCase, IngestFigure, Ingested};
use crate::lab::measure::machine::Device;
use crate::lab::measure::machine::cache_drop::CacheDrop;
use crate::lab::measure::machine::cpu_steal::CpuSteal;
use crate::lab::measure::rough;
use crate::lab::measure::sample::{Figure, Sample, median};

/// The warning for a case that wrote more than was prepared.
pub(crate) const OUTGROWN: &str = "a log wrote more than was prepared, and grew during the \
    measurement.";
/// The warning for a case that could not keep up with its arrivals.
pub(crate) const OVERLOADED: &str = "a log acknowledged fewer records than arrived. Either the \
    disk stalled, or the rate is too high and the latency grows with --secs. If that happens in \
    every run, lower --rate or raise --window.";
/// The warning for a throughput that the device's flush count cannot explain.
pub(crate) const UNEXPLAINED: &str = "the device wrote out its cache too rarely for what was \
    acknowledged. The storage may be ignoring syncs.";

/// The warning for a run that did not finish.
pub(crate) const PARTIAL: &str = "a signal stopped the run. Cases can be missing, or have fewer \
    rounds than were asked for.";

/// The environment of a run.
pub(crate) struct Environment<'a> {
    pub(crate) device: &'a Device,
    pub(crate) filesystem: &'a str,
    /// Why syncs on this mount are not durable.
    pub(crate) mount_warnings: &'a [String],
    /// Why the raw baselines do not use direct I/O.
    pub(crate) not_direct: Option<&'a str>,
    pub(crate) cache_drop: CacheDrop,
    /// Whether an acknowledgement waits for a sync.
    pub(crate) is_synced: bool,
    pub(crate) steal: CpuSteal,
}

/// A case, round by round.
pub(crate) struct CaseResult {
    pub(crate) case: Case,
    pub(crate) rounds: Vec<CaseRound>,
}

/// One measurement of a case.
pub(crate) struct CaseRound {
    pub(crate) sample: Sample,
    /// Records verified after the log was reopened.
    pub(crate) compared: u64,
    /// The backend, and why it was chosen.
    pub(crate) backend: Backend,
    /// The log's metrics, including the warm-up.
    pub(crate) metrics: Metrics,
    /// Throughput relative to one write and sync per record.
    pub(crate) to_baseline: Option<f64>,
    /// Throughput relative to one write and sync for all outstanding records.
    pub(crate) to_batch_bound: Option<f64>,
    /// Throughput relative to the baseline WAL.
    pub(crate) to_wal: Option<f64>,
    /// Throughput of a growing log relative to the same log with prepared segments.
    pub(crate) to_prepared: Option<f64>,
    /// Throughput relative to the same log on the std backend.
    pub(crate) to_std: Option<f64>,
    /// Latency of the first append to a growing log, in units of one raw write and sync.
    pub(crate) first_append_flushes: Option<f64>,
    /// Whether the device flushed too rarely for this throughput. `None` if it cannot be judged.
    pub(crate) unexplained: Option<bool>,
    /// The most bytes that the log or one that it is compared with wrote, if fewer were prepared.
    pub(crate) outgrown_to: Option<u64>,
    /// The baseline WAL under the same load.
    pub(crate) wal: Option<WalRound>,
    /// The same log on the std backend.
    pub(crate) on_std: Option<Sample>,
}

/// One measurement of the baseline WAL.
pub(crate) struct WalRound {
    pub(crate) sample: Sample,
    /// Records verified when the file was read back.
    pub(crate) compared: u64,
    pub(crate) unexplained: Option<bool>,
}

/// A ratio of a case in a round.
pub(crate) type Ratio = fn(&CaseRound) -> Option<f64>;

/// All ratios of cases, with their names in JSON.
pub(crate) const RATIOS: [(Ratio, &str); 9] = [
    (|round| round.to_baseline, "ratio_to_floor"),
    (|round| round.to_batch_bound, "ratio_to_ideal"),
    (|round| round.to_wal, "ratio_to_by_hand"),
    (CaseRound::to_wal_mean, "ratio_of_mean_to_by_hand"),
    (CaseRound::to_wal_p99, "ratio_of_p99_to_by_hand"),
    (|round| round.to_prepared, "ratio_to_prepared"),
    (|round| round.to_std, "ratio_to_std"),
    (CaseRound::std_to_wal, "ratio_of_std_to_by_hand"),
    (|round| round.first_append_flushes, "first_append_in_flushes"),
];

/// The design of the baseline WAL for a mode, as named in the table and in JSON.
pub(crate) fn wal_design(mode: Mode) -> &'static str {
    match mode {
        Mode::Blocking | Mode::Batch => "group-commit",
        Mode::Async | Mode::Tasks | Mode::Arrivals { .. } => "writer-thread",
    }
}

/// A baseline, round by round.
pub(crate) struct BaselineResult {
    pub(crate) baseline: Baseline,
    pub(crate) rounds: Vec<(Sample, Option<bool>)>,
}

/// A case of sustained ingest, round by round.
pub(crate) struct IngestResult {
    pub(crate) case: IngestCase,
    pub(crate) rounds: Vec<Ingested>,
}

/// The recoveries of a log, round by round.
pub(crate) struct RecoveryResult {
    /// The record size.
    pub(crate) size: usize,
    pub(crate) rounds: Vec<Recovered>,
}

#[derive(Default)]
pub(crate) struct Results {
    pub(crate) cases: Vec<CaseResult>,
    pub(crate) baselines: Vec<BaselineResult>,
    pub(crate) ingests: Vec<IngestResult>,
    pub(crate) recoveries: Vec<RecoveryResult>,
    pub(crate) ages: Vec<AgedResult>,
    /// Baselines that were left out, and why.
    pub(crate) left_out: Vec<(&'static str, String)>,
    /// Whether a signal stopped the run.
    pub(crate) is_partial: bool,
}

impl CaseResult {
    pub(crate) fn samples(&self) -> Vec<&Sample> {
        self.rounds.iter().map(|round| &round.sample).collect()
    }

    pub(crate) fn wal_samples(&self) -> Vec<&Sample> {
        self.rounds.iter().filter_map(|round| Some(&round.wal.as_ref()?.sample)).collect()
    }

    pub(crate) fn median(&self, figure: Figure) -> Option<f64> {
        median(self.rounds.iter().map(|round| round.sample.figure(figure)))
    }

    /// The median of a per-round ratio.
    pub(crate) fn ratio(&self, ratio: Ratio) -> Option<f64> {
        median(self.rounds.iter().map(ratio))
    }

    /// The median of a metric of the baseline WAL.
    pub(crate) fn wal_median(&self, figure: Figure) -> Option<f64> {
        median(self.wal_samples().iter().map(|sample| sample.figure(figure)))
    }

    pub(crate) fn compared(&self) -> u64 {
        self.rounds.iter().map(|round| round.compared).sum()
    }

    /// Whether the log, or one that it is compared with, fell behind the arrivals in any round.
    pub(crate) fn is_overloaded(&self) -> bool {
        let Some(rate) = self.case.rate() else { return false };
        self.all_samples().iter().any(|sample| sample.is_behind(rate))
    }

    /// The samples of the log and of those that it is compared with.
    pub(crate) fn all_samples(&self) -> Vec<&Sample> {
        let on_std = self.rounds.iter().filter_map(|round| round.on_std.as_ref()).collect();
        [self.samples(), self.wal_samples(), on_std].concat()
    }

    pub(crate) fn is_outgrown(&self) -> bool {
        self.rounds.iter().any(|round| round.outgrown_to.is_some())
    }

    pub(crate) fn is_unexplained(&self) -> bool {
        self.rounds.iter().any(|round| {
            let wal = round.wal.as_ref().and_then(|it| it.unexplained);
            round.unexplained == Some(true) || wal == Some(true)
        })
    }

    /// The strategies in use, each once.
    pub(crate) fn strategies(&self) -> String {
        let names = self.rounds.iter().map(|round| round.backend.strategy.name());
        Vec::from_iter(BTreeSet::from_iter(names)).join("+")
    }
}

impl CaseRound {
    /// The mean latency relative to the baseline WAL.
    pub(crate) fn to_wal_mean(&self) -> Option<f64> {
        self.latency_to_wal(Figure::Mean)
    }

    /// The p99 latency relative to the baseline WAL.
    pub(crate) fn to_wal_p99(&self) -> Option<f64> {
        self.latency_to_wal(Figure::P99)
    }

    fn latency_to_wal(&self, figure: Figure) -> Option<f64> {
        let wal = self.wal.as_ref()?.sample.figure(figure)?;
        (wal > 0.0).then_some(self.sample.figure(figure)? / wal)
    }

    /// Throughput on the std backend relative to the baseline WAL.
    pub(crate) fn std_to_wal(&self) -> Option<f64> {
        let wal = self.wal.as_ref()?.sample.figure(Figure::PerSecond)?;
        let on_std = self.on_std.as_ref()?.figure(Figure::PerSecond)?;
        (wal > 0.0).then_some(on_std / wal)
    }
}

impl BaselineResult {
    pub(crate) fn samples(&self) -> Vec<&Sample> {
        self.rounds.iter().map(|(sample, _)| sample).collect()
    }

    pub(crate) fn median(&self, figure: Figure) -> Option<f64> {
        median(self.rounds.iter().map(|(sample, _)| sample.figure(figure)))
    }

    pub(crate) fn is_unexplained(&self) -> bool {
        self.rounds.iter().any(|(_, unexplained)| *unexplained == Some(true))
    }
}

impl IngestResult {
    pub(crate) fn median(&self, figure: IngestFigure) -> Option<f64> {
        median(self.rounds.iter().map(figure))
    }

    pub(crate) fn compared(&self) -> u64 {
        self.rounds.iter().map(|round| round.metrics.records).sum()
    }
}

impl RecoveryResult {
    pub(crate) fn median(&self, figure: RecoveryFigure) -> Option<f64> {
        median(self.rounds.iter().map(|round| Some(figure(round))))
    }
}

impl Results {
    /// Keeps the cases that had finished a round when a signal came. Returns whether there are any.
    pub(crate) fn keep_finished(&mut self) -> bool {
        self.is_partial = true;
        self.cases.retain(|it| !it.rounds.is_empty());
        self.ingests.retain(|it| !it.rounds.is_empty());
        self.recoveries.retain(|it| !it.rounds.is_empty());
        self.ages.iter_mut().for_each(|it| it.rows.retain(|row| !row.rounds.is_empty()));
        self.ages.retain(|it| !it.rows.is_empty());
        self.cases.len() + self.ingests.len() + self.recoveries.len() + self.ages.len() > 0
    }

    /// Explains the marks of rough percentiles.
    fn rough_notes(&self) -> impl Iterator<Item = String> {
        let mut samples = Vec::from_iter(self.cases.iter().flat_map(CaseResult::all_samples));
        samples.extend(self.ingests.iter().flat_map(|it| &it.rounds).map(|round| &round.log));
        // A longer run gives the sequential baselines no more samples.
        let synced = self.baselines.iter().filter(|it| it.baseline.is_synced());
        samples.extend(synced.flat_map(BaselineResult::samples));
        let fewest = rough::fewest(&samples);
        let notes = rough::TAILS.into_iter().filter_map(move |it| rough::note(it.0, fewest));
        notes.map(|note| format!("~ rough: {note}"))
    }

    /// The warnings about a run, one line each, for the terminal and the page.
    pub(crate) fn warnings(&self, environment: &Environment<'_>) -> Vec<String> {
        let mut lines = Vec::from_iter(self.is_partial.then(|| format!("PARTIAL: {PARTIAL}")));
        lines.extend(environment.mount_warnings.iter().map(|why| format!("NOT DURABLE: {why}")));
        lines.extend(environment.steal.warnings("benchmark"));
        let recoveries = self.recoveries.iter().flat_map(|result| &result.rounds);
        if let Some(reason) = recoveries.flat_map(|it| &it.not_direct).last() {
            lines.push(format!("the raw read went through the page cache: {reason}"));
        }
        let ingests = self.ingests.iter().flat_map(|result| &result.rounds);
        if let Some(reason) = ingests.flat_map(|it| &it.not_direct).last() {
            lines.push(format!("the raw write went through the page cache: {reason}"));
        }
        if !self.baselines.is_empty() {
            lines
                .extend(self.left_out.iter().map(|(name, why)| format!("left out: {name}: {why}")));
            lines.extend(environment.not_direct.map(|reason| {
                format!("the raw baselines use the page cache, without direct I/O: {reason}")
            }));
        }
        if self.cases.iter().any(CaseResult::is_overloaded) {
            lines.push(format!("OVERLOADED: {OVERLOADED}"));
        }
        let rounds = self.cases.iter().flat_map(|case| &case.rounds);
        if let Some(bytes) = rounds.filter_map(|round| round.outgrown_to).max() {
            // Twice as much, because a log that need not grow is faster.
            let mib = (2 * bytes).div_ceil(1 << 20);
            lines.push(format!("OUTGROWN: {OUTGROWN} Use --prepare {mib}MiB, or lower --secs."));
        }
        if self.cases.iter().any(CaseResult::is_unexplained)
            || self.baselines.iter().any(BaselineResult::is_unexplained)
        {
            lines.push(format!("UNEXPLAINED: {UNEXPLAINED}"));
        }
        lines.extend(self.rough_notes());
        lines
    }

    pub(crate) fn baseline(&self, baseline: Baseline) -> Option<&BaselineResult> {
        self.baselines.iter().find(|it| it.baseline == baseline)
    }

    /// Whether the baseline was already measured in `round`, counted from 0.
    pub(crate) fn has_baseline(&self, baseline: &Baseline, round: usize) -> bool {
        self.baseline(*baseline).is_some_and(|it| round < it.rounds.len())
    }

    pub(crate) fn add_baseline(
        &mut self,
        baseline: Baseline,
        sample: Sample,
        unexplained: Option<bool>,
    ) {
        let round = (sample, unexplained);
        match self.baselines.iter_mut().find(|result| result.baseline == baseline) {
            Some(result) => result.rounds.push(round),
            None => self.baselines.push(BaselineResult { baseline, rounds: vec![round] }),
        }
    }
}

/// The baselines that alternate with the log. Arrivals have no fixed number of outstanding records,
/// and so no ideal batch.
pub(crate) fn interleaved_baselines(case: &Case) -> Vec<Baseline> {
    match case.mode {
        Mode::Arrivals { .. } => vec![pwrite(case)],
        _ => vec![pwrite(case), batch_bound(case)],
    }
}

/// The baselines of a case that need a ring.
pub(crate) fn ring_baselines(case: &Case) -> Vec<Baseline> {
    let (size, depth) = (case.size, case.ring_depth());
    match case.mode {
        Mode::Tasks | Mode::Arrivals { .. } => Vec::new(),
        _ => vec![
            Baseline::Dsync { depth, size },
            Baseline::Linked { depth: 1, size },
            Baseline::Linked { depth, size },
        ],
    }
}

/// The baseline for one write and sync at a time.
pub(crate) fn pwrite(case: &Case) -> Baseline {
    Baseline::Pwrite { size: case.size }
}

/// The bound for one batch of all outstanding records of a case.
pub(crate) fn batch_bound(case: &Case) -> Baseline {
    Baseline::BatchBound { records: case.outstanding(), size: case.size }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lab::measure::sample::tests::sample;

    #[test]
    fn baselines_are_found_by_round() {
        let mut results = Results::default();
        let (one, other) = (Baseline::Pwrite { size: 100 }, Baseline::Pwrite { size: 200 });
        results.add_baseline(one, sample(1000, None), None);
        results.add_baseline(one, sample(2000, None), None);
        assert!(results.has_baseline(&one, 1) && !results.has_baseline(&one, 2));
        assert!(!results.has_baseline(&other, 0));
        assert_eq!(results.baselines[0].median(Figure::PerSecond), Some(750.0));
    }
}

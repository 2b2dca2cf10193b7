//! The results of the loads, as a Markdown table.
//!
//! Ratios, means and rates are medians over the slices. One slice has too few records for a p99,
//! so that is taken over all of them.

use std::fmt;
use std::time::Duration;

use ringwal::BackendKind;

use crate::loads::load::Plan;
use crate::loads::subject::Verified;
use crate::rounds::Samples;

pub(super) struct Slice {
    pub(super) latencies: Vec<Duration>,
    pub(super) records: u64,
    pub(super) seconds: f64,
    /// The device's writes, if they are known.
    pub(super) writes: Option<f64>,
}

/// One log under one load.
#[derive(Default)]
pub(super) struct Results {
    pub(super) slices: Vec<Slice>,
    pub(super) verified: Vec<Verified>,
}

impl Results {
    fn mean_seconds(&self) -> Samples {
        let mean = |all: &[Duration]| all.iter().sum::<Duration>().as_secs_f64() / all.len() as f64;
        Samples(self.slices.iter().map(|slice| mean(&slice.latencies)).collect())
    }

    fn median_seconds(&self) -> Samples {
        let median =
            |all: &[Duration]| Samples(all.iter().map(Duration::as_secs_f64).collect()).median();
        Samples(self.slices.iter().map(|slice| median(&slice.latencies)).collect())
    }

    fn p99_seconds(&self) -> f64 {
        let all = self.slices.iter().flat_map(|slice| &slice.latencies);
        Samples(all.map(Duration::as_secs_f64).collect()).quantile(0.99)
    }

    fn records_per_second(&self) -> Samples {
        Samples(self.slices.iter().map(|slice| slice.records as f64 / slice.seconds).collect())
    }

    fn writes_per_second(&self) -> Option<Samples> {
        let rates = self.slices.iter().map(|slice| Some(slice.writes? / slice.seconds));
        Some(Samples(rates.collect::<Option<_>>()?))
    }
}

pub(super) fn print_header(disk: &str, sync: Duration, backends: &[BackendKind]) {
    let names: Vec<String> = backends.iter().map(BackendKind::to_string).collect();
    let names = names.join(" / ");
    println!(
        "Disk: {disk}; one sync takes {sync:.2?}. The first figures are the mean latency\n\
         relative to a writer thread; for ingest, they are the relative rate. Then comes the\n\
         relative median latency, and both figures of the minimal linked log. The others are for\n\
         {names} / writer thread / minimal linked log.\n\n\
         | load | {names} | median | linked | mean, in syncs | p99, in syncs | device writes/s |\n\
         |---|---|---|---|---|---|---|"
    );
}

pub(super) struct Row {
    pub(super) plan: Plan,
    pub(super) rounds: u32,
    pub(super) backends: &'static [BackendKind],
    /// ringwal on each of the backends, the writer thread, and any minimal linked log.
    pub(super) logs: Vec<Results>,
}

impl Row {
    pub(super) fn new(plan: Plan, backends: &'static [BackendKind]) -> Row {
        Row { plan, rounds: 0, backends, logs: Vec::new() }
    }

    /// Whether the minimal linked log runs too. It shows the cost of a commit, which ingest hides.
    #[cfg(ringwal_uring)]
    pub(super) fn has_linked_log(&self) -> bool {
        self.backends.contains(&BackendKind::Uring) && !self.plan.load.is_ingest()
    }

    /// A log's mean latency or rate of ingest, relative to the hand-written log, slice by slice.
    pub(super) fn ratio(&self, log: &Results) -> Samples {
        let is_rate = self.plan.load.is_ingest();
        let figure = if is_rate { Results::records_per_second } else { Results::mean_seconds };
        figure(log).over(&figure(self.hand_written()))
    }

    /// The same for the median latency.
    pub(super) fn median_ratio(&self, log: &Results) -> Samples {
        log.median_seconds().over(&self.hand_written().median_seconds())
    }

    fn on_backends(&self) -> &[Results] {
        &self.logs[..self.backends.len()]
    }

    fn hand_written(&self) -> &Results {
        &self.logs[self.backends.len()]
    }

    pub(super) fn print_details(&self) {
        let verified = || self.logs.iter().flat_map(|log| &log.verified);
        println!(
            "{}: {} in {} slices; {} records/s; verified {} of {} records",
            self.plan.load,
            cell(self.on_backends(), |log| self.ratio(log).to_string()),
            self.hand_written().slices.len(),
            cell(&self.logs, |log| format!("{:.0}", log.records_per_second().median())),
            verified().map(|round| round.compared).sum::<u64>(),
            verified().map(|round| round.acknowledged).sum::<u64>(),
        );
        println!(
            "  median latency: {}; {} ms",
            cell(self.on_backends(), |log| self.median_ratio(log).to_string()),
            cell(&self.logs, |log| format!("{:.2}", log.median_seconds().median() * 1e3)),
        );
        let is_outgrown = |round: &Verified| round.written_bytes > self.plan.file_bytes();
        if !self.plan.load.is_ingest() && verified().any(is_outgrown) {
            println!("  warning: a log outgrew its prepared file, which slowed it; run this again");
        }
    }
}

fn cell(logs: &[Results], figure: impl Fn(&Results) -> String) -> String {
    let figures: Vec<String> = logs.iter().map(figure).collect();
    figures.join(" / ")
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sync = self.plan.sync.as_secs_f64();
        let ratio = cell(self.on_backends(), |log| format!("{:.2}", self.ratio(log).median()));
        let median =
            cell(self.on_backends(), |log| format!("{:.2}", self.median_ratio(log).median()));
        let linked = cell(&self.logs[self.backends.len() + 1..], |log| {
            format!("{:.2}; {:.2}", self.ratio(log).median(), self.median_ratio(log).median())
        });
        let mean = cell(&self.logs, |log| format!("{:.2}", log.mean_seconds().median() / sync));
        let p99 = cell(&self.logs, |log| format!("{:.1}", log.p99_seconds() / sync));
        let writes = cell(&self.logs, |log| match log.writes_per_second() {
            Some(rates) => format!("{:.0}", rates.median()),
            None => "-".to_owned(),
        });
        let load = self.plan.load;
        write!(f, "| {load} | {ratio} | {median} | {linked} | {mean} | {p99} | {writes} |")
    }
}

//! The results of the loads, as a Markdown table.
//!
//! Ratios, means and rates are medians over the slices. One slice has too few records for a p99,
//! so that is taken over all of them.

use std::fmt;
use std::time::Duration;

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

pub(super) fn print_header(disk: &str, sync: Duration) {
    println!(
        "Disk: {disk}; one sync takes {sync:.2?}. The first two figures are the mean latency\n\
         relative to a writer thread; for ingest, they are the relative rate. Then comes the\n\
         relative median latency of both. The others are for io_uring / std / writer thread.\n\n\
         | load | io_uring | std | median | mean, in syncs | p99, in syncs | device writes/s |\n\
         |---|---|---|---|---|---|---|"
    );
}

pub(super) struct Row {
    pub(super) plan: Plan,
    pub(super) rounds: u32,
    /// ringwal on io_uring, ringwal on the std backend, and the hand-written log.
    pub(super) logs: [Results; 3],
}

impl Row {
    /// Both backends relative to the hand-written log, slice by slice.
    pub(super) fn ratios(&self) -> [Samples; 2] {
        let is_rate = self.plan.load.is_ingest();
        self.relative(if is_rate { Results::records_per_second } else { Results::mean_seconds })
    }

    /// The same for the median latency.
    pub(super) fn median_ratios(&self) -> [Samples; 2] {
        self.relative(Results::median_seconds)
    }

    fn relative(&self, figure: fn(&Results) -> Samples) -> [Samples; 2] {
        let [uring, std, hand_written] = self.logs.each_ref().map(figure);
        [uring.over(&hand_written), std.over(&hand_written)]
    }

    fn cell(&self, figure: impl Fn(&Results) -> String) -> String {
        self.logs.each_ref().map(figure).join(" / ")
    }

    pub(super) fn print_details(&self) {
        let verified = || self.logs.iter().flat_map(|log| &log.verified);
        let [on_uring, _] = self.ratios();
        println!(
            "{}: io_uring {on_uring} in {} slices; {} records/s; verified {} of {} records",
            self.plan.load,
            on_uring.0.len(),
            self.cell(|log| format!("{:.0}", log.records_per_second().median())),
            verified().map(|round| round.compared).sum::<u64>(),
            verified().map(|round| round.acknowledged).sum::<u64>(),
        );
        if verified().any(|round| round.is_outgrown) {
            println!("  warning: a log outgrew its prepared file, which slowed it; run this again");
        }
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sync = self.plan.sync.as_secs_f64();
        let [uring, std] = self.ratios().map(|ratio| ratio.median());
        let median = self.median_ratios().map(|ratio| format!("{:.2}", ratio.median())).join(" / ");
        let mean = self.cell(|log| format!("{:.2}", log.mean_seconds().median() / sync));
        let p99 = self.cell(|log| format!("{:.1}", log.p99_seconds() / sync));
        let writes = self.cell(|log| match log.writes_per_second() {
            Some(rates) => format!("{:.0}", rates.median()),
            None => "-".to_owned(),
        });
        let load = self.plan.load;
        write!(f, "| {load} | {uring:.2} | {std:.2} | {median} | {mean} | {p99} | {writes} |")
    }
}

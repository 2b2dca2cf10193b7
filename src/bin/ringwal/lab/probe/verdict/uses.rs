//! The workloads that a disk is graded for, and their latency limits.

use std::fmt;

use crate::lab::probe::findings::{Findings, Times};
use crate::lab::probe::verdict::stalls::{STALL_MILLIS, slowest_alone};
use crate::lab::report::quantity::{Count, Micros, micros};

/// From best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Grade {
    Good,
    Usable,
    TooSlow,
    /// The disk may lose acknowledged writes, so its speed is irrelevant.
    NotDurable,
}

impl fmt::Display for Grade {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Grade::Good => "good",
            Grade::Usable => "usable",
            Grade::TooSlow => "too slow",
            Grade::NotDurable => "not durable",
        })
    }
}

/// The grade of a disk for one workload.
#[derive(Clone, Debug)]
pub(crate) struct Judged {
    /// The workload's name in `--require`.
    pub(crate) name: &'static str,
    /// The workload's name in a sentence, with its article.
    pub(crate) what: &'static str,
    /// What the grade measures, and so which programs it applies to.
    pub(crate) about: &'static str,
    pub(crate) grade: Grade,
    /// The measured values and their limits.
    pub(crate) reason: String,
    /// Where the limits come from.
    pub(crate) source: &'static str,
    /// The graded latencies.
    pub(crate) times: Times,
    pub(crate) limits: &'static [Limit],
    pub(crate) fails_etcd: bool,
}

/// A workload and its latency limits.
#[derive(Debug)]
pub(crate) struct Use {
    pub(crate) name: &'static str,
    what: &'static str,
    about: &'static str,
    /// The appenders of the graded log, or `None` for etcd's job.
    pub(crate) appenders: Option<usize>,
    limits: &'static [Limit],
    source: &'static str,
}

/// The limits of one latency metric, in milliseconds.
#[derive(Debug)]
pub(crate) struct Limit {
    name: &'static str,
    figure: fn(&Times) -> f64,
    good: f64,
    usable: f64,
}

static USES: [Use; 3] = [
    Use {
        name: "raft",
        what: "a Raft log",
        about: "This grades the disk itself: the p99 is that of fdatasync in the fio job for etcd, \
                and the max is that of all rows with one write in flight",
        appenders: None,
        limits: &[
            Limit { name: "p99", figure: |times| times.p99, good: 10.0, usable: 100.0 },
            Limit { name: "max", figure: |times| times.max, good: STALL_MILLIS, usable: 1000.0 },
        ],
        source: "etcd's FAQ asks for an fsync p99 below 10 ms. The other limits are ringwal's own \
                 rule of thumb, based on etcd's default heartbeat interval of 100 ms and election \
                 timeout of 1 s (etcd.io/docs: FAQ, Tuning)",
    },
    Use {
        name: "oltp",
        what: "an OLTP log",
        about: "This grades ringwal's group commit on this disk. Another database, such as \
                PostgreSQL, can take more than twice as long to commit",
        appenders: Some(16),
        limits: &[Limit { name: "mean", figure: |times| times.mean, good: 5.0, usable: 15.0 }],
        source: "These limits are ringwal's own rule of thumb: a mean commit latency of up to 5 ms \
                 is good, and up to 15 ms is usable",
    },
    Use {
        name: "events",
        what: "an event store",
        about: "This grades ringwal's group commit on this disk, and no other event store",
        appenders: Some(1000),
        limits: &[Limit { name: "p99", figure: |times| times.p99, good: 100.0, usable: 1000.0 }],
        source: "These limits are ringwal's own rule of thumb: a p99 latency of up to 100 ms is \
                 good, and up to 1 s is usable",
    },
];

/// The graded latencies, and a description of their load.
fn measured(findings: &Findings, appenders: Option<usize>) -> Option<(Times, String)> {
    if let Some(appenders) = appenders {
        let row = findings.logs.iter().find(|it| it.appenders == appenders)?;
        let load = format!("{}, {} appends/s", row.describe_appenders(), Count(row.per_second));
        return Some((row.times, load));
    }
    let (_, sync) = findings.raft()?;
    let slowest = slowest_alone(findings)?;
    let load = format!("one write in flight; the max is from {}", slowest.name);
    Some((Times { max: slowest.times.max, ..sync }, load))
}

/// Grades the disk for each workload that was measured.
pub(super) fn judge(findings: &Findings, not_durable: bool) -> Vec<Judged> {
    USES.iter().filter_map(|it| it.judge(findings, not_durable)).collect()
}

impl Use {
    pub(crate) fn parse(name: &str) -> Result<&'static Use, String> {
        let names = USES.each_ref().map(|it| it.name).join(", ");
        USES.iter().find(|it| it.name == name).ok_or(format!("the use must be one of: {names}"))
    }

    fn judge(&self, findings: &Findings, not_durable: bool) -> Option<Judged> {
        let Use { name, what, about, appenders, limits, source } = *self;
        let (times, load) = measured(findings, appenders)?;
        let worst = limits.iter().map(|limit| limit.grade(&times)).max()?;
        let grade = if not_durable { Grade::NotDurable } else { worst };
        let shown: Vec<String> = limits.iter().map(|it| it.shown(&times)).collect();
        let mut reason = format!("{} with {load}", shown.join(", "));
        let fails_etcd = appenders.is_none() && limits[0].grade(&times) != Grade::Good;
        if fails_etcd {
            reason += "; the disk fails etcd's requirement of a p99 below 10 ms";
        }
        if times.has_few_samples() {
            reason += &format!("; only {} samples, so raise --secs to be sure", times.count);
        }
        Some(Judged { name, what, about, grade, reason, source, times, limits, fails_etcd })
    }
}

impl Limit {
    fn grade(&self, times: &Times) -> Grade {
        match (self.figure)(times) / 1e3 {
            millis if millis <= self.good => Grade::Good,
            millis if millis <= self.usable => Grade::Usable,
            _ => Grade::TooSlow,
        }
    }

    fn shown(&self, times: &Times) -> String {
        let [good, usable] = [self.good, self.usable].map(|millis| Micros(millis * 1e3));
        let figure = Micros((self.figure)(times));
        format!("{} {figure} (good up to {good}, usable up to {usable})", self.name)
    }

    /// The label and the cell for a table of disks.
    pub(crate) fn row(&self, times: &Times) -> (String, String) {
        let [good, usable] = [self.good, self.usable].map(|millis| Micros(millis * 1e3));
        let label = format!("  {} ({good} / {usable})", self.name);
        let figure = micros((self.figure)(times));
        (label, if self.name == "p99" { times.p99_cell(micros) } else { figure })
    }
}

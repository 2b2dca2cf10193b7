//! The workloads that a disk is graded for, and their latency limits.

use std::fmt;

use crate::lab::probe::findings::{Findings, Times};
use crate::lab::probe::verdict::stalls::{STALL_MILLIS, slowest_alone};
use crate::lab::report::quantity::{Count, Micros};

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
}

/// A workload and its latency limits.
struct Use {
    name: &'static str,
    what: &'static str,
    about: &'static str,
    /// Selects the measurement to grade.
    measured: fn(&Findings) -> Option<Measured>,
    limits: &'static [Limit],
    source: &'static str,
}

/// The limits of one latency metric, in milliseconds.
struct Limit {
    name: &'static str,
    figure: fn(&Times) -> f64,
    good: f64,
    usable: f64,
}

const USES: [Use; 3] = [
    Use {
        name: "raft",
        what: "a Raft log",
        about: "This grades the disk itself: the p99 is that of fdatasync in the fio job for etcd, \
                and the max is that of all rows with one write in flight",
        measured: for_raft,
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
        measured: |findings| log_with(findings, 16),
        limits: &[Limit { name: "mean", figure: |times| times.mean, good: 5.0, usable: 15.0 }],
        source: "These limits are ringwal's own rule of thumb: a mean commit latency of up to 5 ms \
                 is good, and up to 15 ms is usable",
    },
    Use {
        name: "events",
        what: "an event store",
        about: "This grades ringwal's group commit on this disk, and no other event store",
        measured: |findings| log_with(findings, 1000),
        limits: &[Limit { name: "p99", figure: |times| times.p99, good: 100.0, usable: 1000.0 }],
        source: "These limits are ringwal's own rule of thumb: a p99 latency of up to 100 ms is \
                 good, and up to 1 s is usable",
    },
];

struct Measured {
    times: Times,
    load: String,
}

fn for_raft(findings: &Findings) -> Option<Measured> {
    let (_, sync) = findings.raft()?;
    let slowest = slowest_alone(findings)?;
    let load = format!("one write in flight; the max is from {}", slowest.name);
    Some(Measured { times: Times { max: slowest.times.max, ..sync }, load })
}

fn log_with(findings: &Findings, appenders: usize) -> Option<Measured> {
    let row = findings.logs.iter().find(|it| it.appenders == appenders)?;
    let load = format!("{}, {} appends/s", row.describe_appenders(), Count(row.per_second));
    Some(Measured { times: row.times, load })
}

pub(super) fn names() -> [&'static str; USES.len()] {
    USES.map(|it| it.name)
}

/// Grades the disk for each workload.
pub(super) fn judge(findings: &Findings, not_durable: bool) -> Vec<Judged> {
    USES.iter().filter_map(|it| Some(it.judge((it.measured)(findings)?, not_durable))).collect()
}

impl Use {
    fn judge(&self, Measured { times, load }: Measured, not_durable: bool) -> Judged {
        let grade = self.limits.iter().map(|limit| limit.grade(&times)).max();
        let grade = match grade {
            _ if not_durable => Grade::NotDurable,
            Some(grade) => grade,
            None => Grade::Good,
        };
        let figures: Vec<String> = self.limits.iter().map(|it| it.shown(&times)).collect();
        let mut reason = format!("{} with {load}", figures.join(", "));
        if times.has_few_samples() {
            reason += &format!("; only {} samples, so raise --secs to be sure", times.count);
        }
        let Use { name, what, about, source, .. } = *self;
        Judged { name, what, about, grade, reason, source }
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
        let limit = if self.grade(times) == Grade::TooSlow { self.usable } else { self.good };
        let (figure, limit) = (Micros((self.figure)(times)), Micros(limit * 1e3));
        format!("{} {figure} (limit {limit})", self.name)
    }
}

//! The workloads that a disk is graded for, and their latency limits.

use std::fmt;

use crate::lab::probe::findings::{Findings, LogLoad, Times};
use crate::lab::report::quantity::{Count, Micros};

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
    /// The workload's name, with its article.
    pub(crate) what: &'static str,
    pub(crate) grade: Grade,
    /// The measured values and their limits.
    pub(crate) reason: String,
    /// Where the limits come from.
    pub(crate) source: &'static str,
}

/// A workload and its latency limits.
struct Use {
    what: &'static str,
    /// Selects the measured load to grade.
    appenders: usize,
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
        what: "a Raft log",
        appenders: 1,
        limits: &[
            Limit { name: "p99", figure: |times| times.p99, good: 10.0, usable: 100.0 },
            Limit { name: "max", figure: |times| times.max, good: 100.0, usable: 1000.0 },
        ],
        source: "etcd's FAQ asks for an fsync p99 below 10 ms. The other limits are ringwal's own \
                 rule of thumb, based on etcd's default heartbeat interval of 100 ms and election \
                 timeout of 1 s (etcd.io/docs: FAQ, Tuning)",
    },
    Use {
        what: "an OLTP log",
        appenders: 16,
        limits: &[Limit { name: "mean", figure: |times| times.mean, good: 5.0, usable: 15.0 }],
        source: "These limits are ringwal's own rule of thumb: a mean commit latency of up to 5 ms \
                 is good, and up to 15 ms is usable",
    },
    Use {
        what: "an event store",
        appenders: 1000,
        limits: &[Limit { name: "p99", figure: |times| times.p99, good: 100.0, usable: 1000.0 }],
        source: "These limits are ringwal's own rule of thumb: a p99 latency of up to 100 ms is \
                 good, and up to 1 s is usable",
    },
];

/// With fewer samples, p99 equals the maximum.
const APPENDS_MIN: u64 = 100;

/// Grades the disk for each workload.
pub(super) fn judge(findings: &Findings, not_durable: bool) -> Vec<Judged> {
    let load = |it: &Use| findings.logs.iter().find(|load| load.appenders == it.appenders);
    let judged = USES.iter().filter_map(|it| Some(it.judge(load(it)?, not_durable)));
    judged.collect()
}

impl Use {
    fn judge(&self, load: &LogLoad, not_durable: bool) -> Judged {
        let grade = self.limits.iter().map(|limit| limit.grade(&load.times)).max();
        let grade = match grade {
            _ if not_durable => Grade::NotDurable,
            Some(grade) => grade,
            None => Grade::Good,
        };
        let figures: Vec<String> = self.limits.iter().map(|it| it.shown(&load.times)).collect();
        let mut reason = format!("{} with {}", figures.join(", "), load.describe_appenders());
        if self.appenders >= 16 {
            reason += &format!(", {} appends/s", Count(load.per_second));
        }
        if load.times.count < APPENDS_MIN {
            reason += &format!("; only {} appends were measured", load.times.count);
        }
        Judged { what: self.what, grade, reason, source: self.source }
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

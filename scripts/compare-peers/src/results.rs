//! The figures of a case, which the tables and the chart share.

use crate::case::{Case, grouped};
use crate::load::Sample;

pub struct Comparison {
    pub case: Case,
    /// The first row is ringwal's.
    pub rows: Vec<Row>,
}

/// The samples of one log, one per round.
pub struct Row {
    pub name: &'static str,
    rounds: Vec<Sample>,
}

pub struct Spread {
    pub low: f64,
    pub median: f64,
    pub high: f64,
}

impl Comparison {
    pub fn new(case: Case, names: impl Iterator<Item = &'static str>) -> Comparison {
        Comparison { case, rows: names.map(|name| Row { name, rounds: Vec::new() }).collect() }
    }

    /// Takes a sample for each row.
    pub fn add_round(&mut self, samples: Vec<Sample>) {
        self.rows.iter_mut().zip(samples).for_each(|(row, sample)| row.rounds.push(sample));
    }

    /// ringwal's throughput over that of `peer`, round by round.
    pub fn ratio(&self, peer: &Row) -> Spread {
        let pairs = self.rows[0].rounds.iter().zip(&peer.rounds);
        spread(pairs.map(|(own, other)| own.per_second() / other.per_second()))
    }
}

impl Row {
    pub fn per_second(&self) -> f64 {
        spread(self.rounds.iter().map(Sample::per_second)).median
    }

    pub fn rate_text(&self) -> String {
        match self.per_second() {
            rate @ ..1000.0 => format!("{rate:.0}"),
            rate @ ..10_000.0 => format!("{:.1}k", rate / 1000.0),
            rate => format!("{}k", grouped((rate / 1000.0).round() as usize)),
        }
    }

    pub fn p99_text(&self) -> String {
        match spread(self.rounds.iter().map(Sample::p99_micros)).median / 1000.0 {
            millis @ ..1.0 => format!("{millis:.2} ms"),
            millis @ ..10.0 => format!("{millis:.1} ms"),
            millis => format!("{millis:.0} ms"),
        }
    }
}

fn spread(values: impl Iterator<Item = f64>) -> Spread {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    let last = values.len() - 1;
    let median = values[last / 2].midpoint(values[last.div_ceil(2)]);
    Spread { low: values[0], median, high: values[last] }
}

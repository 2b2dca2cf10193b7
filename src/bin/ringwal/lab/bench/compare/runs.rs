//! Reads the files of `bench --json`, and computes the differences between two of them.

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use serde_json::Value;

use crate::lab::bench::report::results::{OUTGROWN, OVERLOADED, PARTIAL, UNEXPLAINED};
use crate::lab::measure::sample::median;
use crate::lab::report::rows::printable;
use crate::output::exit::Failure;

/// The size limit of a result file. One round of one case takes about 20 KiB.
const FILE_MIB_MAX: u64 = 64;
/// Longer values are cut off in the names of cases.
const TEXT_CHARS_MAX: usize = 40;

pub(crate) struct Run {
    /// What the report calls it, in a form that is safe to print.
    pub(crate) name: String,
    pub(crate) json: Value,
}

/// One metric of one case, in both runs.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Difference {
    /// The name of the case.
    pub(crate) what: String,
    /// One value per round.
    pub(crate) first: Vec<f64>,
    pub(crate) second: Vec<f64>,
    /// The fewest latency samples of a round, in each run.
    pub(crate) samples: [u64; 2],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Every round of the second run is above every round of the first.
    Higher,
    /// Every round of the second run is below every round of the first.
    Lower,
    /// The rounds of the runs overlap.
    Noise,
    /// A run has a single round, so its noise is unknown.
    Unknown,
}

impl Run {
    pub(crate) fn read(path: &Path, name: String) -> Result<Run, Failure> {
        let failed = |error| Failure::Raw(path.to_path_buf(), error);
        let refused = |why: &dyn fmt::Display| {
            let path = printable(path.display());
            Failure::Request(format!("{path} is not a result of `ringwal bench --json`: {why}"))
        };
        let mut text = Vec::new();
        let file = File::open(path).map_err(failed)?;
        file.take((FILE_MIB_MAX << 20) + 1).read_to_end(&mut text).map_err(failed)?;
        if text.len() as u64 > FILE_MIB_MAX << 20 {
            return Err(Failure::Request(format!(
                "{} is larger than {FILE_MIB_MAX} MiB: compare runs with fewer cases or rounds",
                printable(path.display())
            )));
        }
        let json: Value = serde_json::from_slice(&text).map_err(|error| refused(&error))?;
        if !json["cases"].is_array() || !json["floors"].is_array() {
            return Err(refused(&"it lacks the list \"cases\" or \"floors\""));
        }
        Ok(Run { name, json })
    }

    /// The words of its command line.
    pub(crate) fn command(&self) -> Vec<String> {
        self.entries("command").filter_map(Value::as_str).map(str::to_owned).collect()
    }

    /// The warnings of this run, with the cases that they apply to.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let run = &self.name;
        let warning = |(flag, text): (&str, &str)| {
            let is_flagged = |entry: &&Value| {
                let mut rounds = entry["rounds"].as_array().into_iter().flatten();
                entry[flag] == true || rounds.any(|round| round[flag] == true)
            };
            let flagged = |list| self.entries(list).filter(is_flagged);
            let names = flagged("cases").map(case_name).chain(flagged("floors").map(floor_name));
            let (label, names) = (flag.to_uppercase(), names.collect::<Vec<_>>().join("; "));
            (!names.is_empty()).then(|| format!("{label} in {run} ({names}): {text}"))
        };
        let outgrown = format!("{OUTGROWN} Repeat that run with the --prepare that it suggested.");
        let flags = [
            ("outgrown", outgrown.as_str()),
            ("overloaded", OVERLOADED),
            ("unexplained", UNEXPLAINED),
        ];
        // The JSON has the warnings about the mount only in the text of the backend's report.
        let report = self.json["cases"][0]["rounds"][0]["backend_report"].as_str();
        let mount =
            report.unwrap_or_default().lines().filter_map(|it| it.strip_prefix("warning: "));
        let mount = mount.map(|why| format!("NOT DURABLE in {run}: {}", printable(why)));
        let cpu = self.entries("cpu_warnings").filter_map(Value::as_str);
        let cpu = cpu.map(|warning| format!("In {run}: {}", printable(warning)));
        let partial =
            (self.json["partial"] == true).then(|| format!("PARTIAL in {run}: {PARTIAL}"));
        mount.chain(partial).chain(cpu).chain(flags.into_iter().filter_map(warning)).collect()
    }

    /// A warning about the cases that `other` lacks, if there are any.
    pub(crate) fn unmatched(&self, other: &Run) -> Option<String> {
        let known: HashSet<String> = other.entries("cases").map(case_name).collect();
        let names = self.entries("cases").map(case_name).filter(|name| !known.contains(name));
        let names = names.collect::<Vec<_>>().join("; ");
        (!names.is_empty()).then(|| format!("left out, only in {}: {names}", self.name))
    }

    pub(crate) fn entries(&self, list: &str) -> std::slice::Iter<'_, Value> {
        self.json[list].as_array().map_or(&[][..], Vec::as_slice).iter()
    }

    /// The values of a field in all rounds of each entry of a list, with the name of the entry
    /// and its fewest samples.
    fn figures(&self, list: &str, field: &str) -> Vec<(String, (Vec<f64>, u64))> {
        let figures = self.entries(list).map(|entry| {
            let rounds = entry["rounds"].as_array().into_iter().flatten();
            // A file without the number of samples has that of the records, which is no smaller.
            let samples =
                rounds.clone().filter_map(|it| it["samples"].as_u64().or(it["records"].as_u64()));
            // A round without acknowledgements would make the ratios infinite.
            let values = rounds.filter_map(|round| round[field].as_f64()).filter(|it| *it > 0.0);
            let name = match list {
                "cases" => case_name(entry),
                "ingests" => format!("{} x {} B", text(&entry["window"]), text(&entry["size"])),
                _ => floor_name(entry),
            };
            (name, (Vec::from_iter(values), samples.min().unwrap_or(u64::MAX)))
        });
        figures.filter(|(_, (values, _))| !values.is_empty()).collect()
    }
}

/// Pairs the values of `field` for the entries of `list` that both runs have.
pub(crate) fn differences(
    (first, second): (&Run, &Run),
    list: &str,
    field: &str,
) -> Vec<Difference> {
    let mut seconds: HashMap<_, _> = second.figures(list, field).into_iter().collect();
    let pairs = first.figures(list, field).into_iter().filter_map(|(what, (first, of_first))| {
        let (second, of_second) = seconds.remove(&what)?;
        Some(Difference { what, first, second, samples: [of_first, of_second] })
    });
    pairs.collect()
}

/// A value from a result file, in a form that is safe to print.
fn text(value: &Value) -> String {
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    printable(text.chars().take(TEXT_CHARS_MAX).collect::<String>())
}

fn case_name(case: &Value) -> String {
    let [mode, threads, size, segments] =
        ["mode", "threads", "size", "segments"].map(|key| text(&case[key]));
    let mut name = format!("{mode}, {threads} x {size} B, {segments}");
    for (key, usual) in [("window", 1), ("think_micros", 0), ("burst", 1), ("rate", 0)] {
        if case[key].as_u64().is_some_and(|value| value != usual) {
            name += &format!(", {} {}", key.replace('_', "-"), case[key]);
        }
    }
    name
}

fn floor_name(floor: &Value) -> String {
    let [name, at_once, size] = ["floor", "at_once", "size"].map(|key| text(&floor[key]));
    format!("{name}, {at_once} x {size} B")
}

impl Difference {
    /// The medians of both runs.
    pub(crate) fn medians(&self) -> (f64, f64) {
        let of = |values: &[f64]| median(values.iter().copied().map(Some)).unwrap_or_default();
        (of(&self.first), of(&self.second))
    }

    /// The ratio of the second run to the first: the minimum over all pairs of rounds, the ratio of
    /// the medians, and the maximum.
    pub(crate) fn ratios(&self) -> [f64; 3] {
        let least = |values: &[f64]| values.iter().copied().fold(f64::INFINITY, f64::min);
        let most = |values: &[f64]| values.iter().copied().fold(0.0, f64::max);
        let (first, second) = self.medians();
        [
            least(&self.second) / most(&self.first).max(f64::MIN_POSITIVE),
            second / first.max(f64::MIN_POSITIVE),
            most(&self.second) / least(&self.first).max(f64::MIN_POSITIVE),
        ]
    }

    pub(crate) fn verdict(&self) -> Verdict {
        match self.ratios() {
            _ if self.first.len() < 2 || self.second.len() < 2 => Verdict::Unknown,
            [least, ..] if least > 1.0 => Verdict::Higher,
            [.., most] if most < 1.0 => Verdict::Lower,
            _ => Verdict::Noise,
        }
    }

    /// The probability that two equivalent runs show a difference. Of all orderings of their
    /// rounds, exactly two have no overlap.
    pub(crate) fn chance(&self) -> f64 {
        let (first, second) = (self.first.len(), self.second.len());
        if self.verdict() == Verdict::Unknown {
            return 0.0;
        }
        let orders: f64 = (1..=first).map(|n| (second + n) as f64 / n as f64).product();
        (2.0 / orders).min(1.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn difference(first: &[f64], second: &[f64]) -> Difference {
        Difference {
            what: String::new(),
            first: first.into(),
            second: second.into(),
            samples: [0; 2],
        }
    }

    #[test]
    fn only_rounds_that_do_not_overlap_are_a_difference() {
        for (first, second, verdict) in [
            (&[10.0, 11.0, 12.0][..], &[13.0, 14.0, 20.0][..], Verdict::Higher),
            (&[10.0, 11.0, 12.0], &[5.0, 9.0, 9.5], Verdict::Lower),
            (&[10.0, 11.0, 14.0], &[13.0, 14.5, 20.0], Verdict::Noise),
            (&[10.0], &[20.0], Verdict::Unknown),
        ] {
            assert_eq!(difference(first, second).verdict(), verdict, "{first:?} {second:?}");
        }
        let [least, middle, most] = difference(&[10.0, 20.0], &[30.0, 40.0]).ratios();
        assert_eq!((least, most), (1.5, 4.0));
        assert!((middle - 35.0 / 15.0).abs() < 1e-9);
    }

    #[test]
    fn the_chance_of_a_false_difference_falls_with_the_rounds() {
        let chance = |rounds: usize| difference(&vec![1.0; rounds], &vec![1.0; rounds]).chance();
        assert!((chance(3) - 0.1).abs() < 1e-9, "2 of 20 orders");
        assert!((chance(5) - 2.0 / 252.0).abs() < 1e-9);
        assert!(chance(1) < 1e-9, "a single round never counts as a difference");
    }

    #[test]
    fn runs_are_matched_by_what_they_measured() {
        let run = |threads: u64, rate: f64| {
            let case = json!({
                "mode": "blocking", "threads": threads, "size": 100, "segments": "prepared",
                "window": 1, "think_micros": 0, "burst": 1,
                "rounds": [{ "acked_per_second": rate }],
            });
            Run { name: String::new(), json: json!({ "cases": [case], "floors": [] }) }
        };
        let field = "acked_per_second";
        let found = differences((&run(4, 10.0), &run(4, 20.0)), "cases", field);
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].what, "blocking, 4 x 100 B, prepared");
        assert_eq!(found[0].medians(), (10.0, 20.0));
        assert_eq!(differences((&run(4, 10.0), &run(5, 20.0)), "cases", field), []);
    }
}

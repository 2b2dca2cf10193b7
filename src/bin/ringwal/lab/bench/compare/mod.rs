//! `ringwal bench --compare`: compares two runs, and separates real differences from noise.
//!
//! A difference is significant if the rounds of the two runs do not overlap. With few rounds that
//! also happens by chance, so the report states the expected number of false positives.

mod runs;

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use serde_json::json;

use crate::lab::bench::report::changed_options::ChangedOptions;
use crate::lab::html::bars::{Bars, Row, Span};
use crate::lab::html::colors::ChartColor;
use crate::lab::html::lines::Axis;
use crate::lab::html::scale::Scale;
use crate::lab::html::{Chart, Content, Page, Section, Table, run_facts};
use crate::lab::report::quantity::{count, micros};
use crate::lab::report::result_file::ResultFile;
use crate::lab::report::rows::{printable, write_rows};
use crate::output::exit::Failure;
use crate::output::stdio::print;

use runs::{Difference, Run, Verdict, differences};

/// The compared metrics: JSON list, JSON field, title, formatter, and whether higher is better.
const FIGURES: [Compared; 6] = [
    ("cases", "acked_per_second", "Throughput (appends/s)", count, true),
    (
        "cases",
        "ratio_to_floor",
        "Throughput relative to a sync per record",
        |it| format!("{it:.2}"),
        true,
    ),
    ("cases", "mean_micros", "Mean latency", micros, false),
    ("cases", "p99_micros", "p99 latency", micros, false),
    ("ingests", "mib_per_second", "Sustained ingest (MiB/s)", count, true),
    ("floors", "acked_per_second", "Raw baseline throughput (per second)", count, true),
];

type Compared = (&'static str, &'static str, &'static str, fn(f64) -> String, bool);

struct Comparison {
    runs: [Run; 2],
    figures: Vec<(Compared, Vec<Difference>)>,
}

/// Compares the two runs in `paths`.
pub(crate) fn run(paths: &[PathBuf], html: Option<&Path>) -> Result<ExitCode, Failure> {
    let [first, second] = paths else {
        return Err(Failure::Request("--compare takes two files".to_owned()));
    };
    let runs = [Run::read(first)?, Run::read(second)?];
    let of = |it: Compared| (it, differences((&runs[0], &runs[1]), it.0, it.1));
    let figures = FIGURES.map(of).into_iter().filter(|(_, found)| !found.is_empty()).collect();
    let comparison = Comparison { runs, figures };
    if comparison.figures.is_empty() {
        return Err(Failure::Request("the two runs have no case in common".to_owned()));
    }
    if let Some(path) = html {
        ResultFile::open(path)?.replace(&comparison.page().html()?)?;
    }
    print(&comparison)?;
    Ok(ExitCode::SUCCESS)
}

fn word(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Higher => "higher",
        Verdict::Lower => "lower",
        Verdict::Noise => "noise",
        Verdict::Unknown => "one-round",
    }
}

/// Summarizes the significant differences in one sentence.
fn finding(name: &str, found: &[Difference]) -> String {
    let count = |verdict| found.iter().filter(|it| it.verdict() == verdict).count();
    let all = found.len();
    let differs = match (count(Verdict::Higher), count(Verdict::Lower)) {
        _ if count(Verdict::Unknown) == all => {
            "a single round cannot separate a difference from noise".to_owned()
        }
        (0, 0) => "all differences are noise".to_owned(),
        (higher, 0) => format!("the second run is higher in {higher} of {all} cases"),
        (0, lower) => format!("the second run is lower in {lower} of {all} cases"),
        (higher, lower) => {
            format!("the second run is higher in {higher} and lower in {lower} of {all} cases")
        }
    };
    format!("{name}: {differs}")
}

/// States the expected number of false positives.
fn by_chance(found: &[Difference]) -> String {
    let count: f64 = found.iter().map(Difference::chance).sum();
    format!("With identical setups, {count:.2} of {} cases would differ by chance.", found.len())
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, run) in ["first:  ", "second: "].iter().zip(&self.runs) {
            writeln!(f, "{at}{}", printable(run.path.display()))?;
        }
        for ((_, _, name, show, _), found) in &self.figures {
            writeln!(f, "\n{}\n{}", finding(name, found), by_chance(found))?;
            let heading = ["case", "first", "second", "x", "x-range", "verdict"];
            let rows = found.iter().map(|it| cells(it, *show)).collect();
            write_rows(f, &heading, rows)?;
        }
        self.warnings().iter().try_for_each(|warning| writeln!(f, "\n{warning}"))
    }
}

fn cells(difference: &Difference, show: fn(f64) -> String) -> Vec<String> {
    let (first, second) = difference.medians();
    let [least, middle, most] = difference.ratios();
    vec![
        difference.what.clone(),
        show(first),
        show(second),
        format!("{middle:.2}"),
        format!("{least:.2}..{most:.2}"),
        word(difference.verdict()).to_owned(),
    ]
}

impl Comparison {
    fn warnings(&self) -> Vec<String> {
        let [first, second] = &self.runs;
        let mut warnings = Vec::from_iter(self.different_options());
        warnings.extend(first.warnings("first"));
        warnings.extend(second.warnings("second"));
        warnings.extend(first.unmatched(second, "first"));
        warnings.extend(second.unmatched(first, "second"));
        if [first, second].iter().any(|run| run.has("recoveries") || run.has("ages")) {
            warnings.push("left out: the results of --mode recovery and --mode age".to_owned());
        }
        warnings
    }

    fn different_options(&self) -> Option<String> {
        let [Some(first), Some(second)] =
            self.runs.each_ref().map(|run| ChangedOptions::of(&run.command()))
        else {
            let unknown = "the options were not compared: this release does not accept the \
                           \"command\" of one of the files, so compare those fields yourself";
            return Some(unknown.to_owned());
        };
        let lists = [("first", first.not_in(&second)), ("second", second.not_in(&first))];
        let own =
            |(which, list): (_, Option<_>)| Some(format!("only the {which} run has {}", list?));
        let lists: Vec<String> = lists.into_iter().filter_map(own).collect();
        (!lists.is_empty()).then(|| format!("the options differ: {}", lists.join("; ")))
    }

    fn page(&self) -> Page {
        let sections = self.figures.iter().map(|((_, _, name, show, more), found)| Section {
            finding: finding(name, found),
            note: format!(
                "The second run relative to the first. The dot is the ratio of the medians, and \
                 the bar spans the ratios of all pairs of rounds. {}",
                by_chance(found)
            ),
            content: vec![
                Content::Charts(vec![(String::new(), chart(found, *more))]),
                Content::Table(Table::new(
                    ["", "first", "second", "ratio", "range", "verdict"],
                    found.iter().map(|it| cells(it, *show)).collect(),
                )),
            ],
        });
        let paths = self.runs.each_ref().map(|run| run.path.display().to_string());
        let commands = self.runs.iter().zip(["first run", "second run"]);
        let commands = commands.map(|(run, name)| (name.to_owned(), run.command().join(" ")));
        let mut facts: Vec<_> = commands.collect();
        facts.extend(run_facts(Vec::new(), std::time::SystemTime::now()));
        let [first, second] = &self.runs;
        Page {
            command: "ringwal bench --compare",
            title: finding(self.figures[0].0.2, &self.figures[0].1),
            lead: format!("{} compared with {}", paths[1], paths[0]),
            sections: Section::warnings(self.warnings()).into_iter().chain(sections).collect(),
            facts,
            data: json!({ "first": first.json, "second": second.json }),
        }
    }
}

fn chart(found: &[Difference], more_is_better: bool) -> Chart {
    let row = |it: &Difference| {
        let [least, middle, most] = it.ratios();
        let color = match it.verdict() {
            Verdict::Noise | Verdict::Unknown => ChartColor::Neutral,
            Verdict::Higher if more_is_better => ChartColor::Good,
            Verdict::Lower if !more_is_better => ChartColor::Good,
            _ => ChartColor::Bad,
        };
        let tip = format!("{least:.2} to {most:.2}");
        Row {
            name: it.what.clone(),
            spans: vec![Span { from: least, to: most, color, half: 2.0, tip }],
            dots: vec![(middle, color, format!("{middle:.2}"))],
            note: format!("{middle:.2} {}", word(it.verdict())),
        }
    };
    let ends = found.iter().flat_map(|it| it.ratios());
    let least = ends.clone().fold(0.5, f64::min);
    let most = ends.fold(2.0, f64::max);
    let x = Axis::new("", Scale::log(least, most), |value| format!("{value}"));
    let limits = vec![(1.0, "no change".to_owned())];
    Chart::Bars(Bars { x, rows: found.iter().map(row).collect(), limits })
}

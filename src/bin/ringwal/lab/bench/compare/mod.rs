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
use crate::lab::measure::rough;
use crate::lab::measure::sample::Figure;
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
    ("cases", P99, "p99 latency", micros, false),
    ("ingests", "mib_per_second", "Sustained ingest (MiB/s)", count, true),
    ("floors", "acked_per_second", "Raw baseline throughput (per second)", count, true),
];

const P99: &str = "p99_micros";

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
    let name = |path: &Path| match path.file_name() {
        Some(name) if first.file_name() != second.file_name() => printable(name.display()),
        _ => printable(path.display()),
    };
    let runs = [Run::read(first, name(first))?, Run::read(second, name(second))?];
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

fn mark(field: &str, samples: u64) -> &'static str {
    if field == P99 { rough::mark(Figure::P99, samples) } else { "" }
}

/// A ratio as a change in percent.
fn change(ratio: f64) -> String {
    let percent = (ratio - 1.0) * 100.0;
    // Rounding would show a small change as none, and a large fall as a total one.
    let digits = usize::from(percent.abs() < 1.0 || percent < -99.0);
    if ratio == 1.0 { "0%".to_owned() } else { format!("{percent:+.digits$}%") }
}

/// Summarizes the significant differences of the run `second` in one sentence.
fn finding(name: &str, second: &str, found: &[Difference]) -> String {
    let count = |verdict| found.iter().filter(|it| it.verdict() == verdict).count();
    let all = found.len();
    let differs = match (count(Verdict::Higher), count(Verdict::Lower)) {
        _ if count(Verdict::Unknown) == all => {
            "a single round cannot separate a difference from noise".to_owned()
        }
        (0, 0) => "all differences are noise".to_owned(),
        (higher, 0) => format!("{second} is higher in {higher} of {all} cases"),
        (0, lower) => format!("{second} is lower in {lower} of {all} cases"),
        (higher, lower) => {
            format!("{second} is higher in {higher} and lower in {lower} of {all} cases")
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
        let [first, second] = &self.runs;
        writeln!(f, "{} compared with {}", second.name, first.name)?;
        for (compared, found) in &self.figures {
            writeln!(f, "\n{}\n{}", finding(compared.2, &second.name, found), by_chance(found))?;
            let Table { heading, rows } = self.table(compared, found);
            write_rows(f, &heading, rows)?;
        }
        self.warnings().iter().try_for_each(|warning| writeln!(f, "\n{warning}"))
    }
}

impl Comparison {
    fn table(&self, &(_, field, _, show, _): &Compared, found: &[Difference]) -> Table {
        let cells = |it: &Difference| {
            let (first, second) = it.medians();
            let [least, middle, most] = it.ratios().map(change);
            vec![
                it.what.clone(),
                format!("{}{}", mark(field, it.samples[0]), show(first)),
                format!("{}{}", mark(field, it.samples[1]), show(second)),
                middle,
                format!("{least}..{most}"),
                word(it.verdict()).to_owned(),
            ]
        };
        let [first, second] = &self.runs;
        let heading = ["case", &first.name, &second.name, "change", "range", "verdict"];
        Table::new(heading, found.iter().map(cells).collect())
    }

    fn warnings(&self) -> Vec<String> {
        let [first, second] = &self.runs;
        let mut warnings = Vec::from_iter(self.different_options());
        warnings.extend(self.runs.iter().flat_map(Run::warnings));
        warnings.extend(first.unmatched(second));
        warnings.extend(second.unmatched(first));
        let tails = self.figures.iter().filter(|it| it.0.1 == P99).flat_map(|it| &it.1);
        let fewest = tails.flat_map(|it| it.samples).min().unwrap_or(u64::MAX);
        warnings.extend(rough::note(Figure::P99, fewest).map(|note| format!("~ rough: {note}")));
        let has = |list| self.runs.iter().any(|run| run.entries(list).len() > 0);
        if has("recoveries") || has("ages") {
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
        let lists = self.runs.iter().zip([first.not_in(&second), second.not_in(&first)]);
        let lists =
            lists.filter_map(|(run, list)| Some(format!("only {} has {}", run.name, list?)));
        let lists = Vec::from_iter(lists);
        (!lists.is_empty()).then(|| format!("the options differ: {}", lists.join("; ")))
    }

    fn page(&self) -> Page {
        let [first, second] = &self.runs;
        let sections = self.figures.iter().map(|(compared, found)| Section {
            finding: finding(compared.2, &second.name, found),
            note: format!(
                "The dot is the change of the median, and the bar spans all pairs of rounds. {}",
                by_chance(found)
            ),
            content: vec![
                Content::Charts(vec![(String::new(), chart(found, compared))]),
                Content::Table(self.table(compared, found)),
            ],
        });
        let commands = self.runs.iter().map(|run| (run.name.clone(), run.command().join(" ")));
        let mut facts: Vec<_> = commands.collect();
        facts.extend(run_facts(Vec::new(), std::time::SystemTime::now()));
        Page {
            command: "ringwal bench --compare",
            title: finding(self.figures[0].0.2, &second.name, &self.figures[0].1),
            lead: format!("{} compared with {}", second.name, first.name),
            sections: Section::warnings(self.warnings()).into_iter().chain(sections).collect(),
            facts,
            data: json!({ "first": first.json, "second": second.json }),
        }
    }
}

fn chart(found: &[Difference], &(_, field, .., more_is_better): &Compared) -> Chart {
    let row = |it: &Difference| {
        let [least, middle, most] = it.ratios();
        let color = match it.verdict() {
            Verdict::Noise | Verdict::Unknown => ChartColor::Neutral,
            Verdict::Higher if more_is_better => ChartColor::Good,
            Verdict::Lower if !more_is_better => ChartColor::Good,
            _ => ChartColor::Bad,
        };
        let tip = format!("{} to {}", change(least), change(most));
        let mark = mark(field, it.samples[0].min(it.samples[1]));
        Row {
            name: it.what.clone(),
            spans: vec![Span { from: least, to: most, color, half: 2.0, tip }],
            dots: vec![(middle, color, change(middle))],
            note: format!("{mark}{}, {}", change(middle), word(it.verdict())),
        }
    };
    let ends = found.iter().flat_map(|it| it.ratios());
    let least = ends.clone().fold(0.5, f64::min);
    let most = ends.fold(2.0, f64::max);
    let x = Axis::new("", Scale::log(least, most), change);
    let limits = vec![(1.0, "no change".to_owned())];
    Chart::Bars(Bars { x, rows: found.iter().map(row).collect(), limits })
}

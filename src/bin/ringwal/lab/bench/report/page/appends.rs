//! The sections on appends: throughput, latency, tail latency, batch stages, batch size, padding.

use crate::lab::bench::report::page::loads::{Load, describe_appenders};
use crate::lab::bench::report::results::{CaseResult, Ratio, Results, batch_bound, pwrite};
use crate::lab::bench::report::table::{explained, outgrown};
use crate::lab::html::bars::{Bars, Row, Span};
use crate::lab::html::colors::ChartColor;
use crate::lab::html::lines::{Axis, Curve, Lines};
use crate::lab::html::scale::Scale;
use crate::lab::html::{Chart, Content, Section, Table};
use crate::lab::measure::rough::{cell, fewest, mark, tail_curve};
use crate::lab::measure::sample::{Figure, QUANTILES, Sample, median};
use crate::lab::report::quantity::{Count, Micros, count, micros};

/// Builds the sections, each with one chart per load.
pub(crate) fn sections(results: &Results, loads: &[Load<'_>]) -> Vec<Section> {
    let of = |finding: String, note: &str, chart: &dyn Fn(&Load<'_>) -> Option<Chart>| {
        let charts = loads.iter().filter_map(|load| Some((load.name.clone(), chart(load)?)));
        let mut charts: Vec<_> = charts.collect();
        align(&mut charts);
        let mut content = Vec::new();
        let mut rest = charts.into_iter().peekable();
        while rest.peek().is_some() {
            content.push(Content::Charts(rest.by_ref().take(3).collect()));
        }
        Section { finding, note: note.to_owned(), content }
    };
    let mut rates = of(rate_finding(results), RATE_NOTE, &|load| rates(results, load));
    rates.content.push(Content::Table(table(results)));
    // These findings describe only the first load.
    let about = |finding: fn(&Load<'_>) -> String| match loads.len() {
        1 => finding(&loads[0]),
        _ => format!("{}. {}", loads[0].name, finding(&loads[0])),
    };
    let waits = of(about(wait_finding), WAIT_NOTE, &|load| waits(results, load));
    let tails = of(about(tail_finding), TAIL_NOTE, &|load| Some(tails(results, load)));
    let mut stages = of(about(stage_finding), STAGE_NOTE, &|load| Some(stages(results, load)));
    let keys = STAGES.map(|(_, name, color)| (color, name)).to_vec();
    stages.content.insert(0, Content::Keys(keys));
    let batches = of(about(batch_finding), BATCH_NOTE, &batches);
    let padding = of(about(padding_finding), PADDING_NOTE, &|load| padding(results, load));
    if results.cases.iter().all(|it| it.case.is_paced()) {
        vec![waits, tails, rates, stages, batches, padding]
    } else {
        vec![rates, waits, tails, stages, batches, padding]
    }
}

/// Gives the line charts of a section a common y-axis.
fn align(charts: &mut [(String, Chart)]) {
    let scale = |chart: &Chart| match chart {
        Chart::Lines(lines) => Some(lines.y.scale),
        Chart::Bars(_) => None,
    };
    let widest = charts.iter().filter_map(|(_, chart)| scale(chart)).reduce(Scale::union);
    for (_, chart) in charts {
        if let (Chart::Lines(lines), Some(widest)) = (chart, widest) {
            lines.y.scale = widest;
        }
    }
}

const RATE_NOTE: &str = "`baseline WAL` is a simple group-commit log under the same load. The \
    other baselines are raw I/O: `sync each` writes and syncs one record at a time, and `ideal \
    batch` writes all outstanding records with one sync.";
const WAIT_NOTE: &str = "Latency from the call, or an arrival's due time, to the acknowledgement. \
    `raw sync` is the median of one raw write and sync.";
const TAIL_NOTE: &str = "Latency by percentile: 1 in 1,000 appends takes longer than the value at \
    99.9 %. Beyond 99 %, a curve ends where fewer than ten samples remain.";
const STAGE_NOTE: &str = "Mean time per batch in each stage. The dashed line is the median of one \
    raw write and sync.";
const BATCH_NOTE: &str = "Batch size over time, for the most appenders in the last round. A \
    vertical line marks a segment rotation.";
const PADDING_NOTE: &str = "The log never rewrites a durable block, so each sync is padded to a \
    block boundary. Larger batches waste less.";

/// A stage of a batch: mean duration, name and colour.
type Stage = (Ratio, &'static str, ChartColor);

const STAGES: [Stage; 3] = [
    (|round| Some(round.metrics.queue_micros.mean()), "queueing", ChartColor::LogFaint),
    (|round| Some(round.metrics.commit_micros.mean()), "I/O", ChartColor::Log),
    (|round| Some(round.metrics.wake_micros.mean()), "waking appenders", ChartColor::Other),
];

fn rate_finding(results: &Results) -> String {
    // A paced load gives every log the same throughput, so its ratios say nothing.
    let unpaced = || results.cases.iter().filter(|it| !it.case.is_paced());
    let range = |of: fn(&CaseResult) -> Option<f64>| {
        let values = || unpaced().filter_map(of);
        let (least, most) = (values().min_by(f64::total_cmp)?, values().max_by(f64::total_cmp)?);
        Some((least, most))
    };
    let wal = range(|case| case.ratio(|round| round.to_wal)).map(|(least, most)| {
        if least < most { format!("{least:.2} to {most:.2}") } else { format!("{most:.2}") }
    });
    let floor = range(|case| case.ratio(|round| round.to_baseline));
    let wal = wal.map(|times| format!("{times} times that of the baseline WAL"));
    let floor = floor.map(|(_, most)| format!("up to {most:.2} times that of one sync per record"));
    let ratios = Vec::from_iter(wal.into_iter().chain(floor));
    if ratios.is_empty() {
        let rates = results.cases.iter().filter_map(|case| case.median(Figure::PerSecond));
        return format!("Throughput reaches {} appends/s", Count(rates.fold(0.0, f64::max)));
    }
    format!("Throughput is {}", ratios.join(", and "))
}

fn rates(results: &Results, load: &Load<'_>) -> Option<Chart> {
    let curves = curves(results, load, Figure::PerSecond);
    by_appenders(load, Lines::new(x_axis(load), curves, "appends/s", count))
}

fn padding(results: &Results, load: &Load<'_>) -> Option<Chart> {
    let curves = curves(results, load, Figure::Padding);
    let y = Axis::new("share of written bytes", Scale::linear(1.0), percent);
    by_appenders(load, Lines { x: x_axis(load), y, curves, marks: None })
}

/// The chart of a metric by the number of appenders. With one number, each curve would be a point,
/// so it becomes a bar. A single value needs no chart.
fn by_appenders(load: &Load<'_>, lines: Lines) -> Option<Chart> {
    if !load.is_single() {
        return Some(Chart::Lines(lines));
    }
    let mut rows = Vec::new();
    let mut most = 0.0_f64;
    for Curve { name, color, points, .. } in lines.curves {
        let Some(&(_, value)) = points.first() else { continue };
        most = most.max(value);
        let note = (lines.y.show)(value);
        let span = Span { from: 0.0, to: value, color, half: 7.0, tip: format!("{name}: {note}") };
        rows.push(Row { name, spans: vec![span], dots: Vec::new(), note });
    }
    if rows.len() < 2 {
        return None;
    }
    let x = Axis { scale: Scale::linear(most), ..lines.y };
    Some(Chart::Bars(Bars { x, rows, limits: Vec::new() }))
}

/// The curves of a metric for the log, the baseline WAL and the raw baselines.
fn curves(results: &Results, load: &Load<'_>, figure: Figure) -> Vec<Curve> {
    let raw = |baseline| results.baseline(baseline)?.median(figure);
    vec![
        curve("ideal batch", ChartColor::Limit, load, |case| raw(batch_bound(&case.case))),
        curve("sync each", ChartColor::Limit, load, |case| raw(pwrite(&case.case))),
        curve("baseline WAL", ChartColor::Other, load, |case| case.wal_median(figure)),
        curve("log", ChartColor::Log, load, |case| case.median(figure)),
    ]
}

fn waits(results: &Results, load: &Load<'_>) -> Option<Chart> {
    let disk = |case: &CaseResult| results.baseline(pwrite(&case.case))?.median(Figure::P50);
    let marked = |name, color, figure, rounds: fn(&CaseResult) -> Vec<&Sample>| {
        let samples = fewest(&Vec::from_iter(load.cases.iter().flat_map(|case| rounds(case))));
        let value = |case: &CaseResult| median(rounds(case).iter().map(|it| it.figure(figure)));
        curve(&format!("{}{name}", mark(figure, samples)), color, load, value)
    };
    let curves = vec![
        curve("raw sync", ChartColor::Limit, load, disk),
        marked("baseline p99", ChartColor::Other, Figure::P99, CaseResult::wal_samples),
        marked("p50", ChartColor::LogFaint, Figure::P50, CaseResult::samples),
        marked("p99", ChartColor::Log, Figure::P99, CaseResult::samples),
        marked("p99.9", ChartColor::Third, Figure::P999, CaseResult::samples),
    ];
    by_appenders(load, Lines::new(x_axis(load), curves, "latency", micros))
}

fn curve(
    name: &str,
    color: ChartColor,
    load: &Load<'_>,
    of: impl Fn(&CaseResult) -> Option<f64>,
) -> Curve {
    let points = load.cases.iter().filter_map(|it| Some((it.case.threads as f64, of(it)?)));
    Curve {
        name: name.to_owned(),
        color,
        points: points.collect(),
        dots: color != ChartColor::Limit,
    }
}

/// An axis over the appender counts of a load.
fn x_axis(load: &Load<'_>) -> Axis {
    let appenders: Vec<f64> = load.cases.iter().map(|it| it.case.threads as f64).collect();
    Axis::of_counts("appenders", appenders[0], appenders)
}

fn wait_finding(load: &Load<'_>) -> String {
    at_both_ends(load, |case| {
        let shown = |figure| cell(&case.samples(), figure, micros);
        format!("latency is {} at p50 and {} at p99", shown(Figure::P50), shown(Figure::P99))
    })
}

/// States a fact for the fewest appenders, and for the most if that is another case.
fn at_both_ends(load: &Load<'_>, fact: impl Fn(&CaseResult) -> String) -> String {
    let of = |case: &CaseResult| format!("{}, {}", describe_appenders(&case.case), fact(case));
    if load.is_single() {
        return format!("With {}", of(load.largest()));
    }
    format!("With {}; with {}", of(load.cases[0]), of(load.largest()))
}

fn tail_finding(load: &Load<'_>) -> String {
    let case = load.largest();
    let mut slowest = cell(&case.samples(), Figure::P999, micros);
    if case.wal_median(Figure::P999).is_some() {
        slowest += &format!(" (baseline WAL: {})", cell(&case.wal_samples(), Figure::P999, micros));
    }
    format!("With {}, p99.9 latency is {slowest}", describe_appenders(&case.case))
}

/// The latency distributions. Each point is a median over rounds, as in the tables.
fn tails(results: &Results, load: &Load<'_>) -> Chart {
    let case = load.largest();
    let curve = |name, color, rounds: Vec<&Sample>| {
        let micros = |at| median(rounds.iter().map(|it| it.latencies.micros_at(at)));
        tail_curve(name, color, fewest(&rounds), QUANTILES.map(micros))
    };
    let raw = results.baseline(pwrite(&case.case)).map(|it| it.samples());
    let curves = vec![
        curve("raw sync", ChartColor::Limit, raw.unwrap_or_default()),
        curve("baseline WAL", ChartColor::Other, case.wal_samples()),
        curve("log", ChartColor::Log, case.samples()),
    ];
    Chart::Lines(Lines::of_tails(
        &format!("percentile, {}", describe_appenders(&case.case)),
        curves,
    ))
}

fn stage_finding(load: &Load<'_>) -> String {
    let case = load.largest();
    let times = STAGES.map(|(of, ..)| case.ratio(of).unwrap_or_default());
    let all: f64 = times.iter().sum();
    let [gathers, disk, wakes] = times.map(|time| time / all.max(f64::MIN_POSITIVE) * 100.0);
    format!(
        "With {}, a batch spends {disk:.0} % of its time in I/O, {gathers:.0} % queueing and \
         {wakes:.0} % waking appenders",
        describe_appenders(&case.case)
    )
}

fn stages(results: &Results, load: &Load<'_>) -> Chart {
    let row = |case: &&CaseResult| {
        let mut from = 0.0;
        let spans = STAGES.map(|(of, name, color)| {
            let start = from;
            from += case.ratio(of).unwrap_or_default();
            let tip = format!("{name}: {}", Micros(from - start));
            Span { from: start, to: from, color, half: 7.0, tip }
        });
        let note = Micros(from).to_string();
        Row { name: describe_appenders(&case.case), spans: spans.into(), dots: Vec::new(), note }
    };
    let rows: Vec<Row> = load.cases.iter().map(row).collect();
    let most = rows.iter().filter_map(|row| Some(row.spans.last()?.to)).fold(0.0, f64::max);
    let disk = results.baseline(pwrite(&load.cases[0].case));
    let disk = disk.and_then(|it| it.median(Figure::P50)).filter(|it| *it <= most);
    let limits = disk.map(|it| (it, "raw sync".to_owned())).into_iter().collect();
    Chart::Bars(Bars { x: Axis::new("", Scale::linear(most), micros), rows, limits })
}

fn batch_finding(load: &Load<'_>) -> String {
    let case = load.largest();
    let shown = |value: Option<f64>| value.map_or("?".to_owned(), |it| format!("{it:.0}"));
    let own = shown(case.median(Figure::BatchRecords));
    let versus = case.wal_median(Figure::BatchRecords);
    let versus = versus.map_or_else(String::new, |it| format!(" (baseline WAL: {it:.0})"));
    format!("With {}, the mean batch size is {own}{versus}", describe_appenders(&case.case))
}

fn batches(load: &Load<'_>) -> Option<Chart> {
    let round = load.largest().rounds.last()?;
    let curve = |name: &str, color, sample: &Sample| {
        let steps = sample.timeline.windows(2).filter_map(|pair| {
            let batches = pair[1].counts.batches - pair[0].counts.batches;
            let records = pair[1].counts.records - pair[0].counts.records;
            (batches > 0).then(|| (pair[1].at.as_secs_f64(), records as f64 / batches as f64))
        });
        Curve { name: name.to_owned(), color, points: steps.collect(), dots: false }
    };
    let mut curves = Vec::new();
    if let Some(wal) = &round.wal {
        curves.push(curve("baseline WAL", ChartColor::Other, &wal.sample));
    }
    curves.push(curve("log", ChartColor::Log, &round.sample));
    if curves.iter().all(|curve| curve.points.len() < 2) {
        return None;
    }
    let timeline = &round.sample.timeline;
    let rotated = timeline.windows(2).filter(|it| it[1].counts.rotations > it[0].counts.rotations);
    let ends: Vec<f64> = rotated.map(|pair| pair[1].at.as_secs_f64()).collect();
    let seconds = timeline.last()?.at.as_secs_f64();
    let show = |seconds: f64| format!("{}", (seconds * 100.0).round() / 100.0);
    let x = Axis::new("seconds", Scale::Linear { to: seconds }, show);
    let most = curves.iter().flat_map(|it| &it.points).map(|it| it.1).fold(0.0, f64::max);
    let y = Axis::new("records per batch", Scale::linear(most), count);
    let marks = (!ends.is_empty()).then_some(("rotation", ends));
    Some(Chart::Lines(Lines { x, y, curves, marks }))
}

fn padding_finding(load: &Load<'_>) -> String {
    at_both_ends(load, |case| {
        let share = case.median(Figure::Padding).map_or("?".to_owned(), percent);
        format!("{share} of the written bytes are padding")
    })
}

fn table(results: &Results) -> Table {
    type Column = (&'static str, Figure, fn(f64) -> String);
    const FIGURES: [Column; 7] = [
        ("per second", Figure::PerSecond, count),
        ("p50", Figure::P50, micros),
        ("p99", Figure::P99, micros),
        ("p99.9", Figure::P999, micros),
        ("max", Figure::Max, micros),
        ("batch size", Figure::BatchRecords, |value| format!("{value:.1}")),
        ("padding", Figure::Padding, percent),
    ];
    let row = |head: [String; 3], rounds: Vec<&Sample>, flags: [String; 2]| {
        let figures = FIGURES.map(|(_, figure, show)| cell(&rounds, figure, show));
        [&head[..], &figures, &flags].concat()
    };
    let mut rows = Vec::new();
    for result in &results.cases {
        let case = &result.case;
        let mut load = format!("{}, {}", case.mode, case.segments());
        if let Some(rate) = case.rate() {
            load += &format!(", {rate}/s");
        }
        if !case.think.is_zero() {
            load += &format!(", think time {} us", case.think.as_micros());
        }
        let head =
            |name| [format!("{name}, {load}"), describe_appenders(case), case.size.to_string()];
        let flags = [outgrown(result), explained(result.rounds.iter().map(|it| it.unexplained))];
        rows.push(row(head("log"), result.samples(), flags));
        let on_std = Vec::from_iter(result.rounds.iter().filter_map(|it| it.on_std.as_ref()));
        if !on_std.is_empty() {
            rows.push(row(head("log on std"), on_std, ["-".to_owned(), "-".to_owned()]));
        }
        let wal = || result.rounds.iter().filter_map(|round| round.wal.as_ref());
        if wal().next().is_some() {
            let flags = ["-".to_owned(), explained(wal().map(|it| it.unexplained))];
            rows.push(row(head("baseline WAL"), result.wal_samples(), flags));
        }
    }
    for raw in &results.baselines {
        let at_once = format!("{} outstanding", Count(raw.baseline.outstanding() as f64));
        let name = format!("raw: {}", raw.baseline.name());
        let head = [name, at_once, raw.baseline.size().to_string()];
        let flags = ["-".to_owned(), explained(raw.rounds.iter().map(|round| round.1))];
        rows.push(row(head, raw.samples(), flags));
    }
    let heading =
        ["", "appenders", "record bytes"].into_iter().chain(FIGURES.map(|(name, ..)| name));
    let heading = heading.chain(["outgrown", "explained"]);
    Table::new(heading, rows)
}

fn percent(share: f64) -> String {
    format!("{:.0} %", share * 100.0)
}

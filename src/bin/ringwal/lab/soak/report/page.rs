//! The HTML report of `soak`.

use std::time::SystemTime;

use serde_json::{Value, json};

use crate::lab::html::colors::ChartColor;
use crate::lab::html::lines::{Axis, Curve, Lines};
use crate::lab::html::scale::Scale;
use crate::lab::html::{Chart, Content, Page, Section, Table, run_facts, with_options};
use crate::lab::measure::machine::facts::Facts;
use crate::lab::report::quantity::{Count, count, micros};
use crate::lab::soak::args::SoakArgs;
use crate::lab::soak::report::bounds::{Bound, bounds};
use crate::lab::soak::report::time_series::{COLUMNS, Row, merged};

/// More points than this are indistinguishable.
const POINTS_MAX: usize = 400;

/// Builds the page. `outcome` is the final number of keys, or the failure message.
pub(crate) fn page(
    rows: &[Row],
    outcome: Result<usize, String>,
    warnings: Vec<String>,
    facts: Facts,
) -> Page {
    let (seconds, operations) = rows.last().map_or((0.0, 0.0), progress);
    let operations = Count(operations);
    let (title, lead) = match outcome {
        Ok(keys) => (
            format!("{operations} operations in {}, all verified", span(seconds)),
            format!("The final check verified {} keys and their values.", Count(keys as f64)),
        ),
        Err(failure) => (format!("The run failed after {operations} operations"), failure),
    };
    Page {
        command: "ringwal soak",
        title,
        lead,
        sections: Section::warnings(warnings)
            .into_iter()
            .chain([speed(rows), resources(rows)])
            .collect(),
        facts: run_facts(with_options::<SoakArgs>(facts), SystemTime::now()),
        data: json!({
            "version": env!("CARGO_PKG_VERSION"),
            "columns": COLUMNS,
            "rows": values(rows),
        }),
    }
}

fn values(rows: &[Row]) -> Vec<Value> {
    rows.iter().map(|row| json!(row.values())).collect()
}

/// Formats a duration in a suitable unit.
fn span(seconds: f64) -> String {
    match seconds {
        short if short < 120.0 => format!("{short:.0} s"),
        minutes if minutes < 7200.0 => format!("{:.0} minutes", minutes / 60.0),
        hours => format!("{:.1} hours", hours / 3600.0),
    }
}

fn speed(rows: &[Row]) -> Section {
    let (seconds, operations) = rows.last().map_or((0.0, 0.0), progress);
    let mean = operations / seconds.max(f64::MIN_POSITIVE);
    let points = rates(rows);
    let rate = vec![Curve { name: "all".to_owned(), color: ChartColor::Log, points, dots: false }];
    let waits = |half: &str, most: &str| {
        let curves = vec![
            curve(rows, half, "median", ChartColor::Log),
            curve(rows, most, "p99", ChartColor::Other),
        ];
        lines(curves, micros)
    };
    Section {
        finding: format!("Mean throughput is {} operations/s", Count(mean)),
        note: format!(
            "Operations are puts, deletes and reads. Charts and table have at most {POINTS_MAX} \
             intervals; where rows are merged, they show the highest latency."
        ),
        content: vec![
            Content::Charts(vec![
                ("operations/s".to_owned(), lines(rate, count)),
                ("put latency".to_owned(), waits("put_p50_us", "put_p99_us")),
                ("fsync latency".to_owned(), waits("fsync_p50_us", "fsync_p99_us")),
            ]),
            Content::Table(table(rows)),
        ],
    }
}

fn resources(rows: &[Row]) -> Section {
    let (finding, list) = match bounds(rows) {
        Ok(bounds) if bounds.iter().all(Bound::holds) => {
            ("Resource use stayed within its bounds".to_owned(), bounds)
        }
        Ok(bounds) => ("Resource use exceeded its bounds".to_owned(), bounds),
        Err(reason) => (format!("Resource use was not judged: {reason}"), Vec::new()),
    };
    let bound = |bound: &Bound| {
        (if bound.holds() { "holds" } else { "broken" }.to_owned(), bound.to_string())
    };
    let chart = |column: &str| lines(vec![curve(rows, column, "peak", ChartColor::Log)], count);
    let mut memory = curve(rows, "resident_kib", "peak", ChartColor::Log);
    memory.points.iter_mut().for_each(|point| point.1 /= 1024.0);
    let mut content = vec![Content::Charts(vec![
        ("resident MiB".to_owned(), lines(vec![memory], count)),
        ("open descriptors".to_owned(), chart("descriptors")),
        ("segments".to_owned(), chart("segments")),
    ])];
    if !list.is_empty() {
        content.push(Content::List(list.iter().map(bound).collect()));
    }
    let note = "The charts show the peak of each interval. A bound is the peak of the first half \
                of the run plus a margin, which is ringwal's own rule of thumb.";
    Section { finding, note: note.to_owned(), content }
}

/// The elapsed seconds and the operations done at a row.
fn progress(row: &Row) -> (f64, f64) {
    (row.elapsed.as_secs_f64(), (row.counts.puts + row.counts.deletes + row.counts.gets) as f64)
}

/// The throughput between consecutive rows.
fn rates(rows: &[Row]) -> Vec<(f64, f64)> {
    let mut before = (0.0, 0.0);
    let rates = merged(rows, POINTS_MAX).into_iter().filter_map(|row| {
        let now = progress(&row);
        let (seconds, operations) = (now.0 - before.0, now.1 - before.1);
        before = now;
        // The last interval may contain only the final verification.
        (seconds > 0.0 && operations > 0.0).then_some((now.0, operations / seconds))
    });
    rates.collect()
}

fn curve(rows: &[Row], column: &str, name: &str, color: ChartColor) -> Curve {
    let at = COLUMNS.iter().position(|known| *known == column);
    let point = |row: &Row| {
        let values = row.values();
        Some((values[0]?, values[at?]?))
    };
    let points = merged(rows, POINTS_MAX).iter().filter_map(point).collect();
    Curve { name: name.to_owned(), color, points, dots: false }
}

fn lines(curves: Vec<Curve>, show: fn(f64) -> String) -> Chart {
    let end = curves.iter().flat_map(|curve| &curve.points).map(|it| it.0).fold(1.0, f64::max);
    let x = Axis::new("elapsed time", Scale::Linear { to: end }, span);
    Chart::Lines(Lines::new(x, curves, "", show))
}

/// The rows that the charts show.
fn table(rows: &[Row]) -> Table {
    let cell = |value: Option<f64>| value.map_or("-".to_owned(), count);
    Table {
        heading: COLUMNS.map(|name| name.replace('_', " ")).into(),
        rows: merged(rows, POINTS_MAX).iter().map(|row| row.values().map(cell).into()).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::lab::soak::report::time_series::tests::row;

    #[test]
    fn a_page_reports_the_outcome_and_the_bounds() {
        let rows = |growth: u64| -> Vec<Row> {
            (1..=20).map(|at| row(at * 60, 40_000 + growth * at, 10, at)).collect()
        };
        let html =
            |growth, outcome| page(&rows(growth), outcome, Vec::new(), Vec::new()).html().unwrap();
        let clean = html(0, Ok(7));
        assert!(clean.contains("<h1>12,000 operations in 20 minutes, all verified</h1>"));
        assert!(clean.contains("stayed within") && clean.contains("7 keys"));
        let leaking = html(9000, Err("an <invariant> failed".to_owned()));
        assert!(leaking.contains("<h1>The run failed after 12,000 operations</h1>"));
        assert!(
            leaking.contains("exceeded its") && leaking.contains("an &lt;invariant&gt; failed")
        );
        let nothing = page(&[], Ok(0), Vec::new(), Vec::new()).html().unwrap();
        assert!(nothing.contains("not judged: the run was too short"));
    }

    #[test]
    fn the_average_rate_is_the_operations_divided_by_the_time() {
        let mut rows = [row(60, 1, 1, 0), row(61, 1, 1, 0)];
        rows[1].counts.puts = 6100;
        assert_eq!(speed(&rows).finding, "Mean throughput is 100 operations/s");
    }

    #[test]
    fn charts_of_a_long_run_keep_every_peak_and_the_last_row() {
        let mut rows: Vec<Row> = (1..=1002).map(|at| row(at, 1024, 3, at)).collect();
        rows[500].gauges.segments = 777;
        let Content::Charts(charts) = &resources(&rows).content[0] else { panic!("no charts") };
        let Chart::Lines(segments) = &charts[2].1 else { panic!("no curves") };
        let points = &segments.curves[0].points;
        assert!(points.len() <= POINTS_MAX && points.iter().any(|point| point.1 == 777.0));
        assert_eq!(points.last(), Some(&(1002.0, 3.0)));
        assert!(table(&rows).rows.iter().any(|row| row[3] == "777"));
    }

    #[test]
    fn growth_within_the_bounds_is_not_denied() {
        let rows: Vec<Row> = (1..=20).map(|at| row(at, 40_000 + 100 * at, 3, at)).collect();
        assert_eq!(resources(&rows).finding, "Resource use stayed within its bounds");
    }
}

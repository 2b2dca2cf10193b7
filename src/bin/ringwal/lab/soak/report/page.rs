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
use crate::lab::soak::report::bounds::bounds;
use crate::lab::soak::report::time_series::{COLUMNS, Row};

/// More points than this are indistinguishable.
const POINTS_MAX: usize = 400;

/// Builds the page. `outcome` is the final number of keys, or the failure message.
pub(crate) fn page(rows: &[Row], outcome: Result<usize, String>, facts: Facts) -> Page {
    let (seconds, operations) = rows.last().map_or((0.0, 0.0), progress);
    let operations = Count(operations);
    let (title, lead) = match outcome {
        Ok(keys) => (
            format!("{operations} operations in {}, all verified", span(seconds)),
            format!("The final check verified {} keys and their values.", Count(keys as f64)),
        ),
        Err(failure) => (format!("A check failed after {operations} operations"), failure),
    };
    Page {
        command: "ringwal soak",
        title,
        lead,
        sections: vec![speed(rows), resources(rows)],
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
        note: "Operations are puts, deletes and reads.".to_owned(),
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
        Ok(bounds) if bounds.iter().all(|bound| bound.holds()) => {
            ("Nothing grew from the first half of the run to the second".to_owned(), bounds)
        }
        Ok(bounds) => {
            ("Something grew from the first half of the run to the second".to_owned(), bounds)
        }
        Err(reason) => (format!("Whether anything grew is not judged: {reason}"), Vec::new()),
    };
    let bound = |bound: &crate::lab::soak::report::bounds::Bound| {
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
    Section { finding, note: "The peak since the row before.".to_owned(), content }
}

/// The elapsed seconds and the operations done at a row.
fn progress(row: &Row) -> (f64, f64) {
    (row.elapsed.as_secs_f64(), (row.counts.puts + row.counts.deletes + row.counts.gets) as f64)
}

/// The throughput between consecutive rows.
fn rates(rows: &[Row]) -> Vec<(f64, f64)> {
    let mut before = (0.0, 0.0);
    let rates = thinned(rows).filter_map(|row| {
        let now = progress(row);
        let (seconds, operations) = (now.0 - before.0, now.1 - before.1);
        before = now;
        // The last interval may contain only the final verification.
        (seconds > 0.0 && operations > 0.0).then_some((now.0, operations / seconds))
    });
    rates.collect()
}

fn thinned(rows: &[Row]) -> impl Iterator<Item = &Row> {
    rows.iter().step_by(rows.len().div_ceil(POINTS_MAX).max(1))
}

fn curve(rows: &[Row], column: &str, name: &str, color: ChartColor) -> Curve {
    let at = COLUMNS.iter().position(|known| *known == column);
    let point = |row: &Row| {
        let values = row.values();
        Some((values[0]?, values[at?]?))
    };
    let points = thinned(rows).filter_map(point).collect();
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
        rows: thinned(rows).map(|row| row.values().map(cell).into()).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::lab::soak::report::time_series::tests::row;

    #[test]
    fn a_page_tells_the_outcome_and_whether_something_grew() {
        let rows = |growth: u64| -> Vec<Row> {
            (1..=20).map(|at| row(at * 60, 40_000 + growth * at, 10, at)).collect()
        };
        let html = |growth, outcome| page(&rows(growth), outcome, Vec::new()).html().unwrap();
        let clean = html(0, Ok(7));
        assert!(clean.contains("<h1>12,000 operations in 20 minutes, all verified</h1>"));
        assert!(clean.contains("Nothing grew") && clean.contains("7 keys"));
        let leaking = html(9000, Err("an <invariant> failed".to_owned()));
        assert!(leaking.contains("<h1>A check failed after 12,000 operations</h1>"));
        assert!(
            leaking.contains("Something grew") && leaking.contains("an &lt;invariant&gt; failed")
        );
        let nothing = page(&[], Ok(0), Vec::new()).html().unwrap();
        assert!(nothing.contains("not judged: the run was too short"));
    }

    #[test]
    fn the_average_rate_is_the_operations_divided_by_the_time() {
        let mut rows = [row(60, 1, 1, 0), row(61, 1, 1, 0)];
        rows[1].counts.puts = 6100;
        assert_eq!(speed(&rows).finding, "Mean throughput is 100 operations/s");
    }
}

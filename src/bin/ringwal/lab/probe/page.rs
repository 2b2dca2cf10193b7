//! The HTML report of `probe`.

use crate::lab::html::bars::{Bars, Row, Span};
use crate::lab::html::colors::ChartColor;
use crate::lab::html::lines::{Axis, Curve, Lines};
use crate::lab::html::scale::Scale;
use crate::lab::html::{Card, Chart, Content, Page, Section, Table, run_facts, with_options};
use crate::lab::probe::args::ProbeArgs;
use crate::lab::probe::findings::{DurableWrites, Files, Findings, LATE, LogLoad, Times};
use crate::lab::probe::json::to_json;
use crate::lab::probe::logs::RECORD_BYTES;
use crate::lab::probe::text::{
    bandwidth_cell, bandwidth_note, facts, few_samples_note, log_cells, rate_cell, write_cells,
    write_notes,
};
use crate::lab::probe::verdict::{Grade, KEEP_DEFAULTS, Report, Verdict};
use crate::lab::probe::writes::SIZES;
use crate::lab::report::quantity::{Count, Date, Micros, count, micros};
use crate::util::text;

pub(crate) fn page(report: &Report) -> Page {
    let Report { findings, verdict } = report;
    let mut sections = vec![judged(verdict)];
    sections.extend(writes(findings));
    sections.push(log(findings));
    sections.push(Section {
        finding: format!("The log ingests {} MiB/s", bandwidth_cell(findings)),
        note: bandwidth_note(),
        content: Vec::new(),
    });
    sections.push(settings(verdict));
    Page {
        command: "ringwal probe",
        title: verdict.summary.clone(),
        lead: format!("Measured in {} on {}.", findings.dir, Date(findings.at)),
        sections,
        facts: run_facts(with_options::<ProbeArgs>(facts(findings)), findings.at),
        data: to_json(report),
    }
}

fn judged(verdict: &Verdict) -> Section {
    let card = |it: &crate::lab::probe::verdict::Judged| Card {
        color: match it.grade {
            Grade::Good => ChartColor::Good,
            Grade::Usable => ChartColor::Fair,
            Grade::TooSlow | Grade::NotDurable => ChartColor::Bad,
        },
        label: it.grade.to_string(),
        title: format!("For {}", it.what),
        text: it.reason.clone(),
        small: format!("{}. {}.", it.about, it.source),
    };
    let warnings = verdict.warnings.iter().map(|it| ("Warning".to_owned(), it.clone()));
    let mut content = vec![Content::Cards(verdict.uses.iter().map(card).collect())];
    let mut finding = "Grades by workload".to_owned();
    if !verdict.warnings.is_empty() {
        content.push(Content::List(warnings.collect()));
        finding += &format!(", with {}", text::count(verdict.warnings.len() as u64, "warning"));
    }
    Section { finding, note: String::new(), content }
}

/// Synced write latency: a chart for Raft, and one per size and file state with a row per method.
fn writes(findings: &Findings) -> Option<Section> {
    let rows = &findings.writes;
    let small = rows.iter().filter(|it| it.job.size == SIZES[0] && it.job.depth == 1);
    let best = small.clone().min_by(|a, b| a.times.p50.total_cmp(&b.times.p50))?;
    let worst = small.max_by(|a, b| a.times.p50.total_cmp(&b.times.p50))?;
    let finding = format!(
        "The median latency of a synced 4 KiB write ranges from {} ({}, {} file) to {} ({}, {} \
         file)",
        Micros(best.times.p50),
        best.job.method.name(),
        best.job.files.name(),
        Micros(worst.times.p50),
        worst.job.method.name(),
        worst.job.files.name(),
    );
    let values = rows.iter().flat_map(|it| [it.sync.unwrap_or(it.times).p50, it.times.max]);
    let least = values.clone().fold(f64::INFINITY, f64::min);
    let scale = Scale::log(least, values.fold(0.0, f64::max).max(LATE.as_secs_f64() * 1e6));
    let bars = |rows: Vec<Row>| {
        let limits = vec![(LATE.as_secs_f64() * 1e6, Micros(LATE.as_secs_f64() * 1e6).to_string())];
        Chart::Bars(Bars { x: Axis::new("", scale, micros), rows, limits })
    };
    let chart = |size: usize, files: Files| {
        let rows = rows.iter().filter(|it| it.job.size == size && it.job.files == files);
        let title = format!("{} KiB, {} file", size / 1024, files.name());
        (title, bars(rows.map(write_row).collect()))
    };
    let pair = |size| vec![chart(size, Files::Prepared), chart(size, Files::Growing)];
    let note = "The dot is the median, the bar extends to p99, and the thin line to the maximum. \
        Writes per second are on the right. `late` is the share of time spent waiting beyond 10 \
        ms.";
    let heading = ["files", "bytes", "method", "depth", "p50", "p99", "max", "writes/s", "late"];
    let cells = rows.iter().map(|it| write_cells(it, micros));
    let mut content = Vec::new();
    if let Some((raft, sync)) = findings.raft() {
        let title = format!("Raft: {} bytes, preallocated file", Count(raft.job.size as f64));
        let sync = times_row("fdatasync alone".to_owned(), &sync, String::new());
        content.push(Content::Charts(vec![(title, bars(vec![write_row(raft), sync]))]));
    }
    content.extend(SIZES.map(|size| Content::Charts(pair(size))));
    let notes = write_notes(findings);
    if !notes.is_empty() {
        content.push(Content::List(notes));
    }
    content.push(Content::Table(Table::new(heading, cells.collect())));
    Some(Section { finding, note: note.to_owned(), content })
}

fn write_row(row: &DurableWrites) -> Row {
    let name = match row.job.depth {
        1 => row.job.method.name().to_owned(),
        depth => format!("{}, depth {depth}", row.job.method.name()),
    };
    times_row(name, &row.times, format!("{}/s", rate_cell(row)))
}

fn times_row(name: String, times: &Times, note: String) -> Row {
    let span = |from: f64, to: f64, half, what: &str| Span {
        from,
        to,
        color: ChartColor::LogFaint,
        half,
        tip: format!("{what} {}", Micros(to)),
    };
    Row {
        name,
        spans: vec![
            span(times.p99, times.max, 0.75, "max"),
            span(times.p50, times.p99, 3.5, "p99"),
        ],
        dots: vec![(times.p50, ChartColor::Log, format!("median {}", Micros(times.p50)))],
        note,
    }
}

/// The log's throughput and latency by number of appenders.
fn log(findings: &Findings) -> Section {
    let logs = &findings.logs;
    let best = logs.iter().max_by(|a, b| a.per_second.total_cmp(&b.per_second));
    let subject = if logs.len() > 1 { "Throughput peaks" } else { "The log runs" };
    let finding = best.map_or_else(String::new, |best| {
        format!(
            "{subject} with {} at {} appends/s, with a median latency of {}",
            best.describe_appenders(),
            Count(best.per_second),
            Micros(best.times.p50)
        )
    });
    let appenders = logs.iter().map(|it| it.appenders as f64).collect();
    let x = Axis::of_counts("appenders (1,000 are tasks)", 1.0, appenders);
    let curve = |name: &str, color, of: fn(&LogLoad) -> f64| Curve {
        name: name.to_owned(),
        color,
        points: logs.iter().map(|it| (it.appenders as f64, of(it))).collect(),
        dots: true,
    };
    let rate = curve("log", ChartColor::Log, |it| it.per_second);
    let waits = vec![
        curve("median", ChartColor::Log, |it| it.times.p50),
        curve("p99", ChartColor::Third, |it| it.times.p99),
        curve("max", ChartColor::Other, |it| it.times.max),
    ];
    let rates = Lines::new(x.clone(), vec![rate], "appends/s", count);
    let waits = Lines::new(x, waits, "latency", micros);
    let heading = ["appenders", "appends/s", "p50", "p99", "max", "late", "batch size", "strategy"];
    let cells = logs.iter().map(|it| log_cells(it, micros));
    let mut content = vec![Content::Charts(vec![
        ("Throughput".to_owned(), Chart::Lines(rates)),
        ("Latency".to_owned(), Chart::Lines(waits)),
    ])];
    if logs.len() == 1 {
        // Each curve would be a point.
        content.clear();
    }
    if let Some(note) = few_samples_note(logs.iter().map(|it| &it.times)) {
        content.push(Content::List(vec![note]));
    }
    content.push(Content::Table(Table::new(heading, cells.collect())));
    Section {
        finding,
        note: format!(
            "Records have {RECORD_BYTES} bytes. Every acknowledged record was read back and \
             verified."
        ),
        content,
    }
}

fn settings(verdict: &Verdict) -> Section {
    let list = verdict.settings.iter();
    let list = list.map(|it| (format!("{}: {}", it.option, it.value), format!("{}.", it.reason)));
    Section {
        finding: "Suggested settings".to_owned(),
        note: KEEP_DEFAULTS.to_owned(),
        content: vec![Content::List(list.collect())],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lab::probe::verdict::tests::{disk_of, report};

    #[test]
    fn the_page_names_the_methods_that_were_left_out() {
        let mut findings = disk_of(400.0);
        findings.left_out.push(("rwf-dsync".to_owned(), "no io_uring".to_owned()));
        let html = page(&report(findings)).html().unwrap();
        assert!(html.contains("<dt>left out</dt><dd>rwf-dsync: no io_uring</dd>"));
    }

    #[test]
    fn the_page_charts_the_row_for_raft_and_says_what_each_grade_is_about() {
        let findings = disk_of(400.0);
        let html = page(&report(findings)).html().unwrap();
        let (shown, _data) = html.split_once("id=\"data\"").unwrap();
        for part in ["Raft: 2,300 bytes, preallocated file", "fdatasync alone", "median 440 us"] {
            assert!(shown.contains(part), "{part}");
        }
        assert_eq!(shown.matches("This grades ").count(), 3);
    }
}

//! The terminal report of `probe`, at most 100 columns wide.

use std::fmt;

use crate::lab::measure::machine::facts;
use crate::lab::measure::machine::facts::{Facts, known};
use crate::lab::measure::rough;
use crate::lab::measure::sample::Figure;
use crate::lab::probe::bandwidth::LARGE_RECORD_BYTES;
use crate::lab::probe::findings::{DurableWrites, Findings, LogLoad, Times};
use crate::lab::probe::logs::RECORD_BYTES;
use crate::lab::probe::verdict::{KEEP_DEFAULTS, Report};
use crate::lab::report::quantity::{Bytes, Count, Date, Micros, count, micros};
use crate::lab::report::rows::{printable, write_rows};

const COLUMNS: usize = 100;
const LABEL: usize = 12;

/// The verdict comes last, so that it stays on screen.
impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report { findings, verdict } = self;
        writeln!(f, "{} on {}\n", printable(&findings.dir), Date(findings.at))?;
        for (label, fact) in facts(findings) {
            write_wrapped(f, label, &fact)?;
        }
        writeln!(
            f,
            "\nSynced writes (latency in microseconds; late: share of time waiting beyond 10 ms)"
        )?;
        let heading =
            ["files", "bytes", "method", "depth", "p50", "p99", "max", "writes/s", "late"];
        write_rows(f, &heading, findings.writes.iter().map(|it| write_cells(it, count)).collect())?;
        for (label, note) in write_notes(findings) {
            write_wrapped(f, &label, &note)?;
        }
        writeln!(f, "\nAppends of {RECORD_BYTES}-byte records, all read back and verified")?;
        let heading = ["appenders", "appends/s", "p50", "p99", "max", "late", "batch", "strategy"];
        write_rows(f, &heading, findings.logs.iter().map(|it| log_cells(it, count)).collect())?;
        if let Some((label, note)) = few_samples_note(findings.logs.iter().map(|it| &it.times)) {
            write_wrapped(f, &label, &note)?;
        }
        writeln!(f)?;
        write_wrapped(f, "Ingest", &format!("{} MiB/s", bandwidth_cell(findings)))?;
        write_wrapped(f, "", &bandwidth_note())?;

        writeln!(f, "\n{}\n", verdict.summary.replace(". ", ".\n"))?;
        for judged in &verdict.uses {
            let grade = judged.grade.to_string();
            write_wrapped(f, &grade, &format!("for {}: {}", judged.what, judged.reason))?;
            write_wrapped(f, "", &format!("{}. {}.", judged.about, judged.source))?;
        }
        writeln!(f, "\nSettings")?;
        for setting in &verdict.settings {
            write_wrapped(f, "", &format!("{}: {}", setting.option, setting.value))?;
            write_wrapped(f, "", &format!("  {}", setting.reason))?;
        }
        write_wrapped(f, "", KEEP_DEFAULTS)?;
        for warning in &verdict.warnings {
            writeln!(f)?;
            write_wrapped(f, "WARNING", warning)?;
        }
        Ok(())
    }
}

/// The facts about the machine, for the terminal and the page.
pub(crate) fn facts(findings: &Findings) -> Facts {
    let Findings { host, disk, mount, io, wake_up, .. } = findings;
    let mut facts = facts::lines(host, disk, mount);
    let mut p99 = Micros(wake_up.p99).to_string();
    if wake_up.has_few_samples() {
        p99 += &format!(" (only {} samples)", wake_up.count);
    }
    let wake_up = format!(
        "latency p50 {}, p99 {p99}; idle driver: {}, governor: {}",
        Micros(wake_up.p50),
        known(&host.idle_driver),
        known(&host.frequency_governor),
    );
    let direct = match (&io.direct_unit_bytes, io.direct_io) {
        (Ok(unit), true) => format!("yes, in multiples of {unit} bytes"),
        (Ok(unit), false) => {
            format!("accepted in multiples of {unit} bytes, but the log does not rely on it here")
        }
        (Err(why), _) => format!("no: {why}"),
    };
    facts.insert(1, ("wake-up", wake_up));
    facts.push(("direct I/O", direct));
    facts.push(("io_uring", io.uring.clone().unwrap_or_else(|why| format!("not used: {why}"))));
    facts.push(("pinning", io.pinning.clone()));
    facts
}

/// Formats a percentage, without rounding a small one to zero.
fn percent(share: f64) -> String {
    match share * 100.0 {
        0.0 => "0 %".to_owned(),
        tiny if tiny < 0.1 => "<0.1 %".to_owned(),
        percent => format!("{percent:.1} %"),
    }
}

const MERGED: &str = "*";

pub(crate) fn rate_cell(row: &DurableWrites) -> String {
    let mark = if row.is_merged() { MERGED } else { "" };
    format!("{mark}{}", Count(row.per_second))
}

/// The bandwidth in MiB/s.
pub(crate) fn bandwidth_cell(findings: &Findings) -> String {
    match findings.bandwidth.mib_per_second {
        small if small < 10.0 => format!("{small:.1}"),
        large => count(large),
    }
}

pub(crate) fn bandwidth_note() -> String {
    format!(
        "This is the rate at which records of {} become durable, with the load of bench --mode \
         ingest. A volume with burst credits can be slower once it has used them up.",
        Bytes(LARGE_RECORD_BYTES as f64)
    )
}

/// The notes below the table of writes, each with its label.
pub(crate) fn write_notes(findings: &Findings) -> Vec<(String, String)> {
    let mut notes = Vec::new();
    if let Some((_, sync)) = findings.raft() {
        let note = format!(
            "The preallocated row is the fio job for etcd. Its fdatasync alone has p50 {}, p99 {} \
             and max {}.",
            Micros(sync.p50),
            sync.p99_cell(micros),
            Micros(sync.max)
        );
        notes.push(("Raft".to_owned(), note));
    }
    notes.extend(few_samples_note(findings.writes.iter().map(|it| &it.times)));
    let merged = findings.writes.iter().filter(|it| it.is_merged());
    if let Some(most) = merged.filter_map(|it| it.merged_share).max_by(f64::total_cmp) {
        let note = format!(
            "The kernel merged up to {:.0} % of these writes with adjacent ones, so the disk \
             served fewer requests. This rate is not its IOPS.",
            most * 100.0
        );
        notes.push((format!("{MERGED} merged"), note));
    }
    for (what, why) in &findings.left_out {
        notes.push(("left out".to_owned(), format!("{what}: {why}")));
    }
    notes
}

/// The label and the note for a table, if a p99 in it is marked.
pub(crate) fn few_samples_note<'a>(
    rows: impl Iterator<Item = &'a Times>,
) -> Option<(String, String)> {
    let note = rough::note(Figure::P99, rows.map(|it| it.count).min()?)?;
    Some(("~ rough".to_owned(), note))
}

/// The cells of a write, with latencies as `time` formats them.
pub(crate) fn write_cells(row: &DurableWrites, time: fn(f64) -> String) -> Vec<String> {
    let times = &row.times;
    vec![
        row.job.files.name().to_owned(),
        Count(row.job.size as f64).to_string(),
        row.job.method.name().to_owned(),
        row.job.depth.to_string(),
        time(times.p50),
        times.p99_cell(time),
        time(times.max),
        rate_cell(row),
        percent(row.late_share),
    ]
}

/// The cells of a load, with latencies as `time` formats them.
pub(crate) fn log_cells(row: &LogLoad, time: fn(f64) -> String) -> Vec<String> {
    let times = &row.times;
    vec![
        row.describe_appenders(),
        Count(row.per_second).to_string(),
        time(times.p50),
        times.p99_cell(time),
        time(times.max),
        percent(row.late_share),
        format!("{:.1}", row.records_per_batch),
        row.strategy.clone(),
    ]
}

/// Writes a label, followed by word-wrapped text.
pub(crate) fn write_wrapped(f: &mut fmt::Formatter<'_>, label: &str, text: &str) -> fmt::Result {
    let indent = text.len() - text.trim_start().len();
    let mut line = format!("{label:<LABEL$} {}", " ".repeat(indent));
    let start = line.chars().count();
    let mut length = start;
    for word in text.split_whitespace().map(printable) {
        let more = word.chars().count();
        if length > start && length + 1 + more > COLUMNS {
            writeln!(f, "{line}")?;
            (line, length) = (" ".repeat(start), start);
        }
        if length > start {
            line.push(' ');
            length += 1;
        }
        line.push_str(&word);
        length += more;
    }
    writeln!(f, "{}", line.trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lab::probe::verdict::tests::report;

    struct Wrapped<'a>(&'a str, &'a str);

    impl fmt::Display for Wrapped<'_> {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            write_wrapped(f, self.0, self.1)
        }
    }

    #[test]
    fn long_texts_wrap_at_spaces_after_their_label() {
        let text = "word ".repeat(40);
        let wrapped = Wrapped("disk", &text).to_string();
        let lines: Vec<&str> = wrapped.lines().collect();
        assert!(lines.len() > 1 && lines.iter().all(|line| line.chars().count() <= COLUMNS));
        assert!(
            lines[0].starts_with("disk         word") && lines[1].starts_with("             w")
        );
        assert_eq!(wrapped.matches("word").count(), 40);
        assert_eq!(Wrapped("", "").to_string(), "\n");
    }

    #[test]
    fn merged_writes_and_few_samples_are_marked_and_explained() {
        let text = |findings: &Findings| report(findings.clone()).to_string();
        let mut findings = crate::lab::probe::verdict::tests::disk_of(400.0);
        assert!(!text(&findings).contains(['~', '*']));
        findings.writes[1].merged_share = Some(0.5);
        findings.writes[2].times.count = 30;
        findings.logs[0].times.count = 999;
        findings.wake_up.count = 7;
        let text = text(&findings);
        for part in ["*2,500", "up to 50 %", "~1,200", "is 30.", "~1,440", "is 999.", "only 7 "] {
            assert_eq!(text.matches(part).count(), 1, "{part}: {text}");
        }
    }

    #[test]
    fn a_small_share_is_not_nothing() {
        assert_eq!([0.0, 0.0001, 0.123].map(percent), ["0 %", "<0.1 %", "12.3 %"]);
    }

    #[test]
    fn control_characters_in_paths_do_not_reach_the_terminal() {
        let mut findings = crate::lab::probe::verdict::tests::disk_of(400.0);
        findings.dir = "a\u{1b}[2J".to_owned();
        findings.mount.as_mut().unwrap().point = "/b\u{1b}[2J".into();
        let text = report(findings).to_string();
        assert!(!text.contains('\u{1b}') && text.matches("[2J").count() == 2, "{text}");
    }
}

//! The comparison of several disks, for the terminal and as a page.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{self, PathBuf};

use crate::lab::html::colors::ChartColor::{Bad, Fair, Log, LogFaint, Other, Third};
use crate::lab::html::lines::Lines;
use crate::lab::html::{Chart, Content, Page, Section, Table, run_facts, with_options};
use crate::lab::measure::rough::tail_curve;
use crate::lab::probe::args::ProbeArgs;
use crate::lab::probe::findings::Findings;
use crate::lab::probe::json::to_json;
use crate::lab::probe::text::{
    bandwidth_cell, bandwidth_note, facts, few_samples_note, write_wrapped,
};
use crate::lab::probe::verdict::{Grade, Report, listed};
use crate::lab::report::rows::{printable, write_rows};

const LIMITS: &str = "The limits for good and for usable are in parentheses.";

pub(crate) struct Several<'a> {
    /// At least one. All are graded for the same uses, of which the first leads the comparison.
    pub(crate) disks: &'a [Report],
    /// The directories that a signal or a failure has left without a result.
    pub(crate) missing: &'a [PathBuf],
}

impl fmt::Display for Several<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Table { heading, rows } = self.table();
        writeln!(f, "{}.\n{LIMITS}\n", self.headline())?;
        write_rows(f, &heading, rows)?;
        self.notes().iter().try_for_each(|(label, note)| write_wrapped(f, label, note))
    }
}

impl Several<'_> {
    fn headline(&self) -> String {
        let good = self.disks.iter().filter(|it| it.verdict.uses[0].grade == Grade::Good).count();
        let what = self.disks[0].verdict.uses[0].what;
        format!("Good for {what}: {good} of {} measured disks", self.disks.len())
    }

    fn table(&self) -> Table {
        let labels = column(&self.disks[0]).into_iter().map(|(label, _)| vec![label]);
        let mut table = Table::new([""], labels.collect());
        for (number, disk) in (1..).zip(self.disks) {
            table.heading.push(format!("{number}: {}", printable(&disk.findings.dir)));
            for (row, (_, cell)) in table.rows.iter_mut().zip(column(disk)) {
                row.push(cell);
            }
        }
        table
    }

    fn notes(&self) -> Vec<(String, String)> {
        let missing = |dir: &PathBuf| ("not measured".to_owned(), printable(dir.display()));
        let times = self.disks.iter().flat_map(|it| &it.verdict.uses).map(|it| &it.times);
        let mut notes = Vec::from_iter(self.missing.iter().map(missing));
        notes.extend(self.shared_devices().map(|note| ("same device".to_owned(), note)));
        notes.push(("ingest".to_owned(), bandwidth_note()));
        notes.extend(few_samples_note(times));
        notes
    }

    /// A sentence for each device that has several of the directories.
    fn shared_devices(&self) -> impl Iterator<Item = String> {
        // Two mounts of tmpfs have the same source, so the key of a mount includes its number.
        let mut numbers = BTreeMap::<_, BTreeSet<usize>>::new();
        for (number, Report { findings, .. }) in (1..).zip(self.disks) {
            for drive in &findings.disk.drives {
                numbers.entry((drive, None)).or_default().insert(number);
            }
            if findings.disk.drives.is_empty()
                && let Ok(mount) = &findings.mount
            {
                numbers.entry((&mount.source, Some(mount.device))).or_default().insert(number);
            }
        }
        numbers.retain(|_, numbers| numbers.len() > 1);
        numbers.into_iter().map(|((name, _), numbers)| {
            let numbers = Vec::from_iter(numbers.iter().map(usize::to_string));
            let numbers = listed(&Vec::from_iter(numbers.iter().map(String::as_str)));
            format!("{numbers} share {}, so they are not independent disks.", printable(name))
        })
    }

    pub(crate) fn page(&self) -> Page {
        let Report { findings, verdict } = &self.disks[0];
        let (mut notes, mut curves) = (self.notes(), Vec::new());
        let mut run = run_facts(with_options::<ProbeArgs>(Vec::new()), findings.at);
        let colors = [Log, Other, Third, Bad, Fair, LogFaint].into_iter().cycle();
        for ((number, Report { findings, verdict }), color) in (1..).zip(self.disks).zip(colors) {
            // A whole path would leave the chart too narrow on a phone.
            let end = findings.dir.rsplit(path::is_separator).find(|part| !part.is_empty());
            let name = format!("{number}: {:.12}", printable(end.unwrap_or(&findings.dir)));
            let times = verdict.uses[0].times;
            curves.push(tail_curve(&name, color, times.count, times.distribution));
            let warnings = verdict.warnings.iter().cloned();
            notes.extend(warnings.map(|warning| (format!("Warning, disk {number}"), warning)));
            let facts = facts(findings).into_iter();
            run.extend(facts.map(|(label, fact)| (format!("{number}: {label}"), fact)));
        }
        let caption = format!("The latency that is graded for {}", verdict.uses[0].what);
        let chart =
            Content::Charts(vec![(caption, Chart::Lines(Lines::of_tails("percentile", curves)))]);
        let content = vec![Content::OpenTable(self.table()), chart, Content::List(notes)];
        let finding = "Grades by disk".to_owned();
        Page {
            command: "ringwal probe",
            title: self.headline(),
            lead: format!("{}. {}.", verdict.uses[0].about, verdict.uses[0].source),
            sections: vec![Section { finding, note: LIMITS.to_owned(), content }],
            facts: run,
            data: self.disks.iter().map(to_json).collect(),
        }
    }
}

/// The cells of a disk, each with the label of its row.
fn column(Report { findings, verdict }: &Report) -> Vec<(String, String)> {
    let mut cells = vec![("device".to_owned(), printable(device(findings)))];
    for judged in &verdict.uses {
        cells.push((judged.name.to_owned(), judged.grade.to_string()));
        cells.extend(judged.limits.iter().map(|limit| limit.row(&judged.times)));
        if judged.name == "raft" {
            let fails = judged.fails_etcd || judged.grade == Grade::NotDurable;
            let cell = if fails { "fails" } else { "meets" };
            cells.push(("  etcd's requirement".to_owned(), cell.to_owned()));
        }
    }
    cells.push(("ingest, MiB/s".to_owned(), bandwidth_cell(findings)));
    cells.push(("warnings".to_owned(), verdict.warnings.len().to_string()));
    cells
}

/// The block device, or else what is mounted, such as the export of a server.
fn device(findings: &Findings) -> String {
    match (findings.disk.full_name(), &findings.mount) {
        (Some(name), _) => name,
        (None, Ok(mount)) => mount.source.clone(),
        (None, Err(_)) => "unknown".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lab::probe::verdict::tests::{disk_of, report};

    /// A good disk, a slow one with few samples, and one that is not durable.
    fn disks() -> [Report; 3] {
        let mut disks = [400.0, 10_000.0, 6.0].map(disk_of);
        disks[1].writes.last_mut().unwrap().sync.as_mut().unwrap().count = 188;
        disks[2].dir = "/mnt/<b>\u{1b}[2J\u{202e}".to_owned();
        disks.map(report)
    }

    #[test]
    fn the_table_has_a_column_for_each_disk_and_the_figures_behind_each_grade() {
        let several = Several { disks: &disks(), missing: &[] };
        assert!(several.headline().contains("1 of 3"), "{}", several.headline());
        let expected = [
            ["device", "sda", "sda", "sda"],
            ["raft", "good", "usable", "not durable"],
            ["  p99 (10 ms / 100 ms)", "1.3 ms", "~33 ms", "20 us"],
            ["  max (100 ms / 1 s)", "3.8 ms", "96 ms", "58 us"],
            ["  etcd's requirement", "meets", "fails", "fails"],
            ["oltp", "good", "usable", "not durable"],
            ["  mean (5 ms / 15 ms)", "528 us", "13 ms", "7.9 us"],
            ["events", "good", "good", "not durable"],
            ["  p99 (100 ms / 1 s)", "1.4 ms", "36 ms", "22 us"],
            ["ingest, MiB/s", "120", "4.8", "8,000"],
            ["warnings", "0", "0", "1"],
        ];
        assert_eq!(several.table().rows, expected);
        assert!(several.to_string().contains("the smallest count is 188"), "{several}");
    }

    #[test]
    fn only_the_directories_on_one_drive_or_one_mount_are_said_to_share_it() {
        let on = |drives: &[&str], minor| {
            let mut findings = disk_of(400.0);
            findings.disk.drives = drives.iter().map(|&name| name.to_owned()).collect();
            let mount = findings.mount.as_mut().unwrap();
            mount.source = "tmpfs".to_owned();
            mount.device = (0, minor);
            report(findings)
        };
        let disks = [
            on(&["sda"], 1),
            on(&["sdb"], 2),
            on(&["sdc", "sda"], 3),
            on(&[], 4),
            on(&[], 5),
            on(&[], 4),
        ];
        let notes = Vec::from_iter(Several { disks: &disks, missing: &[] }.shared_devices());
        let shared = Vec::from_iter(notes.iter().map(|note| note.split_once(',').unwrap().0));
        assert_eq!(shared, ["1 and 3 share sda", "4 and 6 share tmpfs"]);
    }

    #[test]
    fn names_stay_text_and_a_disk_without_a_result_is_named() {
        let several = Several { disks: &disks(), missing: &["/late/<b>\u{1b}".into()] };
        let html = several.page().html().unwrap();
        let (shown, _data) = html.split_once("id=\"data\"").unwrap();
        assert!(!shown.contains("<b>") && shown.contains("3: /mnt/&lt;b&gt;"), "{shown}");
        for report in [shown, &several.to_string()] {
            assert!(!report.contains(['\u{1b}', '\u{202e}']), "{report:?}");
            assert!(report.contains("not measured") && report.contains("/late/"), "{report}");
        }
    }
}

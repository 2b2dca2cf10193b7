//! Prints the follower's progress and warnings, without waiting for their reader.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringwal::cli_support::mount_warnings;
use ringwal::cli_support::printer::Printer;
use ringwal::replication::Progress;
use serde_json::json;

use crate::options::log_dir::log_dir;
use crate::output::exit::Failure;
use crate::output::json::exact;
use crate::output::stdio::{print, say_also};
use crate::util::text::count;

pub(super) struct Report {
    json: bool,
    last: Option<(Progress, Instant)>,
    has_checked_mount: bool,
    pub(super) printer: Arc<Printer<Failure>>,
}

impl Report {
    pub(super) fn new(json: bool) -> Result<Report, Failure> {
        // Each report supersedes the earlier ones, so only the newest waits for a stalled reader.
        let printer = Printer::start(1, |line, _dropped| print(line));
        let printer = printer.map_err(|error| Failure::Setup("a thread", error))?;
        Ok(Report { json, last: None, has_checked_mount: false, printer })
    }

    /// Prints the warnings about the mount of the replica in `dir`, at the first call only.
    pub(super) fn warn_of_mount(&mut self, dir: &Path) {
        if self.has_checked_mount {
            return;
        }
        self.has_checked_mount = true;
        for warning in mount_warnings(&log_dir(dir)) {
            say_also(format_args!("warning: {warning}"));
        }
    }

    /// Prints `progress` if it is new, and the last report is at least `interval` old.
    pub(super) fn show(&mut self, progress: Progress, interval: Duration) {
        if self.last.is_some_and(|(last, at)| last == progress || at.elapsed() < interval) {
            return;
        }
        self.last = Some((progress, Instant::now()));
        self.print(progress, Some(progress.lag_records()));
    }

    /// Prints the last `progress` of a session that has failed. The leader may still write, so
    /// the lag is unknown until the next session reports it.
    pub(super) fn show_interrupted(&mut self, progress: Progress) {
        self.last = None;
        self.print(progress, None);
    }

    fn print(&self, progress: Progress, lag: Option<u64>) {
        let (durable, leader) = (progress.durable_seq.get(), progress.leader_seq.get());
        let written = progress.leader_written_seq.get();
        self.printer.add(if self.json {
            let value = json!({
                "durable_seq": durable,
                "leader_seq": leader,
                "leader_written_seq": written,
                "lag_records": lag,
                "complete": progress.is_complete,
            });
            format!("{}\n", exact(value))
        } else {
            let lag = lag.map_or("unknown".to_owned(), |lag| count(lag, "record"));
            let note = if progress.is_complete { "" } else { ", incomplete" };
            format!("durable up to {durable}, leader at {written}, lag {lag}{note}\n")
        });
    }
}

//! `stat --watch` beside a writer that does much between two of its lines.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Lines};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, SystemTime};

use ringwal::{BackendKind, Batch, Durability, Log, Seq};
use serde_json::Value;
use support::subprocess::signal;

use crate::command::{memory_dir, new_dir, ringwal, segments};
use crate::container::can_run;

struct Watch {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Watch {
    /// Returns once the command has looked at the log.
    fn start(mut command: Command) -> Watch {
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        lines.next().unwrap().unwrap();
        Watch { child, lines }
    }

    /// Runs `change` while the command is stopped.
    fn between_lines(&self, change: impl FnOnce()) {
        assert!(signal(self.child.id(), "-STOP"));
        let status = format!("/proc/{}/status", self.child.id());
        let deadline = support::Deadline::start();
        while !fs::read_to_string(&status).unwrap().contains("(stopped)") {
            deadline.check();
            std::thread::yield_now();
        }
        change();
        assert!(signal(self.child.id(), "-CONT"));
    }

    fn first_line(&mut self, is_wanted: impl Fn(&str) -> bool) -> String {
        let deadline = support::Deadline::start();
        let lines = self.lines.by_ref().map(Result::unwrap);
        lines.inspect(|_| deadline.check()).find(|line| is_wanted(line)).unwrap()
    }

    fn report_at(&mut self, last_seq: u64) -> Value {
        let parse = |line: &str| serde_json::from_str::<Value>(line).unwrap();
        parse(&self.first_line(|line| parse(line)["last_seq"] == last_seq))
    }

    fn end(self) {
        let Watch { mut child, lines } = self;
        drop(lines);
        assert!(child.wait().unwrap().success());
    }
}

fn open(dir: &Path) -> Log {
    Log::builder(dir).backend(BackendKind::Std).open().unwrap()
}

fn json_watch(dir: &Path) -> Watch {
    Watch::start(ringwal(&["stat", "--json", "--watch=0.1"], dir))
}

/// Fills a segment with this many batches of four records.
fn append_segment(log: &Log, batches: u64) {
    let mut batch = Batch::new();
    for _ in 0..4 {
        batch.push("record").unwrap();
    }
    for _ in 0..batches {
        log.append(&batch).unwrap();
    }
    log.rotate().unwrap();
}

fn append_and_free(log: &Log, batches: u64) {
    append_segment(log, batches);
    log.checkpoint_and_truncate(log.durable_seq(), "").unwrap();
}

/// The number of batches since the start, and whether it is an estimate.
fn batches(report: &Value) -> (u64, Option<bool>) {
    assert_eq!(report["batch_records"]["count"], report["batch_bytes"]["count"]);
    (report["batch_records"]["count"].as_u64().unwrap(), report["batches_estimated"].as_bool())
}

#[test]
fn batches_that_are_freed_between_two_lines_count_as_an_estimate() {
    let parent = memory_dir();
    let dir = parent.path().join("log");
    let log = open(&dir);
    let mut watch = json_watch(&dir);
    append_segment(&log, 3);
    let exact = watch.report_at(12);
    watch.between_lines(|| {
        append_and_free(&log, 10);
        append_segment(&log, 2);
    });
    assert_eq!(batches(&watch.report_at(60)), (15, Some(true)));
    // No batch of this interval is left.
    watch.between_lines(|| append_and_free(&log, 5));
    assert_eq!(batches(&watch.report_at(80)), (20, Some(true)));
    assert_eq!(batches(&exact), (3, Some(false)));
    watch.end();
}

#[test]
fn a_line_marks_the_columns_that_it_has_estimated() {
    let parent = memory_dir();
    let dir = parent.path().join("log");
    let log = open(&dir);
    let mut watch = Watch::start(ringwal(&["stat", "--watch=0.1"], &dir));
    let column = |line: &str, at| line.split_whitespace().nth(at).map(str::to_owned);
    watch.first_line(|line| column(line, 0).as_deref() == Some("records/s"));
    append_segment(&log, 1);
    let exact = watch.first_line(|line| column(line, 4).as_deref() == Some("4"));
    assert!(!exact.contains('~'), "{exact}");
    watch.between_lines(|| append_and_free(&log, 10));
    let line = watch.first_line(|line| column(line, 4).as_deref() == Some("44"));
    let marks = Vec::from_iter(line.split_whitespace().map(|cell| cell.starts_with('~')));
    assert_eq!(marks, [false, true, true, true, false, false], "{line}");
    assert_eq!(column(&line, 2).unwrap(), "~4.0");
    watch.end();
}

#[test]
fn records_that_take_the_numbers_of_a_cut_count_again() {
    let parent = memory_dir();
    let dir = parent.path().join("log");
    let log = open(&dir);
    let mut watch = json_watch(&dir);
    append_segment(&log, 10);
    watch.report_at(40);
    watch.between_lines(|| {
        log.truncate_after(Seq::new(8)).unwrap();
        append_segment(&log, 3);
    });
    assert_eq!(batches(&watch.report_at(20)), (13, Some(true)));
    watch.end();
}

#[test]
fn a_refresh_that_has_read_enough_skips_to_the_end() {
    let parent = memory_dir();
    let dir = parent.path().join("log");
    let log = open(&dir);
    let mut stats = Log::builder(&dir).outline().unwrap();
    for _ in 0..3 {
        append_segment(&log, 5);
    }
    assert_eq!(stats.refresh_outline(1).unwrap(), None);
    assert_eq!((stats.records(), stats.batch_records.count()), (60, 5));
}

#[test]
#[cfg(target_pointer_width = "64")]
fn a_refresh_is_paced_beside_appends() {
    let test = "a_refresh_is_paced_beside_appends";
    if !can_run(test, Command::new("strace").args(["-o", "/dev/null", "true"])) {
        return;
    }
    let (parent, dir) = new_dir();
    let log = Log::builder(&dir).first_segment_bytes(8 << 20).open().unwrap();
    if ["fuse", "nfs", "smb", "cifs", "9p"].contains(&&*log.backend().filesystem) {
        return support::skipped!("{test}: nothing is paced on a file server");
    }
    let calls = parent.path().join("calls");
    let mut strace = Command::new("strace");
    strace.args(["-f", "-e", "trace=fadvise64", "-o"]).arg(&calls);
    strace.args([env!("CARGO_BIN_EXE_ringwal"), "stat", "--json", "--watch=0.1"]).arg(&dir);
    let mut watch = Watch::start(strace);
    // While strace is stopped, the command waits at its next system call.
    watch.between_lines(|| {
        for _ in 0..64 {
            log.at(Durability::Written).append([b'x'; 80_000]).unwrap();
            log.flush().unwrap();
        }
        // The writer then counts as active, however slow this machine is.
        let newest = File::open(segments(&dir).pop().unwrap()).unwrap();
        newest.set_modified(SystemTime::now() + Duration::from_hours(1)).unwrap();
    });
    watch.report_at(64);
    watch.end();
    // Every open requests the first header, at offset 0.
    let is_piece = |call: &str| call.contains("POSIX_FADV_WILLNEED") && !call.contains(", 0, ");
    assert!(fs::read_to_string(calls).unwrap().lines().any(is_piece));
}

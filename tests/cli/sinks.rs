//! `tail --acks` and `--bookmark`, with the test as the sink.

mod bookmarks;
mod input;
#[cfg(unix)]
mod manual;
mod restarts;
mod separators;
#[cfg(unix)]
mod stops;

use std::io::BufRead;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::Output;

use ringwal::streams::Streams;
use ringwal::{Batch, Log};
use serde_json::Value;
use support::poll_until;
use tempfile::TempDir;

use crate::command::{Writer, assert_exit, damage_the_middle, memory_dir, run, stderr};
use crate::operator::machines::machine_log;
use crate::operator::{event_log, raw_log, stdout, store};

/// The other end of a running `tail --consumer sink`.
struct Sink(Writer);

impl Sink {
    fn start(options: &[&str], dir: &Path) -> Sink {
        Sink(Writer::start(&[&["tail", "--consumer", "sink"], options].concat(), dir))
    }

    /// `None` at the end of the output.
    fn line(&mut self) -> Option<Value> {
        let line = (&mut self.0.stdout).lines().next()?.unwrap();
        Some(serde_json::from_str(&line).unwrap())
    }

    /// The lines before the next bookmark, and that bookmark.
    fn part(&mut self) -> (Vec<Value>, String) {
        let mut lines = Vec::new();
        while let Some(line) = self.line() {
            if let Some(bookmark) = line["bookmark"].as_str() {
                return (lines, bookmark.to_owned());
            }
            lines.push(line);
        }
        panic!("{}", std::io::read_to_string(self.0.child.stderr.take().unwrap()).unwrap());
    }

    /// Reads exactly these records, and returns the bookmark after them.
    #[track_caller]
    fn read(&mut self, seqs: RangeInclusive<u64>) -> String {
        let (lines, bookmark) = self.part();
        assert_eq!(Vec::from_iter(lines.iter().map(seq_of)), Vec::from_iter(seqs));
        bookmark
    }

    /// Reads a bookmark that no record precedes.
    #[track_caller]
    fn bookmark(&mut self) -> String {
        let (lines, bookmark) = self.part();
        assert!(lines.is_empty(), "{lines:?}");
        bookmark
    }

    fn ack(&mut self, bookmark: &str) {
        self.0.send(format!("{bookmark}\n").as_bytes());
    }

    /// Reads the lines that ask for an undo of the records after `seq`, and returns their bookmark.
    #[track_caller]
    fn undo(&mut self, seq: u64) -> String {
        let (lines, bookmark) = self.part();
        assert_eq!(lines, [serde_json::json!({ "undo_after": seq })]);
        bookmark
    }

    /// Waits for a run that prints nothing, and returns why it has failed.
    #[track_caller]
    fn refusal(mut self) -> String {
        assert_eq!(self.line(), None);
        let output = self.wait();
        assert_exit(&output, 1);
        stderr(&output)
    }

    /// Waits for the command to end by itself, while both pipes stay as they are.
    fn wait(self) -> Output {
        let Writer { mut child, stdout: _open } = self.0;
        poll_until(|| child.try_wait().unwrap().is_some());
        child.wait_with_output().unwrap()
    }

    /// Closes the command's input, and waits for it.
    fn leave(mut self) -> Output {
        self.0.child.stdin = None;
        self.wait()
    }

    /// Reads these records as the last ones, acknowledges them, and returns their bookmark.
    #[track_caller]
    fn finish(mut self, seqs: RangeInclusive<u64>) -> String {
        let bookmark = self.read(seqs);
        assert_eq!(self.line(), None);
        self.ack(&bookmark);
        assert_exit(&self.wait(), 0);
        bookmark
    }
}

fn seq_of(line: &Value) -> u64 {
    line["seq"].as_u64().unwrap()
}

fn committed(dir: &Path) -> u64 {
    Log::builder(dir).consumers().list().unwrap()[0].committed.unwrap().seq().get()
}

#[track_caller]
fn assert_fails(output: &Output, code: i32, parts: &[&str]) {
    assert_exit(output, code);
    assert!(parts.iter().all(|part| stderr(output).contains(part)), "{}", stderr(output));
}

/// A closed log with one batch per record.
fn log_of(records: u64) -> (TempDir, PathBuf) {
    let parent = memory_dir();
    let dir = parent.path().join("log");
    raw_log(&dir, records);
    (parent, dir)
}

/// Frees the segments before record `seq`.
fn free_before(seq: u64, dir: &Path) {
    let truncate = ["truncate", "--before", &seq.to_string(), "--beyond-checkpoint", "--execute"];
    assert_exit(&run(&truncate, dir), 0);
}

const BATCH_RECORDS: u64 = 7;

/// A closed log of atomic batches, each of which prints as about 0.3 MiB.
fn backlog_of(batches: u64) -> (TempDir, PathBuf) {
    let parent = memory_dir();
    let dir = parent.path().join("log");
    let mut batch = Batch::new();
    for _ in 0..BATCH_RECORDS {
        batch.push("x".repeat(45_000)).unwrap();
    }
    let log = Log::open(&dir).unwrap();
    for _ in 0..batches {
        log.append(&batch).unwrap();
    }
    log.close().unwrap();
    (parent, dir)
}

#[test]
fn a_sink_that_goes_away_gets_again_what_it_has_not_acknowledged() {
    let (_parent, dir) = log_of(3);
    let mut sink = Sink::start(&["--acks"], &dir);
    sink.read(1..=3);
    assert_fails(&sink.leave(), 1, &["the sink went away", "no record is committed"]);

    let mut sink = Sink::start(&["--acks", "--follow"], &dir);
    let first = sink.read(1..=3);
    raw_log(&dir, 1);
    sink.read(4..=4);
    // The writer has begun an epoch since this bookmark was made.
    sink.ack(&first);
    assert_fails(&sink.leave(), 1, &["the sink went away", "the last committed record is 3"]);

    Sink::start(&["--acks"], &dir).finish(4..=4);
    assert_eq!(committed(&dir), 4);
    let mut sink = Sink::start(&["--acks"], &dir);
    assert_eq!(sink.line(), None);
    assert_exit(&sink.leave(), 0);
}

#[test]
fn each_kind_of_log_is_printed_in_its_format() {
    fn streams(dir: &Path) {
        let streams = Streams::builder(dir).open().unwrap();
        assert_eq!(streams.stream(7).unwrap().append("record").unwrap(), 0);
        streams.close().unwrap();
    }
    type Make = fn(&Path);
    let kinds: [(Make, &str); 5] = [
        (|dir| raw_log(dir, 3), "jsonl"),
        (|dir| event_log(dir, 3), "events"),
        (|dir| store(dir, 3), "kv"),
        (streams, "streams"),
        (machine_log, "machine"),
    ];
    for (make, format) in kinds {
        let parent = memory_dir();
        let dir = parent.path().join("log");
        make(&dir);
        let plain =
            stdout(&run(&["tail", "--from=first", "--timestamps", "--format", format], &dir));
        let expected = plain.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());

        let mut sink = Sink::start(&["--bookmark", "none", "--timestamps"], &dir);
        sink.bookmark();
        let (lines, bookmark) = sink.part();
        assert_eq!(lines, Vec::from_iter(expected), "{format}");
        sink.ack(&bookmark);
        assert_exit(&sink.wait(), 0);
        let mut sink = Sink::start(&["--bookmark", &bookmark], &dir);
        assert_eq!(sink.line(), None, "{format}");
        assert_exit(&sink.wait(), 0);
    }
}

#[test]
fn a_backlog_has_bookmarks_between_batches_and_is_committed_while_its_output_is_blocked() {
    let (_parent, dir) = backlog_of(14);
    let mut sink = Sink::start(&["--acks"], &dir);
    let part = 4 * BATCH_RECORDS;
    let first = sink.read(1..=part);
    let second = sink.read(part + 1..=2 * part);
    sink.ack(&second);
    sink.ack(&first);
    poll_until(|| committed(&dir) == 2 * part);
    sink.read(2 * part + 1..=3 * part);
    sink.finish(3 * part + 1..=14 * BATCH_RECORDS);
    assert_eq!(committed(&dir), 14 * BATCH_RECORDS);
}

#[test]
fn a_sink_that_closes_either_pipe_frees_the_consumer_of_an_idle_log() {
    let (_parent, dir) = log_of(1);
    let mut sink = Sink::start(&["--acks", "--follow"], &dir);
    let bookmark = sink.read(1..=1);
    sink.ack(&bookmark);
    // Only Linux is asked whether an output has a reader.
    if cfg!(target_os = "linux") {
        let Writer { mut child, stdout } = sink.0;
        drop(stdout);
        poll_until(|| child.try_wait().unwrap().is_some());
        assert_fails(&child.wait_with_output().unwrap(), 1, &["last committed record is 1"]);
        sink = Sink::start(&["--acks", "--follow"], &dir);
    }
    assert_fails(&sink.leave(), 1, &["last committed record is 1"]);
}

#[test]
fn the_records_before_damage_get_their_bookmark_and_the_damage_is_reported() {
    let (_parent, dir) = log_of(9);
    raw_log(&dir, 1);
    let before = damage_the_middle(&dir);
    let mut sink = Sink::start(&["--acks", "--follow"], &dir);
    let bookmark = sink.read(1..=before);
    assert_eq!(sink.line(), None);
    sink.ack(&bookmark);
    assert_fails(&sink.leave(), 1, &[".seg"]);
    assert_eq!(committed(&dir), before);
}

#[test]
fn bookmark_every_splits_batches_and_each_of_its_bookmarks_commits() {
    let (_parent, dir) = backlog_of(2);
    let mut sink = Sink::start(&["--acks", "--bookmark-every", "5"], &dir);
    sink.read(1..=5);
    let inside = sink.read(6..=10);
    sink.ack(&inside);
    assert_fails(&sink.leave(), 1, &["the last committed record is 10"]);

    let mut sink = Sink::start(&["--bookmark", &inside, "--bookmark-every", "1"], &dir);
    for seq in 11..=13 {
        sink.read(seq..=seq);
    }
    sink.finish(14..=14);
}

#[test]
#[cfg(unix)]
fn one_socket_serves_both_directions() {
    use std::io::Write;
    use std::os::fd::OwnedFd;

    let (_parent, dir) = log_of(2);
    let (mut near, far) = std::os::unix::net::UnixStream::pair().unwrap();
    let mut command = crate::command::ringwal(&["tail", "--consumer", "sink", "--acks"], &dir);
    command.stdin(OwnedFd::from(far.try_clone().unwrap())).stdout(OwnedFd::from(far));
    let mut child = command.spawn().unwrap();
    drop(command);
    let output = std::io::read_to_string(&near).unwrap();
    let last: Value = serde_json::from_str(output.lines().nth(2).unwrap()).unwrap();
    writeln!(near, "{}", last["bookmark"].as_str().unwrap()).unwrap();
    assert!(child.wait().unwrap().success());
    assert_eq!(committed(&dir), 2);
}

#[test]
#[cfg(target_os = "linux")]
fn a_sink_that_never_acknowledges_or_stops_reading_holds_its_records_and_costs_no_memory() {
    const GROWTH_KIB_MAX: u64 = 4 << 10;
    const RECORDS: u64 = 10_000;
    let rounds = support::short_or_full(24, 400);
    let (_parent, dir) = log_of(1);
    let mut sink = Sink::start(&["--acks", "--follow"], &dir);
    sink.read(1..=1);
    let pid = sink.0.child.id();
    let peak_kib = || support::usage::proc_number(pid, "status", "VmHWM:").unwrap();
    let mut batch = Batch::new();
    for _ in 0..RECORDS {
        batch.push("x".repeat(40)).unwrap();
    }
    let log = Log::open(&dir).unwrap();
    // The writer runs ahead while the sink reads nothing, and then the sink catches up.
    let mut deliver = |batches: u64| {
        for _ in 0..batches {
            log.append(&batch).unwrap();
        }
        let last = format!("{{\"seq\":{},", log.append("last").unwrap());
        log.rotate().unwrap();
        assert!((&mut sink.0.stdout).lines().any(|line| line.unwrap().starts_with(&last)));
    };
    // This fills the buffers of the reader and the output.
    deliver(8);
    let before = peak_kib();
    deliver(rounds);
    assert!(peak_kib() < before + GROWTH_KIB_MAX, "from {before} to {} KiB", peak_kib());
    log.truncate_before(log.appended_seq()).unwrap();
    assert_eq!(log.first_seq().get(), 1);
    assert_fails(&sink.leave(), 1, &["no record is committed"]);
}

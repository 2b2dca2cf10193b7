//! Kills the producer and the forwarder at random. `RINGWAL_SPOOL_KILLS` sets how often.

#![allow(clippy::unwrap_used, reason = "the helpers of a test file are tests")]

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Lines, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};

use ringwal::{Log, TailFrom};
use support::rng::Rng;

const TEST: &str = "tests::every_stored_line_arrives_exactly_once_although_both_sides_are_killed";
const ROLE: &str = "RINGWAL_SPOOL_ROLE";
const DIR: &str = "RINGWAL_SPOOL_DIR";

/// This test, running again as one side of the spool. Dropping it kills it.
struct Side(Child, Lines<BufReader<ChildStdout>>);

impl Side {
    fn start(role: &str, dir: &Path) -> Side {
        let [program, args @ ..] = support::subprocess::program(TEST);
        let mut command = Command::new(program);
        command.args(args).arg("--quiet").env(ROLE, role).env(DIR, dir);
        let command = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = command.spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Side(child, lines)
    }

    fn send(&mut self, line: &str) {
        writeln!(self.0.stdin.as_mut().unwrap(), "{line}").unwrap();
    }

    /// Reads up to `count` of the producer's answers, and returns the lines that it has stored.
    fn stored_of(&mut self, count: u64) -> Vec<String> {
        let answers = self.1.by_ref().map(Result::unwrap).filter(|it| it.contains(" line "));
        let stored = |answer: String| answer.strip_prefix("stored ").map(str::to_owned);
        answers.take(count as usize).filter_map(stored).collect()
    }

    fn stores(&mut self, line: &str) -> bool {
        self.assert_running();
        self.send(line);
        self.stored_of(1) == [line]
    }

    /// Waits until the forwarder has committed every record, and returns the sink's lines.
    fn delivered(mut self, dir: &Path) -> Vec<String> {
        let (spool, target) = paths(dir);
        support::poll_until(|| {
            self.assert_running();
            Log::builder(&spool).consumers().list().unwrap().iter().any(|it| it.lag_records == 0)
        });
        std::fs::read_to_string(target).unwrap().lines().map(str::to_owned).collect()
    }

    fn finish(mut self) {
        drop(self.0.stdin.take());
        assert!(self.0.wait().unwrap().success());
    }

    fn assert_running(&mut self) {
        assert_eq!(self.0.try_wait().unwrap(), None);
    }
}

impl Drop for Side {
    fn drop(&mut self) {
        let _ended = (self.0.kill(), self.0.wait());
    }
}

fn paths(dir: &Path) -> (PathBuf, PathBuf) {
    (dir.join("spool"), dir.join("delivered"))
}

// Checks promise 25.
#[test]
fn every_stored_line_arrives_exactly_once_although_both_sides_are_killed() {
    if let (Ok(role), Some(dir)) = (std::env::var(ROLE), std::env::var_os(DIR)) {
        let (spool, target) = paths(dir.as_ref());
        let run = if role == "produce" {
            super::produce(&spool)
        } else {
            super::forward(&spool, &target)
        };
        return run.unwrap();
    }
    let kills = std::env::var("RINGWAL_SPOOL_KILLS").map_or(8, |kills| kills.parse().unwrap());
    let (dir, mut rng) = (tempfile::tempdir().unwrap(), Rng::new(kills));
    let (mut producer, mut forwarder) = (Side::start("produce", dir.path()), None::<Side>);
    let mut stored = BTreeSet::new();
    for round in 0..kills {
        for line in (0..25).map(|n| format!("line {round} {n}")) {
            support::poll_until(|| producer.stores(&line));
            stored.insert(line);
        }
        (25..45).for_each(|n| producer.send(&format!("line {round} {n}")));
        let answered = rng.below(20);
        stored.extend(producer.stored_of(answered));
        // The first round starts the forwarder.
        if round > 0 && rng.percent(50) {
            producer.0.kill().unwrap();
            stored.extend(producer.stored_of(20 - answered));
            drop(producer);
            producer = Side::start("produce", dir.path());
        } else {
            forwarder.take().iter_mut().for_each(Side::assert_running);
            forwarder = Some(Side::start("forward", dir.path()));
            stored.extend(producer.stored_of(20 - answered));
        }
    }
    producer.finish();
    let mut delivered = BTreeSet::new();
    for line in forwarder.unwrap().delivered(dir.path()) {
        assert_eq!(delivered.replace(line), None, "it arrived twice");
    }
    assert_eq!(stored.difference(&delivered).next(), None);
    let stats = Log::builder(paths(dir.path()).0).stats().unwrap();
    assert!(stats.first_seq.get() > 1, "retention freed nothing");
}

#[test]
fn a_full_spool_refuses_lines_until_the_forwarder_runs() {
    let dir = tempfile::tempdir().unwrap();
    let mut producer = Side::start("produce", dir.path());
    let mut lines: Vec<_> = (0..60).map(|n| format!("line {n:20000}")).collect();
    let refused = lines.iter().position(|line| !producer.stores(line)).unwrap();
    assert!(support::disk_bytes(&paths(dir.path()).0) <= super::SPOOL_BYTES);

    let forwarder = Side::start("forward", dir.path());
    support::poll_until(|| producer.stores(&lines[refused]));
    producer.finish();
    lines.truncate(refused + 1);
    assert!(forwarder.delivered(dir.path()) == lines);
}

#[test]
fn no_line_stops_the_producer() {
    let dir = tempfile::tempdir().unwrap();
    let mut producer = Side::start("produce", dir.path());
    producer.0.stdin.as_mut().unwrap().write_all(b"line \xff\n").unwrap();
    assert_eq!(producer.stored_of(1), ["line \u{fffd}"]);
    assert!(!producer.stores(&format!("line {}", "x".repeat(super::LINE_BYTES_MAX))));
    assert!(producer.stores("line 3"));
    producer.finish();
}

/// Appends each line in a segment of its own.
fn append(spool: &Path, lines: &[&str]) {
    for line in lines {
        Log::open(spool).unwrap().append(*line).unwrap();
    }
}

fn forwarded(dir: &Path) -> Vec<String> {
    Side::start("forward", dir).delivered(dir)
}

#[test]
fn the_sink_decides_where_the_forwarder_continues() {
    let dir = tempfile::tempdir().unwrap();
    let (spool, target) = paths(dir.path());
    append(&spool, &["one"]);
    assert_eq!(forwarded(dir.path()), ["one"]);
    let earlier = std::fs::read(target.with_extension("commit")).unwrap();
    // As if the forwarder had been killed before its commit.
    Log::builder(&spool).consumers().reset(super::CONSUMER, TailFrom::First).unwrap();
    append(&spool, &["two"]);
    assert_eq!(forwarded(dir.path()), ["one", "two"]);
    // The sink is restored from its own backup.
    std::fs::write(target.with_extension("commit"), earlier).unwrap();
    append(&spool, &["three"]);
    assert_eq!(forwarded(dir.path()), ["one", "two", "three"]);
}

#[test]
fn the_sink_drops_the_lines_that_a_restore_has_lost() {
    let dir = tempfile::tempdir().unwrap();
    let (spool, backup) = (paths(dir.path()).0, dir.path().join("backup"));
    append(&spool, &["one"]);
    Log::builder(&spool).backup_to(&backup).unwrap();
    append(&spool, &["lost", "lost too"]);
    assert_eq!(forwarded(dir.path()), ["one", "lost", "lost too"]);
    Log::restore(&backup, &spool).unwrap();
    append(&spool, &["two"]);
    assert_eq!(forwarded(dir.path()), ["one", "two"]);
}

#[test]
fn after_a_salvage_each_saved_line_arrives_once() {
    let dir = tempfile::tempdir().unwrap();
    let spool = paths(dir.path()).0;
    append(&spool, &["one", "two"]);
    assert_eq!(forwarded(dir.path()), ["one", "two"]);
    append(&spool, &["three", "lost", "five"]);
    let damaged = dir.path().join("damaged");
    std::fs::rename(&spool, &damaged).unwrap();
    std::fs::remove_file(&support::segments(&damaged)[3]).unwrap();
    Log::builder(&damaged).salvage().unwrap().write_to(&spool).unwrap();
    assert_eq!(forwarded(dir.path()), ["one", "two", "three", "five"]);
}

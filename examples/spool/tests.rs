//! Kills the producer and the forwarder at random. `RINGWAL_SPOOL_KILLS` sets how often.

#![allow(clippy::unwrap_used, reason = "the helpers of a test file are tests")]

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Lines, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use ringwal::Log;
use support::rng::Rng;

const TEST: &str = "tests::every_acknowledged_line_arrives_although_both_sides_are_killed";
const ROLE: &str = "RINGWAL_SPOOL_ROLE";
const DIR: &str = "RINGWAL_SPOOL_DIR";

/// This test, running again as one side of the spool. Dropping it kills it.
struct Side(Child, Lines<BufReader<ChildStdout>>);

impl Side {
    fn start(role: &str, dir: &Path) -> Side {
        Side::start_with(role, dir, Stdio::null())
    }

    fn start_with(role: &str, dir: &Path, stderr: Stdio) -> Side {
        let [program, args @ ..] = support::subprocess::program(TEST);
        let mut command = Command::new(program);
        command.args(args).arg("--quiet").env(ROLE, role).env(DIR, dir);
        let command = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(stderr);
        let mut child = command.spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Side(child, lines)
    }

    /// The next line that the producer has acknowledged.
    fn acknowledged(&mut self) -> Option<String> {
        self.1.by_ref().map(Result::unwrap).find(|line| line.starts_with("line "))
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

#[test]
fn every_acknowledged_line_arrives_although_both_sides_are_killed() {
    let paths = |dir: &Path| (dir.join("spool"), dir.join("delivered"));
    if let (Ok(role), Some(dir)) = (std::env::var(ROLE), std::env::var_os(DIR)) {
        let (spool, target) = paths(dir.as_ref());
        let run = if role == "produce" {
            super::produce(&spool)
        } else {
            super::forward(&spool, &target)
        };
        return run.unwrap();
    }
    let kills = std::env::var("RINGWAL_SPOOL_KILLS").map_or(12, |kills| kills.parse().unwrap());
    let (dir, mut rng) = (tempfile::tempdir().unwrap(), Rng::new(kills));
    let (spool, target) = paths(dir.path());
    let (mut producer, mut forwarder) = (Side::start("produce", dir.path()), None::<Side>);
    let mut acknowledged = BTreeSet::new();
    for round in 0..kills {
        let input = producer.0.stdin.as_mut().unwrap();
        (0..40).for_each(|n| writeln!(input, "line {round} {n}").unwrap());
        for _ in 0..rng.between(1, if round == 0 { 2 } else { 40 }) {
            acknowledged.insert(producer.acknowledged().unwrap());
        }
        // Without a forwarder, the spool would fill up and the producer would wait for ever.
        if round > 0 && rng.percent(50) {
            producer.0.kill().unwrap();
            acknowledged.extend(std::iter::from_fn(|| producer.acknowledged()));
            drop(producer);
            producer = Side::start("produce", dir.path());
        } else {
            forwarder.take().iter_mut().for_each(Side::assert_running);
            forwarder = Some(Side::start("forward", dir.path()));
        }
    }
    drop(producer.0.stdin.take());
    acknowledged.extend(std::iter::from_fn(|| producer.acknowledged()));
    assert!(producer.0.wait().unwrap().success());
    let mut forwarder = forwarder.unwrap();
    support::poll_until(|| {
        forwarder.assert_running();
        Log::builder(&spool).consumers().list().unwrap().iter().any(|it| it.lag_records == 0)
    });
    let delivered = std::fs::read_to_string(target).unwrap();
    let delivered: BTreeSet<_> = delivered.lines().map(str::to_owned).collect();
    assert_eq!(acknowledged.difference(&delivered).next(), None);
    assert!(Log::builder(&spool).stats().unwrap().first_seq.get() > 1, "retention freed nothing");
}

#[test]
fn the_producer_waits_for_the_forwarder_instead_of_dropping_lines() {
    let dir = tempfile::tempdir().unwrap();
    let spool = dir.path().join("spool");
    let mut producer = Side::start_with("produce", dir.path(), Stdio::piped());
    let lines: BTreeSet<_> = (0..400).map(|n| format!("line {n}")).collect();
    let mut input = producer.0.stdin.take().unwrap();
    lines.iter().for_each(|line| writeln!(input, "{line}").unwrap());
    drop(input);
    let mut messages = BufReader::new(producer.0.stderr.take().unwrap()).lines();
    assert!(messages.any(|message| message.unwrap().contains("trying again")));
    assert!(support::disk_bytes(&spool) <= super::SPOOL_BYTES);

    let mut forwarder = Side::start("forward", dir.path());
    messages.for_each(drop);
    assert!(producer.0.wait().unwrap().success());
    support::poll_until(|| {
        forwarder.assert_running();
        let delivered = std::fs::read_to_string(dir.path().join("delivered")).unwrap_or_default();
        lines.is_subset(&delivered.lines().map(str::to_owned).collect())
    });
}

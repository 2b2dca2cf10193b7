//! Kills the collector and the forwarder at random. `RINGWAL_SPOOL_KILLS` sets how often.

#![allow(clippy::unwrap_used, reason = "the helpers of a test file are tests")]

use std::io::{BufRead, BufReader, Lines, Write};
use std::net::{Shutdown, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::thread;
use std::time::Duration;

use ringwal::{Log, TailFrom};
use support::rng::Rng;

const TEST: &str = "tests::every_stored_line_arrives_exactly_once_although_both_sides_are_killed";
const ROLE: &str = "RINGWAL_SPOOL_ROLE";
const DIR: &str = "RINGWAL_SPOOL_DIR";
/// Only a hang reaches this timeout.
const PATIENCE: Duration = Duration::from_mins(5);

/// This test, running again as one side of the spool. Dropping it kills it.
struct Side(Child, Lines<BufReader<ChildStdout>>);

impl Side {
    fn start(role: &str, dir: &Path) -> Side {
        let [program, args @ ..] = support::subprocess::program(TEST);
        let mut command = Command::new(program);
        command.args(args).arg("--quiet").env(ROLE, role).env(DIR, dir);
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Side(child, lines)
    }

    /// What the process of [`start`](Self::start) does.
    fn run(role: &str, dir: &Path) -> super::Outcome {
        let (spool, target) = paths(dir);
        if role == "forward" {
            return super::forward(&spool, &target);
        }
        let log = super::open(&spool)?;
        let watched = log.clone();
        thread::spawn(move || {
            while watched.metrics().appends_refused == 0 {
                thread::park_timeout(Duration::from_millis(10));
            }
            println!("full after {}", watched.appended_seq());
        });
        super::collect(&log, "127.0.0.1:0")
    }

    /// Waits for a line of output that begins with `start`, and returns the rest of it.
    fn says(&mut self, start: &str) -> String {
        self.1.find_map(|line| line.unwrap().strip_prefix(start).map(str::to_owned)).unwrap()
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

/// Starts the collector, and returns it with its address.
fn start_collector(dir: &Path) -> (Side, String) {
    let mut collector = Side::start("collect", dir);
    let address = collector.says("listening on ");
    (collector, address)
}

/// Sends `input` without waiting for a reply. The replies end when the connection does.
fn send(address: &str, input: Vec<u8>) -> impl Iterator<Item = String> + use<> {
    let socket = TcpStream::connect(address).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut output = socket.try_clone().unwrap();
    thread::spawn(move || output.write_all(&input).and_then(|()| output.shutdown(Shutdown::Write)));
    let mut replies = BufReader::new(socket);
    std::iter::from_fn(move || {
        let mut reply = String::new();
        replies.read_line(&mut reply).ok()?;
        reply.strip_suffix('\n').map(str::to_owned)
    })
}

/// Like [`send`], and returns the sequence numbers of the stored lines.
fn store(address: &str, lines: &[String]) -> impl Iterator<Item = usize> + use<> {
    let replies = send(address, (lines.join("\n") + "\n").into_bytes());
    replies.map(|reply| reply.strip_prefix("stored ").unwrap().parse().unwrap())
}

// Checks promise 25.
#[test]
fn every_stored_line_arrives_exactly_once_although_both_sides_are_killed() {
    if let (Ok(role), Some(dir)) = (std::env::var(ROLE), std::env::var_os(DIR)) {
        return Side::run(&role, dir.as_ref()).unwrap();
    }
    const LINES: usize = 40;
    let kills = std::env::var("RINGWAL_SPOOL_KILLS").map_or(8, |kills| kills.parse().unwrap());
    let (dir, mut rng) = (tempfile::tempdir().unwrap(), Rng::new(kills));
    let (mut collector, mut address) = start_collector(dir.path());
    let mut forwarder = Side::start("forward", dir.path());
    let mut connections = Vec::new();
    for round in 0..kills {
        let clients = [0, 1, 2].map(|client| {
            let name = format!("{round} {client} ");
            let lines: Vec<_> = (0..LINES).map(|n| format!("{name}{n:3000}")).collect();
            let mut replies = store(&address, &lines);
            let seqs: Vec<_> = replies.by_ref().take(rng.below(LINES as u64) as usize).collect();
            (name, lines, seqs, replies)
        });
        let kills_collector = round % 2 == 1;
        if kills_collector {
            collector.assert_running();
            drop(collector);
            (collector, address) = start_collector(dir.path());
        } else {
            forwarder.assert_running();
            drop(forwarder);
            forwarder = Side::start("forward", dir.path());
        }
        for (name, lines, mut seqs, replies) in clients {
            seqs.extend(replies);
            assert!(kills_collector || seqs.len() == LINES, "{name}has {} replies", seqs.len());
            connections.push((name, lines, seqs));
        }
    }
    let delivered = forwarder.delivered(dir.path());
    let mut sent = 0;
    for (name, lines, seqs) in connections {
        // After a kill, lines that had no reply may follow those that had one.
        let arrived: Vec<_> = (1..).zip(&delivered).filter(|it| it.1.starts_with(&name)).collect();
        assert!(arrived.iter().map(|it| it.1).eq(&lines[..arrived.len()]), "{name}");
        assert!(arrived.iter().map(|it| it.0).take(seqs.len()).eq(seqs), "{name}");
        sent += arrived.len();
    }
    assert_eq!(delivered.len(), sent);
    let stats = Log::builder(paths(dir.path()).0).stats().unwrap();
    assert!(stats.first_seq.get() > 1, "retention freed nothing");
}

#[test]
fn a_full_spool_holds_a_client_back_and_the_sink_gets_exactly_the_acknowledged_lines() {
    let dir = tempfile::tempdir().unwrap();
    // A short line would fit where the long one before it is refused.
    let line = |n: usize| format!("{n:0$}", if n.is_multiple_of(2) { 40_000 } else { 1 });
    let lines: Vec<_> = (0..130).map(line).collect();
    let (mut collector, address) = start_collector(dir.path());
    let mut replies = store(&address, &lines);
    let stored: usize = collector.says("full after ").parse().unwrap();
    assert!(replies.by_ref().take(stored).eq(1..=stored));
    assert!(support::disk_bytes(&paths(dir.path()).0) <= super::SPOOL_BYTES);
    drop(collector);
    assert_eq!(replies.next(), None);
    let (mut collector, address) = start_collector(dir.path());
    assert!(forwarded(dir.path()) == lines[..stored]);

    // The spool fills again, and the same connection continues once there is space.
    let replies = store(&address, &lines[stored..]);
    collector.says("full after ");
    let forwarder = Side::start("forward", dir.path());
    assert!(replies.eq(stored + 1..=lines.len()));
    assert!(forwarder.delivered(dir.path()) == lines);
}

#[test]
fn no_line_stops_the_collector() {
    let dir = tempfile::tempdir().unwrap();
    let (_collector, address) = start_collector(dir.path());
    let long = |bytes| vec![b'x'; bytes];
    let max = super::LINE_BYTES_MAX;
    let lines = [b"\xff".to_vec(), long(max + 1), long(max), long(3 * max), vec![], long(5)];
    // The last line has no end.
    let replies: Vec<_> = send(&address, lines.join(&b'\n')).collect();
    assert_eq!(replies, ["stored 1", "rejected", "stored 2", "rejected", "stored 3"]);
    assert!(store(&address, &["next".to_owned()]).eq([4]));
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

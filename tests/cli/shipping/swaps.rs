//! Two sides swap roles by SIGKILL, under load. `RINGWAL_SHIPPING_SWAPS` sets how often.
//!
//! The service, its follower and its consumer are processes. The service appends from threads and
//! tasks, prints each record that the follower has confirmed, and frees all that it may. In half of
//! the rounds it serves the follower itself, through named pipes. Otherwise `ringwal ship` does.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use ringwal::Log;
use ringwal::replication::{StreamTransport, WalShipper};
use serde_json::Value;
use support::executor::run_all;
use support::rng::Rng;
use support::subprocess;

use super::{append, follow_via, kill, once};
use crate::command::{Writer, assert_exit, new_dir, ringwal, run, stderr};

const TEST: &str = "shipping::swaps::two_sides_swap_roles_and_lose_no_confirmed_write";
/// Tell the service its log and its round.
const LOG: &str = "RINGWAL_SWAP_LOG";
const ROUND: &str = "RINGWAL_SWAP_ROUND";

type Records = BTreeMap<u64, String>;

/// The paths of the named pipes for requests and replies, if the service serves its follower.
fn pipes(log: &Path, round: u64) -> Option<[PathBuf; 2]> {
    (round % 4 < 2)
        .then(|| ["requests", "replies"].map(|it| log.with_extension(format!("{it}{round}"))))
}

fn serve(dir: &Path, round: u64) {
    let log = Log::builder(dir).segment_bytes(256 << 10).open().unwrap();
    let shipper = WalShipper::new(log.consumers());
    let (log, shipper) = (&log, &shipper);
    let task = async |task: u64| {
        for text in (0..).map(|number| format!("{round}-task{task}-{number}")) {
            let seq = log.append_async(text.as_bytes()).await.unwrap();
            shipper.wait_for_async("standby", seq).await.unwrap();
            println!("confirmed {seq} {text}");
        }
    };
    std::thread::scope(|scope| {
        if let Some([requests, replies]) = pipes(dir, round) {
            let replies = File::options().write(true).open(replies).unwrap();
            let transport = StreamTransport::from_halves(File::open(requests).unwrap(), replies);
            scope.spawn(|| shipper.serve(transport.unwrap()));
        }
        scope.spawn(|| run_all((0..50).map(task)));
        scope.spawn(|| {
            for text in (0..).map(|number| format!("{round}-thread-{number}")) {
                let seq = log.append(&text).unwrap();
                assert!(shipper.wait_for("standby", seq, Duration::MAX).unwrap());
                println!("confirmed {seq} {text}");
                log.truncate_before(seq).unwrap();
            }
        });
        // Nobody waits for these, so the leader is often ahead when it is killed.
        for number in support::rounds() {
            log.append(format!("{round}-unconfirmed-{number}")).unwrap();
            std::thread::park_timeout(Duration::from_millis(1));
        }
    });
}

/// Processes that are killed together, also if the test fails.
struct Group(Option<Writer>);

impl Group {
    fn spawn(mut command: Command) -> Group {
        command.process_group(0);
        Group(Some(Writer::spawn(command)))
    }

    /// Returns the whole lines that the first process had printed.
    fn kill(&mut self) -> Vec<u8> {
        let Some(mut process) = self.0.take() else { return Vec::new() };
        let group = format!("-{}", process.child.id());
        let mut command = Command::new("sh");
        command.args(["-c", "kill -9 \"$0\"", &group]).stderr(Stdio::null()).status().unwrap();
        // This returns when all of them have closed their files.
        let mut said = String::new();
        process.child.stderr.take().unwrap().read_to_string(&mut said).unwrap();
        assert!(std::thread::panicking() || !said.contains("panicked"), "{said}");
        kill(process)
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Runs a round up to its kills. Returns what the service and the consumer have printed.
fn run_and_kill(leader: &Path, replica: &Path, round: u64, rng: &mut Rng) -> [Vec<u8>; 2] {
    let mut follow = follow_via(replica, &[], &[], leader);
    if let Some(pipes) = pipes(leader, round) {
        assert!(Command::new("mkfifo").args(&pipes).status().unwrap().success());
        let script = "cat \"$1\" & exec cat > \"$0\"";
        follow = ringwal(&["follow", "--name", "standby", "--", "sh", "-c", script], replica);
        follow.args(pipes);
    }
    let [program, args @ ..] = subprocess::program(TEST);
    let mut service = Command::new(program);
    service.args(args).env(LOG, leader).env(ROUND, round.to_string());
    let tail = ["tail", "--consumer", "audit", "--commit-on-read", "--follow", "--format", "jsonl"];
    // A consumer that is away holds its records, and its cursor must still reach the replica.
    let consumer = rng.percent(75).then(|| Group::spawn(ringwal(&tail, leader)));
    let mut groups = [Group::spawn(service), Group::spawn(follow), consumer.unwrap_or(Group(None))];
    let first = groups[0].0.as_mut().unwrap().read_acks(rng.between(50, 800) as usize);
    let (mut printed, start) = ([first, Vec::new(), Vec::new()], rng.below(3) as usize);
    for victim in (start..start + 3).map(|at| at % 3) {
        printed[victim].extend(groups[victim].kill());
    }
    let [service, _, consumer] = printed;
    [service, consumer]
}

fn parse(json_lines: &[u8]) -> impl Iterator<Item = (u64, String)> {
    str::from_utf8(json_lines).unwrap().lines().map(|line| {
        let record: Value = serde_json::from_str(line).unwrap();
        (record["seq"].as_u64().unwrap(), record["text"].as_str().unwrap().to_owned())
    })
}

/// Adds what the consumer has printed. It may repeat a record, but neither skip nor change one.
fn consume(consumed: &mut Records, json_lines: &[u8]) {
    for (seq, text) in parse(json_lines) {
        assert!(seq <= consumed.len() as u64 + 1, "skipped from {} to {seq}", consumed.len());
        assert_eq!(*consumed.entry(seq).or_insert_with(|| text.clone()), text);
    }
}

/// The number that follows `text` in a message.
fn number_after(said: &str, text: &str) -> Option<u64> {
    said.split_once(text)?.1.split(|it: char| !it.is_ascii_digit()).next()?.parse().ok()
}

/// Promotes the replica and makes the leader follow it, as the messages advise. Returns the last
/// record of both, and whether the old leader was ahead.
fn fail_over(leader: &Path, replica: &Path) -> (u64, bool) {
    let promoted = run(&["promote", "--json"], replica);
    assert_exit(&promoted, 0);
    let last = serde_json::from_slice::<Value>(&promoted.stdout).unwrap()["last_seq"].as_u64();
    if let Some(from) = number_after(&stderr(&promoted), "reset consumer audit to record ") {
        let reset = ["consumers", "--reset", "audit", "--from", &from.to_string()];
        assert_exit(&run(&reset, replica), 0);
    }
    assert_exit(&run(&["demote"], leader), 0);
    let mut rejoined = once(leader, replica);
    let common = number_after(&stderr(&rejoined), "--rewind-to ");
    if let Some(common) = common {
        assert_eq!(Some(common), last);
        assert_exit(&run(&["follow", "--rewind-to", &common.to_string()], leader), 0);
        rejoined = once(leader, replica);
    }
    assert_exit(&rejoined, 0);
    (last.unwrap(), common.is_some())
}

// Checks promise 28.
#[test]
fn two_sides_swap_roles_and_lose_no_confirmed_write() {
    if let Some(dir) = std::env::var_os(LOG) {
        return serve(Path::new(&dir), std::env::var(ROUND).unwrap().parse().unwrap());
    }
    let swaps = std::env::var("RINGWAL_SHIPPING_SWAPS").map_or(2, |it| it.parse().unwrap());
    let (mut rng, (_parent, mut leader)) = (Rng::new(54), new_dir());
    let mut replica = leader.with_file_name("other");
    append("first\n", &leader);
    assert_exit(&run(&["consumers", "--set", "audit"], &leader), 0);
    assert_exit(&once(&replica, &leader), 0);
    let (mut confirmed, mut consumed, mut last, mut rewinds) =
        (Records::new(), Records::new(), 0, 0);
    for round in 0..swaps {
        let [service, consumer] = run_and_kill(&leader, &replica, round, &mut rng);
        let before = confirmed.len();
        for line in str::from_utf8(&service).unwrap().lines() {
            let Some((_, line)) = line.split_once("confirmed ") else { continue };
            let (seq, text) = line.split_once(' ').unwrap();
            assert_eq!(confirmed.insert(seq.parse().unwrap(), text.to_owned()), None, "{line}");
        }
        consume(&mut consumed, &consumer);
        let was_ahead;
        (last, was_ahead) = fail_over(&leader, &replica);
        rewinds += u64::from(was_ahead);
        assert!(confirmed.len() > before && confirmed.keys().all(|&seq| seq <= last), "{round}");
        // The consumer undoes the effects of the records that were lost with the leader.
        consumed.split_off(&(last + 1));
        (leader, replica) = (replica, leader);
    }
    consume(
        &mut consumed,
        &run(&["tail", "--consumer", "audit", "--commit-on-read", "--format", "jsonl"], &leader)
            .stdout,
    );
    assert_eq!(consumed.len() as u64, last);
    assert!(confirmed.iter().all(|(seq, text)| consumed[seq] == *text));
    for dir in [&leader, &replica] {
        let dumped = run(&["dump", "--format", "jsonl"], dir);
        assert_exit(&dumped, 0);
        assert!(parse(&dumped.stdout).all(|(seq, text)| consumed[&seq] == text));
    }
    let first = Log::builder(&leader).consumers().state().unwrap().first_seq;
    let count = confirmed.len();
    println!("{swaps} swaps, {rewinds} rewinds; records {first} to {last}, {count} confirmed");
}

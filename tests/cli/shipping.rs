//! `ship`, `follow`, `promote`, `demote` and `history`.
//!
//! `RINGWAL_SHIPPING_KILLS` sets how often the processes are killed. `RINGWAL_SHIPPING_VIA` is a
//! command that runs `ringwal ship` on this machine, such as `ssh localhost`.

mod advice;
mod behind;
mod busy_log;
mod confirmed;
mod cursors;
#[cfg(target_os = "linux")]
mod full_disk;
mod kinds;
mod left_out;
#[cfg(unix)]
mod limits;
#[cfg(unix)]
mod manual;
mod page_cache;
mod pair;
#[cfg(unix)]
mod permissions;
#[cfg(unix)]
mod swaps;

use std::collections::BTreeMap;
use std::io::{BufRead, Read};
use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use ringwal::replication::WalShipper;
use ringwal::{Log, Seq};
use serde_json::Value;
use support::rng::Rng;

use crate::command::{Writer, assert_exit, new_dir, parse_digests, ringwal, run, run_with, stderr};

const PROGRAM: &str = env!("CARGO_BIN_EXE_ringwal");

/// `follow` with a `ship` of `leader`, which `prefix` starts.
fn follow_via(replica: &Path, options: &[&str], prefix: &[&str], leader: &Path) -> Command {
    let mut command = ringwal(&["follow", "--name", "standby"], replica);
    let via = std::env::var("RINGWAL_SHIPPING_VIA").unwrap_or_default();
    command.args(options).arg("--").args(prefix).args(via.split_whitespace());
    command.args([PROGRAM, "ship"]).arg(leader);
    command
}

fn once(replica: &Path, leader: &Path) -> Output {
    follow_via(replica, &["--once"], &[], leader).output().unwrap()
}

#[track_caller]
fn assert_says(output: &Output, code: i32, text: &str) {
    assert_exit(output, code);
    let said = stderr(output) + &String::from_utf8_lossy(&output.stdout);
    assert!(said.contains(text), "{said}");
}

fn append(lines: &str, dir: &Path) {
    assert_exit(&run_with(&["append"], dir, lines.as_bytes()), 0);
}

/// Reads the messages of a process up to the first line that contains `text`, and returns that.
#[cfg(unix)]
fn message_with(process: &mut Writer, text: &str) -> String {
    // One byte at a time, so that a later call finds the rest.
    let mut lines = std::io::BufReader::with_capacity(1, process.child.stderr.as_mut().unwrap());
    (&mut lines).lines().map(Result::unwrap).find(|line| line.contains(text)).expect(text)
}

/// Kills a process, and returns the whole lines that it had printed.
fn kill(mut process: Writer) -> Vec<u8> {
    process.child.kill().unwrap();
    process.child.wait().unwrap();
    let mut printed = Vec::new();
    process.stdout.read_to_end(&mut printed).unwrap();
    printed.truncate(printed.iter().rposition(|&byte| byte == b'\n').map_or(0, |at| at + 1));
    printed
}

// Checks promise 28.
#[test]
fn a_promoted_follower_has_what_it_acknowledged_although_both_sides_are_killed() {
    let kills = std::env::var("RINGWAL_SHIPPING_KILLS").map_or(4, |it| it.parse().unwrap());
    let (mut rng, (_parent, leader)) = (Rng::new(46), new_dir());
    let replica = leader.with_extension("replica");
    append("", &leader);
    let args = "append --acks --generate 100000000 --size 200 --threads 4 --window 16 \
                --segment-bytes 1MiB";
    let start_writer = || Writer::start(&args.split(' ').collect::<Vec<_>>(), &leader);
    let start_follower = || Writer::spawn(follow_via(&replica, &["--json"], &[], &leader));
    let (mut writer, mut follower) = (start_writer(), start_follower());
    let shipper = WalShipper::new(Log::builder(&leader).consumers());
    let (mut acked, mut shipped) = (BTreeMap::new(), Seq::NONE);
    for _ in 0..kills {
        acked.extend(parse_digests(&writer.read_acks(rng.between(200, 3000) as usize)));
        // The follower makes progress, and the writer runs on until its output is full.
        assert!(shipper.wait_for("standby", shipped.next(), Duration::from_secs(120)).unwrap());
        acked.extend(parse_digests(&writer.read_acks(rng.below(1000) as usize)));
        let victims = rng.between(1, 3);
        if victims & 1 != 0 {
            kill(follower);
            follower = start_follower();
        }
        if victims & 2 != 0 {
            acked.extend(parse_digests(&kill(writer)));
            writer = start_writer();
        }
        shipped = shipper.position("standby").unwrap().unwrap();
        // Ensure that the next round has a record to wait for.
        let deadline = support::Deadline::start();
        while acked.last_key_value().is_none_or(|(last, _)| *last <= shipped.get() + 200) {
            deadline.check();
            acked.extend(parse_digests(&writer.read_acks(200)));
        }
    }
    acked.extend(parse_digests(&kill(writer)));
    let reports = kill(follower);
    let report = |line: std::io::Result<String>| serde_json::from_str::<Value>(&line.unwrap());
    let reported = reports.lines().map(|line| report(line).unwrap()["durable_seq"].as_u64());
    let shipped = reported.max().flatten().max(shipper.position("standby").unwrap().map(Seq::get));

    // The follower may have been killed while it knew that it was behind.
    assert_exit(&run(&["promote", "--max-loss", "100000000"], &replica), 0);
    let recovered = |dir| parse_digests(&run(&["recover", "--format", "digest"], dir).stdout);
    let (ours, theirs) = (recovered(&replica), recovered(&leader));
    assert!(
        ours.len() as u64 >= shipped.unwrap() && ours.iter().eq(theirs.iter().take(ours.len()))
    );
    assert!(acked.range(..=ours.len() as u64).all(|(seq, digest)| ours[seq] == *digest));
    append("promoted\n", &replica);
}

#[test]
fn a_replica_is_read_like_any_log_and_written_only_after_promote() {
    let (_parent, leader) = new_dir();
    let replica = leader.with_extension("replica");
    append("one\ntwo\n", &leader);
    assert_says(&once(&replica, &leader), 0, "durable up to 2, leader at 2, lag 0 records");
    assert_eq!(run(&["dump"], &replica).stdout, b"one\ntwo\n");
    assert_exit(&run(&["verify"], &replica), 0);
    assert_says(&run(&["stat"], &replica), 0, "a replica of");
    assert_says(&run(&["consumers"], &leader), 0, "record 3");
    for args in [&["append"][..], &["recover"], &["checkpoint", "--set", "1"]] {
        assert_says(&run(args, &replica), 2, "ringwal promote");
    }
    assert_says(&run(&["promote"], &leader), 2, "not a replica");
    assert_says(
        &run(&["promote", "--json"], &replica),
        0,
        r#"{"consumers":[],"last_seq":2,"missing_records":0}"#,
    );
    append("three\n", &replica);
    assert_says(&once(&replica, &leader), 2, "already promoted");
}

#[test]
fn stat_shows_that_a_replica_is_incomplete() {
    let (_parent, leader) = new_dir();
    let identity = Log::open(&leader).unwrap().consumers().identity().unwrap();
    let replica = leader.with_extension("replica");
    Log::builder(&replica).replica().unwrap().create(identity, Seq::new(5)).unwrap();
    assert_says(&run(&["stat"], &replica), 0, "an incomplete replica of");
    let stat: Value = serde_json::from_slice(&run(&["stat", "--json"], &replica).stdout).unwrap();
    assert!(stat["replica"] == true && stat["incomplete"] == true, "{stat}");
    assert_says(&run(&["promote"], &replica), 1, "is incomplete");
}

#[test]
fn a_restored_leader_stops_the_follower_until_it_is_rewound() {
    let (_parent, leader) = new_dir();
    let (replica, backup) = (leader.with_extension("replica"), leader.with_extension("backup"));
    append("one\n", &leader);
    assert_exit(&run(&["backup", backup.to_str().unwrap()], &leader), 0);
    append("two\nthree\n", &leader);
    assert_exit(&once(&replica, &leader), 0);
    append("other\n", &backup);
    let stopped = follow_via(&replica, &[], &[], &backup).output().unwrap();
    assert_says(&stopped, 1, "--rewind-to 1");
    assert_eq!(run(&["dump"], &replica).stdout, b"one\ntwo\nthree\n");
    assert_says(&run(&["follow", "--rewind-to", "4"], &replica), 2, "ends at record 3");
    assert_says(&run(&["follow", "--rewind-to", "1"], &replica), 0, "removed 2 records");
    assert_exit(&once(&replica, &backup), 0);
    assert_eq!(run(&["dump"], &replica).stdout, b"one\nother\n");
    assert_exit(&run(&["checkpoint", "--set", "2"], &backup), 0);
    assert_exit(&once(&replica, &backup), 0);
    assert_says(&run(&["follow", "--rewind-to", "1"], &replica), 2, "start a new replica");
}

#[test]
#[cfg(unix)]
fn follow_gives_up_on_what_a_retry_cannot_repair() {
    let (_parent, leader) = new_dir();
    let replica = leader.with_extension("replica");
    for (prefix, code, text) in [
        (&[][..], 1, "the leader refused"),
        (&["sh", "-c", "echo Welcome; exec \"$@\"", "sh"], 1, "begin with \"Welcome"),
        (&["sh", "-c", "exit 127"], 2, "exited with code 127"),
        (&["/no/such/program"], 2, "/no/such/program"),
    ] {
        assert_says(&follow_via(&replica, &[], prefix, &leader).output().unwrap(), code, text);
    }
    assert!(!replica.exists() && !leader.exists());
}

#[test]
#[cfg(unix)]
fn follow_reconnects_and_stops_cleanly_on_a_signal() {
    let (parent, leader) = new_dir();
    let (replica, flag) = (leader.with_extension("replica"), parent.path().join("tried"));
    append("one\n", &leader);
    let script = "test -e \"$0\" && exec \"$@\"; touch \"$0\"; exit 1";
    let prefix = ["sh", "-c", script, flag.to_str().unwrap()];
    let mut follower = Writer::spawn(follow_via(&replica, &["--json"], &prefix, &leader));
    let report: Value = serde_json::from_slice(&follower.read_acks(1)).unwrap();
    assert_eq!((&report["durable_seq"], &report["lag_records"]), (&1.into(), &0.into()));
    assert_says(&run(&["promote"], &replica), 1, &follower.child.id().to_string());
    follower.signal(libc::SIGTERM);
    assert_says(&follower.child.wait_with_output().unwrap(), 0, "connection lost");
    assert!(!Log::builder(&leader).consumers().is_open("standby").unwrap());
}

#[test]
#[cfg(unix)]
fn the_lag_is_unknown_from_the_loss_of_the_leader_until_it_is_back() {
    for (options, known, unknown) in [
        (&["--json"][..], r#""lag_records":0"#, r#""lag_records":null"#),
        (&[], "leader at 1, lag 0 records", "leader at 1, lag unknown"),
    ] {
        let (parent, leader) = new_dir();
        let (replica, pid) = (leader.with_extension("replica"), parent.path().join("pid"));
        append("one\n", &leader);
        // The leader is unreachable while the file exists.
        let script = r#"test -e "$0" && exit 1; echo $$ >"$0"; exec "$@""#;
        let prefix = ["sh", "-c", script, pid.to_str().unwrap()];
        let mut follower = Writer::spawn(follow_via(&replica, options, &prefix, &leader));
        let mut next_line = || String::from_utf8(follower.read_acks(1)).unwrap();
        assert!(next_line().contains(known));
        let ship = std::fs::read_to_string(&pid).unwrap().trim().parse().unwrap();
        crate::command::signal(ship, "-KILL");
        assert!(next_line().contains(unknown));
        std::fs::remove_file(&pid).unwrap();
        assert!(next_line().contains(known));
        follower.signal(libc::SIGTERM);
        assert!(follower.end().success());
    }
}

#[test]
#[cfg(unix)]
fn text_in_place_of_the_greeting_is_retried_once_a_connection_has_worked() {
    let (parent, leader) = new_dir();
    let (replica, pids) = (leader.with_extension("replica"), parent.path().join("pids"));
    append("one\n", &leader);
    let script = r#"echo $$ >>"$0"; case $(($(wc -l <"$0"))) in
        2) echo the service is restarting; exit 1;; 3) echo Welcome;; esac; exec "$@""#;
    let prefix = ["sh", "-c", script, pids.to_str().unwrap()];
    let mut follower = Writer::spawn(follow_via(&replica, &[], &prefix, &leader));
    follower.read_acks(1);
    let ship = std::fs::read_to_string(&pids).unwrap().trim().parse().unwrap();
    crate::command::signal(ship, "-TERM");
    append("two\n", &leader);
    let said = message_with(&mut follower, "begin with \"Welcome");
    assert!(said.contains("next try"), "{said}");
    let deadline = support::Deadline::start();
    while !follower.read_acks(1).starts_with(b"durable up to 2,") {
        deadline.check();
    }
    follower.signal(libc::SIGTERM);
    assert!(follower.end().success());
}

#[test]
fn the_two_sides_swap_roles_and_an_old_leader_that_is_ahead_keeps_its_records() {
    let (_parent, first) = new_dir();
    let second = first.with_extension("second");
    let compare = || ringwal(&["history"], &first).arg(&second).output().unwrap();
    append("one\n", &first);
    assert_exit(&run(&["tail", "--consumer", "billing", "--commit-on-read"], &first), 0);
    append("two\n", &first);
    assert_exit(&once(&second, &first), 0);
    assert_says(&run(&["promote"], &second), 0, "billing continues at record 2");
    assert_says(&run(&["demote"], &first), 0, "its last record is 2");
    append("three\n", &second);
    assert_says(&compare(), 0, "is a prefix of");
    assert_says(&once(&first, &second), 0, "durable up to 3");

    append("lost\n", &second);
    assert_says(&run(&["promote"], &first), 0, "billing continues at record 2");
    append("four\n", &first);
    assert_exit(&run(&["demote"], &second), 0);
    assert_says(&once(&second, &first), 1, "--rewind-to 3");
    assert_says(&compare(), 1, "differ after record 3");
    assert_says(&run(&["dump"], &second), 0, "lost");
    assert_exit(&run(&["follow", "--rewind-to", "3"], &second), 0);
    assert_exit(&once(&second, &first), 0);
    assert_says(&compare(), 0, "both end at record 4");
    assert_says(&run(&["history", "--json"], &second), 0, r#""reason":"promote""#);
}

#[test]
#[cfg(unix)]
fn a_refused_login_is_named_and_retried_after_the_longest_delay() {
    let (parent, replica) = new_dir();
    // The only `ssh` on the path is a shell, which runs the script `leader` as its first argument.
    std::os::unix::fs::symlink("/bin/sh", parent.path().join("ssh")).unwrap();
    std::fs::write(parent.path().join("leader"), "echo Permission denied >&2; exit 255").unwrap();
    let mut command = ringwal(&["follow", "--name", "standby", "--", "ssh", "leader"], &replica);
    command.env("PATH", parent.path()).current_dir(parent.path());
    let mut follower = Writer::spawn(command);
    message_with(&mut follower, "Permission denied");
    let said = message_with(&mut follower, "next try");
    assert!(said.ends_with("code 255, as after a failed login; next try in 10s"), "{said}");
    follower.signal(libc::SIGTERM);
    assert!(follower.end().success() && !replica.exists());
}

#[test]
#[cfg(unix)]
fn a_follower_that_was_stopped_does_not_blame_its_leader() {
    let (_parent, leader) = new_dir();
    let replica = leader.with_extension("replica");
    append("one\n", &leader);
    // A stopped follower cannot pass on the leader's messages.
    let messages = leader.with_extension("messages");
    let to_file = ["sh", "-c", r#"exec "$@" 2>>"$0""#, messages.to_str().unwrap()];
    let mut command = follow_via(&replica, &["--timeout", "1s"], &to_file, &leader);
    command.args(["--timeout", "3s"]);
    let mut follower = Writer::spawn(command);
    follower.read_acks(1);
    // The leader's timeout is the longer one, so the follower's has passed as well.
    follower.signal(libc::SIGSTOP);
    support::poll_until(|| std::fs::read_to_string(&messages).unwrap().contains("did not respond"));
    append("two\n", &leader);
    follower.signal(libc::SIGCONT);
    let said = message_with(&mut follower, "next try");
    assert!(said.contains("closed it, after this process did not run for"), "{said}");
    let deadline = support::Deadline::start();
    while !follower.read_acks(1).starts_with(b"durable up to 2,") {
        deadline.check();
    }
    kill(follower);
}

#[test]
#[cfg(unix)]
fn a_replica_that_follows_itself_is_refused_but_may_lead_another() {
    let (_parent, leader) = new_dir();
    let (replica, second) = (leader.with_extension("replica"), leader.with_extension("second"));
    append("one\n", &leader);
    assert_exit(&once(&replica, &leader), 0);
    assert_says(&once(&replica, &replica), 1, "following itself");
    assert_says(&run(&["consumers"], &replica), 0, "no consumers");
    for _ in 0..2 {
        assert_says(&once(&second, &replica), 0, "durable up to 1");
    }
}

#[test]
fn a_replica_gets_a_lost_history_back_and_is_not_promoted_without_one() {
    let (_parent, leader) = new_dir();
    let replica = leader.with_extension("replica");
    append("one\n", &leader);
    assert_exit(&once(&replica, &leader), 0);
    let (file, epochs) = (replica.join("history"), run(&["history"], &leader).stdout);
    for content in [None, Some(vec![]), Some(vec![0x55; 32 << 10])] {
        std::fs::remove_file(&file).unwrap();
        content.into_iter().for_each(|bytes| std::fs::write(&file, bytes).unwrap());
        assert_says(&run(&["history"], &replica), 0, "missing, damaged");
        assert_exit(&once(&replica, &leader), 0);
        assert_eq!(run(&["history"], &replica).stdout, epochs);
    }
    std::fs::remove_file(&file).unwrap();
    std::fs::create_dir(&file).unwrap();
    assert_exit(&once(&replica, &leader), 0);
    let refused = run(&["promote"], &replica);
    assert!(!refused.status.success() && stderr(&refused).contains("history"), "{refused:?}");
    std::fs::remove_dir(&file).unwrap();
    assert_exit(&run(&["promote"], &replica), 0);
}

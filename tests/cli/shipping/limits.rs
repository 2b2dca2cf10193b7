//! Shipping and changes of roles under the limits of a process.

use std::path::Path;
use std::process::Command;

use ringwal::{BackendKind, Log};

use super::{PROGRAM, assert_says};
use crate::command::{assert_exit, new_dir};

/// Runs the command under a limit of the shell, which its children inherit.
fn limited(limit: &str, name: &str, dir: &Path, args: &[&str]) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", &format!("ulimit {limit}; exec \"$@\""), "sh", PROGRAM, name]);
    command.arg(dir).args(args);
    command
}

#[test]
fn a_log_with_more_segments_and_consumers_than_descriptors_changes_sides() {
    let (parent, leader) = new_dir();
    let (replica, backup) = (parent.path().join("replica"), parent.path().join("backup"));
    let log = Log::builder(&leader).backend(BackendKind::Std).segment_bytes(128).open().unwrap();
    for number in 0..30 {
        log.append("record").and_then(|_| log.consumer(&format!("reader-{number}"))).unwrap();
    }
    assert_eq!(log.segments().len(), 30);
    log.close().unwrap();
    let run = |name, dir, args: &[&str]| limited("-n 24", name, dir, args).output().unwrap();
    let follow = ["--name", "standby", "--once", "--", PROGRAM, "ship", leader.to_str().unwrap()];
    assert_says(&run("follow", &replica, &follow), 0, "durable up to 30");
    assert_says(&run("promote", &replica, &[]), 0, "reader-29 continues");
    assert_exit(&run("backup", &leader, &[backup.to_str().unwrap()]), 0);
    assert_exit(&run("demote", &leader, &[]), 0);
}

#[test]
#[cfg(target_os = "linux")]
fn the_threads_of_a_follower_reserve_no_heaps_in_a_limited_address_space() {
    let (parent, leader) = new_dir();
    super::append("one\n", &leader);
    let args = ["--name", "standby", "--", PROGRAM, "ship", leader.to_str().unwrap()];
    let command = limited("-v 2000000", "follow", &parent.path().join("replica"), &args);
    let mut follower = crate::command::Writer::spawn(command);
    follower.read_acks(1);
    let maps = std::fs::read_to_string(format!("/proc/{}/maps", follower.child.id())).unwrap();
    super::kill(follower);
    let reserved_bytes = |line: &str| {
        let (start, end) = line.split_once(" ---p ")?.0.split_once('-')?;
        Some(u64::from_str_radix(end, 16).ok()? - u64::from_str_radix(start, 16).ok()?)
    };
    let reserved: Vec<u64> = maps.lines().filter_map(reserved_bytes).collect();
    // The guard pages of the threads' stacks remain.
    assert!(!reserved.is_empty() && reserved.iter().sum::<u64>() < 32 << 20, "{maps}");
}

#[test]
#[cfg(target_os = "linux")]
fn a_batch_that_exceeds_the_limit_on_memory_is_an_error() {
    let (parent, leader) = new_dir();
    let log = Log::builder(&leader).record_bytes_max(40 << 20).open().unwrap();
    log.append(vec![7; 40 << 20]).and_then(|_| log.close()).unwrap();
    let ship = "ulimit -Sd unlimited; exec \"$0\" ship \"$1\"";
    let args =
        ["--name", "it", "--once", "--", "sh", "-c", ship, PROGRAM, leader.to_str().unwrap()];
    // The first limit is too low for the message, and the second for its copy.
    for limit in ["-Sd 36000", "-Sd 76000"] {
        let follow = limited(limit, "follow", &parent.path().join(limit), &args).output().unwrap();
        let said = crate::command::stderr(&follow);
        assert!(follow.status.code().is_some() && said.contains("memory"), "{limit}: {said}");
    }
}

//! Runs the manual's commands for a switchover and a failover.
//!
//! Each host is a local directory. `ssh HOST` is taken out of a command, and the paths after it are
//! that host's. Nothing but `ringwal` is run.

use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;

use super::{PROGRAM, append, assert_says, kill, once};
use crate::command::{Writer, assert_exit, ringwal, run, stderr};

/// The code blocks of a section.
fn blocks<const COUNT: usize>(heading: &str) -> [&'static str; COUNT] {
    let section = include_str!("../../../docs/replication.md").split_once(heading).unwrap().1;
    let section = section.split_once("\n### ").unwrap().0;
    let blocks = section.split("```sh\n").skip(1).map(|it| it.split_once("```").unwrap().0);
    // The archive's tests run its command.
    let blocks = blocks.filter(|it| !it.contains("ringwal-archive"));
    blocks.collect::<Vec<_>>().try_into().unwrap()
}

struct Hosts(TempDir);

impl Hosts {
    /// `db1` and its replica on `db2` have the records up to 4711.
    fn new() -> Hosts {
        let hosts = Hosts(tempfile::tempdir().unwrap());
        std::fs::create_dir_all(hosts.path("db1", "/backup")).unwrap();
        append(&"order\n".repeat(4711), &hosts.log("db1"));
        let ship = ["follow", "--name", "db2", "--once", "--", PROGRAM, "ship"];
        assert_exit(&ringwal(&ship, &hosts.log("db2")).arg(hosts.log("db1")).output().unwrap(), 0);
        hosts
    }

    fn path(&self, host: &str, path: &str) -> PathBuf {
        assert!(["db1", "db2"].contains(&host), "{host}");
        self.0.path().join(host).join(path.trim_start_matches('/'))
    }

    fn log(&self, host: &str) -> PathBuf {
        self.path(host, "/srv/orders")
    }

    fn command<'a>(&self, mut host: &'a str, line: &'a str) -> Command {
        let mut words = line.strip_prefix("ringwal ").unwrap().split(' ');
        let mut command = Command::new(PROGRAM);
        while let Some(word) = words.next() {
            if word == "--" {
                let remote: Vec<_> = words.by_ref().take_while(|it| *it != "ringwal").collect();
                let (["ssh", to] | ["ssh", "-o", "BatchMode=yes", to]) = remote[..] else {
                    panic!("no stand-in for {remote:?}");
                };
                host = to;
                command.args(["--", PROGRAM]);
            } else if word.starts_with('/') {
                command.arg(self.path(host, word));
            } else {
                command.arg(word);
            }
        }
        command
    }

    /// Runs a block up to its first failure, and returns the message of that. A follower that would
    /// run for ever is stopped once it has caught up.
    fn run(&self, block: &str) -> Result<(), String> {
        let mut host = "";
        for line in block.lines() {
            if let Some(comment) = line.strip_prefix("# ") {
                host = comment.split_once(':').unwrap().0;
                continue;
            }
            let mut process = Writer::spawn(self.command(host, line));
            let is_endless = line.contains(" -- ") && !line.contains("--once");
            let mut printed = std::io::BufRead::lines(&mut process.stdout).map(Result::unwrap);
            if printed.any(|it| is_endless && it.ends_with("lag 0 records")) {
                process.signal(libc::SIGTERM);
            }
            let output = process.child.wait_with_output().unwrap();
            if !output.status.success() {
                return Err(stderr(&output));
            }
        }
        Ok(())
    }

    /// Checks that `db2` leads, that `db1` has the same records, and which is the last.
    fn assert_swapped(&self, last: &str) {
        let [old, new] = ["db1", "db2"].map(|host| run(&["dump"], &self.log(host)).stdout);
        assert!(old == new && old == ("order\n".repeat(4711) + last).as_bytes());
        assert_says(&run(&["append"], &self.log("db1")), 2, "is a replica");
        append("next\n", &self.log("db2"));
        assert_says(&once(&self.log("db1"), &self.log("db2")), 0, "lag 0");
    }

    /// Kills the writer on `db1` after one more record.
    fn crash(&self) {
        let mut writer = Writer::start(&["append", "--acks"], &self.log("db1"));
        writer.send(b"late\n");
        writer.read_acks(1);
        kill(writer);
    }
}

#[test]
fn the_switchover_loses_nothing() {
    let (hosts, [switch]) = (Hosts::new(), blocks("### Switching over"));
    append("late\n", &hosts.log("db1"));
    hosts.run(switch).unwrap();
    hosts.assert_swapped("late\n");
}

#[test]
fn the_failover_loses_nothing_if_the_old_disk_can_be_reached() {
    let (hosts, [fetch, take_over, _]) = (Hosts::new(), blocks("### Failing over"));
    hosts.crash();
    hosts.run(fetch).and_then(|()| hosts.run(take_over)).unwrap();
    hosts.assert_swapped("late\n");
}

#[test]
fn the_failover_keeps_what_only_the_old_leader_has_in_a_backup() {
    let (hosts, [_, take_over, rewind]) = (Hosts::new(), blocks("### Failing over"));
    hosts.crash();
    let stopped = hosts.run(take_over).unwrap_err();
    assert!(stopped.contains("--rewind-to 4711"), "{stopped}");
    hosts.run(rewind).unwrap();
    hosts.assert_swapped("");
    assert!(run(&["dump"], &hosts.path("db1", "/backup/db1-orders")).stdout.ends_with(b"late\n"));
}

#[test]
fn a_mistyped_path_stops_the_switchover_and_the_failover_and_creates_nothing() {
    let (hosts, [switch]) = (Hosts::new(), blocks("### Switching over"));
    let [fetch, ..] = blocks::<3>("### Failing over");
    hosts.crash();
    for (block, host, command) in [
        (fetch, "db1", "recover --must-exist"),
        (fetch, "db2", "follow"),
        (switch, "db2", "follow"),
    ] {
        let mistyped =
            block.replacen(&format!("{command} /srv/orders"), &format!("{command} /srv/order"), 1);
        let stopped = hosts.run(&mistyped).unwrap_err();
        assert!(stopped.contains("no such directory"), "{stopped}");
        assert!(!hosts.path(host, "/srv/order").exists());
    }
}

//! Runs the manual's commands for a switchover, a failover and a new standby.
//!
//! Each host is a local directory. `ssh HOST` is taken out of a command, and the paths after it are
//! that host's. Nothing but `ringwal` is run.

mod machine;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use ringwal::machine::Durable;
use ringwal::replication::WalShipper;
use ringwal::{Kind, Seq};
use tempfile::TempDir;

use super::pair::{KINDS, Service};
use super::{PROGRAM, append, assert_says, kill, once};
use crate::command::{Writer, assert_exit, run, stderr};
use crate::replace::old_dir;

fn blocks<const COUNT: usize>(heading: &str) -> [&'static str; COUNT] {
    blocks_of(include_str!("../../../docs/failover.md"), heading)
}

/// The code blocks from a heading to the next.
fn blocks_of<const COUNT: usize>(page: &'static str, heading: &str) -> [&'static str; COUNT] {
    let section = page.split_once(heading).unwrap().1.split("\n##").next().unwrap();
    let blocks = section.split("```sh\n").skip(1).map(|it| it.split_once("```").unwrap().0);
    // The archive's tests run its command.
    let blocks = blocks.filter(|it| !it.contains("ringwal-archive"));
    blocks.collect::<Vec<_>>().try_into().unwrap()
}

struct Hosts(TempDir);

impl Hosts {
    /// `db1` and its replica on `db2` have the records up to 4711.
    fn new() -> Hosts {
        Hosts::with(|log| append(&"order\n".repeat(4711), log))
    }

    /// `db1` has the log that `create` writes, and `db2` its replica.
    fn with(create: impl FnOnce(&Path)) -> Hosts {
        let hosts = Hosts::empty();
        create(&hosts.log("db1"));
        let [follow] = blocks_of(include_str!("../../../docs/replication.md"), "## Followers");
        hosts.run(follow).unwrap();
        hosts
    }

    fn empty() -> Hosts {
        let hosts = Hosts(tempfile::tempdir().unwrap());
        std::fs::create_dir_all(hosts.path("db1", "/backup")).unwrap();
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
        let mut words = line.strip_prefix("ringwal ").unwrap().trim_end_matches(" &").split(' ');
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

    /// Runs a block up to its first failure, and returns the message of that. A follower in the
    /// background is stopped once it has caught up, so `kill` has nothing to do.
    fn run(&self, block: &str) -> Result<(), String> {
        let mut host = "";
        let lines = block.lines().flat_map(|line| line.split(" && "));
        for line in lines.filter(|line| *line != "kill %1; wait") {
            if let Some(comment) = line.strip_prefix("# ") {
                host = comment.split_once(':').unwrap().0;
                continue;
            }
            let mut process = Writer::spawn(self.command(host, line));
            let is_endless = line.ends_with(" &");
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
    let (hosts, [switch]) = (Hosts::new(), blocks("## Switching over"));
    append("late\n", &hosts.log("db1"));
    hosts.run(switch).unwrap();
    hosts.assert_swapped("late\n");
}

#[test]
fn the_failover_loses_nothing_if_the_old_disk_can_be_reached() {
    let (hosts, [fetch, promote, rejoin, _, _]) = (Hosts::new(), blocks("## Failing over"));
    hosts.crash();
    hosts.run(&[fetch, promote, rejoin].concat()).unwrap();
    hosts.assert_swapped("late\n");
}

#[test]
fn the_failover_keeps_what_only_the_old_leader_has_in_a_backup() {
    let (hosts, [_, promote, rejoin, rewind, _]) = (Hosts::new(), blocks("## Failing over"));
    hosts.crash();
    let stopped = hosts.run(&[promote, rejoin].concat()).unwrap_err();
    assert!(stopped.contains("--rewind-to 4711"), "{stopped}");
    hosts.run(rewind).unwrap();
    hosts.assert_swapped("");
    assert!(run(&["dump"], &hosts.path("db1", "/backup/db1-orders")).stdout.ends_with(b"late\n"));
}

#[test]
fn a_corrupt_leader_is_replaced_by_its_standby_and_gets_a_fresh_copy() {
    let (hosts, [fetch, promote, _, _, copy]) = (Hosts::new(), blocks("## Failing over"));
    std::fs::write(hosts.log("db1").join("wal-00000000000000000001.seg"), "garbage").unwrap();
    assert!(hosts.run(fetch).unwrap_err().contains("damaged"));
    hosts.run(&[promote, copy].concat()).unwrap();
    hosts.assert_swapped("");
}

#[test]
fn a_mistyped_path_stops_the_switchover_and_the_failover_and_creates_nothing() {
    let (hosts, [switch]) = (Hosts::new(), blocks("## Switching over"));
    let [fetch, ..] = blocks::<5>("## Failing over");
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

#[test]
fn an_old_leader_that_cannot_be_rewound_gets_a_fresh_copy() {
    let [fetch, promote, rejoin, _, copy] = blocks("## Failing over");
    for kind in KINDS {
        let open = |dir: &Path| Service::open(kind, dir).unwrap();
        let hosts = Hosts::with(|log| _ = open(log).write(1));
        hosts.run(fetch).unwrap();
        open(&hosts.log("db1")).write(2).free();
        hosts.run(promote).unwrap();
        open(&hosts.log("db2")).write(3);
        let stopped = hosts.run(rejoin).unwrap_err();
        assert!(stopped.contains("start a new replica"), "{stopped}");
        hosts.run(copy).unwrap();
        for (dir, value) in [(hosts.log("db1"), 3), (old_dir(&hosts.log("db1")), 2)] {
            assert_exit(&run(&["promote"], &dir), 0);
            assert_eq!(open(&dir).value(), value);
        }
    }
}

#[test]
fn a_lost_standby_is_replaced_while_a_write_waits_for_it() {
    const TIMEOUT: Duration = Duration::from_secs(120);
    let [replace] = blocks("## Replacing a lost standby");
    for kind in KINDS {
        let open = |dir: &Path| Service::open(kind, dir).unwrap();
        let hosts = Hosts::with(|log| {
            open(log).write(0);
            open(log).write(1).free();
        });
        let leader = hosts.log("db1");
        let service = if kind == Kind::Machine {
            Service::Machine(Durable::builder(&leader).follower("db2", TIMEOUT).open().unwrap())
        } else {
            open(&leader)
        };
        let shipper = WalShipper::new(service.consumers());
        let last_seq = shipper.position("db2").unwrap().unwrap();
        std::fs::remove_dir_all(hosts.log("db2")).unwrap();
        std::thread::scope(|scope| {
            let write = scope.spawn(|| {
                service.write(2);
                assert!(shipper.wait_for("db2", Seq::NONE, TIMEOUT).unwrap());
            });
            support::poll_until(|| {
                service.consumers().position(last_seq.next()).unwrap().is_some()
            });
            assert!(!write.is_finished());
            hosts.run(replace).unwrap();
        });
        assert_exit(&run(&["promote"], &hosts.log("db2")), 0);
        assert_eq!(open(&hosts.log("db2")).value(), 2);
    }
}

#[test]
fn a_replica_starts_anew_only_if_it_cannot_continue() {
    let [anew] = blocks("## Starting a replica anew");
    let hosts = Hosts::new();
    let replica = hosts.log("db2");
    hosts.run(anew).unwrap();
    assert!(support::files(&replica).iter().all(|name| !name.starts_with("replaced")));

    append("late\n", &hosts.log("db1"));
    std::fs::write(replica.join("wal-00000000000000000001.seg"), "garbage").unwrap();
    hosts.run(anew).unwrap();
    assert_exit(&run(&["verify"], &old_dir(&replica)), 1);
    assert_eq!(run(&["dump"], &replica).stdout, run(&["dump"], &hosts.log("db1")).stdout);
}

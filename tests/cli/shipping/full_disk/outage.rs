//! The manual's plan for a standby's disk, and its way out if that disk is too small.
//!
//! Each host is a local disk, and `ssh` is taken out of the commands.

use std::collections::VecDeque;
use std::io::BufRead;
use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use ringwal::replication::{Follower, WalShipper};
use ringwal::{Kind, Log, Seq};

use crate::command::{Writer, assert_exit};
use crate::full_disk::fixtures::{Disk, PAGE, Service, commands, with_own_mounts};
use crate::shipping::assert_says;

const KINDS: [Kind; 4] = [Kind::Kv, Kind::Streams, Kind::Machine, Kind::Raw];
const FAILOVER: &str = include_str!("../../../../docs/failover.md");
const KEYS: u8 = 4;
/// The lag of a consumer of the leader, which keeps the leader's size steady.
const LAG_ROUNDS: u8 = 10;
/// The outage is shorter than that lag, so the leader frees segments throughout.
const LAST_ROUND: u8 = LAG_ROUNDS + 9;

struct Hosts {
    kind: Kind,
    db1: Disk,
    db2: Disk,
    leader_bytes_max: u64,
}

impl Hosts {
    /// The standby has a disk of the leader's largest size, and cannot catch up on it.
    fn after_an_outage(root: &Path, kind: Kind) -> Hosts {
        let mut hosts =
            Hosts { kind, db1: Disk::new(root), db2: Disk::new(root), leader_bytes_max: 0 };
        let mut positions = VecDeque::new();
        let service = hosts.open(&hosts.db1);
        let mut audit = service.consumers().open("audit").unwrap();
        for round in 1..=LAST_ROUND {
            (0..3 * KEYS).for_each(|count| service.put(count % KEYS, round).unwrap());
            let unread = std::iter::from_fn(|| audit.next_timeout(Duration::ZERO).unwrap());
            positions.push_back(unread.last().unwrap().position());
            hosts.leader_bytes_max = hosts.leader_bytes_max.max(hosts.db1.used_bytes());
            if round > LAG_ROUNDS {
                audit.commit(positions.pop_front().unwrap()).unwrap();
            }
            service.free().unwrap();
            if round == LAG_ROUNDS {
                hosts.catch_up(&service);
            }
        }
        drop(audit);
        drop(service);
        eprintln!("with {kind}, whose leader took {} bytes", hosts.leader_bytes_max);
        hosts.db2.resize(hosts.leader_bytes_max);
        assert_says(&hosts.follow_once(), 1, "not enough disk space");
        hosts
    }

    fn catch_up(&self, service: &Service) {
        let replica = Log::builder(self.db2.0.join("orders")).replica().unwrap();
        let mut follower = Follower::new(replica, "db2").unwrap();
        support::catch_up(&mut follower, &WalShipper::new(service.consumers())).unwrap();
    }

    fn open(&self, disk: &Disk) -> Service {
        Service::open(self.kind, &disk.0.join("orders"))
    }

    fn command(&self, disk: &Disk, line: &str) -> Command {
        let line = line.replace("-o BatchMode=yes ", "");
        let line = line.replace("ssh db1 ringwal ship /srv", "ringwal ship \"$DB1\"");
        let mut command = disk.shell(&line);
        command.env("DB1", &self.db1.0);
        command
    }

    fn follow_once(&self) -> Output {
        let line = "ringwal follow /srv/orders --name db2 --once -- ringwal ship \"$DB1\"/orders";
        self.command(&self.db2, line).output().unwrap()
    }

    /// Runs a section's commands. A follower in the background is stopped once it has caught up.
    fn run(&self, page: &'static str, heading: &str) {
        let mut disk = None;
        for line in commands(page, heading) {
            if line.starts_with("# db1:") || line.starts_with("# On the leader:") {
                disk = Some(&self.db1);
            } else if line.starts_with("# db2:") || line.starts_with("# On the standby:") {
                disk = Some(&self.db2);
            } else if let Some(line) = line.strip_suffix(" &") {
                let mut follower = Writer::spawn(self.command(disk.unwrap(), line));
                // The command before it has caught up, so any report will do.
                (&mut follower.stdout).lines().next().unwrap().unwrap();
                follower.signal(libc::SIGTERM);
                assert!(follower.end().success());
            } else {
                assert_exit(&self.command(disk.unwrap(), line).output().unwrap(), 0);
            }
        }
    }

    fn promote(&self) -> Service {
        self.run(FAILOVER, "Promote the standby");
        let service = self.open(&self.db2);
        (0..KEYS).for_each(|key| service.assert_has(key, LAST_ROUND));
        service
    }
}

/// Runs the kinds at the same time, because each spends seconds waiting for `ship`.
fn for_each_kind(check: impl Fn(Kind) + Copy + Send) {
    std::thread::scope(|scope| {
        for kind in KINDS {
            let thread = std::thread::Builder::new().name(kind.to_string());
            thread.spawn_scoped(scope, move || check(kind)).unwrap();
        }
    });
}

#[test]
fn twice_the_leaders_size_outlasts_an_outage_and_once_does_not() {
    let Some(root) = with_own_mounts("twice_the_leaders_size_outlasts_an_outage") else { return };
    assert!(PAGE.contains("| replica of any kind | twice its leader's largest size"));
    for_each_kind(|kind| {
        let hosts = Hosts::after_an_outage(&root, kind);
        let removal = hosts.db1.shell("ringwal consumers /srv/orders --remove audit").output();
        assert_exit(&removal.unwrap(), 0);
        assert_says(&hosts.follow_once(), 1, "not enough disk space");

        hosts.db2.resize(2 * hosts.leader_bytes_max);
        assert_says(&hosts.follow_once(), 0, "lag 0");
        hosts.promote();
    });
}

#[test]
fn a_full_standby_is_replaced_on_the_same_disk_and_then_has_every_key() {
    let Some(root) = with_own_mounts("a_full_standby_is_replaced_on_the_same") else { return };
    for_each_kind(|kind| {
        let hosts = Hosts::after_an_outage(&root, kind);
        let service = hosts.open(&hosts.db1);
        let shipper = WalShipper::new(service.consumers());
        let is_confirmed = || shipper.wait_for("db2", Seq::NONE, Duration::ZERO).unwrap();
        let limit = || {
            let consumers = service.consumers().list().unwrap();
            consumers.iter().find(|it| it.name == "db2").unwrap().lag_bytes_max
        };
        let default_limit = limit();
        let raise = "ringwal consumers /srv/orders --set db2 --lag-bytes-max 5GiB";
        assert_exit(&hosts.db1.shell(raise).output().unwrap(), 0);
        assert_ne!(limit(), default_limit);

        hosts.run(PAGE, "## A replica");
        service.put(KEYS, 1).unwrap();
        assert!(!is_confirmed());
        assert_exit(&hosts.db2.shell("ringwal promote /srv/orders").output().unwrap(), 2);

        hosts.run(FAILOVER, "## Replacing a lost standby");
        support::poll_until(is_confirmed);
        assert_eq!(limit(), default_limit);
        hosts.promote().assert_has(KEYS, 1);
    });
}

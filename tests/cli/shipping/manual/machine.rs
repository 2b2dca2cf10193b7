//! Runs the manual's procedures for state machines. The service `orders` runs in this process.

use std::assert_matches;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::time::Duration;

use ringwal::machine::{Durable, StateMachine};
use ringwal::{Error, MachineError};
use serde::{Deserialize, Serialize};

use super::{Hosts, blocks};
use crate::command::{Writer, assert_exit};

/// Only a hang takes this long.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The code of versions 1 and 3.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Old<const VERSION: u32> {
    total: u64,
}

impl<const VERSION: u32> StateMachine for Old<VERSION> {
    type Command = u64;
    type Reply = u64;
    const VERSION: u32 = VERSION;

    fn apply(&mut self, amount: &u64) -> u64 {
        self.total += amount;
        self.total
    }
}

/// Version 2 has another field, and its commands count a hundredfold.
#[derive(Clone, Default, Serialize, Deserialize)]
struct New {
    total: u64,
    #[serde(default)]
    orders: u64,
}

impl StateMachine for New {
    type Command = u64;
    type Reply = u64;
    const VERSION: u32 = 2;

    fn apply(&mut self, amount: &u64) -> u64 {
        self.orders += 1;
        self.total += 100 * amount;
        self.total
    }
}

trait Service {
    fn order(&self, amount: u64) -> u64;
    fn obey(&self, words: &[&str]);
}

impl<S: StateMachine<Command = u64, Reply = u64>> Service for Durable<S> {
    fn order(&self, amount: u64) -> u64 {
        self.execute(&amount).unwrap()
    }

    fn obey(&self, words: &[&str]) {
        match words {
            ["stop"] => self.close().unwrap(),
            ["follower", "none"] => self.set_follower(None).unwrap(),
            ["follower", name] => {
                self.set_follower(Some((name, TIMEOUT))).unwrap();
                self.read(|_| ()).unwrap();
            }
            _ => panic!("no stand-in for {words:?}"),
        }
    }
}

fn start<S: StateMachine<Command = u64, Reply = u64>>(dir: &Path, name: &str) -> Box<dyn Service> {
    Box::new(Durable::<S>::builder(dir).follower(name, TIMEOUT).open().unwrap())
}

struct Site {
    service: Box<dyn Service>,
    follower: Option<Writer>,
    hosts: Hosts,
}

impl Site {
    /// Version 1 leads on `db1`, and `db2` has confirmed a total of 1.
    fn new() -> Site {
        let hosts = Hosts::empty();
        let service = start::<Old<1>>(&hosts.log("db1"), "db2");
        let mut site = Site { service, follower: None, hosts };
        site.run(
            "# db2:\nringwal follow /srv/orders --name db2 -- ssh db1 ringwal ship /srv/orders &",
        );
        assert_eq!(site.service.order(1), 1);
        site
    }

    fn run(&mut self, block: &str) {
        let mut host = "";
        for line in block.lines() {
            let path = |path| self.hosts.path(host, path);
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["#", name, ..] => host = name.strip_suffix(':').unwrap(),
                ["ringwal", .., "&"] => {
                    let command = self.hosts.command(host, line);
                    assert!(self.follower.is_none());
                    // Its first report shows that it is connected.
                    self.follower.insert(Writer::spawn(command)).read_acks(1);
                }
                ["ringwal", ..] => {
                    assert_exit(&self.hosts.command(host, line).output().unwrap(), 0)
                }
                ["kill", "%1;", "wait"] => self.stop_follower(),
                ["mkdir", dir] => std::fs::create_dir(path(dir)).unwrap(),
                ["mv", from, to] => std::fs::rename(path(from), path(to)).unwrap(),
                ["orders", ref words @ ..] => self.service.obey(words),
                [program, "start", "--follower", name] => {
                    let dir = self.hosts.log(host);
                    self.service = match program {
                        "orders-v1" => start::<Old<1>>(&dir, name),
                        "orders-v2" => start::<New>(&dir, name),
                        "orders-v3" => start::<Old<3>>(&dir, name),
                        _ => panic!("no stand-in for {program}"),
                    };
                }
                _ => panic!("no stand-in for {line}"),
            }
        }
    }

    fn stop_follower(&mut self) {
        let follower = self.follower.take().unwrap();
        follower.signal(libc::SIGTERM);
        assert_exit(&follower.child.wait_with_output().unwrap(), 0);
    }

    /// Promotes the standby without fetching anything more, and returns its total.
    fn fail_over<const VERSION: u32>(mut self, host: &str) -> u64 {
        self.stop_follower();
        self.run(&format!("# {host}:\nringwal promote /srv/orders"));
        Durable::<Old<VERSION>>::open(self.hosts.log(host)).unwrap().order(0)
    }

    fn upgraded() -> Site {
        let mut site = Site::new();
        site.upgrade("/backup/orders-v1");
        assert_eq!(site.service.order(2), 201);
        site
    }

    fn upgrade(&mut self, backup: &str) {
        let [stop, start] = blocks("### A rolling upgrade");
        let [switch] = blocks("## Switching over");
        self.run(&[stop, switch, start].concat().replace("/backup/orders-v1", backup));
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if let Some(follower) = &mut self.follower {
            let _ended = follower.child.kill().and_then(|()| follower.child.wait());
        }
    }
}

#[test]
fn a_service_runs_without_its_standby_and_can_fail_over_once_it_is_named_again() {
    let [alone, together] = blocks("### Running without a standby");
    let mut site = Site::new();
    site.stop_follower();
    site.run(alone);
    assert_eq!(site.service.order(2), 3);
    site.run(together);
    assert_eq!(site.fail_over::<1>("db2"), 3);
}

#[test]
fn the_old_code_with_a_higher_version_keeps_the_commands_since_an_upgrade() {
    let [keep, _] = blocks("### Going back");
    let mut site = Site::upgraded();
    site.run(keep);
    assert_eq!(site.service.order(3), 204);
    assert_eq!(site.fail_over::<3>("db1"), 204);
}

#[test]
fn the_backup_undoes_an_upgrade_on_both_machines() {
    let [_, discard] = blocks("### Going back");
    let mut site = Site::upgraded();
    site.run(discard);
    let old = crate::replace::old_dir(&site.hosts.log("db2"));
    assert_exit(&crate::command::run(&["promote"], &old), 0);
    let refused = Durable::<Old<1>>::open(old);
    assert_matches!(refused, Err(Error::Machine(MachineError::Version { .. })));
    assert_eq!(site.service.order(3), 4);
    assert_eq!(site.fail_over::<1>("db2"), 4);
}

#[test]
fn a_repeated_upgrade_fails_before_it_stops_the_service_and_succeeds_with_another_backup() {
    let [_, discard] = blocks("### Going back");
    let mut site = Site::upgraded();
    site.run(discard);
    let repeated = catch_unwind(AssertUnwindSafe(|| site.upgrade("/backup/orders-v1")));
    assert!(repeated.is_err());
    assert_eq!(site.service.order(3), 4);
    site.upgrade("/backup/orders-v1-again");
    assert_eq!(site.service.order(2), 204);
}

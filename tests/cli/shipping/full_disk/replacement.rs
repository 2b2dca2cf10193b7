//! "Replacing a full replica": its steps either give a new replica, or stop and keep the old one.

use std::assert_matches;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ringwal::replication::WalShipper;
use ringwal::{BackendKind, Error, Kind, Log, MachineError, Seq};

use super::hosts::{FAILOVER, Hosts, for_each_kind};
use crate::command::{assert_exit, stderr};
use crate::full_disk::fixtures::{Disk, PAGE, Service, commands, with_own_mounts};
use crate::operator::stdout;
use crate::shipping::assert_says;

const KINDS: [Kind; 5] = [Kind::Raw, Kind::Events, Kind::Kv, Kind::Streams, Kind::Machine];
const STANDBY_BYTES: u64 = 6 << 20;
/// These take more than the standby's disk.
const BACKLOG_PUTS: u8 = 128;

/// The backup lacks this key, and the old replica has it.
const CONFIRMED_KEY: u8 = 1;
const BACKLOG_KEY: u8 = 2;
/// This key is written while there is no replica.
const LATE_KEY: u8 = 3;

// The text before each block of commands.
const CHECK: &str = "**1. Check that the leader continues the replica.**";
const HISTORIES: &str = "**If the second command says `the replica needs record`**";
const SHRINK: &str = "**2. Shrink the leader.**";
const MEASURE: &str = "must be at most [half]";
const FOLLOW: &str = "**4. Follow again.**";

/// Text that the page tells its reader to look for.
#[track_caller]
fn quoted(text: &str) -> &str {
    assert!(PAGE.contains(&format!("`{text}`")), "the page does not quote {text}");
    text
}

fn shows_a_replica(stat: &str) -> bool {
    stat.contains(quoted("a replica of")) || stat.contains(quoted("an incomplete replica of"))
}

/// The epoch and the last record of each line of `ringwal history` that ends with a range.
fn ranges(history: &str) -> impl Iterator<Item = (&str, u64)> {
    history.lines().filter_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, _, epoch, .., "wrote", _, "to", end] => Some((epoch, end.parse().unwrap())),
        _ => None,
    })
}

/// A running leader, and a standby whose disk the backlog of the last shard has filled.
struct Pair {
    hosts: Hosts,
    shards: u16,
    /// One for each shard.
    services: Vec<Service>,
}

impl Pair {
    fn new(root: &Path, kind: Kind, shards: u16) -> Pair {
        let hosts = Hosts::new(root, kind);
        let mut services = Vec::new();
        for shard in 0..shards {
            let service = hosts.open(&hosts.db1, shard);
            // It holds the backlog too. Otherwise a background compaction could free enough of it
            // for the replica to catch up.
            drop(service.consumers().open("audit").unwrap());
            service.put(0, 1).unwrap();
            let backup = format!("ringwal backup /srv/orders /srv/backup-{shard}");
            assert_exit(&hosts.run_line(&hosts.db1, &backup, shard), 0);
            service.put(CONFIRMED_KEY, 1).unwrap();
            hosts.catch_up(&service, shard);
            services.push(service);
        }
        for version in 1..=BACKLOG_PUTS {
            services.last().unwrap().put(BACKLOG_KEY, version).unwrap();
        }
        hosts.db2.resize(STANDBY_BYTES);
        assert_says(&hosts.follow_once(shards - 1), 1, "not enough disk space");
        Pair { hosts, shards, services }
    }

    /// The directory with the segments of the log `name`.
    fn dir(&self, disk: &Disk, name: &str) -> PathBuf {
        let dir = disk.0.join(name);
        if self.hosts.kind == Kind::Events { dir.join("wal") } else { dir }
    }

    /// Takes one shard of the leader back to its backup.
    fn restore(&mut self, shard: u16) {
        drop(self.services.remove(shard.into()));
        let db1 = &self.hosts.db1;
        let leader = self.dir(db1, "orders");
        for name in support::files(&leader) {
            if self.shards == 1 || name.contains(&format!("s{shard:05}")) {
                fs::remove_file(leader.join(name)).unwrap();
            }
        }
        let backup = self.dir(db1, &format!("backup-{shard}"));
        for name in support::files(&backup) {
            fs::copy(backup.join(&name), leader.join(&name)).unwrap();
        }
        assert_exit(&self.hosts.run_line(db1, "ringwal verify /srv/orders", shard), 0);
        let service = self.hosts.open(db1, shard);
        // The backup has kept this consumer, which would stop the leader from freeing records.
        service.consumers().remove("audit").unwrap();
        self.services.insert(shard.into(), service);
    }

    /// Step 1. The error has the message that stops the reader.
    fn check(&self, shard: u16) -> Result<(), String> {
        let [opened, compared, verified] = self.hosts.run(PAGE, CHECK, shard);
        if !stderr(&opened).contains(quoted("the connection ended")) {
            return Err(format!("first command: {}", stderr(&opened)));
        }
        let lacks_space = stderr(&compared).contains(quoted("see \"Full disks\""));
        if stderr(&compared).contains(quoted("the replica needs record")) {
            self.compare_histories(shard)?;
        } else if !lacks_space && !compared.status.success() {
            return Err(format!("second command: {}", stderr(&compared)));
        }
        if !verified.status.success() {
            return Err(format!("third command: {}", stdout(&verified)));
        }
        Ok(())
    }

    fn compare_histories(&self, shard: u16) -> Result<(), String> {
        let [stat, replica, leader] = self.hosts.run(PAGE, HISTORIES, shard).map(|it| stdout(&it));
        assert!(shows_a_replica(&stat), "{stat}");
        let (epoch, end) = ranges(&replica).last().unwrap();
        match ranges(&leader).find(|(other, _)| *other == epoch) {
            Some((_, leader_end)) if leader_end >= end => Ok(()),
            Some(_) => Err(format!("histories: the leader's epoch ends earlier: {leader}")),
            None => Err(format!("histories: the leader lacks the epoch: {leader}")),
        }
    }

    #[track_caller]
    fn assert_stops(&self, shard: u16, command: &str, text: &str) {
        let said = self.check(shard).unwrap_err();
        assert!(said.starts_with(command) && said.contains(text), "{said}");
    }

    /// Step 1, and the first command of step 2.
    fn check_and_remove_the_follower(&self) {
        (0..self.shards).for_each(|shard| self.check(shard).unwrap());
        self.remove_the_follower();
    }

    fn remove_the_follower(&self) {
        for shard in 0..self.shards {
            let [removed] = self.hosts.run(PAGE, SHRINK, shard);
            if !stderr(&removed).contains(quoted("there is no consumer")) {
                assert_exit(&removed, 0);
            }
        }
    }

    fn let_consumers_catch_up(&self) {
        for service in &self.services {
            let mut audit = service.consumers().open("audit").unwrap();
            let unread = std::iter::from_fn(|| audit.next_timeout(Duration::ZERO).unwrap());
            let last = unread.last().unwrap();
            audit.commit(last.position()).unwrap();
        }
    }

    /// The rest of step 2. Returns whether the leader fits.
    fn shrink(&self) -> bool {
        self.services.iter().for_each(|service| service.free().unwrap());
        let mut bytes = 0;
        for shard in 0..self.shards {
            let [stat] = self.hosts.run(PAGE, MEASURE, shard);
            assert_exit(&stat, 0);
            // A log without records has no such line.
            if let Some((before, _)) = stdout(&stat).split_once(quoted("in files")) {
                let size = before.rsplit_once("bytes:").unwrap().1;
                bytes += parse_size::parse_size(size.trim()).unwrap();
            }
        }
        bytes <= STANDBY_BYTES / 2
    }

    /// Step 3, on either host. Returns whether its check lets the reader delete the log.
    fn delete(&self, disk: &Disk) -> bool {
        let stat = self.hosts.run_line(disk, "ringwal stat /srv/orders", 0);
        if !shows_a_replica(&stdout(&stat)) {
            return false;
        }
        assert_exit(&disk.shell("rm -r /srv/orders/*").output().unwrap(), 0);
        true
    }

    /// Step 4.
    fn follow_again(&self) {
        for shard in 0..self.shards {
            let [copied, following] = self.hosts.run(PAGE, FOLLOW, shard);
            assert_exit(&copied, 0);
            assert_exit(&following, 0);
        }
    }

    /// Steps 3 and 4, with another disk for the old replica. Checks both replicas.
    fn assert_replaced_and_kept(mut self, root: &Path) {
        let other = Disk::new(root);
        support::copy_tree(&self.hosts.db2.0.join("orders"), &other.0.join("orders"));
        assert!(self.delete(&self.hosts.db2));
        self.services[0].put(LATE_KEY, 1).unwrap();
        self.follow_again();
        self.hosts.promote(0).assert_has(LATE_KEY, 1);
        self.hosts.db2 = other;
        self.assert_old_replica_takes_over();
    }

    fn assert_old_replica_takes_over(&self) {
        self.hosts.db2.resize(4 * STANDBY_BYTES);
        for shard in 0..self.shards {
            self.hosts.promote_with_loss(shard).assert_has(CONFIRMED_KEY, 1);
        }
    }
}

fn assert_replaced(pair: &Pair) {
    let Pair { hosts, services, .. } = pair;
    let shipper = WalShipper::new(services[0].consumers());
    let is_confirmed = || shipper.wait_for("db2", Seq::NONE, Duration::ZERO).unwrap();
    let limit = || {
        let consumers = services[0].consumers().list().unwrap();
        consumers.iter().find(|it| it.name == "db2").unwrap().lag_bytes_max
    };
    let default_limit = limit();
    let raise = "ringwal consumers /srv/orders --set db2 --lag-bytes-max 5GiB";
    assert_exit(&hosts.run_line(&hosts.db1, raise, 0), 0);
    assert_ne!(limit(), default_limit);

    pair.check_and_remove_the_follower();
    pair.let_consumers_catch_up();
    support::poll_until(|| pair.shrink());
    assert!(pair.delete(&hosts.db2));
    services.iter().for_each(|service| service.put(LATE_KEY, 1).unwrap());
    assert!(!is_confirmed());
    assert_exit(&hosts.run_line(&hosts.db2, "ringwal promote /srv/orders", 0), 2);

    pair.follow_again();
    support::poll_until(is_confirmed);
    assert_eq!(limit(), default_limit);
    let promoted = Vec::from_iter((0..pair.shards).map(|shard| hosts.promote(shard)));
    promoted.iter().for_each(|service| service.assert_has(LATE_KEY, 1));
    // The other kinds have freed the records that their checkpoint covers.
    if [Kind::Kv, Kind::Streams, Kind::Machine].contains(&hosts.kind) {
        promoted.iter().for_each(|service| service.assert_has(CONFIRMED_KEY, 1));
        promoted.last().unwrap().assert_has(BACKLOG_KEY, BACKLOG_PUTS);
    }
}

#[test]
fn a_full_standby_is_replaced_on_a_disk_that_is_smaller_than_the_backlog() {
    let Some(root) = with_own_mounts("a_full_standby_is_replaced_on_a_disk") else { return };
    for shards in [1, 2] {
        for_each_kind(&KINDS, |kind| assert_replaced(&Pair::new(&root, kind, shards)));
    }
}

#[test]
fn a_restored_leader_stops_the_replacement() {
    let Some(root) = with_own_mounts("a_restored_leader_stops_the_replacement") else { return };
    for_each_kind(&KINDS, |kind| {
        let mut pair = Pair::new(&root, kind, 1);
        pair.restore(0);
        pair.assert_stops(0, "second", "has diverged");
        // The backup was taken during the replica's last epoch, so the leader lists that.
        assert!(pair.compare_histories(0).unwrap_err().contains("ends earlier"));
        // The leader passes the replica's last number, and then frees the records that differ.
        (0..BACKLOG_PUTS).for_each(|_| pair.services[0].put(LATE_KEY, 1).unwrap());
        pair.assert_stops(0, "second", "has diverged");
        pair.services[0].free().unwrap();
        pair.assert_stops(0, "second", "has diverged");
        assert!(pair.compare_histories(0).unwrap_err().contains("ends earlier"));
        pair.assert_old_replica_takes_over();
    });
}

#[test]
fn a_replica_that_has_diverged_is_replaced_if_another_disk_keeps_it() {
    let Some(root) = with_own_mounts("a_replica_that_has_diverged_is_replaced") else { return };
    for_each_kind(&KINDS, |kind| {
        let mut pair = Pair::new(&root, kind, 1);
        pair.restore(0);
        pair.assert_stops(0, "second", quoted("the replica has diverged"));
        pair.remove_the_follower();
        assert!(pair.shrink());
        pair.assert_replaced_and_kept(&root);
    });
}

#[test]
fn one_diverged_shard_among_healthy_ones_stops_the_replacement() {
    let Some(root) = with_own_mounts("one_diverged_shard_among_healthy_ones") else { return };
    for_each_kind(&KINDS, |kind| {
        let mut pair = Pair::new(&root, kind, 3);
        pair.restore(1);
        pair.check(0).unwrap();
        pair.assert_stops(1, "second", "has diverged");
        pair.check(2).unwrap();
        pair.assert_old_replica_takes_over();
    });
}

#[test]
fn a_replica_that_lacks_space_to_open_does_not_hide_a_restored_leader() {
    let Some(root) = with_own_mounts("a_replica_that_lacks_space_to_open") else { return };
    let mut pair = Pair::new(&root, Kind::Raw, 1);
    pair.restore(0);
    // To cut a torn tail, the open must copy a segment that has another hard link.
    let db2 = &pair.hosts.db2;
    db2.resize(2 * STANDBY_BYTES);
    let last = support::segments(&pair.dir(db2, "orders")).pop().unwrap();
    fs::File::options().append(true).open(&last).unwrap().write_all(&[7; 5000]).unwrap();
    fs::hard_link(last, db2.0.join("link")).unwrap();
    db2.resize(db2.used_bytes());

    assert_says(&pair.hosts.follow_once(0), 1, "see \"Full disks\"");
    pair.assert_stops(0, "first", "not enough disk space");
    pair.assert_old_replica_takes_over();
}

#[test]
fn a_full_or_damaged_leader_stops_the_replacement() {
    let Some(root) = with_own_mounts("a_full_or_damaged_leader_stops") else { return };
    let mut pair = Pair::new(&root, Kind::Raw, 1);
    pair.services.clear();
    let db1 = &pair.hosts.db1;
    // The replica has this segment, so `ship` does not read it.
    let segment = &support::segments(&pair.dir(db1, "orders"))[0];
    let mut bytes = fs::read(segment).unwrap();
    bytes[1000] ^= 1;
    fs::write(segment, bytes).unwrap();
    pair.assert_stops(0, "third", "damaged");

    // The leader then has no space for the follower's cursor.
    assert_exit(&pair.hosts.run_line(db1, "ringwal consumers /srv/orders --remove db2", 0), 0);
    db1.resize(db1.used_bytes());
    pair.assert_stops(0, "second", "not enough disk space");
    db1.resize(2 * db1.used_bytes());
    pair.assert_stops(0, "third", "damaged");
    pair.assert_old_replica_takes_over();
}

#[test]
fn the_old_replica_can_be_promoted_whether_or_not_the_leader_shrinks() {
    let Some(root) = with_own_mounts("the_old_replica_can_be_promoted_whether") else { return };
    for_each_kind(&KINDS, |kind| {
        let pair = Pair::new(&root, kind, 1);
        pair.check_and_remove_the_follower();
        assert!(!pair.shrink());
        pair.let_consumers_catch_up();
        support::poll_until(|| pair.shrink());
        assert_says(&pair.hosts.follow_once(0), 1, "the replica needs record");
        pair.assert_old_replica_takes_over();
    });
}

#[test]
fn a_leader_that_does_not_shrink_gets_its_new_replica_with_more_space() {
    let Some(root) = with_own_mounts("a_leader_that_does_not_shrink_gets") else { return };
    for_each_kind(&KINDS, |kind| {
        let pair = Pair::new(&root, kind, 1);
        pair.check_and_remove_the_follower();
        assert!(!pair.shrink());
        pair.hosts.db2.resize(2 * pair.hosts.db1.used_bytes());
        assert!(pair.delete(&pair.hosts.db2));
        pair.services[0].put(LATE_KEY, 1).unwrap();
        pair.follow_again();
        pair.hosts.promote(0).assert_has(LATE_KEY, 1);
    });
}

#[test]
fn a_state_machine_runs_without_its_follower_until_that_is_replaced() {
    let Some(root) = with_own_mounts("a_state_machine_runs_without_its_follower") else { return };
    let pair = Pair::new(&root, Kind::Machine, 1);
    let service = &pair.services[0];
    let Service::Machine(machine) = service else { unreachable!() };
    machine.set_follower(Some(("db2", Duration::ZERO))).unwrap();
    let refused = service.put(LATE_KEY, 1);
    assert!(matches!(refused, Err(Error::Machine(MachineError::Unconfirmed { .. }))));
    machine.snapshot().unwrap();

    pair.check_and_remove_the_follower();
    pair.let_consumers_catch_up();
    assert!(!pair.shrink(), "the follower has not confirmed the snapshot");
    machine.set_follower(None).unwrap();
    support::poll_until(|| pair.shrink());
    assert!(pair.delete(&pair.hosts.db2));
    service.put(LATE_KEY, 2).unwrap();
    pair.follow_again();
    assert!(FAILOVER.contains(&format!("\n{}\n```", quoted("orders follower db2"))));
    machine.set_follower(Some(("db2", Duration::from_secs(120)))).unwrap();
    service.assert_has(LATE_KEY, 2);

    let promoted = pair.hosts.promote(0);
    promoted.assert_has(CONFIRMED_KEY, 1);
    promoted.assert_has(LATE_KEY, 2);
}

#[test]
fn the_replacement_deletes_nothing_on_the_wrong_machine() {
    let Some(root) = with_own_mounts("the_replacement_deletes_nothing") else { return };
    let mut pair = Pair::new(&root, Kind::Raw, 1);
    // Otherwise the service's lock would protect the leader.
    pair.services.clear();
    let hosts = &pair.hosts;
    let mut wrong = None;
    for line in
        [CHECK, HISTORIES, SHRINK, MEASURE, FOLLOW].into_iter().flat_map(|it| commands(PAGE, it))
    {
        if line.starts_with("# db1:") {
            wrong = Some(&hosts.db2);
        } else if line.starts_with("# db2:") {
            wrong = Some(&hosts.db1);
        } else {
            let only_reads = [" verify ", " history ", " stat "].iter().any(|it| line.contains(it));
            let output = hosts.run_line(wrong.unwrap(), line, 0);
            assert_eq!(output.status.success(), only_reads, "{line}: {}", stderr(&output));
        }
    }
    let first = hosts.run_line(&hosts.db1, commands(PAGE, CHECK).nth(1).unwrap(), 0);
    assert_says(&first, 2, quoted("is not a replica"));
    assert!(!pair.delete(&hosts.db1));
    let leader = hosts.open(&hosts.db1, 0);
    leader.assert_has(CONFIRMED_KEY, 1);
    leader.assert_has(BACKLOG_KEY, BACKLOG_PUTS);
    pair.assert_old_replica_takes_over();
}

#[test]
fn a_full_standby_that_has_exceeded_its_limits_is_replaced() {
    let Some(root) = with_own_mounts("a_full_standby_that_has_exceeded_its") else { return };
    for_each_kind(&KINDS, |kind| {
        let mut pair = Pair::new(&root, kind, 2);
        let reopen = |pair: &mut Pair| {
            pair.services.pop();
            pair.services.push(pair.hosts.open(&pair.hosts.db1, 1));
        };
        // The replica learns of an epoch without records, which the leader's next open replaces.
        reopen(&mut pair);
        assert_says(&pair.hosts.follow_once(1), 1, "not enough disk space");
        reopen(&mut pair);
        let limit = "ringwal consumers /srv/orders --set db2 --lag-bytes-max 1MiB";
        assert_exit(&pair.hosts.run_line(&pair.hosts.db1, limit, 1), 0);
        pair.let_consumers_catch_up();
        support::poll_until(|| pair.shrink());
        assert_says(&pair.hosts.follow_once(1), 1, "the replica needs record");

        pair.check_and_remove_the_follower();
        // Step 3 leads back to step 1 if the leader has failed. Step 2 then finds no consumer.
        reopen(&mut pair);
        pair.check(1).unwrap();
        assert_says(&pair.hosts.run::<1>(PAGE, SHRINK, 1)[0], 2, "there is no consumer");
        assert!(pair.delete(&pair.hosts.db2));
        pair.services[1].put(LATE_KEY, 1).unwrap();
        pair.follow_again();
        pair.hosts.promote(1).assert_has(LATE_KEY, 1);
    });
}

#[test]
fn a_restored_leader_that_has_forgotten_the_replicas_epoch_does_not_pass() {
    let Some(root) = with_own_mounts("a_restored_leader_that_has_forgotten") else { return };
    let mut pair = Pair::new(&root, Kind::Raw, 1);
    pair.restore(0);
    pair.services.clear();
    let leader = Log::builder(pair.dir(&pair.hosts.db1, "orders")).backend(BackendKind::Std);
    for _ in 0..300 {
        leader.clone().open().unwrap().append([LATE_KEY]).unwrap();
    }
    pair.services.push(pair.hosts.open(&pair.hosts.db1, 0));
    assert!(pair.shrink());
    let refused = pair.hosts.follow_once(0);
    assert_says(&refused, 1, "the replica needs record");
    assert_says(&refused, 1, "keep this replica elsewhere");
    pair.assert_stops(0, "histories", "lacks the epoch");
    // On the leader, the block lists one history twice, but its first command shows that.
    let guard = commands(PAGE, HISTORIES).nth(1).unwrap();
    let on_leader = pair.hosts.run_line(&pair.hosts.db1, guard, 0);
    assert_says(&on_leader, 0, "a raw log");
    assert!(!shows_a_replica(&stdout(&on_leader)));

    pair.assert_replaced_and_kept(&root);
}

#[test]
fn a_replica_that_has_filled_its_disk_before_it_was_complete_is_replaced() {
    let Some(root) = with_own_mounts("a_replica_that_has_filled_its_disk_before") else { return };
    let pair = Pair::new(&root, Kind::Raw, 1);
    let Service::Raw(log) = &pair.services[0] else { unreachable!() };
    pair.check_and_remove_the_follower();
    pair.let_consumers_catch_up();
    log.checkpoint(log.durable_seq(), "").unwrap();
    log.truncate_before(Seq::new(10)).unwrap();
    assert!(pair.delete(&pair.hosts.db2));
    assert_says(&pair.hosts.follow_once(0), 1, "not enough disk space");
    let stat = pair.hosts.run_line(&pair.hosts.db2, "ringwal stat /srv/orders", 0);
    assert_says(&stat, 0, "an incomplete replica of");

    pair.check_and_remove_the_follower();
    assert!(pair.shrink());
    assert!(pair.delete(&pair.hosts.db2));
    pair.services[0].put(LATE_KEY, 1).unwrap();
    pair.follow_again();
    pair.hosts.promote(0).assert_has(LATE_KEY, 1);
}

#[test]
fn a_replica_that_is_promoted_on_a_full_disk_takes_writes_once_there_is_space() {
    let Some(root) = with_own_mounts("a_replica_that_is_promoted_on_a_full") else { return };
    for_each_kind(&[Kind::Kv, Kind::Streams, Kind::Machine], |kind| {
        let pair = Pair::new(&root, kind, 1);
        let db2 = &pair.hosts.db2;
        db2.resize(db2.used_bytes());
        let service = pair.hosts.promote_with_loss(0);
        service.assert_has(CONFIRMED_KEY, 1);
        let refused = service.put(LATE_KEY, 1).unwrap_err();
        assert_matches!(refused, Error::NoSpace { .. });
        db2.resize(4 * STANDBY_BYTES);
        support::poll_until(|| service.put(LATE_KEY, 2).is_ok());
        service.assert_has(LATE_KEY, 2);
    });
}

//! The same commands on a leader and on its replicas, through switchovers and failovers.

use std::fs;
use std::ops::RangeInclusive;
use std::path::Path;

use ringwal::kv::{DataWal, WriteBatch};
use ringwal::replication::{Follower, WalShipper};
use ringwal::{Builder, ConsumerOptions, Log, Seq, TailFrom};
use support::wire::Wire;

use crate::fixture::{Fixture, Running, records};

impl Fixture {
    pub fn log(&self, name: &str) -> Builder {
        Log::builder(self.path(name))
    }

    pub fn follow(&self, leader: &str, replica: &str) {
        self.follow_into(leader, &self.path(replica), replica);
    }

    pub fn follow_into(&self, leader: &str, dir: &Path, name: &str) {
        let mut session = WalShipper::new(self.log(leader).consumers()).stepped_session();
        let mut follower = Follower::new(Log::builder(dir).replica().unwrap(), name).unwrap();
        follower.catch_up(Wire::perfect(|request| session.reply(request))).unwrap();
    }

    pub fn promote(&self, name: &str) {
        self.log(name).replica().unwrap().promote(u64::MAX).unwrap();
    }

    fn switch_over(&self, old: &str, new: &str) {
        self.follow(old, new);
        self.promote(new);
        drop(self.log(old).demote().unwrap());
        self.follow(new, old);
    }

    pub fn archiver(&self, name: &str) -> Running {
        let line = format!("run {name} URL --interval 0 --json");
        let mut archiver = Running::start(&mut self.command(&line));
        archiver.wait_for("started");
        archiver
    }

    /// Appends to the log `name`, and waits until the archive has that. No archiver may stop.
    fn assert_archives(&self, name: &str, numbers: RangeInclusive<u64>, all: &mut [Running]) {
        self.append(name, numbers.clone());
        support::poll_until(|| {
            assert!(all.iter_mut().all(|it| it.child.try_wait().unwrap().is_none()));
            self.json("status URL")["archived_seq"] == *numbers.end()
        });
    }

    fn has_consumer(&self, name: &str) -> bool {
        self.log(name).consumers().list().unwrap().iter().any(|it| it.name == "archive")
    }
}

#[test]
fn the_archiver_of_a_demoted_log_or_a_cascade_leaves_the_leaders_running() {
    let it = Fixture::archived();
    it.switch_over("log", "db2");
    let mut leader = [it.archiver("db2")];
    it.assert_archives("db2", 11..=12, &mut leader);
    it.follow("db2", "log");
    it.follow("log", "db3");
    // A consumer that was only provisioned gives a replica no claim.
    let options = ConsumerOptions::new().start(TailFrom::First);
    drop(it.log("db3").consumers().open_with("archive", options).unwrap());
    let entries = it.entries();
    for replica in ["log", "db3"] {
        assert!(it.exits(0, &format!("run {replica} URL --once")).1.contains("is a replica"));
        assert!(!it.has_consumer(replica) && it.entries() == entries);
    }
    it.assert_archives("db2", 13..=14, &mut leader);
    // A replica that is behind the archive has not diverged from it.
    it.json("run log URL --once");
    it.json("status URL --log log");
}

#[test]
fn a_replica_that_is_ahead_of_the_archive_or_of_another_log_reports_no_success() {
    let it = Fixture::archived();
    it.append("log", 11..=12);
    it.follow("log", "db2");
    assert!(it.exits(1, "run db2 URL --once").1.contains("records after 10"));
    assert!(it.exits(1, "status URL --log db2 --max-lag 0").0.contains("has waited"));
    it.append("other", 1..=1);
    it.follow("other", "db3");
    it.refuses(2, "run db3 URL", "another log");
}

/// Checks that both commands report the replica `name`, and that its archiver waits all the same.
#[track_caller]
fn assert_has_diverged(it: &Fixture, name: &str, after: &str) {
    let report = format!("diverged from the archive, which has other records after {after};");
    let said = it.exits(1, &format!("run {name} URL --once")).1;
    assert!(said.contains(&report), "{said}");
    let shown = it.exits(1, &format!("status URL --log {name}")).0;
    assert!(shown.contains(&report), "{shown}");

    let mut waiting = Running::start(&mut it.command(&format!("run {name} URL --json")));
    waiting.wait_for("waiting to archive");
}

#[test]
fn a_demoted_leader_whose_records_the_archive_has_replaced_is_reported_until_it_is_rewound() {
    // It is shorter than the archive, as long, or longer.
    for (last, keeps_history) in [11, 13, 15].into_iter().flat_map(|it| [(it, true), (it, false)]) {
        let it = Fixture::archived();
        it.follow("log", "db2");
        it.append("log", 11..=last);
        it.promote("db2");
        it.append("db2", 21..=23);
        it.json("run db2 URL --once");
        drop(it.log("log").demote().unwrap());
        if !keeps_history {
            fs::remove_file(it.path("log/history")).unwrap();
        }
        assert_has_diverged(
            &it,
            "log",
            if keeps_history { "record 10" } else { "an unknown point" },
        );

        it.log("log").replica().unwrap().rewind(Seq::new(10)).unwrap();
        it.json("run log URL --once");
        it.json("status URL --log log");
    }
}

#[test]
fn a_cut_of_the_old_leader_after_a_failover_is_a_divergence() {
    let it = Fixture::archived();
    it.follow("log", "db2");
    it.promote("db2");
    it.json("run db2 URL --once");
    it.log("log").open().unwrap().truncate_after(Seq::new(7)).unwrap();
    it.append("log", 28..=29);
    drop(it.log("log").demote().unwrap());
    assert_has_diverged(&it, "log", "record 7");
}

#[test]
fn a_restored_log_that_is_demoted_has_diverged_once_it_has_records_of_its_own() {
    let it = Fixture::archived();
    for name in ["unused", "used"] {
        it.json(&format!("restore URL {name} --to-seq 5"));
    }
    it.append("used", 26..=27);
    for name in ["unused", "used"] {
        drop(it.log(name).demote().unwrap());
    }
    it.json("run unused URL --once");
    it.json("status URL --log unused");
    assert_has_diverged(&it, "used", "record 5");
}

#[test]
fn a_cut_that_only_the_replica_or_only_the_archive_has_repeated_is_no_divergence() {
    for archive_is_first in [false, true] {
        let it = Fixture::archived();
        it.follow("log", "db2");
        it.log("log").open().unwrap().truncate_after(Seq::new(7)).unwrap();
        it.append("log", 28..=30);
        if archive_is_first {
            it.json("run log URL --once");
        } else {
            it.follow("log", "db2");
        }
        it.json("run db2 URL --once");
        it.json("status URL --log db2");
    }
}

#[test]
fn two_archivers_that_keep_running_follow_every_switchover() {
    let it = Fixture::archived();
    it.follow("log", "db2");
    let mut both = ["log", "db2"].map(|name| it.archiver(name));
    for (old, new, seq) in [("log", "db2", 11), ("db2", "log", 12)] {
        // Demoted first, so that the old archiver is never refused as that of a leader.
        drop(it.log(old).demote().unwrap());
        it.follow(old, new);
        let archiver = &mut both[usize::from(new == "db2")];
        archiver.wait_for("uploads begin when it is promoted");
        it.promote(new);
        archiver.wait_for("uploads have begun");
        it.assert_archives(new, seq..=seq, &mut both);
        it.follow(new, old);
        support::poll_until(|| !it.has_consumer(old));
    }
    it.json("restore URL restored");
    assert_eq!(it.contents("restored"), records(1..=12));
}

#[test]
fn a_replica_keeps_an_archive_of_its_own_until_a_leader_takes_it() {
    let it = Fixture::local();
    for seq in [1, 2] {
        it.append("log", seq..=seq);
        it.follow("log", "db2");
        assert_eq!(it.json("run db2 URL --once")["archived_seq"], seq);
    }
    it.follow("db2", "db3");
    assert_eq!(it.json("run db3 URL --once")["entries"], 0);
    it.json("run log URL --once");
    it.append("log", 3..=3);
    it.follow("log", "db2");
    it.exits(1, "run db2 URL --once");
    assert_eq!(it.json("run db2 URL --once --take-over")["archived_seq"], 3);
    it.json("fence URL");
    assert!(it.exits(1, "run db2 URL --once").1.contains("fenced") && it.has_consumer("db2"));
}

#[test]
fn the_archive_follows_switchovers_after_a_restore_or_a_backup_of_either_machine() {
    for origin in ["restored leader", "restored standby", "backup"] {
        let it = Fixture::archived();
        match origin {
            "restored leader" => {
                it.follow("log", "db2");
                fs::remove_dir_all(it.path("log")).unwrap();
                it.json("restore URL log");
                it.json("run log URL --once --take-over");
            }
            "restored standby" => drop(it.json("restore URL db2")),
            _ => drop(it.log("log").backup_to(it.path("db2")).unwrap()),
        }
        drop(it.log("db2").demote().unwrap());
        for (old, new, seq) in [("log", "db2", 11), ("db2", "log", 12)] {
            it.switch_over(old, new);
            it.append(new, seq..=seq);
            let (status, _) = it.exits(1, &format!("status URL --log {new}"));
            assert_eq!(status.matches("problem:").count(), 1, "{origin}: {status}");
            assert_eq!(it.json(&format!("run {new} URL --once"))["archived_seq"], seq, "{origin}");
        }
    }
}

#[test]
fn an_original_does_not_take_the_archive_back_from_its_restore_or_its_backup() {
    let it = Fixture::archived();
    it.log("log").backup_to(it.path("backup")).unwrap();
    it.json("run backup URL --once --take-over");
    it.refuses(1, "run log URL --once", "taken over");
    it.json("restore URL restored");
    it.refuses(2, "run restored URL --once", "--take-over");
    it.json("run restored URL --once --take-over");
    it.refuses(2, "run backup URL --once", "another log");
}

#[test]
fn a_restore_has_the_checkpoint_of_a_new_leader_that_retains_more_than_the_archive() {
    let it = Fixture::archived();
    it.append("log", 11..=12);
    it.follow("log", "db2");
    it.log("log").open().unwrap().checkpoint_and_truncate(Seq::new(10), "old").unwrap();
    it.json("run log URL --once");
    it.promote("db2");
    // The first checkpoint needs records that the archive has given up.
    for (seq, expected) in [(4, "old"), (11, "new")] {
        it.log("db2").open().unwrap().checkpoint(Seq::new(seq), "new").unwrap();
        it.json("run db2 URL --once");
        assert_eq!(it.json(&format!("restore URL {expected}"))["first_seq"], 11);
        let checkpoint = it.log(expected).open().unwrap().last_checkpoint().unwrap();
        assert_eq!(checkpoint.payload, expected.as_bytes());
    }
}

#[test]
fn a_restore_to_a_record_inside_a_write_batch_ends_before_it_and_says_so() {
    let it = Fixture::local();
    let (store, mut transfer) = (DataWal::open(it.path("log")).unwrap(), WriteBatch::new());
    store.put("alice", "100").unwrap();
    transfer.put("alice", "0").unwrap();
    transfer.put("bob", "100").unwrap();
    store.write(&transfer).unwrap();
    store.close().unwrap();
    it.json("run log URL --once");
    assert!(it.exits(0, "restore URL new --to-seq 2").1.contains("ends at record 1"));
    let items = DataWal::open(it.path("new")).unwrap().items().unwrap();
    assert_eq!(items, [(b"alice".to_vec(), b"100".to_vec())]);
}

/// Runs the archive's command under "Failing over", with a directory in place of the bucket.
#[cfg(unix)]
fn fetch_as_in_the_manual(it: &Fixture) -> String {
    let manual = include_str!("../../../../docs/failover.md");
    let section = manual.split_once("## Failing over").unwrap().1.split("\n##").next().unwrap();
    let lines: Vec<_> =
        section.lines().filter_map(|it| it.strip_prefix("ringwal-archive ")).collect();
    let [line] = lines[..] else { panic!("{lines:?}") };
    let line = line.replace("s3://backups/orders", "URL").replace("/srv/orders", "db2");
    assert!(!line.contains('/'), "no stand-in for {line}");
    let mut fetch = Running::start(&mut it.command(&line));
    let said = fetch.wait_for("caught up");
    crate::signals::terminate(&fetch);
    assert!(fetch.child.wait().unwrap().success());
    said
}

#[cfg(unix)]
#[test]
fn in_a_failover_the_archive_supplies_the_records_that_the_standby_lacks() {
    let it = Fixture::archived();
    drop(it.log("log").consumer("billing").unwrap());
    it.follow("log", "db2");
    let mut standby = [it.archiver("db2")];
    it.append("log", 11..=12);
    it.json("run log URL --once");
    assert_eq!(fetch_as_in_the_manual(&it), "caught up to record 12");
    it.promote("db2");
    it.assert_archives("db2", 13..=13, &mut standby);
    assert_eq!(it.contents("db2"), records(1..=13));
    assert!(it.log("db2").consumers().list().unwrap().iter().any(|it| it.name == "billing"));
    // The old leader needs no rewind.
    drop(it.log("log").demote().unwrap());
    it.follow("db2", "log");
    assert_eq!(it.contents("log"), records(1..=13));
}

#[cfg(unix)]
#[test]
fn in_a_failover_an_archive_that_is_behind_changes_nothing() {
    let it = Fixture::archived();
    // The archive gets the epoch of an open that writes nothing, which the next open replaces.
    it.log("log").open().unwrap().close().unwrap();
    it.json("run log URL --once");
    it.append("log", 11..=12);
    it.follow("log", "db2");
    assert_eq!(fetch_as_in_the_manual(&it), "caught up to record 12");
    it.promote("db2");
    assert_eq!(it.json("run db2 URL --once")["archived_seq"], 12);
}

#[cfg(unix)]
#[test]
fn the_archive_renews_a_cursor_on_the_standby_before_it_frees_its_records() {
    let it = Fixture::archived();
    drop(it.log("log").consumer("billing").unwrap());
    it.follow("log", "db2");
    it.append("log", 11..=12);
    it.json("run log URL --once");
    let log = it.log("log").open().unwrap();
    for name in ["billing", "db2"] {
        log.consumers().reset(name, Seq::new(13)).unwrap();
    }
    assert!(log.truncate_before(Seq::new(11)).unwrap().segments > 0);
    log.close().unwrap();
    it.json("run log URL --once");
    assert_eq!(fetch_as_in_the_manual(&it), "caught up to record 12");
    it.promote("db2");
    assert_eq!(it.log("db2").consumer("billing").unwrap().next_seq(), Seq::new(13));
}

#[cfg(unix)]
#[test]
fn an_archive_that_has_yet_to_learn_of_a_cut_is_only_behind() {
    let it = Fixture::archived();
    it.log("log").open().unwrap().truncate_after(Seq::new(5)).unwrap();
    it.append("log", 6..=12);
    it.follow("log", "db2");
    assert_eq!(fetch_as_in_the_manual(&it), "caught up to record 12");
}

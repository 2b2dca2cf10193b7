//! Provokes each message that advises something, and follows the advice.
//!
//! Every test runs for a raw log and for a state machine. Advice about the process's limits and
//! the store does not depend on the kind; `surroundings` and `daemons` follow it.

use std::fs;
use std::process::Command;

use ringwal::{Durability, Kind};

use crate::fixture::Running;
use crate::service::{Service, find_ringwal, of_each_kind};

const RUN: &str = "run log URL --once";
const FOLLOW: &str = "restore URL standby --follow";

/// Services whose log has the number 1, and is archived.
fn archived() -> impl Iterator<Item = Service> {
    of_each_kind().inspect(|it| {
        it.add("log", 1);
        it.json(RUN);
    })
}

impl Service {
    /// Checks that the command gives this advice, and returns the word after it.
    #[track_caller]
    fn advises(&self, code: i32, line: &str, advice: &str) -> String {
        let (out, err) = self.exits(code, line);
        let said = out + &err;
        let (_, rest) = said.split_once(advice).unwrap_or_else(|| panic!("{line}: {said}"));
        rest.split_whitespace().next().unwrap_or_default().to_owned()
    }

    /// Adds the last of `numbers` to a log, and checks that an ordinary run archives them all.
    #[track_caller]
    fn continues(&self, name: &str, url: &str, numbers: &[u8]) {
        self.add(name, *numbers.last().unwrap());
        self.json(&format!("run {name} {url} --once"));
        assert_eq!(self.restored(url), numbers);
    }

    #[track_caller]
    fn take_over(&self, name: &str) {
        self.json(&format!("run {name} URL --take-over --once"));
    }

    #[track_caller]
    fn catch_up(&self) {
        Running::start(&mut self.command(FOLLOW)).wait_for("caught up");
    }

    /// Follows the advice to replace the replica, and checks the new one.
    #[track_caller]
    fn replaces_the_replica(&self, numbers: &[u8]) {
        self.advises(1, FOLLOW, "run `restore --follow` once with --start-anew");
        // The second time, it only follows.
        for _ in 0..2 {
            let mut command = self.command(&format!("{FOLLOW} --start-anew"));
            Running::start(&mut command).wait_for("caught up");
            let names = support::files(&self.path("standby"));
            assert_eq!(names.iter().filter(|it| it.starts_with("replaced-")).count(), 1);
        }
        self.catch_up();
        self.promote("standby");
        assert_eq!(self.numbers("standby"), numbers);
    }
}

#[test]
fn a_fenced_archive_is_taken_over() {
    for it in archived() {
        it.advises(0, "fence URL", "run --take-over");
        it.advises(1, "status URL", "run --take-over --once");
        it.advises(1, RUN, "start once with --take-over");
        it.take_over("log");
        it.json("status URL");
        it.continues("log", "URL", &[1, 2]);
    }
}

#[test]
fn a_backup_or_a_restore_takes_over_or_gets_another_prefix() {
    for it in archived() {
        it.log("log").backup_to(it.path("backup")).unwrap();
        it.json("restore URL copy");
        for name in ["backup", "copy"] {
            let advice = "choose another prefix, or start once with --take-over";
            it.advises(2, &format!("run {name} URL --once"), advice);
            it.continues(name, &format!("URL-{name}"), &[1, 2]);
            it.advises(2, &format!("run {name} URL --once --take-over"), "--remove archive");
            it.log(name).consumers().remove("archive").unwrap();
            it.take_over(name);
            it.continues(name, "URL", &[1, 2, 3]);
        }
    }
}

#[test]
fn a_wrong_prefix_or_directory_is_replaced() {
    for it in archived() {
        it.add("other", 7);
        it.advises(2, "run other URL --once --take-over", "use a new prefix");
        it.advises(2, "run other URL/log --once", "choose an empty prefix");
        it.advises(2, "run other URL-disk/new --once", "mount or create it");
        fs::create_dir(it.path("archive-disk")).unwrap();
        it.continues("other", "URL-disk/new", &[7, 8]);
        it.advises(2, "restore URL other --dry-run", "choose another directory");
        it.advises(2, "restore URL new --to-time 2500-01-01", "omit --to-time");
        assert_eq!(it.restored("URL"), [1]);
    }
}

#[test]
fn a_superseded_leader_is_demoted_or_takes_the_archive_back() {
    for goes_back in [false, true] {
        for it in archived() {
            it.follow("log", "db2");
            it.promote("db2");
            it.continues("db2", "URL", &[1, 2]);
            it.advises(1, RUN, "demote it, or start once with --take-over");
            if goes_back {
                it.take_over("log");
                it.continues("log", "URL", &[1, 3]);
            } else {
                it.advises(2, "restore URL log --follow", "demote");
                drop(it.log("log").demote().unwrap());
                it.advises(0, RUN, "uploads begin when it is promoted");
                Running::start(&mut it.command("restore URL log --follow")).wait_for("caught up");
                it.promote("log");
                it.continues("log", "URL", &[1, 2, 3]);
            }
        }
    }
}

#[test]
fn a_log_that_lacks_archived_records_takes_over_or_is_restored() {
    for is_restored in [false, true] {
        for it in archived() {
            it.follow("log", "db2");
            it.continues("log", "URL", &[1, 2]);
            it.promote("db2");
            if is_restored {
                it.advises(1, "run db2 URL --once", "`restore --replace`");
                it.json("restore URL db2 --replace");
                it.take_over("db2");
                it.continues("db2", "URL", &[1, 2, 3]);
            } else {
                it.advises(1, "run db2 URL --once", "start once with --take-over");
                let old =
                    it.advises(0, "run db2 URL --once --take-over", "restore with --timeline");
                it.continues("db2", "URL", &[1, 3]);
                assert_eq!(it.restored(&format!("URL --timeline {old}")), [1, 2]);
            }
        }
    }
}

#[test]
fn the_records_of_a_replica_are_archived_by_its_leader_or_after_a_promotion() {
    for it in archived() {
        for number in [2, 3] {
            it.add("log", number);
            it.follow("log", "db2");
            it.advises(1, "run db2 URL --once", "on the leader, or here after a promotion");
            if number == 2 {
                it.json(RUN);
            } else {
                it.promote("db2");
            }
            it.json("run db2 URL --once");
        }
        assert_eq!(it.restored("URL"), [1, 2, 3]);
    }
}

#[test]
fn a_diverged_replica_is_replaced_or_promoted() {
    for is_promoted in [false, true] {
        for it in archived() {
            it.json("restore URL earlier");
            it.catch_up();
            it.continues("log", "URL", &[1, 2]);
            it.catch_up();
            it.take_over("earlier");
            it.continues("earlier", "URL", &[1, 3]);
            // The replica's checkpoint or snapshot is after the last common record.
            assert!(!it.exits(1, FOLLOW).1.contains("rewind"));
            if is_promoted {
                it.advises(1, FOLLOW, "promote the replica, and archive it once with --take-over");
                it.promote("standby");
                it.take_over("standby");
                it.continues("standby", "URL", &[1, 2, 4]);
            } else {
                it.replaces_the_replica(&[1, 3]);
            }
        }
    }
}

#[test]
fn a_replica_of_a_new_leader_waits_for_its_archiver_or_is_replaced() {
    for goes_back in [false, true] {
        for it in archived() {
            it.follow("log", "db2");
            it.promote("db2");
            it.add("db2", 2);
            it.follow("db2", "standby");
            if goes_back {
                it.replaces_the_replica(&[1]);
            } else {
                it.advises(1, FOLLOW, "run the archiver on the new leader, and follow again");
                it.continues("db2", "URL", &[1, 2, 3]);
                it.catch_up();
                it.promote("standby");
                assert_eq!(it.numbers("standby"), [1, 2, 3]);
            }
        }
    }
}

#[test]
fn a_gap_is_accepted_and_both_of_its_sides_are_restored() {
    for it in archived() {
        it.catch_up();
        let last = it.json("status URL")["archived_seq"].clone();
        it.log("log").consumers().remove("archive").unwrap();
        it.add("log", 2);
        it.continues("log", "URL", &[1, 2, 3]);
        let timeline = it.advises(1, "status URL", "--accept-gaps");
        it.advises(0, &format!("status URL --accept-gaps {timeline}"), "can be restored to");
        it.advises(2, &format!("restore URL new --to-seq {last}"), "--timeline selects");
        assert_eq!(it.restored(&format!("URL --to-seq {last} --timeline 1")), [1]);
        it.replaces_the_replica(&[1, 2, 3]);
    }
}

#[test]
fn an_unfinished_first_copy_is_completed_by_the_archiver() {
    for it in of_each_kind() {
        it.add("log", 1);
        it.add("log", 2);
        it.json(RUN);
        // What a kill after the first entry leaves.
        it.entries().iter().skip(1).for_each(|entry| fs::remove_file(entry).unwrap());
        it.advises(1, "status URL", "let the archiver run");
        it.json(RUN);
        it.json("status URL");
        assert_eq!(it.restored("URL"), [1, 2]);
    }
}

#[test]
fn a_damaged_entry_is_avoided_put_back_or_left_behind() {
    for it in archived() {
        let before = it.entries().len();
        it.continues("log", "URL", &[1, 2]);
        // The entries after the one that began this run.
        let damaged = it.entries().split_off(before + 1);
        let copies: Vec<_> = damaged.iter().map(|entry| fs::read(entry).unwrap()).collect();
        damaged.iter().for_each(|entry| fs::write(entry, "damaged").unwrap());
        it.advises(1, "restore URL new", "--last-entry");
        let last = it.advises(1, "verify URL", "--last-entry");
        assert_eq!(it.restored(&format!("URL --last-entry {last}")), [1]);
        it.advises(1, RUN, "put the object back from a copy, or archive the log to a new prefix");
        it.advises(1, RUN, "first run `ringwal consumers DIR --remove NAME`");
        it.log("log").consumers().remove("archive").unwrap();
        it.continues("log", "URL-new", &[1, 2, 3]);
        damaged.iter().zip(copies).for_each(|(entry, copy)| fs::write(entry, copy).unwrap());
        it.json("verify URL");
        assert_eq!(it.restored("URL"), [1, 2]);
    }
}

#[test]
fn a_second_archive_gets_its_own_name_and_wider_limits() {
    for it in archived() {
        it.advises(1, "status URL --log log", "start one");
        let first = it.archiver("log");
        it.json("status URL --log log");
        it.advises(1, "run log URL-second --once", "needs its own --name");
        let mut second = Running::start(&mut it.command("run log URL-second --name two --json"));
        second.wait_for("started");
        drop(first);
        it.advises(1, "status URL-second --log log", "pass the --name");
        support::poll_until(|| {
            it.command("status URL-second --log log --name two").output().unwrap().status.success()
        });
        it.advises(0, "run log URL --once --idle-max 0", "raise that limit");
        assert!(!it.exits(0, "run log URL --once --idle-max 1d").1.contains("gap"));
    }
}

#[test]
fn the_archive_of_an_empty_log_is_checked_with_the_log() {
    for it in of_each_kind() {
        let kind = if it.is_machine { Kind::Machine } else { Kind::Raw };
        drop(it.log("log").kind(Some(kind)).open().unwrap());
        let _archiver = it.archiver("log");
        it.advises(1, "status URL", "check with --log");
        it.advises(0, "status URL --log log", "has no records");
    }
}

#[test]
fn the_log_of_a_crashed_writer_is_recovered() {
    let Some(ringwal) = find_ringwal("the_log_of_a_crashed_writer_is_recovered") else { return };
    for it in archived() {
        let kind = if it.is_machine { Kind::Machine } else { Kind::Raw };
        let log = it.log("log").kind(Some(kind)).sync_after(None).open().unwrap();
        let seq = log.at(Durability::Written).append("unsynced").unwrap();
        // A copy of an open log's files is what a crash leaves. Spares come and go meanwhile.
        fs::create_dir(it.path("crashed")).unwrap();
        for name in support::files(&it.path("log")) {
            if name.ends_with(".seg") || name == "state" || name == "history" {
                fs::copy(it.path("log").join(&name), it.path("crashed").join(&name)).unwrap();
            }
        }
        it.advises(1, "run crashed URL --once", "`ringwal recover DIR --shard 0`");
        let mut recover = Command::new(&ringwal);
        recover.arg("recover").arg(it.path("crashed")).args(["--shard", "0"]);
        assert!(recover.output().unwrap().status.success());
        assert_eq!(it.json("run crashed URL --once")["archived_seq"], seq.get());
    }
}

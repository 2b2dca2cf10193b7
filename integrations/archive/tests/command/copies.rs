//! Restores, backups and damaged logs that meet the archive of their original.

use std::fs;
use std::ops::RangeInclusive;

use ringwal::kv::DataWal;
use ringwal::{Builder, Durability, Kind, Log, RecoveryPolicy, Seq};

use crate::fixture::{Fixture, Running};

/// Logs of one kind, with its default options.
struct Logs {
    it: Fixture,
    kind: Kind,
}

fn of_each_kind() -> impl Iterator<Item = Logs> {
    let kinds = [Kind::Raw, Kind::Kv].into_iter().inspect(|kind| println!("{kind:?}"));
    kinds.map(|kind| Logs { it: Fixture::local(), kind })
}

impl Logs {
    fn builder(&self, name: &str) -> Builder {
        Log::builder(self.it.path(name)).kind(Some(self.kind))
    }

    /// Writes one record for each number. In a store, equal numbers have the same key.
    fn add(&self, name: &str, word: &str, numbers: RangeInclusive<u64>) {
        if self.kind == Kind::Kv {
            let store = DataWal::builder(self.it.path(name))
                .durability(Durability::Written)
                .open()
                .unwrap();
            numbers.for_each(|number| store.put(number.to_string(), word).unwrap());
            store.close().unwrap();
        } else {
            let log = self.builder(name).open().unwrap();
            for number in numbers {
                log.append(format!("{word} {number}")).unwrap();
            }
            log.close().unwrap();
        }
    }

    /// Replaces the first `count` records by new ones, and frees them.
    fn free(&self, name: &str, count: u64) {
        self.builder(name).open().unwrap().rotate().unwrap();
        self.add(name, "newer", 1..=count);
        if self.kind == Kind::Kv {
            DataWal::open(self.it.path(name)).unwrap().compact().unwrap();
        } else {
            let log = self.builder(name).open().unwrap();
            log.checkpoint_and_truncate(log.durable_seq(), "").unwrap();
        }
        assert!(self.builder(name).consumers().state().unwrap().first_seq > count);
    }

    fn cut(&self, name: &str, seq: u64) {
        self.builder(name).open().unwrap().truncate_after(Seq::new(seq)).unwrap();
    }

    fn records(&self, name: &str) -> Vec<(Seq, Vec<u8>)> {
        let records = self.builder(name).read_only().unwrap().map(Result::unwrap);
        records.map(|record| (record.seq(), record.into_data())).collect()
    }

    /// The records of a restore with these options.
    fn restored(&self, options: &str) -> Vec<(Seq, Vec<u8>)> {
        let _absent = fs::remove_dir_all(self.it.path("restored"));
        self.it.json(format!("restore URL restored {options}").trim_end());
        self.records("restored")
    }

    /// Restores timeline 1 to the time of record `seq`, into `name`.
    fn restore_to_time_of(&self, seq: u64, name: &str) {
        let plan =
            self.it.json(&format!("restore URL {name} --timeline 1 --to-seq {seq} --dry-run"));
        let nanos = plan["last_time_nanos"].as_str().unwrap();
        let (seconds, fraction) = nanos.split_at(nanos.len() - 9);
        let line = format!("restore URL {name} --timeline 1 --to-time @{seconds}.{fraction}");
        assert_eq!(self.it.json(&line)["last_seq"], seq);
    }

    /// The log `name` continues the archive, whose first timeline keeps the records `old`.
    fn assert_takes_over(&self, name: &str, old: &[(Seq, Vec<u8>)]) {
        self.it.json(&format!("run {name} URL --once --take-over"));
        self.add(name, "later", 100..=102);
        self.it.json(&format!("run {name} URL --once"));
        assert_eq!(self.restored(""), self.records(name));
        if self.kind == Kind::Kv {
            let items = |name| DataWal::open(self.it.path(name)).unwrap().items().unwrap();
            assert_eq!(items("restored"), items(name));
        }
        assert_eq!(self.restored("--timeline 1"), old);
    }

    /// The log has lost some of the records `old`. The archive keeps them until a take-over.
    fn assert_needs_a_decision(&self, old: &[(Seq, Vec<u8>)], last_common: u64) {
        let (_, said) = self.it.exits(1, "run log URL --once");
        assert!(said.contains(&format!("after record {last_common};")), "{said}");
        assert!(self.it.exits(1, "status URL --log log").0.contains("the log lacks"));
        assert_eq!(self.restored(""), old);
        self.assert_takes_over("log", old);
    }
}

#[test]
fn a_restored_log_takes_over_after_it_has_freed_the_restored_records() {
    for logs in of_each_kind() {
        logs.add("log", "old", 1..=12);
        logs.it.json("run log URL --once");
        logs.it.json("fence URL");
        logs.restore_to_time_of(4, "earlier");
        logs.builder("earlier").consumers().remove("archive").unwrap();
        logs.free("earlier", 4);
        logs.assert_takes_over("earlier", &logs.records("log"));
    }
}

#[test]
fn a_log_that_is_restored_to_a_time_before_a_gap_takes_over() {
    for logs in of_each_kind() {
        logs.add("log", "old", 1..=6);
        logs.it.json("run log URL --once");
        let old = logs.records("log");
        logs.builder("log").consumers().remove("archive").unwrap();
        logs.add("log", "never archived", 7..=8);
        logs.free("log", 8);
        assert_eq!(logs.it.json("run log URL --once")["gaps"], 1);
        logs.it.json("fence URL");
        logs.restore_to_time_of(4, "earlier");
        logs.assert_takes_over("earlier", &old);
    }
}

#[test]
fn a_cut_does_not_excuse_the_records_that_an_older_backup_lacks() {
    for logs in of_each_kind() {
        logs.add("log", "old", 1..=3);
        logs.builder("log").backup_to(logs.it.path("backup")).unwrap();
        logs.add("log", "old", 4..=10);
        logs.it.json("run log URL --once");
        let old = logs.records("log");
        fs::remove_dir_all(logs.it.path("log")).unwrap();
        fs::rename(logs.it.path("backup"), logs.it.path("log")).unwrap();
        logs.add("log", "new", 4..=7);
        logs.cut("log", 5);
        logs.assert_needs_a_decision(&old, 3);
    }
}

#[test]
fn a_cut_does_not_excuse_the_records_that_damage_took() {
    for (logs, cuts) in of_each_kind().chain(of_each_kind()).zip([false, false, true, true]) {
        logs.add("log", "old", 1..=10);
        logs.it.json("run log URL --once");
        let old = logs.records("log");
        let lost = logs.builder("log").read_only().unwrap().nth(6).unwrap().unwrap().record_ref();
        let segment = logs.it.path(&format!("log/wal-{:020}.seg", lost.segment().get()));
        fs::File::options().write(true).open(segment).unwrap().set_len(lost.offset()).unwrap();
        drop(logs.builder("log").recovery(RecoveryPolicy::TolerateTail).open().unwrap());
        logs.add("log", "new", 7..=9);
        if cuts {
            logs.cut("log", 8);
        }
        logs.assert_needs_a_decision(&old, 6);
    }
}

#[test]
fn a_standby_stops_when_an_earlier_restore_takes_over_and_keeps_its_records() {
    for logs in of_each_kind() {
        logs.add("log", "old", 1..=6);
        logs.it.json("run log URL --once");
        Running::start(&mut logs.it.command("restore URL standby --follow")).wait_for("record 6");
        logs.it.json("restore URL earlier --to-seq 3");
        logs.it.json("run earlier URL --once --take-over");
        let mut standby = Running::start(&mut logs.it.command("restore URL standby --follow"));
        assert!(standby.lines.next().is_none(), "the standby claims to have caught up");
        assert_eq!(standby.child.wait().unwrap().code(), Some(1));
        assert_eq!(logs.records("standby"), logs.records("log"));
    }
}

#[test]
fn a_backup_does_not_displace_the_archiver_of_its_original() {
    for logs in of_each_kind() {
        logs.add("log", "real", 1..=4);
        logs.it.json("run log URL --once");
        let mut real = Running::start(&mut logs.it.command("run log URL --interval 0 --json"));
        real.wait_for("started");
        logs.builder("log").backup_to(logs.it.path("copy")).unwrap();
        logs.add("copy", "test", 5..=6);
        logs.it.refuses(2, "run copy URL --once", "a backup or a restore");
        logs.add("log", "real", 5..=8);
        support::poll_until(|| {
            assert_eq!(real.child.try_wait().unwrap(), None, "the real archiver has stopped");
            logs.it.json("status URL")["archived_seq"] == 8
        });
        assert_eq!(logs.restored(""), logs.records("log"));
    }
}

#[test]
fn the_restore_of_a_written_log_is_as_dense_as_its_source() {
    let it = Fixture::local();
    let log = Log::builder(it.path("log")).durability(Durability::Written).open().unwrap();
    for number in 0..2000_u32 {
        log.append(number.to_le_bytes()).unwrap();
    }
    log.close().unwrap();
    it.exits(0, "run log URL --once");
    it.exits(0, "restore URL restored");
    let restored = Log::builder(it.path("restored")).read_only().unwrap();
    let records = restored.map(|record| record.unwrap().data().to_vec());
    assert!(records.eq((0..2000_u32).map(u32::to_le_bytes)));
    let [source, copy] = ["log", "restored"].map(|name| support::disk_bytes(&it.path(name)));
    assert!(copy <= 2 * source, "{copy} of {source} bytes");
}

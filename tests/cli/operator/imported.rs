//! An imported log of any kind has the consumers of the exported one, and a rebuilt spool frees its
//! space in steps.

use std::path::Path;

use ringwal::{Builder, Consumers, Error, Log, Retention, Seq};
use serde_json::Value;

use super::exports::{import, streams};
use super::machines::machine_log;
use super::procedures::paste;
use super::{event_log, raw_log, stdout, store};
use crate::command::{assert_exit, damage_the_middle, new_dir, run, stderr};

/// Makes a log of each kind, with at least 9 records.
pub(super) const KINDS: [fn(&Path, u64); 5] =
    [raw_log, event_log, store, streams, |dir, _| machine_log(dir)];

fn consumers(dir: &Path) -> Consumers {
    Log::builder(ringwal::cli_support::log_dir(dir)).consumers()
}

/// Creates the consumer `billing`, whose next record is `from`.
fn set_billing(dir: &Path, from: u64) {
    let from = from.to_string();
    let set = ["consumers", "--set", "billing", "--from", &from, "--lag-bytes-max", "8GiB"];
    assert_exit(&run(&set, dir), 0);
}

/// The next record of the consumer `billing`.
fn resumed(dir: &Path) -> ringwal::Result<u64> {
    let record = consumers(dir).open("billing")?.next().expect("it has records left")?;
    Ok(record.seq().get())
}

#[test]
fn a_consumer_of_any_kind_of_log_continues_in_the_import_with_its_limit() {
    for make in KINDS {
        let (parent, dir) = new_dir();
        make(&dir, 9);
        let last_seq = super::json(&run(&["stat", "--json"], &dir))["last_seq"].as_u64().unwrap();
        set_billing(&dir, last_seq - 1);
        let export = run(&["export"], &dir);
        assert!(stderr(&export).contains("kept:     consumers: billing"), "{}", stderr(&export));
        let new = parent.path().join("new");
        let said = stderr(&import(&new, &[], export.stdout));
        assert!(said.contains("consumers: billing") && said.contains("--remove NAME"), "{said}");
        assert!(!said.contains("left out"), "{said}");
        assert_eq!(consumers(&new).list().unwrap()[0].lag_bytes_max, Some(8 << 30));
        assert_exit(&run(&["recover"], &new), 0);
        assert_eq!(resumed(&new).unwrap(), last_seq - 1);
    }
}

#[test]
fn a_consumer_continues_in_a_part_that_has_its_next_record_and_fails_in_any_other() {
    let (parent, dir) = new_dir();
    raw_log(&dir, 9);
    set_billing(&dir, 5);
    let part = |name: &str, options: &[&str]| {
        let new = parent.path().join(name);
        let lines = run(&[&["export"], options].concat(), &dir).stdout;
        assert_exit(&import(&new, &[], lines), 0);
        // New records must not hide that the consumer was past the end.
        raw_log(&new, 9);
        resumed(&new)
    };
    assert_eq!(part("at", &["--from", "5"]).unwrap(), 5);
    assert_eq!(part("up-to", &["--to", "4"]).unwrap(), 5);
    assert!(matches!(part("later", &["--from", "6"]), Err(Error::Consumer(_))));
    let Err(Error::Diverged { last_common, .. }) = part("earlier", &["--to", "3"]) else {
        panic!("the consumer has read a record that the part lacks");
    };
    assert_eq!(last_common, Seq::new(3));
}

#[test]
fn an_export_that_is_torn_or_stops_at_damage_has_the_consumers() {
    for (from, is_past_damage) in [(3, false), (8, true)] {
        let (parent, dir) = new_dir();
        raw_log(&dir, 9);
        set_billing(&dir, from);
        let [torn, damaged] = ["torn", "damaged"].map(|name| parent.path().join(name));
        let whole = run(&["export"], &dir).stdout;
        assert_exit(&import(&torn, &["--up-to-damage"], &whole[..whole.len() - 9]), 0);
        assert_eq!(resumed(&torn).unwrap(), from);

        damage_the_middle(&dir);
        assert_exit(&import(&damaged, &["--up-to-damage"], run(&["export"], &dir).stdout), 0);
        match resumed(&damaged) {
            Err(Error::Diverged { .. }) => assert!(is_past_damage),
            next => assert_eq!((next.unwrap(), is_past_damage), (from, false)),
        }
    }
}

#[test]
fn a_consumer_that_has_read_on_during_an_export_is_at_its_end() {
    let (parent, dir) = new_dir();
    raw_log(&dir, 4);
    let found = Log::builder(&dir).verify().unwrap();
    raw_log(&dir, 4);
    set_billing(&dir, 8);
    let table = consumers(&dir).table_for_export(&found).unwrap();

    let new = parent.path().join("new");
    let mut copy = Log::builder(&new).rebuild(Seq::FIRST).unwrap();
    for record in Log::builder(&dir).read_only().unwrap().take(4).map(Result::unwrap) {
        copy.push(record.time_nanos(), [record.data()]).unwrap();
    }
    copy.keep_consumers(table);
    copy.finish().unwrap();
    raw_log(&new, 1);
    assert_eq!(resumed(&new).unwrap(), 5);
}

#[test]
fn a_consumer_skips_no_record_of_an_export_that_was_renumbered() {
    let (parent, dir) = new_dir();
    raw_log(&dir, 9);
    // In this log, the consumer knows only the number of the record before the first.
    let part = parent.path().join("part");
    assert_exit(&import(&part, &[], run(&["export", "--from", "4"], &dir).stdout), 0);
    set_billing(&part, 4);
    let without_seq = |line: &str| {
        let mut line: Value = serde_json::from_str(line).unwrap();
        line.as_object_mut().unwrap().remove("seq");
        format!("{line}\n")
    };
    let lines: String = stdout(&run(&["export"], &part)).lines().map(without_seq).collect();
    let new = parent.path().join("new");
    assert_exit(&import(&new, &[], lines), 0);
    assert_eq!(resumed(&new).unwrap(), 1);
}

#[test]
fn a_damaged_table_of_consumers_is_refused_until_its_field_is_removed() {
    let (parent, dir) = new_dir();
    raw_log(&dir, 2);
    let lines = stdout(&run(&["export"], &dir)).replace("UldDV", "UldDW");
    let new = parent.path().join("new");
    let refused = import(&new, &[], &lines);
    assert_exit(&refused, 1);
    assert!(stderr(&refused).contains("remove that field"), "{}", stderr(&refused));
    let done = import(&new, &[], lines.replace("consumers_b64", "removed"));
    assert_exit(&done, 0);
    assert!(stderr(&done).contains("left out: any consumers"), "{}", stderr(&done));
}

fn spool(dir: &Path, bytes: u64) -> Builder {
    let retention = Retention::new().bytes(bytes).beyond_checkpoint(true).refuse_when_full(true);
    Log::builder(dir).retention(retention)
}

/// Appends until the spool is full, and returns its last record.
fn fill(log: &Log) -> u64 {
    let record = vec![7_u8; 16_000];
    let refused = (0..1000).find_map(|_| log.append(&record).err());
    assert!(refused.is_some(), "the spool never fills");
    log.durable_seq().get()
}

#[test]
fn a_full_spool_that_was_salvaged_or_imported_accepts_about_what_its_sink_has_taken() {
    for bytes in [1 << 20, 4 << 20] {
        let (root, dir) = new_dir();
        let log = spool(&dir, bytes).open().unwrap();
        drop(log.consumer("billing").unwrap());
        let stored = fill(&log);
        log.close().unwrap();
        let copy = "ringwal salvage log --to saved && \
                    ringwal export log | ringwal import --from jsonl - imported";
        assert_eq!(paste(copy, root.path()), 0);
        for name in ["saved", "imported"] {
            let log = spool(&root.path().join(name), bytes).open().unwrap();
            drop(log.consumer("billing").unwrap());
            let full = fill(&log);
            log.consumers().reset("billing", Seq::new(stored * 3 / 4)).unwrap();
            log.apply_retention().unwrap();
            let room = fill(&log) - full;
            assert!(room > stored / 2, "{name}: {room} of {stored} records in {bytes} bytes");
        }
    }
}

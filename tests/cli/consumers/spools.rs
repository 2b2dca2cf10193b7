//! What `stat` and `consumers` show of a spool's limit, and of the space that a log can free.

use std::path::Path;

use ringwal::replication::ShardId;
use ringwal::{Consumer, Durability, Log, Retention, Seq};
use serde_json::{Value, json as value};

use super::{expect, json};
use crate::command::{memory_dir, new_dir};
use crate::operator::stdout;

const LIMIT: u64 = 2 << 20;
/// It fills most of a segment of the spool.
const RECORD: &[u8] = &[7; 100_000];

/// The fields on the log's space, on which both commands must agree.
#[track_caller]
fn space(dir: &Path, options: &str) -> Value {
    let [of_stat, of_consumers] = ["stat", "consumers"].map(|command| {
        let report = json(0, &format!("{command}{options}"), dir);
        let spool = &report["spool"];
        value!({
            "limit": spool["limit_bytes"],
            "full": spool["full"],
            "may_fit": report["next_segment_fits"] != false,
            "can_free": report["freeable_bytes"].as_u64().map(|bytes| bytes > 0),
        })
    });
    assert_eq!(of_stat, of_consumers);
    of_stat
}

fn spool(is_full: bool, can_free: bool) -> Value {
    value!({ "limit": LIMIT, "full": is_full, "may_fit": !is_full, "can_free": can_free })
}

fn fill(log: &Log) {
    assert!((0..30).find_map(|_| log.append(RECORD).err()).unwrap().is_out_of_space());
    log.flush().unwrap();
}

fn commit(consumer: &mut Consumer, records: usize) {
    let last = consumer.nth(records - 1).unwrap().unwrap();
    consumer.commit(last.position()).unwrap();
}

/// The arguments of the truncation that both commands advise, after the log's directory.
#[track_caller]
fn advice(dir: &Path) -> String {
    let [of_stat, of_consumers] = ["stat", "consumers"].map(|command| {
        let said = stdout(&expect(0, command, dir));
        let line = said.lines().find_map(|line| line.strip_prefix("to free:"));
        line.unwrap_or_else(|| panic!("{said}")).trim().to_owned()
    });
    assert_eq!(of_stat, of_consumers);
    format!("truncate {}", &of_stat[of_stat.find("--before").expect(&of_stat)..])
}

#[test]
fn a_spool_is_full_while_it_refuses_appends_with_or_without_its_writer() {
    for (durability, shard) in [(Durability::Synced, 0), (Durability::Written, 3)] {
        let parent = memory_dir();
        let dir = parent.path().join("log");
        let space = || space(&dir, &format!(" --shard {shard}"));
        let builder = Log::builder(&dir).shard(ShardId::new(shard)).durability(durability);
        let builder = builder.retention(Retention::spool(LIMIT));
        let log = builder.clone().open().unwrap();
        assert_eq!(space(), spool(false, false));
        fill(&log);
        assert_eq!(space(), spool(true, false), "without a consumer");
        let mut sink = log.consumer("sink").unwrap();
        commit(&mut sink, 4);
        assert_eq!(space()["full"], false);
        fill(&log);
        assert_eq!(space()["full"], true);
        for command in ["stat", "consumers"] {
            let line = format!("{command} --shard {shard}");
            let said = stdout(&expect(0, &line, &dir));
            assert!(said.contains("limit 2.00 MiB, in use ") && said.contains("; full"), "{said}");
            let report = json(0, &line, &dir);
            assert_eq!(report["consumers"][0]["status"], "near_limit");
            let used_bytes = report["spool"]["used_bytes"].as_u64().unwrap();
            assert!((LIMIT / 16 * 15..=LIMIT).contains(&used_bytes), "{used_bytes}");
        }

        drop((sink, log));
        let is_full = space()["full"].clone();
        let refused = builder.clone().open().unwrap().append(RECORD).is_err();
        assert_eq!(is_full, refused);
        commit(&mut builder.consumer("sink").unwrap(), 4);
        assert_eq!(space(), spool(false, true));
    }
}

#[test]
fn a_spool_that_needs_a_checkpoint_stays_full_although_its_records_are_delivered() {
    let (_parent, dir) = new_dir();
    let retention = Retention::spool(LIMIT).beyond_checkpoint(false);
    let log = Log::builder(&dir).retention(retention).open().unwrap();
    fill(&log);
    commit(&mut log.consumer("sink").unwrap(), 8);
    assert_eq!(space(&dir, ""), spool(true, false));
    log.checkpoint(Seq::new(4), "").unwrap();
    assert_eq!(space(&dir, "")["full"], false);
}

#[test]
fn the_advised_truncation_frees_the_named_segments_and_nothing_that_is_needed() {
    for is_spool in [true, false] {
        let (_parent, dir) = new_dir();
        let retention = if is_spool { Retention::spool(16 << 20) } else { Retention::new() };
        let log = Log::builder(&dir).retention(retention).open().unwrap();
        for _ in 0..5 {
            log.append(RECORD).unwrap();
            log.rotate().unwrap();
        }
        commit(&mut log.consumer("fast").unwrap(), 5);
        commit(&mut log.consumer("slow").unwrap(), 3);
        if !is_spool {
            let expected =
                value!({ "limit": null, "full": null, "may_fit": true, "can_free": false });
            assert_eq!(space(&dir, ""), expected, "its program may replay delivered records");
            log.checkpoint(Seq::new(4), "").unwrap();
        }
        log.close().unwrap();
        assert!(stdout(&expect(0, "consumers", &dir)).contains("to free:   3 segments, "));
        let truncate = advice(&dir);
        assert_eq!(truncate.ends_with("--beyond-checkpoint"), is_spool);
        let freed = json(0, &format!("{truncate} --execute"), &dir);
        assert_eq!(value!([freed["segments"], freed["first_seq"]]), value!([3, 4]));
        assert_eq!(space(&dir, "")["can_free"], false);
    }
}

#[test]
fn a_spool_whose_limit_is_lost_is_not_said_to_have_space() {
    let (_parent, dir) = new_dir();
    fill(&Log::builder(&dir).retention(Retention::spool(LIMIT)).open().unwrap());
    std::fs::write(dir.join("consumers.unlimited"), "").unwrap();
    let report = json(0, "stat", &dir);
    assert_eq!(
        value!([report["spool"]["full"], report["next_segment_fits"]]),
        value!([null, null])
    );
}

#[test]
#[cfg(target_os = "linux")]
fn on_a_full_disk_the_delivered_records_are_named_before_the_removal_of_a_consumer() {
    use crate::full_disk::fixtures::{Disk, with_own_mounts};

    let Some(root) = with_own_mounts("on_a_full_disk_the_delivered_records_are_named") else {
        return;
    };
    let disk = Disk::new(&root);
    let dir = disk.0.join("log");
    let log = Log::builder(&dir).retention(Retention::spool(LIMIT)).open().unwrap();
    (0..8).for_each(|_| _ = log.append(RECORD).unwrap());
    commit(&mut log.consumer("sink").unwrap(), 6);
    log.close().unwrap();
    let full_bytes = disk.used_bytes();
    disk.resize(full_bytes);
    let said = stdout(&expect(0, "consumers", &dir));
    assert!(said.find("ringwal truncate").expect(&said) < said.find("--remove").expect(&said));
    expect(0, &format!("{} --execute", advice(&dir)), &dir);
    assert!(disk.used_bytes() <= full_bytes - 5 * RECORD.len() as u64);
    assert_eq!(Log::builder(&dir).consumer("sink").unwrap().next_seq(), Seq::new(7));
}

//! Imported logs, whose times can be in any order.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use ringwal::cli_support::time;
use ringwal::wal::format::EventRecord;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{Kind, Log, Retention, Seq};
use tempfile::TempDir;

use super::{json, stdout};
use crate::command::{assert_exit, new_dir, run, segments};

const HOUR: Duration = Duration::from_hours(1);

fn hours_ago(hours: u32) -> u64 {
    let since_epoch = SystemTime::UNIX_EPOCH.elapsed().unwrap();
    (since_epoch - hours * HOUR).as_nanos() as u64
}

/// A log with two batches in each segment. Each has one record, which is its age in hours.
fn imported(ages: &[u32]) -> (TempDir, PathBuf) {
    let (parent, dir) = new_dir();
    let mut log = Log::builder(&dir).segment_bytes(100).rebuild(Seq::FIRST).unwrap();
    for &hours in ages {
        log.push(hours_ago(hours), [hours.to_string()]).unwrap();
    }
    assert_eq!(log.finish().unwrap().segments, ages.len().div_ceil(2) as u64);
    (parent, dir)
}

fn open_with_age_limit(dir: &Path) -> Log {
    let retention = Retention::new().age(HOUR).beyond_checkpoint(true);
    Log::builder(dir).retention(retention).open().unwrap()
}

#[test]
fn an_age_limit_frees_a_segment_only_if_all_its_batches_are_old() {
    for was_opened in [false, true] {
        let (_parent, dir) = imported(&[5, 6, 0, 4, 7, 3, 0]);
        if was_opened {
            Log::open(&dir).unwrap().close().unwrap();
        }
        let planned = ["truncate", "--retain-age", "1h", "--beyond-checkpoint", "--json"];
        assert_eq!(json(&run(&planned, &dir))["first_seq"], 3);
        assert_eq!(open_with_age_limit(&dir).apply_retention().unwrap().first_seq, Seq::new(3));
    }
}

#[test]
fn an_unreadable_segment_does_not_expire_with_an_older_one_after_it() {
    let (_parent, dir) = imported(&[0, 0, 5, 5, 0]);
    support::releases::edit(&segments(&dir)[0], |bytes| bytes[0] ^= 1);
    let retention = Retention::new().age(HOUR).beyond_checkpoint(true);
    let log = Log::builder(&dir).fast_open(true).retention(retention).open().unwrap();
    assert_eq!(log.apply_retention().unwrap().first_seq, Seq::FIRST);
}

#[test]
fn a_fast_open_remembers_a_young_event_before_old_ones() {
    let base = tempfile::tempdir().unwrap();
    let config = WalConfig { dir: base.path().into(), dedup_window: HOUR, ..WalConfig::default() };
    let event =
        |entity_id| SignalEvent { entity_id, signal_type: 1, weight: 1.0, timestamp_nanos: 1 };
    let log = Log::builder(base.path().join("wal")).kind(Some(Kind::Events));
    let mut log = log.segment_bytes(1).rebuild(Seq::FIRST).unwrap();
    for (id, hours) in (1..).zip([0, 5, 5]) {
        log.push(hours_ago(hours), [EventRecord::from(event(id)).to_bytes()]).unwrap();
    }
    log.checkpoint(Seq::new(3), hours_ago(0), "").unwrap();
    assert_eq!(log.finish().unwrap().segments, 3);
    let (wal, ..) = WalHandle::builder(config).fast_open(true).open().unwrap();
    assert_eq!([1, 2].map(|id| wal.append(event(id)).unwrap()), [0, 4]);
}

#[test]
fn a_new_consumer_of_old_records_is_not_idle() {
    let (_parent, dir) = imported(&[9, 0, 8, 7, 0]);
    assert_exit(&run(&["consumers", "--set", "audit", "--idle-max", "1h"], &dir), 0);
    assert_eq!(json(&run(&["consumers", "--json"], &dir))["consumers"][0]["status"], "ok");
    let log = open_with_age_limit(&dir);
    assert_eq!(log.truncate_before(Seq::new(5)).unwrap().first_seq, Seq::FIRST);
}

#[test]
fn each_batch_is_selected_and_counted_by_its_own_time() {
    let (_parent, dir) = imported(&[4, 0, 8, 2, 6]);
    for (range, expected) in [
        (&["--since", "3h"][..], "0\n2\n"),
        (&["--until", "3h"], "4\n8\n6\n"),
        (&["--since", "7h", "--until", "1h"], "4\n2\n6\n"),
    ] {
        assert_eq!(stdout(&run(&[&["dump"], range].concat(), &dir)), expected);
    }
    let parts = json(&run(&["inspect", "--stats", "--json"], &dir))["parts"].clone();
    let filled = parts.as_array().unwrap().iter().filter(|part| part["records"] == 1);
    assert_eq!(filled.count(), 5, "{parts}");
    let records = Log::builder(&dir).read_only().unwrap();
    let times = Vec::from_iter(records.map(|record| time::show(record.unwrap().time_nanos())));
    let page = stdout(&run(&["stat"], &dir));
    assert!(page.contains(&format!("first batch {}, last batch {}", times[0], times[4])), "{page}");
    assert!(!page.contains("written"), "{page}");
}

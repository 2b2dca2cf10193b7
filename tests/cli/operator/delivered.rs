//! Damage to records that every consumer has committed.

use std::fs;
use std::path::Path;

use ringwal::kv::DataWal;
use ringwal::{Builder, Log, Position, Retention, Seq};

use super::flip_bit_in;
use crate::command::{assert_exit, memory_dir, run, segments, stderr};

fn spool(dir: &Path) -> Builder {
    let retention = Retention::new().bytes(16 << 20).beyond_checkpoint(true).refuse_when_full(true);
    Log::builder(dir).retention(retention)
}

/// Creates a spool with three segments of three records. One consumer has committed all of them,
/// and `slow` those up to `committed`. Returns that position.
fn delivered_up_to(dir: &Path, committed: u64) -> Position {
    let log = spool(dir).open().unwrap();
    for seq in 1..=9 {
        log.append(format!("record {seq}")).unwrap();
        if seq % 3 == 0 {
            log.rotate().unwrap();
        }
    }
    let commit = |name, seq: u64| {
        let mut consumer = log.consumer(name).unwrap();
        let position = consumer.nth(seq as usize - 1).unwrap().unwrap().position();
        consumer.commit(position).unwrap();
        position
    };
    commit("fast", 9);
    commit("slow", committed)
}

/// The options of the truncation that `command` advises.
fn advice(command: &str, dir: &Path) -> Option<String> {
    let output = run(&[command], dir);
    assert_exit(&output, 1);
    let said = stderr(&output);
    Some(said[said.find("--before ")?..].lines().next().unwrap().to_owned())
}

/// Follows the advice, and checks that delivery continues after `position` without a gap.
fn assert_repaired(dir: &Path, position: Position) {
    let error = spool(dir).open().unwrap_err().to_string();
    assert!(error.contains("`ringwal verify`") && error.contains("`ringwal truncate`"), "{error}");
    let options = advice("verify", dir).expect("verify advises a truncation");
    assert_eq!(advice("append", dir).as_ref(), Some(&options));
    let line = format!("truncate {options}");
    assert_exit(&run(&line.split(' ').collect::<Vec<_>>(), dir), 0);

    let log = spool(dir).open().unwrap();
    log.append("record 10").unwrap();
    log.tail_after(position).unwrap();
    for (name, next) in [("fast", 10), ("slow", position.seq().next().get())] {
        let mut consumer = log.consumer(name).unwrap();
        for seq in next..=10 {
            let record = consumer.next().unwrap().unwrap();
            assert_eq!(record.data(), format!("record {seq}").as_bytes());
        }
    }
}

#[test]
fn the_advised_truncation_removes_damage_to_any_delivered_record() {
    let cases = [(2, 5), (5, 5), (6, 6), (7, 9), (9, 9), (2, 9), (4, 5), (7, 8)];
    for &(damaged, committed) in &cases[..support::short_or_full(5, cases.len())] {
        // In the record, and in the header of its batch.
        for distance in [0, -8 - ringwal::format::HEADER_SIZE as isize] {
            println!("record {damaged} of {committed}, at {distance}");
            let dir = memory_dir();
            let position = delivered_up_to(dir.path(), committed);
            flip_bit_in(dir.path(), format!("record {damaged}").as_bytes(), distance);
            assert_repaired(dir.path(), position);
        }
    }
}

#[test]
fn the_advised_truncation_repairs_a_spool_that_lacks_a_delivered_segment() {
    for (segment, committed) in [(0, 5), (1, 8), (0, 3), (1, 6), (2, 9)] {
        println!("segment {segment}, {committed} records");
        let dir = memory_dir();
        let position = delivered_up_to(dir.path(), committed);
        fs::remove_file(&segments(dir.path())[segment]).unwrap();
        assert_repaired(dir.path(), position);
    }
}

#[test]
fn the_advice_stops_at_the_checkpoint_or_at_a_consumer_before_it() {
    for (checkpoint, options) in [(3, "--before 4 --execute"), (8, "--before 6 --execute")] {
        let dir = memory_dir();
        let position = delivered_up_to(dir.path(), 5);
        spool(dir.path()).open().unwrap().checkpoint(Seq::new(checkpoint), "").unwrap();
        flip_bit_in(dir.path(), b"record 2", 0);
        assert_eq!(advice("verify", dir.path()).unwrap(), options);
        assert_repaired(dir.path(), position);
    }
}

#[test]
fn no_truncation_is_advised_if_a_damaged_record_may_be_needed() {
    let cases: [fn(&Path); 4] = [
        |dir| flip_bit_in(dir, b"record 6", 0),
        |dir| fs::write(dir.join("consumer-slow.cursor"), "garbage").unwrap(),
        |dir| {
            for name in ["fast", "slow"] {
                assert_exit(&run(&["consumers", "--remove", name], dir), 0);
            }
        },
        // The consumers have committed another record 5.
        |dir| {
            let log = spool(dir).open().unwrap();
            log.truncate_after(Seq::new(4)).and_then(|()| log.append("other")).unwrap();
            log.close().unwrap();
            flip_bit_in(dir, b"other", 0);
        },
    ];
    for (nth, case) in cases.iter().enumerate() {
        let dir = memory_dir();
        delivered_up_to(dir.path(), 5);
        case(dir.path());
        flip_bit_in(dir.path(), b"record 2", 0);
        assert_eq!(advice("verify", dir.path()), None, "case {nth}");
    }
}

#[test]
fn no_truncation_is_advised_for_records_that_only_a_follower_has() {
    let parent = memory_dir();
    let dir = parent.path().join("log");
    delivered_up_to(&dir, 5);
    let ship = ["--", env!("CARGO_BIN_EXE_ringwal"), "ship", dir.to_str().unwrap()];
    let follow = [&["follow", "--name=standby", "--once"][..], &ship].concat();
    assert_exit(&run(&follow, &parent.path().join("replica")), 0);
    flip_bit_in(&dir, b"record 2", 0);
    assert!(advice("verify", &dir).is_some());
    for name in ["fast", "slow"] {
        assert_exit(&run(&["consumers", "--remove", name], &dir), 0);
    }
    assert_eq!(advice("verify", &dir), None);
}

#[test]
fn no_truncation_is_advised_for_a_store() {
    let dir = memory_dir();
    for value in ["first value", "second value"] {
        DataWal::open(dir.path()).unwrap().put(value.as_bytes(), b"live").unwrap();
    }
    assert_exit(&run(&["consumers", "--set", "audit", "--from", "end"], dir.path()), 0);
    flip_bit_in(dir.path(), b"first value", 0);
    assert_eq!(advice("verify", dir.path()), None);
}

//! By default, an event log gives up acknowledged events only if its last segment was shortened.

use std::assert_matches;
use std::path::Path;
use std::time::Duration;

use ringwal::format::HEADER_SIZE;
use ringwal::io::{Access, Storage};
use ringwal::wal::{WalBuilder, WalHandle};
use ringwal::{Durability, Error, Log, RecoveryPolicy, SimDisk, SimFault};

use super::{config, event, events};

const LAST: &str = "wal-00000000000000000003.seg";
/// The size of a batch with one event.
const BATCH_BYTES: u64 = 93;

fn builder() -> WalBuilder {
    WalHandle::builder(config(Path::new("sim")))
}

/// A closed log of four events, of which the segment [`LAST`] has two, and the offset of the last
/// batch.
fn closed(durability: Durability) -> (SimDisk, u64) {
    let disk = SimDisk::new(1);
    for first in [0, 2] {
        let (wal, _, _) = builder().durability(durability).disk(&disk).open().unwrap();
        for n in first..first + 2 {
            wal.append(event(n)).unwrap();
        }
        wal.shutdown().unwrap();
    }
    let end = support::batches_end(&disk.content(LAST).unwrap());
    (disk, end as u64 - BATCH_BYTES)
}

fn shorten(disk: &SimDisk, bytes: u64) {
    let file = disk.open(LAST, Access::Write).unwrap();
    file.set_bytes(bytes).and_then(|()| file.sync()).unwrap();
}

fn commit(disk: &SimDisk, count: usize) {
    let mut consumer =
        Log::builder("sim").kind(None).disk(disk).consumers().open("billing").unwrap();
    for _ in 0..count {
        let record = consumer.next_timeout(Duration::ZERO).unwrap().unwrap();
        consumer.commit(record.position()).unwrap();
    }
}

/// The default refuses the log, and both ways that its message names lead on.
#[track_caller]
fn assert_refused(disk: &SimDisk, copy: &SimDisk, what: &str) {
    let before = disk.content(LAST);
    let refused = builder().disk(disk).open().map(drop);
    let Err(Error::Corrupt(damage)) = refused else { panic!("{what}: {refused:?}") };
    assert!(disk.content(LAST) == before, "{what}");
    let said = damage.to_string();
    let repair = said.find("`ringwal repair`").unwrap();
    assert!(said[repair..].contains("once with `RecoveryPolicy::TolerateTail`"), "{said}");

    let tolerant = builder().recovery(RecoveryPolicy::TolerateTail);
    assert!(tolerant.disk(&disk.fork()).open().unwrap().2.events_lost > 0, "{what}");
    assert!(
        Log::builder("sim").kind(None).disk(disk).repair_from_disk(copy).unwrap().is_sound(),
        "{what}"
    );
    assert_eq!(builder().disk(disk).open().unwrap().1, events(0..4), "{what}");
}

#[test]
fn other_damage_to_the_last_events_is_refused() {
    for durability in [Durability::Synced, Durability::Written] {
        let (whole, at) = closed(durability);
        let bytes = whole.content(LAST).unwrap();
        // A larger length makes the batch reach past the end of the file.
        for (what, field) in [("magic", 0), ("count", 40), ("length", 46), ("event", 80)] {
            let disk = whole.fork();
            disk.damage(LAST, at + field, &[bytes[(at + field) as usize] ^ 2]);
            assert_refused(&disk, &whole, what);
        }
        let disk = whole.fork();
        disk.damage(LAST, at, &vec![0; bytes.len() - at as usize]);
        assert_refused(&disk, &whole, "zeros");

        let disk = whole.fork();
        disk.remove(LAST).and_then(|()| disk.sync_dir()).unwrap();
        assert_refused(&disk, &whole, "a missing segment");
    }
}

#[test]
fn a_shortened_segment_is_tolerated_unless_a_consumer_is_past_its_end() {
    for durability in [Durability::Synced, Durability::Written] {
        let (whole, at) = closed(durability);
        for (bytes, left) in
            [(0, 2), (32, 2), (at, 3), (at + 1, 3), (at + HEADER_SIZE as u64 + 20, 3)]
        {
            let disk = whole.fork();
            commit(&disk, left);
            shorten(&disk, bytes);
            let (_wal, replayed, report) = builder().disk(&disk).open().unwrap();
            assert_eq!((replayed.len(), report.events_lost), (left, 4 - left as u64), "{bytes}");

            // A commit counts even if the log was opened again since.
            for opens in 0..2 {
                let disk = whole.fork();
                commit(&disk, left + 1);
                for _ in 0..opens {
                    builder()
                        .durability(durability)
                        .disk(&disk)
                        .open()
                        .unwrap()
                        .0
                        .shutdown()
                        .unwrap();
                }
                shorten(&disk, bytes);
                assert_refused(&disk, &whole, &format!("{bytes} bytes, {opens} opens"));
            }
        }
    }
}

#[test]
fn a_full_segment_whose_successor_is_missing_does_not_pass_for_a_shortened_one() {
    let disk = SimDisk::new(1);
    disk.set_unit(4096);
    let (wal, _, _) = builder().first_segment_bytes(8192).disk(&disk).open().unwrap();
    for n in 0..4 {
        wal.append(event(n)).unwrap();
    }
    wal.shutdown().unwrap();
    disk.remove(LAST).and_then(|()| disk.sync_dir()).unwrap();
    let refused = builder().first_segment_bytes(8192).disk(&disk).open().map(drop);
    assert_matches!(refused, Err(Error::Corrupt(_)));
}

#[test]
fn a_consumer_whose_cursor_is_damaged_may_have_committed_the_events() {
    let (whole, at) = closed(Durability::Synced);
    let disk = whole.fork();
    commit(&disk, 4);
    let cursor = "consumer-billing.cursor";
    disk.damage(cursor, 0, &vec![7; disk.content(cursor).unwrap().len()]);
    shorten(&disk, at + 1);
    assert_refused(&disk, &whole, "a damaged cursor");
}

#[test]
fn a_power_cut_during_the_open_of_a_shortened_log_is_harmless() {
    let (whole, at) = closed(Durability::Synced);
    for (bytes, left) in [(32, 2), (at - 1, 3), (at + 1, 3)] {
        let shortened = whole.fork();
        shorten(&shortened, bytes);
        let trial = shortened.fork();
        let before = trial.calls();
        let _opened = builder().disk(&trial).open().unwrap();
        for call in 0..trial.calls() - before {
            let disk = shortened.fork();
            disk.fail_at(call, SimFault::PowerCut);
            let _interrupted = builder().disk(&disk).open();
            let (_wal, replayed, report) = builder().disk(&disk.crash()).open().unwrap();
            assert_eq!(
                (replayed.len(), report.events_lost),
                (left, 4 - left as u64),
                "call {call}"
            );
        }
    }
}

//! Repairs at the end of a log, and with little to prove them.

use std::assert_matches;

use ringwal::io::Storage;
use ringwal::{Durability, Error, Log, Seq, SimDisk};

use super::world::{backup, builder, follow, records, segments};

fn append(log: &Log, word: &str, count: u64) {
    (0..count).for_each(|n| _ = log.append(format!("{word}{n:04}")).unwrap());
}

fn add(disk: &SimDisk, word: &str, count: u64) {
    let log = builder().disk(disk).open().unwrap();
    append(&log, word, count);
    log.close().unwrap();
}

fn remove(disk: &SimDisk, name: &str) {
    disk.remove(name).and_then(|()| disk.sync_dir()).unwrap();
}

fn last_seq(disk: &SimDisk) -> u64 {
    builder().disk(disk).verify().unwrap().last_seq.get()
}

#[test]
fn a_lost_end_gets_the_records_beyond_the_watermark_but_not_those_of_a_promoted_copy() {
    let disk = SimDisk::new(1);
    let log = builder().disk(&disk).open().unwrap();
    append(&log, "old", 5);
    log.checkpoint(Seq::new(2), "").unwrap();
    let watermark = disk.content("state").unwrap();
    append(&log, "new", 60);
    let crashed = disk.fork();
    assert_eq!(crashed.content("state").unwrap(), watermark);
    log.close().unwrap();
    let replica = SimDisk::new(2);
    follow(&disk, &replica);
    builder().disk(&replica).replica().unwrap().promote(u64::MAX).unwrap();
    add(&replica, "promoted", 3);

    segments(&crashed).iter().for_each(|name| remove(&crashed, name));
    let done = builder().disk(&crashed).repair_from_disk(&replica).unwrap();
    assert_eq!(done.repaired, [Seq::FIRST..=Seq::new(65)]);
    assert!(done.is_sound() && last_seq(&crashed) == 65);
}

#[test]
fn a_replica_takes_from_its_leader_only_what_it_has_lost() {
    let [leader, replica] = [1, 2].map(SimDisk::new);
    add(&leader, "old", 5);
    follow(&leader, &replica);
    add(&leader, "new", 5);
    follow(&leader, &replica);
    let log = builder().disk(&leader).open().unwrap();
    append(&log, "ahead", 5);
    remove(&replica, &segments(&replica).pop().unwrap());
    assert!(builder().disk(&replica).repair_from_disk(&leader).unwrap().is_sound());
    assert_eq!(last_seq(&replica), 10);
    log.close().unwrap();
    follow(&leader, &replica);
    assert_eq!(last_seq(&replica), 15);
}

#[test]
fn a_lost_segment_does_not_begin_in_the_filler_of_the_one_before() {
    let [leader, replica] = [1, 2].map(SimDisk::new);
    for word in ["first", "second", "third"] {
        let log = builder().durability(Durability::Written).disk(&leader).open().unwrap();
        append(&log, word, 3);
        log.close().unwrap();
    }
    follow(&leader, &replica);
    let names = segments(&leader);
    remove(&leader, &names[1]);
    assert!(builder().disk(&leader).repair_from_disk(&replica).unwrap().is_sound());
    assert_eq!(segments(&leader), names);
}

#[test]
fn without_a_history_only_a_later_common_record_proves_a_copy() {
    let disk = SimDisk::new(1);
    add(&disk, "first", 3);
    let short = backup(&disk);
    add(&disk, "second", 3);
    let long = backup(&disk);
    remove(&disk, "history");
    remove(&disk, &segments(&disk)[0]);
    let refused = builder().disk(&disk).repair_from_disk(&short).unwrap_err();
    assert!(refused.to_string().contains("share no history"), "{refused}");
    assert!(builder().disk(&disk).repair_from_disk(&long).unwrap().is_sound());
}

#[test]
fn a_clone_with_the_same_epoch_is_refused_by_a_neighbour_or_by_the_damaged_batch() {
    for (appended, zeroed) in [(2, true), (1, false)] {
        let disk = SimDisk::new(1);
        let log = builder().disk(&disk).open().unwrap();
        append(&log, "both", 2);
        let before = disk.fork();
        append(&log, "ours", appended);
        log.close().unwrap();
        let clone = before.fork();
        add(&clone, "them", appended);
        // The clone's writer has continued the same epoch.
        for name in ["history", "state"] {
            remove(&clone, name);
            support::store_files(&clone, [(name, &disk.content(name).unwrap()[..])].into_iter());
        }
        let at = records(&disk)[2].record_ref().offset();
        let name = &segments(&disk)[0];
        if zeroed {
            disk.damage(name, at - 64, &[0; 80])
        } else {
            disk.damage(name, at + 8, b"?")
        }
        let refused = builder().disk(&disk).repair_from_disk(&clone).unwrap_err();
        assert_matches!(refused, Error::WrongCopy { .. });
        assert!(refused.to_string().contains("is not the log's"), "{refused}");
    }
}

#[test]
fn a_copy_is_read_only_around_the_lost_records() {
    for durability in [Durability::Synced, Durability::Written] {
        let disk = SimDisk::like_windows(1);
        let log =
            builder().segment_bytes(1 << 20).durability(durability).disk(&disk).open().unwrap();
        (0..3000).for_each(|_| _ = log.append([7; 900]).unwrap());
        log.close().unwrap();
        let copy = backup(&disk).fork();
        let original = records(&disk);
        let at = original[1500].record_ref();
        let name = format!("wal-{:020}.seg", at.segment().get());
        let bytes = disk.content(&name).unwrap();
        disk.damage(&name, at.offset(), b"damage");
        let total = || segments(&copy).iter().map(|name| copy.bytes_read(name)).sum::<u64>();
        let read_before = total();
        assert!(builder().disk(&disk).repair_from_disk(&copy).unwrap().is_sound());
        assert!(total() - read_before < 128 << 10, "{}", total() - read_before);
        assert!(disk.content(&name).unwrap() == bytes);
    }
}

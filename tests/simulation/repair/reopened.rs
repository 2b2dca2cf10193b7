//! A closed log that is opened again and killed before it has stored a watermark. The mark of its
//! earlier close says nothing about its end.

use ringwal::format::{SLOT_BYTES, SLOT_DISTANCE, State, newest, slot_of};
use ringwal::{Durability, Record, SimDisk};
use support::rng::Rng;

use super::world::{KINDS, backup, builder, follow, records, write};
use crate::seeds::assert_each_seed;

fn state(disk: &SimDisk) -> State {
    newest(&disk.content("state").unwrap()).unwrap().0
}

/// Puts the mark of the close back into the slots that have no later watermark. An open on a full
/// disk leaves it there, and so does one of release 0.4.0.
fn keep_mark(disk: &SimDisk, closed: &State) {
    let bytes = disk.content("state").unwrap();
    for slot in 0..2 {
        let state = State::decode(slot_of(&bytes, slot)).unwrap();
        if state.last_seq == closed.last_seq && state.cuts == closed.cuts {
            let mut marked = state;
            marked.clean = true;
            disk.damage("state", (slot * SLOT_DISTANCE) as u64, marked.encode().as_slice());
        }
    }
}

/// Makes the block unreadable in which `record` begins.
fn hide(disk: &SimDisk, record: &Record) {
    let at = record.record_ref();
    disk.make_unreadable(&format!("wal-{:020}.seg", at.segment().get()), at.offset());
}

#[test]
fn an_unreadable_end_is_repaired_or_reported_after_a_short_run_and_with_a_damaged_slot() {
    assert_each_seed(60, |seed| {
        let mut rng = Rng::new(seed);
        let kind = rng.pick(&KINDS);
        let durability = rng.pick(&[Durability::Synced, Durability::Written]);
        let disk = SimDisk::new(seed);
        write(&disk, kind, durability, &mut rng);
        let closed = state(&disk);
        let killed = write(&disk, kind, durability, &mut rng).killed;
        let log = if rng.percent(70) { killed } else { disk };
        if rng.percent(50) {
            keep_mark(&log, &closed);
        }
        let copy = backup(&log.fork());
        let Some(last) = records(&copy).pop() else { return };
        hide(&log, &last);
        let slot = rng.pick(&[0, SLOT_DISTANCE as u64]);
        match rng.below(3) {
            0 => log.damage("state", slot, &[0; SLOT_BYTES]),
            1 => log.make_unreadable("state", slot),
            _ => {}
        }

        let salvage = builder().disk(&log).salvage().unwrap();
        let mut missing = salvage.lost.iter().chain(&salvage.covered);
        let is_listed = missing.any(|it| it.last_seq == last.seq());
        assert!(is_listed || salvage.is_end_hidden, "{kind:?}: {salvage:?}");

        let planned = builder().disk(&log).plan_repair_from_disk(&copy).unwrap();
        let done = builder().disk(&log).repair_from_disk(&copy).unwrap();
        assert_eq!(planned.repaired, done.repaired);
        assert_eq!(done.repaired.last().map(|it| *it.end()), Some(last.seq()), "{done:?}");
        // The older slot may lack a truncation, whose records no copy has.
        assert!(
            done.remaining.iter().all(|it| it.end().get() < state(&copy).first_seq),
            "{done:?}"
        );
        if done.is_sound() {
            assert_eq!(records(&backup(&log)).pop().unwrap().position(), last.position());
        }
    });
}

#[test]
fn an_unreadable_newest_segment_is_repaired_although_the_records_before_it_are_lost_too() {
    let disk = SimDisk::new(1);
    builder().disk(&disk).open().unwrap().append("old").unwrap();
    let log = builder().disk(&disk).open().unwrap();
    log.append("new").unwrap();
    let killed = disk.fork();
    let copy = backup(&disk.fork());
    records(&copy).iter().for_each(|record| hide(&killed, record));
    let done = builder().disk(&killed).repair_from_disk(&copy).unwrap();
    assert!(done.is_sound(), "{done:?}");
    assert_eq!(records(&backup(&killed)).len(), 2);
}

#[test]
fn a_writer_or_a_follower_removes_the_mark_of_the_last_close_before_it_appends() {
    let disk = SimDisk::new(1);
    let log = builder().disk(&disk).open().unwrap();
    log.append("one").unwrap();
    log.close().unwrap();
    assert!(state(&disk).clean);

    let replica = disk.fork();
    drop(builder().disk(&replica).demote().unwrap());
    follow(&disk, &replica);
    assert!(!state(&replica).clean);

    let _log = builder().disk(&disk).open().unwrap();
    assert!(!state(&disk).clean);
}

//! When a compaction is due.

use super::*;
use crate::SimDisk;
use crate::streams::Streams;

fn open(disk: &SimDisk) -> Streams {
    Streams::builder("sim").segment_bytes(64 << 10).open_sim(disk).unwrap()
}

#[test]
fn on_a_full_disk_compaction_is_due_as_soon_as_it_frees_something_and_no_sooner() {
    let disk = SimDisk::new(7);
    disk.set_capacity(Some(1 << 20));
    let streams = open(&disk);
    let append = |nth: u64| streams.stream(nth % 4).unwrap().append([7; 8000]);
    assert!((0..).take_while(|&nth| append(nth).is_ok()).count() > 50);
    assert!(!streams.open.is_due());
    // A quarter is enough only where room is needed.
    streams.stream(0).unwrap().delete().unwrap();
    assert!(streams.open.is_due());
    let reader = streams.stream(1).unwrap().entries(..).unwrap();
    assert!(streams.open.compact_in_background().is_err());
    drop(reader);
    assert!(streams.open.is_due());
    assert!(streams.open.compact_in_background().unwrap());
    append(0).unwrap();
}

#[test]
fn with_room_on_the_disk_each_copied_byte_frees_another_one() {
    let disk = SimDisk::new(7);
    disk.set_capacity(Some(1 << 20));
    let streams = open(&disk);
    // A shortage that is over does not count.
    (0..).find(|nth| streams.stream(nth % 4).unwrap().append([7; 8000]).is_err());
    disk.set_capacity(None);
    for nth in 0..200 {
        streams.stream(nth % 4).unwrap().append([7; 8000]).unwrap();
    }
    streams.stream(0).unwrap().delete().unwrap();
    assert!(!streams.open.is_due());
    (1..3).for_each(|id| streams.stream(id).unwrap().delete().unwrap());
    assert!(streams.open.is_due());
    let done = streams.open.compact(Aim::Balance).unwrap();
    assert!((1..=done.freed_bytes / 2).contains(&done.copied_bytes), "{done:?}");
}

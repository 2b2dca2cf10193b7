//! Snapshots of a directory that a writer changes at the worst moments.

use std::assert_matches;

use super::*;
use crate::format::{STATE_BYTES, state_file};
use crate::io::hooked::{Hooked, Point};
use crate::io::mem::Memory;
use crate::segment::name::segment_filename;

#[test]
fn the_oldest_segments_stay_readable_and_another_missing_one_is_named() {
    let (memory, shard) = (Memory::default(), ShardId::SINGLE);
    let names: Vec<_> = (1..=1200).map(|first| segment_filename(shard, first)).collect();
    names.iter().for_each(|name| memory.put(name, name.clone().into_bytes()));
    let storage: Arc<dyn Storage> = Arc::new(memory.clone());
    let snapshot = DirSnapshot::try_capture(&storage, shard, HELD_DEFAULT).unwrap().unwrap();
    assert_eq!(snapshot.files.len(), HELD_DEFAULT);
    assert_eq!(snapshot.list().unwrap().len(), names.len());
    let read = |name: &str| {
        let mut bytes = vec![0; name.len()];
        snapshot.open(name, Access::Read)?.read_at(&mut bytes, 0)?;
        Ok::<_, Error>(bytes)
    };
    assert!(names.iter().all(|name| read(name).unwrap() == name.as_bytes()));
    let (held, other) = (&names[HELD_DEFAULT - 1], &names[HELD_DEFAULT]);
    [held, other].into_iter().for_each(|name| memory.remove(name).unwrap());
    assert_eq!(read(held).unwrap(), held.as_bytes());
    let told = read(other).unwrap_err().to_string();
    assert!(told.contains(other.as_str()) && told.contains("open the log again"), "{told}");
    let absent = snapshot.open("absent", Access::Read).unwrap_err().to_string();
    assert!(!absent.contains("open the log again"), "{absent}");
}

const SEGMENTS: u64 = 20;

/// A log that is compacted concurrently: whenever a segment is opened, the log gains a segment at
/// the end and loses one at the front. With `at_listings`, it also does so at each listing.
fn compacted_log(at_listings: bool) -> Arc<dyn Storage> {
    let (memory, name) = (Memory::default(), |first| segment_filename(ShardId::SINGLE, first));
    let state =
        |first| state_file(&State { generation: first, ..State::new([7; 16], 0, first) }, None);
    (1..=SEGMENTS).for_each(|first| memory.put(&name(first), vec![1]));
    memory.put("state", state(1));
    let mut first = 1;
    Arc::new(Hooked::new(memory.clone(), move |point| {
        let compacts = match point {
            Point::BeforeList => at_listings,
            Point::AfterOpen(name) => name != "state",
            _ => false,
        };
        if compacts {
            memory.put(&name(first + SEGMENTS), vec![1]);
            memory.put("state", state(first + 1));
            memory.remove(&name(first)).unwrap();
            first += 1;
        }
    }))
}

#[test]
fn a_writer_that_compacts_all_the_time_keeps_no_reader_from_a_whole_log() {
    let storage = compacted_log(false);
    let snapshot = DirSnapshot::of(Arc::clone(&storage), ShardId::SINGLE).unwrap();
    let listed = segments_among(ShardId::SINGLE, snapshot.list().unwrap());
    assert_eq!(listed.len() as u64, SEGMENTS);
    let mut state = vec![0; STATE_BYTES];
    snapshot.open("state", Access::Read).unwrap().read_at(&mut state, 0).unwrap();
    assert_eq!(newest(&state).unwrap().0.first_seq, listed[0].0, "of the same moment");
    for (_, name) in &listed {
        snapshot.open(name, Access::Read).unwrap();
    }
}

#[test]
fn a_log_whose_front_was_removed_before_the_listing_is_not_taken_for_a_whole_one() {
    let storage = compacted_log(true);
    let told = DirSnapshot::of(storage, ShardId::SINGLE).unwrap_err().to_string();
    assert!(told.contains("all the time; try again"), "{told}");
}

#[test]
fn a_reader_does_not_wait_for_the_files_of_a_long_truncation_to_go() {
    let (memory, shard) = (Memory::default(), ShardId::SINGLE);
    let first_seq = 2 * u64::from(TRIES_MAX);
    (1..=first_seq).for_each(|first| memory.put(&segment_filename(shard, first), vec![1]));
    memory.put("state", state_file(&State::new([7; 16], 0, first_seq), None));
    // The writer removes one more file after each listing.
    let storage = Hooked::new(memory.clone(), move |point| {
        if matches!(point, Point::AfterList) {
            memory.remove(&segments_among(shard, memory.names())[0].1).unwrap();
        }
    });
    let snapshot = DirSnapshot::of(Arc::new(storage), shard).unwrap();
    assert!(snapshot.holds(&segment_filename(shard, first_seq)));
    for name in snapshot.list().unwrap() {
        snapshot.open(&name, Access::Read).expect("a salvage reads all that are listed");
    }
}

#[test]
fn nothing_can_be_changed_through_a_snapshot() {
    let (memory, shard) = (Memory::default(), ShardId::SINGLE);
    let names = [segment_filename(shard, 1), state_name(shard)];
    names.iter().for_each(|name| memory.put(name, b"content".to_vec()));
    let snapshot = DirSnapshot::of(Arc::new(memory.clone()), shard).unwrap();
    for name in &names {
        let file = snapshot.open(name, Access::Read).unwrap();
        let mut buf = [0; 8];
        assert_eq!((file.bytes().unwrap(), file.read_at(&mut buf, 3).unwrap()), (7, 4));
        assert_eq!(&buf[..4], b"tent");
        let refused =
            [file.write_at(b"x", 0), file.write_zeros(0, 1), file.set_bytes(0), file.sync()];
        for refused in
            refused.into_iter().chain([snapshot.rename(name, "x"), snapshot.remove(name)])
        {
            assert_matches!(refused, Err(Error::ReadOnly));
        }
        for access in [Access::Write, Access::Create] {
            assert!(matches!(snapshot.open(name, access), Err(Error::ReadOnly)));
        }
    }
    assert!(matches!(snapshot.sync_dir(), Err(Error::ReadOnly)));
    assert!(matches!(snapshot.lock("lock"), Err(Error::ReadOnly)));
    assert!(memory.changes().is_empty());
}

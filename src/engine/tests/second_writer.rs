//! What the `state` file proves about a second writer, and what it does not.

use crate::engine::manifest::known_slots::KnownSlots;
use crate::engine::manifest::state_file::{StateFile, StateOnDisk};
use crate::error::Error;
use crate::format::{SLOT_DISTANCE, State};
use crate::io::hooked::Hooked;
use crate::io::mem::Memory;
use crate::io::{Access, SimDisk, SimFault, Storage};
use crate::kind::Kind;
use crate::shard::ShardId;

const EIO: i32 = 5;
const ENOSPC: i32 = 28;

fn create(storage: &dyn Storage) -> StateFile {
    let first = StateFile::first_state(ShardId::SINGLE, None, 1).unwrap();
    StateFile::create_with(storage, first).unwrap()
}

/// [`Memory`] has no locks, so it admits any number of writers.
fn open(storage: &dyn Storage) -> StateFile {
    let found = StateFile::open(storage, ShardId::SINGLE, &storage.list().unwrap(), true).unwrap();
    let StateOnDisk::Valid(file) = found else { panic!("{found:?}") };
    file
}

fn vote(file: &mut StateFile, vote: &str) -> Result<(), Error> {
    file.write(State { vote: vote.into(), ..file.current().clone() })
}

#[track_caller]
fn assert_stopped(memory: &Memory, file: &mut StateFile) {
    let before = memory.get("state");
    for error in [file.require_sole_writer().unwrap_err(), vote(file, "late").unwrap_err()] {
        assert!(error.to_string().contains("another writer"), "{error}");
    }
    assert!(memory.get("state") == before, "the other writer's state is kept");
}

#[test]
fn any_number_of_states_of_another_writer_stop_the_first() {
    for own_writes in 0..3 {
        for other_writes in 1..4 {
            let memory = Memory::default();
            let mut first = create(&memory);
            (0..own_writes).for_each(|_| vote(&mut first, "same").unwrap());
            let mut second = open(&memory);
            first.require_sole_writer().unwrap();
            (0..other_writes).for_each(|_| vote(&mut second, "same").unwrap());
            assert_stopped(&memory, &mut first);
            vote(&mut second, "goes on").unwrap();
        }
    }
}

#[test]
fn of_two_writes_of_one_generation_the_one_that_was_overwritten_is_stopped() {
    let memory = Memory::default();
    let mut first = create(&memory);
    let other = memory.copy();
    vote(&mut open(&other), "second").unwrap();
    vote(&mut first, "first").unwrap();
    memory.edit("state", |bytes| *bytes = other.get("state").unwrap());
    assert_stopped(&memory, &mut first);
}

#[test]
fn damage_and_an_older_state_stop_no_writer() {
    type Accident = fn(&mut Vec<u8>, &[u8]);
    let accidents: [Accident; 7] = [
        |bytes, older| bytes.copy_from_slice(older),
        |bytes, _| bytes[15] ^= 1,
        |bytes, _| bytes[SLOT_DISTANCE + 15] ^= 1,
        |bytes, _| bytes[4] = 99,
        |bytes, _| bytes.fill(0xff),
        |bytes, _| bytes.truncate(SLOT_DISTANCE + 100),
        |bytes, _| bytes.clear(),
    ];
    for (nth, accident) in accidents.into_iter().enumerate() {
        for writes in 1..3 {
            let memory = Memory::default();
            let mut file = create(&memory);
            let older = memory.get("state").unwrap();
            (0..writes).for_each(|_| vote(&mut file, "own").unwrap());
            memory.edit("state", |bytes| accident(bytes, &older));
            assert!(file.require_sole_writer().is_ok(), "accident {nth}");
            (0..3).for_each(|_| vote(&mut file, "goes on").unwrap());
        }
    }
}

#[test]
fn a_failed_read_stops_no_writer() {
    let memory = Memory::default();
    let state = create(&memory).current().clone();
    let bytes = memory.get("state").unwrap();
    let known = KnownSlots::of(&bytes, &bytes);
    vote(&mut open(&memory), "second").unwrap();
    let mut storage = Hooked::new(memory, |_| ());
    for (unreadable, has_rival) in [(0..0, true), (0..u64::MAX, false)] {
        storage.unreadable = unreadable;
        let file = storage.open("state", Access::Read).unwrap();
        assert_eq!(known.has_rival(&*file, SLOT_DISTANCE, &state), has_rival);
    }
}

#[test]
fn a_state_that_is_read_back_as_another_value_is_still_the_writers_own() {
    let memory = Memory::default();
    let mut file = create(&memory);
    file.write(State { kind: Some(Kind::Unknown(5)), ..file.current().clone() }).unwrap();
    assert_ne!(open(&memory).current(), file.current());
    file.require_sole_writer().unwrap();
    // A misdirected write puts it into both slots.
    memory.edit("state", |bytes| bytes.copy_within(SLOT_DISTANCE.., 0));
    vote(&mut file, "goes on").unwrap();
}

#[test]
fn a_state_that_a_failed_write_leaves_in_the_page_cache_stops_no_writer() {
    let faults = [
        (0, SimFault::Errno(EIO)),
        (0, SimFault::Errno(ENOSPC)),
        (0, SimFault::ShortWrite),
        (1, SimFault::Errno(EIO)),
        (1, SimFault::Errno(ENOSPC)),
    ];
    let mut newer_in_cache = 0;
    for seed in 0..40 {
        for (call, fault) in faults {
            let disk = SimDisk::new(seed);
            let mut file = create(&disk);
            disk.fail_at(call, fault);
            vote(&mut file, "fails").unwrap_err();
            assert!(file.require_sole_writer().is_ok(), "seed {seed}, {fault}");

            let disk = disk.kill();
            let mut next = open(&disk);
            let (cached, _) = crate::format::newest(&disk.content("state").unwrap()).unwrap();
            newer_in_cache += u32::from(cached.generation > next.current().generation);
            assert!(next.require_sole_writer().is_ok(), "seed {seed}, {fault}");
            next.settle().unwrap();
            (0..3).for_each(|_| vote(&mut next, "goes on").unwrap());
        }
    }
    assert!(newer_in_cache > 0);
}

#[test]
fn a_writer_whose_write_has_found_no_space_still_notices_a_second_one() {
    let disk = SimDisk::new(1);
    let mut file = create(&disk);
    disk.fail_at(0, SimFault::Errno(ENOSPC));
    assert!(matches!(vote(&mut file, "refused"), Err(Error::NoSpace { .. })));
    drop(file.take_lock());
    // An open overwrites both slots.
    crate::Log::builder("sim").disk(&disk).open().unwrap();
    assert!(file.require_sole_writer().is_err());
}

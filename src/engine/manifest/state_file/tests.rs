use std::assert_matches;

use super::*;
use crate::io::mem::Memory;
use crate::io::{SimDisk, SimFault};

fn create_new(storage: &dyn Storage, shard: ShardId) -> Result<StateFile> {
    StateFile::create_with(storage, StateFile::first_state(shard, None, 1)?)
}

fn reopen(memory: &Memory) -> StateFile {
    let names = memory.list().unwrap();
    match StateFile::open(memory, ShardId::SINGLE, &names, true).unwrap() {
        StateOnDisk::Valid(file) => file,
        other => panic!("{other:?}"),
    }
}

// Checks promise 6.
#[test]
fn every_write_goes_into_the_slot_that_does_not_count() {
    let memory = Memory::default();
    let mut file = create_new(&memory, ShardId::SINGLE).unwrap();
    for last_seq in 1..6 {
        let before = memory.get("state").unwrap();
        file.write(State { last_seq, ..file.current().clone() }).unwrap();
        let after = memory.get("state").unwrap();
        let kept = usize::from(last_seq % 2 == 0) * SLOT_DISTANCE..;
        assert_eq!(before[kept.start..][..SLOT_BYTES], after[kept.start..][..SLOT_BYTES]);
        assert_eq!(reopen(&memory).current(), file.current());
    }
}

#[test]
fn a_write_torn_anywhere_leaves_the_state_before_it() {
    let memory = Memory::default();
    let mut file = create_new(&memory, ShardId::SINGLE).unwrap();
    let before = file.current().clone();
    file.write(State { last_seq: 9, ..before.clone() }).unwrap();
    for len in [0, 1, 512, 4095] {
        let torn = memory.copy();
        torn.edit("state", |bytes| bytes[SLOT_DISTANCE + len..].fill(0));
        let counts = if len < 104 { &before } else { file.current() };
        assert_eq!(reopen(&torn).current(), counts, "torn after {len} bytes");
    }
}

// Checks promise 4.
#[test]
fn a_torn_write_is_not_completed_by_a_later_torn_write() {
    let memory = Memory::default();
    let mut file = create_new(&memory, ShardId::SINGLE).unwrap();
    file.write(State { last_seq: 9, ..file.current().clone() }).unwrap();
    memory.edit("state", |bytes| bytes[SLOT_DISTANCE + SECTOR_BYTES..].fill(0xff));
    for settled in [false, true] {
        let memory = memory.copy();
        let mut file = reopen(&memory);
        let shown = file.current().last_seq;
        assert_eq!(shown, 0);
        if settled {
            file.settle().unwrap();
        }
        let before = memory.get("state").unwrap();
        let slot = (1 - file.slot) * SLOT_DISTANCE;
        file.write(State { last_seq: 3, ..file.current().clone() }).unwrap();
        memory.edit("state", |bytes| {
            bytes[slot..][..SECTOR_BYTES].copy_from_slice(&before[slot..][..SECTOR_BYTES]);
        });
        let came_back = reopen(&memory).current().last_seq == 9;
        assert_eq!(came_back, !settled);
    }
}

#[test]
fn after_a_failed_sync_the_next_writer_and_its_readers_see_what_is_on_the_disk() {
    let open = |disk: &SimDisk, to_write| {
        let found = StateFile::open(disk, ShardId::SINGLE, &disk.names(), to_write).unwrap();
        let StateOnDisk::Valid(file) = found else { panic!("{found:?}") };
        file
    };
    for seed in 0..40 {
        let disk = SimDisk::new(seed);
        let mut file = create_new(&disk, ShardId::SINGLE).unwrap();
        disk.fail_at(1, SimFault::Errno(5));
        assert!(file.write(State { last_seq: 9, ..file.current().clone() }).is_err());
        let disk = disk.kill();
        let mut file = open(&disk, true);
        file.settle().unwrap();
        assert_eq!(open(&disk, false).current(), file.current(), "seed {seed}");
        assert_eq!(open(&disk.crash(), false).current(), file.current(), "seed {seed}");
    }
}

#[test]
fn a_cut_that_was_finished_does_not_begin_again_when_the_newer_slot_goes_bad() {
    let memory = Memory::default();
    let mut file = create_new(&memory, ShardId::SINGLE).unwrap();
    let mut cutting = State { cutting: true, ..file.current().clone() };
    cutting.cuts.add(4);
    file.write(cutting.clone()).unwrap();
    file.write(State { cutting: false, ..cutting }).unwrap();
    let crashed_before = memory.copy();
    file.settle().unwrap();
    reopen(&crashed_before).settle().unwrap();
    for memory in [memory, crashed_before] {
        for slot in [0, 1] {
            let memory = memory.copy();
            memory.edit("state", |bytes| bytes[slot * SLOT_DISTANCE + 40] ^= 1);
            let left = reopen(&memory);
            assert_eq!((left.current().cuts.newest(), left.current().cutting), (Some(4), false));
            assert!(left.was_torn());
        }
    }
}

// Checks promise 8.
#[test]
fn the_file_gets_its_name_when_it_is_durable() {
    let memory = Memory::default();
    memory.put("state.tmp", vec![1; 100]);
    create_new(&memory, ShardId::SINGLE).unwrap();
    assert_eq!(
        memory.changes(),
        [
            "remove state.tmp",
            "create state.tmp",
            "write state.tmp",
            "sync state.tmp",
            "rename state",
            "sync ."
        ]
    );
}

#[test]
fn a_state_that_cannot_be_counted_is_not_written() {
    let memory = Memory::default();
    let mut file = create_new(&memory, ShardId::SINGLE).unwrap();
    assert!(file.require_generations().is_ok());
    file.current.generation = u64::MAX - GENERATIONS_KEPT;
    file.write(file.current.clone()).unwrap();
    assert!(matches!(file.require_generations(), Err(Error::StatesUsedUp)));
    while file.current.generation < u64::MAX {
        file.write(file.current.clone()).unwrap();
    }
    let before = memory.get("state");
    let next = State { last_seq: 9, ..file.current.clone() };
    assert!(matches!(file.write(next), Err(Error::StatesUsedUp)));
    assert_eq!(memory.get("state"), before);
    assert_eq!(reopen(&memory).current(), file.current());
}

/// Two processes create a log concurrently, and the `lock` file is deleted in between.
#[cfg(unix)]
#[test]
fn only_one_process_creates_the_file_and_the_slower_one_fails_with_locked() {
    use crate::io::StdStorage;
    let dir = tempfile::tempdir().unwrap();
    let storage = StdStorage::new(dir.path());
    let create = || create_new(&storage, ShardId::SINGLE);
    let is_locked = |made: Result<StateFile>| matches!(made, Err(Error::Locked { .. }));
    {
        let begun = storage.open("state.tmp", Access::Create).unwrap();
        let _guard = begun.lock();
        assert!(is_locked(create()), "it is being created");
    }
    let file = create().unwrap();
    assert!(is_locked(create()), "it was created a moment ago");
    let open = || StateFile::open(&storage, ShardId::SINGLE, &storage.list().unwrap(), true);
    assert!(matches!(open(), Err(Error::Locked { .. })));
    drop(file);
    assert!(matches!(open().unwrap(), StateOnDisk::Valid(_)));
    storage.open("state", Access::Write).unwrap().set_bytes(0).unwrap();
    create().unwrap();
}

#[cfg(target_os = "linux")]
#[test]
fn a_new_file_is_written_through_the_descriptor_that_holds_its_lock() {
    let dir = tempfile::tempdir().unwrap();
    let storage = crate::io::StdStorage::new(dir.path());
    let new = create_new(&storage, ShardId::SINGLE);
    // Only the descriptor that holds a lock can take it again.
    assert!(new.unwrap().file.lock().unwrap().is_some());
}

#[test]
fn the_state_of_another_shard_is_unreadable() {
    let memory = Memory::default();
    create_new(&memory, ShardId(3)).unwrap();
    memory.put("state", memory.get("s00003-state").unwrap());
    let found = StateFile::open(&memory, ShardId::SINGLE, &memory.names(), false).unwrap();
    assert_matches!(found, StateOnDisk::Unreadable);
}

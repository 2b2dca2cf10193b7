use std::time::Duration;

use super::*;
use crate::Log;
use crate::clock::Reading;
use crate::io::hooked::Hooked;
use crate::io::{SimDisk, SimFault, StorageFile};

const EIO: i32 = 5;

fn read(file: &dyn StorageFile) -> Result<Vec<u8>> {
    Ok(Content::read(file, FILE_BYTES)?.bytes)
}

#[test]
fn the_durable_slot_is_not_overwritten_while_a_newer_one_is_only_in_the_cache() {
    let time = |wall_nanos| {
        let mut time = LogTime::default();
        let now = Reading { wall_nanos, ..Reading::default() };
        time.resume(now, Seq::NONE, None, Duration::ZERO);
        time
    };
    let mut misleading = 0;
    for seed in 0..20 {
        let disk = SimDisk::new(seed);
        let mut state = StateFile::first_state(ShardId::SINGLE, None, 1).unwrap();
        let epoch = new_epoch(EpochReason::Open, Seq::NONE, None).unwrap();
        stage_epoch(&disk, &mut state, epoch, time(1)).unwrap();
        let before = disk.calls();
        note_time(&disk, &state, time(2)).unwrap();
        // The sync is the last call.
        disk.fail_at(disk.calls() - before - 1, SimFault::Errno(EIO));
        assert!(note_time(&disk, &state, time(3)).is_err());
        let file = disk.open("history", Access::Read).unwrap();
        let durable = read(&Uncached(&*file)).unwrap();
        let (slot, _) = current(&durable, &state).unwrap();
        let (cached_slot, _) = current(&read(&*file).unwrap(), &state).unwrap();
        misleading += usize::from(cached_slot != slot);
        note_time(&disk, &state, time(4)).unwrap();
        let kept = slot * SLOT_BYTES..(slot + 1) * SLOT_BYTES;
        assert!(read(&*file).unwrap()[kept.clone()] == durable[kept], "seed {seed}");
    }
    assert!(misleading > 0);
}

/// A closed log that was opened `opens` times.
fn opened(opens: usize) -> (SimDisk, State, History) {
    let mut disk = SimDisk::new(0);
    let mut last = None;
    for _ in 0..opens {
        let log = Log::builder("sim").segment_bytes(64 << 10).disk(&disk).open().unwrap();
        log.append("record").unwrap();
        last = Some((log.consumers().state().unwrap(), log.consumers().history().unwrap()));
        log.close().unwrap();
        disk = disk.kill();
    }
    let (state, history) = last.unwrap();
    (disk, state, history)
}

#[test]
fn only_an_unreadable_block_with_the_current_history_costs_it() {
    for opens in [2, 3] {
        let mut failures = 0;
        for block in (0..FILE_BYTES as u64).step_by(4096) {
            let (disk, state, history) = opened(opens);
            let mut storage = Hooked::new(disk, |_| ());
            storage.unreadable = block..block + 4096;
            match load(&storage, &state) {
                Ok(found) => assert_eq!(found, history),
                Err(error) => {
                    assert!(error.to_string().contains("remove that file"), "{error}");
                    assert_eq!(load_or_lose(&storage, &state).unwrap(), History::default());
                    failures += 1;
                }
            }
        }
        assert_eq!(failures, 1);
    }
}

#[test]
fn no_single_failed_look_of_an_open_costs_the_history() {
    let open = |disk: &SimDisk| Log::builder("sim").segment_bytes(64 << 10).disk(disk).open();
    let (disk, ..) = opened(3);
    let before = disk.calls();
    let _log = open(&disk).unwrap();
    let mut survived = 0;
    for call in 0..disk.calls() - before {
        let (disk, ..) = opened(3);
        disk.fail_at(call, SimFault::Errno(EIO));
        let Ok(log) = open(&disk) else { continue };
        if disk.struck().iter().any(|call| !call.contains("sync")) {
            assert_eq!(log.consumers().history().unwrap().epochs().len(), 4, "{:?}", disk.struck());
            survived += 1;
        }
    }
    assert!(survived > 0);
}

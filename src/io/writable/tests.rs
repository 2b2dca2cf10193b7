use super::*;
use crate::io::{Access, SimDisk, SimFault, Storage};

static OLD: [u8; 20_000] = [1; 20_000];

/// A durable file `a` that has another link.
fn linked(seed: u64) -> (SimDisk, Box<dyn StorageFile>) {
    let disk = SimDisk::copying_on_write(seed);
    let file = disk.open("a", Access::Create).unwrap();
    file.write_at(&OLD, 0).unwrap();
    file.sync().and(disk.sync_dir()).and(disk.sync_parent()).unwrap();
    disk.link("a");
    (disk, file)
}

#[test]
fn a_fault_at_any_call_loses_neither_the_old_content_nor_a_synced_change() {
    const CALLS_MAX: u64 = 12;
    for fault in [SimFault::PowerCut, SimFault::Errno(5)] {
        for seed in 0..10 * CALLS_MAX {
            let (disk, file) = linked(seed);
            disk.fail_at(seed % CALLS_MAX, fault);
            let _may_fail = file.write_at(&[2; 512], 512);
            let is_synced = file.write_at(&[2; 512], 0).and_then(|()| file.sync()).is_ok();
            assert!(disk.struck().is_empty() || seed % CALLS_MAX < CALLS_MAX - 1, "more calls");
            let after = disk.crash();
            let content = after.content("a").unwrap();
            assert!(content.get(1024..) == OLD.get(1024..), "{fault}, seed {seed}");
            assert!(!is_synced || content[..512] == [2; 512], "{fault}, seed {seed}");
            assert!(after.changed_links().is_empty());
        }
    }
}

#[test]
fn the_lock_moves_to_the_copy() {
    let (disk, file) = linked(1);
    let old = disk.open("a", Access::Read).unwrap();
    let _lock = file.lock().unwrap();
    assert!(matches!(disk.open("a", Access::Read).unwrap().lock(), Err(Error::Locked { .. })));
    assert!(old.lock().is_ok());
}

#[test]
fn a_change_has_no_effect_if_the_copy_does_not_fit() {
    let (disk, file) = linked(1);
    disk.set_capacity(Some(30_000));
    let _lock = file.lock().unwrap();
    assert!(file.write_at(b"new", 0).unwrap_err().is_shortage());
    assert_eq!(disk.names(), ["a"]);
    assert!(matches!(disk.open("a", Access::Read).unwrap().lock(), Err(Error::Locked { .. })));
    assert!(disk.changed_links().is_empty());
    disk.set_capacity(None);
    file.write_at(b"new", 0).unwrap();
}

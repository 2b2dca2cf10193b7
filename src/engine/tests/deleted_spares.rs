//! Another program, such as a temp cleaner, deletes spares and recycled segments of an open log.

use super::*;
use crate::io::Storage;

/// Deletes every `*.tmp` file and returns how many there were.
fn clean(storage: &dyn Storage) -> usize {
    let names = storage.list().unwrap();
    names.iter().filter(|name| name.ends_with(".tmp") && storage.remove(name).is_ok()).count()
}

fn record(n: u8) -> Vec<u8> {
    vec![n; 100 + usize::from(n % 4) * 1500]
}

fn content(log: &Log) -> Vec<Vec<u8>> {
    log.reader().unwrap().map(|record| record.unwrap().into_data()).collect()
}

#[test]
fn deleted_spares_are_replaced_on_a_real_disk() {
    for backend in [BackendKind::Std, BackendKind::Auto] {
        let dir = tempfile::tempdir().unwrap();
        let storage = StdStorage::new(dir.path());
        let log = Log::builder(dir.path()).backend(backend).segment_bytes(16_384).open().unwrap();
        let ballasts = usize::from(log.backend().copy_on_write);
        assert_eq!(clean(&storage), 1 + ballasts);
        for n in 0..16 {
            log.append(record(n)).unwrap();
            clean(&storage);
        }
        assert!(log.metrics().rotations > 2);
        log.close().unwrap();
        assert_eq!(records(dir.path()), (0..16).map(record).collect::<Vec<_>>());
    }
}

/// The cleaner runs between any two steps, so it also hits spares with writes in flight, and their
/// replacements.
#[test]
fn a_spare_may_be_deleted_at_any_step_and_acknowledged_records_survive_a_power_cut() {
    let mut deleted = 0;
    for seed in 0..60_u64 {
        let disk = SimDisk::new(seed);
        let builder = Log::builder("sim").segment_bytes(16_384).queue_depth(3);
        let builder = builder.strategy(Some(Strategy::ALL[seed as usize % 3]));
        let builder = builder.direct_io(seed % 2 == 0);
        let levels = [Durability::Synced, Durability::Written];
        let builder = builder.durability(levels[seed as usize / 2 % 2]);
        let log = builder.clone().disk(&disk).open().unwrap();
        for n in 0..24 {
            drop(log.at(levels[usize::from(n / 5 % 2)]).submit(record(n)).unwrap());
            for step in 0..3 {
                log.step();
                if (u64::from(n) * 3 + step + seed) % (2 + seed % 11) == 0 {
                    deleted += clean(&disk);
                }
            }
        }
        log.flush().unwrap();
        assert_eq!(log.metrics().queued_bytes, 0, "seed {seed}");
        let after = builder.disk(&disk.crash()).open().unwrap();
        assert_eq!(content(&after), (0..24).map(record).collect::<Vec<_>>(), "seed {seed}");
    }
    assert!(deleted > 200, "{deleted} files");
}

#[test]
fn a_replacement_needs_no_more_disk_space_than_the_deleted_spare() {
    let disk = SimDisk::new(1);
    let log = Log::builder("sim").segment_bytes(16_384).disk(&disk).open().unwrap();
    log.append("one").unwrap();
    log.rotate().unwrap();
    repeat_while!(log.step());
    let names = disk.names();
    let used = names.iter().map(|name| disk.content(name).unwrap().len() as u64).sum();
    disk.set_capacity(Some(used));
    assert_eq!(clean(&disk), 1);
    log.append("two").unwrap();
    assert_eq!(content(&log), [b"one", b"two"]);
}

#[test]
fn deleted_recycled_segments_fail_neither_an_append_nor_the_close() {
    for appends_after in [0, 20] {
        let disk = SimDisk::new(1);
        let builder = Log::builder("sim").segment_bytes(16_384).recycle_segments(4);
        let log = builder.disk(&disk).open().unwrap();
        (0..20).for_each(|n| _ = log.append(record(n)).unwrap());
        repeat_while!(log.step());
        log.truncate_before(log.durable_seq()).unwrap();
        assert!(clean(&disk) > 2);
        (0..appends_after).for_each(|n| _ = log.append(record(n)).unwrap());
        log.close().unwrap();
        assert_eq!(log.metrics().spares_recycled, 0);
        assert_eq!(clean(&disk), 0, "the close removes the other spares");
    }
}

//! The number of syncs in a rotation, a truncation and an open, and power cuts between them.

use ringwal::{Builder, Log, Result, Seq, SimDisk, SimFault, Strategy, Verdict};

/// With `Dsync`, batches add no sync to the trace, and make nothing durable but themselves.
fn builder() -> Builder {
    Log::builder("sim").segment_bytes(8192).strategy(Some(Strategy::Dsync))
}

/// Each record needs a segment of its own. The lengths vary, so that stale bytes follow some.
fn record(seq: Seq) -> Vec<u8> {
    vec![seq.get() as u8; 7000 - seq.get() as usize % 5 * 600]
}

fn append(log: &Log) -> Result<Seq> {
    log.append(record(log.appended_seq().next()))
}

fn append_and_truncate(log: &Log) -> Result<()> {
    log.truncate_before(append(log)?).map(drop)
}

/// The number of calls in the trace that contain `words`.
fn count(disk: &SimDisk, words: &str) -> usize {
    disk.trace().iter().filter(|line| line.contains(words)).count()
}

#[test]
fn with_recycled_files_a_rotation_and_a_truncation_cost_one_sync_each() {
    let disk = SimDisk::new(1);
    let log = builder().recycle_segments(16).disk(&disk).open().unwrap();
    for _ in 0..8 {
        append(&log).unwrap();
    }
    for _ in 0..3 {
        append_and_truncate(&log).unwrap();
    }
    disk.start_trace();
    let mut truncations = 0;
    for _ in 0..20 {
        let freed = log.truncate_before(append(&log).unwrap()).unwrap();
        truncations += usize::from(freed.segments > 0);
    }
    assert!(truncations > 0);
    assert_eq!(count(&disk, "sync directory"), 20);
    assert_eq!(count(&disk, "sync state"), truncations);
    assert_eq!(count(&disk, "sync"), 20 + truncations, "{:#?}", disk.trace());
}

#[test]
fn a_new_file_and_a_removal_cost_one_more_sync() {
    let disk = SimDisk::new(1);
    let log = builder().spare_segments(0).recycle_segments(0).disk(&disk).open().unwrap();
    append(&log).unwrap();
    disk.start_trace();
    for _ in 0..20 {
        append(&log).unwrap();
    }
    assert_eq!(count(&disk, "sync"), 2 * 20, "{:#?}", disk.trace());
    disk.start_trace();
    log.truncate_before(log.durable_seq()).unwrap();
    assert_eq!(count(&disk, "sync"), 2, "{:#?}", disk.trace());
}

#[test]
fn creating_and_recovering_a_log_take_few_syncs() {
    let disk = SimDisk::new(1);
    for expected in [8, 7] {
        disk.start_trace();
        let log = builder().disk(&disk).open().unwrap();
        assert_eq!(count(&disk, "sync"), expected, "{:#?}", disk.trace());
        append(&log).unwrap();
        log.close().unwrap();
    }
}

#[test]
fn a_power_cut_while_files_are_recycled_loses_and_revives_no_record() {
    for seed in 0..1000 {
        let disk = SimDisk::new(seed);
        let log = builder().disk(&disk).open().unwrap();
        disk.fail_at(seed % 200, SimFault::PowerCut);
        assert!((0..200).any(|_| append_and_truncate(&log).is_err()), "seed {seed}");
        let first_seq = log.first_seq();
        let durable_seq = log.durable_seq();

        let log = builder().disk(&disk.crash()).open().unwrap();
        assert!(log.first_seq() >= first_seq, "seed {seed}");
        assert!(log.first_seq() <= durable_seq.max(Seq::FIRST), "seed {seed}");
        let mut next_seq = log.first_seq();
        for found in log.reader().unwrap() {
            assert!(found.unwrap().data() == record(next_seq), "seed {seed}");
            next_seq = next_seq.next();
        }
        assert!(next_seq > durable_seq, "seed {seed}");
    }
}

#[test]
fn a_closed_log_of_recycled_files_is_clean_after_a_power_cut() {
    for seed in 0..50 {
        let disk = SimDisk::new(seed);
        let log = builder().disk(&disk).open().unwrap();
        for _ in 0..10 + seed % 5 {
            append_and_truncate(&log).unwrap();
        }
        log.close().unwrap();
        let log = builder().disk(&disk.crash()).open().unwrap();
        assert_eq!(log.recovery().verdict, Verdict::Clean, "seed {seed}");
    }
}

//! Long runs of zeros never land on a record, and need no space of their own.

use ringwal::{Log, Result, Seq, SimDisk, SimFault};
use support::rng::Rng;

use crate::seeds::assert_each_seed;

const SHORT_RUN_BYTES: u64 = 256 << 10;

/// Opens the log, and leaves its first segment, which is filled in advance.
fn open(disk: &SimDisk) -> Log {
    let builder = Log::builder("sim").always_long_runs().batch_bytes(1 << 20);
    let log = builder.segment_bytes(2 << 20).disk(disk).open().unwrap();
    append_alone(&log);
    log.rotate().unwrap();
    log
}

/// No byte is zero, and the sizes vary from 20 to 120 KB.
fn record(seq: Seq) -> Vec<u8> {
    vec![1 + (seq.get() % 255) as u8; 20_000 + (seq.get() * 37_003 % 100_000) as usize]
}

/// Appends one record, and returns the zeros of its write.
fn append_alone(log: &Log) -> u64 {
    let before = log.metrics();
    log.append(record(log.appended_seq().next())).unwrap();
    assert_eq!(log.metrics().batches, before.batches + 1);
    log.metrics().zero_bytes - before.zero_bytes
}

/// Keeps several records in flight, and notes those that are acknowledged.
fn append_groups(log: &Log, rng: &mut Rng, acknowledged: &mut Seq) -> Result<()> {
    for _ in 0..8 {
        let submit = |_| log.submit(record(log.appended_seq().next()));
        for commit in (0..rng.between(1, 5)).map(submit).collect::<Result<Vec<_>>>()? {
            log.run_until(|| commit.is_done());
            *acknowledged = commit.wait()?;
        }
    }
    Ok(())
}

fn assert_whole(log: &Log, acknowledged: Seq) {
    assert!(log.appended_seq() >= acknowledged);
    let records = log.reader().unwrap().map(Result::unwrap);
    let intact = records.filter(|it| it.data() == record(it.seq())).map(|it| it.seq().get());
    assert!(intact.eq(1..=log.appended_seq().get()));
}

#[test]
fn acknowledged_records_survive_power_cuts_among_long_runs() {
    assert_each_seed(20, |seed| {
        let (mut disk, mut rng) = (SimDisk::new(seed), Rng::new(seed));
        let mut log = open(&disk);
        for _ in 0..2 {
            assert!(append_alone(&log) > SHORT_RUN_BYTES);
            let mut acknowledged = log.durable_seq();
            disk.fail_at(rng.below(40), SimFault::PowerCut);
            let outcome = append_groups(&log, &mut rng, &mut acknowledged);
            assert!(outcome.is_ok() || disk.is_off(), "{outcome:?}");
            disk = disk.crash();
            log = open(&disk);
            assert_whole(&log, acknowledged);
        }
    });
}

#[test]
fn a_long_run_fits_on_a_full_disk() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    disk.set_capacity(Some(0));
    assert!(append_alone(&log) > SHORT_RUN_BYTES);
    assert_whole(&log, Seq::new(2));
}

#[test]
fn a_disk_that_copies_on_write_gets_no_zeros() {
    assert_eq!(append_alone(&open(&SimDisk::copying_on_write(1))), 0);
}

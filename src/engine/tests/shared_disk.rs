//! A log that was busy, on a disk that another program fills. Each seeded history also runs in a
//! log that cannot become busy, which must get no further.

use std::time::Instant;

use support::rng::Rng;

use crate::engine::supply::busy::IDLE_AFTER;
use crate::engine::tests::busy::{append, check_space, fill, record, settle, used_bytes};
use crate::io::SimDisk;
use crate::{Error, Log, Retention, Seq};

const LIMIT: u64 = Retention::BYTES_MIN;
/// The disk space of a record.
const RECORD_BYTES: u64 = 4096;

#[derive(Clone, Copy, Debug, PartialEq)]
enum FreedBy {
    Truncation,
    Limit,
    Spool,
}

/// Returns the number of the first record that is refused, or `u64::MAX`.
fn first_refused(seed: u64, freed_by: FreedBy, is_busy: bool) -> u64 {
    let mut rng = Rng::new(seed);
    let start = Instant::now();
    let segment_records = rng.between(2, 4);
    // An early rotation leaves a short file, which must grow when it is reused.
    let rotations_percent = rng.pick(&[0, 0, 5]);
    let lag = rng.pick(&[0, 1, 2, 3, 5, 9]) * segment_records;
    let round_records = rng.between(1, 3 * segment_records);
    // The file system does not report that a quota is used up.
    let reported_bytes = rng.pick(&[0, 1 << 30]);
    let mut full_from = lag + rng.between(16, 32) * segment_records;
    if freed_by == FreedBy::Limit || freed_by == FreedBy::Spool && rng.percent(50) {
        full_from += LIMIT / RECORD_BYTES;
    }
    let calm_from = full_from - rng.pick(&[0, 0, 3, 10]) * segment_records;

    let mut builder = Log::builder("sim").batch_bytes(4096).queue_bytes(16_384);
    builder = builder.always_busy(segment_records * RECORD_BYTES);
    if !is_busy {
        builder = builder.recycle_segments(2);
    }
    if freed_by != FreedBy::Truncation {
        let limit = Retention::new().bytes(LIMIT).beyond_checkpoint(true);
        builder = builder.retention(limit.refuse_when_full(freed_by == FreedBy::Spool));
    }
    let disk = SimDisk::new(seed);
    let log = builder.disk(&disk).open().unwrap();
    let mut sink = log.consumer("sink").unwrap();
    let mut committed = 0;

    let others_act = |seq: u64| {
        settle(&log);
        assert!(freed_by == FreedBy::Truncation || used_bytes(&disk) <= LIMIT, "seed {seed}");
        let mut free_bytes = if seq < calm_from { 1 << 30 } else { 100_000 };
        if seq >= full_from {
            fill(&disk);
            free_bytes = reported_bytes;
        }
        log.shared().queue().supply.set_free_bytes(free_bytes);
    };
    // A simulated log has no thread that applies retention before a refusal.
    let retain = |seq| {
        if freed_by != FreedBy::Truncation {
            log.apply_retention().unwrap();
        }
        others_act(seq);
    };
    for seq in 1..full_from + 2 * lag + 24 * segment_records {
        retain(seq);
        let appended = append(&log, 1).or_else(|_| {
            retain(seq);
            append(&log, 1)
        });
        match appended {
            Ok(()) => others_act(seq),
            Err(Error::NoSpace { .. } | Error::LogFull { .. }) if seq >= full_from => return seq,
            Err(error) => panic!("seed {seed}, busy: {is_busy}, record {seq}: {error}"),
        }
        if seq < full_from && rng.percent(rotations_percent) {
            log.rotate().unwrap();
        }
        let is_stalled = rng.percent(10);
        if seq % round_records == 0 && seq > committed + lag && !is_stalled {
            let last = sink.nth((seq - lag - committed - 1) as usize).unwrap().unwrap();
            assert!(last.data() == record(last.seq()), "seed {seed}");
            sink.commit(last.position()).unwrap();
            committed = seq - lag;
            if freed_by == FreedBy::Truncation {
                log.truncate_before(Seq::new(seq + 1)).unwrap();
            }
        }
        let is_idle = rng.percent(3);
        check_space(&log, &disk, if is_idle { Instant::now() + IDLE_AFTER } else { start });
    }
    u64::MAX
}

fn compare(freed_by: FreedBy, seeds: u64) {
    let mut survivors = 0;
    for seed in 0..support::short_or_full(seeds, 10 * seeds) {
        let usual = first_refused(seed, freed_by, false);
        let busy = first_refused(seed, freed_by, true);
        assert!(busy >= usual, "seed {seed}: record {busy} was refused");
        survivors += u64::from(usual == u64::MAX);
    }
    assert!(survivors > 0, "every history was too hard");
}

#[test]
fn a_truncated_log_survives_whatever_it_would_without_being_busy() {
    compare(FreedBy::Truncation, 16);
}

#[test]
fn a_log_at_its_byte_limit_survives_whatever_it_would_without_being_busy() {
    compare(FreedBy::Limit, 3);
}

#[test]
fn a_spool_survives_whatever_it_would_without_being_busy() {
    compare(FreedBy::Spool, 4);
}

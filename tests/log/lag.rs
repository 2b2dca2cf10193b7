//! A consumer's lag for the writer, after any kind of open, and for other processes.

use std::path::Path;

use ringwal::Durability::{Synced, Written};
use ringwal::{Builder, ConsumerOptions, Consumers, Log, Seq};
use support::rng::Rng;

fn builder(dir: &Path) -> Builder {
    Log::builder(dir).segment_bytes(1 << 20).spare_segments(0).note_after(None)
}

fn lags(consumers: &Consumers) -> Vec<u64> {
    consumers.list().unwrap().iter().map(|info| info.lag_bytes).collect()
}

/// The end of the last batch of each segment, by a scan of the whole log.
fn batch_bytes(dir: &Path) -> u64 {
    builder(dir).verify().unwrap().bytes
}

/// Compares the lags of a process that has not scanned the segments with the exact ones.
#[track_caller]
fn assert_close(dir: &Path, found: &[u64], exact: &[u64], context: &str) {
    let block = support::cached_unit_bytes();
    let mut large = support::segments(dir);
    // Everyone scans the last segment.
    large.pop();
    large.retain(|path| path.metadata().unwrap().len() > 16 * block);
    assert_eq!(found.len(), exact.len());
    for (found, exact) in found.iter().zip(exact) {
        let least = exact.saturating_sub(large.len() as u64 * block);
        assert!((least..=*exact).contains(found), "{found} of {exact}: {context}");
    }
}

/// Fills a segment with a few small batches, and perhaps a large one.
fn write_segment(log: &Log, rng: &mut Rng) {
    for _ in 0..rng.between(2, 4) {
        // Records may look like padding.
        let record = vec![rng.pick(&[0, b'~', 7]); rng.between(1, 5000) as usize];
        log.append(record).unwrap();
    }
    match rng.below(4) {
        0 => drop(log.append(vec![7; rng.between(70_000, 200_000) as usize]).unwrap()),
        1 => log.truncate_after(log.appended_seq().prev()).unwrap(),
        _ => {}
    }
    log.flush().unwrap();
}

#[test]
fn everyone_counts_each_segment_up_to_the_end_of_its_last_batch_or_a_block_less_if_it_is_large() {
    for seed in 0..u64::from(support::cases(4)) {
        let mut rng = Rng::new(seed);
        let dir = tempfile::tempdir().unwrap();
        let builder = || builder(dir.path()).durability([Synced, Written][seed as usize % 2]);
        let log = builder().open().unwrap();
        drop(log.consumer("first").unwrap());
        let mut second = log.consumer("second").unwrap();
        for segment in 0..6 {
            log.rotate().unwrap();
            write_segment(&log, &mut rng);
            if segment == 2 {
                let record = second.nth(log.durable_seq().get() as usize - 2).unwrap().unwrap();
                second.commit(record.position()).unwrap();
            }
            let of_writer = lags(&log.consumers());
            assert_eq!(of_writer[0], batch_bytes(dir.path()), "seed {seed}, segment {segment}");
            let context = format!("seed {seed}, segment {segment}");
            assert_close(dir.path(), &lags(&builder().consumers()), &of_writer, &context);
        }
        let expected = lags(&log.consumers());
        log.checkpoint(log.durable_seq(), "").unwrap();
        log.close().unwrap();
        let of_files = lags(&builder().consumers());
        assert_close(dir.path(), &of_files, &expected, &format!("seed {seed}, closed"));
        for is_fast in [false, true] {
            let log = builder().fast_open(is_fast).open().unwrap();
            assert_eq!(log.recovery().unverified_before.is_some(), is_fast);
            let expected = if is_fast { &of_files } else { &expected };
            assert_eq!(lags(&log.consumers()), *expected, "seed {seed}, fast: {is_fast}");
        }
    }
}

#[test]
fn a_dry_run_and_a_truncation_after_any_open_keep_a_consumer_up_to_the_same_byte() {
    for is_fast in [false, true] {
        for excess in [0, 1] {
            let dir = tempfile::tempdir().unwrap();
            let log = builder(dir.path()).open().unwrap();
            for _ in 0..5 {
                log.rotate().and(log.append("small")).unwrap();
            }
            log.checkpoint(log.durable_seq(), "").and(log.close()).unwrap();
            let limit = batch_bytes(dir.path()) - excess;
            let options = ConsumerOptions::new().lag_bytes_max(Some(limit));
            drop(builder(dir.path()).consumers().open_with("audit", options).unwrap());

            let dry_run = builder(dir.path()).stats().unwrap().freed_before(Seq::new(5));
            let log = builder(dir.path()).fast_open(is_fast).open().unwrap();
            let freed = log.truncate_before(Seq::new(5)).unwrap();
            let expected = if excess == 0 { 0 } else { 4 };
            assert_eq!((dry_run.segments, freed.segments), (expected, expected), "fast: {is_fast}");
        }
    }
}

#[test]
fn zeros_at_the_end_of_a_large_batch_can_only_lower_the_lag_by_64_kib() {
    let dir = tempfile::tempdir().unwrap();
    let log = builder(dir.path()).open().unwrap();
    drop(log.consumer("audit").unwrap());
    log.append(vec![0; 300_000]).and(log.rotate()).and(log.append("last")).unwrap();
    let exact = batch_bytes(dir.path());
    let of_files = lags(&builder(dir.path()).consumers())[0];
    assert!((exact - (64 << 10)..=exact).contains(&of_files), "{of_files} of {exact}");
}

//! Fast open, scrubbing, and replay callbacks with their own error type.

use std::fs;
use std::path::Path;
use std::time::Duration;

use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{Builder, Corruption, Error, Log, Record, RecordRef, Restore, Result, Seq};
use support::releases::{copy_of, edit, segment};

fn fast(dir: &Path) -> Builder {
    Log::builder(dir).fast_open(true)
}

/// Writes records 1 to 12, three in each segment, and a checkpoint at 7.
fn write(dir: &Path) -> Vec<RecordRef> {
    let log = Log::open(dir).unwrap();
    for n in 1..=12 {
        log.append(format!("record {n}")).unwrap();
        if n % 3 == 0 {
            log.rotate().unwrap();
        }
    }
    log.checkpoint(Seq::new(7), "seven").unwrap();
    log.reader().unwrap().map(|record| record.unwrap().record_ref()).collect()
}

fn first_damage(mut records: impl Iterator<Item = Result<Record>>) -> Corruption {
    match records.find_map(Result::err) {
        Some(Error::Corrupt(damage)) => damage,
        other => panic!("{other:?}"),
    }
}

#[test]
fn damage_in_a_skipped_segment_is_reported_on_read_as_verify_reports_it() {
    let other = tempfile::tempdir().unwrap();
    write(other.path());
    let foreign = fs::read(segment(other.path(), 4)).unwrap();
    let last = support::batches_end(&foreign) - 1;
    let kinds: [&dyn Fn(&Path); 7] = [
        &|path| edit(path, |bytes| bytes[75] ^= 1),
        &|path| edit(path, |bytes| bytes[last] ^= 1),
        &|path| edit(path, |bytes| bytes.fill(0)),
        &|path| edit(path, |bytes| bytes.truncate(100)),
        &|path| edit(path, |bytes| bytes.truncate(last)),
        &|path| fs::write(path, &foreign).unwrap(),
        &|path| fs::remove_file(path).unwrap(),
    ];
    for (kind, damage) in kinds.into_iter().enumerate() {
        let dir = tempfile::tempdir().unwrap();
        let (dir, refs) = (dir.path(), write(dir.path()));
        damage(&segment(dir, 4));
        let expected = fast(dir).verify().unwrap().corruption.unwrap();
        assert_eq!(fast(dir).scrub(1 << 30, |_| ()).unwrap().corruption.unwrap(), expected);
        assert_eq!(first_damage(fast(dir).read_only().unwrap()), expected, "{kind}");

        let log = fast(dir).open().unwrap();
        assert_eq!(log.recovery().unverified_before, Some(Seq::new(10)));
        assert_eq!(log.append("new").unwrap().get(), 13);
        assert_eq!(first_damage(log.reader().unwrap()), expected, "{kind}");
        let page = log.reader_from(Seq::new(6)).unwrap();
        match kind {
            // Only an earlier record is damaged, and the search passes over it.
            0 => assert_eq!(page.map(Result::unwrap).count(), 8),
            _ => assert_eq!(first_damage(page), expected, "{kind}"),
        }
        assert_eq!(first_damage(log.reader().unwrap().rev()), expected, "{kind}");
        assert_eq!(first_damage(log.tail(Seq::FIRST).unwrap()), expected, "{kind}");
        if !segment(dir, 4).exists() {
            assert!(matches!(log.read(refs[4]), Err(Error::Corrupt(it)) if it == expected));
        }
        // The later segments stay readable, and freeing the damaged one repairs the log.
        assert_eq!(log.reader_from(Seq::new(7)).unwrap().map(Result::unwrap).count(), 7);
        log.truncate_before(Seq::new(7)).unwrap();
        assert_eq!(fast(dir).verify().unwrap().corruption, None);
    }
}

#[test]
fn a_fast_open_still_refuses_damage_that_it_sees() {
    let kinds: [&dyn Fn(&Path); 4] = [
        &|dir| edit(&segment(dir, 10), |bytes| bytes[75] ^= 1),
        &|dir| edit(&segment(dir, 4), Vec::clear),
        &|dir| fs::remove_file(segment(dir, 1)).unwrap(),
        &|dir| fs::remove_file(segment(dir, 10)).unwrap(),
    ];
    for damage in kinds {
        let dir = tempfile::tempdir().unwrap();
        write(dir.path());
        damage(dir.path());
        let expected = Log::builder(dir.path()).verify().unwrap().corruption.unwrap();
        assert!(matches!(fast(dir.path()).open(), Err(Error::Corrupt(it)) if it == expected));
    }
}

#[test]
fn a_replay_reads_only_the_segments_that_it_needs() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    write(dir);
    let mut seqs = Vec::new();
    let log = fast(dir).open_replaying(|at, _| {
        seqs.push(at.seq().get());
        Ok(())
    });
    assert_eq!((log.unwrap().recovery().unverified_before, seqs.len()), (None, 12));

    edit(&segment(dir, 4), |bytes| bytes.fill(7));
    let mut seqs = Vec::new();
    let log = fast(dir).open_restoring(|step| {
        seqs.push(match step {
            Restore::Checkpoint(checkpoint) => checkpoint.seq.get(),
            Restore::Record(record) => record.seq().get(),
        });
        Ok(())
    });
    assert_eq!(seqs, [7, 8, 9, 10, 11, 12]);
    assert_eq!(log.unwrap().recovery().unverified_before, Some(Seq::new(7)));
    assert!(matches!(Log::builder(dir).open_restoring(|_| Ok(())), Err(Error::Corrupt(_))));
}

#[test]
fn an_event_log_reads_what_its_checkpoint_and_its_window_need() {
    let event = |n| SignalEvent { entity_id: n, signal_type: 0, weight: 1.0, timestamp_nanos: 5 };
    let dir = tempfile::tempdir().unwrap();
    let open = |dedup_window| {
        // Each batch fills a segment.
        let (dir, segment_size) = (dir.path().to_path_buf(), 128);
        let config = WalConfig { dir, segment_size, dedup_window, ..WalConfig::default() };
        WalHandle::builder(config).fast_open(true).open().unwrap()
    };
    let (wal, ..) = open(Duration::ZERO);
    (1..=6).for_each(|n| assert_eq!(wal.append(event(n)).unwrap(), n));
    wal.checkpoint(4).unwrap();
    drop(wal);
    let (instant, day) = (Duration::from_nanos(1), Duration::from_secs(86_400));
    for (window, skipped) in [(Duration::ZERO, Some(5)), (instant, Some(5)), (day, None)] {
        let (wal, events, report) = open(window);
        assert_eq!(events, [event(5), event(6)]);
        assert_eq!(report.recovery.unverified_before, skipped.map(Seq::new));
        if window == day {
            assert_eq!(wal.append(event(1)).unwrap(), 0, "a duplicate");
        }
    }
}

#[test]
fn logs_of_the_earlier_releases_open_fast() {
    for (format, name) in [(1, "raw"), (1, "truncated"), (1, "torn"), (2, "truncated")] {
        let (_parent, dir) = copy_of(format, name);
        let old: Vec<_> = Log::builder(&dir).read_only().unwrap().map(Result::unwrap).collect();
        for _ in 0..3 {
            let log = fast(&dir).open().unwrap();
            assert!(log.recovery().unverified_before.is_some());
            assert!(
                log.reader().unwrap().map(Result::unwrap).collect::<Vec<_>>().starts_with(&old)
            );
            assert!(old.iter().all(|it| log.read(it.record_ref()).unwrap().data() == it.data()));
            log.append("new").unwrap();
        }
    }
}

#[test]
fn a_scrub_reports_what_verify_reports() {
    let dir = tempfile::tempdir().unwrap();
    let log = Log::open(dir.path()).unwrap();
    // The reads of a large batch are split, and begin at unaligned offsets.
    for bytes in [1, 700_001, 3 << 20, 5] {
        log.append(vec![7; bytes]).unwrap();
    }
    let mut seen = 0;
    let scrubbed = Log::builder(dir.path()).scrub(1 << 30, |bytes| seen += bytes).unwrap();
    assert_eq!((scrubbed.records, scrubbed.corruption), (4, None));
    assert!(seen >= scrubbed.bytes && seen > 3 << 20);
    let slow = Log::builder(dir.path()).scrub(0, |_| ());
    assert!(matches!(slow, Err(Error::Option { name: "rate", .. })));
}

#[test]
fn a_callback_returns_its_own_error_and_the_log_is_unchanged() {
    #[derive(Debug, PartialEq)]
    enum Own {
        Rejected(u64),
        Log(String),
    }
    impl From<Error> for Own {
        fn from(error: Error) -> Own {
            Own::Log(error.to_string())
        }
    }
    let check = |seq: Seq| if seq.get() < 9 { Ok(()) } else { Err(Own::Rejected(seq.get())) };
    let dir = tempfile::tempdir().unwrap();
    write(dir.path());
    let (before, log) = (support::snapshot(dir.path()), || Log::builder(dir.path()));
    let errors = [
        log().try_open_replaying(|at, _| check(at.seq())).err(),
        log().try_open_replaying_records(|record| check(record.seq())).err(),
        log()
            .try_open_restoring(|step| match step {
                Restore::Checkpoint(_) => Ok(()),
                Restore::Record(record) => check(record.seq()),
            })
            .err(),
        log().try_read_only_replaying(|at, _| check(at.seq())).err(),
        log().salvage().unwrap().try_for_each_record(|at, _| check(at.seq())).err(),
    ];
    assert_eq!(errors, [const { Some(Own::Rejected(9)) }; 5]);
    assert!(support::snapshot(dir.path()) == before);

    let _open = log().try_open_replaying(|_, _| Ok::<_, Own>(())).unwrap();
    let locked = log().open().unwrap_err().to_string();
    assert_eq!(log().try_open_replaying(|at, _| check(at.seq())).err(), Some(Own::Log(locked)));
}

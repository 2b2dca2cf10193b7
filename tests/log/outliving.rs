//! Readers that outlive their log never report the next writer's changes as damage.

use std::fs;
use std::path::Path;

use ringwal::{BackendKind, ConsumerError, ConsumerOptions, Error, Log, Record, Result, Seq};
use ringwal::{TailFrom, Verdict};

fn open(dir: &Path) -> Log {
    Log::builder(dir)
        .backend(BackendKind::Std)
        .segment_bytes(support::sixteen_units())
        .open()
        .unwrap()
}

/// Three segments of four records.
fn filled(dir: &Path) -> Log {
    let log = open(dir);
    for seq in 1..=12 {
        log.append("old").unwrap();
        if seq % 4 == 0 {
            log.rotate().unwrap();
        }
    }
    log
}

/// The last record that was returned, and the error that followed it.
fn drain(mut records: impl Iterator<Item = Result<Record>>) -> (u64, Option<Error>) {
    let mut last = 0;
    let read = records.try_for_each(|record| {
        let record = record?;
        assert_eq!(record.data(), b"old");
        last = record.seq().get();
        Ok(())
    });
    (last, read.err())
}

// Checks promise 19.
#[test]
fn readers_stop_at_a_cut_by_the_next_writer() {
    for cut in [4, 6] {
        let dir = tempfile::tempdir().unwrap();
        let log = filled(dir.path());
        let (reader, removed) = (log.reader().unwrap(), log.get(Seq::new(7)).unwrap().record_ref());
        let (tail, consumer) = (log.tail(TailFrom::First).unwrap(), log.consumer("a").unwrap());
        let mut ahead = log.tail(TailFrom::First).unwrap();
        ahead.nth(7).unwrap().unwrap();
        let mut feed = log.consumers().feed("copy", ConsumerOptions::new(), None).unwrap();
        log.close().unwrap();
        let log = open(dir.path());
        log.truncate_after(Seq::new(cut)).unwrap();
        (0..8).for_each(|_| _ = log.append("new").unwrap());

        assert!(matches!(reader.read(removed), Err(Error::Truncated { .. })));
        assert!(matches!(reader.get(removed.seq()), Err(Error::Closed)));
        assert!(matches!(drain(reader), (last, Some(Error::Truncated { .. })) if last == cut));
        assert!(matches!(drain(tail), (last, None) if last == cut));
        assert!(matches!(drain(consumer), (last, None) if last == cut));
        assert!(matches!(drain(ahead), (0, Some(Error::Truncated { .. }))));
        assert!(matches!(feed.next(std::time::Duration::ZERO), Err(Error::Closed)));
    }
}

#[test]
fn readers_report_the_records_that_the_next_writer_has_freed_and_recycled() {
    let dir = tempfile::tempdir().unwrap();
    let log = filled(dir.path());
    let (reader, tail) = (log.reader().unwrap(), log.tail(TailFrom::First).unwrap());
    let (kept, freed) = (log.reader_from(Seq::new(9)).unwrap(), log.get(Seq::FIRST).unwrap());
    let options = ConsumerOptions::new().lag_bytes_max(Some(1));
    let consumer = log.consumers().open_with("a", options).unwrap();
    drop(log);
    let log = open(dir.path());
    assert_eq!(log.truncate_before(Seq::new(9)).unwrap().segments, 2);
    let large = vec![7; support::sixteen_units() as usize * 5 / 8];
    (0..4).for_each(|_| _ = log.append(&large).unwrap());

    assert!(matches!(reader.read(freed.record_ref()), Err(Error::Truncated { .. })));
    for (_, error) in [drain(reader), drain(tail)] {
        assert!(matches!(error, Some(Error::Truncated { first_seq, .. }) if first_seq.get() == 9));
    }
    assert!(matches!(drain(consumer).1, Some(Error::Consumer(ConsumerError::Lost { .. }))));
    assert!(matches!(drain(kept), (12, None)));
}

#[test]
fn a_reader_of_a_closed_log_tells_another_log_from_damage() {
    let dir = tempfile::tempdir().unwrap();
    let log = filled(dir.path());
    let (damaged, replaced) = (log.reader().unwrap(), log.reader().unwrap());
    log.close().unwrap();
    fs::write(support::releases::segment(dir.path(), 5), [7; 100]).unwrap();
    assert!(matches!(drain(damaged), (4, Some(Error::Corrupt(_)))));
    for name in support::files(dir.path()) {
        fs::remove_file(dir.path().join(name)).unwrap();
    }
    drop(filled(dir.path()));
    assert!(matches!(drain(replaced).1, Some(Error::Closed)));
}

#[test]
fn a_scrub_finds_no_damage_in_a_log_that_is_reopened_and_truncated_under_it() {
    let changes: [fn(&Log); 2] = [
        |log| log.truncate_after(Seq::new(6)).unwrap(),
        |log| _ = log.truncate_before(Seq::new(9)).unwrap(),
    ];
    for change in changes {
        let dir = tempfile::tempdir().unwrap();
        let mut log = Some(filled(dir.path()));
        let report = Log::builder(dir.path()).scrub(u64::MAX, |_| {
            if log.take().is_some() {
                let log = open(dir.path());
                change(&log);
                (0..4).for_each(|_| _ = log.append([7; 40_000]).unwrap());
            }
        });
        assert_ne!(report.unwrap().verdict, Verdict::Corrupt);
    }
}

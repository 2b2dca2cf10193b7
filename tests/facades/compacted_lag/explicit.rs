//! Where a call of `compact` stops: at consumers, and beside iterators.

use ringwal::{Consumer, TailFrom};

use super::*;

/// Why `compact` has work to do.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Cause {
    DeletedKeys,
    DeletedStream,
    TruncatedStream,
}

const CAUSES: [Cause; 3] = [Cause::DeletedKeys, Cause::DeletedStream, Cause::TruncatedStream];

impl Cause {
    fn is_store(self) -> bool {
        self == Cause::DeletedKeys
    }

    /// Whether `deleted_remain` tells of these records.
    fn is_reported(self) -> bool {
        self != Cause::TruncatedStream
    }
}

/// What both kinds of log report.
#[derive(Debug, PartialEq)]
struct Outcome {
    copied_bytes: u64,
    deleted_remain: bool,
}

impl Compacting {
    fn remove(&self, group: u8, cause: Cause) {
        match self {
            Compacting::Streams(streams) if cause == Cause::DeletedStream => {
                streams.stream(u64::from(group)).unwrap().delete().unwrap();
            }
            _ => self.delete(group),
        }
    }

    fn outcome(&self) -> Outcome {
        match self {
            Compacting::Store(store) => {
                let done = store.compact().unwrap();
                Outcome { copied_bytes: done.copied.bytes, deleted_remain: done.deleted_remain }
            }
            Compacting::Streams(streams) => {
                let done = streams.compact().unwrap();
                Outcome { copied_bytes: done.copied_bytes, deleted_remain: done.deleted_remain }
            }
        }
    }

    /// An iterator that has yet to read group 2.
    fn reader(&self) -> Box<dyn Iterator<Item = ringwal::Result<()>>> {
        match self {
            Compacting::Store(store) => Box::new(store.iter().unwrap().map(|it| it.map(drop))),
            Compacting::Streams(streams) => {
                Box::new(streams.find(2).unwrap().entries(..).unwrap().map(|it| it.map(drop)))
            }
        }
    }

    fn is_lost(&self) -> bool {
        self.consumers().list().unwrap()[0].error.is_some()
    }
}

fn file_bytes(disk: &SimDisk) -> u64 {
    let segments = disk.names().into_iter().filter(|name| name.starts_with("wal-"));
    segments.map(|name| disk.content(&name).unwrap().len() as u64).sum()
}

#[track_caller]
fn assert_compact(log: &Compacting, disk: &SimDisk) {
    assert!(!log.outcome().deleted_remain);
    assert!(file_bytes(disk) < log.live_bytes() + 3 * SEGMENT_BYTES);
}

fn commit_all(consumer: &mut Consumer) {
    let records = std::iter::from_fn(|| consumer.next_timeout(Duration::ZERO).unwrap());
    let last = records.last().unwrap();
    consumer.commit(last.position()).unwrap();
}

/// A consumer that only the copies of one compaction have put over its limit, and a second removal.
fn outrun_by_copies(disk: &SimDisk, cause: Cause) -> (Compacting, Consumer) {
    let log = Compacting::filled(disk, cause.is_store());
    let mut consumer = log.consumers().open_with("mirror", limited()).unwrap();
    log.remove(0, cause);
    commit_all(&mut consumer);
    assert!(log.outcome().copied_bytes > 3 * SEGMENT_BYTES);
    log.remove(1, cause);
    (log, consumer)
}

#[test]
fn compact_stops_at_an_open_consumer_that_is_over_its_limit() {
    for cause in CAUSES {
        let disk = disk();
        let (log, mut consumer) = outrun_by_copies(&disk, cause);
        let stopped = Outcome { copied_bytes: 0, deleted_remain: cause.is_reported() };
        assert_eq!(log.outcome(), stopped, "{cause:?}");
        commit_all(&mut consumer);
        assert_compact(&log, &disk);
        assert!(!log.is_lost(), "{cause:?}");
    }
}

#[test]
fn a_closed_consumer_over_its_limit_does_not_stop_compact() {
    for cause in CAUSES {
        let disk = disk();
        let (log, consumer) = outrun_by_copies(&disk, cause);
        drop(consumer);
        assert_compact(&log, &disk);
        assert!(log.is_lost(), "{cause:?}");
    }
}

#[test]
fn compact_leaves_an_open_consumer_the_segments_that_have_nothing_to_copy() {
    for cause in CAUSES {
        let log = Compacting::open(&disk(), cause.is_store());
        let _consumer = log.consumers().open_with("mirror", limited()).unwrap();
        for nth in 0..RECORDS {
            log.write(0, nth, SEGMENT_BYTES / 4);
        }
        log.remove(0, cause);
        assert_eq!(log.outcome().deleted_remain, cause.is_reported());
        assert!(!log.is_lost(), "{cause:?}");
    }
}

#[test]
fn compact_copies_nothing_out_of_the_segments_of_a_closed_consumer_within_its_limits() {
    for cause in CAUSES {
        let disk = disk();
        let log = Compacting::filled(&disk, cause.is_store());
        drop(log.consumers().open("audit").unwrap());
        log.remove(0, cause);
        let stopped = Outcome { copied_bytes: 0, deleted_remain: cause.is_reported() };
        assert_eq!(log.outcome(), stopped, "{cause:?}");
        log.consumers().reset("audit", TailFrom::END).unwrap();
        assert_compact(&log, &disk);
    }
}

#[test]
fn compact_gives_up_an_open_consumer_over_its_limit_on_a_full_disk() {
    for cause in CAUSES {
        let disk = disk();
        let (log, _consumer) = outrun_by_copies(&disk, cause);
        disk.set_capacity(Some(disk.used_bytes()));
        support::repeat_while(|| log.try_write(5, 0, 20_000).is_ok());
        // The log has then grown since the refusal.
        log.remove(2, cause);
        log.compact();
        assert!(log.is_lost(), "{cause:?}");
        log.write(5, 0, 20_000);
    }
}

#[test]
fn beside_an_iterator_compact_fits_on_a_disk_of_the_size_that_the_manual_gives() {
    for cause in CAUSES {
        let disk = disk();
        let log = Compacting::filled(&disk, cause.is_store());
        let reader = log.reader();
        // This is more than a tenth of the log, so it is worth a compaction for its space too.
        log.remove(1, cause);
        let before = file_bytes(&disk);
        disk.set_capacity(Some(before + 5 * SEGMENT_BYTES + (100 << 10)));
        let first = log.outcome();
        assert!(first.copied_bytes <= SEGMENT_BYTES, "{cause:?}: {first:?}");
        for nth in 0..4 {
            log.write(4, nth, 100);
            log.remove(4, cause);
            let stopped = Outcome { copied_bytes: 0, deleted_remain: cause.is_reported() };
            assert_eq!(log.outcome(), stopped, "{cause:?}");
        }
        assert!(file_bytes(&disk) <= before + 2 * SEGMENT_BYTES, "{cause:?}");
        assert!(reader.map(Result::unwrap).count() >= RECORDS.into());
        assert_compact(&log, &disk);
    }
}

#[test]
fn repeated_calls_erase_although_some_iterator_is_always_open() {
    for cause in [Cause::DeletedKeys, Cause::DeletedStream] {
        let log = Compacting::filled(&disk(), cause.is_store());
        let mut reader = log.reader();
        log.remove(1, cause);
        let mut copied_bytes = 0;
        let is_erased = |_| {
            drop(std::mem::replace(&mut reader, log.reader()));
            let outcome = log.outcome();
            copied_bytes += outcome.copied_bytes;
            !outcome.deleted_remain
        };
        assert!((0..RECORDS + 4).any(is_erased), "{cause:?}");
        assert!(copied_bytes <= log.live_bytes() + SEGMENT_BYTES, "{cause:?}");
    }
}

#[test]
fn the_copies_of_compact_do_not_make_the_compactor_give_up_an_open_consumer() {
    for cause in [Cause::DeletedKeys, Cause::DeletedStream] {
        let log = Compacting::automatic(&disk(), cause.is_store());
        for nth in 0..RECORDS {
            for (group, part) in [(0, 1), (1, 20), (2, 6)] {
                log.write(group, nth, SEGMENT_BYTES * part / 32);
            }
        }
        let mut consumer = log.consumers().open_with("mirror", limited()).unwrap();
        log.remove(0, cause);
        commit_all(&mut consumer);
        assert!(log.outcome().copied_bytes > 3 * SEGMENT_BYTES);
        // This garbage makes a background compaction due.
        log.remove(1, cause);
        let write_garbage = |nth| {
            log.write(3, nth, SEGMENT_BYTES / 2);
            log.remove(3, cause);
            log.is_lost()
        };
        assert!(!(0..3).any(write_garbage), "{cause:?}");
        // What follows the copies still counts.
        assert!((3..RECORDS).any(write_garbage), "{cause:?}");
    }
}

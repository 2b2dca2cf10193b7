//! `continue_compaction` finishes an erasure while other records keep dying.

use ringwal::{Consumer, Position, kv, streams};

use super::*;

/// The result of either kind of log.
#[derive(Clone, Copy, Debug)]
enum Done {
    Store(kv::Compacted),
    Streams(streams::Compacted),
}

impl Done {
    fn deleted_remain(self) -> bool {
        match self {
            Done::Store(done) => done.deleted_remain,
            Done::Streams(done) => done.deleted_remain,
        }
    }

    fn copied_bytes(self) -> u64 {
        match self {
            Done::Store(done) => done.copied.bytes,
            Done::Streams(done) => done.copied_bytes,
        }
    }

    fn plus(mut self, other: Done) -> Done {
        match (&mut self, other) {
            (Done::Store(sum), Done::Store(other)) => *sum += other,
            (Done::Streams(sum), Done::Streams(other)) => *sum += other,
            _ => panic!("the results are of two kinds"),
        }
        self
    }
}

impl Compacting {
    fn begin(&self) -> Done {
        match self {
            Compacting::Store(store) => Done::Store(store.compact().unwrap()),
            Compacting::Streams(streams) => Done::Streams(streams.compact().unwrap()),
        }
    }

    fn resume(&self, earlier: Done) -> Done {
        match (self, earlier) {
            (Compacting::Store(store), Done::Store(earlier)) => {
                Done::Store(store.continue_compaction(earlier).unwrap())
            }
            (Compacting::Streams(streams), Done::Streams(earlier)) => {
                Done::Streams(streams.continue_compaction(earlier).unwrap())
            }
            _ => panic!("the result is of another kind"),
        }
    }

    /// Writes `text` to a key or a stream of that name, and deletes it.
    fn write_and_delete(&self, text: &str) {
        match self {
            Compacting::Store(store) => {
                store.put(text, text).unwrap();
                store.delete(text).unwrap();
                store.fsync().unwrap();
            }
            Compacting::Streams(streams) => {
                let stream = streams.stream(text).unwrap();
                stream.append(text).unwrap();
                stream.delete().unwrap();
            }
        }
    }
}

fn has(disk: &SimDisk, text: &str) -> bool {
    let contains = |bytes: Vec<u8>| bytes.windows(text.len()).any(|it| it == text.as_bytes());
    disk.names().iter().filter_map(|name| disk.content(name)).any(contains)
}

/// A log with a few segments of live records.
fn small(disk: &SimDisk, is_store: bool) -> Compacting {
    let log = Compacting::open(disk, is_store);
    (0..8).for_each(|nth| log.write(0, nth, SEGMENT_BYTES * 5 / 16));
    log
}

fn read_all(consumer: &mut Consumer) -> Option<Position> {
    let records = std::iter::from_fn(|| consumer.next_timeout(Duration::ZERO).unwrap());
    records.last().map(|last| last.position())
}

#[test]
fn an_erasure_ends_although_a_consumer_always_holds_newer_dead_records() {
    for is_store in [true, false] {
        let disk = disk();
        let log = small(&disk, is_store);
        let mut consumer = log.consumers().open("sink").unwrap();
        log.write_and_delete("secret");
        let mut done = log.begin();
        let mut copied_bytes = done.copied_bytes();
        for _ in 0..4 {
            if done.deleted_remain() {
                let read = read_all(&mut consumer);
                log.write_and_delete("other");
                consumer.commit(read.unwrap()).unwrap();
                done = log.resume(done);
                copied_bytes += done.copied_bytes();
            }
        }
        assert!(!done.deleted_remain() && !has(&disk, "secret"), "store: {is_store}");
        assert!(copied_bytes <= 2 * log.live_bytes(), "store: {is_store}");
        assert_eq!(log.resume(done).copied_bytes(), 0);
        assert!(log.begin().deleted_remain(), "store: {is_store}");
    }
}

#[test]
fn a_continued_call_neither_copies_for_later_deletions_nor_reports_them() {
    for is_store in [true, false] {
        let disk = disk();
        let log = Compacting::open(&disk, is_store);
        log.write_and_delete("secret");
        // This fills the first segment, so that the others have nothing to erase.
        log.write(1, 0, SEGMENT_BYTES * 15 / 16);
        (0..24).for_each(|nth| log.write(0, nth, SEGMENT_BYTES * 5 / 16));
        let mut consumer = log.consumers().open("sink").unwrap();
        let stopped = log.begin();
        assert!(stopped.deleted_remain());
        log.write_and_delete("later");
        let read = read_all(&mut consumer).unwrap();
        consumer.commit(read).unwrap();
        let done = log.resume(stopped);
        assert!(!done.deleted_remain() && !has(&disk, "secret"), "store: {is_store}");
        assert!(done.copied_bytes() <= SEGMENT_BYTES, "{done:?}");
        assert!(has(&disk, "later"));
    }
}

#[test]
fn a_sum_continues_its_later_call() {
    for (is_store, is_reversed) in [(true, false), (true, true), (false, false), (false, true)] {
        let disk = disk();
        let log = small(&disk, is_store);
        let first = log.begin();
        drop(log.consumers().open("sink").unwrap());
        log.write_and_delete("secret");
        let second = log.begin();
        log.consumers().remove("sink").unwrap();
        assert!(!log.resume(first).deleted_remain() && has(&disk, "secret"));
        let sum = if is_reversed { second.plus(first) } else { first.plus(second) };
        assert!(sum.deleted_remain());
        assert!(!log.resume(sum).deleted_remain() && !has(&disk, "secret"), "store: {is_store}");
    }
}

#[test]
fn a_default_result_or_that_of_another_log_or_open_makes_it_compact() {
    for is_store in [true, false] {
        let own = disk();
        let of_earlier_open = small(&own, is_store).begin();
        let log = Compacting::open(&own, is_store);
        let default = match of_earlier_open {
            Done::Store(_) => Done::Store(kv::Compacted::default()),
            Done::Streams(_) => Done::Streams(streams::Compacted::default()),
        };
        for earlier in [default, of_earlier_open, small(&disk(), is_store).begin()] {
            log.write_and_delete("secret");
            assert!(!log.resume(earlier).deleted_remain());
            assert!(!has(&own, "secret"), "{earlier:?}");
        }
    }
}

#[test]
fn the_result_of_a_call_that_did_nothing_equals_the_default() {
    let Done::Store(done) = small(&disk(), true).begin() else { panic!("it is a store") };
    assert_eq!(done, kv::Compacted::default());
    let Done::Streams(done) = small(&disk(), false).begin() else { panic!("they are streams") };
    assert_eq!(done, streams::Compacted::default());
}

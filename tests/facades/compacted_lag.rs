//! In a store and in streams, a consumer's byte limit counts only what it keeps from being freed.

use std::path::Path;
use std::time::Duration;

use ringwal::kv::DataWal;
use ringwal::replication::{Follower, WalShipper};
use ringwal::streams::Streams;
use ringwal::{ConsumerOptions, Consumers, Log};
use support::{catch_up, sixteen_units};

const RECORDS: u8 = 24;

enum Compacting {
    Store(DataWal),
    Streams(Streams),
}

impl Compacting {
    /// Each segment has a record of each of three groups. A group is much larger than all later
    /// ones, and those after the first exceed the limit of [`limited`].
    fn filled(dir: &Path, is_store: bool) -> Compacting {
        let bytes = sixteen_units();
        let log = if is_store {
            Compacting::Store(DataWal::builder(dir).segment_bytes(bytes).open().unwrap())
        } else {
            Compacting::Streams(Streams::builder(dir).segment_bytes(bytes).open().unwrap())
        };
        for nth in 0..RECORDS {
            for (group, part) in [(0, 20), (1, 6), (2, 1)] {
                log.write(group, nth, bytes * part / 32);
            }
        }
        // Streams leave the garbage of the active segment to a second compaction.
        log.write(3, 0, bytes * 7 / 8);
        log
    }

    fn write(&self, group: u8, nth: u8, bytes: u64) {
        let data = vec![7; bytes as usize];
        match self {
            Compacting::Store(store) => store.put([group, nth], data).and(store.fsync()).unwrap(),
            Compacting::Streams(streams) => {
                streams.stream(u64::from(group)).unwrap().append(data).unwrap();
            }
        }
    }

    /// This writes little, and makes compaction copy the other groups.
    fn delete_and_compact(&self, group: u8) {
        match self {
            Compacting::Store(store) => {
                for nth in 0..RECORDS {
                    store.delete([group, nth]).unwrap();
                }
            }
            Compacting::Streams(streams) => {
                streams.stream(u64::from(group)).unwrap().truncate_before(RECORDS.into()).unwrap();
                streams.flush().unwrap();
            }
        }
        self.compact();
    }

    fn compact(&self) {
        match self {
            Compacting::Store(store) => drop(store.compact().unwrap()),
            Compacting::Streams(streams) => drop(streams.compact().unwrap()),
        }
    }

    fn consumers(&self) -> Consumers {
        match self {
            Compacting::Store(store) => store.consumers(),
            Compacting::Streams(streams) => streams.consumers(),
        }
    }
}

fn limited() -> ConsumerOptions {
    ConsumerOptions::new().lag_bytes_max(Some(3 * sixteen_units()))
}

/// Commits all records, and returns the first one.
fn consume(consumers: &Consumers, name: &str) -> u64 {
    let mut consumer = consumers.open_with(name, limited()).unwrap();
    let records: Vec<_> =
        std::iter::from_fn(|| consumer.next_timeout(Duration::ZERO).unwrap()).collect();
    consumer.commit(records.last().unwrap().position()).unwrap();
    records[0].seq().get()
}

#[test]
fn a_consumer_outlives_the_copies_of_a_compaction_until_it_holds_them() {
    for is_store in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let log = Compacting::filled(&dir.path().join("leader"), is_store);
        let shipper = WalShipper::new(log.consumers());
        let mut follower = Follower::open(dir.path().join("replica"), "standby").unwrap();
        let mut ship = || catch_up(&mut follower, &shipper).unwrap();
        ship();
        let both = [log.consumers(), Log::builder(dir.path().join("replica")).consumers()];
        consume(&both[0], "audit");
        consume(&both[1], "reports");
        for (group, is_lost) in [(0, false), (1, true)] {
            log.delete_and_compact(group);
            // The leader frees its segments once the standby has passed them.
            ship();
            log.compact();
            ship();
            for consumers in &both {
                let info = consumers.list().unwrap().remove(0);
                assert!(is_lost || info.lag_bytes > info.lag_bytes_max.unwrap(), "{info:?}");
                assert_eq!(info.error.is_some(), is_lost, "store: {is_store}, {info:?}");
            }
        }
    }
}

#[test]
fn a_consumer_of_a_replica_skips_nothing_after_a_compaction_and_a_promotion() {
    for is_store in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let log = Compacting::filled(&dir.path().join("leader"), is_store);
        let shipper = WalShipper::new(log.consumers());
        let replica = || Log::builder(dir.path().join("replica"));
        let mut follower = Follower::open(dir.path().join("replica"), "standby").unwrap();
        catch_up(&mut follower, &shipper).unwrap();
        consume(&replica().consumers(), "audit");
        let committed = replica().consumers().list().unwrap()[0].committed.unwrap();

        log.delete_and_compact(0);
        consume(&log.consumers(), "audit");
        catch_up(&mut follower, &shipper).unwrap();
        log.compact();
        catch_up(&mut follower, &shipper).unwrap();
        drop(follower);
        replica().replica().unwrap().promote().unwrap();
        assert_eq!(consume(&replica().consumers(), "audit"), committed.seq().get() + 1);
    }
}

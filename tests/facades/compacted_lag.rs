//! In a store and in streams, a consumer's byte limit counts only what it keeps from being freed.
//!
//! On a simulated disk, no compactor adds a pass of its own that would copy the copies again.

use std::time::Duration;

use ringwal::kv::DataWal;
use ringwal::replication::{Follower, WalShipper};
use ringwal::streams::Streams;
use ringwal::{ConsumerOptions, Consumers, Error, Log, SimDisk};
use support::catch_up;

mod continued;
mod explicit;

const RECORDS: u8 = 24;
/// In smaller segments, the padding of the copies would be worth another compaction.
const SEGMENT_BYTES: u64 = 256 << 10;

fn disk() -> SimDisk {
    let disk = SimDisk::new(1);
    disk.set_unit(4096);
    disk
}

fn follower(disk: &SimDisk) -> Follower {
    Follower::new(Log::builder("sim").disk(disk).replica().unwrap(), "standby").unwrap()
}

enum Compacting {
    Store(DataWal),
    Streams(Streams),
}

impl Compacting {
    fn open(disk: &SimDisk, is_store: bool) -> Compacting {
        if is_store {
            Compacting::Store(
                DataWal::builder("sim")
                    .segment_bytes(SEGMENT_BYTES)
                    .disk(disk.holding_compaction())
                    .open()
                    .unwrap(),
            )
        } else {
            Compacting::Streams(
                Streams::builder("sim")
                    .segment_bytes(SEGMENT_BYTES)
                    .disk(disk.holding_compaction())
                    .open()
                    .unwrap(),
            )
        }
    }

    fn automatic(disk: &SimDisk, is_store: bool) -> Compacting {
        if is_store {
            let builder = DataWal::builder("sim").compact_above_percent(Some(50));
            Compacting::Store(builder.segment_bytes(SEGMENT_BYTES).disk(disk).open().unwrap())
        } else {
            let builder = Streams::builder("sim").segment_bytes(SEGMENT_BYTES);
            Compacting::Streams(builder.disk(disk).open().unwrap())
        }
    }

    /// Each segment has a record of each of three groups. A group is much larger than all later
    /// ones, and those after the first exceed the limit of [`limited`].
    fn filled(disk: &SimDisk, is_store: bool) -> Compacting {
        let log = Compacting::open(disk, is_store);
        for nth in 0..RECORDS {
            for (group, part) in [(0, 20), (1, 6), (2, 1)] {
                log.write(group, nth, SEGMENT_BYTES * part / 32);
            }
        }
        // Streams leave the garbage of the active segment to a second compaction.
        log.write(3, 0, SEGMENT_BYTES * 15 / 16);
        log
    }

    fn write(&self, group: u8, nth: u8, bytes: u64) {
        self.try_write(group, nth, bytes).unwrap();
    }

    fn try_write(&self, group: u8, nth: u8, bytes: u64) -> ringwal::Result<()> {
        let data = vec![7; bytes as usize];
        match self {
            Compacting::Store(store) => store.put([group, nth], data).and(store.fsync()),
            Compacting::Streams(streams) => {
                streams.stream(u64::from(group))?.append(data).map(drop)
            }
        }
    }

    /// This writes little, and makes compaction copy the other groups.
    fn delete_and_compact(&self, group: u8) {
        self.delete(group);
        self.compact();
    }

    fn delete(&self, group: u8) {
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
    }

    fn compact(&self) {
        match self {
            Compacting::Store(store) => drop(store.compact().unwrap()),
            Compacting::Streams(streams) => drop(streams.compact().unwrap()),
        }
    }

    fn live_bytes(&self) -> u64 {
        match self {
            Compacting::Store(store) => store.stats().live_bytes,
            Compacting::Streams(streams) => streams.stats().unwrap().live_bytes,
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
    ConsumerOptions::new().lag_bytes_max(Some(3 * SEGMENT_BYTES))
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
        let replica = disk();
        let log = Compacting::filled(&disk(), is_store);
        let shipper = WalShipper::new(log.consumers());
        let mut follower = follower(&replica);
        let mut ship = || catch_up(&mut follower, &shipper).unwrap();
        ship();
        let both = [log.consumers(), Log::builder("sim").disk(&replica).consumers()];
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
fn a_consumer_outlasts_two_compactions_with_the_limit_that_the_manual_gives() {
    const RECORD: u64 = 20_000;
    let (live, written) = (60 * RECORD, 120 * RECORD);
    for is_store in [true, false] {
        for (limit, is_lost) in [(written + 2 * live, false), (written * 3 / 4, true)] {
            let log = Compacting::open(&disk(), is_store);
            for nth in 0..60 {
                log.write(0, nth, RECORD);
            }
            let options = ConsumerOptions::new().start(ringwal::TailFrom::END);
            drop(log.consumers().open_with("audit", options.lag_bytes_max(Some(limit))).unwrap());
            for group in 1..=2 {
                for nth in 0..20 {
                    log.write(group, nth, 3 * RECORD);
                }
                log.delete_and_compact(group);
            }
            let info = log.consumers().list().unwrap().remove(0);
            assert_eq!(info.error.is_some(), is_lost, "store: {is_store}, {info:?}");
        }
    }
}

#[test]
fn a_promotion_keeps_no_cursor_that_the_next_compaction_would_lose() {
    for is_store in [true, false] {
        let (leader, replica) = (disk(), disk());
        let mut follower = follower(&replica);
        let log = Compacting::open(&leader, is_store);
        log.write(4, 0, 1);
        catch_up(&mut follower, &WalShipper::new(log.consumers())).unwrap();
        consume(&Log::builder("sim").disk(&replica).consumers(), "audit");
        drop(log);

        let log = Compacting::filled(&leader, is_store);
        consume(&log.consumers(), "audit");
        let committed = log.consumers().list().unwrap()[0].committed.unwrap();
        catch_up(&mut follower, &WalShipper::new(log.consumers())).unwrap();
        drop(follower);
        Log::builder("sim").disk(&replica).replica().unwrap().promote(u64::MAX).unwrap();
        let promoted = Compacting::open(&replica, is_store);
        promoted.delete_and_compact(0);
        assert_eq!(consume(&promoted.consumers(), "audit"), committed.seq().get() + 1);
    }
}

#[test]
fn a_compaction_after_a_restart_does_not_copy_again_what_a_consumer_would_then_hold() {
    for is_store in [true, false] {
        let disk = disk();
        let log = Compacting::filled(&disk, is_store);
        consume(&log.consumers(), "audit");
        // It will hold this dead segment.
        log.write(4, 0, SEGMENT_BYTES * 15 / 16);
        log.write(3, 1, SEGMENT_BYTES * 15 / 16);
        log.delete(4);
        log.delete_and_compact(0);
        drop(log);
        let log = Compacting::open(&disk, is_store);
        log.compact();
        let info = log.consumers().list().unwrap().remove(0);
        assert!(info.error.is_none() && info.limit_used > 1.0, "store: {is_store}, {info:?}");
    }
}

#[test]
fn a_forgotten_consumer_stops_no_write_on_a_disk_of_the_size_that_the_manual_gives() {
    const RECORD: u64 = 20_000;
    let (live, limit) = (200 * RECORD, 8 << 20);
    for is_store in [true, false] {
        let disk = disk();
        disk.set_capacity(Some(live * 6 / 5 + 5 * SEGMENT_BYTES + (200 << 10) + limit));
        let log = Compacting::automatic(&disk, is_store);
        // The garbage follows these records, which stay live.
        for nth in 0..200 {
            log.write(0, nth, RECORD);
        }
        let options = ConsumerOptions::new().start(ringwal::TailFrom::Last(0));
        drop(log.consumers().open_with("forgotten", options.lag_bytes_max(Some(limit))).unwrap());
        for index in 0..800 {
            log.write(1, 0, RECORD);
            if let Compacting::Streams(streams) = &log {
                streams.stream(1).unwrap().truncate_before(index).unwrap();
            }
        }
        assert!(log.consumers().list().unwrap()[0].error.is_some());
    }
}

#[test]
fn a_consumer_beyond_its_limit_is_given_up_before_a_compaction_fails() {
    for is_store in [true, false] {
        let disk = disk();
        let log = Compacting::open(&disk, is_store);
        let options = ConsumerOptions::new().lag_bytes_max(Some(12 * SEGMENT_BYTES));
        drop(log.consumers().open_with("forgotten", options).unwrap());
        // The live records come first, so the disk fills before the consumer holds its limit.
        for (group, bytes) in [(0, SEGMENT_BYTES / 4), (1, SEGMENT_BYTES * 15 / 16)] {
            for nth in 0..RECORDS {
                log.write(group, nth, bytes);
            }
        }
        log.delete(1);
        disk.set_capacity(Some(disk.used_bytes() + 2 * SEGMENT_BYTES));
        log.compact();
        assert!(log.consumers().list().unwrap()[0].error.is_some());
    }
}

/// Leaves `consumers` with one that holds two segments of `log`, and lags by more than its limit.
fn outrun(log: &Compacting, consumers: &Consumers, mut ship: impl FnMut()) {
    ship();
    consume(consumers, "audit");
    log.write(4, 0, SEGMENT_BYTES * 15 / 16);
    log.write(4, 1, SEGMENT_BYTES * 15 / 16);
    log.write(3, 1, SEGMENT_BYTES / 4);
    log.delete(4);
    log.delete_and_compact(0);
    ship();
    log.compact();
    ship();
    let info = consumers.list().unwrap().remove(0);
    assert!(info.error.is_none() && info.limit_used > 1.0, "{info:?}");
}

#[test]
fn a_consumer_beyond_its_limit_is_given_up_before_a_write_stays_refused() {
    for is_store in [true, false] {
        for (restarts, is_automatic) in [(false, false), (true, false), (true, true)] {
            let disk = disk();
            let mut log = Compacting::filled(&disk, is_store);
            outrun(&log, &log.consumers(), || ());
            if restarts {
                drop(log);
                let open = if is_automatic { Compacting::automatic } else { Compacting::open };
                log = open(&disk, is_store);
            }
            if is_automatic {
                // After this, no compaction is due.
                log.compact();
            }
            disk.set_capacity(Some(disk.used_bytes()));
            let is_lost = || log.consumers().list().unwrap()[0].error.is_some();
            for nth in (0..=255).take_while(|_| !is_lost()) {
                let mut written = log.try_write(5, nth, 20_000);
                if written.is_err() && !is_automatic {
                    log.compact();
                    written = log.try_write(5, nth, 20_000);
                }
                assert!(written.is_ok(), "{is_store}, {restarts}, {is_automatic}: {written:?}");
            }
            assert!(is_lost());
        }
    }
}

#[test]
fn a_full_replica_gives_up_only_a_consumer_beyond_its_limit() {
    for is_store in [true, false] {
        for is_limited in [true, false] {
            let replica = disk();
            let log = Compacting::filled(&disk(), is_store);
            let shipper = WalShipper::new(log.consumers());
            let consumers = Log::builder("sim").disk(&replica).consumers();
            let mut first = follower(&replica);
            outrun(&log, &consumers, || _ = catch_up(&mut first, &shipper).unwrap());
            if !is_limited {
                consumers.open_with("audit", ConsumerOptions::new().lag_bytes_max(None)).unwrap();
            }
            replica.set_capacity(Some(replica.used_bytes()));
            log.write(5, 0, SEGMENT_BYTES * 15 / 16);
            assert!(matches!(catch_up(&mut first, &shipper), Err(Error::NoSpace { .. })));
            drop(first);

            assert_eq!(consumers.list().unwrap()[0].error.is_some(), is_limited);
            if !is_limited {
                replica.set_capacity(None);
            }
            catch_up(&mut follower(&replica), &shipper).unwrap();
            Log::builder("sim").disk(&replica).replica().unwrap().promote(u64::MAX).unwrap();
            assert_eq!(Compacting::open(&replica, is_store).live_bytes(), log.live_bytes());
        }
    }
}

#[test]
fn a_follower_that_runs_at_intervals_fits_on_a_disk_of_the_size_that_the_manual_gives() {
    const RECORD: u64 = 20_000;
    const LIMIT: u64 = 3 << 20;
    for is_store in [true, false] {
        let (leader, replica) = (disk(), disk());
        let log = Compacting::automatic(&leader, is_store);
        let shipper = WalShipper::new(log.consumers());
        for nth in 0..50 {
            log.write(0, nth, RECORD);
        }
        catch_up(&mut follower(&replica), &shipper).unwrap();
        let consumers = Log::builder("sim").disk(&replica).consumers();
        let options = ConsumerOptions::new().lag_bytes_max(Some(LIMIT));
        drop(consumers.open_with("forgotten", options).unwrap());
        let mut leader_bytes = 0;
        for index in 0..400 {
            log.write(1, 0, RECORD);
            if let Compacting::Streams(streams) = &log {
                streams.stream(1).unwrap().truncate_before(index).unwrap();
            }
            leader_bytes = leader.used_bytes().max(leader_bytes);
            if index % 40 == 39 {
                replica.set_capacity(Some(2 * leader_bytes + LIMIT));
                catch_up(&mut follower(&replica), &shipper).unwrap();
            }
        }
        assert!(consumers.list().unwrap()[0].error.is_some());
    }
}

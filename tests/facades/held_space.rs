//! By default a consumer holds its records until the disk is full, and the refusal then names it.
//! Each test runs with every kind of log.

use std::io::ErrorKind;
use std::time::Duration;

use ringwal::kv::DataWal;
use ringwal::machine::{Durable, StateMachine};
use ringwal::replication::{Follower, WalShipper};
use ringwal::streams::Streams;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{
    ConsumerInfo, ConsumerOptions, Consumers, Error, Log, ReplicationError, Result, Seq, SimDisk,
    TailFrom,
};
use serde::{Deserialize, Serialize};
use support::catch_up;

const SEGMENT_BYTES: u64 = 64 << 10;
static RECORD: [u8; 20_000] = [7; 20_000];
const CAPACITY_BYTES: u64 = 12 * SEGMENT_BYTES;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Count(u64);

impl StateMachine for Count {
    type Command = String;
    type Reply = ();

    fn apply(&mut self, _: &String) {
        self.0 += 1;
    }
}

enum Open {
    Raw(Log),
    Events(WalHandle),
    Store(DataWal),
    Streams(Streams),
    Machine(Durable<Count>),
}

const KINDS: [&str; 5] = ["raw", "events", "store", "streams", "machine"];

fn new_disk() -> SimDisk {
    let disk = SimDisk::new(1);
    disk.set_unit(4096);
    disk
}

impl Open {
    fn new(kind: &str, disk: &SimDisk) -> Open {
        let bytes = SEGMENT_BYTES;
        match kind {
            "raw" => Open::Raw(Log::builder("sim").segment_bytes(bytes).disk(disk).open().unwrap()),
            "events" => {
                let config = WalConfig {
                    dir: "sim".into(),
                    segment_size: bytes,
                    dedup_window: Duration::ZERO,
                    ..WalConfig::default()
                };
                Open::Events(WalHandle::builder(config).disk(disk).open().unwrap().0)
            }
            "store" => Open::Store(
                DataWal::builder("sim")
                    .segment_bytes(bytes)
                    .disk(disk.holding_compaction())
                    .open()
                    .unwrap(),
            ),
            "streams" => Open::Streams(
                Streams::builder("sim")
                    .segment_bytes(bytes)
                    .disk(disk.holding_compaction())
                    .open()
                    .unwrap(),
            ),
            _ => Open::Machine(
                Durable::builder("sim").segment_bytes(bytes).disk(disk).open().unwrap(),
            ),
        }
    }

    fn consumers(&self) -> Consumers {
        match self {
            Open::Raw(log) => log.consumers(),
            Open::Events(wal) => wal.consumers(),
            Open::Store(store) => store.consumers(),
            Open::Streams(streams) => streams.consumers(),
            Open::Machine(machine) => machine.consumers(),
        }
    }

    /// Writes about a third of a segment, which makes the earlier records unneeded.
    fn write(&self) -> Result<()> {
        match self {
            Open::Raw(log) => log.append(RECORD).map(drop),
            Open::Events(wal) => (0..5).try_for_each(|_| {
                let entity_id = wal.durable_seq();
                let event =
                    SignalEvent { entity_id, signal_type: 0, weight: 1.0, timestamp_nanos: 5 };
                wal.append(event).map(drop)
            }),
            Open::Store(store) => store.put("key", RECORD).and_then(|()| store.fsync()),
            Open::Streams(streams) => {
                let stream = streams.stream("orders")?;
                stream.truncate_before(stream.append(RECORD)?)?;
                streams.flush().map(drop)
            }
            Open::Machine(machine) => machine.execute(&"x".repeat(RECORD.len())),
        }
    }

    fn write_segments(&self, count: usize) {
        (0..3 * count).for_each(|_| self.write().unwrap());
    }

    /// Frees what no consumer holds.
    fn free(&self) {
        match self {
            Open::Raw(log) => drop(log.checkpoint_and_truncate(log.durable_seq(), "").unwrap()),
            Open::Events(wal) => drop(wal.checkpoint_and_truncate(wal.durable_seq()).unwrap()),
            Open::Store(store) => drop(store.compact().unwrap()),
            Open::Streams(streams) => drop(streams.compact().unwrap()),
            Open::Machine(machine) => machine.snapshot().unwrap(),
        }
    }

    /// Writes until the disk is full, and returns the message.
    fn refusal(&self) -> String {
        let error = (0..200).find_map(|_| self.write().err()).expect("the disk fills");
        let Error::NoSpace { source, .. } = &error else { panic!("{error}") };
        assert_eq!(source.kind(), ErrorKind::StorageFull);
        error.to_string()
    }

    fn first_seq(&self) -> u64 {
        self.consumers().state().unwrap().first_seq
    }

    fn info(&self, name: &str) -> ConsumerInfo {
        self.consumers().list().unwrap().into_iter().find(|it| it.name == name).unwrap()
    }
}

fn follower(disk: &SimDisk) -> Follower {
    Follower::new(Log::builder("sim").disk(disk).replica().unwrap(), "standby").unwrap()
}

#[track_caller]
fn assert_names(said: &str, name: &str) {
    assert!(said.contains(&format!("consumer {name} holds")), "{said}");
    assert!(said.ends_with(&format!("`ringwal consumers /sim --remove {name}`")), "{said}");
}

#[test]
fn only_a_follower_has_limits_by_default_and_stored_limits_stay() {
    for kind in KINDS {
        let log = Open::new(kind, &new_disk());
        let consumers = log.consumers();
        let limits = |name| (log.info(name).lag_bytes_max, log.info(name).idle_max);
        let limited = ConsumerOptions::new().lag_bytes_max(Some(5));
        consumers.open_with("limited", limited).unwrap();
        consumers.feed("limited-archive", limited, None).unwrap();
        for name in ["billing", "limited"] {
            consumers.open(name).unwrap();
        }
        for name in ["archive", "limited-archive"] {
            consumers.feed(name, ConsumerOptions::new(), None).unwrap();
        }
        catch_up(&mut follower(&new_disk()), &WalShipper::new(log.consumers())).unwrap();

        assert_eq!(["billing", "archive"].map(limits), [(None, None); 2], "{kind}");
        assert_eq!(["limited", "limited-archive"].map(limits), [(Some(5), None); 2], "{kind}");
        let week = Duration::from_hours(7 * 24);
        assert_eq!(limits("standby"), (Some(1 << 30), Some(week)), "{kind}");
    }
}

#[test]
fn a_full_disk_names_the_consumer_that_holds_it_and_removing_that_one_frees_the_space() {
    for kind in KINDS {
        let disk = new_disk();
        disk.set_capacity(Some(CAPACITY_BYTES));
        let log = Open::new(kind, &disk);
        log.consumers().open("billing").unwrap();
        log.write_segments(2);
        log.consumers().open_with("audit", ConsumerOptions::new().start(TailFrom::END)).unwrap();
        assert_names(&log.refusal(), "billing");
        assert_names(&log.refusal(), "billing");

        let disk = disk.kill();
        let log = Open::new(kind, &disk);
        assert_names(&log.refusal(), "billing");
        assert_eq!(log.first_seq(), 1, "{kind}");
        for name in ["billing", "audit"] {
            log.consumers().remove(name).unwrap();
        }
        if let Err(error) = log.write() {
            assert!(!error.to_string().contains("consumer"), "{kind}: {error}");
        }
        log.free();
        log.write_segments(1);
    }
}

#[test]
fn a_full_disk_names_no_consumer_that_is_over_a_limit_or_past_the_oldest_segment() {
    let disk = new_disk();
    disk.set_capacity(Some(CAPACITY_BYTES));
    let log = Open::new("raw", &disk);
    let options = ConsumerOptions::new();
    log.consumers().open_with("lagging", options.lag_bytes_max(Some(1))).unwrap();
    log.consumers().open_with("idle", options.idle_max(Some(Duration::ZERO))).unwrap();
    log.write_segments(2);
    log.consumers().open_with("ahead", options.start(TailFrom::END)).unwrap();
    let said = log.refusal();
    assert!(!said.contains("consumer"), "{said}");
}

#[test]
fn an_unreadable_cursor_holds_every_record_whatever_its_limits_were() {
    for kind in KINDS {
        let disk = new_disk();
        let log = Open::new(kind, &disk);
        let limited = ConsumerOptions::new().lag_bytes_max(Some(1));
        log.consumers().open_with("billing", limited).unwrap();
        for slot in [0, 4096] {
            disk.damage("consumer-billing.cursor", slot, b"garbage");
        }
        log.write_segments(3);
        log.free();
        assert_eq!((log.first_seq(), log.info("billing").lag_bytes_max), (1, None), "{kind}");
        disk.set_capacity(Some(disk.used_bytes()));
        assert_names(&log.refusal(), "billing");
    }
}

#[test]
fn a_full_replica_names_its_own_consumer() {
    for kind in KINDS {
        let log = Open::new(kind, &new_disk());
        let shipper = WalShipper::new(log.consumers());
        let disk = new_disk();
        disk.set_capacity(Some(CAPACITY_BYTES));
        let mut follower = follower(&disk);
        log.write().unwrap();
        catch_up(&mut follower, &shipper).unwrap();
        follower.replica().consumers().open("reports").unwrap();
        let error = (0..40).find_map(|_| {
            log.write_segments(1);
            log.free();
            catch_up(&mut follower, &shipper).err()
        });
        assert_names(&error.expect("the disk fills").to_string(), "reports");
    }
}

#[test]
fn the_records_before_a_followers_first_connection_count_against_no_limit() {
    let options = ConsumerOptions::new();
    let limits = [options.lag_bytes_max(Some(1)), options.idle_max(Some(Duration::ZERO))];
    for (kind, limit) in KINDS.into_iter().flat_map(|kind| limits.map(|limit| (kind, limit))) {
        let log = Open::new(kind, &new_disk());
        let shipper = WalShipper::new(log.consumers()).options(limit);
        log.write_segments(3);
        // The follower connects, but can store nothing.
        let full = new_disk();
        full.set_capacity(Some(5 * 4096));
        let connect = || catch_up(&mut follower(&full.fork()), &shipper).unwrap_err();
        connect();
        let info = log.info("standby");
        assert!(info.lag_bytes > 2 * SEGMENT_BYTES && info.limit_used == 0.0, "{kind}: {info:?}");
        if matches!(log, Open::Raw(_) | Open::Events(_)) {
            // The other kinds write in order to free.
            log.free();
            assert_eq!(log.first_seq(), 1, "{kind}");
        }

        // Later records count, also after another attempt.
        log.write_segments(3);
        connect();
        assert!(log.info("standby").limit_used > 1.0, "{kind}");
        log.free();
        assert!(log.first_seq() > 1, "{kind}");

        // The replica that takes the name of a lost follower is a new one.
        log.write_segments(1);
        connect();
        assert_eq!(log.info("standby").limit_used, 0.0, "{kind}");
    }
}

#[test]
fn a_first_copy_survives_a_limit_that_is_far_below_the_size_of_the_log() {
    for kind in KINDS {
        let log = Open::new(kind, &new_disk());
        let limit = ConsumerOptions::new().lag_bytes_max(Some(2 * SEGMENT_BYTES));
        let shipper = WalShipper::new(log.consumers()).options(limit);
        log.write_segments(6);
        let disk = new_disk();
        disk.set_capacity(Some(3 * SEGMENT_BYTES));
        catch_up(&mut follower(&disk), &shipper).unwrap_err();
        log.write().unwrap();
        log.free();
        disk.set_capacity(None);
        let mut follower = follower(&disk);
        catch_up(&mut follower, &shipper).unwrap();
        assert!(follower.position().unwrap().seq() > Seq::FIRST, "{kind}");

        // The exemption has ended with the first copy.
        log.write_segments(6);
        log.free();
        let lost = catch_up(&mut follower, &shipper);
        assert!(matches!(lost, Err(Error::Replication(ReplicationError::Gap { .. }))), "{kind}");
    }
}

#[test]
fn a_cursor_records_whether_it_is_an_archivers_or_a_followers() {
    let disk = new_disk();
    let log = Open::new("raw", &disk);
    let consumers = log.consumers();
    let flags =
        |disk: &SimDisk, file: &str| disk.content(&format!("consumer-{file}")).unwrap()[83] & 15;
    log.write().unwrap();
    consumers.open("billing").unwrap();
    consumers.feed("archive", ConsumerOptions::new(), None).unwrap();
    let replica = new_disk();
    catch_up(&mut follower(&replica), &WalShipper::new(log.consumers())).unwrap();
    for name in ["archive", "standby"] {
        consumers.set(name, ConsumerOptions::new().lag_bytes_max(Some(9))).unwrap();
        consumers.reset(name, TailFrom::First).unwrap();
    }
    let files = ["billing.cursor", "archive.cursor", "standby.cursor"];
    assert_eq!(files.map(|file| flags(&disk, file)), [0, 1, 2]);
    assert_eq!(flags(&replica, "archive.leader"), 1);

    let mut consumer = consumers.open("archive").unwrap();
    let record = consumer.next_timeout(Duration::ZERO).unwrap().unwrap();
    consumer.commit(record.position()).unwrap();
    assert_eq!(flags(&disk, "archive.cursor"), 0);
}

#[test]
#[cfg(any(target_os = "linux", target_os = "macos"))]
fn the_disk_is_the_limit_of_a_consumer_without_a_lag_limit() {
    let dir = tempfile::tempdir().unwrap();
    let log = Log::open(dir.path()).unwrap();
    log.consumer("billing").unwrap();
    let limited = ConsumerOptions::new().lag_bytes_max(Some(u64::MAX - 1));
    log.consumers().open_with("limited", limited).unwrap();
    log.append(RECORD).unwrap();
    for consumers in [log.consumers(), Log::builder(dir.path()).consumers()] {
        let [billing, limited] = consumers.list().unwrap().try_into().unwrap();
        assert!(billing.is_limited_by_disk && !limited.is_limited_by_disk);
        assert!(limited.limit_used < billing.limit_used && billing.limit_used < 1.0);
    }
}

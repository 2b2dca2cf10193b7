//! Consumers and replicas that the third release wrote continue, with no step by the user.
//!
//! | in `tests/releases/copies` | state |
//! |---|---|
//! | `LOG` | has freed its first records; `LOG.txt` lists its consumers and records |
//! | its consumers | `behind`, `caught-up`, and `boundary`, whose record is the last freed one |
//! | `LOG-replica` | complete, and behind |
//! | `raw-freed` | a replica whose last record is the last that its leader has freed |
//! | `raw-incomplete`, `kv-incomplete` | replicas without a retention point |
//! | `cut` | was truncated; its replica has repeated that, and its consumer `removed` has not |
//! | `upgraded` | was created in format 1 |
//!
//! The archive's own tests use `archived`, `archive` and `standby`.

use std::fmt::Write;
use std::path::Path;
use std::time::Duration;

use ringwal::kv::DataWal;
use ringwal::replication::{Follower, InProcessTransport, ShardId, WalShipper};
use ringwal::streams::Streams;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{Builder, Error, Log, Position, Seq};
use support::releases::copies;

const LOGS: [&str; 7] = ["raw", "events", "kv", "streams", "shard", "cut", "upgraded"];

fn builder(root: &Path, name: &str) -> Builder {
    let dir = root.join(name).join(if name.starts_with("events") { "wal" } else { "" });
    let shard = ShardId::new(if name.starts_with("shard") { 7 } else { 0 });
    Log::builder(dir).shard(shard).segment_bytes(16 << 10)
}

/// The same listing as in `scripts/releases/copies.rs`.
fn listing(log: Builder) -> String {
    let mut text = String::new();
    for info in log.clone().consumers().list().unwrap() {
        writeln!(text, "consumer {} {}", info.name, info.committed.unwrap().seq()).unwrap();
    }
    for record in log.kind(None).read_only().unwrap().map(Result::unwrap) {
        let (seq, time, data) = (record.seq(), record.time_nanos(), record.data().escape_ascii());
        writeln!(text, "{seq} {time} [{data}]").unwrap();
    }
    text
}

fn positions(log: Builder, after: Seq) -> Vec<Position> {
    let records = log.kind(None).read_only().unwrap().map(Result::unwrap);
    records.map(|record| record.position()).filter(|it| it.seq() > after).collect()
}

/// Appends a record through the interface of the log's kind, and checks what that interface reads.
fn append(root: &Path, name: &str, number: u64) {
    let (dir, segment_size) = (root.join(name), 16 << 10);
    match name.split('-').next().unwrap() {
        "events" => {
            let config = WalConfig { dir, segment_size, ..WalConfig::default() };
            let (wal, events, _) = WalHandle::open(config).unwrap();
            assert!(events.iter().map(|event| event.entity_id).eq(10..number));
            wal.append(SignalEvent { entity_id: number, ..events[0] }).unwrap();
        }
        "kv" => {
            let store = DataWal::builder(dir).segment_bytes(segment_size).open().unwrap();
            for old in number - 3..number {
                let value = store.get(format!("key {}", old % 3)).unwrap();
                assert_eq!(value, Some(old.to_string().into_bytes()));
            }
            store.put(format!("key {}", number % 3), number.to_string()).unwrap();
            store.close().unwrap();
        }
        "streams" => {
            let streams = Streams::builder(dir).segment_bytes(segment_size).open().unwrap();
            let orders = streams.stream("orders").unwrap();
            let last = orders.read(orders.append(number.to_string()).unwrap() - 1).unwrap();
            assert_eq!(last.data(), (number - 1).to_string().as_bytes());
        }
        _ => {
            builder(root, name).open().unwrap().append(format!("record {number}")).unwrap();
        }
    }
}

/// Runs `test` on each log: with the files as they are, and after today's writer has extended it.
/// The last argument is the number of the next record to append.
fn each_log(test: impl Fn(&Path, &str, u64)) {
    for (name, is_extended) in LOGS.into_iter().flat_map(|name| [(name, false), (name, true)]) {
        println!("{name}, extended: {is_extended}");
        let root = copies(&[name]);
        if is_extended {
            append(root.path(), name, 14);
        }
        test(root.path(), name, 14 + u64::from(is_extended));
    }
}

fn catch_up(root: &Path, log: &str, name: &str) -> Follower {
    let (leader, copy) = (builder(root, log), builder(root, &format!("{log}-{name}")));
    let mut follower = Follower::new(copy.clone().replica().unwrap(), name).unwrap();
    let (shipper, (near, far)) =
        (WalShipper::new(leader.clone().consumers()), InProcessTransport::pair());
    std::thread::scope(|scope| {
        scope.spawn(|| shipper.serve(near));
        follower.catch_up(far).unwrap();
    });
    let expected = positions(leader, Seq::NONE);
    assert_eq!(positions(copy, expected[0].seq().prev()), expected);
    follower
}

#[test]
fn every_log_and_cursor_is_read_as_its_release_read_it() {
    for name in LOGS.into_iter().chain(["archived"]) {
        let root = copies(&[name]);
        let expected = std::fs::read_to_string(root.path().join(format!("{name}.txt"))).unwrap();
        assert_eq!(listing(builder(root.path(), name)), expected);
    }
}

#[test]
fn every_consumer_resumes_after_its_commit() {
    each_log(|root, name, number| {
        let log = builder(root, name);
        for number in number..number + 2 {
            let listed = log.clone().consumers().list().unwrap();
            let wanted = ["behind", "boundary", "caught-up"];
            assert!(wanted.iter().all(|name| listed.iter().any(|info| info.name == *name)));
            for info in listed.iter().filter(|info| wanted.contains(&&*info.name)) {
                assert!(info.error.is_none(), "{info:?}");
                let mut consumer = log.clone().consumer(&info.name).unwrap();
                let read = std::iter::from_fn(|| consumer.next_timeout(Duration::ZERO).unwrap());
                let read: Vec<_> = read.map(|record| record.position()).collect();
                assert_eq!(read, positions(log.clone(), info.committed.unwrap().seq()));
                read.last().into_iter().for_each(|&last| consumer.commit(last).unwrap());
            }
            append(root, name, number);
        }
    });
}

#[test]
fn a_consumer_of_removed_records_is_told_where_to_continue() {
    let root = copies(&["cut"]);
    for number in [14, 15] {
        let opened = builder(root.path(), "cut").consumer("removed");
        let Err(Error::Diverged { seq, last_common, .. }) = opened else { panic!("{opened:?}") };
        assert_eq!(seq.get(), 14);
        // The log was cut after record 12. A lower answer only repeats records.
        assert!(last_common.get() <= 12, "{last_common}");
        append(root.path(), "cut", number);
    }
}

#[test]
fn every_replica_catches_up_and_can_be_promoted() {
    each_log(|root, log, number| {
        let names: &[&str] = match log {
            "raw" => &["replica", "freed", "incomplete"],
            "kv" => &["replica", "incomplete"],
            _ => &["replica"],
        };
        for name in names {
            let replica = builder(root, &format!("{log}-{name}")).replica().unwrap();
            assert_eq!(replica.is_complete(), *name != "incomplete");
            drop(replica);
            catch_up(root, log, name);
        }
        append(root, log, number);
        for name in names {
            catch_up(root, log, name).promote().unwrap();
            append(root, &format!("{log}-{name}"), number + 1);
        }
    });
}

#[test]
fn every_complete_replica_is_promoted_as_it_is() {
    for log in LOGS {
        let (root, name) = (copies(&[log]), format!("{log}-replica"));
        builder(root.path(), &name).replica().unwrap().promote().unwrap();
        append(root.path(), &name, 13);
    }
}

#[test]
fn a_replica_that_has_resumed_repeats_a_later_truncation() {
    let root = copies(&["raw"]);
    append(root.path(), "raw", 14);
    catch_up(root.path(), "raw", "replica");
    builder(root.path(), "raw").open().unwrap().truncate_after(Seq::new(13)).unwrap();
    append(root.path(), "raw", 15);
    catch_up(root.path(), "raw", "replica");
}

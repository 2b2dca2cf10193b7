//! Consumers and replicas that earlier releases wrote continue, with no step by the user.
//!
//! | in `tests/releases/copies-RELEASE` | state |
//! |---|---|
//! | `LOG` | has freed its first records; `LOG.txt` lists its epochs, consumers and records |
//! | its consumers | `behind`, `caught-up`, and `boundary`, whose record is the last freed one |
//! | `LOG-replica` | complete, and behind; from release 4 on, it has its leader's cursors |
//! | `raw-freed` | a replica whose last record is the last that its leader has freed |
//! | `raw-incomplete`, `kv-incomplete` (release 3) | replicas without a retention point |
//! | `cut` | was truncated; its replica has repeated that, and its consumer `removed` has not |
//! | `upgraded` (release 3) | was created in format 1 |
//! | `demoted` (from 4 on) | a backup of a restore; its replica never received its last record |
//! | `promoted` (from 4 on) | that replica, which has taken its place and its consumer `behind` |
//!
//! The archive's own tests use `archived`, `archive`, `standby`, `packed` and `packed-archive`.
//! Release 19 has only those, because it is the last whose archives have no consumers. Release
//! 20 has only the first three, for an archiver's cursor that does not name its archive.

use std::assert_matches;
use std::fmt::Write;
use std::path::Path;
use std::time::Duration;

use ringwal::kv::DataWal;
use ringwal::replication::{Epoch, Follower, InProcessTransport, ShardId, WalShipper};
use ringwal::streams::Streams;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{Builder, Error, Log, Position, ReplicationError, Seq};
use support::releases::copies;

use super::sample;

/// The releases that store a history.
const WITH_HISTORY: [u8; 6] = [4, 5, 6, 7, 8, 21];

/// The release and the name of each leader.
fn logs() -> impl Iterator<Item = (u8, &'static str)> {
    let third = ["raw", "events", "kv", "streams", "shard", "cut", "upgraded"].map(|it| (3, it));
    third.into_iter().chain(in_later_releases(&["raw", "kv", "cut"]))
}

/// The leaders of a [`sample`] of the releases.
fn sampled_logs() -> impl Iterator<Item = (u8, &'static str)> {
    let releases = sample(&[&[3], &WITH_HISTORY[..]].concat());
    logs().filter(move |(release, _)| releases.contains(release))
}

fn in_later_releases(names: &[&'static str]) -> impl Iterator<Item = (u8, &'static str)> {
    names.iter().flat_map(|&name| WITH_HISTORY.map(|release| (release, name)))
}

fn builder(root: &Path, name: &str) -> Builder {
    let dir = root.join(name).join(if name.starts_with("events") { "wal" } else { "" });
    let shard = ShardId::new(if name.starts_with("shard") { 7 } else { 0 });
    Log::builder(dir).shard(shard).segment_bytes(16 << 10)
}

/// The same listing as in `scripts/releases/copies.rs`.
fn listing(log: Builder) -> String {
    let mut text = String::new();
    for it in log.clone().consumers().history().unwrap().epochs() {
        let Epoch { id, after, previous_end, time_nanos, .. } = it;
        let reason = it.reason.name();
        writeln!(text, "epoch {id} {reason} {after} {previous_end} {time_nanos}").unwrap();
    }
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
            let store = DataWal::builder(dir)
                .segment_bytes(segment_size)
                .compact_above_percent(None)
                .open()
                .unwrap();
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
    for ((release, name), is_extended) in sampled_logs().flat_map(|log| [(log, false), (log, true)])
    {
        println!("release {release}, {name}, extended: {is_extended}");
        let root = copies(release, &[name]);
        if is_extended {
            append(root.path(), name, 14);
        }
        test(root.path(), name, 14 + u64::from(is_extended));
    }
}

pub(super) fn follow(leader: Builder, copy: Builder, name: &str) -> Result<Follower, Error> {
    let mut follower = Follower::new(copy.clone().replica().unwrap(), name).unwrap();
    let shipper = WalShipper::new(leader.clone().consumers());
    let (near, far) = InProcessTransport::pair();
    std::thread::scope(|scope| {
        scope.spawn(|| shipper.serve(near));
        follower.catch_up(far)
    })?;
    let expected = positions(leader.clone(), Seq::NONE);
    assert_eq!(positions(copy.clone(), expected[0].seq().prev()), expected);
    assert_eq!(epochs(copy), epochs(leader));
    Ok(follower)
}

fn catch_up(root: &Path, log: &str, name: &str) -> Follower {
    follow(builder(root, log), builder(root, &format!("{log}-{name}")), name).unwrap()
}

fn epochs(log: Builder) -> Vec<Epoch> {
    log.consumers().history().unwrap().epochs().to_vec()
}

#[test]
fn every_log_and_cursor_is_read_as_its_release_read_it() {
    let others = ["archived", "raw-replica", "kv-replica", "cut-replica", "demoted", "promoted"];
    for (release, name) in logs().chain([(3, "archived")]).chain(in_later_releases(&others)) {
        let root = copies(release, &[name]);
        let expected = std::fs::read_to_string(root.path().join(format!("{name}.txt"))).unwrap();
        assert_eq!(listing(builder(root.path(), name)), expected);
    }
}

// Checks promise 26.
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
    // The log was cut after record 12. Without a history, that is not known.
    for release in [3].into_iter().chain(sample(&WITH_HISTORY)) {
        let root = copies(release, &["cut"]);
        for number in [14, 15] {
            let error = builder(root.path(), "cut").consumer("removed").unwrap_err();
            let (seq, last_common) = match error {
                Error::Diverged { seq, last_common, .. } => (seq, Some(last_common.get())),
                Error::Unmatched { seq, .. } => (seq, None),
                _ => panic!("{error}"),
            };
            assert_eq!(seq.get(), 14);
            assert_eq!(last_common, WITH_HISTORY.contains(&release).then_some(12));
            append(root.path(), "cut", number);
        }
    }
}

// Checks promise 26.
#[test]
fn every_replica_catches_up_and_can_be_promoted() {
    each_log(|root, log, number| {
        let names: &[&str] = match log {
            "raw" => &["replica", "freed", "incomplete"],
            "kv" if root.join("kv-incomplete").exists() => &["replica", "incomplete"],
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
            catch_up(root, log, name).promote(u64::MAX).unwrap();
            append(root, &format!("{log}-{name}"), number + 1);
        }
    });
}

#[test]
fn every_complete_replica_is_promoted_as_it_is() {
    for (release, log) in sampled_logs() {
        let name = format!("{log}-replica");
        let root = copies(release, &[log]);
        let promoted = builder(root.path(), &name);
        promoted.clone().replica().unwrap().promote(u64::MAX).unwrap();
        if WITH_HISTORY.contains(&release) {
            let next = |log: Builder| log.consumers().open("behind").unwrap().next_seq();
            assert_eq!(next(promoted), next(builder(root.path(), log)));
        }
        append(root.path(), &name, 13);
    }
}

#[test]
fn a_replica_that_has_resumed_repeats_a_later_truncation() {
    let root = copies(3, &["raw"]);
    append(root.path(), "raw", 14);
    catch_up(root.path(), "raw", "replica");
    builder(root.path(), "raw").open().unwrap().truncate_after(Seq::new(13)).unwrap();
    append(root.path(), "raw", 15);
    catch_up(root.path(), "raw", "replica");
}

#[test]
fn a_replica_with_a_history_repeats_a_truncation_before_it_has_resumed() {
    for release in sample(&WITH_HISTORY) {
        let root = copies(release, &["cut"]);
        builder(root.path(), "cut").open().unwrap().truncate_after(Seq::new(11)).unwrap();
        append(root.path(), "cut", 14);
        catch_up(root.path(), "cut", "replica");
    }
}

#[test]
fn a_failover_is_completed_and_then_reversed() {
    for release in sample(&WITH_HISTORY) {
        complete_and_reverse_failover(release);
    }
}

fn complete_and_reverse_failover(release: u8) {
    let root = copies(release, &["demoted", "promoted"]);
    let old = || builder(root.path(), "demoted");
    let new = || builder(root.path(), "promoted");
    let stored = epochs(new());
    let reasons = stored.iter().map(|it| it.reason.name()).filter(|it| *it != "open");
    assert_eq!(Vec::from_iter(reasons), ["cut", "restore", "backup", "promote"]);

    let error = follow(new(), old(), "old").unwrap_err();
    let expected = ReplicationError::Diverged { seq: Seq::new(8), last_common: Some(Seq::new(7)) };
    assert_matches!(&error, Error::Replication(it) if *it == expected);
    old().replica().unwrap().rewind(Seq::new(7)).unwrap();

    let mut consumer = new().consumer("behind").unwrap();
    let record = consumer.next_timeout(Duration::ZERO).unwrap().unwrap();
    assert_eq!(record.data(), b"record 9");
    consumer.commit(record.position()).unwrap();
    drop(consumer);
    append(root.path(), "promoted", 11);
    follow(new(), old(), "old").unwrap().promote(u64::MAX).unwrap();
    assert!(epochs(old()).starts_with(&stored));
    let record = old().consumer("behind").unwrap().next_timeout(Duration::ZERO).unwrap().unwrap();
    assert_eq!(record.data(), b"record 10");
}

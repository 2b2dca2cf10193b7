//! `copies DIR ARCHIVER` writes small logs with their consumers, replicas and archive into `DIR`.
//!
//! `scripts/releases/run.sh` compiles this file with `--cfg release_N` against release N, from the
//! third on. `ARCHIVER` is its `ringwal-archive`. `tests/format/releases/copies.rs` describes the
//! result.

#![allow(clippy::unwrap_used, unexpected_cfgs)]

use std::fmt::Write;
use std::fs;
use std::io::{BufRead, BufReader};
use std::ops::RangeInclusive;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use ringwal::kv::DataWal;
use ringwal::replication::{Follower, InProcessTransport, ShardId, Transport, WalShipper};
use ringwal::streams::Streams;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{Builder, Log, ReplicationError, Seq};

const SEGMENT_BYTES: u64 = 16 << 10;

fn builder(name: &str) -> Builder {
    let dir = if name == "events" { "events/wal" } else { name };
    let shard = ShardId::new(if name.starts_with("shard") { 7 } else { 0 });
    Log::builder(dir).shard(shard).segment_bytes(SEGMENT_BYTES)
}

/// Opens the log `name`, frees all that it can if `frees`, and appends one record per number.
fn write(name: &str, frees: bool, numbers: RangeInclusive<u64>) {
    match name {
        "events" => {
            let (dir, segment_size) = (name.into(), SEGMENT_BYTES);
            // The default window would keep the segments for a minute.
            let dedup_window = std::time::Duration::ZERO;
            let config = WalConfig { dir, segment_size, dedup_window, ..WalConfig::default() };
            let (wal, _, _) = WalHandle::open(config).unwrap();
            let last = wal.durable_seq();
            for entity_id in numbers {
                let (signal_type, weight, timestamp_nanos) = (3, 0.25, 9);
                wal.append(SignalEvent { entity_id, signal_type, weight, timestamp_nanos })
                    .unwrap();
            }
            if frees {
                wal.checkpoint_and_truncate(last).unwrap();
            }
            wal.shutdown().unwrap();
        }
        "kv" => {
            let builder = DataWal::builder(name).segment_bytes(SEGMENT_BYTES);
            let store = builder.compact_above_percent(None).open().unwrap();
            if frees {
                store.compact().unwrap();
            }
            numbers.for_each(|n| store.put(format!("key {}", n % 3), format!("{n}")).unwrap());
            store.close().unwrap();
        }
        "streams" => {
            let streams = Streams::builder(name).segment_bytes(SEGMENT_BYTES).open().unwrap();
            let orders = streams.stream("orders").unwrap();
            if frees {
                streams.compact().unwrap();
            }
            for n in numbers {
                let index = orders.append(format!("{n}")).unwrap();
                orders.truncate_before(index).unwrap();
            }
            streams.close().unwrap();
        }
        _ => {
            let log = builder(name).open().unwrap();
            let last = log.durable_seq();
            for n in numbers {
                log.append(format!("record {n}")).unwrap();
            }
            if frees {
                log.checkpoint_and_truncate(last, "snapshot").unwrap();
            }
            log.close().unwrap();
        }
    }
}

/// Commits the next `count` records of a consumer, or all that there are.
fn consume(log: &str, name: &str, count: usize) {
    let mut consumer = builder(log).consumer(name).unwrap();
    let records = std::iter::from_fn(|| consumer.next_timeout(Duration::ZERO).unwrap());
    let last = records.take(count).last().unwrap();
    consumer.commit(last.position()).unwrap();
}

/// A connection that ends after a number of replies.
struct Limited(InProcessTransport, usize);

impl Transport for Limited {
    fn send(&mut self, message: Vec<u8>, timeout: Duration) -> ringwal::Result<()> {
        self.0.send(message, timeout)
    }

    fn receive(&mut self, bytes_max: usize, timeout: Duration) -> ringwal::Result<Vec<u8>> {
        let ended = ReplicationError::Connection { reason: "the limit".to_owned() };
        self.1 = self.1.checked_sub(1).ok_or(ended)?;
        self.0.receive(bytes_max, timeout)
    }
}

/// Copies `log` into the directory `LOG-NAME`. Returns whether that replica is complete.
fn follow(log: &str, name: &str, replies: usize) -> bool {
    let shipper = WalShipper::new(builder(log).consumers());
    let replica = builder(&format!("{log}-{name}")).replica().unwrap();
    let (mut follower, (near, far)) =
        (Follower::new(replica, name).unwrap(), InProcessTransport::pair());
    let followed = std::thread::scope(|scope| {
        scope.spawn(|| shipper.serve(near));
        follower.catch_up(Limited(far, replies))
    });
    assert_eq!(followed.is_ok(), replies == usize::MAX, "{log}: {followed:?}");
    follower.replica().is_complete()
}

fn cut(name: &str, records: u64) {
    let log = builder(name).open().unwrap();
    log.truncate_after(Seq::new(log.durable_seq().get() - records)).unwrap();
    log.close().unwrap();
}

/// The same listing as in `tests/format/releases/copies.rs`.
fn list(name: &str) {
    let mut text = String::new();
    #[cfg(not(release_3))]
    for it in builder(name).consumers().history().unwrap().epochs() {
        let ringwal::replication::Epoch { id, after, previous_end, time_nanos, .. } = it;
        let reason = it.reason.name();
        writeln!(text, "epoch {id} {reason} {after} {previous_end} {time_nanos}").unwrap();
    }
    for info in builder(name).consumers().list().unwrap() {
        writeln!(text, "consumer {} {}", info.name, info.committed.unwrap().seq()).unwrap();
    }
    for record in builder(name).kind(None).read_only().unwrap().map(Result::unwrap) {
        let (seq, time, data) = (record.seq(), record.time_nanos(), record.data().escape_ascii());
        writeln!(text, "{seq} {time} [{data}]").unwrap();
    }
    fs::write(format!("{name}.txt"), text).unwrap();
}

fn leader(name: &str) {
    // Compaction keeps a last segment whose only record is live.
    write(name, false, 1 + u64::from(name == "kv")..=9);
    consume(name, "boundary", usize::MAX);
    if name == "raw" {
        assert!(follow(name, "freed", usize::MAX));
    }
    write(name, true, 10..=11);
    let consumers = builder(name).consumers();
    let boundary = consumers.open("boundary").unwrap().next_seq();
    assert_eq!(boundary.get(), consumers.state().unwrap().first_seq, "{name}");
    consume(name, "behind", 1);
    if name == "cut" {
        write(name, false, 90..=92);
        consume(name, "removed", usize::MAX);
        assert!(follow(name, "replica", usize::MAX));
        cut(name, 2);
    }
    write(name, false, 12..=12);
    assert!(follow(name, "replica", usize::MAX));
    write(name, false, 13..=13);
    if name == "raw" {
        builder(name).open().unwrap().checkpoint(Seq::new(13), "later").unwrap();
        assert!(!follow(name, "incomplete", 2));
    } else if name == "kv" && cfg!(release_3) {
        // Later releases complete this replica with their first update.
        assert!(!follow(name, "incomplete", 2));
    }
    consume(name, "caught-up", usize::MAX);
    list(name);
    if cfg!(not(release_3)) {
        list(&format!("{name}-replica"));
    }
}

/// A log whose archive has two timelines and lacks its last record, and a standby that is behind.
fn archived(archiver: &Path, root: &Path) {
    let url = format!("file://{}/archive", root.display());
    let run = || {
        let args = ["run", "archived", &url, "--once"];
        assert!(Command::new(archiver).args(args).status().unwrap().success());
    };
    write("archived", false, 1..=5);
    run();
    cut("archived", 2);
    write("archived", false, 6..=7);
    run();
    let mut standby = Command::new(archiver);
    standby.args(["restore", &url, "standby", "--follow", "--json"]).stdout(Stdio::piped());
    let mut standby = standby.spawn().unwrap();
    BufReader::new(standby.stdout.as_mut().unwrap()).lines().next().unwrap().unwrap();
    standby.kill().and_then(|()| standby.wait()).unwrap();
    assert_eq!(builder("standby").replica().unwrap().position().unwrap().seq().get(), 5);
    write("archived", false, 8..=8);
    run();
    write("archived", false, 9..=9);
    list("archived");
}

/// A backup of a restore, which fails over to its replica before that has the last record.
#[cfg(not(release_3))]
fn failed_over(archiver: &Path, root: &Path) {
    let url = format!("file://{}/archive", root.display());
    assert!(Command::new(archiver).args(["restore", &url, "restored"]).status().unwrap().success());
    builder("restored").backup_to("demoted").unwrap();
    fs::remove_dir_all("restored").unwrap();
    write("demoted", false, 9..=9);
    consume("demoted", "behind", 6);
    assert!(follow("demoted", "promoted", usize::MAX));
    write("demoted", false, 90..=90);
    fs::rename("demoted-promoted", "promoted").unwrap();
    builder("promoted").replica().unwrap().promote().unwrap();
    write("promoted", false, 10..=10);
    builder("demoted").demote().unwrap();
    ["demoted", "promoted"].into_iter().for_each(list);
}

/// Frees all but the last segment of the log that the script has written.
#[cfg(not(release_3))]
fn shrink_packed() {
    let log = builder("packed").open().unwrap();
    log.checkpoint_and_truncate(log.durable_seq().prev(), "snapshot").unwrap();
    log.close().unwrap();
    list("packed");
}

fn main() {
    let path = |at| fs::canonicalize(std::env::args_os().nth(at).expect("two paths")).unwrap();
    let (root, archiver) = (path(1), path(2));
    std::env::set_current_dir(&root).unwrap();
    ["raw", "kv", "cut"].into_iter().for_each(leader);
    archived(&archiver, &root);
    #[cfg(release_3)]
    {
        // The script has put a log of format 1 into `upgraded`.
        ["events", "streams", "shard", "upgraded"].into_iter().for_each(leader);
        assert_eq!(builder("upgraded").verify().unwrap().format_version, Some(3));
    }
    #[cfg(not(release_3))]
    {
        failed_over(&archiver, &root);
        shrink_packed();
    }
}

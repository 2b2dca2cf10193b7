//! The logs and copies on which the commands run.

use std::fs;
use std::ops::RangeInclusive;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use ringwal::kv::DataWal;
use ringwal::replication::ShardId;
use ringwal::streams::Streams;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{Builder, Log, Seq};
use support::faults::Faults;

use crate::command::damage_the_middle;

fn small(dir: &Path) -> Builder {
    Log::builder(dir).segment_bytes(support::sixteen_units()).spare_segments(0)
}

/// Appends in an epoch and a segment of their own.
fn append(log: Builder, numbers: RangeInclusive<u64>) {
    let log = log.open().unwrap();
    for number in numbers {
        log.append(format!("record {number}")).unwrap();
    }
    log.close().unwrap();
}

fn commit(dir: &Path, count: usize) {
    let mut consumer = Log::builder(dir).consumers().open("billing").unwrap();
    let record = consumer.by_ref().take(count).last().unwrap().unwrap();
    consumer.commit(record.position()).unwrap();
}

/// A private `log` of nine records, with a checkpoint, a consumer and a file of the user's. Its
/// `backup` and its `replica` have six, and `behind` is a replica that knows of the others.
/// `damaged` lacks a record, and `exported` has all.
pub(super) fn raw_logs(test: &str) -> Option<Faults> {
    let it = Faults::new(test, env!("CARGO_BIN_EXE_ringwal"))?;
    let log = it.original("log");
    fs::create_dir(&log).unwrap();
    fs::set_permissions(&log, fs::Permissions::from_mode(0o700)).unwrap();
    append(small(&log), 1..=3);
    append(small(&log), 4..=6);
    commit(&log, 4);
    it.prepare("checkpoint log --set 3 --payload saved");
    it.prepare("backup log backup");
    it.prepare("follow replica --name standby --once -- PROGRAM ship log");
    append(small(&log), 7..=9);
    commit(&log, 1);
    fs::write(log.join("notes"), "").unwrap();
    fs::write(it.original("exported"), it.prepare("export log")).unwrap();
    fs::write(it.original("input"), "one\ntwo\n").unwrap();

    support::copy_tree(&it.original("replica"), &it.original("behind"));
    let mut behind = Log::builder(it.original("behind")).replica().unwrap();
    behind.note_source_end(Seq::new(9), Seq::new(6));
    support::copy_tree(&log, &it.original("damaged"));
    damage_the_middle(&it.original("damaged"));
    Some(it)
}

/// `shards` has two logs, and `saved` is its backup. `store`, `streams` and `events` are logs of
/// those kinds.
pub(super) fn other_logs(test: &str) -> Option<Faults> {
    let it = Faults::new(test, env!("CARGO_BIN_EXE_ringwal"))?;
    let shards = [0, 1].map(|shard| small(&it.original("shards")).shard(ShardId::new(shard)));
    shards.iter().for_each(|shard| append(shard.clone(), 1..=2));
    it.prepare("backup shards saved --all-shards");
    shards.iter().for_each(|shard| append(shard.clone(), 3..=4));

    let store = DataWal::open(it.original("store")).unwrap();
    store.put(b"key", b"value").unwrap();
    store.close().unwrap();
    let streams = Streams::open(it.original("streams")).unwrap();
    streams.stream(7).unwrap().append("job").unwrap();
    streams.close().unwrap();
    let config = WalConfig { dir: it.original("events"), ..WalConfig::default() };
    let (events, ..) = WalHandle::open(config).unwrap();
    let event = SignalEvent { entity_id: 1, signal_type: 1, weight: 1.0, timestamp_nanos: 1 };
    events.append(event).unwrap();
    events.shutdown().unwrap();
    Some(it)
}

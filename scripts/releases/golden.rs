//! Writes one small log of every kind into the directory that its argument names.
//!
//! `scripts/releases/run.sh` compiles this file as part of each release, with `--cfg format_2` for
//! the second one. `NAME.txt` lists what that release reads from the log `NAME`.

#![allow(clippy::unwrap_used, unexpected_cfgs)]

use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};

use ringwal::kv::{DataWal, WriteBatch};
use ringwal::replication::ShardId;
use ringwal::wal::format::{EventRecord, encode_batch};
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{BackendKind, Batch, Blocks, Checkpoint, Log, Seq};

/// Room for four batches.
const SEGMENT_BYTES: u64 = 16 << 10;

fn open(dir: &Path, shard: u16) -> Log {
    let log = Log::builder(dir).shard(ShardId::new(shard)).backend(BackendKind::Std);
    // Segments are recycled only if they are preallocated by writing.
    log.segment_bytes(SEGMENT_BYTES).preallocate(Some(Blocks::Written)).open().unwrap()
}

/// Appends `batches` atomic batches of `records` records each.
fn append(log: &Log, batches: u64, records: u64, word: &str) {
    for _ in 0..batches {
        let mut batch = Batch::new();
        for n in 1..=records {
            batch.push(format!("{word} {}", log.appended_seq().get() + n)).unwrap();
        }
        #[cfg(not(format_2))]
        log.append_batch(&batch).unwrap();
        #[cfg(format_2)]
        log.append(&batch).unwrap();
    }
}

fn raw(dir: &Path) {
    let log = open(dir, 0);
    append(&log, 3, 1, "single");
    append(&log, 3, 3, "atomic");
    log.append("").unwrap();
    log.append([0, 0xff, b'\n']).unwrap();
    log.checkpoint(Seq::new(2), "snapshot-2").unwrap();
    #[cfg(format_2)]
    log.save_vote("term 7").unwrap();
    log.close().unwrap();
    append(&open(dir, 0), 2, 2, "reopened");
}

/// Truncated at the front, and twice inside a batch at the end.
fn truncated(dir: &Path) {
    let log = open(dir, 0);
    append(&log, 7, 3, "first");
    log.truncate_before(Seq::new(13)).unwrap();
    log.truncate_after(Seq::new(17)).unwrap();
    append(&log, 2, 3, "second");
    log.truncate_after(Seq::new(22)).unwrap();
    append(&log, 1, 3, "third");
}

fn emptied(dir: &Path) {
    let log = open(dir, 0);
    append(&log, 1, 5, "gone");
    log.rotate().unwrap();
    log.truncate_before(Seq::new(6)).unwrap();
}

/// Never closed. Its last segment is a recycled file, with stale batches after the live ones.
fn killed(dir: &Path) {
    let log = open(dir, 0);
    append(&log, 9, 2, "freed");
    log.truncate_before(Seq::new(17)).unwrap();
    append(&log, 9, 2, "kept");
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        // The copy is what a kill at this moment leaves. A spare may disappear meanwhile.
        let _ = fs::copy(entry.path(), dir.with_file_name("killed").join(entry.file_name()));
    }
    drop(log);
    fs::remove_dir_all(dir).unwrap();
}

/// A copy of `killed` whose last batch was written only in part.
fn torn(killed: &Path, dir: &Path) {
    for entry in fs::read_dir(killed).unwrap().map(Result::unwrap) {
        let mut bytes = fs::read(entry.path()).unwrap();
        if let Some(at) = bytes.windows(7).position(|it| it == b"kept 36") {
            bytes[at..][..7].fill(0);
        }
        fs::write(dir.join(entry.file_name()), bytes).unwrap();
    }
}

fn event(entity_id: u64) -> SignalEvent {
    SignalEvent { entity_id, signal_type: 3, weight: 0.25, timestamp_nanos: 9 }
}

fn events(dir: &Path) {
    let config = WalConfig { dir: dir.into(), segment_size: SEGMENT_BYTES, ..WalConfig::default() };
    let (wal, _, _) = WalHandle::open(config).unwrap();
    (1..=6).for_each(|n| assert_eq!(wal.append(event(n)).unwrap(), n));
    wal.checkpoint(2).unwrap();
    wal.shutdown().unwrap();
}

/// A file of stand-alone batches, without a `state`.
fn stand_alone(dir: &Path) {
    let batch = |n| encode_batch(&[EventRecord::from(event(n))], n, 1000 + n).unwrap();
    fs::write(dir.join("wal-00000000000000000001.seg"), [batch(1), batch(2)].concat()).unwrap();
}

fn kv(dir: &Path) {
    let builder = DataWal::builder(dir).segment_bytes(SEGMENT_BYTES);
    let store = builder.compact_above_percent(None).open().unwrap();
    store.put("copied", "old").unwrap();
    (0..8).for_each(|n| store.put("replaced", format!("{n}")).unwrap());
    store.compact().unwrap();
    let mut batch = WriteBatch::new();
    batch.put("deleted", "x").unwrap().put("empty", "").unwrap();
    store.write(&batch).unwrap();
    store.delete("deleted").unwrap();
    store.close().unwrap();
}

#[cfg(format_2)]
fn streams(dir: &Path) {
    let streams = ringwal::streams::Streams::open(dir).unwrap();
    let orders = streams.stream("orders").unwrap();
    for data in ["a", "b", "c"] {
        orders.append(data).unwrap();
    }
    orders.truncate_before(1).unwrap();
    streams.stream(7).unwrap().append("seven").unwrap();
    streams.close().unwrap();
}

/// The same listing as in `tests/format/releases.rs`.
fn listing(dir: &Path, shard: u16) -> String {
    let shard = ShardId::new(shard);
    let reader = Log::builder(dir).shard(shard).read_only().unwrap();
    let mut text = format!("next {}\n", reader.recovery().unwrap().last_seq.next());
    if let Some(last) = Checkpoint::read_shard(dir, shard).unwrap() {
        let payload = last.payload.escape_ascii();
        writeln!(text, "checkpoint {} {} [{payload}]", last.seq, last.time_nanos).unwrap();
    }
    for record in reader.map(Result::unwrap) {
        let (at, time, data) = (record.record_ref(), record.time_nanos(), record.data());
        let (seq, segment, offset) = (at.seq(), at.segment(), at.offset());
        writeln!(text, "{seq} {segment} {offset} {time} [{}]", data.escape_ascii()).unwrap();
    }
    text
}

fn main() {
    let root = PathBuf::from(std::env::args_os().nth(1).expect("a directory"));
    let dir = |name: &str| {
        fs::create_dir_all(root.join(name)).unwrap();
        root.join(name)
    };
    let list = |name: &str, log: &str, shard| {
        fs::write(root.join(format!("{name}.txt")), listing(&root.join(log), shard)).unwrap();
    };
    raw(&dir("raw"));
    truncated(&dir("truncated"));
    emptied(&dir("emptied"));
    let copy = dir("killed");
    killed(&dir("running"));
    torn(&copy, &dir("torn"));
    stand_alone(&dir("stand-alone"));
    kv(&dir("kv"));
    for name in ["raw", "truncated", "emptied", "killed", "torn", "stand-alone", "kv"] {
        list(name, name, 0);
    }
    for shard in [0, 7] {
        append(&open(&dir("sharded"), shard), 2, 2, &format!("shard {shard}:"));
        list(&format!("sharded-{shard}"), "sharded", shard);
    }
    events(&dir("events"));
    list("events", "events/wal", 0);
    #[cfg(format_2)]
    {
        streams(&dir("streams"));
        list("streams", "streams", 0);
    }
}

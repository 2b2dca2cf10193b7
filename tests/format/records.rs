//! The golden records of a key-value store and of streams.
//!
//! Each file has the records of a whole log, as one stand-alone batch. It ends with the copies of a
//! compaction, which version 1 does not mark.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ringwal::format::{decode, encode_stand_alone};
use ringwal::kv::{DataWal, KvRecord};
use ringwal::streams::{Step, Streams};
use ringwal::{Consumer, Kind, Log, Seq};
use support::stream_model::{Model, ModelStream, contents};
use tempfile::TempDir;

const TIME_NANOS: u64 = 1_700_000_000_000_000_000;

type Records = Vec<Vec<u8>>;

fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/format/golden_records").join(name)
}

fn golden(name: &str) -> Records {
    let bytes = fs::read(path(name)).unwrap();
    decode(&bytes, None).unwrap().records().map(|record| record.bytes.to_vec()).collect()
}

/// Commits all records, because a compaction copies none that a consumer holds.
fn consume(consumer: &mut Consumer) -> Records {
    let records = std::iter::from_fn(|| consumer.next_timeout(Duration::ZERO).unwrap());
    let records: Vec<_> = records.collect();
    consumer.commit(records.last().unwrap().position()).unwrap();
    records.into_iter().map(|record| record.into_data()).collect()
}

fn assert_golden(name: &str, mut consumer: Consumer, compact: impl FnOnce()) {
    let mut records = consume(&mut consumer);
    compact();
    records.extend(consume(&mut consumer));
    if std::env::var_os("RINGWAL_REGENERATE_CORPUS").is_some() {
        let log = encode_stand_alone(records.iter().map(Vec::as_slice), 1, TIME_NANOS, 0);
        fs::write(path(name), log.unwrap()).unwrap();
    }
    assert_eq!(records, golden(name));
}

/// A log that has `records`, without the first `freed` of them.
fn log_of(kind: Kind, records: &Records, freed: usize) -> (TempDir, PathBuf) {
    let parent = TempDir::new().unwrap();
    let dir = parent.path().join("log");
    let builder = Log::builder(&dir).kind(Some(kind));
    let mut rebuild = builder.rebuild(Seq::new(freed as u64 + 1)).unwrap();
    rebuild.push(TIME_NANOS, &records[freed..]).unwrap();
    rebuild.finish().unwrap();
    (parent, dir)
}

#[test]
fn this_version_still_writes_the_golden_records_of_a_store() {
    let dir = TempDir::new().unwrap();
    let store = DataWal::builder(dir.path()).compact_above_percent(None).open().unwrap();
    let consumer = store.consumer("golden").unwrap();
    for (key, value) in [("apple", "green"), ("pear", ""), ("plum", "blue"), ("apple", "red")] {
        store.put(key, value).unwrap();
    }
    store.delete("plum").unwrap();
    assert_golden("kv-v2.batch", consumer, || _ = store.compact().unwrap());
}

#[test]
fn this_version_still_writes_the_golden_records_of_streams() {
    let dir = TempDir::new().unwrap();
    let streams = Streams::open(dir.path()).unwrap();
    drop(streams.consumer("golden").unwrap());
    let (jobs, gone) = (streams.stream("jobs").unwrap(), streams.stream(7).unwrap());
    for job in ["zero", "one", "two", "three"] {
        jobs.append(job).unwrap();
    }
    jobs.set_meta("meta").unwrap().wait().unwrap();
    jobs.truncate_before(1).unwrap();
    jobs.truncate_after(2).unwrap();
    gone.append("gone").unwrap();
    gone.delete().unwrap();
    streams.close().unwrap();
    let streams = Streams::open(dir.path()).unwrap();
    let consumer = streams.consumer("golden").unwrap();
    assert_golden("streams-v2.batch", consumer, || _ = streams.compact().unwrap());
}

#[test]
fn a_store_of_each_version_opens_with_or_without_the_originals_of_its_copies() {
    let (key, value) = (b"apple", b"red");
    for (name, last) in [
        ("kv-v1.batch", KvRecord::Put { key, value }),
        ("kv-v2.batch", KvRecord::Copy { key, value }),
    ] {
        let records = golden(name);
        assert_eq!(KvRecord::parse(records.last().unwrap()), Some(last));
        for freed in [0, records.len() - 2] {
            let (_parent, dir) = log_of(Kind::Kv, &records, freed);
            let items = DataWal::open(dir).unwrap().items().unwrap();
            assert_eq!(items, [(key.to_vec(), value.to_vec()), (b"pear".to_vec(), Vec::new())]);
        }
    }
}

#[test]
fn streams_of_each_version_open_with_or_without_the_originals_of_their_copies() {
    let (index, data, first, meta) = (2, b"two", 1, b"meta");
    let records = vec![b"one".to_vec(), data.to_vec()];
    let model = Model::from([("jobs".into(), ModelStream { first, records, meta: meta.to_vec() })]);
    for (name, last) in [
        ("streams-v1.batch", [Step::Record { index, data }, Step::Beginning { first, meta }]),
        ("streams-v2.batch", [Step::Copy { index, data }, Step::BeginningCopy { first, meta }]),
    ] {
        let records = golden(name);
        let steps: Vec<Step<'_>> = records.iter().map(|it| Step::of(it).unwrap().1).collect();
        assert!(steps.ends_with(&last), "{steps:?}");
        for freed in [0, records.len() - 3] {
            let (_parent, dir) = log_of(Kind::Streams, &records, freed);
            assert_eq!(contents(&Streams::open(dir).unwrap()), model);
        }
    }
}

//! A store and streams that 0.4.0 has compacted, whose records include the copies of compaction.
//!
//! `scripts/releases/compacted.rs` has written the numbers 0 to 9 to `kv` and to `streams` in
//! `tests/releases/copies-22`, and compacted each after every five. Each has a current replica,
//! `LOG-copy`.

use std::path::Path;

use ringwal::Log;
use ringwal::kv::{DataWal, KvRecord};
use ringwal::streams::{Step, Streams};
use support::releases::copies;

use super::copies::follow;

/// Checks that the store has the numbers below `count`, adds that one, and compacts it.
fn extend_store(dir: &Path, count: u64) {
    let store = DataWal::open(dir).unwrap();
    assert_eq!(store.len().unwrap() as u64, count);
    for number in (0..count).map(|number| number.to_string()) {
        assert_eq!(store.get(&number).unwrap(), Some(number.into_bytes()));
    }
    store.put(count.to_string(), count.to_string()).unwrap();
    store.compact().unwrap();
    store.close().unwrap();
}

/// The same for the stream `kept`.
fn extend_streams(dir: &Path, count: u64) {
    let streams = Streams::open(dir).unwrap();
    let kept = streams.stream("kept").unwrap();
    let found = kept.range().unwrap().map(|index| kept.read(index).unwrap().data().to_vec());
    assert!(found.eq((0..count).map(|number| number.to_string().into_bytes())));
    assert_eq!(streams.stream("dropped").unwrap().range().unwrap().count(), 1);
    kept.append(count.to_string()).unwrap();
    streams.compact().unwrap();
    streams.close().unwrap();
}

fn continues(name: &str, is_copy: fn(&[u8]) -> bool, extend: fn(&Path, u64)) {
    for is_followed in [false, true] {
        let root = copies(22, &[name]);
        let [leader, replica] = [name, &format!("{name}-copy")].map(|it| root.path().join(it));
        let builder = |dir: &Path| Log::builder(dir).kind(None);
        for dir in [&leader, &replica] {
            assert!(builder(dir).read_only().unwrap().any(|it| is_copy(it.unwrap().data())));
        }
        extend(&leader, 10);
        if is_followed {
            follow(Log::builder(&leader), Log::builder(&replica), "copy").unwrap();
        }
        extend(&leader, 11);
        Log::builder(&replica).replica().unwrap().promote(0).unwrap();
        extend(&replica, 10 + u64::from(is_followed));
    }
}

#[test]
fn a_compacted_store_and_its_replica_continue() {
    let is_copy = |data: &[u8]| matches!(KvRecord::parse(data), Some(KvRecord::Copy { .. }));
    continues("kv", is_copy, extend_store);
}

#[test]
fn compacted_streams_and_their_replica_continue() {
    let is_copy = |data: &[u8]| matches!(Step::of(data).unwrap().1, Step::Copy { .. });
    continues("streams", is_copy, extend_streams);
}

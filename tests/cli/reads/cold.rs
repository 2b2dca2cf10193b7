//! The library's reads of each kind of log, from a cold page cache.
//!
//! Some system calls occur only once a read has waited for the disk, so `scripts/system-calls.sh`
//! traces these tests. They must start no other process.

use std::path::Path;
use std::time::Duration;

use ringwal::io::{Access, StdStorage, Storage};
use ringwal::kv::DataWal;
use ringwal::machine::{Durable, StateMachine};
use ringwal::streams::Streams;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{Log, Seq};
use serde::{Deserialize, Serialize};

use crate::command::{new_dir, segments};

const RECORDS: usize = 100;
/// Each record has pages of its own.
const RECORD: &[u8] = &[b'x'; 20_000];

fn evict(dir: &Path) {
    let storage = StdStorage::new(dir);
    for path in segments(dir) {
        let name = path.file_name().unwrap().to_str().unwrap();
        storage.open(name, Access::Read).unwrap().drop_cache();
    }
}

/// Asserts that `read` finds every record of the log in `dir`, although none is cached.
#[track_caller]
fn assert_reads<T, I>(dir: &Path, read: impl FnOnce() -> ringwal::Result<I>)
where
    I: IntoIterator<Item = ringwal::Result<T>>,
{
    evict(dir);
    assert_eq!(read().unwrap().into_iter().map(Result::unwrap).count(), RECORDS);
}

#[test]
fn a_raw_log_is_read_in_every_way() {
    let (_parent, dir) = new_dir();
    let log = Log::open(&dir).unwrap();
    for _ in 0..RECORDS {
        log.submit(RECORD).map(drop).unwrap();
    }
    log.close().unwrap();
    assert_reads(&dir, || Log::builder(&dir).read_only());
    evict(&dir);
    assert_eq!(Log::builder(&dir).verify().unwrap().records, RECORDS as u64);
    evict(&dir);
    assert_eq!(Log::builder(&dir).stats().unwrap().records(), RECORDS as u64);

    let log = Log::open(&dir).unwrap();
    assert_reads(&dir, || log.reader());
    assert_reads(&dir, || Ok((1..=RECORDS as u64).rev().map(|seq| log.get(Seq::new(seq)))));
    let mut consumer = log.consumer("cold").unwrap();
    let mut next = || consumer.next_timeout(Duration::from_mins(10)).map(Option::unwrap);
    assert_reads(&dir, || Ok((0..RECORDS).map(|_| next())));
}

#[test]
fn a_store_is_read_by_key_and_as_a_whole() {
    let (_parent, dir) = new_dir();
    let keys = || (0..RECORDS).map(|number| number.to_string());
    let store = DataWal::open(&dir).unwrap();
    for key in keys() {
        store.put(key, RECORD).unwrap();
    }
    store.close().unwrap();
    assert_reads(&dir, || Ok(DataWal::open_read_only(&dir)?.iter()));

    let store = DataWal::open(&dir).unwrap();
    assert_reads(&dir, || store.iter());
    assert_reads(&dir, || Ok(keys().map(|key| store.get(key).map(Option::unwrap))));
}

#[test]
fn one_stream_among_several_is_read_by_index_and_as_a_range() {
    let (_parent, dir) = new_dir();
    let streams = Streams::open(&dir).unwrap();
    for _ in 0..RECORDS {
        for id in [1, 2, 3] {
            streams.stream(id).unwrap().submit(RECORD).map(drop).unwrap();
        }
    }
    streams.close().unwrap();
    evict(&dir);
    let streams = Streams::open(&dir).unwrap();
    let stream = streams.find(2).unwrap();
    assert_reads(&dir, || stream.entries(..));
    assert_reads(&dir, || Ok((0..RECORDS as u64).map(|index| stream.read(index))));
}

#[test]
fn an_event_log_is_replayed() {
    let (_parent, dir) = new_dir();
    let open = || WalHandle::open(WalConfig { dir: dir.clone(), ..WalConfig::default() }).unwrap();
    let (wal, ..) = open();
    for entity_id in 1..=3 {
        let event = SignalEvent { entity_id, signal_type: 1, weight: 1.0, timestamp_nanos: 1 };
        wal.append(event).unwrap();
    }
    wal.shutdown().unwrap();
    evict(&dir.join("wal"));
    assert_eq!(open().1.len(), 3);
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Sum(u64);

impl StateMachine for Sum {
    type Command = u64;
    type Reply = ();
    const VERSION: u32 = 1;

    fn apply(&mut self, command: &u64) {
        self.0 += command;
    }
}

#[test]
fn a_state_machine_is_loaded() {
    let (_parent, dir) = new_dir();
    let machine = Durable::<Sum>::open(&dir).unwrap();
    machine.execute(&7).unwrap();
    machine.close().unwrap();
    evict(&dir);
    assert_eq!(Durable::<Sum>::open(&dir).unwrap().read(|sum| sum.0).unwrap(), 7);
}

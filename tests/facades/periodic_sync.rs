//! Records whose appender asked for no sync reach their readers while the log stays open.

use std::path::Path;
use std::time::Duration;

use ringwal::kv::DataWal;
use ringwal::streams::Streams;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{Durability, Error, Log, Seq, TailFrom};
use support::poll_until;

/// Only a record that is never synced reaches this timeout.
const PATIENCE: Duration = Duration::from_secs(120);

/// Waits until a tail that shares nothing with the writer returns a record.
fn assert_arrives(dir: &Path) {
    let mut tail = Log::builder(dir).tail(TailFrom::First).unwrap();
    assert!(tail.next_timeout(PATIENCE).unwrap().is_some(), "{}", dir.display());
}

#[test]
fn an_idle_writer_of_every_kind_reaches_other_processes_with_default_options() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    let (written, queued) =
        (Log::open(path("written")).unwrap(), Log::open(path("queued")).unwrap());
    written.at(Durability::Written).append("order").unwrap();
    queued.at(Durability::Queued).append("order").unwrap();
    let store = DataWal::builder(path("store")).durability(Durability::Written).open().unwrap();
    store.put("key", "value").unwrap();
    let streams = Streams::open(path("streams")).unwrap().at(Durability::Written);
    streams.stream(7).unwrap().append("order").unwrap();
    let wal = WalHandle::open(WalConfig { dir: path("events"), ..WalConfig::default() }).unwrap().0;
    let event = SignalEvent { entity_id: 1, signal_type: 0, weight: 1.0, timestamp_nanos: 5 };
    wal.at(Durability::Written).append(event).unwrap();
    ["written", "queued", "store", "streams"].map(path).iter().for_each(|it| assert_arrives(it));
    assert_arrives(wal.log_dir());
}

#[cfg(feature = "datawal")]
#[test]
fn a_trickle_of_datawal_takes_no_more_space_than_a_burst() {
    let dir = tempfile::tempdir().unwrap();
    let other = Log::builder(dir.path().join("other")).durability(Durability::Written).open();
    let other = other.unwrap();
    let segment_bytes = |name: &str, pause: &dyn Fn()| {
        let mut store = ringwal::datawal::DataWal::open(&dir.path().join(name)).unwrap();
        for key in 0..4 {
            store.put(&[key], &[7; 100]).unwrap();
            pause();
        }
        drop(store);
        support::segments(&dir.path().join(name))[0].metadata().unwrap().len()
    };
    let start = std::time::Instant::now();
    let burst = segment_bytes("burst", &|| ());
    // Each pause lasts until a log with the default options has synced in the background.
    let trickle = segment_bytes("trickle", &|| {
        let seq = other.append("tick").unwrap();
        poll_until(|| other.durable_seq() == seq);
    });
    if start.elapsed() >= Duration::from_secs(30) {
        return support::skipped!("a_trickle_of_datawal: a background sync was due");
    }
    assert_eq!(trickle, burst);
}

#[test]
fn each_pause_and_a_steady_writer_are_synced_on_every_backend() {
    for variant in support::variants("each_pause_and_a_steady_writer_are_synced_on_every_backend") {
        let dir = tempfile::tempdir().unwrap();
        let builder = variant.builder(dir.path()).durability(Durability::Written).note_after(None);
        // No rotation may sync the records instead.
        let builder = builder.segment_bytes(4 << 20).first_segment_bytes(4 << 20);
        let log = builder.sync_after(Some(Duration::from_millis(10))).open().unwrap();
        let mut consumer = log.consumer("billing").unwrap();
        for _ in 0..3 {
            let seq = log.append("before a pause").unwrap();
            assert_eq!(consumer.next_timeout(PATIENCE).unwrap().unwrap().seq(), seq, "{variant:?}");
        }
        let mut tail = Log::builder(dir.path()).tail(Seq::new(4)).unwrap();
        poll_until(|| {
            log.append("steady").unwrap();
            tail.next_timeout(Duration::ZERO).unwrap().is_some()
        });
    }
}

#[test]
fn synced_appends_cause_no_further_sync_and_none_turns_the_timer_off() {
    let dir = tempfile::tempdir().unwrap();
    let soon = Some(Duration::from_millis(10));
    let builder = Log::builder(dir.path()).note_after(Some(Duration::from_millis(300)));
    for (sync_after, last) in [(soon, Durability::Synced), (None, Durability::Written)] {
        let log = builder.clone().sync_after(sync_after).open().unwrap();
        log.append("synced").unwrap();
        let seq = log.at(last).append("last").unwrap();
        poll_until(|| log.metrics().notes > 0);
        assert_eq!(log.metrics().separate_syncs, 0);
        assert_eq!(log.durable_seq() == seq, last == Durability::Synced);
    }
    let refused = builder.sync_after(Some(Duration::ZERO)).open();
    assert!(matches!(refused, Err(Error::Option { name: "sync_after", .. })));
}

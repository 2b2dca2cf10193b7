//! Async tails and truncations, and that the futures of every kind of log are `Send`.

use ringwal::kv::{DataWal, WriteBatch};
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{Error, Log, Seq, TailFrom};
use support::executor::{block_on, poll_and_drop};

#[test]
fn every_future_may_move_between_threads() {
    fn is_send<T: Send>(_: &T) {}

    let dir = tempfile::tempdir().unwrap();
    let log = Log::open(dir.path().join("log")).unwrap();
    let config = WalConfig { dir: dir.path().join("events"), ..WalConfig::default() };
    let (wal, _, _) = WalHandle::open(config).unwrap();
    let store = DataWal::open(dir.path().join("store")).unwrap();
    let event = SignalEvent { entity_id: 1, signal_type: 1, weight: 1.0, timestamp_nanos: 5 };
    is_send(&log.append_async("record"));
    is_send(&log.submit_async("record"));
    is_send(&log.reserve(10));
    is_send(&wal.append_async(event));
    is_send(&wal.append_async(&[event]));
    is_send(&wal.submit(event).unwrap());
    is_send(&store.put_async("k", "v"));
    is_send(&store.delete_async("k"));
    is_send(&store.write_async(&WriteBatch::new()));
    is_send(&store.fsync_async());
    is_send(&log.truncate_before_async(Seq::FIRST));
    is_send(&wal.truncate_before_async(1));
    is_send(&log.tail(TailFrom::First).unwrap().next_async());
    let streams = ringwal::streams::Streams::open(dir.path().join("streams")).unwrap();
    is_send(&streams.stream(1).unwrap().truncate_before_async(1));
}

#[test]
fn a_task_follows_a_log_and_a_cancelled_wait_loses_no_record() {
    for is_in_process in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::open(dir.path()).unwrap();
        let mut tail = match is_in_process {
            true => log.tail(TailFrom::First).unwrap(),
            false => Log::builder(dir.path()).tail(TailFrom::First).unwrap(),
        };
        poll_and_drop(tail.next_async(), 2);
        let writer =
            std::thread::spawn(move || (0..20).try_for_each(|n| log.append([n]).map(drop)));
        for n in 0..20 {
            assert_eq!(block_on(tail.next_async()).unwrap().unwrap().data(), [n]);
        }
        writer.join().unwrap().unwrap();
        if !is_in_process {
            tail.stopper().stop();
        }
        assert!(block_on(tail.next_async()).unwrap().is_none());
    }
}

#[test]
fn a_task_truncates_a_log_and_keeps_the_events_after_the_checkpoint() {
    let dir = tempfile::tempdir().unwrap();
    let log = Log::open(dir.path().join("log")).unwrap();
    log.append("one").and_then(|_| log.rotate()).and_then(|()| log.append("two")).unwrap();
    let beyond = block_on(log.truncate_before_async(Seq::new(4)));
    assert!(matches!(beyond, Err(Error::OutOfRange { .. })));
    assert_eq!(block_on(log.truncate_before_async(Seq::new(2))).unwrap().segments, 1);
    assert_eq!(support::contents(&log), [b"two"]);

    let dedup_window = std::time::Duration::ZERO;
    let config = WalConfig { dir: dir.path().join("events"), dedup_window, ..WalConfig::default() };
    let event = SignalEvent { entity_id: 1, signal_type: 1, weight: 1.0, timestamp_nanos: 5 };
    WalHandle::open(config.clone()).unwrap().0.append(event).unwrap();
    let (wal, _, _) = WalHandle::open(config).unwrap();
    assert_eq!(block_on(wal.truncate_before_async(2)).unwrap().segments, 0);
    wal.checkpoint(1).unwrap();
    assert_eq!(block_on(wal.truncate_before_async(2)).unwrap().segments, 1);
}

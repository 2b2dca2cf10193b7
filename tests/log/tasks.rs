//! The futures of every kind of log are `Send`.

use ringwal::Log;
use ringwal::kv::{DataWal, WriteBatch};
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};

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
    is_send(&log.reserve(10));
    is_send(&wal.append_async(event));
    is_send(&wal.append_async(&[event]));
    is_send(&wal.submit(event).unwrap());
    is_send(&store.put_async("k", "v"));
    is_send(&store.delete_async("k"));
    is_send(&store.write_async(&WriteBatch::new()));
    is_send(&store.fsync_async());
}

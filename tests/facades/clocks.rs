//! A wall clock that steps under an open event log, on a real disk.

use ringwal::io::sim::SimClock;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{BackendKind, Log, Seq};

fn event(entity_id: u64) -> SignalEvent {
    SignalEvent { entity_id, signal_type: 0, weight: 1.0, timestamp_nanos: 5 }
}

#[test]
fn a_step_is_stored_with_the_next_event_and_a_retry_after_a_restart_is_a_duplicate() {
    let uring = support::uring_runs("a step of the clock").then_some(BackendKind::Uring);
    for backend in uring.into_iter().chain([BackendKind::Std]) {
        for wall_seconds in [-86_400, 86_400] {
            let dir = tempfile::tempdir().unwrap();
            let dedup_window = std::time::Duration::from_hours(1);
            let config = WalConfig {
                dir: dir.path().into(),
                segment_size: 64 << 10,
                dedup_window,
                ..WalConfig::default()
            };
            let open = || WalHandle::builder(config.clone()).backend(backend).open().unwrap().0;
            SimClock { wall_seconds, ..SimClock::default() }.set();
            let wal = open();
            SimClock::default().set();
            assert_eq!(wal.append(event(1)).unwrap(), 1);

            let log = Log::builder(dir.path().join("wal")).consumers();
            let stamped = log.position(Seq::FIRST).unwrap().unwrap().time_nanos();
            let (time, _) = log.history().unwrap().wall_time_of(Seq::FIRST, stamped).unwrap();
            let hours = (stamped as f64 - time as f64) / 3.6e12;
            assert_eq!(hours.round() as i64, wall_seconds / 3600);

            wal.shutdown().unwrap();
            assert_eq!(open().append(event(1)).unwrap(), 0);
        }
    }
}

//! A wall clock that steps under an open log, on a real disk.

use std::ops::ControlFlow;

use ringwal::io::sim::SimClock;
use ringwal::replication::{Follower, InProcessTransport, WalShipper};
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

#[test]
fn a_connected_follower_receives_a_step_with_the_next_record() {
    let dir = tempfile::tempdir().unwrap();
    let replica = dir.path().join("replica");
    SimClock { wall_seconds: -86_400, ..SimClock::default() }.set();
    let log = Log::builder(dir.path().join("log")).segment_bytes(64 << 10).open().unwrap();
    SimClock::default().set();
    let (near, far) = InProcessTransport::pair();
    std::thread::scope(|scope| {
        scope.spawn(|| WalShipper::new(log.consumers()).serve(near));
        let follow = Follower::open(&replica, "standby").unwrap().follow(far, |progress| {
            if log.appended_seq() == Seq::NONE {
                log.append("after the step").unwrap();
            }
            match progress.durable_seq {
                Seq::NONE => ControlFlow::Continue(()),
                _ => ControlFlow::Break(()),
            }
        });
        follow.unwrap();
    });
    let history = Log::builder(replica).consumers().history().unwrap();
    let (skew_nanos, _) = history.wall_time_of(Seq::FIRST, 0).unwrap();
    assert_eq!((skew_nanos as f64 / 3.6e12).round(), 24.0);
}

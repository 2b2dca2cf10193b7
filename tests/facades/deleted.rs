//! A writer stops soon after another program deletes or replaces its files.
//!
//! Each test opens all its logs first, so that it waits for their checks only once.

use std::assert_matches;
use std::fs;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use ringwal::kv::DataWal;
use ringwal::replication::{Follower, InProcessTransport, ShardId, WalShipper};
use ringwal::streams::Streams;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{BackendKind, Error, Log, Result, Seq};
use support::poll_until;
use support::releases::segment;

fn replace(path: &Path) {
    let temp = path.with_extension("copy");
    fs::write(&temp, "another file").unwrap();
    fs::rename(temp, path).unwrap();
}

fn remove_dir(dir: &Path) {
    // The log may still be creating a spare.
    poll_until(|| fs::remove_dir_all(dir).is_ok());
}

/// A log with a recovered segment, a sealed one and the active one, each with one record.
fn three_segments(dir: &Path, backend: BackendKind) -> Log {
    let builder = Log::builder(dir).backend(backend).segment_bytes(support::sixteen_units());
    let open = || builder.clone().open().unwrap();
    open().append("recovered").unwrap();
    let log = open();
    log.append("sealed").unwrap();
    log.rotate().unwrap();
    log.append("active").unwrap();
    log
}

#[track_caller]
fn assert_lost(error: &Error, dir: &Path) {
    assert_matches!(error, Error::Poisoned(_));
    let message = error.root_cause().to_string();
    assert!(message.contains(dir.to_str().unwrap()), "{message}");
    // A spare that is being prepared may find the loss first.
    let causes = ["removed or replaced", "another directory", "No such file"];
    assert!(causes.iter().any(|cause| message.contains(cause)), "{message}");
}

#[test]
fn an_idle_log_fails_if_a_file_or_the_directory_is_deleted_or_replaced() {
    let accidents: [fn(&Path); 9] = [
        remove_dir,
        |dir| {
            fs::rename(dir, dir.with_extension("old")).and_then(|()| fs::create_dir(dir)).unwrap()
        },
        |dir| fs::remove_file(dir.join("state")).unwrap(),
        |dir| replace(&dir.join("state")),
        |dir| fs::remove_file(segment(dir, 1)).unwrap(),
        |dir| fs::remove_file(segment(dir, 2)).unwrap(),
        |dir| replace(&segment(dir, 2)),
        |dir| fs::remove_file(segment(dir, 3)).unwrap(),
        |dir| replace(&segment(dir, 3)),
    ];
    let parent = tempfile::tempdir().unwrap();
    // These are older than the others, so they have been checked when the others fail.
    let [moved, truncated] =
        ["moved", "truncated"].map(|it| three_segments(&parent.path().join(it), BackendKind::Std));
    fs::rename(moved.dir(), parent.path().join("away")).unwrap();
    truncated.truncate_before(Seq::new(2)).unwrap();
    truncated.truncate_after(Seq::new(2)).unwrap();
    // The logs of a group wait for their checks together. All of them would take many descriptors.
    for (group, accidents) in accidents.chunks(3).enumerate() {
        let mut logs = Vec::new();
        for (nth, accident) in (3 * group..).zip(accidents) {
            let backend = [BackendKind::Auto, BackendKind::Std][nth % 2];
            let log = three_segments(&parent.path().join(nth.to_string()), backend);
            accident(log.dir());
            logs.push(log);
        }
        for log in logs {
            // This ends when the log fails, and writes nothing.
            assert_lost(&log.wait_durable(Seq::new(4)).unwrap_err(), log.dir());
            assert_lost(&log.append("late").unwrap_err(), log.dir());
        }
    }
    truncated.append("healthy").unwrap();
    if cfg!(target_os = "linux") {
        moved.append("until the next rotation").unwrap();
    }
}

// Checks promise 16.
#[test]
fn every_kind_of_writer_fails_once_its_directory_is_deleted() {
    type Write = Box<dyn Fn() -> Result<()>>;
    let kinds: [fn(&Path) -> Write; 5] = [
        |dir| {
            let log = Log::builder(dir).shard(ShardId::new(3)).open().unwrap();
            Box::new(move || log.append("by a leader").map(drop))
        },
        |dir| {
            let log = Log::builder(dir).backend(BackendKind::Std).open().unwrap();
            Box::new(move || log.submit("by the ring thread")?.wait().map(drop))
        },
        |dir| {
            let config = WalConfig { dir: dir.to_path_buf(), ..WalConfig::default() };
            let (wal, ..) = WalHandle::open(config).unwrap();
            let event =
                SignalEvent { entity_id: 1, signal_type: 0, weight: 1.0, timestamp_nanos: 5 };
            let next = move |seq| SignalEvent { entity_id: seq, ..event };
            Box::new(move || wal.append(next(wal.flush()?)).map(drop))
        },
        |dir| {
            let store = DataWal::open(dir).unwrap();
            Box::new(move || store.put("key", "value"))
        },
        |dir| {
            let streams = Streams::open(dir).unwrap();
            Box::new(move || streams.stream(1)?.append("entry").map(drop))
        },
    ];
    let parent = tempfile::tempdir().unwrap();
    let open = |(nth, open): (usize, fn(&Path) -> Write)| {
        let dir = parent.path().join(nth.to_string());
        let write = open(&dir);
        write().unwrap();
        remove_dir(&dir);
        (dir, write)
    };
    let writers: Vec<(PathBuf, Write)> = kinds.into_iter().enumerate().map(open).collect();
    // The writes pause until a younger log has failed. Otherwise they would fill a segment, and its
    // rotation would find the loss.
    let youngest = three_segments(&parent.path().join("youngest"), BackendKind::Std);
    remove_dir(youngest.dir());
    youngest.wait_durable(Seq::new(4)).unwrap_err();
    for (dir, write) in writers {
        let mut written = Ok(());
        poll_until(|| {
            written = write();
            written.is_err()
        });
        assert_lost(&written.unwrap_err(), &dir);
    }
}

#[test]
fn a_follower_stops_once_a_sealed_segment_is_gone() {
    let parent = tempfile::tempdir().unwrap();
    let log = three_segments(&parent.path().join("log"), BackendKind::Std);
    let (shipper, replica) = (WalShipper::new(log.consumers()), parent.path().join("copy"));
    let (mut follower, (near, far)) =
        (Follower::open(&replica, "standby").unwrap(), InProcessTransport::pair());
    let mut idle_updates = 0;
    let followed = std::thread::scope(|scope| {
        scope.spawn(|| shipper.serve(near));
        follower.follow(far, |progress| {
            idle_updates += u32::from(progress.durable_seq == Seq::new(3));
            if idle_updates == 1 {
                fs::remove_file(segment(&replica, 1)).unwrap();
            }
            if idle_updates < 5 { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })
    });
    assert!(followed.unwrap_err().to_string().contains("removed or replaced"));
    assert!(idle_updates < 5);
}

#[test]
fn emergency_segments_are_replaced_in_a_copy_and_under_an_idle_store() {
    let dir = tempfile::tempdir().unwrap();
    let store = DataWal::open(dir.path().join("store")).unwrap();
    store.put("key", "value").unwrap();
    store.backup_to(dir.path().join("copy")).unwrap();
    let copy = DataWal::open(dir.path().join("copy")).unwrap();
    assert_eq!(copy.stats().reserve_segments, 2);
    let file = copy.dir().join("spare-04000000000000000000.tmp");
    std::fs::remove_file(&file).unwrap();
    support::poll_until(|| file.exists());
}

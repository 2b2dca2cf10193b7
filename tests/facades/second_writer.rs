//! A writer stops once a second one, which the lock did not keep out, has opened its log.
//!
//! Locks work here, so the second writer gets a copy, and its `state` is written over the first's.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

use ringwal::kv::DataWal;
use ringwal::replication::{Follower, ShardId, WalShipper};
use ringwal::streams::Streams;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{BackendKind, Blocks, Durability, Error, Log, Result, Seq};
use support::poll_until;

/// The `state` of a second writer, and the file that it belongs in.
struct Rival {
    path: PathBuf,
    state: Vec<u8>,
}

impl Rival {
    /// Opens a copy of the closed log in `dir` so often that it stays ahead of the original.
    fn of(dir: &Path) -> Rival {
        let parent = tempfile::tempdir().unwrap();
        let copy = parent.path().join("copy");
        support::copy_tree(dir, &copy);
        for _ in 0..3 {
            Log::builder(&copy).kind(None).spare_segments(0).open().unwrap().close().unwrap();
        }
        Rival { path: dir.join("state"), state: fs::read(copy.join("state")).unwrap() }
    }

    fn arrive(&self) {
        File::options().write(true).open(&self.path).unwrap().write_all(&self.state).unwrap();
    }
}

/// A closed log with the records 1 and 2, each in a segment of its own.
fn two_segments(dir: &Path) -> Rival {
    for record in ["one", "two"] {
        Log::builder(dir).spare_segments(0).open().unwrap().append(record).unwrap();
    }
    Rival::of(dir)
}

#[track_caller]
fn assert_names_the_cause(error: &Error) {
    let message = error.root_cause().to_string();
    assert!(message.contains("another writer") && message.contains("stop both"), "{message}");
}

#[test]
fn an_idle_log_fails_but_another_shard_does_not() {
    let parent = tempfile::tempdir().unwrap();
    let mut logs = Vec::new();
    for backend in [BackendKind::Auto, BackendKind::Std] {
        let dir = parent.path().join(logs.len().to_string());
        let rival = two_segments(&dir);
        let builder = Log::builder(&dir).backend(backend).preallocate(Some(Blocks::AsTheyCome));
        let shard = builder.clone().shard(ShardId::new(1)).open().unwrap();
        logs.push((builder.note_after(None).open().unwrap(), shard));
        rival.arrive();
    }
    for (log, shard) in logs {
        // This ends when the log fails, and writes nothing.
        assert_names_the_cause(&log.wait_durable(Seq::new(3)).unwrap_err());
        assert!(matches!(log.append("refused"), Err(Error::Poisoned(_))));
        shard.append("healthy").unwrap();
        shard.close().unwrap();
    }
}

#[test]
fn no_call_replaces_the_other_writers_state_or_frees_a_segment() {
    let calls: [fn(&Log) -> Result<()>; 7] = [
        |log| log.checkpoint(Seq::FIRST, "mine"),
        |log| log.save_vote("mine"),
        |log| log.truncate_before(Seq::new(2)).map(drop),
        |log| log.checkpoint_and_truncate(Seq::FIRST, "mine").map(drop),
        |log| log.truncate_after(Seq::FIRST),
        |log| log.restart_at(Seq::new(9), "mine"),
        |log| log.close(),
    ];
    let parent = tempfile::tempdir().unwrap();
    let rival = two_segments(&parent.path().join("template"));
    for (nth, call) in calls.into_iter().enumerate() {
        let dir = parent.path().join(nth.to_string());
        support::copy_tree(&parent.path().join("template"), &dir);
        let rival = Rival { path: dir.join("state"), state: rival.state.clone() };
        let log = Log::builder(&dir).spare_segments(0).open().unwrap();
        rival.arrive();
        assert_names_the_cause(&call(&log).unwrap_err());
        assert!(log.append("refused").is_err(), "call {nth}");
        drop(log);
        assert!(fs::read(&rival.path).unwrap() == rival.state, "call {nth}");
        assert_eq!(support::contents(&Log::open(&dir).unwrap()), [b"one", b"two"], "call {nth}");
    }
}

#[cfg(feature = "machine")]
#[derive(Default, serde::Serialize, serde::Deserialize, Clone, PartialEq)]
struct Count(u64);

#[cfg(feature = "machine")]
impl ringwal::machine::StateMachine for Count {
    type Command = ();
    type Reply = ();

    fn apply(&mut self, (): &()) {
        self.0 += 1;
    }
}

#[test]
fn every_kind_of_log_fails_with_its_default_options() {
    type Append = Box<dyn Fn() -> Result<()>>;
    let kinds: &[fn(&Path) -> Append] = &[
        |dir| {
            let log = Log::open(dir).unwrap();
            Box::new(move || log.append("synced").map(drop))
        },
        |dir| {
            let log = Log::builder(dir).durability(Durability::Written).open().unwrap();
            Box::new(move || log.append("written").map(drop))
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
        #[cfg(feature = "machine")]
        |dir| {
            let machine = ringwal::machine::Durable::<Count>::open(dir).unwrap();
            Box::new(move || machine.execute(&()))
        },
    ];
    let parent = tempfile::tempdir().unwrap();
    let mut writers = Vec::new();
    for (nth, open) in kinds.iter().enumerate() {
        let dir = parent.path().join(nth.to_string());
        open(&dir)().unwrap();
        let events = dir.join("wal");
        let rival = Rival::of(if events.exists() { &events } else { &dir });
        let append = open(&dir);
        append().unwrap();
        rival.arrive();
        writers.push(append);
    }
    for append in writers {
        poll_until(|| append().is_err());
        assert_names_the_cause(&append().unwrap_err());
    }
}

#[test]
fn an_open_during_which_another_writer_stores_a_state_repairs_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let rival = two_segments(dir.path());
    // These stand for a batch that the other writer has in flight.
    let last = support::segments(dir.path()).pop().unwrap();
    File::options().append(true).open(&last).unwrap().write_all(&[7; 512]).unwrap();
    let before = fs::read(&last).unwrap();
    let opened = Log::builder(&dir).open_replaying(|_, _| {
        rival.arrive();
        Ok(())
    });
    assert_names_the_cause(&opened.unwrap_err());
    assert!(fs::read(&last).unwrap() == before && fs::read(&rival.path).unwrap() == rival.state);
    assert_eq!(support::contents(&Log::open(&dir).unwrap()), [b"one", b"two"]);
}

#[test]
fn a_follower_fails_once_its_replica_is_promoted_whether_it_is_idle_or_not() {
    for is_idle in [true, false] {
        let parent = tempfile::tempdir().unwrap();
        let [leader, replica, copy] =
            ["leader", "replica", "copy"].map(|it| parent.path().join(it));
        let log = Log::open(leader).unwrap();
        log.append("one").unwrap();
        let shipper = WalShipper::new(log.consumers());
        support::catch_up(&mut Follower::open(&replica, "standby").unwrap(), &shipper).unwrap();
        support::copy_tree(&replica, &copy);
        Log::builder(&copy).replica().unwrap().promote(u64::MAX).unwrap();

        let mut follower = Follower::open(&replica, "standby").unwrap();
        let promoted = Rival { path: replica.join("state"), ..Rival::of(&copy) };
        support::catch_up(&mut follower, &shipper).unwrap();
        promoted.arrive();
        if !is_idle {
            log.append("two").unwrap();
        }
        assert_names_the_cause(&support::catch_up(&mut follower, &shipper).unwrap_err());
        drop(follower);
        assert!(fs::read(&promoted.path).unwrap() == promoted.state);
    }
}

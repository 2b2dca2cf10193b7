//! Snapshots: when they are taken, what they pause, and what their failure leaves.

use std::fs;
use std::io::{Seek, SeekFrom, Write};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Arc, Barrier, Mutex};
use std::task::{Context, Wake, Waker};

use support::poll_until;

use super::*;

fn first_seq<S: StateMachine>(durable: &Durable<S>) -> u64 {
    durable.consumers().state().unwrap().first_seq
}

#[test]
fn the_log_stays_short_without_any_call_and_across_restarts_without_a_close() {
    let restarts = support::short_or_full(20, 40);
    let dir = tempfile::tempdir().unwrap();
    for _ in 0..restarts {
        let sum = small::<Sum>(dir.path()).open().unwrap();
        sum.execute(&vec![1; 20_000]).unwrap();
    }
    let sum = small::<Sum>(dir.path()).open().unwrap();
    assert!(sum.recovery().records < 10, "{}", sum.recovery());
    let before = first_seq(&sum);
    for _ in 0..40 {
        sum.execute(&vec![1; 20_000]).unwrap();
    }
    poll_until(|| first_seq(&sum) > before + 20);
    assert_eq!(state(&sum), Sum((restarts + 40) * 20_000));
}

#[test]
fn a_large_state_is_written_no_more_often_than_its_commands_pay_for() {
    let dir = tempfile::tempdir().unwrap();
    let diary = small::<Diary>(dir.path()).snapshot_after_bytes(1).open().unwrap();
    write(&diary, "x".repeat(512 << 10));
    diary.close().unwrap();
    let last_seq = |diary: &Durable<Diary>| diary.recovery().last_seq.get();
    let diary = small::<Diary>(dir.path()).snapshot_after_bytes(1).open().unwrap();
    let before = last_seq(&diary);
    (0..10).for_each(|n| _ = write(&diary, n));
    drop(diary);
    assert_eq!(last_seq(&Durable::open(dir.path()).unwrap()), before + 10);
}

#[test]
fn a_snapshot_without_new_commands_writes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    Durable::<Diary>::open(dir.path()).unwrap().close().unwrap();
    let diary = Durable::<Diary>::open(dir.path()).unwrap();
    write(&diary, "one");
    diary.snapshot().unwrap();
    diary.snapshot().unwrap();
    diary.close().unwrap();
    Durable::<Diary>::open(dir.path()).unwrap().close().unwrap();
    // The command, and a chunk and an end before and after it.
    assert_eq!(Log::builder(dir.path()).verify().unwrap().last_seq.get(), 5);
}

#[test]
fn a_running_machine_replaces_its_damaged_snapshot() {
    for commands in 0..2 {
        let dir = tempfile::tempdir().unwrap();
        let diary = Durable::<Diary>::open(dir.path()).unwrap();
        write(&diary, "a line to damage");
        diary.snapshot().unwrap();
        let segment = support::files(dir.path()).into_iter().rfind(|name| name.ends_with(".seg"));
        let path = dir.path().join(segment.unwrap());
        let at = fs::read(&path).unwrap().windows(5).rposition(|it| it == b"lines").unwrap();
        let mut file = fs::File::options().write(true).open(path).unwrap();
        file.seek(SeekFrom::Start(at as u64)).unwrap();
        file.write_all(b"x").and_then(|()| file.sync_all()).unwrap();
        drop(file);
        (0..commands).for_each(|n| _ = write(&diary, n));
        diary.snapshot().unwrap();
        drop(diary);
        assert_eq!(reopened::<Diary>(dir.path()).lines.len(), 1 + commands);
    }
}

#[test]
fn segments_that_a_consumer_held_are_freed_once_it_has_read_them() {
    let dir = tempfile::tempdir().unwrap();
    let sum = small::<Sum>(dir.path()).snapshot_after_bytes(u64::MAX).open().unwrap();
    let mut audit = sum.consumers().open("audit").unwrap();
    for _ in 0..10 {
        sum.execute(&vec![1; 40_000]).unwrap();
    }
    sum.snapshot().unwrap();
    assert_eq!(first_seq(&sum), 1);
    let tenth = audit.nth(2 + 9).unwrap().unwrap();
    audit.commit(tenth.position()).unwrap();
    poll_until(|| first_seq(&sum) > 1);
}

/// Its clone and its encoding stop between two waits for [`GATE`], as often as [`STOPS`] says.
#[derive(Default, Deserialize)]
struct Gated(u64);

static GATE: Barrier = Barrier::new(2);
static STOPS: AtomicU8 = AtomicU8::new(0);

fn stop_at_gate() {
    if STOPS.load(Ordering::Relaxed) > 0 {
        STOPS.fetch_sub(1, Ordering::Relaxed);
        GATE.wait();
        GATE.wait();
    }
}

impl Clone for Gated {
    fn clone(&self) -> Gated {
        stop_at_gate();
        Gated(self.0)
    }
}

impl Serialize for Gated {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        stop_at_gate();
        self.0.serialize(serializer)
    }
}

impl StateMachine for Gated {
    type Command = u64;
    type Reply = u64;

    fn apply(&mut self, digit: &u64) -> u64 {
        self.0 = 10 * self.0 + digit;
        self.0
    }
}

#[test]
fn only_writers_pause_and_only_for_the_clone() {
    let dir = tempfile::tempdir().unwrap();
    let gated = Durable::<Gated>::builder(dir.path()).segment_bytes(128).open().unwrap();
    gated.execute(&1).unwrap();
    STOPS.store(2, Ordering::Relaxed);
    thread::scope(|scope| {
        let snapshot = scope.spawn(|| gated.snapshot());
        GATE.wait();
        let mut paused = pin!(gated.execute_async(&2));
        for _ in 0..100 {
            assert!(paused.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        }
        poll_and_drop(gated.execute_async(&9), 2);
        assert_eq!(gated.read(|gated| gated.0).unwrap(), 1);
        let paused = scope.spawn(|| block_on(gated.execute_async(&0)));
        GATE.wait();

        GATE.wait();
        assert_eq!(paused.join().unwrap().unwrap(), 10);
        assert_eq!(gated.execute(&3).unwrap(), 103);
        GATE.wait();
        snapshot.join().unwrap().unwrap();
    });
    drop(gated);
    // The commands between the clone and its first chunk are kept, and applied once.
    for _ in 0..2 {
        let gated = Durable::<Gated>::open(dir.path()).unwrap();
        assert_eq!(gated.read(|gated| gated.0).unwrap(), 103);
    }
}

#[test]
fn a_waker_may_drop_the_last_handle_while_a_snapshot_is_due() {
    struct Dropper(Mutex<Option<Durable<Sum>>>);

    impl Wake for Dropper {
        fn wake(self: Arc<Self>) {
            drop(self.0.lock().unwrap().take());
        }
    }

    let dir = tempfile::tempdir().unwrap();
    let sum = small::<Sum>(dir.path()).snapshot_after_bytes(1).open().unwrap();
    let mut audit = sum.consumers().open("audit").unwrap();
    audit.nth(1).unwrap().unwrap();
    let dropper = Arc::new(Dropper(Mutex::new(None)));
    let waker = Waker::from(Arc::clone(&dropper));
    let mut next = pin!(audit.next_async());
    assert!(next.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    // The waker waits for this lock, so its handle is the last one.
    let mut slot = dropper.0.lock().unwrap();
    poll_and_drop(sum.execute_async(&vec![1; 7]), 2);
    *slot = Some(sum);
    drop(slot);
    poll_until(|| {
        Durable::<Sum>::open(dir.path()).map(|sum| assert_eq!(state(&sum), Sum(7))).is_ok()
    });
}

/// Its commands make it fail in one step of a snapshot, or in none.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
enum Fragile {
    #[default]
    Sound,
    PanicsInClone,
    #[serde(skip_serializing)]
    Unwritable,
    #[serde(skip_deserializing)]
    Unreadable,
}

impl Clone for Fragile {
    fn clone(&self) -> Fragile {
        match self {
            Fragile::Sound => Fragile::Sound,
            Fragile::PanicsInClone => panic!("no clone"),
            Fragile::Unwritable => Fragile::Unwritable,
            Fragile::Unreadable => Fragile::Unreadable,
        }
    }
}

impl StateMachine for Fragile {
    type Command = usize;
    type Reply = ();

    fn apply(&mut self, variant: &usize) {
        use Fragile::{PanicsInClone, Sound, Unreadable, Unwritable};
        *self = [Sound, PanicsInClone, Unwritable, Unreadable].into_iter().nth(*variant).unwrap();
    }
}

#[test]
fn a_snapshot_that_fails_is_reported_and_frees_nothing() {
    for variant in 1..=3 {
        let dir = tempfile::tempdir().unwrap();
        let builder = Durable::builder(dir.path()).segment_bytes(128).snapshot_after_bytes(1);
        let fragile: Durable<Fragile> = builder.clone().open().unwrap();
        fragile.execute(&variant).unwrap();
        poll_until(|| fragile.snapshot_failure().is_some());
        assert!(matches!(machine_error(fragile.snapshot()), MachineError::Encode { .. }));
        assert!(matches!(machine_error(fragile.close()), MachineError::Encode { .. }));

        let fragile = builder.snapshot_after_bytes(u64::MAX).open().unwrap();
        assert!(fragile.read(|it| *it != Fragile::Sound).unwrap());
        assert!(fragile.snapshot().is_err() && fragile.snapshot_failure().is_some());
        assert_eq!(first_seq(&fragile), 1);
        fragile.execute(&0).unwrap();
        fragile.snapshot().unwrap();
        assert!(fragile.snapshot_failure().is_none());
    }
}

#[test]
#[cfg(all(feature = "metrics", feature = "sim"))]
fn a_gauge_is_set_while_snapshots_fail() {
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    let open = || small::<Fragile>(Path::new("sim")).disk(&ringwal::SimDisk::new(1)).open();
    let fragile = metrics::with_local_recorder(&recorder, open).unwrap();
    for (variant, gauge) in [(0, 0), (2, 1), (3, 1), (0, 0)] {
        fragile.execute(&variant).unwrap();
        assert_eq!(fragile.snapshot().is_err(), gauge == 1);
        let line = format!(r#"ringwal_snapshot_failing{{log="/sim",shard="0"}} {gauge}"#);
        let scraped = recorder.handle().render();
        assert!(scraped.contains(&line), "{scraped}");
    }
}

#[test]
#[cfg(all(feature = "metrics", feature = "sim"))]
fn the_gauge_of_failing_snapshots_ends_with_its_own_open() {
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    let disk = ringwal::SimDisk::new(1);
    let open_failing = || {
        let open = || small::<Fragile>(Path::new("sim")).disk(&disk).open().unwrap();
        let fragile = metrics::with_local_recorder(&recorder, open);
        fragile.execute(&2).unwrap();
        assert!(fragile.snapshot().is_err());
        fragile
    };
    let line = r#"ringwal_snapshot_failing{log="/sim",shard="0"} 1"#;
    let is_set = || recorder.handle().render().contains(line);
    let closed = open_failing();
    assert!(closed.close().is_err());
    assert!(!is_set());
    let dropped = open_failing();
    drop(closed);
    assert!(is_set());
    drop(dropped);
    assert!(!is_set());
}

#[test]
fn every_backup_during_snapshots_has_the_commands_that_were_acknowledged_before_it() {
    let parent = tempfile::tempdir().unwrap();
    let diary = small::<Diary>(&parent.path().join("log")).open().unwrap();
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            for n in (0..2000).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                write(&diary, format!("{n:999}"));
                diary.snapshot().unwrap();
            }
        });
        for round in 0..support::cases(4) {
            let before = state(&diary);
            let target = parent.path().join(round.to_string());
            diary.backup_to(&target).unwrap();
            let copy = reopened::<Diary>(&target);
            assert!(copy.lines.starts_with(&before.lines));
            assert!(state(&diary).lines.starts_with(&copy.lines));
        }
        is_done.store(true, Ordering::Relaxed);
    });
}

/// The threads that have cloned or decoded a [`Watched`].
static COPIERS: Mutex<Vec<thread::ThreadId>> = Mutex::new(Vec::new());

#[derive(Default, Serialize, Deserialize)]
#[serde(from = "u64")]
struct Watched(u64);

impl From<u64> for Watched {
    fn from(count: u64) -> Watched {
        COPIERS.lock().unwrap().push(thread::current().id());
        Watched(count)
    }
}

impl Clone for Watched {
    fn clone(&self) -> Watched {
        Watched::from(self.0)
    }
}

impl StateMachine for Watched {
    type Command = ();
    type Reply = ();

    fn apply(&mut self, (): &()) {
        self.0 += 1;
    }
}

#[test]
fn one_thread_clones_and_decodes_every_snapshot_so_that_it_reuses_the_memory() {
    let dir = tempfile::tempdir().unwrap();
    let watched = Durable::<Watched>::open(dir.path()).unwrap();
    watched.execute(&()).unwrap();
    COPIERS.lock().unwrap().clear();
    watched.snapshot().unwrap();
    watched.execute(&()).unwrap();
    watched.close().unwrap();
    let copiers = COPIERS.lock().unwrap().clone();
    assert_eq!(copiers, [copiers[0]; 4]);
}

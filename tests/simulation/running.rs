//! Every wait runs a simulated log, so a service's own threads or tasks need no calls of `step`.

use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use ringwal::kv::DataWal;
use ringwal::streams::Streams;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{Builder, Durability, Log, Seq, SimDisk, SimFault, Tail, TailFrom};
use tokio::task::{JoinSet, yield_now};

const TASKS: u64 = 20;
const ROUNDS: u64 = 10;
/// The tasks together want more than the queue holds.
const RECORD: [u8; 1500] = [7; 1500];

macro_rules! small {
    ($builder:expr, $disk:expr) => {
        $builder.batch_bytes(8192).queue_bytes(16_384).disk($disk)
    };
}

fn builder(disk: &SimDisk) -> Builder {
    small!(Log::builder("sim").segment_bytes(65_536), disk)
}

/// Runs `future` on one thread. A lost wake-up fails the test instead of hanging it.
fn run<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    runtime
        .block_on(async { tokio::time::timeout(Duration::from_secs(300), future).await.unwrap() })
}

/// Has each task await `call` with numbers of its own. Returns the results in the order of arrival.
fn in_tasks<L, F, T>(log: &Arc<L>, call: fn(Arc<L>, u64) -> F) -> Vec<Vec<T>>
where
    L: Send + Sync + 'static,
    F: Future<Output = T> + Send + 'static,
    T: Send + 'static,
{
    run(async {
        let mut tasks = JoinSet::new();
        for task in 0..TASKS {
            let log = Arc::clone(log);
            tasks.spawn(async move {
                let mut results = Vec::new();
                for round in 0..ROUNDS {
                    results.push(call(Arc::clone(&log), task * ROUNDS + round).await);
                }
                results
            });
        }
        tasks.join_all().await
    })
}

/// A tail of the open log, and one of its files.
fn tails(log: &Log, disk: &SimDisk) -> [Tail; 2] {
    [log.tail(TailFrom::Last(0)).unwrap(), builder(disk).tail(TailFrom::Last(0)).unwrap()]
}

#[test]
fn tasks_share_batches_and_a_seed_always_gives_the_same_run() {
    let run_with = |seed| {
        let disk = SimDisk::new(seed);
        let delay = Duration::from_micros(seed % 2 * 100);
        let log = Arc::new(builder(&disk).batch_delay(delay).open().unwrap());
        let seqs = in_tasks(&log, |log, number| async move {
            let seq = match number % 3 {
                0 => log.append_async(RECORD).await,
                1 => log.reserve(RECORD.len()).await.unwrap().submit(RECORD).unwrap().await,
                _ => log.at(Durability::Written).append_async(RECORD).await,
            };
            log.flush_async().await.unwrap();
            seq.unwrap()
        });
        assert_eq!(log.durable_seq().get(), TASKS * ROUNDS);
        assert!(log.metrics().batches < TASKS * ROUNDS);
        (seqs, disk.calls())
    };
    for seed in 0..10 {
        assert_eq!(run_with(seed), run_with(seed), "seed {seed}");
    }
    assert_ne!(run_with(0), run_with(1));
}

#[test]
fn the_tasks_of_each_kind_of_log_run_it_and_compact_it() {
    let has_freed = |disk: &SimDisk| disk.content("wal-00000000000000000001.seg").is_none();
    for seed in 0..5 {
        let store = DataWal::builder("sim").segment_bytes(16_384);
        let disk = SimDisk::new(seed);
        let store = Arc::new(small!(store, &disk).open().unwrap());
        in_tasks(&store, |store, n| async move {
            store.put_async([n as u8 % 4], RECORD).await.unwrap();
        });
        assert_eq!(store.len().unwrap(), 4);
        assert!(has_freed(&disk), "seed {seed}");

        let streams = Streams::builder("sim").segment_bytes(16_384);
        let disk = SimDisk::new(seed);
        let streams = Arc::new(small!(streams, &disk).open().unwrap());
        let indexes = in_tasks(&streams, |streams, _| async move {
            let stream = streams.stream("a").unwrap();
            let index = stream.append_async(RECORD).await.unwrap();
            stream.truncate_before_async(index).await.unwrap();
            index
        });
        assert_eq!(indexes.concat().into_iter().max(), Some(TASKS * ROUNDS - 1));
        assert!(has_freed(&disk), "seed {seed}");

        let config = WalConfig { dir: "sim".into(), segment_size: 65_536, ..WalConfig::default() };
        let wal =
            Arc::new(small!(WalHandle::builder(config), &SimDisk::new(seed)).open().unwrap().0);
        let seqs = in_tasks(&wal, |wal, n| async move {
            // Half of the events are duplicates, which wait for their originals.
            let entity_id = n % (TASKS * ROUNDS / 2);
            let event = SignalEvent { entity_id, signal_type: 0, weight: 1.0, timestamp_nanos: 1 };
            wal.append_async(event).await.unwrap()
        });
        assert_eq!(seqs.concat().into_iter().max(), Some(TASKS * ROUNDS / 2));
    }
}

#[cfg(feature = "machine")]
#[test]
fn the_tasks_of_a_state_machine_run_it() {
    use ringwal::MachineError;
    use ringwal::machine::{Durable, StateMachine};

    #[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
    struct Lines(u64);

    impl StateMachine for Lines {
        type Command = String;
        type Reply = ();

        fn apply(&mut self, _: &String) {
            self.0 += 1;
        }
    }

    for seed in 0..5 {
        let lines = Durable::<Lines>::builder("sim").segment_bytes(65_536);
        let lines = Arc::new(small!(lines, &SimDisk::new(seed)).open().unwrap());
        let seen = in_tasks(&lines, |lines, _| async move {
            lines.execute_async(&"x".repeat(RECORD.len())).await.unwrap();
            lines.read_async(|lines| lines.0).await.unwrap()
        });
        assert_eq!(seen.concat().into_iter().max(), Some(TASKS * ROUNDS));
        lines.submit(&String::new()).unwrap().wait().unwrap();
    }
    let lines = Durable::<Lines>::builder("sim").follower("absent", Duration::from_millis(10));
    let lines = lines.disk(&SimDisk::new(1)).open().unwrap();
    let unconfirmed = run(lines.execute_async(&String::new())).unwrap_err();
    assert!(matches!(unconfirmed, ringwal::Error::Machine(MachineError::Unconfirmed { .. })));
}

#[test]
fn a_power_cut_ends_the_wait_of_every_task() {
    for call in 0..60 {
        let disk = SimDisk::new(call);
        let log = Arc::new(builder(&disk).open().unwrap());
        disk.fail_at(call, SimFault::PowerCut);
        let seqs = in_tasks(&log, |log, _| async move { log.append_async(RECORD).await.ok() });
        assert!(disk.is_off());
        let acknowledged = seqs.concat().into_iter().flatten().max().unwrap_or(Seq::NONE);
        assert!(builder(&disk.crash()).open().unwrap().durable_seq() >= acknowledged);
    }
}

#[test]
fn a_ticket_and_a_tail_run_the_log_unless_their_timeout_is_zero() {
    for level in [Durability::Synced, Durability::Written] {
        let disk = SimDisk::new(1);
        let log = builder(&disk).durability(level).open().unwrap();
        let commit = log.submit("one").unwrap();
        assert_eq!(commit.wait_timeout(Duration::ZERO).unwrap(), None);
        assert_eq!(commit.wait_timeout(Duration::from_nanos(1)).unwrap(), Some(commit.seq()));
        assert_eq!(log.submit("two").unwrap().wait().unwrap(), Seq::new(2));
        for mut tail in tails(&log, &disk) {
            let seq = log.submit("three").unwrap().seq();
            assert!(tail.any(|record| record.unwrap().seq() == seq));
            let seq = log.submit("four").unwrap().seq();
            assert!(tail.next_timeout(Duration::ZERO).unwrap().is_none());
            assert_eq!(tail.next_timeout(Duration::from_nanos(1)).unwrap().unwrap().seq(), seq);
            assert!(tail.next_timeout(Duration::from_nanos(1)).unwrap().is_none());
        }
    }
}

#[test]
fn a_blocked_tail_panics_if_no_record_can_come() {
    let disk = SimDisk::new(1);
    let log = builder(&disk).open().unwrap();
    for mut tail in tails(&log, &disk) {
        let panic = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| tail.next()));
        assert!(panic.unwrap_err().downcast_ref::<String>().unwrap().contains("second thread"));
    }
    assert_eq!(log.append("still open").unwrap(), Seq::FIRST);
}

#[test]
fn a_task_at_the_end_of_the_log_is_woken_by_a_record_that_nobody_waits_for() {
    type Append = fn(&Log) -> Seq;
    let appends: [Append; 3] = [
        |log| log.submit("dropped ticket").unwrap().seq(),
        |log| log.append("led by this thread").unwrap(),
        |log| log.at(Durability::Written).append("not synced").unwrap(),
    ];
    for (append, of_files) in appends.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let disk = SimDisk::new(1);
        let log = builder(&disk).open().unwrap();
        let consumer = if of_files { builder(&disk).consumer("a") } else { log.consumer("a") };
        let mut consumer = consumer.unwrap();
        run(async {
            let reader = tokio::spawn(async move {
                for seq in 1..=3 {
                    let record = consumer.next_async().await.unwrap().unwrap();
                    assert_eq!(record.seq().get(), seq);
                    consumer.commit_async(record.position()).await.unwrap();
                }
            });
            for _ in 0..3 {
                for _ in 0..100 {
                    yield_now().await;
                }
                assert!(!reader.is_finished());
                append(&log);
            }
            reader.await.unwrap();
        });
        assert_eq!(log.consumers().list().unwrap()[0].committed.unwrap().seq().get(), 3);
    }
}

#[test]
fn a_callback_may_step_the_log_and_drop_its_last_handle() {
    for seed in 0..20 {
        let disk = SimDisk::new(seed);
        let log = builder(&disk).open().unwrap();
        let commits = Vec::from_iter((0..8).map(|_| log.submit(RECORD).unwrap()));
        let (sender, stepped) = std::sync::mpsc::channel();
        let pending = commits.iter().find(|commit| !commit.is_done()).unwrap();
        pending.on_done(move |_| sender.send(log.step()).unwrap());
        assert_eq!(commits[7].wait().unwrap(), Seq::new(8));
        assert_eq!(stepped.try_recv(), Ok(false));
        assert_eq!(builder(&disk).open().unwrap().durable_seq(), Seq::new(8));
    }
}

#[test]
fn a_failed_write_does_not_undo_the_later_commits_of_a_consumer() {
    for (seed, call) in (0..30).flat_map(|seed| (0..8).map(move |call| (seed, call))) {
        let disk = SimDisk::new(seed);
        let log = builder(&disk).open().unwrap();
        let mut consumer = log.consumer("a").unwrap();
        let positions = [(); 2].map(|()| {
            log.append("record").unwrap();
            consumer.next().unwrap().unwrap().position()
        });
        disk.fail_at(call, SimFault::Errno(5));
        let _may_fail = consumer.commit(positions[0]);
        disk.heal();
        consumer.commit(positions[1]).unwrap();
        let resumed = builder(&disk.crash()).consumer("a").unwrap();
        assert_eq!(resumed.next_seq(), Seq::new(3), "seed {seed}, call {call}");
    }
}

#[test]
fn a_disk_that_holds_polls_commits_nothing_for_them() {
    let log = builder(SimDisk::new(1).holding_polls()).open().unwrap();
    log.append("begins a segment").unwrap();
    let mut append = Box::pin(log.append_async("held"));
    for _ in 0..1000 {
        assert!(append.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    }
    assert_eq!(log.flush().unwrap(), Seq::new(2));
}

#[test]
fn a_wait_that_only_a_second_thread_could_end_panics_and_names_that_cause() {
    let log = builder(&SimDisk::new(1)).open().unwrap();
    let panic = std::panic::catch_unwind(|| log.run_until(|| log.durable_seq() > Seq::NONE));
    let message = panic.unwrap_err().downcast::<String>().unwrap();
    assert!(message.contains("a second thread uses this log, that is the cause"), "{message}");
}

#[test]
fn tasks_and_blocking_calls_may_use_the_log_from_other_threads() {
    let log = builder(&SimDisk::new(1)).open().unwrap();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).build().unwrap();
    runtime.block_on(async {
        let append = |log: Log| async move { log.append_async("from a task").await.unwrap() };
        let tasks: tokio::task::JoinSet<_> = (0..20).map(|_| append(log.clone())).collect();
        tasks.join_all().await;
        let log = log.clone();
        tokio::task::spawn_blocking(move || log.append("blocking")).await.unwrap().unwrap();
    });
    assert_eq!(log.durable_seq(), Seq::new(21));
}

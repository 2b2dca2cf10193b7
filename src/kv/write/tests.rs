//! Async writes: concurrent with threads, with minimal queue capacity, and cancelled at every
//! stage.

use std::assert_matches;
use std::io;
use std::path::Path;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Wake, Waker};

use super::*;
use crate::engine::tests::{QueueFault, open_faulty};
use crate::kv::{DataWal, WriteBatch};
use crate::sync::plain::Mutex;
use crate::wakers::{block_on, poll_once};
use crate::{BackendKind, Durability, Error};

/// A permit of this size takes the whole queue of a narrow store.
const WHOLE_CAPACITY: usize = 3500;

/// A store whose queue holds one block.
fn narrow(dir: &Path, backend: BackendKind) -> DataWal {
    let builder = DataWal::builder(dir)
        .compact_above_percent(None)
        .durability(Durability::Written)
        .backend(backend)
        .segment_bytes(16 * crate::filesystem::page_unit());
    builder.batch_bytes(4096).queue_bytes(4096).open().unwrap()
}

fn on_backends(run: impl Fn(&dyn Fn() -> DataWal)) {
    for backend in [BackendKind::Std, BackendKind::Auto] {
        let dir = tempfile::tempdir().unwrap();
        run(&|| narrow(&dir.path().join("store"), backend));
    }
}

fn number(store: &DataWal, key: &str) -> Option<u32> {
    let value = store.get(key).unwrap()?;
    Some(String::from_utf8(value).unwrap().parse().unwrap())
}

/// A task, and its result.
type Task<F> = (Pin<Box<F>>, Option<<F as Future>::Output>);

/// Runs all futures on one thread, and polls each whenever any is woken.
async fn all<F: Future>(tasks: impl IntoIterator<Item = F>) -> Vec<F::Output> {
    let mut tasks: Vec<Task<F>> = tasks.into_iter().map(|task| (Box::pin(task), None)).collect();
    poll_fn(|context| {
        for (task, done) in tasks.iter_mut().filter(|(_, done)| done.is_none()) {
            if let Poll::Ready(output) = task.as_mut().poll(context) {
                *done = Some(output);
            }
        }
        match tasks.iter().all(|(_, done)| done.is_some()) {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    })
    .await;
    tasks.into_iter().filter_map(|(_, done)| done).collect()
}

#[test]
fn many_tasks_on_one_thread_with_next_to_no_room_get_on_beside_threads_and_compaction() {
    on_backends(|open| {
        let store = open();
        std::thread::scope(|scope| {
            for thread in 0..2 {
                let store = &store;
                scope.spawn(move || {
                    for n in 0..crate::short_or_full(25_u32, 60) {
                        store.put(format!("thread {thread} {}", n % 7), n.to_string()).unwrap();
                    }
                });
            }
            let compacting = scope.spawn(|| store.compact().unwrap());
            block_on(all((0..crate::short_or_full(80_u32, 200)).map(|task| {
                let store = &store;
                async move {
                    let key = format!("task {}", task % 40);
                    for n in 0..3_u32 {
                        store.put_async(&key, format!("{:0900}", task * 10 + n)).await.unwrap();
                        // Others delete the last key meanwhile.
                        let is_there = number(store, &key).is_some();
                        assert!(is_there || task % 40 == 39, "a task reads what it wrote");
                    }
                    if task % 40 == 39 {
                        assert!(store.at(Durability::Synced).delete_async(&key).await.is_ok());
                    }
                }
            })));
            compacting.join().unwrap();
        });
        let items = store.items().unwrap();
        assert!(items.len() >= 39 + 14);
        for thread in 0..2 {
            assert_eq!(
                number(&store, &format!("thread {thread} 3")),
                Some(crate::short_or_full(24, 59))
            );
        }
        store.close().unwrap();
        assert_eq!(open().items().unwrap(), items);
    });
}

#[test]
fn nobody_waits_for_a_task_that_waits_for_room() {
    on_backends(|open| {
        let store = open();
        let permit = store.store().log.occupy(WHOLE_CAPACITY);
        let mut first = Box::pin(store.put_async("k", "1"));
        assert!(poll_once(&mut first).is_pending());
        std::thread::scope(|scope| {
            let thread = scope.spawn(|| store.put("k", "2"));
            let compacting = scope.spawn(|| store.compact());
            let mut third = Box::pin(store.delete_async("k"));
            // Nothing is there to be deleted.
            assert!(!block_on(&mut third).unwrap());
            let mut fourth = Box::pin(store.put_async("l", "4"));
            assert!(poll_once(&mut fourth).is_pending());
            assert_eq!(store.snapshot().unwrap().len(), 0);
            assert_eq!(store.get("k").unwrap(), None);
            let mut batch = WriteBatch::new();
            batch.put("m", "5").unwrap().put("n", "5").unwrap();
            let mut fifth = Box::pin(store.write_async(&batch));
            assert!(poll_once(&mut fifth).is_pending());

            drop(first);
            drop(permit);
            block_on(all([fourth])).remove(0).unwrap();
            block_on(fifth).unwrap();
            thread.join().unwrap().unwrap();
            compacting.join().unwrap().unwrap();
        });
        assert_eq!(number(&store, "k"), Some(2), "what was dropped while it waited is not there");
        assert_eq!((number(&store, "l"), number(&store, "n")), (Some(4), Some(5)));
    });
}

#[test]
fn a_record_whose_future_is_dropped_is_shown_to_readers_all_the_same() {
    for backend in [BackendKind::Std, BackendKind::Auto] {
        let dir = tempfile::tempdir().unwrap();
        // With free capacity in the queue and in the segment, so that one poll queues a record.
        let builder = || {
            DataWal::builder(dir.path())
                .durability(Durability::Written)
                .first_segment_bytes(2 << 20)
        };
        let open = || builder().backend(backend).open().unwrap();
        let store = open();
        // From here on there is a segment.
        store.put("first", "0").unwrap();
        store.delete("first").unwrap();
        for level in [Durability::Written, Durability::Synced] {
            let at = store.at(level);
            let _ = poll_once(&mut Box::pin(at.put_async("k", "1")));
            // The snapshot waits for the record, and not for the future.
            let snapshot = store.snapshot().unwrap();
            assert_eq!(snapshot.keys().unwrap(), [b"k"]);
            assert_eq!(number(&store, "k"), Some(1));
            let mut batch = WriteBatch::new();
            batch.put("l", "2").unwrap().delete("k").unwrap();
            let _ = poll_once(&mut Box::pin(at.write_async(&batch)));
            assert_eq!(store.snapshot().unwrap().len(), 1);
            let _ = poll_once(&mut Box::pin(at.delete_async("l")));
            assert_eq!(store.snapshot().unwrap().len(), 0);
            drop(at.put_async("never", "polled"));
        }
        let _ = poll_once(&mut Box::pin(store.put_async("last", "3")));
        store.close().unwrap();
        drop(store);
        let store = open();
        assert_eq!((number(&store, "last"), store.len().unwrap()), (Some(3), 1));
    }
}

struct Flag(AtomicBool);

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Release);
    }
}

#[test]
fn a_task_that_meets_a_snapshot_is_woken_behind_it() {
    let dir = tempfile::tempdir().unwrap();
    let store = narrow(dir.path(), BackendKind::Std);
    let stopped = store.store().write_gate.stop(&store.store().log);
    let flag = Arc::new(Flag(AtomicBool::new(false)));
    let waker = Waker::from(Arc::clone(&flag));
    let mut context = Context::from_waker(&waker);
    let mut put = Box::pin(store.put_async("k", "1"));
    let mut dropped = Box::pin(store.put_async("k", "2"));
    assert!(put.as_mut().poll(&mut context).is_pending());
    assert!(dropped.as_mut().poll(&mut context).is_pending());
    drop(dropped);
    assert!(!flag.0.load(Ordering::Acquire));
    drop(stopped);
    assert!(flag.0.load(Ordering::Acquire));
    block_on(put).unwrap();
    assert_eq!(number(&store, "k"), Some(1));
}

#[test]
fn a_task_that_was_woken_takes_nobodys_place_when_the_gate_closes_again() {
    for drops in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let store = narrow(dir.path(), BackendKind::Std);
        let stop = || store.store().write_gate.stop(&store.store().log);
        let flag = Arc::new(Flag(AtomicBool::new(false)));
        let waker = Waker::from(Arc::clone(&flag));
        let mut first = Box::pin(store.put_async("k", "1"));
        let mut second = Box::pin(store.put_async("l", "2"));
        let stopped = stop();
        assert!(poll_once(&mut first).is_pending());
        drop(stopped);
        let stopped = stop();
        assert!(second.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        if drops {
            drop(first);
        } else {
            assert!(poll_once(&mut first).is_pending());
        }
        drop(stopped);
        assert!(flag.0.load(Ordering::Acquire), "dropped: {drops}");
        block_on(second).unwrap();
    }
}

#[test]
fn a_log_that_fails_fails_its_tasks_and_forgets_their_records() {
    for drops in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let fault = Arc::new(Mutex::new(None));
        let store = DataWal::builder(dir.path())
            .durability(Durability::Written)
            .backend(BackendKind::Std)
            .open_by(|engine, _| Ok(open_faulty(dir.path(), engine, &fault)?.0))
            .unwrap();
        block_on(store.put_async("first", "0")).unwrap();
        let (kind, nth, error) = ("write", 0, io::ErrorKind::Other);
        *fault.lock() = Some(QueueFault { kind, nth, error, for_good: true });
        let puts = ["k", "l"].map(|key| store.put_async(key, "1"));
        if drops {
            for put in puts {
                let _ = poll_once(&mut Box::pin(put));
            }
        } else {
            for failed in block_on(all(puts)) {
                assert_matches!(failed, Err(Error::Poisoned(_)));
            }
        }
        // A dropped future does not hold up other writers.
        drop(store.store().write_gate.stop(&store.store().log));
        assert!(store.store().log.flush().is_err());
        assert!(matches!(store.snapshot(), Err(Error::Poisoned(_))));
        assert!(matches!(block_on(store.put_async("k", "2")), Err(Error::Poisoned(_))));
        assert!(matches!(block_on(store.fsync_async()), Err(Error::Poisoned(_))));
        let hash = store.store().index.hash(b"k");
        assert_eq!(store.store().index.lock_shards([hash]).newest(hash), Newest::Absent);
    }
}

#[test]
fn a_waker_that_takes_a_snapshot_or_compacts_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let store = narrow(dir.path(), BackendKind::Std);
    let (sender, told) = std::sync::mpsc::channel();
    let store = Arc::new(store);
    let other = Arc::clone(&store);
    let commit = store.store().log.submit(record_of("k")).unwrap();
    commit.on_done(move |_| {
        let answers = (other.snapshot().map(drop), other.compact().map(drop));
        sender.send(matches!(answers, (Err(Error::InWaker), Err(Error::InWaker)))).unwrap();
    });
    assert!(told.recv().unwrap());
}

fn record_of(key: &str) -> Vec<u8> {
    crate::kv::record::encode(key.as_bytes(), Some(b"v")).unwrap()
}

fn put_of(key: &str, value: &str) -> WriteBatch {
    WriteBatch::new().put(key, value).unwrap().clone()
}

#[test]
fn a_batch_is_submitted_where_there_is_room_and_needs_nobody_to_wait() {
    on_backends(|open| {
        let store = open();
        let batch = put_of("a", &"0".repeat(WHOLE_CAPACITY));
        let permit = store.store().log.occupy(WHOLE_CAPACITY);
        assert!(matches!(store.try_submit(&batch), Err(Error::QueueFull)));
        assert!(store.keys().unwrap().is_empty());
        drop(permit);
        store.submit(&batch).unwrap().wait().unwrap();
        assert_eq!(number(&store, "a"), Some(0));
        assert!(matches!(store.submit(&WriteBatch::new()), Err(Error::BatchEmpty)));
        assert!(matches!(store.at(Durability::Queued).submit(&batch), Err(Error::Option { .. })));
        drop(store.submit(&put_of("a", "1")).unwrap());
        drop(store);
        assert_eq!(number(&open(), "a"), Some(1));
    });
}

#[test]
fn a_task_gets_a_ticket_when_there_is_room_and_writes_nothing_if_it_gives_up_before() {
    on_backends(|open| {
        let (store, batches) = (open(), [put_of("a", "1"), put_of("b", "2")]);
        let permit = store.store().log.occupy(WHOLE_CAPACITY);
        let [mut first, mut second] = batches.each_ref().map(|it| Box::pin(store.submit_async(it)));
        assert!(poll_once(&mut first).is_pending() && poll_once(&mut second).is_pending());
        drop((first, permit));
        block_on(second).unwrap().wait().unwrap();
        assert_eq!((number(&store, "a"), number(&store, "b")), (None, Some(2)));
        assert!(matches!(block_on(store.submit_async(&WriteBatch::new())), Err(Error::BatchEmpty)));
        let queued = block_on(store.at(Durability::Queued).submit_async(&batches[0]));
        assert!(matches!(queued, Err(Error::Option { .. })));
    });
}

#[test]
#[cfg(feature = "sim")]
fn a_submitted_write_enters_the_index_although_nobody_reads() {
    let builder = DataWal::builder("sim").segment_bytes(4096);
    let store = builder.disk(crate::SimDisk::new(1).holding_polls()).open().unwrap();
    drop(store.submit(&put_of("a", "1")).unwrap());
    store.store().log.flush().unwrap();
    assert_eq!(crate::kv::Stats::of(&store.store().index).keys, 1);
}

#[test]
fn who_must_not_block_does_not_wait_for_a_snapshot() {
    on_backends(|open| {
        let (store, batch, mut in_callback) = (open(), put_of("a", "1"), None);
        let _stopped = store.store().write_gate.stop(&store.store().log);
        assert!(matches!(store.try_submit(&batch), Err(Error::QueueFull)));
        crate::wakers::run_callback(|| in_callback = Some(store.submit(&batch)));
        assert!(matches!(in_callback, Some(Err(Error::InWaker))));
    });
}

#[test]
#[cfg(feature = "sim")]
fn readers_see_a_write_from_the_moment_it_is_acknowledged_and_no_sooner() {
    let looks: [fn(&DataWal) -> bool; 4] = [
        |store| number(store, "b") == Some(2),
        |store| store.contains_key("b").unwrap(),
        |store| store.len().unwrap() == 2,
        |store| store.stats().keys == 2,
    ];
    for durability in [Durability::Written, Durability::Synced] {
        for sees in looks {
            let builder = DataWal::builder("sim").segment_bytes(4096).durability(durability);
            let store =
                Arc::new(builder.disk(crate::SimDisk::new(1).holding_polls()).open().unwrap());
            let (reader, (tell, told)) = (Arc::clone(&store), std::sync::mpsc::channel());
            // This callback runs before the one that publishes the second write of the same batch.
            let first = store.submit(&put_of("a", "1")).unwrap();
            first.on_done(move |_| tell.send(sees(&reader)).unwrap());
            drop(store.submit(&put_of("b", "2")).unwrap());
            assert!(!sees(&store));
            store.fsync().unwrap();
            assert_eq!(told.try_recv(), Ok(true));
        }
    }
}

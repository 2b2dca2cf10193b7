//! A task that loops over an async call lets other tasks run, even if the call never has to wait.

use std::cell::Cell;

use ringwal::kv::{DataWal, WriteBatch};
use ringwal::streams::{StreamBatch, Streams};
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{Batch, Durability, Log, Seq, TailFrom};
use support::executor::block_on;

const CALLS: usize = 600;

/// The most calls that a task completes in one poll, when it makes `calls` of them.
fn longest_run<T>(calls: usize, mut call: impl AsyncFnMut() -> ringwal::Result<T>) -> usize {
    let (run, mut longest) = (Cell::new(0), 0);
    let mut task = std::pin::pin!(async {
        for _ in 0..calls {
            call().await.unwrap();
            run.set(run.get() + 1);
        }
    });
    block_on(std::future::poll_fn(|context| {
        let polled = task.as_mut().poll(context);
        longest = longest.max(run.take());
        polled
    }));
    longest
}

#[track_caller]
fn assert_yields<T>(call: impl AsyncFnMut() -> ringwal::Result<T>) {
    let longest = longest_run(CALLS, call);
    assert!(longest <= 200, "{longest} calls without a yield");
}

#[test]
fn readers_of_a_backlog_yield_and_skip_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let log = Log::open(dir.path()).unwrap();
    let mut batch = Batch::new();
    for _ in 0..CALLS {
        batch.push("order").unwrap();
    }
    (0..8).for_each(|_| _ = log.append(&batch).unwrap());
    for mut tail in [log.tail(TailFrom::First), Log::builder(dir.path()).tail(TailFrom::First)]
        .map(Result::unwrap)
    {
        assert_yields(async || tail.next_async().await);
        assert_eq!(tail.next_seq().get(), CALLS as u64 + 1);
    }
    let mut consumer = log.consumer("billing").unwrap();
    assert_yields(async || consumer.next_async().await);
    assert_eq!(longest_run(7, async || consumer.next_batch_async().await), 1);
    assert_eq!(consumer.next_seq(), log.durable_seq().next());
}

#[test]
fn calls_of_a_log_that_complete_at_once_yield() {
    let dir = tempfile::tempdir().unwrap();
    let log = Log::open(dir.path()).unwrap();
    let done = log.submit("first").unwrap();
    done.wait().unwrap();
    assert_yields(async || done.clone().await);
    assert_yields(async || log.flush_async().await);
    assert_yields(async || log.wait_durable_async(Seq::FIRST).await);
    assert_yields(async || log.reserve(10).await.map(drop));
    assert_yields(async || log.at(Durability::Queued).append_async("order").await);
    assert_yields(async || log.submit_async("order").await.map(drop));
    assert_eq!(log.appended_seq().get(), 2 * CALLS as u64 + 1);
}

#[test]
fn a_yield_does_not_reorder_appends() {
    let dir = tempfile::tempdir().unwrap();
    let log = Log::open(dir.path()).unwrap();
    let appends = (0..CALLS).map(|_| log.at(Durability::Queued).append_async("order"));
    assert!(support::executor::run_all(appends).into_iter().map(Result::unwrap).is_sorted());
}

#[test]
fn duplicate_events_yield() {
    let dir = tempfile::tempdir().unwrap();
    let config = WalConfig { dir: dir.path().to_path_buf(), ..WalConfig::default() };
    let wal = WalHandle::open(config).unwrap().0;
    let event = SignalEvent { entity_id: 1, signal_type: 0, weight: 1.0, timestamp_nanos: 5 };
    wal.append(event).unwrap();
    assert_yields(async || wal.append_async(event).await);
    assert_yields(async || wal.reserve(1).await.map(drop));
}

#[test]
fn calls_of_a_store_that_complete_at_once_yield() {
    let dir = tempfile::tempdir().unwrap();
    let store = DataWal::open(dir.path()).unwrap();
    let mut batch = WriteBatch::new();
    assert_yields(async || store.delete_async("absent").await);
    assert_yields(async || store.write_async(&batch).await);
    assert_yields(async || store.fsync_async().await);
    batch.put("key", "value").unwrap();
    assert_yields(async || store.submit_async(&batch).await.map(drop));
}

#[test]
fn calls_of_streams_that_complete_at_once_yield() {
    let dir = tempfile::tempdir().unwrap();
    let streams = Streams::open(dir.path()).unwrap();
    let (stream, mut batch) = (streams.stream(7).unwrap(), StreamBatch::new());
    batch.append(7, "order").unwrap();
    assert_yields(async || streams.submit_async(&batch).await.map(drop));
    assert_yields(async || stream.truncate_before_async(1).await);
    assert_yields(async || streams.flush_async().await);
}

//! A program written for the first release (commit 5a835a48). It passes unchanged against that
//! commit, so do not port it to newer methods.

#![allow(deprecated, reason = "the program predates the replacements")]

use std::path::Path;
use std::pin::pin;
use std::sync::Mutex;
use std::task::{Context, Waker};

use ringwal::format::{self, BatchError, RecordCrc, StateError};
use ringwal::io::{Access, AlignedBuf, BackendKind, Blocks, StdStorage, Storage, Strategy};
use ringwal::kv::{Copied, DataWal, WriteBatch};
use ringwal::replication::ShardId;
use ringwal::wal::segment::{list_segments, list_shard_segments};
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{Batch, Commit, Durability, Error, Log, Ready, Result, Seq};
use support::executor::run_all;

fn batch(records: [&str; 2]) -> Batch {
    let mut batch = Batch::new();
    batch.push(records[0]).unwrap().push(records[1]).unwrap();
    batch
}

fn text_of(dir: &Path) -> String {
    let records = Log::builder(dir).read_only().unwrap();
    records.map(|record| String::from_utf8(record.unwrap().into_data()).unwrap()).collect()
}

#[test]
fn every_form_of_append_stores_its_records_in_order() -> Result<()> {
    use Durability::{Queued, Synced, Written};
    let dir = tempfile::tempdir().unwrap();
    let builder = Log::builder(dir.path()).backend(BackendKind::Std).durability(Written);
    // `try_append` would not wait for another segment.
    let builder = builder.first_segment_bytes(support::first_segment_bytes());
    let log = builder.strategy(Some(Strategy::WriteThenSync)).open()?;
    let seq = Seq::new;

    assert_eq!(log.append_with("a", Synced)?, log.durable_seq());
    let commit = log.append_commit("b")?;
    assert!(commit.is_done());
    assert_eq!((log.written_seq(), log.metrics().synced_batches), (seq(2), 1));
    assert_eq!(log.read(commit.record_ref())?.data(), b"b");
    assert_eq!(log.append_commit_with("c", Synced)?.seq(), log.durable_seq());
    assert_eq!(log.append_async_with("d", Synced)?.wait()?, log.durable_seq());
    assert_eq!(log.try_append("e")?.wait()?, log.written_seq());
    assert_eq!(log.try_append_with("f", Synced)?.wait()?, log.durable_seq());

    assert_eq!(log.append_batch(&batch(["g", "h"]))?, seq(7)..=seq(8));
    assert_eq!(log.append_batch_with(&batch(["i", "j"]), Synced)?, seq(9)..=log.durable_seq());
    assert_eq!(log.append_batch_async(&batch(["k", "l"]))?.seqs(), seq(11)..=seq(12));
    assert_eq!(log.append_batch_async_with(&batch(["m", "n"]), Synced)?.wait()?, log.durable_seq());
    assert!(matches!(log.append_batch(&Batch::new()), Err(Error::BatchEmpty)));

    let mut shown = Vec::new();
    let mut show = |commit: &Commit| shown.push(commit.seq().get());
    assert!(log.append_then("o", &mut show)?.is_done());
    assert_eq!(log.append_then_with("p", Synced, &mut show)?.seq(), log.durable_seq());
    assert!(log.append_batch_then(&batch(["q", "r"]), &mut show)?.is_done());
    log.append_batch_then_with(&batch(["s", "t"]), Queued, &mut show)?.wait()?;
    assert_eq!(shown, [15, 16, 18, 20]);

    // The ticket is discarded, and the record is appended nevertheless.
    let _ = log.append_async_with("u", Queued);
    assert_eq!(log.flush()?, seq(21));
    log.close()?;
    assert!(log.append_then("v", |_| panic!("it was not admitted")).is_err());
    assert_eq!(text_of(dir.path()), "abcdefghijklmnopqrstu");
    Ok(())
}

#[test]
fn a_callback_may_release_a_lock_or_panic_before_its_record_is_durable() -> Result<()> {
    let dir = tempfile::tempdir().unwrap();
    let log = Log::open(dir.path())?;
    let order = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                let mut turn = order.lock().unwrap();
                let push = move |commit: &Commit| turn.push(commit.seq().get());
                assert!(log.append_then("x", push).unwrap().is_done());
            });
        }
    });
    assert_eq!(*order.lock().unwrap(), [1, 2, 3, 4, 5, 6, 7, 8]);
    let panics = std::panic::AssertUnwindSafe(|| log.append_then("y", |_| panic!("on purpose")));
    assert!(std::panic::catch_unwind(panics).is_err());
    log.wait_durable(Seq::new(9))
}

#[test]
fn tasks_that_retry_when_the_log_is_ready_all_finish() -> Result<()> {
    async fn append(log: &Log, record: &[u8]) -> Result<Commit> {
        let deadline = support::Deadline::start();
        loop {
            deadline.check();
            match log.try_append(record) {
                Err(Error::QueueFull) => log.ready().await,
                other => return other,
            }
        }
    }
    let dir = tempfile::tempdir().unwrap();
    let small = Log::builder(dir.path()).batch_bytes(4096).queue_bytes(16_384);
    let log = &small.segment_bytes(65_536).preallocate(None::<Blocks>).open()?;
    let task = |task: usize| async move {
        append(log, &vec![task as u8; [0, 100, 3000, 20_000][task % 4]]).await?.await
    };
    let mut seqs = run_all((0..64).map(task)).into_iter().collect::<Result<Vec<_>>>()?;
    seqs.sort();
    assert_eq!(seqs, (1..=64).map(Seq::new).collect::<Vec<_>>());

    log.close()?;
    let ready: Ready<'_> = log.ready();
    assert!(pin!(ready).poll(&mut Context::from_waker(Waker::noop())).is_ready());
    Ok(())
}

#[test]
fn the_event_log_appends_batches_and_lists_the_segments_of_a_shard() -> Result<()> {
    let dir = tempfile::tempdir().unwrap();
    let config = WalConfig { dir: dir.path().to_path_buf(), ..WalConfig::default() };
    let event =
        |entity_id| SignalEvent { entity_id, signal_type: 1, weight: 1.0, timestamp_nanos: 1 };
    let shard = ShardId::new(3);
    let (wal, _, _) = WalHandle::builder(config).shard(shard).open()?;
    assert_eq!(wal.append(event(1))?, 1);
    assert_eq!(wal.append_batch(&[event(2), event(1), event(3)])?, [2, 0, 3]);
    assert!(wal.append_batch(&[])?.is_empty());
    assert_eq!(list_shard_segments(wal.log_dir(), shard)?[0].0, 1);
    assert!(list_segments(wal.log_dir())?.is_empty());
    wal.shutdown()
}

#[test]
fn the_store_takes_a_durability_for_each_write() -> Result<()> {
    let dir = tempfile::tempdir().unwrap();
    let store = DataWal::open(dir.path().join("store"))?;
    store.put_with("a", "1", Durability::Synced)?;
    let mut writes = WriteBatch::new();
    writes.put("b", "2")?.put("c", "3")?;
    store.write_with(&writes, Durability::Written)?;
    assert!(store.delete_with("b", Durability::Synced)?);
    assert!(matches!(store.put_with("d", "4", Durability::Queued), Err(Error::Option { .. })));
    let copied: Copied = store.compact_to(dir.path().join("copy"))?;
    assert_eq!((copied.keys, store.get("c")?), (2, Some(b"3".to_vec())));
    store.close()
}

#[test]
fn the_low_level_modules_are_public() -> Result<()> {
    let dir = tempfile::tempdir().unwrap();
    let storage = StdStorage::new(dir.path());
    storage.open("file", Access::Create)?.write_at(&AlignedBuf::zeroed(format::SLOT_BYTES), 0)?;
    assert_eq!(storage.open("file", Access::Read)?.bytes()?, 4096);

    let (head, mut crc) = (format::RecordHead::of(b"record"), RecordCrc::new(6));
    assert_eq!(format::push_record(&mut [0; 16], 0, head, b"record"), 14);
    crc.update(b"record");
    assert_eq!(crc.finish(), head.crc);
    assert!(BatchError::NewerVersion(9).to_string().contains("version 9"));
    assert!(StateError::NewerVersion(9).to_string().contains("version 9"));
    Ok(())
}

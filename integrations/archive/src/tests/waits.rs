//! `wait_archived` means the same as a wait for a follower.

use std::assert_matches;
use std::time::Duration;

use futures_util::FutureExt;
use ringwal::replication::WalShipper;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{Consumers, Durability, Log, Seq};

use super::faulty::Faulty;
use crate::{Archiver, DEFAULT_NAME, Error};

/// An archiver that uploads only for a waiter.
async fn start(store: &Faulty, consumers: Consumers) -> Archiver {
    let archiver = store.archive().archiver(consumers).interval(Duration::from_hours(1));
    archiver.start().await.unwrap()
}

/// Whether a wait is still pending after a poll that did not merely yield.
fn is_pending(wait: &mut (impl Future + Unpin)) -> bool {
    (0..2).all(|_| (&mut *wait).now_or_never().is_none())
}

#[tokio::test]
async fn a_duplicate_event_is_confirmed_only_with_its_original() {
    let (store, dir) = (Faulty::new(0), tempfile::tempdir().unwrap());
    let config = WalConfig { dir: dir.path().to_owned(), ..WalConfig::default() };
    let wal = WalHandle::open(config).unwrap().0;
    let append = |entity_id| {
        let event = SignalEvent { entity_id, signal_type: 1, weight: 1.0, timestamp_nanos: 7 };
        Seq::new(wal.append(event).unwrap())
    };
    let archiver = start(&store, wal.consumers()).await;
    archiver.wait_archived(append(1)).await.unwrap();
    store.state().is_down = true;
    let (original, retry) = (append(2), append(2));
    assert_eq!(retry, Seq::NONE);
    let mut wait = Box::pin(archiver.wait_archived(retry));
    assert!(is_pending(&mut wait));
    store.state().is_down = false;
    wait.await.unwrap();
    assert_eq!(store.direct().restore().plan().await.unwrap().last_seq, original);
}

#[tokio::test]
async fn a_wait_syncs_its_record_fails_if_that_is_cut_and_outlasts_the_log() {
    let (store, dir) = (Faulty::new(0), tempfile::tempdir().unwrap());
    let builder = Log::builder(dir.path()).durability(Durability::Written).sync_after(None);
    let log = builder.open().unwrap();
    let archiver = start(&store, log.consumers()).await;
    archiver.wait_archived(log.append("kept").unwrap()).await.unwrap();

    store.state().is_down = true;
    let mut cut = Box::pin(archiver.wait_archived(log.append("cut").unwrap()));
    assert!(is_pending(&mut cut));
    log.truncate_after(Seq::FIRST).unwrap();
    let seq = log.append("in its place").unwrap();
    store.state().is_down = false;
    archiver.wait_archived(seq).await.unwrap();
    let waited = cut.await;
    assert_matches!(waited, Err(Error::Log(ringwal::Error::Truncated { .. })));

    store.state().is_down = true;
    let last = log.append("last").unwrap();
    let mut outlasting = Box::pin(archiver.wait_archived(last));
    assert!(is_pending(&mut outlasting));
    log.close().unwrap();
    // The wait learns of the close at its next poll, long before this timeout.
    assert!(tokio::time::timeout(Duration::from_millis(200), &mut outlasting).await.is_err());
    store.state().is_down = false;
    outlasting.await.unwrap();
    archiver.wait_archived(last).await.unwrap();
    assert!(matches!(archiver.wait_archived(last.next()).await, Err(Error::Stopped)));
    archiver.wait_archived(Seq::NONE).await.unwrap();
}

#[tokio::test]
async fn a_record_from_before_the_archive_is_not_archived() {
    let (store, dir) = (Faulty::new(0), tempfile::tempdir().unwrap());
    let log = Log::open(dir.path()).unwrap();
    let freed = log.append("freed").unwrap();
    log.rotate().unwrap();
    log.truncate_before(log.append("kept").unwrap()).unwrap();
    let archiver = start(&store, log.consumers()).await;
    let waited = archiver.wait_archived(freed).await;
    assert_matches!(waited, Err(Error::NotArchived { seq }) if seq == freed);
    archiver.wait_archived(freed.next()).await.unwrap();
}

#[tokio::test]
async fn a_service_can_wait_for_an_archiver_that_reads_its_files() {
    let (store, dir) = (Faulty::new(0), tempfile::tempdir().unwrap());
    let log = Log::builder(dir.path()).note_after(None).open().unwrap();
    let archiver = store.archive().archiver(Log::builder(dir.path()).consumers());
    let _archiver = archiver.interval(Duration::ZERO).start().await.unwrap();
    let (shipper, seq) = (WalShipper::new(log.consumers()), log.append("one").unwrap());
    assert!(shipper.wait_for(DEFAULT_NAME, seq, Duration::from_secs(60)).unwrap());
    assert_eq!(store.direct().restore().plan().await.unwrap().last_seq, seq);
}

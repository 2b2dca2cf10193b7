//! Damaged replies, backlogs and idle times of an archiver and a standby.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use ringwal::{Log, Seq, SimDisk};

use super::cases::start;
use super::faulty::Faulty;
use super::sample::{Sample, listen};
use crate::other_files::watch_other_files;
use crate::store::LOG;
use crate::{Reason, Standby};

fn new_standby(store: &Faulty) -> Standby {
    store.archive().standby(Log::builder("sim").disk(&SimDisk::new(2)).replica().unwrap())
}

#[tokio::test(start_paused = true)]
async fn a_damaged_reply_to_any_request_is_not_taken_for_a_damaged_archive() {
    let mut it = Sample::empty().await;
    it.add(3).await;
    for request in support::rounds().skip(1) {
        let store = it.store.fork();
        store.state().damaged_reply = request;
        let mut standby = new_standby(&store);
        assert_eq!(standby.catch_up().await.unwrap(), it.log.durable_seq());
        let history = standby.replica.consumers().history().unwrap();
        assert_eq!(history.epochs(), it.log.consumers().history().unwrap().epochs());

        let writer = start(&store, &it.log, "other").await.unwrap();
        assert_eq!(writer.head.reason, Some(Reason::Resume));
        // An upload is repeated, as after a lost reply.
        let bytes = store.direct().download(2).await.unwrap().unwrap();
        assert!(writer.archive.create(&writer.archive.path(LOG, 2), bytes).await.unwrap());
        if request > store.state().requests {
            break;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_standby_that_is_catching_up_has_synced_every_entry_that_it_has_applied() {
    let mut it = Sample::empty().await;
    it.add(6).await;
    let mut has_stopped_halfway = false;
    for request in support::rounds().skip(1) {
        let store = it.store.fork();
        store.state().outage = request..request + 1;
        let mut standby = new_standby(&store);
        if standby.catch_up().await.is_ok() {
            break;
        }
        if let Some(durable) = standby.replica.position() {
            assert_eq!(standby.replica.sync().unwrap(), durable);
            has_stopped_halfway |= durable.seq() > Seq::NONE;
        }
    }
    assert!(has_stopped_halfway);
}

#[tokio::test(start_paused = true)]
async fn an_archiver_that_is_catching_up_commits_each_entry() {
    let mut it = Sample::empty().await;
    // A read ends with its segment.
    for _ in 0..3 {
        it.log.append("backlog").unwrap();
        it.log.rotate().unwrap();
    }
    for seq in 1..=3 {
        it.writer.read(Duration::ZERO).unwrap();
        it.writer.upload().await.unwrap();
        let committed = it.writer.source.info().unwrap().unwrap().committed;
        assert_eq!(committed.unwrap().seq().get(), seq);
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_archiver_does_not_search_for_other_files() {
    let dir = tempfile::tempdir().unwrap();
    let log = Log::open(dir.path()).unwrap();
    let (archive, notices) = listen(Faulty::new(0).archive());
    let entries = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&entries);
    watch_other_files(archive, log.consumers(), move || counted.load(Relaxed));
    std::fs::write(dir.path().join("balances"), "").unwrap();
    tokio::time::sleep(Duration::from_mins(1)).await;
    assert_eq!(notices(), "");
    entries.store(1, Relaxed);
    tokio::time::sleep(Duration::from_mins(1)).await;
    assert!(notices().contains("balances"));
}

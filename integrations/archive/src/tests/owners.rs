//! An archiver's consumer belongs to one archive.

use std::assert_matches;

use futures_util::TryStreamExt;
use object_store::{ObjectStore, ObjectStoreExt};
use ringwal::{ConsumerError, ConsumerOptions, Log, Seq};

use super::cases::{sim_log, start, upload};
use super::consumers::{consume, restored};
use super::faulty::Faulty;
use super::sample::{Sample, objects};
use crate::Error;
use crate::begin::Source;
use crate::store::LOG;
use crate::writer::Writer;

/// Checks that the name is refused with or without a take-over, and that nothing changes.
async fn assert_taken(store: &Faulty, log: &Log, expected: &str) {
    let state = async || (objects(store, "").await, format!("{:?}", log.consumers().table()));
    let before = state().await;
    let position = log.consumers().list().unwrap()[0].committed;
    for take_over in [false, true] {
        let limits = ConsumerOptions::new();
        let source = Source { consumers: log.consumers(), name: "archive".into(), limits };
        let error = Writer::start(store.archive(), source, take_over).await.unwrap_err();
        assert!(error.is_request() && error.to_string().contains("--remove archive"), "{error}");
        let Error::Log(ringwal::Error::Consumer(ConsumerError::Taken { owner, .. })) = error else {
            panic!("{error}")
        };
        assert_eq!(owner, expected);
    }
    assert_eq!(state().await, before);
    assert_eq!(log.consumers().list().unwrap()[0].committed, position);
}

async fn archive_once(store: &Faulty, log: &Log) {
    upload(&mut start(store, log, "archive").await.unwrap()).await.unwrap();
}

#[tokio::test]
async fn an_archiver_takes_an_applications_name_only_while_that_is_unused() {
    let (store, log) = (Faulty::new(0), sim_log());
    log.append("one").unwrap();
    consume(&log, "archive", 1);
    assert_taken(&store, &log, "an application").await;
    log.consumers().reset("archive", Seq::FIRST).unwrap();
    assert_taken(&store, &log, "an application").await;

    log.consumers().remove("archive").unwrap();
    drop(log.consumer("archive").unwrap());
    archive_once(&store, &log).await;
}

#[tokio::test]
async fn a_second_archive_is_refused_whether_it_is_empty_behind_or_level() {
    let (first, second, log) = (Faulty::new(0), Faulty::new(1), sim_log());
    // The first archive has its claim even before it has a record.
    drop(start(&first, &log, "archive").await.unwrap());
    assert_taken(&second, &log, "another archive").await;

    log.append("one").unwrap();
    archive_once(&first, &log).await;
    log.consumers().remove("archive").unwrap();
    archive_once(&second, &log).await;
    assert_taken(&first, &log, "another archive").await;
    log.append("two").unwrap();
    archive_once(&second, &log).await;
    assert_taken(&first, &log, "another archive").await;
    assert!(log.consumers().feed("archive", ConsumerOptions::new(), None).is_err());
}

#[tokio::test]
async fn an_archive_keeps_its_consumer_if_it_is_moved_pruned_or_loses_its_first_entry() {
    let mut it = Sample::new().await;
    it.free(9).await;
    drop(it.writer);
    it.store.direct().prune_before(u64::MAX, true, |_, _| ()).await.unwrap();
    let moved = Faulty::new(1);
    moved.state().pack_entries = it.store.state().pack_entries;
    let all: Vec<_> = it.store.memory.list(None).try_collect().await.unwrap();
    for object in all {
        let bytes = it.store.memory.get(&object.location).await.unwrap().bytes().await.unwrap();
        moved.memory.put(&object.location, bytes.into()).await.unwrap();
    }
    archive_once(&moved, &it.log).await;
    moved.memory.delete(&moved.direct().path(LOG, 1)).await.unwrap();
    archive_once(&moved, &it.log).await;
    assert_taken(&Faulty::new(2), &it.log, "another archive").await;
}

#[tokio::test]
async fn a_restored_log_keeps_the_name_for_an_archiver_of_any_archive() {
    let mut it = Sample::empty().await;
    it.add(2).await;
    let log = restored(it.store.direct().restore()).await;
    let error = log.consumer("archive").unwrap_err();
    assert_matches!(error, ringwal::Error::Consumer(ConsumerError::Taken { .. }));
    archive_once(&Faulty::new(1), &log).await;
}

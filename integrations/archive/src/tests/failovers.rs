//! Standbys and followers whose log was promoted or restored.

use std::assert_matches;

use futures_util::FutureExt;
use ringwal::io::Storage;
use ringwal::replication::{Follower, Replica, WalShipper};
use ringwal::{ConsumerOptions, Log, ReplicationError, Seq, SimDisk};
use support::wire::Wire;

use super::cases::{sim_log, start, upload};
use super::faulty::Faulty;
use crate::begin::Source;
use crate::turn::Next;
use crate::writer::Writer;
use crate::{Error, Standby};

fn replica_on(disk: &SimDisk) -> Replica {
    Log::builder("sim").disk(disk).replica().unwrap()
}

fn follow(log: &Log, disk: &SimDisk, name: &str) -> ringwal::Result<()> {
    let mut session = WalShipper::new(log.consumers()).stepped_session();
    let mut follower = Follower::new(replica_on(disk), name)?;
    follower.catch_up(Wire::perfect(|request| session.reply(request))).map(drop)
}

async fn archive_of(log: &Log) -> Faulty {
    let store = Faulty::new(0);
    upload(&mut start(&store, log, "archive").await.unwrap()).await.unwrap();
    store
}

async fn refusal_of(standby: &mut Standby) -> ReplicationError {
    match standby.catch_up().await {
        Err(Error::Log(ringwal::Error::Replication(error))) => error,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_standby_refuses_the_archive_of_a_superseded_leader_until_it_is_rewound() {
    let (old, promoted, disk) = (sim_log(), SimDisk::new(2), SimDisk::new(3));
    old.append("common").unwrap();
    follow(&old, &promoted, "new").unwrap();
    replica_on(&promoted).promote(u64::MAX).unwrap();
    follow(&Log::builder("sim").disk(&promoted).open().unwrap(), &disk, "standby").unwrap();
    old.append("stray").unwrap();
    let archive = archive_of(&old).await.direct();
    let mut standby = archive.standby(replica_on(&disk));
    let last_common = Some(Seq::FIRST);
    assert_eq!(refusal_of(&mut standby).await, ReplicationError::Superseded { last_common });
    standby.replica.rewind(Seq::FIRST).unwrap();
    assert_eq!(standby.catch_up().await.unwrap(), Seq::new(2));
}

#[tokio::test]
async fn an_incomplete_standby_that_begins_after_its_archive_stops() {
    let (log, mut replica) = (sim_log(), replica_on(&SimDisk::new(2)));
    let start_seq = log.append("one").unwrap().next();
    replica.create(log.consumers().identity().unwrap(), start_seq).unwrap();
    let mut standby = archive_of(&log).await.direct().standby(replica);
    let expected = ReplicationError::LateStart { start_seq, first_seq: Seq::FIRST };
    assert_eq!(refusal_of(&mut standby).await, expected);
}

#[tokio::test]
async fn a_follower_that_a_restored_log_has_left_behind_reports_a_gap() {
    let (log, replica, disk) = (sim_log(), SimDisk::new(2), SimDisk::new(3));
    log.append("one").unwrap();
    follow(&log, &replica, "standby").unwrap();
    let plan = archive_of(&log).await.direct().restore().plan().await.unwrap();
    let rebuild = Log::builder("sim").disk(&disk).rebuild(plan.first_seq).unwrap();
    plan.write(rebuild, |_, _| ()).await.unwrap();
    let (restored, other) = (Log::builder("sim").disk(&disk).open().unwrap(), sim_log());
    restored.consumers().remove("archive").unwrap();
    let gap = ReplicationError::Gap { next_seq: Seq::new(2), first_seq: Seq::new(9) };
    for (log, expected) in [(restored, gap), (other, ReplicationError::OtherLog)] {
        log.restart_at(Seq::new(9), "").unwrap();
        let error = follow(&log, &replica, "standby").unwrap_err();
        assert_matches!(&error, ringwal::Error::Replication(it) if *it == expected);
    }
}

#[tokio::test]
async fn a_waiting_archiver_confirms_nothing_and_outlasts_an_outage_at_its_promotion() {
    let dir = tempfile::tempdir().unwrap();
    let log = Log::open(dir.path()).unwrap();
    let store = archive_of(&log).await;
    let (seq, entries) = (log.append("one").unwrap(), store.state().entries.len());
    log.close().unwrap();
    let replica = Log::builder(dir.path()).demote().unwrap();
    let archiver = store.archive().archiver(replica.consumers()).start().await.unwrap();
    assert!(archiver.status().is_waiting && store.state().entries.len() == entries);

    store.state().is_down = true;
    replica.promote(u64::MAX).unwrap();
    support::poll_until(|| {
        assert!(archiver.wait_archived(seq).now_or_never().is_none());
        archiver.status().failure.is_some()
    });
    store.state().is_down = false;
    archiver.wait_archived(seq).await.unwrap();
    let status = archiver.close().await.unwrap();
    assert!(status.archived_seq == seq && !status.is_waiting && status.failure.is_none());
}

#[tokio::test]
async fn a_displaced_archiver_starts_again_only_if_its_log_was_promoted_since() {
    let (log, disk) = (sim_log(), SimDisk::new(2));
    log.append("one").unwrap();
    follow(&log, &disk, "standby").unwrap();
    let (archive, consumers) = (archive_of(&log).await.direct(), replica_on(&disk).consumers());
    let source = Source { consumers, name: "archive".into(), limits: ConsumerOptions::new() };
    let before = source.role().unwrap();
    replica_on(&disk).promote(u64::MAX).unwrap();
    assert!(matches!(source.next_after(Error::Fenced, &archive, before).await, Ok(Next::Start)));
    let next = source.next_after(Error::Fenced, &archive, source.role().unwrap()).await;
    assert_matches!(next, Err(Error::Fenced));
}

#[tokio::test]
async fn an_original_is_refused_once_its_backup_has_taken_over() {
    let (disk, backup) = (SimDisk::new(1), SimDisk::new(2));
    let log = Log::builder("sim").disk(&disk).open().unwrap();
    log.append("one").unwrap();
    let store = archive_of(&log).await;
    Log::builder("sim").disk(&disk).backup_to_disk(&backup).unwrap();
    let consumers = Log::builder("sim").disk(&backup).consumers();
    let source = Source { consumers, name: "archive".into(), limits: ConsumerOptions::new() };
    Writer::start(store.archive(), source, true).await.unwrap();
    assert!(matches!(start(&store, &log, "archive").await, Err(Error::Fenced)));
}

#[tokio::test]
async fn without_a_history_the_records_tell_where_a_log_and_its_archive_differ() {
    let disk = SimDisk::new(1);
    let log = Log::builder("sim").disk(&disk).open().unwrap();
    let common = log.append("common").unwrap();
    let copy = disk.fork().kill();
    copy.remove("history").unwrap();
    let other = Log::builder("sim").disk(&copy).open().unwrap();
    for _ in 0..3 {
        log.append("archived").unwrap();
        other.append("other").unwrap();
    }
    match start(&archive_of(&log).await, &other, "archive").await.map(drop) {
        Err(Error::Diverged { last_common, .. }) => assert_eq!(last_common, Some(common)),
        outcome => panic!("{outcome:?}"),
    }
}

#[tokio::test]
async fn a_leader_that_may_be_superseded_begins_no_timeline_after_a_gap() {
    let (disk, promoted) = (SimDisk::new(1), SimDisk::new(2));
    let old = Log::builder("sim").disk(&disk).open().unwrap();
    old.append("common").unwrap();
    follow(&old, &promoted, "new").unwrap();
    replica_on(&promoted).promote(u64::MAX).unwrap();
    let new = Log::builder("sim").disk(&promoted).open().unwrap();
    new.append("archived").unwrap();
    let store = archive_of(&new).await;

    old.consumers().remove("new").unwrap();
    old.restart_at(Seq::new(9), "").unwrap();
    old.close().unwrap();
    disk.remove("history").unwrap();
    let old = Log::builder("sim").disk(&disk).open().unwrap();
    let refusal = start(&store, &old, "archive").await.map(drop);
    assert_matches!(refusal, Err(Error::Diverged { last_common: None, .. }));
    let consumers = old.consumers();
    let source = Source { consumers, name: "archive".into(), limits: ConsumerOptions::new() };
    let writer = Writer::start(store.archive(), source, true).await.unwrap();
    assert_eq!(writer.head.missing_from, Seq::new(3));
}

//! Single scenarios: fencing, stores that must be refused, requests, and the archiver's thread.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use object_store::ObjectStoreExt;
use object_store::local::LocalFileSystem;
use ringwal::{ConsumerOptions, Log, Seq, SimDisk};

use super::faulty::Faulty;
use super::sample::{objects, records_of};
use crate::begin::{Source, successor};
use crate::store::LOG;
use crate::writer::Writer;
use crate::{Archive, Error, Reason, Target, entry};

pub(super) fn sim_log() -> Log {
    Log::builder("sim").segment_bytes(2048).disk(&SimDisk::new(1)).open().unwrap()
}

pub(super) async fn start(store: &Faulty, log: &Log, name: &str) -> crate::Result<Writer> {
    let source = Source {
        consumers: log.consumers(),
        name: name.to_owned(),
        limits: ConsumerOptions::new(),
    };
    Writer::start(store.archive(), source, false).await
}

pub(super) async fn upload(writer: &mut Writer) -> crate::Result<()> {
    let deadline = support::Deadline::start();
    while writer.read(Duration::ZERO)? || writer.has_work() {
        deadline.check();
        if writer.has_work() {
            writer.upload().await?;
        }
    }
    Ok(())
}

/// Archives more records, frees all earlier ones, and prunes their entries.
async fn advance_and_prune(store: &Faulty, log: &Log, writer: &mut Writer) {
    for _ in 0..3 {
        let seq = log.append("later").unwrap();
        upload(writer).await.unwrap();
        log.rotate().unwrap();
        log.checkpoint_and_truncate(seq, "").unwrap();
    }
    upload(writer).await.unwrap();
    assert!(store.direct().prune_before(u64::MAX, true, |_, _| ()).await.unwrap().entries > 0);
}

/// A second log with the same id and records.
fn clone_of(disk: &SimDisk) -> Log {
    Log::builder("sim").segment_bytes(2048).disk(&disk.fork().kill()).open().unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_replaced_writer_is_refused_even_after_its_successors_entries_are_pruned() {
    let (store, disk) = (Faulty::new(0), SimDisk::new(1));
    let log = Log::builder("sim").segment_bytes(2048).disk(&disk).open().unwrap();
    log.append("one").unwrap();
    let mut old = start(&store, &log, "archive").await.unwrap();
    upload(&mut old).await.unwrap();
    let other = clone_of(&disk);
    let mut new = start(&store, &other, "archive").await.unwrap();
    advance_and_prune(&store, &other, &mut new).await;
    log.append("lost").unwrap();
    assert!(matches!(upload(&mut old).await, Err(Error::Fenced)));
}

#[tokio::test(start_paused = true)]
async fn a_cloned_writer_is_refused_after_its_next_number_was_used_and_pruned() {
    let (store, disk) = (Faulty::new(0), SimDisk::new(1));
    let log = Log::builder("sim").segment_bytes(2048).disk(&disk).open().unwrap();
    let other = clone_of(&disk);
    let mut twin = start(&Faulty::new(0), &other, "archive").await.unwrap();
    let mut writer = start(&store, &log, "archive").await.unwrap();
    (twin.archive, twin.head) = (store.archive(), writer.head.clone());
    advance_and_prune(&store, &log, &mut writer).await;
    tokio::time::advance(Duration::from_hours(1)).await;
    other.append("lost").unwrap();
    assert!(matches!(upload(&mut twin).await, Err(Error::Fenced)));
}

#[tokio::test(start_paused = true)]
async fn a_starter_that_pauses_at_any_request_never_takes_a_pruned_number() {
    use futures_util::FutureExt;
    for polls in 0..20 {
        let (store, disk) = (Faulty::new(0), SimDisk::new(1));
        let log = Log::builder("sim").segment_bytes(2048).disk(&disk).open().unwrap();
        log.append("one").unwrap();
        let mut writer = start(&store, &log, "archive").await.unwrap();
        upload(&mut writer).await.unwrap();
        let other = clone_of(&disk);
        let mut starter = Box::pin(start(&store, &other, "archive"));
        let started = store.state().entries.len();
        if (0..polls).any(|_| (&mut starter).now_or_never().is_some())
            || store.state().entries.len() > started
        {
            return assert!(polls > 5);
        }
        advance_and_prune(&store, &log, &mut writer).await;
        assert!(starter.await.is_err(), "after {polls} polls");
    }
    panic!("the starter never wrote its entry");
}

#[tokio::test]
async fn a_store_that_ignores_conditions_is_refused_and_left_empty() {
    let (store, log) = (Faulty::new(0), sim_log());
    store.state().ignores_conditions = true;
    assert!(matches!(start(&store, &log, "archive").await, Err(Error::Unconditional)));
    assert!(!store.direct().exists().await.unwrap() && log.consumers().list().unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_writer_confirms_nothing_after_its_archive_has_disappeared() {
    let (store, log) = (Faulty::new(0), sim_log());
    let mut writer = start(&store, &log, "archive").await.unwrap();
    for path in ["a/format".into(), store.direct().path(LOG, 1)] {
        store.memory.delete(&path).await.unwrap();
    }
    tokio::time::advance(Duration::from_secs(1)).await;
    log.append("one").unwrap();
    assert!(upload(&mut writer).await.unwrap_err().is_transient());
    assert_eq!(store.state().entries.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_entry_that_was_written_after_the_archive_disappeared_does_not_revive_it() {
    let (store, log) = (Faulty::new(0), sim_log());
    let mut writer = start(&store, &log, "archive").await.unwrap();
    log.append("one").unwrap();
    upload(&mut writer).await.unwrap();
    store.direct().delete(objects(&store, "").await).await.unwrap();
    log.append("before the next check").unwrap();
    upload(&mut writer).await.unwrap();
    tokio::time::advance(Duration::from_secs(1)).await;
    log.append("after it").unwrap();
    let errors = [
        upload(&mut writer).await.unwrap_err(),
        start(&store, &log, "other").await.unwrap_err(),
        store.direct().fence().await.unwrap_err(),
    ];
    assert!(errors.iter().all(|it| it.to_string().contains("has disappeared")), "{errors:?}");
    assert_eq!(objects(&store, "").await.len(), 1);
}

#[tokio::test]
async fn a_directory_that_is_gone_gets_no_entry_and_is_continued_when_it_returns() {
    let (root, log) = (tempfile::tempdir().unwrap(), sim_log());
    let (dir, away) = (root.path().join("a"), root.path().join("away"));
    let store = LocalFileSystem::new_with_prefix(root.path()).unwrap();
    let archive = Archive::new(Arc::new(store), "a").retry_for(Duration::ZERO);
    let source =
        Source { consumers: log.consumers(), name: "a".into(), limits: ConsumerOptions::new() };
    let mut writer = Writer::start(archive.clone(), source.clone(), false).await.unwrap();
    log.append("one").unwrap();
    std::fs::rename(&dir, &away).unwrap();
    assert!(upload(&mut writer).await.unwrap_err().is_transient() && !dir.try_exists().unwrap());
    assert_eq!(source.info().unwrap().unwrap().committed.unwrap().seq(), Seq::NONE);
    std::fs::rename(&away, &dir).unwrap();
    upload(&mut writer).await.unwrap();
    assert_eq!(records_of(archive.restore()).await.unwrap(), [(1, b"one".to_vec())]);
}

#[tokio::test]
async fn a_backlog_counts_as_lag_before_it_is_read() {
    let (store, log) = (Faulty::new(0), sim_log());
    let first = log.consumers().position(log.append("one").unwrap()).unwrap().unwrap();
    let last = log.append("two").unwrap();
    let writer = start(&store, &log, "archive").await.unwrap();
    let age = || log.consumers().history().unwrap().age_of(first.seq(), first.time_nanos());
    let (before, oldest, after) = (age(), writer.oldest_age().unwrap(), age());
    assert!(writer.written_seq == last && (before..=after).contains(&oldest));
}

#[tokio::test]
async fn an_entry_of_another_archive_is_never_restored() {
    let stores = [Faulty::new(0), Faulty::new(0)];
    for store in &stores {
        let log = sim_log();
        let mut writer = start(store, &log, "archive").await.unwrap();
        for record in ["one", "two"] {
            log.append(record).unwrap();
            upload(&mut writer).await.unwrap();
        }
    }
    let (archive, foreign) = (stores[0].direct(), stores[1].direct().download(2).await.unwrap());
    stores[0].memory.put(&archive.path(LOG, 2), foreign.unwrap().into()).await.unwrap();
    for entry in [3, 2] {
        let planned = archive.restore().last_entry(entry).plan().await;
        assert_matches!(planned, Err(Error::Damaged { .. }));
    }
}

#[tokio::test]
async fn startup_with_100_000_entries_takes_at_most_50_requests() {
    let (store, log) = (Faulty::new(0), sim_log());
    log.append("one").unwrap();
    let mut writer = start(&store, &log, "archive").await.unwrap();
    upload(&mut writer).await.unwrap();
    let mut last = successor(&writer.head, None);
    last.number = 100_000;
    let bytes = bytes::Bytes::from(entry::encode_header(&mut last));
    drop(writer);
    let archive = store.direct();
    for number in 3..=last.number {
        store.memory.put(&archive.path(LOG, number), bytes.clone().into()).await.unwrap();
    }
    store.state().requests = 0;
    assert_eq!(start(&store, &log, "archive").await.unwrap().head.number, 100_001);
    let requests = store.state().requests;
    println!("{requests} requests");
    assert!(requests <= 50, "{requests}");
}

#[tokio::test]
async fn an_archiver_reports_deleted_entries_and_uploads_their_records_again() {
    let (store, log) = (Faulty::new(0), sim_log());
    let mut writer = start(&store, &log, "archive").await.unwrap();
    for record in ["one", "two"] {
        log.append(record).unwrap();
        upload(&mut writer).await.unwrap();
    }
    store.memory.delete(&store.direct().path(LOG, writer.head.number)).await.unwrap();
    drop(writer);
    let mut writer = start(&store, &log, "archive").await.unwrap();
    assert!(writer.notices[0].contains("lacks records 2 to 2"), "{:?}", writer.notices);
    upload(&mut writer).await.unwrap();
    assert_eq!(store.direct().restore().plan().await.unwrap().last_seq, Seq::new(2));
}

#[tokio::test]
async fn a_standby_follows_a_truncation_and_the_old_timeline_keeps_its_records() {
    let (store, log) = (Faulty::new(0), sim_log());
    let replica = Log::builder("sim").disk(&SimDisk::new(2)).replica().unwrap();
    let (archive, mut writer) = (store.direct(), start(&store, &log, "archive").await.unwrap());
    let mut standby = archive.standby(replica);
    let mut times = Vec::new();
    for record in ["one", "two", "three"] {
        let seq = log.append(record).unwrap();
        times.push(log.consumers().position(seq).unwrap().unwrap().time_nanos());
        upload(&mut writer).await.unwrap();
        assert_eq!(standby.catch_up().await.unwrap(), seq);
    }
    log.truncate_after(Seq::FIRST).unwrap();
    log.append("other").unwrap();
    upload(&mut writer).await.unwrap();
    assert_eq!(standby.catch_up().await.unwrap(), Seq::new(2));
    assert_eq!(standby.into_replica().position(), log.consumers().position(Seq::new(2)).unwrap());
    assert_eq!(archive.status().await.unwrap().timelines[1].reason, Reason::Truncation);
    let too_early = archive.restore().to(Target::TimeNanos(times[0] - 1)).plan().await;
    assert_matches!(too_early, Err(Error::NotRestorable { .. }));
    for (timeline, time, last_seq) in [(1, times[2], 3), (1, times[2] - 1, 2), (2, times[2], 1)] {
        let restore = archive.restore().timeline(timeline).to(Target::TimeNanos(time));
        assert_eq!(restore.plan().await.unwrap().last_seq.get(), last_seq);
    }
}

#[tokio::test]
async fn appends_continue_while_the_store_fails_and_an_idle_log_sends_no_request() {
    let (store, dir) = (Faulty::new(0), tempfile::tempdir().unwrap());
    let log = Log::open(dir.path().join("log")).unwrap();
    let builder = store.archive().archiver(log.consumers()).interval(Duration::from_millis(10));
    let archiver = builder.start().await.unwrap();
    archiver.wait_archived(log.append("one").unwrap()).await.unwrap();
    let requests = store.state().requests;
    tokio::time::sleep(Duration::from_millis(350)).await;
    assert_eq!(store.state().requests, requests);

    store.state().is_down = true;
    let seq = log.append("two").unwrap();
    support::poll_until(|| archiver.status().failure.is_some());
    let status = archiver.status();
    assert!(status.lag_records == 1 && status.lag > Duration::ZERO && status.archived_seq < seq);
    let seq = log.append("three").unwrap();
    store.state().is_down = false;
    archiver.wait_archived(seq).await.unwrap();
    assert_eq!((archiver.status().lag, archiver.status().lag_records), (Duration::ZERO, 0));

    assert_eq!(store.direct().fence().await.unwrap(), seq);
    let fenced = archiver.wait_archived(log.append("four").unwrap()).await;
    assert_matches!(fenced, Err(Error::Fenced));
    drop(archiver);
    let restarted = store.archive().archiver(log.consumers()).start().await;
    assert_matches!(restarted, Err(Error::Fenced));
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn an_archiver_whose_store_is_down_keeps_no_freed_segment_open() {
    for is_elsewhere in [false, true] {
        let (store, dir) = (Faulty::new(0), tempfile::tempdir().unwrap());
        let log = Log::builder(dir.path()).recycle_segments(0).open().unwrap();
        let consumers =
            if is_elsewhere { Log::builder(dir.path()).consumers() } else { log.consumers() };
        let limits = ConsumerOptions::new().lag_bytes_max(Some(1));
        let builder = store.archive().archiver(consumers).limits(limits).interval(Duration::ZERO);
        let archiver = builder.start().await.unwrap();
        archiver.wait_archived(log.append("one").unwrap()).await.unwrap();
        store.state().is_down = true;
        let seq = log.append("two").unwrap();
        support::poll_until(|| archiver.status().failure.is_some());
        log.rotate().unwrap();
        assert_eq!(log.truncate_before(seq.next()).unwrap().first_seq, seq.next());
        support::poll_until(|| {
            support::usage::deleted_segments(std::process::id(), dir.path()) == 0
        });
        store.state().is_down = false;
        archiver.wait_archived(log.append("three").unwrap()).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_first_run_whose_log_frees_records_before_the_first_upload_records_a_gap_and_goes_on() {
    for first_seq in [1, 2] {
        let (store, log) = (Faulty::new(0), sim_log());
        for _ in 0..3 {
            log.append("old").unwrap();
            log.rotate().unwrap();
        }
        let last_seq = log.append("last").unwrap();
        log.checkpoint(last_seq, "").unwrap();
        log.truncate_before(Seq::new(first_seq)).unwrap();
        let limits = ConsumerOptions::new().lag_bytes_max(Some(1));
        let source = Source { consumers: log.consumers(), name: "archive".to_owned(), limits };
        let mut writer = Writer::start(store.archive(), source, false).await.unwrap();
        log.truncate_before(last_seq).unwrap();
        // The first round begins the next timeline, and the second fills it.
        for _ in 0..2 {
            upload(&mut writer).await.unwrap();
        }
        let gap = format!("gap: the log freed records {first_seq} to 3");
        assert!(writer.notices.iter().any(|it| it.starts_with(&gap)), "{:?}", writer.notices);
        assert!(writer.head.last.seq() == last_seq && writer.head.point.is_some());
    }
}

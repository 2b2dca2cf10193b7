//! A store that fails, at every request of every operation.

use std::time::Duration;

use ringwal::{ConsumerOptions, Log, SimDisk};
use tokio::time::Instant;

use super::sample::{Sample, listen, records_of};
use crate::begin::Source;
use crate::store::LOG;
use crate::writer::Writer;
use crate::{Archive, Result};

const OPERATIONS: [&str; 8] =
    ["restore", "follow", "status", "verify", "fence", "prune", "pack", "start"];

async fn run(operation: &str, archive: &Archive, it: &Sample) -> Result<()> {
    match operation {
        "restore" => assert!(records_of(archive.restore()).await? == it.retained()),
        "follow" => {
            let replica = Log::builder("sim").disk(&SimDisk::new(2)).replica()?;
            assert_eq!(archive.standby(replica).catch_up().await?, it.log.durable_seq());
        }
        "status" => assert_eq!(archive.status().await?.timelines.len(), 2),
        "verify" => assert_eq!(archive.verify(|_, _| ()).await?.entries, it.writer.head.number),
        "fence" => assert_eq!(archive.fence().await?, it.log.durable_seq()),
        "prune" => assert!(archive.prune_before(u64::MAX, true, |_, _| ()).await?.entries > 0),
        "pack" => archive.pack().await?,
        _ => {
            let (consumers, limits) = (it.log.consumers(), ConsumerOptions::new());
            let source = Source { consumers, name: "other".into(), limits };
            Writer::start(archive.clone(), source, false).await?;
        }
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn an_outage_at_any_request_is_waited_for_and_repeats_no_work() {
    const FAILURES: u64 = 6;
    let it = Sample::new().await;
    for operation in OPERATIONS {
        let healthy = it.store.fork();
        run(operation, &healthy.archive(), &it).await.unwrap();
        let requests = healthy.state().requests;
        for first in 1..=requests {
            let store = it.store.fork();
            store.state().outage = first..first + FAILURES;
            let (archive, notices) = listen(store.archive().retry_for(Duration::from_mins(1)));
            run(operation, &archive, &it).await.unwrap();
            let needed = store.state().requests;
            assert!(needed <= requests + FAILURES, "{operation} {first}: {needed} of {requests}");
            assert!(notices().starts_with("retrying: cannot"), "{operation} {first}");
            assert!(notices().ends_with("the store works again\n"), "{operation} {first}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn hangs_lost_replies_and_conflicts_are_waited_for() {
    let it = Sample::new().await;
    for (operation, percent) in OPERATIONS.iter().flat_map(|it| [10, 25, 40].map(|at| (it, at))) {
        let store = it.store.fork();
        store.state().fault_percent = percent;
        run(operation, &store.archive().retry_for(Duration::MAX), &it).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_time_limit_ends_an_outage_and_a_refusal_ends_at_once() {
    let (it, limit) = (Sample::new().await, Duration::from_secs(90));
    for operation in OPERATIONS {
        for (failure, waited, advice) in [
            ("status code: 503 Service Unavailable: <Code>SlowDown</Code>", limit, "reachable"),
            ("status code: 429 Too Many Requests", limit, "reachable"),
            ("status code: 400 Bad Request: <Code>RequestTimeout</Code>", limit, "reachable"),
            ("status code: 400 Bad Request: <Code>Throttling</Code>", limit, "reachable"),
            (
                "status code: 400 Bad Request: <Code>IDPCommunicationError</Code>",
                limit,
                "reachable",
            ),
            ("Too many open files (os error 24)", limit, "ulimit -n"),
            ("No space left on device (os error 28)", limit, "free space"),
            ("status code: 403 Forbidden", Duration::ZERO, "permission to list"),
            (
                "status code: 400 Bad Request: <Code>ExpiredToken</Code>",
                Duration::ZERO,
                "credentials",
            ),
            ("status code: 403 Forbidden: <Code>InvalidObjectState</Code>", Duration::ZERO, "cold"),
            ("Bulk delete request failed for key a: Conflict (code: 409)", Duration::ZERO, "rules"),
            ("invalid peer certificate: UnknownIssuer", Duration::ZERO, "SSL_CERT_FILE"),
            ("Operation not permitted (os error 1)", Duration::ZERO, "hard links"),
        ] {
            let (store, started) = (it.store.fork(), Instant::now());
            store.state().outage = 3..u64::MAX;
            store.state().failure = failure;
            let error = run(operation, &store.archive().retry_for(limit), &it).await.unwrap_err();
            assert_eq!(started.elapsed().as_secs(), waited.as_secs(), "{operation}: {error}");
            assert!(error.to_string().contains(advice), "{error}");
            assert_eq!(error.is_transient(), waited == limit);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_download_that_keeps_breaking_off_continues_where_it_was() {
    let it = Sample::new().await;
    it.store.archive().pack().await.unwrap();
    it.store.state().reply_bytes_max = Some(500);
    run("restore", &it.store.archive().retry_for(Duration::from_secs(1)), &it).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_store_that_ignores_ranges_serves_every_operation() {
    let it = Sample::new().await;
    it.store.archive().pack().await.unwrap();
    for operation in OPERATIONS {
        let store = it.store.fork();
        store.state().ignores_ranges = true;
        run(operation, &store.archive(), &it).await.unwrap();
    }
}

#[cfg(unix)]
#[tokio::test]
async fn an_archiver_outlasts_a_lack_of_descriptors_or_threads_in_its_log() {
    let (store, disk) = (super::faulty::Faulty::new(0), SimDisk::new(1));
    let log = Log::builder("sim").disk(&disk).open().unwrap();
    let seq = log.append("one").unwrap();
    log.close().unwrap();
    let consumers = Log::builder("sim").disk(&disk).consumers();
    let archiver = store.archive().archiver(consumers).start().await.unwrap();
    let mut shortages = vec![(24, "ulimit -n")];
    if cfg!(target_os = "linux") {
        shortages.push((11, "ulimit -u"));
    }
    for (errno, advice) in shortages {
        disk.fail_from(0, ringwal::SimFault::Errno(errno));
        support::poll_until(|| archiver.status().failure.is_some());
        assert!(archiver.status().failure.unwrap().to_string().contains(advice));
        disk.heal();
        support::poll_until(|| archiver.status().failure.is_none());
    }
    assert_eq!(archiver.close().await.unwrap().archived_seq, seq);
}

#[cfg(unix)]
#[tokio::test]
async fn an_object_that_is_found_in_a_directory_counts_only_if_its_name_can_be_synced() {
    let dir = tempfile::tempdir().unwrap();
    let store = object_store::local::LocalFileSystem::new_with_prefix(dir.path()).unwrap();
    let archive = Archive::new(std::sync::Arc::new(store), "a").retry_for(Duration::ZERO);
    let path = archive.path(LOG, 1);
    for _ in 0..2 {
        assert!(archive.create(&path, "same").await.unwrap());
    }
    let found = archive.get(path, 1).await.unwrap().unwrap();
    std::fs::rename(dir.path().join("a/log"), dir.path().join("a/gone")).unwrap();
    assert!(archive.sync_name(&found).await.unwrap_err().is_transient());
}

/// An application may spawn these futures.
#[allow(dead_code, reason = "the compiler does the checking")]
fn the_operations_can_be_sent_to_another_thread(archive: Archive, mut standby: crate::Standby) {
    tokio::spawn(async move {
        archive.restore().plan().await?.run("dir", |_, _| ()).await?;
        archive.verify(|_, _| ()).await?;
        archive.prune(Duration::MAX, true, |_, _| ()).await?;
        archive.status().await?;
        archive.fence().await?;
        standby.catch_up().await
    });
}

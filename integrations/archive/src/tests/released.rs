//! The archive, its log and its standby as earlier releases of ringwal wrote them.
//!
//! The log was cut after record 3, so the archive has two timelines. The standby ends at record 5,
//! the archive at 6 and the log at 7. All but releases 3 and 20 also have `packed`, whose archive
//! has a pack.

use std::path::Path;
use std::sync::Arc;

use object_store::local::LocalFileSystem;
use ringwal::{Log, Seq};
use support::releases::copies;

use crate::{Archive, Reason, Target};

fn archive(root: &Path, name: &str) -> Archive {
    Archive::new(Arc::new(LocalFileSystem::new_with_prefix(root).unwrap()), name)
}

/// The numbers in the text of a log's records.
fn numbers(dir: &Path) -> Vec<u64> {
    let number = |text: &str| text.trim_start_matches("record ").parse().unwrap();
    let records = Log::builder(dir).read_only().unwrap().map(|it| it.unwrap().into_data());
    records.map(|data| number(str::from_utf8(&data).unwrap())).collect()
}

async fn restored(archive: &Archive, timeline: u64) -> Vec<u64> {
    let parent = tempfile::tempdir().unwrap();
    let (dir, plan) = (parent.path().join("log"), archive.restore().timeline(timeline).plan());
    plan.await.unwrap().run(&dir, |_, _| ()).await.unwrap();
    Log::open(&dir).unwrap().close().unwrap();
    numbers(&dir)
}

#[tokio::test]
async fn a_released_archive_is_restored_followed_and_continued() {
    for release in (3..=8).chain(19..=21) {
        restore_follow_and_continue(release).await;
    }
}

async fn restore_follow_and_continue(release: u8) {
    let root = copies(release, &["archive", "standby"]);
    let archive = archive(root.path(), "archive");
    let dir = root.path().join("standby");
    let mut standby = archive.standby(Log::builder(&dir).replica().unwrap());
    assert_eq!(restored(&archive, 2).await, [1, 2, 3, 6, 7, 8]);
    assert_eq!(standby.catch_up().await.unwrap(), Seq::new(6));

    let log = Log::open(root.path().join("archived")).unwrap();
    let archiver = archive.archiver(log.consumers()).start().await.unwrap();
    archiver.wait_archived(log.append("record 10").unwrap()).await.unwrap();
    assert_eq!(standby.catch_up().await.unwrap(), Seq::new(8));
    assert_eq!(numbers(&dir), [1, 2, 3, 6, 7, 8, 9, 10]);

    log.truncate_after(Seq::new(5)).unwrap();
    archiver.wait_archived(log.append("record 11").unwrap()).await.unwrap();
    archiver.close().await.unwrap();
    assert_eq!(standby.catch_up().await.unwrap(), Seq::new(6));
    assert_eq!(numbers(&dir), [1, 2, 3, 6, 7, 11]);

    let timelines = archive.status().await.unwrap().timelines;
    let reasons: Vec<_> = timelines.iter().map(|timeline| timeline.reason).collect();
    assert_eq!(reasons, [Reason::First, Reason::Truncation, Reason::Truncation]);
    assert_eq!(archive.verify(|_, _| ()).await.unwrap().problem_count, 0);
    assert_eq!(restored(&archive, 1).await, [1, 2, 3, 4, 5]);
    assert_eq!(restored(&archive, 2).await, [1, 2, 3, 6, 7, 8, 9, 10]);
    assert_eq!(restored(&archive, 3).await, numbers(&dir));
}

#[tokio::test]
async fn a_released_archive_is_continued_from_the_files_of_its_closed_log() {
    for release in (3..=8).chain(19..=21) {
        continue_from_files(release).await;
    }
}

async fn continue_from_files(release: u8) {
    let root = copies(release, &["archive", "standby"]);
    let archive = archive(root.path(), "archive");
    let log = Log::builder(root.path().join("archived"));
    let archiver = archive.archiver(log.consumers()).start().await.unwrap();
    assert_eq!(archiver.close().await.unwrap().timeline, 2);
    for name in ["standby", "new"] {
        let dir = root.path().join(name);
        archive.standby(Log::builder(&dir).replica().unwrap()).catch_up().await.unwrap();
        assert_eq!(numbers(&dir), [1, 2, 3, 6, 7, 8, 9]);
    }
}

#[tokio::test]
async fn a_released_pack_is_verified_restored_and_continued() {
    for release in (4..=8).chain([19, 21]) {
        verify_restore_and_continue_pack(release).await;
    }
}

async fn verify_restore_and_continue_pack(release: u8) {
    let root = copies(release, &["packed"]);
    let archive = archive(root.path(), "packed-archive");
    let dir = root.path().join("packed");
    assert!(!root.path().join(format!("packed-archive/log/{:020}", 512)).try_exists().unwrap());
    let log = Log::open(&dir).unwrap();
    let archiver = archive.archiver(log.consumers()).start().await.unwrap();
    let last = log.append("0").unwrap();
    archiver.wait_archived(last).await.unwrap();
    archiver.close().await.unwrap();

    let verified = archive.verify(|_, _| ()).await.unwrap();
    assert_eq!((verified.records, verified.problem_count), (last.get(), 0));
    assert!(restored(&archive, 1).await.ends_with(&[last.get() - 1, 0]));
    let early = root.path().join("early");
    let plan = archive.restore().to(Target::Seq(Seq::new(100))).plan().await.unwrap();
    plan.run(&early, |_, _| ()).await.unwrap();
    assert_eq!(numbers(&early), Vec::from_iter(1..=100));
    let epochs = |dir| Log::builder(dir).consumers().history().unwrap().epochs().to_vec();
    assert_eq!(epochs(&early)[..2], epochs(&dir)[..2]);
}

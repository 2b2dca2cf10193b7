//! The log's consumers in the archive, in its restores and in its standbys.

use std::time::Duration;

use object_store::ObjectStoreExt;
use ringwal::replication::{Follower, Replica, WalShipper};
use ringwal::{ConsumerInfo, ConsumerOptions, Consumers, Log, Seq, SimDisk, TailFrom};
use support::wire::Wire;

use super::cases::{sim_log, start, upload};
use super::faulty::Faulty;
use super::sample::{Sample, listen};
use crate::store::LOG;
use crate::{Restore, Target};

/// Lets the consumer `name` process and commit the records up to `seq`.
pub(super) fn consume(log: &Log, name: &str, seq: u64) {
    let mut consumer = log.consumer(name).unwrap();
    let records = std::iter::from_fn(|| consumer.next_timeout(Duration::ZERO).unwrap());
    let last = records.into_iter().find(|record| record.seq().get() == seq).unwrap();
    consumer.commit(last.position()).unwrap();
}

pub(super) async fn restored(restore: Restore) -> Log {
    let (plan, disk) = (restore.plan().await.unwrap(), SimDisk::new(2));
    let builder = || Log::builder("sim").segment_bytes(2048);
    plan.write(builder().disk(&disk).rebuild(plan.first_seq).unwrap(), |_, _| ()).await.unwrap();
    builder().disk(&disk).open().unwrap()
}

#[track_caller]
fn info(consumers: &Consumers, name: &str) -> ConsumerInfo {
    consumers.list().unwrap().into_iter().find(|info| info.name == name).unwrap()
}

/// The last record that a consumer has committed. It must be able to resume.
#[track_caller]
fn committed(log: &Log, name: &str) -> u64 {
    log.consumer(name).unwrap().committed().seq().get()
}

fn names(listed: ringwal::Result<Vec<ConsumerInfo>>) -> Vec<String> {
    listed.unwrap().into_iter().map(|info| info.name).collect()
}

/// Returns the number of entries that an idle archiver's next check adds.
async fn check(it: &mut Sample) -> u64 {
    let before = it.writer.head.number;
    it.writer.check_consumers(false);
    upload(&mut it.writer).await.unwrap();
    it.writer.head.number - before
}

/// Six records, of which `billing` has processed four, and a seventh that has taken that along.
async fn with_billing() -> Sample {
    let mut it = Sample::empty().await;
    it.add(6).await;
    consume(&it.log, "billing", 4);
    it.add(1).await;
    it
}

fn replica() -> Replica {
    Log::builder("sim").segment_bytes(2048).disk(&SimDisk::new(3)).replica().unwrap()
}

#[tokio::test]
async fn only_a_change_that_an_older_table_would_get_wrong_causes_an_entry() {
    let mut it = with_billing().await;
    let (consumers, archive) = (it.log.consumers(), it.store.direct());
    consume(&it.log, "billing", 6);
    let requests = it.store.state().requests;
    assert_eq!(check(&mut it).await, 0);
    assert_eq!(it.store.state().requests, requests);
    assert_eq!(committed(&restored(archive.restore()).await, "billing"), 4);

    for seq in [2, 7] {
        consumers.reset("billing", Seq::new(seq + 1)).unwrap();
        assert_eq!(check(&mut it).await, 1);
        assert_eq!(committed(&restored(archive.restore()).await, "billing"), seq);
    }

    drop(consumers.open_with("billing", ConsumerOptions::new().lag_bytes_max(Some(77))).unwrap());
    assert_eq!(check(&mut it).await, 1);
    let copy = restored(archive.restore()).await.consumers();
    assert_eq!(info(&copy, "billing").lag_bytes_max, Some(77));

    drop(it.log.consumer("audit").unwrap());
    assert_eq!(check(&mut it).await, 1);
    consumers.remove("billing").unwrap();
    assert_eq!(check(&mut it).await, 1);
    assert_eq!(names(restored(archive.restore()).await.consumers().list()), ["archive", "audit"]);
    assert_eq!(check(&mut it).await, 0);
}

#[tokio::test]
async fn a_consumer_past_an_earlier_point_diverges_and_one_before_it_continues() {
    let it = with_billing().await;
    let to = |seq| it.store.direct().restore().to(Target::Seq(Seq::new(seq)));
    assert_eq!(committed(&restored(to(5)).await, "billing"), 4);
    let log = restored(to(2)).await;
    // Other records now take the numbers that the consumer has processed.
    for _ in 0..5 {
        log.append("other").unwrap();
    }
    let error = log.consumer("billing").unwrap_err();
    let ringwal::Error::Diverged { seq, last_common, .. } = error else { panic!("{error}") };
    assert_eq!((seq.get(), last_common.get()), (4, 2));
}

#[tokio::test]
async fn a_consumer_that_is_ahead_of_the_archive_continues_at_its_end() {
    let mut it = with_billing().await;
    it.log.append("read").unwrap();
    it.writer.read(Duration::ZERO).unwrap();
    it.log.append("not read").unwrap();
    consume(&it.log, "billing", 9);
    it.writer.upload().await.unwrap();
    assert_eq!(committed(&restored(it.store.direct().restore()).await, "billing"), 8);
}

#[tokio::test]
async fn a_restored_log_holds_every_record_until_an_archiver_connects() {
    let (store, log) = (Faulty::new(0), sim_log());
    let limits = ConsumerOptions::new().lag_bytes_max(Some(0));
    drop(log.consumers().feed("archive", limits, None).unwrap());
    log.append("one").unwrap();
    upload(&mut start(&store, &log, "archive").await.unwrap()).await.unwrap();

    let log = restored(store.direct().restore()).await;
    for _ in 0..3 {
        let seq = log.append("later").unwrap();
        log.rotate().unwrap();
        log.checkpoint_and_truncate(seq, "").unwrap();
    }
    assert_eq!(log.first_seq(), Seq::FIRST);
    upload(&mut start(&Faulty::new(0), &log, "archive").await.unwrap()).await.unwrap();
    log.truncate_before(Seq::new(4)).unwrap();
    assert_eq!(log.first_seq(), Seq::new(4));
}

#[tokio::test]
async fn the_consumers_outlast_begin_entries_a_fence_and_a_prune_of_every_record() {
    let mut it = with_billing().await;
    consume(&it.log, "billing", 7);
    it.log.rotate().unwrap();
    it.log.restart_at(Seq::new(8), "").unwrap();
    upload(&mut it.writer).await.unwrap();
    drop(it.writer);
    for _ in 0..2 {
        drop(start(&it.store, &it.log, "archive").await.unwrap());
    }
    let archive = it.store.direct();
    archive.fence().await.unwrap();
    assert!(archive.prune_before(u64::MAX, true, |_, _| ()).await.unwrap().entries >= 7);
    let log = restored(archive.restore()).await;
    assert_eq!((log.first_seq().get(), committed(&log, "billing")), (8, 7));
}

#[tokio::test]
async fn a_damaged_table_gives_way_to_the_one_before_it() {
    let mut it = with_billing().await;
    drop(it.log.consumer("audit").unwrap());
    check(&mut it).await;
    let (archive, notices) = listen(it.store.direct());
    let number = it.writer.head.number;
    let mut bytes = archive.download(number).await.unwrap().unwrap();
    let at = bytes.len() - 40;
    bytes[at] ^= 1;
    it.store.memory.put(&archive.path(LOG, number), bytes.into()).await.unwrap();
    assert_eq!(names(restored(archive.restore()).await.consumers().list()), ["archive", "billing"]);
    assert!(notices().contains("from an earlier entry"), "{}", notices());
}

#[tokio::test]
async fn a_directory_that_is_being_deleted_removes_no_consumer_from_the_archive() {
    use ringwal::io::Storage;
    let (store, disk) = (Faulty::new(0), SimDisk::new(1));
    let log = Log::builder("sim").disk(&disk).open().unwrap();
    drop(log.consumer("billing").unwrap());
    let mut writer = start(&store, &log, "archive").await.unwrap();
    upload(&mut writer).await.unwrap();
    for name in disk.names().iter().filter(|name| name.starts_with("consumer-")) {
        disk.remove(name).unwrap();
    }
    writer.check_consumers(false);
    assert!(!writer.has_work());
}

#[tokio::test]
async fn a_standby_renews_its_leaders_consumers_and_frees_what_the_leader_has_freed() {
    let mut it = with_billing().await;
    drop(it.log.consumer("audit").unwrap());
    check(&mut it).await;
    let mut standby = it.store.direct().standby(replica());
    standby.catch_up().await.unwrap();
    let consumers = standby.replica.consumers();
    assert_eq!(names(consumers.list_of_leader()), ["archive", "audit", "billing"]);

    it.log.consumers().remove("audit").unwrap();
    it.log.rotate().unwrap();
    it.add(2).await;
    consume(&it.log, "billing", 8);
    it.free(7).await;
    standby.catch_up().await.unwrap();
    assert_eq!(consumers.state().unwrap().first_seq, 8);
    standby.into_replica().promote(u64::MAX).unwrap();
    assert_eq!(names(consumers.list()), ["archive", "billing"]);
    assert_eq!(consumers.open("billing").unwrap().committed().seq().get(), 8);
    assert!(info(&consumers, "archive").error.is_none());
}

/// A replica that a follower has written, and that now follows the archive.
fn cut_off(it: &Sample) -> crate::Standby {
    let shipper = WalShipper::new(it.log.consumers());
    let (mut session, mut follower) =
        (shipper.stepped_session(), Follower::new(replica(), "db2").unwrap());
    follower.catch_up(Wire::perfect(|request: &[u8]| session.reply(request))).unwrap();
    it.store.direct().standby(follower.into_replica())
}

/// The last record that `billing` has committed, once the standby has caught up and is promoted.
async fn promoted(mut standby: crate::Standby) -> u64 {
    standby.catch_up().await.unwrap();
    let consumers = standby.replica.consumers();
    standby.into_replica().promote(u64::MAX).unwrap();
    consumers.open("billing").unwrap().committed().seq().get()
}

#[tokio::test]
async fn a_standby_takes_every_reset_even_if_it_is_ahead_of_the_archive() {
    for (next_seq, progress) in [(1, None), (1, Some(2)), (3, None), (7, None)] {
        for is_ahead in [false, true] {
            let mut it = with_billing().await;
            if is_ahead {
                it.log.append("not archived").unwrap();
            }
            let standby = cut_off(&it);
            it.log.consumers().reset("billing", Seq::new(next_seq)).unwrap();
            if let Some(seq) = progress {
                consume(&it.log, "billing", seq);
            }
            it.writer.check_consumers(false);
            assert!(it.writer.has_work());
            it.writer.upload().await.unwrap();
            assert_eq!(promoted(standby).await, progress.unwrap_or(next_seq - 1), "{is_ahead}");
        }
    }
}

#[tokio::test]
async fn a_reset_reaches_the_archive_although_the_last_table_has_the_same_position() {
    let mut it = Sample::empty().await;
    drop(it.log.consumer("billing").unwrap());
    it.add(3).await;
    consume(&it.log, "billing", 3);
    let standby = cut_off(&it);
    it.log.consumers().reset("billing", TailFrom::First).unwrap();
    assert_eq!(check(&mut it).await, 1);
    assert_eq!(promoted(standby).await, 0);
}

#[tokio::test]
async fn a_table_from_before_a_reset_does_not_undo_it() {
    for next_seq in [1, 3] {
        let it = with_billing().await;
        it.log.consumers().reset("billing", Seq::new(next_seq)).unwrap();
        assert_eq!(promoted(cut_off(&it)).await, next_seq - 1);
    }
}

#[tokio::test]
async fn a_stop_uploads_positions_only_if_they_have_changed() {
    let mut it = with_billing().await;
    it.writer.check_consumers(true);
    assert!(!it.writer.has_work());
    consume(&it.log, "billing", 6);
    it.writer.check_consumers(true);
    upload(&mut it.writer).await.unwrap();
    assert_eq!(committed(&restored(it.store.direct().restore()).await, "billing"), 6);
}

#[tokio::test]
async fn a_restore_takes_the_newest_positions_whatever_its_timeline_and_its_last_entry() {
    let mut it = with_billing().await;
    let archive = it.store.direct();
    let last_entry = it.writer.head.number;
    it.log.truncate_after(Seq::new(2)).unwrap();
    it.log.consumers().reset("billing", Seq::new(3)).unwrap();
    it.add(3).await;
    assert_eq!(it.writer.head.timeline, 2);
    let earlier = || [archive.restore().timeline(1), archive.restore().last_entry(last_entry)];
    for restore in earlier() {
        assert_eq!(committed(&restored(restore).await, "billing"), 2);
    }

    consume(&it.log, "billing", 4);
    it.add(1).await;
    for restore in earlier() {
        let error = restored(restore).await.consumer("billing").unwrap_err();
        let ringwal::Error::Diverged { seq, last_common, .. } = error else { panic!("{error}") };
        assert_eq!((seq.get(), last_common.get()), (4, 2));
    }
}

#[tokio::test]
async fn an_older_table_takes_nothing_from_a_replica_that_a_follower_has_written() {
    let mut it = with_billing().await;
    it.log.rotate().unwrap();
    it.add(1).await;
    // The archive learns of none of this.
    consume(&it.log, "billing", 8);
    it.log.checkpoint_and_truncate(Seq::new(7), "").unwrap();
    drop(
        it.log.consumers().open_with("audit", ConsumerOptions::new().start(TailFrom::END)).unwrap(),
    );
    let shipper = WalShipper::new(it.log.consumers());
    let follow = |name| {
        let (mut session, mut follower) =
            (shipper.stepped_session(), Follower::new(replica(), name)?);
        follower.catch_up(Wire::perfect(|request: &[u8]| session.reply(request)))?;
        Ok::<_, ringwal::Error>(follower.into_replica())
    };
    follow("db3").unwrap();
    let mut standby = it.store.direct().standby(follow("db2").unwrap());
    assert_eq!(standby.catch_up().await.unwrap().get(), 8);

    let consumers = standby.replica.consumers();
    standby.into_replica().promote(u64::MAX).unwrap();
    assert_eq!(names(consumers.list()), ["archive", "audit", "billing", "db3"]);
    assert_eq!(consumers.open("billing").unwrap().committed().seq().get(), 8);
}

//! Copies after a cut, a restore or a promotion, and what a shipper confirms.

use std::assert_matches;
use std::ops::ControlFlow;
use std::path::Path;
use std::time::Duration;

use ringwal::replication::{Follower, InProcessTransport, Progress, WalShipper};
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{ConsumerError, ConsumerOptions, Error, Log, ReplicationError, Result, Seq};
use support::contents;
use support::executor::{poll_and_drop, run_all};

const NAME: &str = "standby";

fn catch_up(shipper: &WalShipper, replica: &Path) -> Result<Progress> {
    support::catch_up(&mut Follower::open(replica, NAME)?, shipper)
}

fn replicate(log: &Log, replica: &Path) -> Result<Progress> {
    catch_up(&WalShipper::new(log.consumers()), replica)
}

fn fill(log: &Log, tag: &str, records: u64) {
    for _ in 0..records {
        log.append(tag).unwrap();
    }
}

fn consume(log: &Log, options: ConsumerOptions) -> Result<()> {
    let mut consumer = log.consumers().open_with("billing", options)?;
    while let Some(record) = consumer.next_timeout(Duration::ZERO)? {
        consumer.commit(record.position())?;
    }
    Ok(())
}

#[track_caller]
fn assert_consumer_diverged(log: &Log, common: u64) {
    let error = log.consumer("billing").unwrap_err();
    let is_exact =
        matches!(error, Error::Diverged { last_common, .. } if last_common.get() == common);
    assert!(is_exact, "{error}");
}

#[test]
fn a_cut_after_a_restore_leaves_the_replica_its_records() {
    let parent = tempfile::tempdir().unwrap();
    let at = |name: &str| parent.path().join(name);
    let log = Log::open(at("leader")).unwrap();
    fill(&log, "old", 3);
    log.backup_to(at("backup")).unwrap();
    fill(&log, "old", 3);
    replicate(&log, &at("replica")).unwrap();
    let cursor = "consumer-standby.cursor";
    std::fs::copy(at("leader").join(cursor), at("backup").join(cursor)).unwrap();
    let restored = Log::open(at("backup")).unwrap();
    restored.truncate_after(Seq::new(2)).unwrap();
    let expected = ReplicationError::Diverged { seq: Seq::new(6), last_common: Some(Seq::new(2)) };
    let error = replicate(&restored, &at("replica")).unwrap_err();
    assert_matches!(&error, Error::Replication(found) if *found == expected);
    assert_eq!(Follower::open(at("replica"), NAME).unwrap().promote(u64::MAX).unwrap().get(), 6);
}

#[test]
fn two_cuts_are_remembered_after_their_records_are_freed() {
    let parent = tempfile::tempdir().unwrap();
    let (log, replica) =
        (Log::open(parent.path().join("log")).unwrap(), parent.path().join("copy"));
    fill(&log, "old", 8);
    replicate(&log, &replica).unwrap();
    consume(&log, ConsumerOptions::new().lag_bytes_max(Some(1))).unwrap();
    log.truncate_after(Seq::new(6)).unwrap();
    log.truncate_after(Seq::new(3)).unwrap();
    fill(&log, "new", 2);
    log.rotate().unwrap();
    assert_eq!(log.truncate_before(Seq::new(6)).unwrap().first_seq.get(), 4);
    assert_eq!(replicate(&log, &replica).unwrap().durable_seq.get(), 5);
    assert_consumer_diverged(&log, 3);
    assert_eq!(log.truncate_before(Seq::new(6)).unwrap().first_seq.get(), 6);
    // The log cannot deliver those records again, so it no longer advises to undo them.
    let error = consume(&log, ConsumerOptions::new()).unwrap_err();
    assert!(error.to_string().contains("missed records 4 to 5"), "{error}");
}

#[test]
fn a_consumer_learns_where_two_restored_backups_part() {
    let parent = tempfile::tempdir().unwrap();
    let at = |name: &str| parent.path().join(name);
    let log = Log::open(at("log")).unwrap();
    for (day, records) in [("monday", 2), ("tuesday", 4)] {
        fill(&log, day, records);
        log.backup_to(at(day)).unwrap();
    }
    let wrong = Log::open(at("monday")).unwrap();
    fill(&wrong, "wednesday", 2);
    consume(&wrong, ConsumerOptions::new()).unwrap();
    let cursor = "consumer-billing.cursor";
    std::fs::copy(at("monday").join(cursor), at("tuesday").join(cursor)).unwrap();
    assert_consumer_diverged(&Log::open(at("tuesday")).unwrap(), 2);
}

#[test]
fn consumers_survive_a_promotion_and_the_old_leader_is_refused() {
    let parent = tempfile::tempdir().unwrap();
    let at = |name: &str| parent.path().join(name);
    let old = Log::open(at("old")).unwrap();
    fill(&old, "read", 2);
    consume(&old, ConsumerOptions::new()).unwrap();
    fill(&old, "unread", 2);
    replicate(&old, &at("new")).unwrap();
    Follower::open(at("new"), NAME).unwrap().promote(u64::MAX).unwrap();
    let new = Log::open(at("new")).unwrap();
    assert_eq!(new.truncate_before(Seq::new(5)).unwrap().segments, 0);
    assert_eq!(new.consumer("billing").unwrap().next_seq().get(), 3);

    replicate(&new, &at("third")).unwrap();
    let shipper = WalShipper::new(old.consumers());
    let waited = |_| shipper.wait_for(NAME, Seq::FIRST, Duration::ZERO);
    let refused = catch_up(&shipper, &at("third")).map(|_| true);
    for result in [refused, waited(())] {
        let is_superseded =
            matches!(result, Err(Error::Replication(ReplicationError::Superseded { .. })));
        assert!(is_superseded, "{result:?}");
    }
    assert_eq!(contents(&new), contents(&old));
}

#[test]
fn neither_a_duplicate_nor_a_vanished_replica_is_confirmed() {
    let parent = tempfile::tempdir().unwrap();
    let (dir, replica) = (parent.path().join("leader"), parent.path().join("replica"));
    let wal = WalHandle::open(WalConfig { dir, ..WalConfig::default() }).unwrap().0;
    let shipper = WalShipper::new(wal.consumers());
    let is_confirmed = |entity_id| {
        let event = SignalEvent { entity_id, signal_type: 1, weight: 1.0, timestamp_nanos: 7 };
        shipper.wait_for(NAME, Seq::new(wal.append(event).unwrap()), Duration::ZERO).unwrap()
    };
    assert!(!is_confirmed(1));
    catch_up(&shipper, &replica).unwrap();
    assert!(is_confirmed(1) && !is_confirmed(2) && !is_confirmed(2));
    catch_up(&shipper, &replica).unwrap();
    assert!(is_confirmed(2));
    std::fs::remove_dir_all(&replica).unwrap();
    catch_up(&shipper, &replica).unwrap_err();
    assert!(!is_confirmed(2));
}

#[test]
fn thousands_of_tasks_wait_for_a_follower_of_this_shipper_or_of_another() {
    for is_own in [true, false] {
        let parent = tempfile::tempdir().unwrap();
        let log = Log::open(parent.path().join("log")).unwrap();
        let (shipper, (near, far)) = (WalShipper::new(log.consumers()), InProcessTransport::pair());
        let serving = if is_own { shipper.clone() } else { WalShipper::new(log.consumers()) };
        let mut follower = Follower::open(parent.path().join("copy"), NAME).unwrap();
        poll_and_drop(shipper.wait_for_async(NAME, Seq::FIRST), 2);
        let confirm = async || shipper.wait_for_async(NAME, log.append_async("x").await?).await;
        let outcomes = std::thread::scope(|scope| {
            scope.spawn(|| serving.serve(near));
            scope.spawn(|| follower.follow(far, |_| ControlFlow::Continue(())));
            let outcomes = run_all((0..2000).map(|_| confirm()));
            log.close().unwrap();
            outcomes
        });
        assert!(outcomes.iter().all(Result::is_ok));
        let late = run_all([shipper.wait_for_async(NAME, Seq::new(2001))]);
        assert!(matches!(late[..], [Err(Error::Closed)]), "{late:?}");
        assert_eq!(follower.promote(u64::MAX).unwrap().get(), 2000);
    }
}

#[test]
fn a_wait_for_a_name_that_no_follower_can_have_fails_at_once() {
    let parent = tempfile::tempdir().unwrap();
    let shipper = WalShipper::new(Log::open(parent.path()).unwrap().consumers());
    let waited = run_all([shipper.wait_for_async("Standby", Seq::NONE)]);
    let is_invalid =
        matches!(waited[..], [Err(Error::Consumer(ConsumerError::InvalidName { .. }))]);
    assert!(is_invalid, "{waited:?}");
}

#[test]
#[cfg(unix)]
fn a_follower_stops_and_confirms_no_more_once_its_segment_or_directory_is_gone() {
    for (is_idle, is_segment) in [(true, true), (true, false), (false, true), (false, false)] {
        let parent = tempfile::tempdir().unwrap();
        let (log, replica) =
            (Log::open(parent.path().join("log")).unwrap(), parent.path().join("copy"));
        fill(&log, "one", 1);
        let (shipper, (near, far)) = (WalShipper::new(log.consumers()), InProcessTransport::pair());
        let (mut follower, mut updates) = (Follower::open(&replica, NAME).unwrap(), 0);
        let remove = |_| {
            updates += 1;
            match is_segment {
                _ if updates > 1 => return ControlFlow::Break(()),
                true => std::fs::remove_file(support::releases::segment(&replica, 1)).unwrap(),
                false => std::fs::remove_dir_all(&replica).unwrap(),
            }
            fill(&log, "two", u64::from(!is_idle));
            ControlFlow::Continue(())
        };
        let followed = std::thread::scope(|scope| {
            scope.spawn(|| shipper.serve(near));
            follower.follow(far, remove)
        });
        assert_matches!(followed, Err(Error::Io { .. }));
        assert_eq!((updates, shipper.position(NAME).unwrap()), (1, Some(Seq::FIRST)));
    }
}

#[test]
fn a_follower_stores_the_history_as_soon_as_its_disk_takes_it() {
    let parent = tempfile::tempdir().unwrap();
    let (log, replica) =
        (Log::open(parent.path().join("log")).unwrap(), parent.path().join("copy"));
    fill(&log, "one", 1);
    replicate(&log, &replica).unwrap();
    let file = replica.join("history");
    std::fs::remove_file(&file).and_then(|()| std::fs::create_dir(&file)).unwrap();
    let (mut follower, (near, far)) =
        (Follower::open(&replica, NAME).unwrap(), InProcessTransport::pair());
    let repair = |_| match std::fs::remove_dir(&file) {
        Ok(()) => {
            fill(&log, "two", 1);
            ControlFlow::Continue(())
        }
        Err(_) => ControlFlow::Break(()),
    };
    std::thread::scope(|scope| {
        scope.spawn(|| WalShipper::new(log.consumers()).serve(near));
        follower.follow(far, repair).unwrap();
    });
    let stored = follower.replica().consumers().history().unwrap();
    assert_eq!(stored, log.consumers().history().unwrap());
}

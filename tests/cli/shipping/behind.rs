//! `promote` refuses a replica that is known to lack records.

use std::ops::ControlFlow;
use std::path::Path;
use std::time::Duration;

use ringwal::replication::{Follower, InProcessTransport, Transport, WalShipper};
use ringwal::{Error, Log, ReplicationError, Result, Seq};
use serde_json::Value;

use super::pair::Pair;
use super::{PROGRAM, once};
use crate::command::{assert_exit, ringwal, run, stderr};

/// Writes the values up to 6, and lets the replica copy only the first of them. Returns the last
/// records of the replica and the leader.
fn fall_behind(pair: &Pair) -> (Seq, Seq) {
    // Each run has a segment of its own, and so an update of its own.
    for value in 2..=6 {
        pair.open(&pair.leader).write(value);
    }
    let shipper = WalShipper::new(Log::builder(&pair.leader).consumers());
    let mut follower = Follower::open(&pair.replica, "standby").unwrap();
    let (near, far) = InProcessTransport::pair();
    let progress = std::thread::scope(|scope| {
        scope.spawn(|| shipper.serve(near));
        follower.follow(OneAtATime(far), |_| ControlFlow::Break(())).unwrap()
    });
    assert!(progress.durable_seq < progress.leader_seq, "{progress:?}");
    (progress.durable_seq, progress.leader_seq)
}

/// A transport that carries no stream, so the leader cannot send ahead.
struct OneAtATime(InProcessTransport);

impl Transport for OneAtATime {
    fn send(&mut self, message: Vec<u8>, timeout: Duration) -> Result<()> {
        self.0.send(message, timeout)
    }

    fn receive(&mut self, bytes_max: usize, timeout: Duration) -> Result<Vec<u8>> {
        self.0.receive(bytes_max, timeout)
    }
}

/// Promotes a replica with any loss, and returns its `missing_records`.
fn promote(replica: &Path) -> u64 {
    let output = run(&["promote", "--json", "--max-loss", "any"], replica);
    assert_exit(&output, 0);
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    report["missing_records"].as_u64().unwrap()
}

#[test]
fn a_half_copied_replica_is_refused_until_it_has_fetched_the_rest() {
    for pair in Pair::of_each_kind() {
        let (last, end) = fall_behind(&pair);
        let missing = end.get() - last.get();
        assert_eq!(Log::builder(&pair.replica).replica().unwrap().missing_records(), missing);
        let refusal = ReplicationError::MissingRecords { last_seq: last, missing };
        let files = support::tree(&pair.replica);
        for max_loss in [0, missing - 1] {
            let by_replica = Log::builder(&pair.replica).replica().unwrap().promote(max_loss);
            let by_follower = Follower::open(&pair.replica, "standby").unwrap().promote(max_loss);
            for refused in [by_replica, by_follower] {
                assert!(matches!(&refused, Err(Error::Replication(it)) if *it == refusal));
            }
        }
        assert_eq!(support::tree(&pair.replica), files);
        let too_few = (missing - 1).to_string();
        for args in [&["promote"][..], &["promote", "--json", "--max-loss", &too_few]] {
            let refused = run(args, &pair.replica);
            assert_exit(&refused, 1);
            let named = format!("{missing} records of its leader ({} to {end})", last.next());
            assert!(stderr(&refused).contains(&named) && refused.stdout.is_empty(), "{refused:?}");
        }
        pair.follow();
        assert_eq!(Log::builder(&pair.replica).replica().unwrap().missing_records(), 0);
        pair.assert_takes_over_with(6);
    }
}

#[test]
fn the_advised_option_gives_up_the_missing_records() {
    for pair in Pair::of_each_kind() {
        let (last, _) = fall_behind(&pair);
        assert_exit(&run(&["promote", "--max-loss", "all"], &pair.replica), 2);
        pair.obey(&stderr(&run(&["promote"], &pair.replica)), "promote");
        let log = Log::builder(&pair.replica).kind(None).open().unwrap();
        assert_eq!(log.durable_seq(), last);
    }
}

#[test]
fn fetching_from_a_copy_that_is_behind_too_keeps_the_count() {
    for pair in Pair::of_each_kind() {
        for value in 2..=6 {
            pair.open(&pair.leader).write(value);
        }
        let other = ["follow", "--name", "other", "--once", "--", PROGRAM, "ship"];
        assert_exit(&ringwal(&other, &pair.copy).arg(&pair.leader).output().unwrap(), 0);
        fall_behind(&pair);
        assert_exit(&once(&pair.replica, &pair.copy), 0);
        assert_eq!(promote(&pair.replica), 5);
    }
}

#[test]
fn a_cut_or_an_earlier_promotion_leaves_no_false_count() {
    let pair = Pair::of_each_kind().next().unwrap();
    let (last, _) = fall_behind(&pair);
    Log::open(&pair.leader).unwrap().truncate_after(last).unwrap();
    pair.follow();
    assert_eq!(promote(&pair.replica), 0);

    let pair = Pair::of_each_kind().next().unwrap();
    fall_behind(&pair);
    assert!(promote(&pair.replica) > 0);
    pair.open(&pair.replica).write(7);
    assert_exit(&run(&["demote"], &pair.replica), 0);
    pair.assert_takes_over_with(7);
}

#[test]
fn a_replica_that_has_stopped_at_a_gap_is_known_to_be_behind() {
    for pair in Pair::of_each_kind() {
        assert_exit(&run(&["consumers", "--remove", "standby"], &pair.leader), 0);
        pair.open(&pair.leader).write(2);
        pair.open(&pair.leader).write(3).free();
        pair.refusal("the leader now begins");
        assert!(promote(&pair.replica) > 0);
    }
}

#[test]
fn records_that_a_killed_leader_withholds_are_missing_until_it_is_recovered() {
    for pair in Pair::of_each_kind() {
        // A kill leaves the `state` of an open log, which proves none of its last batch durable.
        let service = pair.open(&pair.leader);
        let state = std::fs::read(pair.leader.join("state")).unwrap();
        service.write(2);
        drop(service);
        std::fs::write(pair.leader.join("state"), state).unwrap();
        pair.refusal("run `ringwal recover`");
        let refused = run(&["promote"], &pair.replica);
        assert_exit(&refused, 1);
        assert!(stderr(&refused).contains("--max-loss 1)"), "{refused:?}");
        assert_exit(&run(&["recover"], &pair.leader), 0);
        pair.follow();
        pair.assert_takes_over_with(2);
    }
}

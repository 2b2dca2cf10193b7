//! A salvage counts a covered record as lost if a consumer needs it.

use ringwal::replication::{Follower, WalShipper};
use ringwal::{Builder, ConsumerOptions, Log, LostRecords, Salvage, Seq, SimDisk};
use support::wire::Wire;

fn builder() -> Builder {
    Log::builder("sim").segment_bytes(16 << 10).spare_segments(0)
}

/// Nine records in three segments, a checkpoint at the seventh, and a consumer at record `next`.
fn log_with_consumer(next: u64) -> SimDisk {
    let disk = SimDisk::new(1);
    let log = builder().disk(&disk).open().unwrap();
    for _ in 0..3 {
        (0..3).for_each(|_| _ = log.append("order").unwrap());
        log.rotate().unwrap();
    }
    log.consumers().open_with("billing", ConsumerOptions::new().start(Seq::new(next))).unwrap();
    log.checkpoint(Seq::new(7), "").and(log.close()).unwrap();
    disk
}

fn salvage_without_records_4_to_6(disk: &SimDisk) -> Salvage {
    disk.damage("wal-00000000000000000004.seg", 0, &vec![0; 16 << 10]);
    builder().disk(disk).salvage().unwrap()
}

fn seqs(ranges: &[LostRecords]) -> Vec<u64> {
    ranges.iter().flat_map(|it| it.first_seq.get()..=it.last_seq.get()).collect()
}

#[test]
fn only_the_covered_records_that_no_consumer_needs_are_no_loss() {
    for next in 1..=8 {
        let found = salvage_without_records_4_to_6(&log_with_consumer(next));
        assert_eq!(seqs(&found.covered), Vec::from_iter(4..next.min(7)));
        assert_eq!(seqs(&found.lost), Vec::from_iter(next.max(4)..7));
        assert_eq!(found.needed_by, Vec::from_iter((next < 7).then_some("billing")));

        // The program's state is complete, so the new log must not end before the damage.
        let found = found.up_to_first_loss();
        assert_eq!((found.records(), found.next_seq), (3, Seq::new(10)));
        assert_eq!(seqs(&found.lost), Vec::from_iter(next..7));
    }
}

#[test]
fn in_a_replica_the_consumers_of_its_leader_count() {
    let (leader, standby) = (log_with_consumer(5), SimDisk::new(2));
    let mut session = WalShipper::new(builder().disk(&leader).consumers()).stepped_session();
    let mut follower = Follower::new(builder().disk(&standby).replica().unwrap(), "db2").unwrap();
    follower.catch_up(Wire::perfect(|request| session.reply(request))).unwrap();
    drop(follower);
    let found = salvage_without_records_4_to_6(&standby);
    assert_eq!((found.records_lost(), found.needed_by), (2, vec!["billing".to_owned()]));
}

//! A healthy copy keeps following after changes of roles, and a rewind leaves it whole.

use ringwal::kv::{DataWal, WriteBatch};
use ringwal::replication::{Follower, Progress, WalShipper};
use ringwal::{Batch, Builder, Consumers, Error, Log, ReplicationError, Result, Seq, SimDisk};
use support::wire::Wire;

/// The disk of a machine, and the name under which it follows.
pub(crate) struct Host {
    name: &'static str,
    pub(crate) disk: SimDisk,
}

fn builder() -> Builder {
    // Small buffers: to clear large ones would take most of the time.
    Log::builder("sim").segment_bytes(8192).batch_bytes(8192).queue_bytes(64 << 10)
}

pub(crate) fn hosts<const N: usize>() -> [Host; N] {
    let names = ["db1", "db2", "db3"];
    std::array::from_fn(|at| Host { name: names[at], disk: SimDisk::new(at as u64) })
}

impl Host {
    fn open(&self) -> Log {
        builder().disk(&self.disk).open().unwrap()
    }

    /// Opens the log, and appends each record in a batch and a segment of its own.
    fn add(&self, records: u64) -> Log {
        let log = self.open();
        for _ in 0..records {
            log.append(self.name).and_then(|_| log.rotate()).unwrap();
        }
        log
    }

    fn consumers(&self) -> Consumers {
        builder().disk(&self.disk).consumers()
    }

    pub(crate) fn follow_log(&self, leader: Consumers) -> Result<Progress> {
        let mut follower = Follower::new(builder().disk(&self.disk).replica()?, self.name)?;
        let mut session = WalShipper::new(leader).stepped_session();
        follower.catch_up(Wire::perfect(|request| session.reply(request)))
    }

    /// Catches up with a closed log or a replica, and returns the last record.
    fn follow(&self, leader: &Host) -> Result<u64> {
        self.follow_log(leader.consumers()).map(|progress| progress.durable_seq.get())
    }

    fn rewind(&self, seq: u64) -> Result<()> {
        builder().disk(&self.disk).replica()?.rewind(Seq::new(seq))
    }

    pub(crate) fn promote(&self) {
        builder().disk(&self.disk).replica().unwrap().promote(u64::MAX).unwrap();
    }

    fn demote(&self) {
        builder().disk(&self.disk).demote().unwrap();
    }

    fn take_over_from(&self, old: &Host) {
        let last_seq = self.follow(old).unwrap();
        self.promote();
        old.demote();
        assert_eq!(old.follow(self).unwrap(), last_seq);
    }

    /// The first record, and that of the checkpoint.
    fn point(&self) -> (u64, Option<u64>) {
        let state = self.consumers().state().unwrap();
        (state.first_seq, state.checkpoint.map(|it| it.seq))
    }
}

#[track_caller]
fn refusal(result: Result<u64>) -> ReplicationError {
    match result {
        Err(Error::Replication(error)) => error,
        other => panic!("{other:?}"),
    }
}

#[track_caller]
fn assert_waits(result: Result<u64>) {
    let error = refusal(result);
    let is_retried = matches!(error, ReplicationError::Connection { .. });
    assert!(is_retried && error.to_string().contains("is behind this follower"), "{error}");
}

#[test]
fn a_replica_that_begins_after_its_leader_takes_each_checkpoint_that_it_can_replay_from() {
    let [db1, db2] = hosts();
    db1.add(6).checkpoint(Seq::FIRST, "first").unwrap();
    db2.follow(&db1).unwrap();
    // The standby misses this point, so it has all records and the older checkpoint.
    db1.open().checkpoint_and_truncate(Seq::new(4), "second").unwrap();
    db2.promote();
    db1.demote();
    db1.follow(&db2).unwrap();
    assert_eq!([db1.point(), db2.point()], [(5, Some(4)), (1, Some(1))]);

    for (seq, expected) in [(3, 4), (4, 4), (8, 8)] {
        db2.add(1).checkpoint(Seq::new(seq), "later").unwrap();
        db1.follow(&db2).unwrap();
        assert_eq!(db1.point(), (5, Some(expected)));
    }
    let [own, theirs] = [&db1, &db2].map(|it| it.consumers().state().unwrap().checkpoint);
    assert_eq!(own, theirs);
}

#[test]
fn a_standby_catches_up_with_a_leader_whose_history_has_dropped_its_promotion() {
    let [db1, db2] = hosts();
    db1.add(1);
    db2.take_over_from(&db1);
    (0..260).for_each(|_| _ = db2.open().append("job").unwrap());
    assert_eq!(db1.follow(&db2).unwrap(), 261);
}

#[test]
fn the_advice_for_a_promoted_leader_that_has_lost_its_history_removes_no_record() {
    let [db1, db2] = hosts();
    db1.add(2);
    db2.take_over_from(&db1);
    ringwal::io::Storage::remove(&db2.disk, "history").unwrap();
    db2.add(1);
    let last_common = Some(Seq::new(2));
    assert_eq!(refusal(db1.follow(&db2)), ReplicationError::Superseded { last_common });
    db1.rewind(2).unwrap();
    assert_eq!(db1.follow(&db2).unwrap(), 3);
}

#[test]
fn a_follower_waits_for_a_replica_that_lacks_records_a_cut_or_a_promotion() {
    let [db1, db2, db3] = hosts();
    let assert_waits_until_caught_up = |last_seq| {
        assert_eq!(db3.follow(&db1).unwrap(), last_seq);
        assert_waits(db3.follow(&db2));
        db2.follow(&db1).unwrap();
        assert_eq!(db3.follow(&db2).unwrap(), last_seq);
    };
    db1.add(2);
    db2.follow(&db1).unwrap();
    db1.add(2);
    assert_waits_until_caught_up(4);
    db1.open().truncate_after(Seq::new(2)).unwrap();
    db1.add(1);
    assert_waits_until_caught_up(3);
    db1.demote();
    db1.promote();
    assert_waits_until_caught_up(3);
}

#[test]
fn a_follower_does_not_wait_for_a_replica_that_has_other_records() {
    let [db1, db2, db3] = hosts();
    db1.add(1);
    let restored = Host { name: "restored", disk: db1.disk.fork() };
    db1.add(3);
    db3.follow(&db1).unwrap();
    restored.add(1);
    db2.follow(&restored).unwrap();
    let (seq, last_common) = (Seq::new(4), Some(Seq::FIRST));
    assert_eq!(refusal(db3.follow(&db2)), ReplicationError::Diverged { seq, last_common });

    let [other, its_replica] = hosts();
    other.add(1);
    its_replica.follow(&other).unwrap();
    assert_eq!(refusal(db3.follow(&its_replica)), ReplicationError::OtherLog);
}

#[test]
fn a_log_without_a_kind_is_followed_and_rewound_after_it_has_freed_records() {
    let [db1, db2] = hosts();
    let log = builder().kind(None).disk(&db1.disk).open().unwrap();
    log.append("old").and_then(|_| log.rotate()).unwrap();
    (0..5).for_each(|_| _ = log.append("new").unwrap());
    log.truncate_before(Seq::new(2)).unwrap();
    db2.follow_log(log.consumers()).unwrap();
    log.truncate_after(Seq::new(4)).unwrap();
    assert_eq!(db2.follow_log(log.consumers()).unwrap().durable_seq.get(), 4);
    db2.rewind(3).unwrap();
}

#[test]
fn a_follower_repeats_a_cut_of_a_log_that_was_restored_without_a_kind() {
    let [db1, db2] = hosts();
    let mut rebuild = builder().kind(None).disk(&db1.disk).rebuild(Seq::new(10)).unwrap();
    rebuild.push(1, ["ten", "eleven", "twelve"]).unwrap();
    rebuild.finish().unwrap();
    let log = builder().kind(None).disk(&db1.disk).open().unwrap();
    db2.follow(&db1).unwrap();
    log.truncate_after(Seq::new(11)).unwrap();
    assert_eq!(db2.follow(&db1).unwrap(), 11);
}

#[test]
fn a_rewind_ends_at_a_whole_batch_or_where_the_leader_was_cut() {
    let [db1, db2] = hosts();
    let (log, mut batch) = (db1.open(), Batch::new());
    (0..3).for_each(|_| _ = batch.push("part").unwrap());
    (0..3).for_each(|_| _ = log.append(&batch).unwrap());
    db2.follow_log(log.consumers()).unwrap();
    log.truncate_after(Seq::new(8)).unwrap();
    log.append(&batch).unwrap();
    db2.follow_log(log.consumers()).unwrap();
    for (seq, batch_end) in [(10, 8), (9, 8), (7, 6), (5, 3), (4, 3), (2, 0), (1, 0)] {
        let error = db2.rewind(seq).unwrap_err();
        let advice = format!("inside a batch; rewind it to record {batch_end}");
        assert!(error.to_string().ends_with(&advice), "{error}");
        assert!(db2.consumers().position(Seq::new(11)).unwrap().is_some());
    }
    for seq in [11, 8, 6, 3, 0] {
        db2.rewind(seq).unwrap();
        assert!(db2.consumers().position(Seq::new(seq + 1)).unwrap().is_none());
    }
    assert_eq!(db2.follow_log(log.consumers()).unwrap().durable_seq.get(), 11);
}

#[test]
fn a_rewind_does_not_leave_half_of_a_transfer() {
    let [db1, db2] = hosts();
    let store = DataWal::builder("sim").disk(&db1.disk).open().unwrap();
    for (alice, bob) in [("100", "0"), ("0", "100")] {
        let mut batch = WriteBatch::new();
        batch.put("alice", alice).unwrap().put("bob", bob).unwrap();
        store.write(&batch).and_then(|_| store.fsync()).unwrap();
    }
    db2.follow_log(store.consumers()).unwrap();
    let Err(Error::OutOfRange { max, .. }) = db2.rewind(3) else { panic!("a batch is split") };
    db2.rewind(max.get()).unwrap();
    db2.promote();
    let store = DataWal::builder("sim").disk(&db2.disk).open().unwrap();
    let accounts = ["alice", "bob"].map(|key| store.get(key).unwrap().unwrap());
    assert_eq!(accounts, [&b"100"[..], b"0"]);
}

/// A copy of the log on `source`, as an archive restores it: with a new id.
fn restored(source: &Host) -> Host {
    let (log, disk) = (source.consumers(), SimDisk::new(9));
    let first_seq = Seq::new(source.point().0);
    let mut rebuild = builder().disk(&disk).rebuild(first_seq).unwrap();
    let mut tail = builder().disk(&source.disk).tail(first_seq).unwrap();
    while let Some(record) = tail.next_timeout(std::time::Duration::ZERO).unwrap() {
        rebuild.push(record.time_nanos(), [record.data()]).unwrap();
    }
    rebuild.restores(log.identity().unwrap(), log.history().unwrap());
    rebuild.finish().unwrap();
    Host { disk, ..*source }
}

fn backed_up(source: &Host) -> Host {
    let disk = SimDisk::new(9);
    builder().disk(&source.disk).backup_to_disk(&disk).unwrap();
    Host { disk, ..*source }
}

#[test]
fn logs_of_one_origin_follow_each_other_at_every_switchover() {
    for copy in [restored, backed_up] {
        let [mut leader, mut standby, observer] = hosts();
        leader.add(2);
        for last_seq in [4, 6, 8, 10] {
            standby.follow(&leader).and_then(|_| observer.follow(&leader)).unwrap();
            // The followers' last record is freed, so only the histories can relate the logs.
            leader.open().truncate_before(Seq::new(last_seq - 1)).unwrap();
            leader = copy(&leader);
            standby.follow(&leader).and_then(|_| observer.follow(&leader)).unwrap();
            leader.add(2);
            standby.take_over_from(&leader);
            assert_eq!(observer.follow(&standby).unwrap(), last_seq);
            (leader, standby) = (standby, leader);
        }
        // A standby that is seeded with a copy of the leader.
        let seeded = Host { name: "seeded", ..copy(&leader) };
        seeded.demote();
        leader.add(1);
        seeded.take_over_from(&leader);
        assert_eq!(standby.follow(&seeded).unwrap(), 11);
    }
}

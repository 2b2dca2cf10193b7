//! More cuts than `state` holds: the records that the oldest one removed never return.

use std::assert_matches;
use std::time::Duration;

use ringwal::Durability::{Synced, Written};
use ringwal::format::{CUTS_MAX, SLOT_DISTANCE};
use ringwal::io::Storage;
use ringwal::replication::{Follower, WalShipper};
use ringwal::{Batch, Builder, Durability, Error, Log, Result, Seq, SimDisk, SimFault, TailFrom};
use support::contents;
use support::wire::Wire;

const FILE: &str = "state.cuts";
/// The segment after the oldest cut. The removed records could take the place of its only one.
const LOST: &str = "wal-00000000000000000002.seg";

fn builder() -> Builder {
    Log::builder("sim").segment_bytes(16 << 10).spare_segments(0)
}

/// Appends one record that stays, and three that a cut removes once `before_cut` has run.
fn append_and_cut(log: &Log, before_cut: impl FnOnce()) -> Result<()> {
    let kept = log.appended_seq().next();
    let mut batch = Batch::new();
    for record in ["kept", "removed", "removed", "removed"] {
        batch.push(record).unwrap();
    }
    log.append(&batch)?;
    log.flush()?;
    before_cut();
    log.truncate_after(kept)
}

fn with_cuts(cuts: usize, level: Durability) -> SimDisk {
    let disk = SimDisk::new(1);
    let log = builder().durability(level).disk(&disk).open().unwrap();
    (0..cuts).for_each(|_| append_and_cut(&log, || ()).unwrap());
    log.close().unwrap();
    disk
}

/// Loses a segment in a copy of `disk`. Each way to read the log must miss exactly its record.
fn assert_knows_the_oldest_cut(disk: &SimDisk) {
    let records = builder().disk(disk).verify().unwrap().records;
    let disk = disk.fork();
    disk.remove(LOST).unwrap();
    let damage = builder().disk(&disk).verify().unwrap().corruption.unwrap();
    assert_eq!((damage.first_seq.get(), damage.last_seq.get()), (2, 2));
    let backup = builder().disk(&disk).backup_to_disk(&SimDisk::new(2));
    assert_matches!(backup, Err(Error::Corrupt(_)));

    let mut tail = builder().disk(&disk).tail(TailFrom::First).unwrap();
    assert_eq!(tail.next_timeout(Duration::ZERO).unwrap().unwrap().data(), b"kept");
    let second = tail.next_timeout(Duration::ZERO);
    assert!(!matches!(second, Ok(Some(_))), "{second:?}");

    let salvage = builder().disk(&disk).salvage().unwrap();
    assert_eq!((salvage.records(), salvage.records_lost()), (records - 1, 1));
    for is_fast in [false, true] {
        let opened = builder().fast_open(is_fast).disk(&disk.fork()).open();
        assert_matches!(opened, Err(Error::Corrupt(_)));
    }
}

// Checks promise 4.
#[test]
fn a_log_and_its_backup_know_every_cut() {
    for level in [Synced, Written] {
        let disk = with_cuts(CUTS_MAX + 2, level);
        assert_knows_the_oldest_cut(&disk);
        let backup = SimDisk::new(2);
        builder().disk(&disk).backup_to_disk(&backup).unwrap();
        assert_knows_the_oldest_cut(&backup.crash());
        builder().fast_open(true).disk(&disk).open().unwrap().close().unwrap();
        assert_knows_the_oldest_cut(&disk);
    }
}

#[test]
fn a_replica_knows_every_cut_that_it_has_repeated() {
    let (leader, standby) = (SimDisk::new(1), SimDisk::new(2));
    let log = builder().disk(&leader).open().unwrap();
    let mut follower = Follower::new(builder().disk(&standby).replica().unwrap(), "db2").unwrap();
    let mut follow = || {
        let mut session = WalShipper::new(log.consumers()).stepped_session();
        follower.catch_up(Wire::perfect(|request| session.reply(request))).unwrap();
    };
    for _ in 0..CUTS_MAX + 2 {
        append_and_cut(&log, &mut follow).unwrap();
    }
    follow();
    drop(follower);
    assert!(standby.names().iter().any(|name| name == FILE));
    builder().disk(&standby).replica().unwrap().promote(u64::MAX).unwrap();
    assert_knows_the_oldest_cut(&standby);
}

#[test]
fn no_fault_during_a_cut_makes_the_log_forget_an_older_one() {
    for cuts in [CUTS_MAX, CUTS_MAX + 1] {
        let before = with_cuts(cuts, Synced);
        for fault in [SimFault::PowerCut, SimFault::Errno(libc::ENOSPC)] {
            for call in support::rounds() {
                let disk = before.fork();
                let log = builder().disk(&disk).open().unwrap();
                let _outcome = append_and_cut(&log, || disk.fail_at(call, fault));
                let is_done = disk.struck().is_empty();
                let disk = disk.crash();
                disk.heal();
                disk.remove(LOST).unwrap();
                let damage = builder().disk(&disk).verify().unwrap().corruption;
                assert_eq!(damage.map(|it| it.first_seq.get()), Some(2), "call {call}");
                if is_done {
                    break;
                }
            }
        }
    }
}

#[test]
fn an_open_restores_the_older_cuts_if_their_file_is_lost_or_damaged() {
    let intact = with_cuts(CUTS_MAX + 2, Synced);
    let faults: [fn(&SimDisk); 2] =
        [|disk| disk.remove(FILE).unwrap(), |disk| disk.damage(FILE, 24, &[9])];
    for fault in faults {
        let disk = intact.fork();
        fault(&disk);
        assert_eq!(builder().disk(&disk).verify().unwrap().corruption, None);
        builder().disk(&disk).open().unwrap().close().unwrap();
        assert_eq!(disk.content(FILE), intact.content(FILE));
        assert_knows_the_oldest_cut(&disk);
    }
    for slot in [0, SLOT_DISTANCE as u64] {
        let disk = intact.fork();
        disk.damage("state", slot + 40, b"rot");
        assert_knows_the_oldest_cut(&disk);
    }
}

#[test]
fn a_lower_cut_undoes_the_older_ones_above_it() {
    for kept in [1, 5] {
        let disk = with_cuts(CUTS_MAX + 10, Synced);
        let log = builder().disk(&disk).open().unwrap();
        log.truncate_after(Seq::new(kept)).unwrap();
        (0..20).for_each(|_| _ = log.append("later").unwrap());
        (0..CUTS_MAX).for_each(|_| append_and_cut(&log, || ()).unwrap());
        let expected = contents(&log);
        log.close().unwrap();
        let log = builder().disk(&disk).open().unwrap();
        assert_eq!(contents(&log), expected);

        log.truncate_before(log.durable_seq()).and(log.close()).unwrap();
        builder().disk(&disk).open().unwrap().close().unwrap();
        assert_eq!(disk.content(FILE), None);
    }
}

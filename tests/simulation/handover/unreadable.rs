//! Cursors that are damaged or fail to read, when a log is copied, replaced or promoted.

use super::*;

const EIO: i32 = 5;

/// A log with eight records whose consumer is at record 7, and a backup that has it at record 3.
fn log_and_backup() -> (SimDisk, SimDisk) {
    let disk = SimDisk::new(1);
    append(&disk, 8);
    consume(&disk, NAME, 1, 2);
    let backup = backup_of(&disk);
    consume(&disk, NAME, 1, 4);
    (disk, backup)
}

const HARMS: [fn(&SimDisk); 2] = [
    |it| [16, 4096 + 16].into_iter().for_each(|at| it.damage(FILE, at, b"garbage")),
    |it| it.remove(FILE).unwrap(),
];

#[test]
fn a_damaged_cursor_stays_damaged_in_a_restore_until_it_is_reset() {
    for harm in HARMS {
        let (disk, backup) = log_and_backup();
        harm(&disk);
        let disk = restored(&disk, &backup);
        assert!(is_damaged(&disk));
        assert!(is_damaged(&restored(&disk, &backup)));
        consumers(&disk).reset(NAME, Seq::new(7)).unwrap();
        assert_eq!(next_of(&disk, NAME).unwrap(), 7);
    }
}

/// Fails each call of `change` on a copy of `disk`. Where that is a call on a cursor and `change`
/// succeeds, the log that it returns must have the consumer at `next`.
fn at_each_failed_call(disk: &SimDisk, next: u64, change: impl Fn(&SimDisk) -> Result<SimDisk>) {
    let mut survived = 0;
    let is_done = (0..2000).any(|calls| {
        let disk = disk.fork();
        disk.fail_at(calls, SimFault::Errno(EIO));
        let changed = change(&disk);
        let struck = disk.struck();
        disk.heal();
        if let Ok(changed) = changed
            && struck.iter().any(|call| call.contains("consumer-"))
        {
            assert_eq!(next_of(&changed, NAME).unwrap(), next, "{struck:?}");
            survived += 1;
        }
        struck.is_empty()
    });
    assert!(is_done && survived > 0);
}

#[test]
fn one_failed_read_of_a_cursor_changes_no_backup_restore_or_promotion() {
    let (disk, backup) = log_and_backup();
    at_each_failed_call(&disk, 7, |old| {
        let new = backup.fork();
        builder().disk(old).replace_by_disk(&new).map(|()| new)
    });
    at_each_failed_call(&disk, 7, |source| {
        let new = SimDisk::new(2);
        builder().disk(source).backup_to_disk(&new).map(|_| new)
    });
    let (_, standby) = pair(SimDisk::new);
    consume(&standby, NAME, 1, 2);
    at_each_failed_call(&standby, 3, |standby| {
        builder().disk(standby).replica()?.promote(u64::MAX).map(|_| standby.clone())
    });
}

#[test]
fn the_position_that_replaces_a_damaged_one_survives_every_copy() {
    let repairs: [fn(&Consumers, Seq); 2] = [
        |it, next| assert_eq!(it.reset(NAME, next).unwrap(), next),
        |it, next| {
            let bookmark = it.bookmark_before(next).unwrap();
            it.open_after(NAME, bookmark, ConsumerOptions::new()).unwrap();
        },
    ];
    for (harm, repair) in HARMS.into_iter().flat_map(|harm| repairs.map(|it| (harm, it))) {
        for next in [1, 2, 6, 9] {
            let (disk, earlier) = log_and_backup();
            harm(&disk);
            repair(&consumers(&disk), Seq::new(next));
            let salvaged = SimDisk::new(4);
            builder().disk(&disk).salvage().unwrap().write_to_disk(&salvaged).unwrap();
            let standby = SimDisk::new(5);
            follow(&standby, "db2", &disk).unwrap();
            replica(&standby).promote(u64::MAX).unwrap();
            let twice = backup_of(&backup_of(&disk));
            for copy in [restored(&disk, &earlier), twice, salvaged, standby] {
                assert_eq!(next_of(&copy, NAME).unwrap(), next);
            }
        }
    }
}

#[test]
fn a_follower_whose_damaged_cursor_was_reset_confirms_nothing_until_it_connects() {
    let (leader, standby) = pair(SimDisk::new);
    leader.remove("s00003-consumer-db2.cursor").unwrap();
    consumers(&leader).reset("db2", TailFrom::END).unwrap();
    let shipper = WalShipper::new(consumers(&leader));
    assert!(!shipper.wait_for("db2", Seq::new(8), Duration::ZERO).unwrap());
    follow(&standby, "db2", &leader).unwrap();
    assert!(shipper.wait_for("db2", Seq::new(8), Duration::ZERO).unwrap());
}

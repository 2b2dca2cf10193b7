//! One bad byte in `state` undoes neither a vote nor a checkpoint.

use ringwal::format::{SLOT_DISTANCE, newest};
use ringwal::replication::{Follower, WalShipper};
use ringwal::{Builder, Log, Result, Seq, SimDisk, SimFault};
use support::wire::Wire;

type Store = fn(&Log, u64) -> Result<()>;

const STORES: [Store; 3] = [
    |log, term| log.save_vote([term as u8]),
    |log, term| log.checkpoint(Seq::new(term), [term as u8]),
    |log, term| log.checkpoint_and_truncate(Seq::new(term), [term as u8]).map(drop),
];

fn builder() -> Builder {
    Log::builder("sim").segment_bytes(16 << 10).spare_segments(0)
}

/// A log with three segments of one record, which has stored the first term.
fn in_first_term(disk: &SimDisk, store: Store) -> Log {
    let log = builder().disk(disk).open().unwrap();
    for _ in 0..3 {
        log.append("entry").and(log.rotate()).unwrap();
    }
    store(&log, 1).unwrap();
    log
}

/// The term in `state` after damage to each of its slots.
fn terms_after_damage(disk: &SimDisk) -> [u8; 2] {
    [0, SLOT_DISTANCE].map(|slot| {
        let mut bytes = disk.content("state").unwrap();
        bytes[slot + 40] ^= 1;
        let (state, _) = newest(&bytes).unwrap();
        state.checkpoint.map_or(state.vote, |it| it.payload)[0]
    })
}

#[test]
fn a_term_is_in_both_slots_once_its_call_or_the_next_open_has_returned() {
    for store in STORES {
        for call in support::rounds() {
            let disk = SimDisk::new(call);
            let log = in_first_term(&disk, store);
            disk.fail_at(call, SimFault::PowerCut);
            let has_returned = store(&log, 2).is_ok();
            let disk = disk.crash();
            disk.heal();
            if has_returned {
                assert_eq!(terms_after_damage(&disk), [2, 2]);
                break;
            }
            let log = builder().disk(&disk).open().unwrap();
            let term = log.last_checkpoint().map_or(log.vote(), |it| it.payload.to_vec())[0];
            assert_eq!(terms_after_damage(&disk.crash()), [term, term], "call {call}");
        }
    }
}

#[test]
fn a_full_disk_refuses_a_term_only_if_it_has_not_taken_effect() {
    for store in &STORES[..2] {
        for call in support::rounds() {
            let disk = SimDisk::new(call);
            let log = in_first_term(&disk, *store);
            disk.fail_from(call, SimFault::Errno(libc::ENOSPC));
            let outcome = store(&log, 2);
            let (state, _) = newest(&disk.content("state").unwrap()).unwrap();
            let term = state.checkpoint.map_or(state.vote, |it| it.payload)[0];
            match outcome {
                Ok(()) => assert_eq!(term, 2),
                Err(ringwal::Error::NoSpace { .. }) => assert_eq!(term, 1),
                Err(_) => assert!(log.append("entry").is_err(), "any other error poisons the log"),
            }
            if disk.struck().is_empty() {
                break;
            }
        }
    }
}

#[test]
fn a_replica_stores_its_leaders_checkpoint_in_both_slots() {
    let (leader, standby) = (SimDisk::new(1), SimDisk::new(2));
    let log = in_first_term(&leader, STORES[1]);
    let mut follower = Follower::new(builder().disk(&standby).replica().unwrap(), "db2").unwrap();
    for term in [2, 3] {
        STORES[1](&log, term).unwrap();
        let mut session = WalShipper::new(log.consumers()).stepped_session();
        follower.catch_up(Wire::perfect(|request| session.reply(request))).unwrap();
        assert_eq!(terms_after_damage(&standby), [term as u8; 2]);
    }
}

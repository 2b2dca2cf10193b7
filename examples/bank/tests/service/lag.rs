//! Snapshots that are larger than the standby's lag limit.

use std::time::Duration;

use ringwal::Log;
use support::poll_until;

use crate::ledger::Ledger;
use crate::pair::Pair;
use crate::records::Records;

/// A snapshot then has about 140 kB, in 35 chunks.
const ACCOUNTS: usize = 2000;

#[test]
fn a_standby_behind_a_slow_link_confirms_commands_throughout_large_snapshots() {
    let options = "--segment-bytes 16384 --snapshot-after-bytes 1";
    // At most 2 MB/s.
    let mut pair = Pair::start(options, Duration::from_millis(2));
    let ledger = Ledger::open(pair.leader(), ACCOUNTS, 1);
    // The limit is less than the commands in flight, which a small snapshot does not make up for.
    pair.take_leader().kill();
    pair.start_leader("--lag-bytes-max 16384");
    let load = ledger.load(pair.leader());
    let consumers = Log::builder(&pair.leader_dir).consumers();
    let first_seq = || consumers.state().unwrap().first_seq;
    let mut has_exceeded = false;
    for _ in 0..3 {
        let before = first_seq();
        poll_until(|| {
            load.wait(&ledger.confirmed, 1, || pair.assert_running());
            has_exceeded |= consumers.list().unwrap()[0].limit_used > 1.0;
            has_exceeded && first_seq() > before
        });
    }

    pair.take_leader().kill();
    load.join();
    pair.promote();
    assert!(Records::of(&pair.leader_dir).snapshot.bytes > 4 * 16384);
    pair.start_leader("--alone");
    ledger.audit(pair.leader(), ledger.shown());
}

/// A leader that waits for its standby cannot get far ahead of it, so this one does not wait.
#[test]
fn the_truncation_after_a_large_snapshot_keeps_the_records_of_a_standby_within_its_limit() {
    let options = "--lag-bytes-max 65536 --segment-bytes 8192 --alone";
    let mut pair = Pair::start(options, Duration::ZERO);
    let ledger = Ledger::open(pair.leader(), ACCOUNTS, 1);
    let consumers = Log::builder(&pair.leader_dir).consumers();
    let standby = || consumers.list().unwrap().remove(0);
    poll_until(|| standby().lag_records == 0);

    let stall = pair.link.stall();
    let mut bank = pair.leader().connect();
    for number in 1..=1000 {
        assert_eq!(bank.ask(&format!("deposit 99 {number} ann 0")), "ok 0");
        if standby().limit_used > 0.5 {
            break;
        }
    }
    assert!((0.5..1.0).contains(&standby().limit_used));
    // A signal makes the leader take a snapshot and truncate its log, and its exit shows when.
    pair.link.lead_to(None);
    pair.leader.take().unwrap().process.terminate().unwrap();
    assert!(Records::of(&pair.leader_dir).snapshot.bytes > 2 * 65536);
    assert!(consumers.state().unwrap().first_seq > 1, "nothing was freed");
    drop(stall);

    pair.start_leader("");
    poll_until(|| {
        pair.assert_running();
        standby().lag_records == 0
    });
    pair.take_leader().kill();
    pair.promote();
    pair.start_leader("");
    ledger.audit(pair.leader(), ledger.shown());
}

//! A snapshot that is larger than the standby's lag limit.

use std::time::Duration;

use ringwal::Log;

use crate::ledger::Ledger;
use crate::pair::Pair;
use crate::records::Records;

const LAG_BYTES_MAX: u64 = 16 << 10;
/// A chunk has 16 KiB, and the leader writes up to 17 of them ahead of the standby.
const OPTIONS: &str = "--lag-bytes-max 16384 --segment-bytes 65536 --snapshot-after-bytes 1";
const ACCOUNTS: usize = 4000;

#[test]
fn a_standby_behind_a_slow_link_survives_snapshots_that_exceed_its_lag_limit() {
    // At most 2 MB/s.
    let mut pair = Pair::start(OPTIONS, Duration::from_millis(2));
    let ledger = Ledger::open(pair.leader(), ACCOUNTS, 1);
    let load = ledger.load(pair.leader());
    let consumers = Log::builder(&pair.leader_dir).consumers();
    let mut first_seq = consumers.state().unwrap().first_seq;
    let mut truncations = 0;
    let mut limit_used: f64 = 0.0;
    for _ in 0..1000 {
        load.wait(&ledger.confirmed, 50, || {
            pair.assert_running();
            limit_used = limit_used.max(consumers.list().unwrap()[0].limit_used);
        });
        let before = std::mem::replace(&mut first_seq, consumers.state().unwrap().first_seq);
        truncations += u64::from(first_seq > before);
        if truncations == 5 {
            break;
        }
    }
    assert_eq!(truncations, 5);
    assert!(limit_used > 1.0, "the standby never exceeded its limit");

    pair.take_leader().kill();
    load.join();
    pair.promote();
    let snapshot_bytes = Records::of(&pair.leader_dir).snapshot.bytes;
    println!("snapshots of {snapshot_bytes} bytes, and up to {limit_used:.0} times the lag limit");
    assert!(snapshot_bytes > 10 * LAG_BYTES_MAX);
    pair.start_leader("--alone");
    ledger.audit(pair.leader(), ledger.shown());
}

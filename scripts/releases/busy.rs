//! `busy DIR` writes a busy log and its replica into `DIR`, and exits without closing them.
//!
//! `scripts/releases/run.sh` compiles this file against 0.1.5, the last release whose segments
//! grew. `tests/simulation/large_segments.rs` uses the result.

#![allow(clippy::unwrap_used)]

use std::path::PathBuf;
use std::time::Duration;

use ringwal::replication::{Follower, InProcessTransport, WalShipper};
use ringwal::{Log, Seq};

fn main() {
    let dir = PathBuf::from(std::env::args_os().nth(1).unwrap());
    let builder = |name: &str| Log::builder(dir.join(name)).always_busy(4096);
    let log = builder("log").open().unwrap();
    let shipper = WalShipper::new(log.consumers());
    let mut follower = Follower::new(builder("replica").replica().unwrap(), "replica").unwrap();
    let mut follow = || {
        let (near, far) = InProcessTransport::pair();
        std::thread::scope(|scope| {
            scope.spawn(|| shipper.serve(near));
            follower.catch_up(far).unwrap();
        });
    };
    for seq in 1..=30 {
        log.append([seq; 3900]).unwrap();
        follow();
    }
    // The next spare is prepared in the background.
    std::thread::sleep(Duration::from_millis(200));
    log.truncate_before(Seq::new(20)).unwrap();
    follow();
    std::process::exit(0);
}

//! The cost of an old leader's return.

use std::time::Duration;

use ringwal::Log;
use ringwal::replication::{Follower, InProcessTransport, Transport, WalShipper};

use crate::records::{check, fill};
use crate::rounds::{Bound, Figure, Outcome, Setup};
use crate::shipping::follow;

const NAME: &str = "standby";

/// Counts the bytes that it receives.
struct Counting(InProcessTransport, usize);

impl Transport for Counting {
    fn send(&mut self, message: Vec<u8>, timeout: Duration) -> ringwal::Result<()> {
        self.0.send(message, timeout)
    }

    fn receive(&mut self, bytes_max: usize, timeout: Duration) -> ringwal::Result<Vec<u8>> {
        self.0.receive(bytes_max, timeout).inspect(|message| self.1 += message.len())
    }
}

/// The bytes that a demoted log fetches if it lacks 1 MiB.
pub(crate) fn rejoin(setup: &Setup) -> Outcome<Vec<Figure>> {
    let (old, new, last) = (setup.new_dir()?, setup.new_dir()?, (setup.log_bytes >> 10) + 1024);
    fill(&Log::open(old.path())?, last - 1024)?;
    follow(old.path(), new.path(), NAME)?;
    Follower::open(new.path(), NAME)?.promote(0)?;
    fill(&Log::open(new.path())?, last)?;
    let shipper = WalShipper::new(Log::builder(new.path()).consumers());
    let (near, far) = InProcessTransport::pair();
    let mut follower = Follower::new(Log::builder(old.path()).demote()?, "old-leader")?;
    let bytes = std::thread::scope(|scope| {
        scope.spawn(|| shipper.serve(near));
        let mut far = Counting(far, 0);
        follower.catch_up(&mut far).map(|_| far.1)
    })?;
    check(old.path(), last)?;
    let mib = bytes as f64 / f64::from(1 << 20);
    Ok(vec![Figure::new(
        "MiB that a demoted log fetches if it lacks 1 MiB",
        mib,
        Bound::AtMost(4.0),
    )])
}

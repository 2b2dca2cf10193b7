//! The cost of the periodic sync, and of an old leader's return.

use std::time::{Duration, Instant};

use ringwal::Log;
use ringwal::kv::DataWal;
use ringwal::replication::{Follower, InProcessTransport, Transport, WalShipper};

use crate::records::{check, fill, numbered};
use crate::rounds::{Bound, Figure, Outcome, Setup, interleave};
use crate::shipping::follow;

const NAME: &str = "standby";
/// The length of one variant in one round.
const TIME: Duration = Duration::from_millis(500);

/// Puts per second from one thread, at the store's default durability, which is `Written`.
fn put_rate(setup: &Setup, has_periodic_sync: bool) -> Outcome<f64> {
    let dir = setup.new_dir()?;
    let builder = DataWal::builder(dir.path());
    let store = if has_periodic_sync { builder } else { builder.sync_after(None) }.open()?;
    let (start, mut puts) = (Instant::now(), 0);
    while start.elapsed() < TIME {
        store.put(numbered::<16>(puts), numbered::<100>(puts))?;
        puts += 1;
    }
    let rate = puts as f64 / start.elapsed().as_secs_f64();
    store.close()?;
    let store = DataWal::open_read_only(dir.path())?;
    for put in 0..puts {
        assert_eq!(store.get(numbered::<16>(put))?.as_deref(), Some(&numbered::<100>(put)[..]));
    }
    Ok(rate)
}

pub(crate) fn puts(setup: &Setup) -> Outcome<Vec<Figure>> {
    let [without, with] = interleave([&|_| put_rate(setup, false), &|_| put_rate(setup, true)])?;
    let (name, ratio) = ("written puts with the periodic sync, of none", with.over(&without));
    println!("{name}: {ratio}, at {:.0}/s", with.median());
    Ok(vec![Figure::new(name, ratio.median(), Bound::Speed(0.95))])
}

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
    Follower::open(new.path(), NAME)?.promote()?;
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

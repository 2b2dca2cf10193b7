//! The cost of confirmed writes, of the periodic sync, and of an old leader's return.

use std::io::pipe;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ringwal::kv::DataWal;
use ringwal::replication::{Follower, InProcessTransport, StreamTransport, Transport, WalShipper};
use ringwal::{Log, Seq, TailFrom};

use crate::records::{check, fill, numbered};
use crate::rounds::{Figure, Goal, Outcome, Samples, Setup, interleave};
use crate::shipping::{LONG, follow};

const NAME: &str = "standby";
/// The length of one variant in one round.
const TIME: Duration = Duration::from_millis(500);
const TASKS: u64 = 1000;

/// A result, and each acknowledged record's sequence number with the number that it was made from.
type Measured = (f64, Vec<(Seq, u64)>);

/// Checks that a log has exactly the acknowledged records.
fn check_acknowledged(dir: &Path, mut acknowledged: Vec<(Seq, u64)>) -> Outcome<()> {
    acknowledged.sort_unstable();
    let mut tail = Log::builder(dir).tail(TailFrom::First)?;
    for (seq, number) in acknowledged {
        let record = tail.next_timeout(Duration::ZERO)?.ok_or("a record is missing")?;
        assert!(record.seq() == seq && record.data() == numbered::<100>(number));
    }
    assert!(tail.next_timeout(Duration::ZERO)?.is_none());
    Ok(())
}

type Load = fn(&Log, Option<&WalShipper>) -> Outcome<Measured>;

/// Runs `load` without a follower and with one, and returns the ratio. The follower is connected
/// through pipes, as one in another process is.
fn compare(setup: &Setup, name: &str, load: Load) -> Outcome<f64> {
    let [alone, confirmed] =
        interleave([&|_| measure(setup, load, false), &|_| measure(setup, load, true)])?;
    let ratio = confirmed.over(&alone);
    println!("{name}: {ratio}; {:.0} and {:.0}", confirmed.median(), alone.median());
    Ok(ratio.median())
}

fn measure(setup: &Setup, load: Load, has_follower: bool) -> Outcome<f64> {
    let (leader, replica) = (setup.new_dir()?, setup.new_dir()?);
    let log = Log::open(leader.path())?;
    let (result, acknowledged) =
        if has_follower { followed(&log, replica.path(), load)? } else { load(&log, None)? };
    log.close()?;
    let holder = if has_follower { replica.path() } else { leader.path() };
    check_acknowledged(holder, acknowledged).map(|()| result)
}

fn followed(log: &Log, replica: &Path, load: Load) -> Outcome<Measured> {
    let (requests, replies) = (pipe()?, pipe()?);
    let near = StreamTransport::from_halves(requests.0, replies.1)?;
    let far = StreamTransport::from_halves(replies.0, requests.1)?;
    let (shipper, mut follower) =
        (WalShipper::new(log.consumers()), Follower::open(replica, NAME)?);
    let is_over = AtomicBool::new(false);
    let until_over = |_| match is_over.load(Ordering::Relaxed) {
        true => ControlFlow::Break(()),
        false => ControlFlow::Continue(()),
    };
    std::thread::scope(|scope| {
        scope.spawn(|| shipper.serve(near));
        scope.spawn(|| follower.follow(far, until_over));
        assert!(shipper.wait_for(NAME, Seq::NONE, LONG)?);
        let measured = load(log, Some(&shipper));
        is_over.store(true, Ordering::Relaxed);
        measured
    })
}

/// Appends per second. Each task waits for its record, and for the follower if there is one.
fn task_rate(log: &Log, shipper: Option<&WalShipper>) -> Outcome<Measured> {
    let (runtime, start) = (tokio::runtime::Builder::new_multi_thread().build()?, Instant::now());
    let task = |first: u64| {
        let (log, shipper) = (log.clone(), shipper.cloned());
        runtime.spawn(async move {
            let mut acknowledged = Vec::new();
            while start.elapsed() < TIME {
                let number = first + TASKS * acknowledged.len() as u64;
                let seq = log.append_async(&numbered::<100>(number)).await?;
                if let Some(shipper) = &shipper {
                    shipper.wait_for_async(NAME, seq).await?;
                }
                acknowledged.push((seq, number));
            }
            Ok::<_, ringwal::Error>(acknowledged)
        })
    };
    let tasks: Vec<_> = (0..TASKS).map(task).collect();
    let ended: Vec<_> = tasks.into_iter().map(|task| runtime.block_on(task)).collect();
    let (seconds, mut acknowledged) = (start.elapsed().as_secs_f64(), Vec::new());
    for task in ended {
        acknowledged.extend(task??);
    }
    Ok((acknowledged.len() as f64 / seconds, acknowledged))
}

pub(crate) fn tasks(setup: &Setup) -> Outcome<Vec<Figure>> {
    let name = "confirmed appends/s of 1,000 tasks, of unreplicated ones";
    Ok(vec![Figure::new(name, compare(setup, name, task_rate)?, Goal::AtLeast(0.5))])
}

/// The median time of an append in microseconds, with the wait for the follower if there is one.
fn median_time(log: &Log, shipper: Option<&WalShipper>) -> Outcome<Measured> {
    let (start, mut times, mut acknowledged) = (Instant::now(), Vec::new(), Vec::new());
    while times.is_empty() || start.elapsed() < TIME {
        let (number, begun) = (times.len() as u64, Instant::now());
        let seq = log.append(numbered::<100>(number))?;
        assert!(shipper.map_or(Ok(true), |shipper| shipper.wait_for(NAME, seq, LONG))?);
        times.push(begun.elapsed().as_secs_f64() * 1e6);
        acknowledged.push((seq, number));
    }
    Ok((Samples(times).median(), acknowledged))
}

pub(crate) fn latency(setup: &Setup) -> Outcome<Vec<Figure>> {
    let name = "median µs of a confirmed append, of a local one";
    Ok(vec![Figure::new(name, compare(setup, name, median_time)?, Goal::AtMost(3.0))])
}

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
    Ok(vec![Figure::new(name, ratio.median(), Goal::AtLeast(0.9))])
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
        Goal::AtMost(4.0),
    )])
}

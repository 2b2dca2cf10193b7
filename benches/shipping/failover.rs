//! The cost of confirmed writes, of the periodic sync, and of an old leader's return.

use std::io::pipe;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ringwal::kv::DataWal;
use ringwal::replication::{Follower, InProcessTransport, StreamTransport, Transport, WalShipper};
use ringwal::{Log, Seq, TailFrom};

use crate::{LONG, Outcome, check, fill, follow, interleaved, new_dir, numbered, quantile, ratio};

const NAME: &str = "standby";
const ROUNDS: usize = 9;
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

/// Runs `load` on a new log. Variant 0 has no follower. In variant 1, the follower is connected
/// through channels, and in variant 2 through pipes, as a follower in another process is.
fn measure(
    variant: usize,
    load: impl FnOnce(&Log, Option<&WalShipper>) -> Outcome<Measured>,
) -> Outcome<f64> {
    let (leader, replica) = (new_dir()?, new_dir()?);
    let log = Log::open(leader.path())?;
    let (result, acknowledged) = match variant {
        0 => load(&log, None)?,
        1 => followed(&log, replica.path(), InProcessTransport::pair(), load)?,
        _ => {
            let (requests, replies) = (pipe()?, pipe()?);
            let near = StreamTransport::from_halves(requests.0, replies.1)?;
            let far = StreamTransport::from_halves(replies.0, requests.1)?;
            followed(&log, replica.path(), (near, far), load)?
        }
    };
    log.close()?;
    let holder = if variant == 0 { leader.path() } else { replica.path() };
    check_acknowledged(holder, acknowledged).map(|()| result)
}

fn followed<T: Transport + Send>(
    log: &Log,
    replica: &Path,
    (near, far): (T, T),
    load: impl FnOnce(&Log, Option<&WalShipper>) -> Outcome<Measured>,
) -> Outcome<Measured> {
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
fn task_rate(log: &Log, shipper: Option<&WalShipper>, time: Duration) -> Outcome<Measured> {
    let (runtime, start) = (tokio::runtime::Builder::new_multi_thread().build()?, Instant::now());
    let task = |first: u64| {
        let (log, shipper) = (log.clone(), shipper.cloned());
        runtime.spawn(async move {
            let mut acknowledged = Vec::new();
            while start.elapsed() < time {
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

pub(crate) fn tasks(time: Duration) -> Outcome<()> {
    let rates = interleaved(ROUNDS, |it| measure(it, |log, to| task_rate(log, to, time)))?;
    for [alone, channels, pipes] in &rates {
        println!("  unreplicated {alone:.0}/s, channels {channels:.0}/s, pipes {pipes:.0}/s");
    }
    let [channels, pipes] = [1, 2].map(|variant| ratio(&rates, variant));
    println!("confirmed appends of {TASKS} tasks, of unreplicated: {channels}; pipes: {pipes}");
    Ok(())
}

/// The median time of an append in microseconds, with the wait for the follower if there is one.
fn median_time(log: &Log, shipper: Option<&WalShipper>, time: Duration) -> Outcome<Measured> {
    let (start, mut times, mut acknowledged) = (Instant::now(), Vec::new(), Vec::new());
    while times.is_empty() || start.elapsed() < time {
        let (number, begun) = (times.len() as u64, Instant::now());
        let seq = log.append(numbered::<100>(number))?;
        assert!(shipper.map_or(Ok(true), |shipper| shipper.wait_for(NAME, seq, LONG))?);
        times.push(begun.elapsed().as_secs_f64() * 1e6);
        acknowledged.push((seq, number));
    }
    Ok((quantile(times, 0.5), acknowledged))
}

pub(crate) fn latency(time: Duration) -> Outcome<()> {
    let times = interleaved(ROUNDS, |it| measure(it, |log, to| median_time(log, to, time)))?;
    for [local, channels, pipes] in &times {
        println!("  local {local:.0} µs, channels {channels:.0} µs, pipes {pipes:.0} µs");
    }
    let [channels, pipes] = [1, 2].map(|variant| ratio(&times, variant));
    println!("p50 of a confirmed append, of a local one: {channels}; pipes: {pipes}");
    Ok(())
}

/// Puts per second from one thread, at the store's default durability, which is `Written`.
fn put_rate(time: Duration, has_periodic_sync: bool) -> Outcome<f64> {
    let dir = new_dir()?;
    let builder = DataWal::builder(dir.path());
    let store = if has_periodic_sync { builder } else { builder.sync_after(None) }.open()?;
    let (start, mut puts) = (Instant::now(), 0);
    while start.elapsed() < time {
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

pub(crate) fn puts(time: Duration) -> Outcome<()> {
    let rates = interleaved(ROUNDS, |variant| put_rate(time, variant == 1))?;
    for [without, with] in &rates {
        println!("  no periodic sync {without:.0}/s, with it {with:.0}/s");
    }
    println!("written puts with the periodic sync, of none: {}", ratio(&rates, 1));
    Ok(())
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

pub(crate) fn rejoin(mib: u64) -> Outcome<()> {
    let (old, new, last) = (new_dir()?, new_dir()?, (mib + 1) << 10);
    fill(old.path(), mib << 10)?;
    follow(old.path(), new.path(), NAME)?;
    Follower::open(new.path(), NAME)?.promote()?;
    fill(new.path(), last)?;
    let shipper = WalShipper::new(Log::builder(new.path()).consumers());
    let ((near, far), start) = (InProcessTransport::pair(), Instant::now());
    let mut follower = Follower::new(Log::builder(old.path()).demote()?, "old-leader")?;
    let bytes = std::thread::scope(|scope| {
        scope.spawn(|| shipper.serve(near));
        let mut far = Counting(far, 0);
        follower.catch_up(&mut far).map(|_| far.1)
    })?;
    let (fetched, seconds) = (bytes as f64 / f64::from(1 << 20), start.elapsed().as_secs_f64());
    check(old.path(), last)?;
    println!("rejoin of {mib} MiB that lack 1 MiB: fetched {fetched:.2} MiB, in {seconds:.2} s");
    Ok(())
}

//! The cost of waiting for a follower, relative to the [`limit`]. After each round the replica is
//! promoted, and must have exactly the confirmed records.
//!
//! The leader's segment is zero-filled, as the limit's files are. A replica has no such option, so
//! the growth of its files counts against ringwal.

mod limit;
mod network;

use std::net::TcpStream;
use std::ops::ControlFlow;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use ringwal::replication::{Follower, StreamTransport, WalShipper};
use ringwal::{Log, Seq, TailFrom};

use crate::files::prepared_log;
use crate::records::{RECORD_BYTES, numbered};
use crate::rounds::{Bound, Figure, Outcome, Samples, Setup, interleave, interleave_for};
use crate::shipping::{LONG, PROGRAM};

const NAME: &str = "standby";
/// The length of one variant in one round.
const TIME: Duration = Duration::from_millis(400);
/// The number of rounds of the cases that vary little or take long.
const FEW_ROUNDS: usize = 5;
const ROUND_TRIP: Duration = Duration::from_millis(40);
const THREADS: u64 = 16;
const TASKS: u64 = 1000;
const LATENCY_FILE_BYTES: usize = 16 << 20;
const TASKS_FILE_BYTES: usize = 128 << 20;
const BULK_BYTES: usize = 128 << 20;
const BULK_RECORD_BYTES: usize = 16 << 10;

/// Each acknowledged record's sequence number, with the number that it was made from.
type Acknowledged = Vec<(Seq, u64)>;

/// Appends, and waits for the follower if there is one. Returns a result, and the records.
type Load = fn(&Log, Option<&WalShipper>) -> Outcome<(f64, Acknowledged)>;

/// How the follower is connected.
#[derive(Clone, Copy)]
enum Link {
    /// There is no follower.
    None,
    /// Through TCP to a shipper in this process, with this round-trip time added.
    Tcp(Duration),
    /// `ringwal follow` starts `ringwal ship`.
    Commands,
}

fn micros(since: Instant) -> f64 {
    since.elapsed().as_secs_f64() * 1e6
}

fn confirm(shipper: Option<&WalShipper>, seq: Seq) -> Outcome<()> {
    let is_confirmed = shipper.map_or(Ok(true), |shipper| shipper.wait_for(NAME, seq, LONG))?;
    Ok(is_confirmed.then_some(()).ok_or("the follower has stopped")?)
}

/// Runs a load whose records have `BYTES` bytes, on a new log with `file_bytes` prepared.
fn measure<const BYTES: usize>(
    setup: &Setup,
    file_bytes: usize,
    link: Link,
    load: Load,
) -> Outcome<f64> {
    let (leader, replica) = (setup.new_dir()?, setup.new_dir()?);
    let log = prepared_log(leader.path(), file_bytes)?;
    let shipper = WalShipper::new(log.consumers());
    let run = || {
        let shipper = Some(&shipper).filter(|_| !matches!(link, Link::None));
        let measured = confirm(shipper, Seq::NONE).and_then(|()| load(&log, shipper));
        log.close()?;
        measured
    };
    let (result, mut acknowledged) = match link {
        Link::None => run()?,
        Link::Tcp(round_trip) => over_tcp(&shipper, replica.path(), round_trip, run)?,
        Link::Commands => with_commands(leader.path(), replica.path(), run)?,
    };
    let holder = match link {
        Link::None => leader,
        _ => Follower::open(replica.path(), NAME)?.promote().map(|_| replica)?,
    };
    acknowledged.sort_unstable();
    let mut tail = Log::builder(holder.path()).tail(TailFrom::First)?;
    for (seq, number) in acknowledged {
        let record = tail.next_timeout(Duration::ZERO)?.ok_or("a record is missing")?;
        assert!(record.seq() == seq && record.data() == numbered::<BYTES>(number));
    }
    assert!(tail.next_timeout(Duration::ZERO)?.is_none());
    Ok(result)
}

/// The session ends when `run` closes the log.
fn over_tcp<T>(
    shipper: &WalShipper,
    replica: &Path,
    round_trip: Duration,
    run: impl FnOnce() -> Outcome<T>,
) -> Outcome<T> {
    let transport = |stream: TcpStream| -> Outcome<_> {
        Ok(StreamTransport::from_halves(stream.try_clone()?, stream)?)
    };
    let (near, far) = network::connect(round_trip)?;
    let (near, far) = (transport(near)?, transport(far)?);
    let mut follower = Follower::open(replica, NAME)?;
    std::thread::scope(|scope| {
        scope.spawn(|| shipper.serve(near));
        scope.spawn(|| follower.follow(far, |_| ControlFlow::Continue(())));
        run()
    })
}

fn with_commands<T>(leader: &Path, replica: &Path, run: impl FnOnce() -> Outcome<T>) -> Outcome<T> {
    let mut command = Command::new(PROGRAM);
    command.arg("follow").arg(replica).args(["--name", NAME, "--", PROGRAM, "ship"]).arg(leader);
    // `ship` complains when its follower is killed.
    let mut follower = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    let result = run();
    follower.kill()?;
    follower.wait()?;
    result
}

/// Appends and waits in a loop, as appender `first` of `count`. Returns each time in microseconds.
fn appender(
    log: &Log,
    shipper: Option<&WalShipper>,
    (first, count): (u64, u64),
) -> Outcome<(Vec<f64>, Acknowledged)> {
    let (start, mut times, mut acknowledged) = (Instant::now(), Vec::new(), Vec::new());
    while times.is_empty() || start.elapsed() < TIME {
        let (number, begun) = (first + count * times.len() as u64, Instant::now());
        let seq = log.append(numbered::<RECORD_BYTES>(number))?;
        confirm(shipper, seq)?;
        times.push(micros(begun));
        acknowledged.push((seq, number));
    }
    Ok((times, acknowledged))
}

fn median_of_one(log: &Log, shipper: Option<&WalShipper>) -> Outcome<(f64, Acknowledged)> {
    let (times, acknowledged) = appender(log, shipper, (0, 1))?;
    Ok((Samples(times).median(), acknowledged))
}

fn mean_of_threads(log: &Log, shipper: Option<&WalShipper>) -> Outcome<(f64, Acknowledged)> {
    std::thread::scope(|scope| {
        let spawn = |first| scope.spawn(move || appender(log, shipper, (first, THREADS)));
        let (mut sum, mut all) = (0.0, Vec::new());
        for thread in (0..THREADS).map(spawn).collect::<Vec<_>>() {
            let (times, acknowledged) = thread.join().map_err(|_| "a panic")??;
            sum += times.iter().sum::<f64>();
            all.extend(acknowledged);
        }
        Ok((sum / all.len() as f64, all))
    })
}

/// Appends per second. Each task waits for its record before it appends the next.
fn rate_of_tasks(log: &Log, shipper: Option<&WalShipper>) -> Outcome<(f64, Acknowledged)> {
    let (runtime, start) = (tokio::runtime::Builder::new_multi_thread().build()?, Instant::now());
    let task = |first: u64| {
        let (log, shipper) = (log.clone(), shipper.cloned());
        runtime.spawn(async move {
            let mut acknowledged = Vec::new();
            while start.elapsed() < TIME {
                let number = first + TASKS * acknowledged.len() as u64;
                let seq = log.append_async(&numbered::<RECORD_BYTES>(number)).await?;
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

/// MiB per second, from the first append to the confirmation of the last.
fn rate_in_bulk(log: &Log, shipper: Option<&WalShipper>) -> Outcome<(f64, Acknowledged)> {
    let (start, mut acknowledged) = (Instant::now(), Vec::new());
    for number in 0..(BULK_BYTES / BULK_RECORD_BYTES) as u64 {
        acknowledged.push((log.submit(numbered::<BULK_RECORD_BYTES>(number))?.seq(), number));
    }
    confirm(shipper, Seq::NONE)?;
    Ok(((BULK_BYTES >> 20) as f64 / start.elapsed().as_secs_f64(), acknowledged))
}

/// Prints the ratio of two variants and their medians. Returns the ratio.
fn report(name: &str, unit: &str, [baseline, own]: &[Samples; 2]) -> f64 {
    let ratio = own.over(baseline);
    println!("{name}: {ratio}; {:.0} and {:.0} {unit}", own.median(), baseline.median());
    ratio.median()
}

/// The latency of the limit, which has one appender, and that of `load`.
fn latencies(setup: &Setup, link: Link, load: Load) -> Outcome<[Samples; 2]> {
    let round_trip = if let Link::Tcp(round_trip) = link { round_trip } else { Duration::ZERO };
    let limit = |_| limit::latency(setup, round_trip);
    let own = |_| measure::<RECORD_BYTES>(setup, LATENCY_FILE_BYTES, link, load);
    match link {
        Link::Tcp(Duration::ZERO) => interleave([&limit, &own]),
        _ => interleave_for(FEW_ROUNDS, [&limit, &own]),
    }
}

pub(crate) fn latency(setup: &Setup) -> Outcome<Vec<Figure>> {
    let name = "median latency of one confirmed appender, of the limit";
    let times = latencies(setup, Link::Tcp(Duration::ZERO), median_of_one)?;
    Ok(vec![Figure::new(name, report(name, "µs", &times), Bound::Cost(1.95))])
}

pub(crate) fn threads(setup: &Setup) -> Outcome<Vec<Figure>> {
    let name = "mean latency of 16 confirmed threads, of the limit";
    let times = latencies(setup, Link::Tcp(Duration::ZERO), mean_of_threads)?;
    Ok(vec![Figure::new(name, report(name, "µs", &times), Bound::Cost(3.5))])
}

pub(crate) fn distant(setup: &Setup) -> Outcome<Vec<Figure>> {
    let name = "mean latency of 16 confirmed threads at 40 ms, of the limit";
    let times = latencies(setup, Link::Tcp(ROUND_TRIP), mean_of_threads)?;
    Ok(vec![Figure::new(name, report(name, "µs", &times), Bound::Cost(1.01))])
}

pub(crate) fn bulk(setup: &Setup) -> Outcome<Vec<Figure>> {
    // The log also stores headers and padding.
    let file_bytes = BULK_BYTES + BULK_BYTES / 8;
    let own =
        |_| measure::<BULK_RECORD_BYTES>(setup, file_bytes, Link::Tcp(ROUND_TRIP), rate_in_bulk);
    let rates = interleave_for(FEW_ROUNDS, [&|_| limit::bulk(setup, ROUND_TRIP), &own])?;
    report("bulk transfer at 40 ms, of the limit", "MiB/s", &rates);
    Ok(vec![Figure::new("bulk transfer at 40 ms, MiB/s", rates[1].median(), Bound::AtLeast(145.0))])
}

pub(crate) fn ship(setup: &Setup) -> Outcome<Vec<Figure>> {
    let name = "median latency of one appender through `ringwal ship`";
    let times = latencies(setup, Link::Commands, median_of_one)?;
    let name = format!("{name}, of the limit");
    let ratio = report(&name, "µs", &times);
    Ok(vec![Figure::new(name, ratio, Bound::Cost(9.85))])
}

pub(crate) fn tasks(setup: &Setup) -> Outcome<Vec<Figure>> {
    let name = "confirmed appends of 1,000 tasks, of unreplicated ones";
    let rate = |link| measure::<RECORD_BYTES>(setup, TASKS_FILE_BYTES, link, rate_of_tasks);
    let rates = interleave([&|_| rate(Link::None), &|_| rate(Link::Tcp(Duration::ZERO))])?;
    Ok(vec![Figure::new(name, report(name, "per second", &rates), Bound::Speed(0.22))])
}

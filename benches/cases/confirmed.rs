//! The cost of waiting for a follower, relative to the [`limit`] with as many appenders. After each
//! round the replica is promoted, and must have exactly the confirmed records.
//!
//! The leader's segment is zero-filled, as the limit's files are. A replica has no such option, so
//! the growth of its files counts against ringwal.

mod appenders;
mod limit;
mod network;

use std::net::TcpStream;
use std::ops::ControlFlow;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use ringwal::replication::{Follower, StreamTransport, WalShipper};
use ringwal::{Log, Seq, TailFrom};

use crate::files::prepared_builder;
use crate::records::{RECORD_BYTES, numbered};
use crate::rounds::{Bound, Figure, Outcome, ROUNDS, Samples, Setup, interleave, interleave_for};
use crate::shipping::{LONG, PROGRAM};

use appenders::{Acknowledged, LATENCY_FILE_BYTES, THREADS_FILE_BYTES, TIME};

pub(crate) const NAME: &str = "standby";
/// The number of rounds of the cases that vary little or take long.
const FEW_ROUNDS: usize = 5;
const ROUND_TRIP: Duration = Duration::from_millis(40);
const TASKS: u64 = 1000;
const TASKS_FILE_BYTES: usize = 128 << 20;
const BULK_BYTES: usize = 128 << 20;
const BULK_RECORD_BYTES: usize = 16 << 10;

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
    Commands { is_always_direct: bool },
}

pub(crate) fn confirm(shipper: Option<&WalShipper>, seq: Seq) -> Outcome<()> {
    let is_confirmed = shipper.map_or(Ok(true), |shipper| shipper.wait_for(NAME, seq, LONG))?;
    Ok(is_confirmed.ok_or("the follower has stopped")?)
}

/// Runs a load whose records have `BYTES` bytes, on a new log with `file_bytes` prepared.
fn measure<const BYTES: usize>(
    setup: &Setup,
    file_bytes: usize,
    link: Link,
    load: Load,
) -> Outcome<f64> {
    let (leader, replica) = (setup.new_dir()?, setup.new_dir()?);
    let builder = prepared_builder(leader.path(), file_bytes);
    let log = match link {
        Link::Commands { is_always_direct: true } => builder.direct_io(true).open()?,
        _ => builder.open()?,
    };
    let shipper = WalShipper::new(log.consumers());
    let run = || {
        let shipper = (!matches!(link, Link::None)).then_some(&shipper);
        let measured = confirm(shipper, Seq::NONE).and_then(|()| load(&log, shipper));
        log.close()?;
        measured
    };
    let (result, mut acknowledged) = match link {
        Link::None => run()?,
        Link::Tcp(round_trip) => over_tcp(&shipper, replica.path(), round_trip, run)?,
        Link::Commands { .. } => with_commands(leader.path(), replica.path(), run)?,
    };
    let holder = match link {
        Link::None => leader,
        _ => Follower::open(replica.path(), NAME)?.promote(0).map(|_| replica)?,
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

pub(crate) fn with_commands<T>(
    leader: &Path,
    replica: &Path,
    run: impl FnOnce() -> Outcome<T>,
) -> Outcome<T> {
    let mut command = Command::new(PROGRAM);
    command.arg("follow").arg(replica).args(["--name", NAME, "--", PROGRAM, "ship"]).arg(leader);
    // `ship` complains when its follower is killed.
    let mut follower = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    let result = run();
    follower.kill()?;
    follower.wait()?;
    result
}

fn append_confirmed(log: &Log, shipper: Option<&WalShipper>, record: &[u8]) -> Outcome<Seq> {
    let seq = log.append(record)?;
    confirm(shipper, seq)?;
    Ok(seq)
}

fn median_of_one(log: &Log, shipper: Option<&WalShipper>) -> Outcome<(f64, Acknowledged)> {
    appenders::median_of_one(|record| append_confirmed(log, shipper, record))
}

fn median_beside_another(log: &Log, shipper: Option<&WalShipper>) -> Outcome<(f64, Acknowledged)> {
    // `ship` reads the prepared segment once, which can take most of a round on a slow disk.
    let first = append_confirmed(log, shipper, &numbered::<RECORD_BYTES>(0))?;
    let (median, mut acknowledged) = appenders::median_beside(
        |record| append_confirmed(log, shipper, record),
        |record| Ok(log.append(record)?),
    )?;
    // The replica is checked for the other appender's records too.
    confirm(shipper, Seq::NONE)?;
    acknowledged.push((first, 0));
    Ok((median, acknowledged))
}

fn mean_of_threads(log: &Log, shipper: Option<&WalShipper>) -> Outcome<(f64, Acknowledged)> {
    appenders::mean_of_threads(|record| append_confirmed(log, shipper, record))
}

/// [`mean_of_threads`], once `ship` has read the prepared segment.
fn mean_after_first(log: &Log, shipper: Option<&WalShipper>) -> Outcome<(f64, Acknowledged)> {
    let first = append_confirmed(log, shipper, &numbered::<RECORD_BYTES>(0))?;
    let (mean, mut acknowledged) = mean_of_threads(log, shipper)?;
    acknowledged.push((first, 0));
    Ok((mean, acknowledged))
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

/// The median latency of one appender: with the limit, and with ringwal.
fn latencies_of_one(setup: &Setup, rounds: usize, link: Link) -> Outcome<[Samples; 2]> {
    let own = |_| measure::<RECORD_BYTES>(setup, LATENCY_FILE_BYTES, link, median_of_one);
    interleave_for(rounds, [&|_| limit::latency(setup), &own])
}

/// The mean latency of many appenders: with the limit, and with ringwal.
fn latencies_of_threads(
    setup: &Setup,
    rounds: usize,
    round_trip: Duration,
) -> Outcome<[Samples; 2]> {
    let link = Link::Tcp(round_trip);
    let own = |_| measure::<RECORD_BYTES>(setup, THREADS_FILE_BYTES, link, mean_of_threads);
    interleave_for(rounds, [&|_| limit::threads::latency(setup, round_trip), &own])
}

pub(crate) fn latency(setup: &Setup) -> Outcome<Vec<Figure>> {
    let name = "median latency of one confirmed appender, of the limit";
    let times = latencies_of_one(setup, ROUNDS, Link::Tcp(Duration::ZERO))?;
    Ok(vec![Figure::new(name, report(name, "µs", &times), Bound::Cost(1.95))])
}

pub(crate) fn threads(setup: &Setup) -> Outcome<Vec<Figure>> {
    let name = "mean latency of 16 confirmed threads, of the limit";
    let times = latencies_of_threads(setup, ROUNDS, Duration::ZERO)?;
    Ok(vec![Figure::new(name, report(name, "µs", &times), Bound::Cost(1.4))])
}

pub(crate) fn distant(setup: &Setup) -> Outcome<Vec<Figure>> {
    let name = "mean latency of 16 confirmed threads at 40 ms, of the limit";
    let times = latencies_of_threads(setup, FEW_ROUNDS, ROUND_TRIP)?;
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
    let links = [Link::Tcp(Duration::ZERO), Link::Commands { is_always_direct: false }];
    let one = |link| measure::<RECORD_BYTES>(setup, LATENCY_FILE_BYTES, link, median_of_one);
    let [limit, own, ship] =
        interleave([&|_| limit::latency(setup), &|_| one(links[0]), &|_| one(links[1])])?;
    let name = "median latency of one appender through `ringwal ship`";
    let of_limit = format!("{name}, of the limit");
    let ratio = report(&of_limit, "µs", &[limit, Samples(ship.0.clone())]);
    report(&format!("{name}, of an own shipper"), "µs", &[own, ship]);

    let many = |link| measure::<RECORD_BYTES>(setup, THREADS_FILE_BYTES, link, mean_after_first);
    let times = interleave([&|_| many(links[0]), &|_| many(links[1])])?;
    report("mean latency of 16 threads through `ringwal ship`, of an own shipper", "µs", &times);
    Ok(vec![Figure::new(of_limit, ratio, Bound::Cost(4.0))])
}

/// The limit has no appender that skips the wait, so the baseline is a shipper in this process.
pub(crate) fn mixed(setup: &Setup) -> Outcome<Vec<Figure>> {
    let name = "median latency through `ringwal ship` with another appender, of an own shipper";
    let own = |_| mixed_micros(setup, Link::Tcp(Duration::ZERO));
    let ship = |_| mixed_micros(setup, Link::Commands { is_always_direct: false });
    let times = interleave_for(FEW_ROUNDS, [&own, &ship])?;
    Ok(vec![Figure::new(name, report(name, "µs", &times), Bound::Cost(7.0))])
}

/// The load of [`mixed`] with a shipper in this process, with `ship`, and with `ship` and
/// `direct_io(true)`.
#[cfg(target_os = "linux")]
pub(crate) fn mixed_millis(setup: &Setup) -> Outcome<[Samples; 3]> {
    let time = |link| Ok(mixed_micros(setup, link)? / 1e3);
    let own = |_| time(Link::Tcp(Duration::ZERO));
    let default = |_| time(Link::Commands { is_always_direct: false });
    let direct = |_| time(Link::Commands { is_always_direct: true });
    interleave_for(ROUNDS, [&own, &default, &direct])
}

fn mixed_micros(setup: &Setup, link: Link) -> Outcome<f64> {
    measure::<RECORD_BYTES>(setup, THREADS_FILE_BYTES, link, median_beside_another)
}

pub(crate) fn tasks(setup: &Setup) -> Outcome<Vec<Figure>> {
    let name = "confirmed appends of 1,000 tasks, of unreplicated ones";
    let rate = |link| measure::<RECORD_BYTES>(setup, TASKS_FILE_BYTES, link, rate_of_tasks);
    let rates = interleave([&|_| rate(Link::None), &|_| rate(Link::Tcp(Duration::ZERO))])?;
    Ok(vec![Figure::new(name, report(name, "per second", &rates), Bound::Speed(0.22))])
}

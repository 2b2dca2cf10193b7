//! The cost of log shipping. Arguments select cases by name; without any, all run.
//!
//! | case | result |
//! |---|---|
//! | `catch-up` | the rate of `ringwal follow` over a pipe, relative to copying and syncing files |
//! | `lag` | the time from an append's acknowledgement to the follower's, at 50,000 appends/s |
//! | `stopped` | append throughput with a connected follower that has stopped, relative to none |
//! | `tasks` | confirmed appends from 1,000 tasks, relative to unreplicated ones |
//! | `latency` | the median time of one confirmed append, relative to a local one |
//! | `puts` | `Written` puts with the periodic sync, relative to none |
//! | `rejoin` | the bytes that a demoted log fetches if it lacks 1 MiB |
//!
//! Variants are interleaved, and every log is read back and checked. `RINGWAL_BENCH_MIB` sets the
//! size of the log in `catch-up` and `rejoin`, and scales the other runs; the default is 1024.

mod failover;

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::ops::ControlFlow;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use ringwal::replication::{Follower, InProcessTransport, WalShipper};
use ringwal::{Durability, Log, Seq, TailFrom};

type Outcome<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

const PROGRAM: &str = env!("CARGO_BIN_EXE_ringwal");
const ROUNDS: usize = 3;
const THROUGHPUT_ROUNDS: usize = 9;
const RATE: u64 = 50_000;
const LONG: Duration = Duration::from_secs(60);

/// On the disk of the build directory: `/tmp` may be memory.
fn new_dir() -> Outcome<tempfile::TempDir> {
    Ok(tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?)
}

fn quantile(mut values: Vec<f64>, share: f64) -> f64 {
    values.sort_by(f64::total_cmp);
    values[((values.len() - 1) as f64 * share) as usize]
}

/// Measures each variant once per round. The order rotates, so that none always runs first.
fn interleaved<const VARIANTS: usize>(
    rounds: usize,
    measure: impl Fn(usize) -> Outcome<f64>,
) -> Outcome<Vec<[f64; VARIANTS]>> {
    let mut results = vec![[0.0; VARIANTS]; rounds];
    for (round, result) in results.iter_mut().enumerate() {
        for variant in (0..VARIANTS).map(|turn| (round + turn) % VARIANTS) {
            result[variant] = measure(variant)?;
        }
    }
    Ok(results)
}

/// The median and the range of a variant's results, each relative to variant 0 in the same round.
fn ratio<const VARIANTS: usize>(rounds: &[[f64; VARIANTS]], variant: usize) -> String {
    let ratios: Vec<_> = rounds.iter().map(|round| round[variant] / round[0]).collect();
    let [median, min, max] = [0.5, 0.0, 1.0].map(|share| quantile(ratios.clone(), share));
    format!("{median:.2} ({min:.2} to {max:.2})")
}

/// A record that starts with its sequence number, for a log with one appender.
fn numbered<const BYTES: usize>(seq: u64) -> [u8; BYTES] {
    let mut record = [7; BYTES];
    record[..8].copy_from_slice(&seq.to_le_bytes());
    record
}

/// Checks that a log has exactly the numbered records up to `last`.
fn check(dir: &Path, last: u64) -> Outcome<()> {
    let mut tail = Log::builder(dir).tail(TailFrom::First)?;
    while let Some(record) = tail.next_timeout(Duration::ZERO)? {
        assert_eq!(record.data()[..8], record.seq().get().to_le_bytes());
    }
    assert_eq!(tail.next_seq().get(), last + 1);
    Ok(())
}

/// Appends numbered records of 1 KiB, up to `last`.
fn fill(dir: &Path, last: u64) -> Outcome<()> {
    let log = Log::open(dir)?;
    for seq in log.appended_seq().next().get()..=last {
        log.at(Durability::Queued).append(numbered::<1024>(seq))?;
    }
    Ok(log.close()?)
}

fn copy_and_sync(from: &Path, to: &Path) -> Outcome<f64> {
    let start = Instant::now();
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        if name.to_string_lossy().ends_with(".seg") {
            fs::copy(from.join(&name), to.join(&name))?;
            File::options().write(true).open(to.join(&name))?.sync_all()?;
        }
    }
    if cfg!(unix) {
        File::open(to)?.sync_all()?;
    }
    Ok(start.elapsed().as_secs_f64())
}

/// The peak resident memory of a process and its children in MiB, on Linux.
fn peak_mib(pid: &str) -> Option<f64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let kib: f64 = status.split_once("VmHWM:")?.1.split_whitespace().next()?.parse().ok()?;
    let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).ok()?;
    Some(kib / 1024.0 + children.split_whitespace().filter_map(peak_mib).sum::<f64>())
}

/// Returns the seconds that `follow --once` takes, and its peak memory.
fn follow(from: &Path, to: &Path, name: &str) -> Outcome<(f64, f64)> {
    let (start, mut command) = (Instant::now(), Command::new(PROGRAM));
    command.arg("follow").arg(to).args(["--once", "--name", name, "--", PROGRAM, "ship"]).arg(from);
    let (mut child, mut peak) = (command.stdout(Stdio::piped()).spawn()?, f64::NAN);
    let (pid, output) = (child.id().to_string(), child.stdout.take().ok_or("no pipe")?);
    let reported =
        std::thread::spawn(move || (BufReader::new(output).lines().count(), start.elapsed()));
    while !reported.is_finished() {
        peak = peak.max(peak_mib(&pid).unwrap_or(f64::NAN));
        std::thread::park_timeout(Duration::from_millis(20));
    }
    assert!(child.wait()?.success());
    Ok((reported.join().map_err(|_| "a panic")?.1.as_secs_f64(), peak))
}

fn catching_up(mib: u64) -> Outcome<()> {
    let (leader, last) = (new_dir()?, mib << 10);
    fill(leader.path(), last)?;
    let mut ratios = Vec::new();
    for round in 0..ROUNDS {
        let copied = copy_and_sync(leader.path(), new_dir()?.path())?;
        let replica = new_dir()?;
        let (followed, peak) = follow(leader.path(), replica.path(), &format!("round-{round}"))?;
        check(replica.path(), last)?;
        println!("  copy {copied:.2} s, follow {followed:.2} s, both processes {peak:.0} MiB");
        ratios.push(copied / followed);
    }
    println!("catching up on {mib} MiB: {:.2} of a copy's rate", quantile(ratios, 0.5));
    Ok(())
}

/// Appends at a fixed rate, and sends the last record of each millisecond once it is durable.
fn offer(log: &Log, last: u64, durable: std::sync::mpsc::Sender<(Seq, Instant)>) -> Outcome<()> {
    let (start, mut seq) = (Instant::now(), 0);
    while seq < last {
        let due = (start.elapsed().as_micros() as u64 * RATE / 1_000_000).min(last);
        let mut newest = None;
        while seq < due {
            seq += 1;
            newest = Some(log.submit(numbered::<100>(seq))?);
        }
        if let Some(commit) = newest {
            let (durable, seq) = (durable.clone(), commit.seq());
            commit.on_done(move |_| durable.send((seq, Instant::now())).unwrap_or_default());
        }
        std::thread::park_timeout(Duration::from_millis(1));
    }
    Ok(())
}

fn lag(time: Duration) -> Outcome<()> {
    let (leader, replica) = (new_dir()?, new_dir()?);
    let (log, last) = (Log::open(leader.path())?, (time.as_secs_f64() * RATE as f64) as u64);
    let (shipper, (near, far)) = (WalShipper::new(log.consumers()), InProcessTransport::pair());
    let (mut follower, mut lags) = (Follower::open(replica.path(), "standby")?, Vec::new());
    let (durable, samples) = std::sync::mpsc::channel();
    std::thread::scope(|scope| -> Outcome<()> {
        scope.spawn(|| shipper.serve(near));
        scope.spawn(|| {
            follower.follow(far, |it| match it.durable_seq.get() == last {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            })
        });
        assert!(shipper.wait_for("standby", Seq::NONE, LONG)?);
        scope.spawn(|| offer(&log, last, durable));
        for (seq, since) in samples {
            assert!(shipper.wait_for("standby", seq, LONG)?);
            lags.push(since.elapsed().as_secs_f64() * 1000.0);
        }
        Ok(())
    })?;
    check(replica.path(), last)?;
    let [p50, p99, max] = [0.5, 0.99, 1.0].map(|share| quantile(lags.clone(), share));
    println!("lag at {RATE} appends/s: p50 {p50:.1} ms, p99 {p99:.1} ms, max {max:.1} ms");
    Ok(())
}

/// Durable appends per second, of 100 bytes each and with 256 in flight.
fn append_rate(time: Duration, has_follower: bool) -> Outcome<f64> {
    let (leader, replica) = (new_dir()?, new_dir()?);
    let log = Log::open(leader.path())?;
    let (shipper, (near, far)) = (WalShipper::new(log.consumers()), InProcessTransport::pair());
    let (resume, stopped) = std::sync::mpsc::channel::<()>();
    let mut follower = Follower::open(replica.path(), "standby")?;
    let (rate, last) = std::thread::scope(|scope| -> Outcome<_> {
        let (_resume, mut in_flight, mut last) = (resume, VecDeque::new(), 0);
        if has_follower {
            scope.spawn(|| shipper.serve(near));
            let stop = move |_| {
                let _resumed = stopped.recv();
                ControlFlow::Break(())
            };
            scope.spawn(|| follower.follow(far, stop));
            assert!(shipper.wait_for("standby", Seq::NONE, LONG)?);
        }
        let start = Instant::now();
        while start.elapsed() < time {
            last += 1;
            in_flight.push_back(log.submit(numbered::<100>(last))?);
            if in_flight.len() > 256 {
                in_flight.pop_front().map(|commit| commit.wait()).transpose()?;
            }
        }
        log.flush()?;
        Ok((last as f64 / start.elapsed().as_secs_f64(), last))
    })?;
    log.close()?;
    check(leader.path(), last).map(|()| rate)
}

fn stopped_follower(time: Duration) -> Outcome<()> {
    let rates = interleaved(THROUGHPUT_ROUNDS, |variant| append_rate(time, variant == 1))?;
    for [alone, followed] in &rates {
        println!("  alone {alone:.0}/s, with a stopped follower {followed:.0}/s");
    }
    println!("throughput with a stopped follower, relative to none: {}", ratio(&rates, 1));
    Ok(())
}

fn main() -> Outcome<()> {
    let mib = std::env::var("RINGWAL_BENCH_MIB").map_or(Ok(1024), |it| it.parse::<u64>())?.max(1);
    let scaled = |seconds: f64| Duration::from_secs_f64(seconds * mib as f64 / 1024.0);
    let cases: [(&str, &dyn Fn() -> Outcome<()>); 7] = [
        ("catch-up", &|| catching_up(mib)),
        ("lag", &|| lag(scaled(10.0))),
        ("stopped", &|| stopped_follower(scaled(1.0))),
        ("tasks", &|| failover::tasks(scaled(1.0))),
        ("latency", &|| failover::latency(scaled(0.5))),
        ("puts", &|| failover::puts(scaled(1.0))),
        ("rejoin", &|| failover::rejoin(mib)),
    ];
    // Cargo passes `--bench`.
    let wanted: Vec<_> = std::env::args().skip(1).filter(|it| !it.starts_with('-')).collect();
    let names = cases.map(|(name, _)| name);
    if let Some(unknown) = wanted.iter().find(|it| !names.contains(&it.as_str())) {
        return Err(format!("there is no case {unknown}; choose from {}", names.join(", ")).into());
    }
    let is_wanted = |name: &str| wanted.is_empty() || wanted.iter().any(|it| it == name);
    cases.iter().filter(|(name, _)| is_wanted(name)).try_for_each(|(_, run)| run())
}

//! The cost of log shipping: catching up, lag, and a follower that has stopped.

use std::cell::Cell;
use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::ops::ControlFlow;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use ringwal::replication::{Follower, InProcessTransport, WalShipper};
use ringwal::{Log, Seq};

use crate::records::{check, fill, numbered};
use crate::rounds::{Bound, Figure, Outcome, Samples, Setup, interleave};

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_ringwal");
const RATE: u64 = 50_000;
pub(crate) const LONG: Duration = Duration::from_secs(60);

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
pub(crate) fn follow(from: &Path, to: &Path, name: &str) -> Outcome<(f64, f64)> {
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

/// The speed of `ringwal follow` over a pipe, relative to copying and syncing the files.
pub(crate) fn follower(setup: &Setup) -> Outcome<Vec<Figure>> {
    let (leader, last, peak) = (setup.new_dir()?, setup.log_bytes >> 10, Cell::new(0.0));
    fill(&Log::open(leader.path())?, last)?;
    let by_follower = |round| {
        let replica = setup.new_dir()?;
        let (time, mib) = follow(leader.path(), replica.path(), &format!("round-{round}"))?;
        peak.set(mib.max(peak.get()));
        check(replica.path(), last).map(|()| time)
    };
    let by_copy = |_| copy_and_sync(leader.path(), setup.new_dir()?.path());
    let [copied, followed] = interleave([&by_copy, &by_follower])?;
    let (name, ratio) = ("a follower that catches up, of a copy", copied.over(&followed));
    println!("{name}: {ratio}, at {:.0} MiB/s", (last >> 10) as f64 / followed.median());
    Ok(vec![
        Figure::new(name, ratio.median(), Bound::Speed(0.61)),
        Figure::new(
            "memory of the follower and its shipper, MiB",
            peak.get(),
            Bound::AtMost(128.0),
        ),
    ])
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

/// The time from the acknowledgement of an append to that of the follower.
pub(crate) fn lag(setup: &Setup) -> Outcome<Vec<Figure>> {
    let (leader, replica) = (setup.new_dir()?, setup.new_dir()?);
    let (log, last) = (Log::open(leader.path())?, 10 * RATE);
    let (shipper, (near, far)) = (WalShipper::new(log.consumers()), InProcessTransport::pair());
    let (mut follower, mut lags) =
        (Follower::open(replica.path(), "standby")?, Samples(Vec::new()));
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
            lags.0.push(since.elapsed().as_secs_f64() * 1000.0);
        }
        Ok(())
    })?;
    check(replica.path(), last)?;
    let [p50, p99, max] = [0.5, 0.99, 1.0].map(|share| lags.quantile(share));
    println!("lag at {RATE} appends/s: p50 {p50:.1} ms, p99 {p99:.1} ms, max {max:.1} ms");
    Ok(vec![Figure::new("p99 lag of a follower, ms", p99, Bound::AtMost(20.0))])
}

/// Durable appends per second, of 100 bytes each and with 256 in flight.
fn append_rate(setup: &Setup, has_follower: bool) -> Outcome<f64> {
    let (leader, replica) = (setup.new_dir()?, setup.new_dir()?);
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
        while start.elapsed() < Duration::from_millis(500) {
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

/// Throughput with a connected follower that has stopped, relative to none.
pub(crate) fn stopped_follower(setup: &Setup) -> Outcome<Vec<Figure>> {
    let [alone, followed] =
        interleave([&|_| append_rate(setup, false), &|_| append_rate(setup, true)])?;
    let (name, ratio) = ("appends with a stopped follower, of none", followed.over(&alone));
    println!("{name}: {ratio}, at {:.0}/s", followed.median());
    Ok(vec![Figure::new(name, ratio.median(), Bound::Speed(0.94))])
}

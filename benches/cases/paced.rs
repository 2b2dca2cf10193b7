//! Latency and CPU time at a fixed arrival rate, which appenders that wait for each record hide.
//!
//! One thread submits records on schedule, and another waits for each in turn. The baseline is a
//! channel and a writer thread, without even a checksum. In every round, both get a new
//! zero-filled file, which is read back afterwards.

use std::fs::File;
use std::io::{Read, Seek, Write};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::thread;
use std::time::{Duration, Instant};

use ringwal::Seq;

use crate::files::{prepared_file, prepared_log};
use crate::process::cpu_seconds;
use crate::records::{RECORD_BYTES, record, verify_and_free};
use crate::rounds::{Bound, Figure, Outcome, Samples, Setup, interleave};

/// A round takes one second.
const PER_SECOND: u32 = 20_000;
/// Enough for a log that pads every record to a block.
const FILE_BYTES: usize = 80 << 20;

type Request = (Vec<u8>, SyncSender<()>);

/// Returns the median latency in microseconds, and the number of CPUs in use.
#[expect(clippy::disallowed_methods, reason = "the pause is the load; it waits for no event")]
fn run<T: Send>(
    submit: impl Fn(&[u8]) -> Outcome<T>,
    wait: fn(T) -> Outcome<()>,
) -> Outcome<[f64; 2]> {
    let (sender, receiver) = mpsc::channel::<(Instant, T)>();
    let cpu_before = cpu_seconds()?;
    let start = Instant::now();
    let micros = thread::scope(|scope| {
        let latency = move |(sent, ticket): (Instant, T)| {
            wait(ticket).map(|()| sent.elapsed().as_secs_f64() * 1e6)
        };
        let waiter = scope.spawn(move || receiver.into_iter().map(latency).collect::<Outcome<_>>());
        for nth in 0..PER_SECOND {
            let due = start + Duration::from_secs(1) * nth / PER_SECOND;
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if sender.send((Instant::now(), submit(&record(0, nth.into()))?)).is_err() {
                break;
            }
        }
        drop(sender);
        waiter.join().expect("the waiter does not panic")
    })?;
    let cpus = (cpu_seconds()? - cpu_before) / start.elapsed().as_secs_f64();
    Ok([Samples(micros).median(), cpus])
}

/// The baseline's thread. It overwrites the file from its start.
fn write_requests(mut file: &File, requests: Receiver<Request>) -> Outcome<()> {
    file.rewind()?;
    while let Ok(first) = requests.recv() {
        let (records, waiters): (Vec<_>, Vec<_>) =
            [first].into_iter().chain(requests.try_iter()).unzip();
        file.write_all(&records.concat())?;
        file.sync_data()?;
        waiters.iter().try_for_each(|waiter| waiter.send(()))?;
    }
    Ok(())
}

fn run_baseline(setup: &Setup) -> Outcome<[f64; 2]> {
    let dir = setup.new_dir()?;
    let path = prepared_file(dir.path(), "baseline", FILE_BYTES)?;
    let mut file = File::options().read(true).write(true).open(path)?;
    // The blocks that it overwrites must be in the page cache. Small writes put them in small
    // pages, so that a sync writes no more than it must.
    for _ in 0..(PER_SECOND as usize * RECORD_BYTES).div_ceil(4096) {
        file.write_all(&[0; 4096])?;
    }
    file.sync_all()?;
    let (sender, requests) = mpsc::channel();
    let submit = move |record: &[u8]| {
        let (waiter, ticket) = mpsc::sync_channel(1);
        sender.send((record.to_vec(), waiter))?;
        Ok(ticket)
    };
    let figures = thread::scope(|scope| {
        let writer = scope.spawn(|| write_requests(&file, requests));
        let figures = run(submit, |ticket| Ok(ticket.recv()?));
        writer.join().expect("the writer does not panic").and(figures)
    })?;
    file.rewind()?;
    for nth in 0..PER_SECOND {
        let mut found = [0; RECORD_BYTES];
        file.read_exact(&mut found)?;
        assert_eq!(found, record(0, nth.into()));
    }
    Ok(figures)
}

fn run_log(setup: &Setup) -> Outcome<[f64; 2]> {
    let dir = setup.new_dir()?;
    let log = prepared_log(dir.path(), FILE_BYTES)?;
    let figures = run(|record| Ok(log.submit(record)?), |ticket| Ok(ticket.wait().map(drop)?))?;
    verify_and_free(&log, Seq::NONE, 1, PER_SECOND.into())?;
    Ok(figures)
}

pub(crate) fn paced(setup: &Setup) -> Outcome<Vec<Figure>> {
    let [own, baseline] = interleave([&|_| run_log(setup), &|_| run_baseline(setup)])?;
    let figure = |at: usize, what: &str, published| {
        let [own, baseline] =
            [&own, &baseline].map(|it| Samples(it.0.iter().map(|round| round[at]).collect()));
        let ratio = own.over(&baseline);
        println!(
            "paced {what}: {ratio} of a writer thread; {:.2} and {:.2}",
            own.median(),
            baseline.median()
        );
        let name = format!("{what} at {PER_SECOND} appends/s, of a writer thread");
        Figure::new(name, ratio.median(), Bound::Cost(published))
    };
    Ok(vec![figure(0, "p50 (µs)", 1.62), figure(1, "CPUs in use", 1.16)])
}

//! How soon a record reaches a tail in another process, and what that tail costs the writer.
//!
//! One thread appends at random times, with default options. A delay counts from the start of the
//! append, and its baseline is a tail in the writer's process.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant, SystemTime};

use ringwal::{Log, Tail, TailFrom};
use support::rng::Rng;

use crate::records::RECORD_BYTES;
use crate::rounds::{Bound, Figure, Outcome, Samples, Setup, interleave_for};

pub(crate) const CHILD: &str = "delay-child";

const ROUNDS: usize = 5;

/// The appends per second, and the seconds of a round. Without a rate, the appender never pauses.
const LOADS: [(Option<f64>, f64); 4] =
    [(Some(2.0), 2.0), (Some(20.0), 1.0), (Some(1000.0), 0.5), (None, 0.5)];

/// A tail that had to wait for the next batch, or for `state`, would be many times later.
const DELAY_RATIO_MAX: f64 = 4.0;

#[derive(Clone, Copy)]
enum Reader {
    None,
    InProcess,
    Elsewhere,
}

/// The means of one round, in milliseconds.
struct Means {
    append: f64,
    delay: f64,
}

pub(crate) fn delay(setup: &Setup) -> Outcome<Vec<Figure>> {
    let mut figures = Vec::new();
    for (rate, seconds) in LOADS {
        let run = |reader, round| run_round(setup, reader, rate, seconds, round);
        let [alone, own, other] = interleave_for(
            ROUNDS,
            [&|round| run(Reader::None, round), &|round| run(Reader::InProcess, round), &|round| {
                run(Reader::Elsewhere, round)
            }],
        )?;
        let appends = |it: &Samples<Means>| Samples(it.0.iter().map(|it| it.append).collect());
        let delays = |it: &Samples<Means>| Samples(it.0.iter().map(|it| it.delay).collect());
        let load = rate.map_or("without a pause".to_owned(), |rate| format!("at {rate} a second"));
        let name = format!("mean delay to another process {load}, of that in the writer's");
        let ratio = delays(&other).over(&delays(&own));
        let [own_millis, other_millis] = [&own, &other].map(|it| delays(it).median());
        println!("{name}: {ratio}; {other_millis:.2} and {own_millis:.2} ms");
        println!("  an append, of one without a tail: {}", appends(&other).over(&appends(&alone)));
        figures.push(Figure::new(name, ratio.median(), Bound::AtMost(DELAY_RATIO_MAX)));
    }
    // Only there does a writer notice a tail.
    Ok(if cfg!(target_os = "linux") { figures } else { Vec::new() })
}

fn run_round(
    setup: &Setup,
    reader: Reader,
    rate: Option<f64>,
    seconds: f64,
    round: usize,
) -> Outcome<Means> {
    let dir = setup.new_dir()?;
    let log = Log::open(dir.path())?;
    let reading = match reader {
        Reader::None => None,
        Reader::InProcess => {
            let tail = log.tail(TailFrom::First)?;
            Some(std::thread::spawn(|| mean_delay(tail)))
        }
        Reader::Elsewhere => {
            let mut command = Command::new(std::env::current_exe()?);
            command.args([CHILD, "read", "0"]).arg(dir.path()).stdout(Stdio::piped());
            let mut child = command.spawn()?;
            let mut lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
            lines.next().ok_or("the tail has not started")??;
            Some(std::thread::spawn(move || {
                let line = lines.next();
                child.wait()?;
                Ok(line.ok_or("the tail has failed")??.parse()?)
            }))
        }
    };
    let append = append_at_random(&log, rate, seconds, round)?;
    log.append(log.appended_seq().get().to_le_bytes())?;
    log.close()?;
    let delay = match reading {
        Some(thread) => thread.join().expect("the reader does not panic")?,
        None => 0.0,
    };
    Ok(Means { append, delay })
}

/// Appends records that begin with their time, and returns the mean latency.
fn append_at_random(log: &Log, rate: Option<f64>, seconds: f64, round: usize) -> Outcome<f64> {
    let mut rng = Rng::new(round as u64);
    let mut total = Duration::ZERO;
    let start = Instant::now();
    while log.appended_seq().get() == 0 || start.elapsed().as_secs_f64() < seconds {
        if let Some(rate) = rate {
            let uniform = rng.between(1, 1 << 32) as f64 / (1_u64 << 32) as f64;
            #[expect(clippy::disallowed_methods, reason = "the pauses are the load")]
            std::thread::sleep(Duration::from_secs_f64(-uniform.ln() / rate));
        }
        let mut record = [7; RECORD_BYTES];
        let begun = Instant::now();
        record[..8].copy_from_slice(&now_nanos()?.to_le_bytes());
        log.append(record)?;
        total += begun.elapsed();
    }
    Ok(total.as_secs_f64() * 1e3 / log.appended_seq().get() as f64)
}

/// Reads up to the short record that has the number of the others.
fn mean_delay(tail: Tail) -> Outcome<f64> {
    let mut total_nanos = 0;
    for (count, record) in (0..).zip(tail) {
        let record = record?;
        let (number, rest) = record.data().split_first_chunk().ok_or("a record is too short")?;
        let number = u64::from_le_bytes(*number);
        if rest.is_empty() {
            assert_eq!(number, count, "records are missing");
            return Ok(total_nanos as f64 / 1e6 / count as f64);
        }
        total_nanos += now_nanos()?.saturating_sub(number);
        assert_eq!(rest, [7; RECORD_BYTES - 8]);
    }
    Err("the last record is missing".into())
}

/// The wall clock, which is the only one that two processes share on every system.
fn now_nanos() -> Outcome<u64> {
    Ok(SystemTime::UNIX_EPOCH.elapsed()?.as_nanos() as u64)
}

pub(crate) fn child(_step: &str, _amount: u64, dir: &Path) -> Outcome<()> {
    let tail = Log::builder(dir).tail(TailFrom::First)?;
    println!("ready");
    println!("{}", mean_delay(tail)?);
    Ok(())
}

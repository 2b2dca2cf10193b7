//! Compares durable appends of ringwal, raft-engine and okaywal on one disk.
//!
//! All logs of a case are open at once and run in short time slices, in rotating order, so that a
//! change in the disk's speed affects them equally. Every acknowledged record is read back.

mod chart;
mod load;
mod logs;
mod records;

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Parser;

use crate::load::Sample;
use crate::records::Ledger;

const SLICES_PER_ROUND: u32 = 4;

#[derive(Parser)]
#[command(about = "Compares durable appends of ringwal, raft-engine and okaywal")]
struct Args {
    /// A directory on the disk to measure. The largest default case needs 4 GiB.
    dir: PathBuf,
    /// Cases of the form threads:COUNT:BYTES, optionally followed by a number of busy loops, as in
    /// threads:64:100:2.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "threads:1:100,threads:16:100,\
        threads:64:100,threads:256:100,threads:16:16384"
    )]
    cases: Vec<Case>,
    /// The number of rounds. The table shows their median and their range.
    #[arg(long, default_value = "5", value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// The measured time of each log in a round, in milliseconds.
    #[arg(long, default_value = "320", value_parser = clap::value_parser!(u64).range(4..=10_000))]
    millis: u64,
    /// Also draws the throughput as a bar chart in this file.
    #[arg(long)]
    svg: Option<PathBuf>,
}

/// Each thread appends a record, waits until it is durable, and repeats.
#[derive(Clone, Copy)]
struct Case {
    appenders: usize,
    size: usize,
    busy_loops: usize,
}

impl FromStr for Case {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Case> {
        let (kind, numbers) = text.split_once(':').unwrap_or_default();
        let numbers: Result<Vec<usize>, _> = numbers.split(':').map(str::parse).collect();
        let (appenders, size, busy_loops) = match (kind, numbers.as_deref()) {
            ("threads", Ok(&[count, size])) => (count, size, 0),
            ("threads", Ok(&[count, size, busy])) => (count, size, busy),
            _ => bail!("expected threads:COUNT:BYTES"),
        };
        ensure!((1..=1024).contains(&appenders), "expected 1 to 1024 threads");
        ensure!((records::STAMP_BYTES..=65_536).contains(&size), "expected 16 to 65536 bytes");
        ensure!(busy_loops <= 256, "expected at most 256 busy loops");
        Ok(Case { appenders, size, busy_loops })
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let busy =
            if self.busy_loops > 0 { format!(":{}", self.busy_loops) } else { String::new() };
        f.pad(&format!("threads:{}:{}{busy}", self.appenders, self.size))
    }
}

/// The samples of one log, one per round.
struct Row {
    name: &'static str,
    rounds: Vec<Sample>,
}

fn main() -> Result<()> {
    let args = Args::parse();
    println!(
        "{:<17} {:<11} {:>9} {:>17} {:>7} {:>7} {:>7} {:>10}",
        "case", "log", "appends/s", "range", "MiB/s", "p99-us", "ringwal", "range"
    );
    let mut results = Vec::new();
    for &case in &args.cases {
        let rows = measure(&args, case).with_context(|| format!("case {case}"))?;
        print(case, &rows);
        results.push((case, rows));
    }
    println!("ringwal: its throughput as a multiple of that row's; all records were verified");
    let Some(path) = &args.svg else { return Ok(()) };
    chart::draw(path, &results).with_context(|| format!("cannot write {}", path.display()))
}

fn measure(args: &Args, case: Case) -> Result<Vec<Row>> {
    let dir = tempfile::tempdir_in(&args.dir)?;
    let slice = Duration::from_millis(args.millis) / SLICES_PER_ROUND;
    // The peers never reuse space, so they get enough for 400,000 appends/s or 700 MB/s.
    let bytes_per_milli = (400 * (case.size as u64 + 40)).min(700_000);
    let peer_bytes = bytes_per_milli * args.millis * u64::from(args.rounds + 1);
    let mut logs = logs::open_all(dir.path(), peer_bytes)?;
    let mut ledgers: Vec<_> = logs.iter().map(|_| Ledger::new(case.appenders, case.size)).collect();
    let mut rows: Vec<_> = logs.iter().map(|&(name, _)| Row { name, rounds: Vec::new() }).collect();
    for round in 0..args.rounds {
        let mut samples: Vec<_> = logs.iter().map(|_| Sample::new()).collect();
        for turn in 0..SLICES_PER_ROUND {
            let first = (round + turn) as usize;
            for at in (first..first + logs.len()).map(|at| at % logs.len()) {
                let ((name, log), ledger) = (&logs[at], &mut ledgers[at]);
                samples[at].add(load::run(log, ledger, slice, case.busy_loops).context(*name)?);
                log.recycle(ledger).context(*name)?;
            }
        }
        rows.iter_mut().zip(samples).for_each(|(row, sample)| row.rounds.push(sample));
    }
    for ((name, log), mut ledger) in logs.drain(..).zip(ledgers) {
        log.close_and_read(&mut ledger).and_then(|()| ledger.finish()).context(name)?;
    }
    Ok(rows)
}

/// Prints one line per log. The first row is ringwal's.
fn print(case: Case, rows: &[Row]) {
    for Row { name, rounds } in rows {
        let [low, rate, high] = spread(rounds.iter().map(Sample::per_second));
        let [_, p99, _] = spread(rounds.iter().map(Sample::p99_micros));
        let ratios = rows[0].rounds.iter().zip(rounds);
        let [worst, ratio, best] =
            spread(ratios.map(|(own, it)| own.per_second() / it.per_second()));
        println!(
            "{case:<17} {name:<11} {rate:>9.0} {:>17} {:>7.1} {p99:>7.0} {ratio:>7.2} {:>10}",
            format!("{low:.0}..{high:.0}"),
            rate * case.size as f64 / f64::from(1 << 20),
            format!("{worst:.2}..{best:.2}"),
        );
    }
}

/// The minimum, the median and the maximum.
fn spread(values: impl Iterator<Item = f64>) -> [f64; 3] {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    [0, values.len() / 2, values.len() - 1].map(|at| values[at])
}

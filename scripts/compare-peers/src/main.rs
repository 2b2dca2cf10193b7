//! Compares durable appends of ringwal and other logs on one disk.
//!
//! A file's speed depends on where it lies on the disk, so each round makes new files. Its logs are
//! open at once and run in short time slices, in rotating order, so that a change in the disk's
//! speed affects them equally. Then each log is reopened, and its records are verified.

mod case;
mod chart;
mod load;
mod logs;
mod records;
mod results;
mod tables;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Parser, value_parser};

use crate::case::Case;
use crate::load::Sample;
use crate::logs::{AnyLog, Kind};
use crate::records::Ledger;
use crate::results::Comparison;

const SLICES_PER_ROUND: u32 = 4;

#[derive(Parser)]
#[command(about = "Compares durable appends of ringwal and other logs, and prints Markdown tables")]
struct Args {
    /// A directory on the disk to measure. The default options need 1.5 GiB.
    dir: PathBuf,
    /// Cases of the form threads:COUNT:BYTES or tasks:COUNT:BYTES, optionally followed by a number
    /// of busy loops, as in threads:64:100:2.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "threads:1:100,threads:4:100,threads:16:100,threads:64:100,\
        threads:256:100,threads:16:16384,tasks:16:100,tasks:256:100,tasks:1000:100"
    )]
    cases: Vec<Case>,
    /// The number of rounds. The tables show their median.
    #[arg(long, default_value = "7", value_parser = value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// The measured time of each log in a round, in milliseconds.
    #[arg(long, default_value = "320", value_parser = value_parser!(u64).range(4..=10_000))]
    millis: u64,
    /// The space that each log fills with zeros before a round, in MiB.
    #[arg(long, default_value = "256", value_parser = value_parser!(u64).range(128..4096))]
    prefill_mib: u64,
    /// Also draws the throughput as a bar chart in this file.
    #[arg(long)]
    svg: Option<PathBuf>,
}

/// One log in one round.
struct Contender {
    name: &'static str,
    log: Arc<AnyLog>,
    ledger: Ledger,
    sample: Sample,
}

fn main() -> Result<()> {
    let args = Args::parse();
    let mut comparisons = Vec::new();
    for &case in &args.cases {
        eprintln!("measuring {case}");
        comparisons.push(measure(&args, case).context(case)?);
    }
    print!("{}", tables::markdown(&comparisons, args.rounds));
    let Some(path) = &args.svg else { return Ok(()) };
    chart::draw(path, &comparisons).with_context(|| format!("cannot write {}", path.display()))
}

fn measure(args: &Args, case: Case) -> Result<Comparison> {
    let kinds = logs::kinds(case.driver);
    let mut comparison = Comparison::new(case, kinds.iter().map(|kind| kind.name));
    for round in 0..args.rounds as usize {
        // The file system may reuse the last round's blocks, so the order of creation rotates too.
        let shift = round % kinds.len();
        let mut order = kinds.to_vec();
        order.rotate_left(shift);
        let mut samples = run_round(args, case, &order)?;
        samples.rotate_right(shift);
        comparison.add_round(samples);
    }
    Ok(comparison)
}

/// Returns a sample for each of `kinds`.
fn run_round(args: &Args, case: Case, kinds: &[Kind]) -> Result<Vec<Sample>> {
    let dir = tempfile::tempdir_in(&args.dir)?;
    let prefill_bytes = args.prefill_mib << 20;
    let mut contenders = Vec::new();
    for &Kind { name, open } in kinds {
        let log = Arc::new(open(&dir.path().join(name), prefill_bytes).context(name)?);
        let ledger = Ledger::new(case.appenders, case.size);
        contenders.push(Contender { name, log, ledger, sample: Sample::new() });
    }
    let slice = Duration::from_millis(args.millis) / SLICES_PER_ROUND;
    for turn in 0..SLICES_PER_ROUND as usize {
        for at in turn..turn + kinds.len() {
            let Contender { name, log, ledger, sample } = &mut contenders[at % kinds.len()];
            sample.add(load::run(log, ledger, case, slice).context(*name)?);
        }
    }
    let finish = |Contender { name, log, mut ledger, sample }| {
        // A log that had to grow was measured at a disadvantage. A header has less than 64 bytes.
        let used_bytes = ledger.count() * (case.size as u64 + 64);
        ensure!(used_bytes <= prefill_bytes, "{name} outgrew its files; raise --prefill-mib");
        ensure!(sample.per_second() > 0.0, "{name} acknowledged nothing in time; raise --millis");
        let log = Arc::into_inner(log).expect("the appenders have ended");
        log.reopen_and_read(&mut ledger).and_then(|()| ledger.finish()).context(name)?;
        Ok(sample)
    };
    contenders.into_iter().map(finish).collect()
}

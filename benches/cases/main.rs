//! Compares ringwal with the simplest code that does the same work, and checks each ratio against
//! its goal. Exits with 1 if a goal is missed.
//!
//! ```text
//! cargo bench --features cli --bench cases [-- CASE...]
//! ```
//!
//! The logs are on the disk of the build directory, or in `RINGWAL_BENCH_DIR`. That of `contention`
//! is in `/dev/shm`, or in `RINGWAL_BENCH_TMPFS`. `RINGWAL_BENCH_MIB` sets the size of the logs
//! that `get` and `scan` read; the default is 256.

mod command;
mod contention;
mod paced;
mod reads;
mod records;
mod rounds;

use std::env;
use std::process::ExitCode;

use rounds::{Figure, Outcome, Setup};

/// A case prints its details, and returns the figures that have a goal.
type Case = fn(&Setup) -> Outcome<Vec<Figure>>;

const CASES: [(&str, Case); 7] = [
    ("threads", command::threads),
    ("tasks", command::tasks),
    ("paced", paced::paced),
    ("ingest", command::ingest),
    ("contention", contention::contention),
    ("get", reads::get),
    ("scan", reads::scan),
];

fn main() -> Outcome<ExitCode> {
    // Cargo adds `--bench`.
    let wanted: Vec<String> = env::args().skip(1).filter(|arg| !arg.starts_with("--")).collect();
    let names = CASES.map(|(name, _)| name);
    if let Some(unknown) = wanted.iter().find(|name| !names.contains(&name.as_str())) {
        return Err(format!("there is no case {unknown}; choose from {}", names.join(", ")).into());
    }
    let mib: u32 = match env::var("RINGWAL_BENCH_MIB") {
        Ok(text) => text.parse().ok().filter(|mib| (1..=65_536).contains(mib)),
        Err(_) => Some(256),
    }
    .ok_or("RINGWAL_BENCH_MIB: expected 1 to 65536")?;
    let dir = env::var_os("RINGWAL_BENCH_DIR").unwrap_or(env!("CARGO_TARGET_TMPDIR").into());
    let tmpfs = env::var_os("RINGWAL_BENCH_TMPFS").unwrap_or("/dev/shm".into());
    let setup = Setup { dir: dir.into(), tmpfs: tmpfs.into(), log_bytes: u64::from(mib) << 20 };

    let mut figures = Vec::new();
    for (name, case) in CASES {
        if wanted.is_empty() || wanted.iter().any(|wanted| wanted == name) {
            figures.extend(case(&setup)?);
        }
    }
    println!();
    figures.iter().for_each(|figure| println!("{figure}"));
    Ok(if figures.iter().all(Figure::is_met) { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

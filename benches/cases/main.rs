//! Compares ringwal with the simplest code that does the same work, and checks each ratio against
//! its bound. Exits with 1 if one is worse by more than noise. A bound is loosened only if the last
//! release fails it too, in the same run.
//!
//! Passing does not mean winning: the summary marks each ratio that loses to its baseline.
//!
//! ```text
//! cargo bench --features cli --bench cases [-- CASE...]
//! ```
//!
//! The logs are on the disk of the build directory, or in `RINGWAL_BENCH_DIR`. Those of
//! `contention`, `store-pauses` (4 GiB) and `streams-pauses`, and the copies of `standby` and
//! `beside`, are in `/dev/shm`, or in `RINGWAL_BENCH_TMPFS`. `RINGWAL_BENCH_MIB` sets the size of
//! the logs that are read, copied and opened; the default is 256. `replay` and `compaction` take
//! four times that, and `backlog` and `beside` half. `RINGWAL_BENCH_DISK`, which
//! `scripts/slow-disk/run.sh` sets, selects the bounds for that disk.
//!
//! An argument such as `threads:200:1` replaces the default loads of the case `loads`, and
//! `RINGWAL_BENCH_SECONDS` sets the time for each load.

mod command;
mod confirmed;
mod contention;
mod delay;
mod failover;
mod files;
mod large;
#[cfg(ringwal_uring)]
mod limit;
#[cfg(target_os = "linux")]
mod loads;
mod machine;
mod process;
mod reads;
mod records;
#[cfg(target_os = "linux")]
mod replay;
mod rounds;
mod shipping;
mod unattended;
mod unsynced;

// The loops that generate a load are those of `ringwal bench`.
#[cfg(target_os = "linux")]
#[allow(dead_code, unused_imports, reason = "its tests do not run here")]
#[path = "../../src/bin/ringwal/lab/measure/load/arrivals.rs"]
mod arrivals;
#[cfg(target_os = "linux")]
#[path = "../../src/bin/ringwal/util"]
mod util {
    pub(crate) mod random;
}
#[path = "../../src/bin/ringwal/lab/measure/load/window.rs"]
mod window;

use std::env;
use std::path::Path;
use std::process::ExitCode;

#[cfg(ringwal_uring)]
use limit::limit;
use rounds::{Figure, Outcome, Setup};
#[cfg(target_os = "linux")]
use {
    loads::backlog::backlog, loads::beside::beside, loads::compaction::compaction,
    loads::growth::growth, loads::loads, loads::standby::standby, replay::replay,
};
#[cfg(not(target_os = "linux"))]
use {
    skip as backlog, skip as beside, skip as compaction, skip as growth, skip as loads,
    skip as replay, skip as standby,
};

#[cfg(not(ringwal_uring))]
fn limit(_: &Setup) -> Outcome<Vec<Figure>> {
    println!("SKIPPED limit: this build has no io_uring");
    Ok(Vec::new())
}

#[cfg(not(target_os = "linux"))]
fn skip(_: &Setup) -> Outcome<Vec<Figure>> {
    println!(
        "SKIPPED backlog, beside, compaction, growth, loads, replay, standby: they need Linux"
    );
    Ok(Vec::new())
}

/// A case prints its details, and returns the figures that have a bound.
type Case = fn(&Setup) -> Outcome<Vec<Figure>>;

const CASES: [(&str, Case); 40] = [
    ("loads", loads),
    ("threads", command::threads),
    ("tasks", command::tasks),
    ("limit", limit),
    ("growing", command::growing),
    ("growth", growth),
    ("ingest", command::ingest),
    ("contention", contention::contention),
    ("get", reads::get),
    ("scan", reads::scan),
    ("replay", replay),
    ("ingest-consumer", unattended::ingest_with_consumer),
    ("retention", unattended::retention),
    ("backlog", backlog),
    ("beside", beside),
    ("compaction", compaction),
    ("delay", delay::delay),
    ("held-segments", unattended::held_segments),
    ("follower", shipping::follower),
    ("lag", shipping::lag),
    ("stopped-follower", shipping::stopped_follower),
    ("confirmed-latency", confirmed::latency),
    ("confirmed-threads", confirmed::threads),
    ("confirmed-distant", confirmed::distant),
    ("confirmed-bulk", confirmed::bulk),
    ("confirmed-ship", confirmed::ship),
    ("confirmed-mixed", confirmed::mixed),
    ("confirmed-tasks", confirmed::tasks),
    ("standby", standby),
    ("puts", unsynced::puts),
    ("rejoin", failover::rejoin),
    ("execute", machine::execute),
    ("snapshot", machine::snapshot),
    ("snapshot-memory", machine::process::memory),
    ("snapshot-keys", machine::keys::run),
    ("restart", machine::process::restart),
    ("store-memory", large::memory::store),
    ("streams-memory", large::memory::streams),
    ("store-pauses", large::pauses::store),
    ("streams-pauses", large::pauses::streams),
];

/// Runs a step of a case in a child process, given an amount and a directory.
type Child = fn(&str, u64, &Path) -> Outcome<()>;

const CHILDREN: [(&str, Child); 4] = [
    (delay::CHILD, delay::child),
    (machine::keys::CHILD, machine::keys::child),
    (machine::process::CHILD, machine::process::child),
    (large::memory::CHILD, large::memory::child),
];

fn main() -> Outcome<ExitCode> {
    // Cargo adds `--bench`.
    let wanted: Vec<String> = env::args().skip(1).filter(|arg| !arg.starts_with("--")).collect();
    if let [first, step, amount, dir] = &wanted[..]
        && let Some((_, child)) = CHILDREN.iter().find(|(name, _)| name == first)
    {
        child(step, amount.parse()?, dir.as_ref())?;
        return Ok(ExitCode::SUCCESS);
    }
    let (loads, mut wanted): (Vec<_>, _) = wanted.into_iter().partition(|arg| arg.contains(':'));
    if !loads.is_empty() {
        wanted.push("loads".to_owned());
    }
    let names = CASES.map(|(name, _)| name);
    if let Some(unknown) = wanted.iter().find(|name| !names.contains(&name.as_str())) {
        return Err(format!("there is no case {unknown}; choose from {}", names.join(", ")).into());
    }
    // A larger log would exceed the default limit of a follower.
    let mib: u32 = match env::var("RINGWAL_BENCH_MIB") {
        Ok(text) => text.parse().ok().filter(|mib| (16..=900).contains(mib)),
        Err(_) => Some(256),
    }
    .ok_or("RINGWAL_BENCH_MIB: expected 16 to 900")?;
    let dir = env::var_os("RINGWAL_BENCH_DIR").unwrap_or(env!("CARGO_TARGET_TMPDIR").into());
    let tmpfs = env::var_os("RINGWAL_BENCH_TMPFS").unwrap_or("/dev/shm".into());
    let disk = env::var("RINGWAL_BENCH_DISK").unwrap_or("local".to_owned());
    let log_bytes = u64::from(mib) << 20;
    let setup = Setup { dir: dir.into(), disk, tmpfs: tmpfs.into(), log_bytes, loads };

    let mut figures = Vec::new();
    for (name, case) in CASES {
        if wanted.is_empty() || wanted.iter().any(|wanted| wanted == name) {
            figures.extend(case(&setup)?);
        }
    }
    println!();
    figures.iter().for_each(|figure| println!("{figure}"));
    Ok(if figures.iter().all(Figure::passes) { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

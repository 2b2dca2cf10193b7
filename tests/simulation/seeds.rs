//! Chooses the seeds of a randomized simulation.
//!
//! | variable | seeds |
//! |---|---|
//! | none | a fixed range from 0, so every run tests the same cases |
//! | `RINGWAL_SIM_SEEDS=n` | `0..n` |
//! | `RINGWAL_SIM_SEED=n` | only `n`, to replay a failure |
//! | `RINGWAL_SIM_SECONDS=n` | fresh seeds for `n` seconds, starting at `RINGWAL_SIM_FROM` if set |
//!
//! `RINGWAL_SIM_VERBOSE=1` prints each seed before it runs, to find one that hangs.

use std::time::{Duration, Instant, SystemTime};

/// The number of seeds of a simulation with power cuts, unless the environment sets another.
pub(crate) const DEFAULT: u64 = 300;

/// The seeds to run: `0..default` unless the environment says otherwise.
pub(crate) fn seeds(default: u64) -> impl Iterator<Item = u64> {
    let seconds = number("RINGWAL_SIM_SECONDS");
    let range = match (number("RINGWAL_SIM_SEED"), seconds) {
        (Some(seed), _) => seed..=seed,
        (None, Some(_)) => number("RINGWAL_SIM_FROM").unwrap_or_else(fresh_seed)..=u64::MAX,
        (None, None) => 0..=number("RINGWAL_SIM_SEEDS").unwrap_or(default).max(1) - 1,
    };
    let (first, started) = (*range.start(), Instant::now());
    let limit = seconds.map_or(Duration::MAX, Duration::from_secs);
    let is_verbose = number("RINGWAL_SIM_VERBOSE").is_some();
    range.take_while(move |seed| *seed == first || started.elapsed() < limit).inspect(move |seed| {
        if is_verbose {
            eprintln!("seed {seed}");
        }
    })
}

/// The distance between the calls at which a slow test injects one fault. The gate and long runs
/// try each fault at every call.
pub(crate) fn call_stride() -> u64 {
    let thorough = ["RINGWAL_SIM_EVERY_CALL", "RINGWAL_SIM_SECONDS", "RINGWAL_SIM_SEEDS"];
    if thorough.into_iter().any(|name| number(name).is_some()) { 1 } else { 4 }
}

/// Runs each seed. If one panics, fails with the command that replays it.
pub(crate) fn assert_each_seed(default: u64, mut run: impl FnMut(u64) + Send) {
    for seed in seeds(default) {
        // A thread's earlier async calls decide when its next ones yield, so a seed repeats its
        // history only on a new thread.
        let outcome = std::thread::scope(|scope| scope.spawn(|| run(seed)).join());
        assert!(outcome.is_ok(), "replay with: {}", replay_command(seed));
    }
}

/// The command that runs the current test with only this seed.
pub(crate) fn replay_command(seed: u64) -> String {
    let thread = std::thread::current();
    let test = thread.name().filter(|name| *name != "main").unwrap_or_default();
    format!("RINGWAL_SIM_SEED={seed} cargo test --all-features --test simulation {test}")
}

pub(crate) fn number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} is {text:?}, expected a whole number")))
}

fn fresh_seed() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_micros() as u64
}

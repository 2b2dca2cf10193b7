//! Damage: every kind of it, at every place of logs of several shapes.
//!
//! A model that was kept while the log was written decides which outcomes are allowed, not
//! recovery: no acknowledged record with evidence left on the disk disappears silently.
//!
//! A run samples places of each kind by a seed, and prints a table of the outcomes.
//! `RINGWAL_DAMAGE_SEED=n` changes the sample. `RINGWAL_DAMAGE_PLACES` sets the number of places
//! per kind and shape, or `all`, as `ci/nightly.sh damage` does.

#![allow(clippy::disallowed_methods, reason = "`Path::exists` will do for an assertion")]
#![allow(clippy::unwrap_used, reason = "the helpers of a test file are tests")]

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use check::{Checker, Outcome};
use kinds::{KINDS, apply, edits, mix};
use model::Shape;
use table::Table;

mod check;
mod combined;
mod kinds;
mod making;
mod model;
mod salvage;
mod shapes;
mod table;

/// How many places of one kind a usual run takes in one shape.
const PLACES: usize = 20;

// Checks promise 12.
#[test]
fn nothing_with_a_witness_is_lost_in_silence_whatever_is_damaged() {
    let seed = number_from_env("RINGWAL_DAMAGE_SEED").unwrap_or(1);
    let all = std::env::var("RINGWAL_DAMAGE_PLACES").is_ok_and(|text| text == "all");
    let places = number_from_env("RINGWAL_DAMAGE_PLACES").map_or(PLACES, |places| places as usize);
    let places = if all { usize::MAX } else { places };
    println!("seed {seed}: RINGWAL_DAMAGE_SEED={seed} cargo test --all-features --test damage");

    let (shapes, sisters) = (shapes::all(b'a'), shapes::all(b'b'));
    let (table, broken) = (Mutex::new(Table::default()), Mutex::new(Vec::new()));
    let next = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        let work = || {
            while let Some(job) = job(&next, shapes.len()) {
                let (shape, sister) = (&shapes[job.0], &sisters[job.0]);
                let (outcomes, failures) = run(shape, sister, KINDS[job.1], places, seed);
                table.lock().unwrap().add(shape.name, KINDS[job.1], &outcomes);
                broken.lock().unwrap().extend(failures);
            }
        };
        let threads: Vec<_> = (0..2).map(|_| scope.spawn(work)).collect();
        threads.into_iter().for_each(|thread| thread.join().unwrap());
    });
    let table = table.into_inner().unwrap();
    println!("{table}");
    let broken = broken.into_inner().unwrap();
    let some: Vec<_> = broken.iter().step_by(broken.len().div_ceil(30).max(1)).collect();
    assert!(broken.is_empty(), "seed {seed}, {} promises broken: {some:#?}", broken.len());
    assert!(table.total(Outcome::Refused) > table.total(Outcome::TornTail), "{table}");
    assert_little_memory();
}

fn number_from_env(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// The next kind of damage to the next shape.
fn job(next: &AtomicUsize, shapes: usize) -> Option<(usize, usize)> {
    let number = next.fetch_add(1, Ordering::Relaxed);
    (number < shapes * KINDS.len()).then(|| (number / KINDS.len(), number % KINDS.len()))
}

/// Damages a shape in several places, one at a time. Returns the outcomes and the violations.
fn run(
    shape: &Shape,
    sister: &Shape,
    kind: &str,
    places: usize,
    seed: u64,
) -> (Vec<Outcome>, Vec<String>) {
    let edits = edits(shape, kind);
    let stride = edits.len().div_ceil(places).max(1);
    let start = mix(seed, edits.len() as u64) as usize % stride;
    let checker = Checker::new(shape, sister);
    let (mut outcomes, mut broken) = (Vec::new(), Vec::new());
    for (index, edit) in edits.iter().enumerate().skip(start).step_by(stride) {
        let files = apply(edit, shape, sister, mix(seed, index as u64));
        match catch_unwind(AssertUnwindSafe(|| checker.check(edit, &files))) {
            Ok(Ok(outcome)) => outcomes.push(outcome),
            Ok(Err(what)) => broken.push(format!("{}: {edit:?}: {what}", shape.name)),
            Err(_) => broken.push(format!("{}: {edit:?}: panics, see above", shape.name)),
        }
    }
    (outcomes, broken)
}

/// No log has more than a few MiB, so high memory use means that a damaged length was trusted.
fn assert_little_memory() {
    const PEAK_KIB_MAX: u64 = 256 * 1024;
    let Ok(status) = std::fs::read_to_string("/proc/self/status") else {
        support::skipped!("assert_little_memory: there is no /proc");
        return;
    };
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    let peak_kib: u64 = line.trim().trim_end_matches(" kB").parse().unwrap();
    assert!(peak_kib < PEAK_KIB_MAX, "{peak_kib} KiB");
}

//! Random runs of a log and of an event log on a simulated disk, with power cuts at any moment,
//! against a model; and every fault at every call.
//!
//! With `RINGWAL_SIM_SEED`, `RINGWAL_SIM_STEPS` replays only some steps of that seed.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Once;
use std::time::{Duration, Instant};

use events::Events;
use faults::{FAULTS, LINK_SCENARIOS, SCENARIOS, Scenario};
use model::Broken;
use steps::{Steps, shrink};
use world::{Figures, World};

use crate::seeds::{self, number};

mod acts;
mod clocks;
mod descriptors;
mod directory;
mod events;
mod faults;
mod follow;
mod found;
mod model;
mod promises;
mod reads;
mod steps;
mod world;

/// Regression seeds for three bugs: a torn write of `state` completed by a later one; a truncated
/// segment that reappears; a close that hangs after the queue failed. Their runs change whenever
/// the test draws random numbers differently, so `found` keeps the exact cases.
const KEPT: [u64; 8] = [1619, 200770, 75, 100093, 200619, 2, 100029, 200046];

/// How a run failed, its events, and the steps it took.
struct Failure {
    broken: String,
    story: Vec<String>,
    taken: BTreeSet<u64>,
}

/// Runs a seed, or only the given steps of it.
type Live = fn(seed: u64, steps: Steps, tell: bool) -> Result<Figures, Failure>;

fn live_log(seed: u64, steps: Steps, tell: bool) -> Result<Figures, Failure> {
    live_in(World::new(seed, steps), tell)
}

fn live_with_links(seed: u64, steps: Steps, tell: bool) -> Result<Figures, Failure> {
    live_in(World::new(seed, steps).with_links(seed), tell)
}

fn live_in(mut world: World, tell: bool) -> Result<Figures, Failure> {
    if tell {
        world.tell_all();
    }
    let outcome = survive(|| world.run());
    let (calls, taken) = (world.disk.trace(), world.path.taken);
    world.story.extend(calls.into_iter().rev().take(12).rev());
    let story = world.story;
    outcome.map(|()| world.figures).map_err(|broken| Failure { broken, story, taken })
}

fn live_events(seed: u64, steps: Steps, tell: bool) -> Result<Figures, Failure> {
    let mut events = Events::new(seed, steps);
    events.telling = tell;
    let outcome = survive(|| events.run());
    let (story, taken) = (events.story, events.path.taken);
    outcome.map(|()| events.figures).map_err(|broken| Failure { broken, story, taken })
}

/// The message of a panic.
fn survive<T>(run: impl FnOnce() -> Result<T, Broken>) -> Result<T, Broken> {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or(panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        Err(text.unwrap_or_else(|| "it panicked".to_owned()))
    })
}

thread_local! {
/// Whether panics of this thread are not printed.
    static IS_QUIET: Cell<bool> = const { Cell::new(false) };
}

/// Shrinks the failing run of a seed, and panics with the shortest one found.
fn report(live: Live, seed: u64, failure: Failure) -> ! {
    const PATIENCE: Duration = Duration::from_secs(20);
    // Otherwise a run that panics would print the panic at each attempt.
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let usual = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            if !IS_QUIET.get() {
                usual(info);
            }
        }));
    });
    IS_QUIET.set(true);
    let total = failure.taken.len();
    let fails = |steps: &BTreeSet<u64>| live(seed, Steps::Only(steps.clone()), false).is_err();
    let steps = Steps::Only(shrink(failure.taken, PATIENCE, fails));
    let shortest = live(seed, steps.clone(), true).err();
    IS_QUIET.set(false);
    let (broken, story) = shortest.map_or((failure.broken, failure.story), |f| (f.broken, f.story));
    for line in &story {
        eprintln!("  {line}");
    }
    let replay = seeds::replay_command(seed);
    panic!(
        "seed {seed}, shrunk from {total} steps: {broken}\n\
         replay with: RINGWAL_SIM_STEPS={steps} {replay}"
    );
}

fn assert_lives_break_no_promise(live: Live, default_seeds: u64) {
    if let Some(seed) = number("RINGWAL_SIM_SEED") {
        let steps = std::env::var("RINGWAL_SIM_STEPS").map(|steps| steps.parse().unwrap());
        if let Err(failure) = live(seed, steps.unwrap_or_default(), false) {
            report(live, seed, failure);
        }
        return;
    }
    let started = Instant::now();
    let mut total = Figures::default();
    let mut runs = 0;
    for seed in seeds::seeds(default_seeds) {
        match live(seed, Steps::All, false) {
            Ok(figures) => total.add(figures),
            Err(failure) => report(live, seed, failure),
        }
        runs += 1;
    }
    let rate = total.crashes as f64 / started.elapsed().as_secs_f64();
    println!("{runs} seeds, {total:?}, {rate:.0} crashes a second");
    assert!(total.crashes > 0, "nothing crashed");
}

/// Injects transient and permanent faults at every call of every scenario. The gate and a long run
/// try each fault at each call; otherwise each fault meets every fourth call.
#[track_caller]
fn assert_faults_are_told(seed: u64, world: fn(u64) -> World, scenarios: &[Scenario]) {
    let stride = seeds::call_stride();
    let (mut runs, mut struck) = (0u64, 0u64);
    let cases = scenarios.iter().flat_map(|s| FAULTS.map(|fault| (s, fault)));
    for ((scenario, fault), nth) in cases.zip(seed..) {
        for for_good in [false, true] {
            let (mut at, mut came) = ((nth + 2 * u64::from(for_good)) % stride, true);
            while came {
                assert!(at < 100_000, "the scenario never ends");
                let run = || world(seed).run_with(scenario, (at, fault, for_good));
                came = survive(run).unwrap_or_else(|broken| {
                    let name = scenario.name;
                    panic!("seed {seed}, {name}: {fault} at {at}, for good: {for_good}: {broken}")
                });
                at += stride;
                runs += 1;
                struck += u64::from(came);
            }
        }
    }
    println!("{runs} runs, {struck} with a fault");
    assert!(struck > 1000, "only {struck} faults in {runs} runs");
}

// Checks promises 1 and 7.
#[test]
fn a_fault_at_any_call_is_told_and_loses_nothing_with_linked_syncs() {
    assert_faults_are_told(3, faults::world, SCENARIOS);
}

// Checks promises 1 and 7.
#[test]
fn a_fault_at_any_call_is_told_and_loses_nothing_with_dsync() {
    assert_faults_are_told(1, faults::world, SCENARIOS);
}

// Checks promises 1 and 7.
#[test]
fn a_fault_at_any_call_is_told_and_loses_nothing_with_write_then_sync() {
    assert_faults_are_told(2, faults::world, SCENARIOS);
}

#[test]
fn a_fault_at_any_call_is_told_and_loses_nothing_on_a_disk_like_that_of_windows() {
    assert_faults_are_told(8, faults::world, SCENARIOS);
}

#[test]
fn a_fault_at_any_call_is_told_and_loses_nothing_with_a_ballast_and_hard_links() {
    assert_faults_are_told(5, |seed| faults::world(seed).with_links(seed), LINK_SCENARIOS);
}

// Checks promise 12.
#[test]
fn a_wrong_read_is_named_and_hides_nothing_that_has_a_later_witness() {
    let mut counts = [0; 5];
    let usual = 0..support::short_or_full(12, 40);
    for seed in number("RINGWAL_SIM_SEED").map_or(usual, |seed| seed..seed + 1) {
        if let Err(broken) = reads::try_all(seed, &mut counts) {
            panic!("RINGWAL_SIM_SEED={seed}: {broken}");
        }
    }
    let [_, whole, corrupt, shorter, state] = counts;
    println!("whole {whole}, an error {corrupt}, without a witness {shorter}, of state {state}");
    assert!(whole > 0 && corrupt > 0 && shorter > 0);
}

// Checks promise 1.
#[test]
fn kept_seeds_break_no_promise() {
    for seed in KEPT {
        if let Err(failure) = live_log(seed, Steps::All, false) {
            report(live_log, seed, failure);
        }
    }
}

// Checks promises 1, 2, 3, 4, 5, 6, 8, 9, 11 and 24.
#[test]
fn random_lives_break_no_promise() {
    assert_lives_break_no_promise(live_log, seeds::DEFAULT);
}

#[test]
fn random_lives_with_a_ballast_and_hard_links_break_no_promise() {
    assert_lives_break_no_promise(live_with_links, 40);
}

// Checks promise 1.
#[test]
fn random_lives_of_an_event_log_break_no_promise() {
    assert_lives_break_no_promise(live_events, seeds::DEFAULT);
}

//! Writers that are killed at any moment, one after the other, in one directory that lives through
//! all of them: no acknowledged record is lost, none is invented, and the log takes new ones.
//!
//! A writer is this program again, running the same test. It is killed at a random moment,
//! or right before or inside the n-th system call of an operation (`kill/points.rs`). After each
//! death the directory is read without changing it, and compared with the writer's lines;
//! the next writer's opening has to show the same.
//!
//! `RINGWAL_KILL_CYCLES=n` runs more cycles, `RINGWAL_KILL_SEED=n` others.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "the helpers of a test file are tests")]

use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::{Duration, Instant};

use points::Point;
use process::{Deaths, Moment, number, tell};
use ringwal::Strategy;
use support::crash::model::{Death, Found, Model};
use support::crash::workload::{Life, OPERATIONS, Witness, live};
use support::rng::Rng;

mod points;
mod process;
mod streams;

const CYCLES: u64 = 80;
const SEED: u64 = 1;
const STEPS_MAX: u64 = 25;

/// How a writer ends.
#[derive(Clone, Debug)]
enum End {
    /// By a signal from this process.
    Moment(Moment),
    /// At a point of an operation, by a signal to itself.
    Point { operation: &'static str, point: Point },
}

/// One writer process, as its command line describes it.
#[derive(Clone, Debug)]
struct Plan {
    life: Life,
    end: End,
}

impl Plan {
    /// The plan of a cycle: backends and strategies take turns, the rest is chance.
    fn new(dir: &Path, seed: u64, cycle: u64, uring: bool) -> Plan {
        let mut rng = Rng::new(seed.wrapping_mul(1_000_003).wrapping_add(cycle));
        let strategy = Strategy::ALL[(cycle / 2) as usize % Strategy::ALL.len()];
        let strategies = match cycle % 2 {
            0 if uring => vec![Some(strategy)],
            _ => vec![None],
        };
        let operation = rng.pick(&OPERATIONS);
        let end = match rng.percent(25) {
            true => {
                let lines = rng.pick(&[0, 1, 10, 100, 300]);
                let more = Duration::from_micros(rng.below(2000));
                End::Moment(Moment { lines: rng.below(lines + 1), more })
            }
            false => {
                let most = if operation == "append" { 120 } else { 40 };
                let inside = Duration::from_micros(rng.below(300));
                let after = rng.percent(50).then_some(inside);
                End::Point { operation, point: Point { call: 1 + rng.below(most), after } }
            }
        };
        let favourite = match end {
            End::Moment(_) => None,
            End::Point { .. } => Some(operation),
        };
        let steps = rng.between(1, STEPS_MAX);
        let (seed, number) = (rng.next_u64(), cycle as u32);
        Plan {
            life: Life { dir: dir.to_path_buf(), seed, number, steps, favourite, strategies },
            end,
        }
    }

    fn start(&self, seed: u64) -> Child {
        let uring = self.life.strategies[0].map_or("", |_| "1");
        process::start(
            TEST,
            &[
                ("RINGWAL_WRITER", format!("{seed} {}", self.life.number)),
                ("RINGWAL_WRITER_DIR", self.life.dir.to_str().unwrap().to_owned()),
                ("RINGWAL_WRITER_URING", uring.to_owned()),
            ],
        )
    }
}

/// Prints the lines of a writer.
struct Teller {
    operation: Option<&'static str>,
}

impl Witness for Teller {
    fn tell(&self, line: String) {
        tell(&line);
    }

    fn begins(&self, operation: &'static str) {
        if self.operation == Some(operation) {
            points::arm(true);
        }
    }

    fn ended(&self, operation: &'static str) {
        if self.operation == Some(operation) {
            points::arm(false);
        }
    }
}

/// The process that the test starts and kills.
fn write(which: &str) {
    let (seed, cycle) = which.split_once(' ').unwrap();
    let dir = PathBuf::from(std::env::var("RINGWAL_WRITER_DIR").unwrap());
    let uring = std::env::var("RINGWAL_WRITER_URING").unwrap() == "1";
    let plan = Plan::new(&dir, seed.parse().unwrap(), cycle.parse().unwrap(), uring);
    let mut operation = None;
    if let End::Point { operation: name, point } = plan.end {
        match points::watch(point, move |call| tell(&format!("kill {name} {call}"))) {
            Ok(()) => operation = Some(name),
            // In this case the writer ends when it has no more to do.
            Err(error) => tell(&format!("unwatched {error}")),
        }
    }
    live(&plan.life, &Teller { operation });
    process::wait_for_death();
}

/// Runs a writer until its death, and compares its lines with the model.
fn run(plan: &Plan, seed: u64, model: &mut Model, deaths: &mut Deaths) -> Result<(), String> {
    model.new_life(plan.life.number);
    let kill_at = match plan.end {
        End::Moment(moment) => Some(moment),
        End::Point { .. } => None,
    };
    process::hear(plan.start(seed), kill_at, deaths, |line| model.hear(line))
}

const TEST: &str = "killed_writers_lose_nothing_and_the_next_one_goes_on";

// Checks promise 11.
#[test]
fn killed_writers_lose_nothing_and_the_next_one_goes_on() {
    if let Ok(which) = std::env::var("RINGWAL_WRITER") {
        return write(&which);
    }
    let uring = support::uring_runs(TEST);
    let seed = number("RINGWAL_KILL_SEED").unwrap_or(SEED);
    let cycles = number("RINGWAL_KILL_CYCLES").unwrap_or(CYCLES);
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("log");
    let (mut model, mut deaths) = (Model::new(), Deaths::default());
    let started = Instant::now();
    let mut records = 0;
    for cycle in 1..=cycles {
        let plan = Plan::new(&dir, seed, cycle, uring);
        let checked = run(&plan, seed, &mut model, &mut deaths)
            .and_then(|()| Found::read(&dir))
            .and_then(|found| model.check(&found, Death::Killed).map(|()| found));
        match checked {
            Ok(found) => records = records.max(found.last),
            Err(broken) => {
                let kept = parent.keep();
                panic!(
                    "seed {seed}, cycle {cycle}: {broken}\n{plan:?}\nthe directory: {}\n\
                     run again with: RINGWAL_KILL_SEED={seed} RINGWAL_KILL_CYCLES={cycles} \
                     cargo test --test kill",
                    kept.display()
                );
            }
        }
    }
    let seconds = started.elapsed().as_secs_f64();
    println!("{cycles} writers killed in {seconds:.0} s, up to record {records}; where:");
    deaths.print();
    assert_eq!(Found::read(&dir).unwrap().last, model.floor(Death::Killed));
}

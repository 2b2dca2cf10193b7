//! The cases that need a state machine in a process of its own: its memory, and its restart.

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use ringwal::machine::Durable;

use crate::machine::{Bank, Command, Service, TASKS, from_tasks};
use crate::process::{in_child, memory_mib};
use crate::rounds::{Bound, Figure, Outcome, Setup, interleave};

/// The first argument of a child process.
pub(crate) const CHILD: &str = "machine-child";

const MEMO_BYTES: usize = 400;
/// The numbers of commands that each task has made before the first kill. The rounds add 360.
const PAST: [u64; 2] = [360, 7200];
/// The kills of consecutive rounds are this many more commands of each task apart, so that they
/// hit every phase of the cycle of snapshots.
const STEP: u64 = 8;

/// The child's side of [`in_child`].
pub(crate) fn child(step: &str, amount: u64, dir: &Path) -> Outcome<()> {
    if step == "deposit" {
        let bank = Arc::new(Durable::<Bank>::open(dir)?);
        from_tasks(&bank, MEMO_BYTES, move |calls| calls < amount)?;
        println!("{}", bank.total()?);
        return from_tasks(&bank, MEMO_BYTES, |calls| calls < 1000).map(drop);
    }
    let start_mib = memory_mib("VmRSS:")?;
    let bank = Durable::<Bank>::builder(dir).snapshot_after_bytes(u64::MAX).open()?;
    let opened_mib = memory_mib("VmRSS:")?;
    if step == "write" {
        bank.execute(&Command::Grow { mib: usize::try_from(amount)? })?;
    }
    let grown_mib = memory_mib("VmRSS:")? - opened_mib;
    bank.snapshot()?;
    let state_bytes = bank.read(|bank| bank.notes.iter().map(String::len).sum::<usize>())?;
    assert_eq!(state_bytes as u64, amount << 20);
    println!("{} {grown_mib}", memory_mib("VmHWM:")? - start_mib);
    Ok(())
}

/// The peak resident memory beyond the state, and while writing also beyond its clone.
pub(crate) fn memory(setup: &Setup) -> Outcome<Vec<Figure>> {
    let mut figures = Vec::new();
    for mib in [100, 1024] {
        let dir = setup.new_dir()?;
        let [written, state] = in_child(CHILD, "write", dir.path(), mib)?[..] else {
            unreachable!()
        };
        let loaded = in_child(CHILD, "load", dir.path(), mib)?[0];
        println!("a state of {state:.0} MiB: peaks of {written:.0} and {loaded:.0} MiB");
        for (step, extra) in [("writing", written - 2.0 * state), ("loading", loaded - state)] {
            let name = format!("further MiB of memory while {step} a snapshot of {mib} MiB");
            figures.push(Figure::new(name, extra, Bound::AtMost(64.0)));
        }
    }
    Ok(figures)
}

/// The slowest open after a kill with a long past, relative to that with a tenth of it.
pub(crate) fn restart(setup: &Setup) -> Outcome<Vec<Figure>> {
    let dirs = [setup.new_dir()?, setup.new_dir()?];
    for (dir, past) in dirs.iter().zip(PAST) {
        Durable::<Bank>::open(dir.path())?.execute(&Command::Grow { mib: 10 })?;
        in_child(CHILD, "deposit", dir.path(), past)?;
    }
    let open_millis = |dir: &Path, round: usize| {
        let acknowledged = in_child(CHILD, "deposit", dir, STEP * (round as u64 + 1))?[0];
        let start = Instant::now();
        let bank = Durable::<Bank>::open(dir)?;
        let time = start.elapsed();
        assert!(bank.total()? as f64 >= acknowledged);
        Ok(time.as_secs_f64() * 1e3)
    };
    let [short, long] = interleave([&|round| open_millis(dirs[0].path(), round), &|round| {
        open_millis(dirs[1].path(), round)
    }])?;
    let name = "the slowest open after a kill with ten times the past";
    println!("{name}: {long} ms after {} commands; {short} ms with a tenth", PAST[1] * TASKS);
    // A ratio of two maxima is noisy. An open that depended on the past would give about 10.
    Ok(vec![Figure::new(name, long.quantile(1.0) / short.quantile(1.0), Bound::AtMost(2.0))])
}

//! Compares an aged log with a young one, in interleaved measurements.
//!
//! ```text
//! old    fill to age N ─────────── │ append    append    │ usage │ open    open    │ half, quarter
//! young  fill to age 1 ─           │   append    append  │ usage │   open    open  │
//! ```
//!
//! The age of a log is the total bytes appended, as a multiple of its live bytes. The workload
//! keeps truncating the front, like a service with checkpoints.
//!
//! 1. Each log runs in its own process (`process`), which isolates its memory, descriptors and CPU
//!    time. Usage is read before the log is first closed, so a leak accumulates over the whole age.
//! 2. The young log is filled once and then truncated, so it recycles segments like the old one. A
//!    log that was never truncated writes more.
//! 3. Each ratio compares measurements taken seconds apart, in alternating order. Both logs append,
//!    truncate and open the same amounts.
//! 4. Each open verifies every live record, and that truncated records are gone (`check`).
//! 5. The oldest log is then truncated to a half and to a quarter and reopened, to show how open
//!    time depends on live bytes.
//!
//! Closing is not measured.

mod check;
mod child;
pub(crate) mod plan;
mod process;
pub(crate) mod protocol;
pub(crate) mod results;

use std::path::Path;

use crate::lab::bench::aged::child::Child;
use crate::lab::bench::aged::results::{Aged, AgedRound, Part};
use crate::lab::measure::scratch::remove_dir;
use crate::lab::measure::setting::{Setting, check_stop};
use crate::output::exit::Failure;

pub(crate) use plan::Plan;
pub(crate) use process::run as run_process;
pub(crate) use results::{AgedResult, AgedRow};

/// The number of append measurements. Together they append the live bytes once.
const SLICES: usize = 4;
/// The number of open measurements.
const OPENINGS: usize = 3;
/// The oldest log is truncated to its live records divided by these.
const CUTS: [u64; 2] = [2, 4];

/// Measures a log of the given age and a young one, in temporary directories under `dir`.
pub(crate) fn measure(
    setting: &Setting<'_>,
    dir: &Path,
    plan: &Plan,
    (run, age): (u64, u64),
) -> Result<AgedRound, Failure> {
    let dirs = [dir.join("old"), dir.join("young")];
    let start = |at: usize| Child::start(&dirs[at], 2 * run + at as u64, plan.size);
    let mut pair = [start(0)?, start(1)?];
    for (child, age) in pair.iter_mut().zip([age, 1]) {
        fill(setting, child, plan, age)?;
    }
    let piece = plan.live_records() / SLICES as u64;
    // This is the first truncation of the young log; from then on both recycle segments.
    interleaved(setting, &mut pair, 1, |child| child.append(piece))?;
    let [old_appends, young_appends] =
        interleaved(setting, &mut pair, SLICES, |child| child.append(piece))?;
    let usage = [pair[0].usage()?, pair[1].usage()?];
    let [old_openings, young_openings] = interleaved(setting, &mut pair, OPENINGS, Child::reopen)?;
    let [mut old, mut young] = pair;
    let mut parts = Vec::new();
    if age == plan.oldest() {
        for share in CUTS {
            old.keep(plan.live_records() / share)?;
            let openings = (0..OPENINGS).map(|_| old.reopen()).collect::<Result<_, _>>()?;
            parts.push(Part { share, openings });
        }
    }
    old.finish()?;
    young.finish()?;
    for dir in &dirs {
        remove_dir(dir)?;
    }
    let [old_usage, young_usage] = usage;
    Ok(AgedRound {
        old: Aged { appends: old_appends, usage: old_usage, openings: old_openings },
        young: Aged { appends: young_appends, usage: young_usage, openings: young_openings },
        parts,
    })
}

/// Appends until the log has reached the age.
fn fill(setting: &Setting<'_>, child: &mut Child, plan: &Plan, age: u64) -> Result<(), Failure> {
    let mut left = age * plan.live_records();
    while left > 0 {
        // Append in pieces, so that a signal can stop the run.
        check_stop(setting.stop)?;
        let piece = left.min(plan.piece_records());
        child.append(piece)?;
        left -= piece;
    }
    Ok(())
}

/// Runs `act` on both logs `slices` times, alternating which goes first.
fn interleaved<L, T>(
    setting: &Setting<'_>,
    pair: &mut [L; 2],
    slices: usize,
    mut act: impl FnMut(&mut L) -> Result<T, Failure>,
) -> Result<[Vec<T>; 2], Failure> {
    let mut found = [Vec::new(), Vec::new()];
    for slice in 0..slices {
        for at in [slice % 2, (slice + 1) % 2] {
            check_stop(setting.stop)?;
            found[at].push(act(&mut pair[at])?);
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    use std::cell::RefCell;
    use std::time::Duration;

    use crate::lab::bench::args::tests::parse;
    use crate::lab::measure::machine::Device;
    use crate::util::signal::Stop;

    #[test]
    fn both_logs_alternate_in_order_until_a_signal() {
        let (args, stop) = (parse(&[]), Stop::new());
        let device = Device::below(Path::new("."));
        let (engine, duration) = (&args.engine, Duration::ZERO);
        let setting = Setting::new(engine, &device, &stop, duration);
        let order = RefCell::new(String::new());
        let act = |name: &mut char| {
            order.borrow_mut().push(*name);
            Ok(order.borrow().len())
        };
        let found = interleaved(&setting, &mut ['o', 'y'], 3, act).unwrap();
        assert_eq!((&**order.borrow(), found), ("oyyooy", [vec![1, 4, 5], vec![2, 3, 6]]));
        stop.stop("SIGINT");
        let stopped = interleaved(&setting, &mut ['o', 'y'], 1, act);
        assert!(matches!(stopped, Err(Failure::Stopped("SIGINT"))));
    }
}

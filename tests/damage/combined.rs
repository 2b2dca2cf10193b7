//! Several faults at once, in killed and closed logs of every kind.
//!
//! Each trial compares a damaged log with the undamaged one, by the README's third guarantee.
//! `RINGWAL_DAMAGE_TRIALS=n` sets the number of trials, and `RINGWAL_DAMAGE_SEED=n` the first log.

use std::collections::BTreeMap;

use support::rng::Rng;

use crate::number_from_env;

mod faults;
mod guarantee;
mod original;
mod writers;

const TRIALS: u64 = 480;
const TRIALS_PER_LOG: u64 = 10;

/// Logs in which a tail once returned records that a cut had removed, or a stale header hid an
/// older `state`.
const FOUND: [u64; 5] = [84, 100, 228, 1292, 2956];

#[test]
fn several_faults_at_once_take_no_record_that_the_guarantee_covers() {
    let first_seed = number_from_env("RINGWAL_DAMAGE_SEED").unwrap_or(1);
    let logs = number_from_env("RINGWAL_DAMAGE_TRIALS").unwrap_or(TRIALS).div_ceil(TRIALS_PER_LOG);
    let mut counts = BTreeMap::new();
    let mut broken = Vec::new();
    for seed in (first_seed..first_seed + logs).chain(FOUND) {
        let original = original::Original::write(seed);
        for trial in 0..TRIALS_PER_LOG {
            let (files, faults) = faults::apply(&original, &mut Rng::of_step(seed, trial));
            match guarantee::check(&original, &files) {
                Ok(outcome) => *counts.entry(outcome).or_insert(0) += 1,
                Err(what) => broken.push(format!(
                    "RINGWAL_DAMAGE_SEED={seed}, trial {trial}, {:?}, {faults:?}: {what}",
                    original.kind
                )),
            }
        }
    }
    println!("outcomes: {counts:?}");
    assert!(broken.is_empty(), "{} trials failed:\n{}", broken.len(), broken.join("\n"));
    if logs * TRIALS_PER_LOG >= TRIALS {
        assert_eq!(counts.len(), 4, "the trials reach every outcome");
    }
}

//! A small random number generator with the same output on every machine.

use std::time::Duration;

/// Draws a time from an exponential distribution, capped at ten times the mean.
pub(crate) fn exponential(state: &mut u64, mean: Duration) -> Duration {
    // Uniform in 1..=2^53.
    let parts = (splitmix64(state) >> 11) + 1;
    let share = (parts as f64 / (1_u64 << 53) as f64).ln().abs();
    mean.mul_f64(share.min(10.0))
}

/// The SplitMix64 generator. It has a full period and accepts any seed.
pub(crate) fn splitmix64(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut mixed = *state;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

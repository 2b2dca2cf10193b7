//! Random times that a seed repeats.

use std::time::Duration;

use ringwal::splitmix64;

/// Draws a time from an exponential distribution, capped at ten times the mean.
pub(crate) fn exponential(state: &mut u64, mean: Duration) -> Duration {
    // Uniform in 1..=2^53.
    let parts = (splitmix64(state) >> 11) + 1;
    let share = (parts as f64 / (1_u64 << 53) as f64).ln().abs();
    mean.mul_f64(share.min(10.0))
}

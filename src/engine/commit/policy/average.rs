//! The moving average of flush latencies and other times.

use std::time::Duration;

/// Caps a sample at this multiple of the average. One stall of the disk or the process does not
/// predict the next sample.
const FACTOR_MAX: u32 = 2;

/// The inverse EWMA weight.
const SMOOTHING: u32 = 4;

/// Adds a sample to a moving average, which is zero before the first.
pub(super) fn smoothed(average: Duration, took: Duration) -> Duration {
    if average.is_zero() {
        return took;
    }
    (average * (SMOOTHING - 1) + took.min(average * FACTOR_MAX)) / SMOOTHING
}

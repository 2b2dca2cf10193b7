//! The moving average of flush latencies.

use std::time::Duration;

/// Caps a sample at this multiple of the typical flush latency. One stall of the disk or the
/// process does not predict the next flush.
const FLUSH_FACTOR_MAX: u32 = 2;

/// The inverse EWMA weight for flush latency.
const SMOOTHING: u32 = 4;

/// Adds a sample to a moving average of flush latencies, which is zero before the first.
pub(super) fn smoothed(average: Duration, took: Duration) -> Duration {
    if average.is_zero() {
        return took;
    }
    (average * (SMOOTHING - 1) + took.min(average * FLUSH_FACTOR_MAX)) / SMOOTHING
}

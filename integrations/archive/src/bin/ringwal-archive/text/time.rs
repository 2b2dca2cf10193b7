//! Formats times as RFC 3339, in UTC.

use std::time::{Duration, SystemTime};

use jiff::Timestamp;

/// Formats nanoseconds since the Unix epoch, to the millisecond.
pub(crate) fn show(nanos: u64) -> String {
    rfc3339(SystemTime::UNIX_EPOCH + Duration::from_nanos(nanos), 3)
}

/// Formats `time` with `decimals` digits after the seconds.
pub(crate) fn rfc3339(time: SystemTime, decimals: usize) -> String {
    // The conversion fails only for a clock that is set beyond the year 9999.
    format!("{:.decimals$}", Timestamp::try_from(time).unwrap_or(Timestamp::MAX))
}

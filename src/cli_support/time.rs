//! Formats times as RFC 3339, in UTC.

use std::time::{Duration, SystemTime};

use jiff::Timestamp;

/// Formats nanoseconds since the Unix epoch, to the millisecond.
pub fn show(nanos: u64) -> String {
    rfc3339(SystemTime::UNIX_EPOCH + Duration::from_nanos(nanos), 3)
}

/// Formats `time` with `decimals` digits after the seconds.
pub fn rfc3339(time: SystemTime, decimals: usize) -> String {
    // The conversion fails only for a clock that is set beyond the year 9999.
    format!("{:.decimals$}", Timestamp::try_from(time).unwrap_or(Timestamp::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_have_a_fixed_width_and_are_not_rounded_up() {
        assert_eq!(show(1_766_026_800_250_999_999), "2025-12-18T03:00:00.250Z");
        assert_eq!(show(0), "1970-01-01T00:00:00.000Z");
        let time = SystemTime::UNIX_EPOCH + Duration::from_millis(1999);
        assert_eq!(rfc3339(time, 0), "1970-01-01T00:00:01Z");
    }
}

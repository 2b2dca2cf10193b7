//! Human-readable formats for durations, dates, counts and sizes.

use std::fmt;
use std::time::SystemTime;

use indicatif::{BinaryBytes, HumanCount};
use ringwal::cli_support::time::rfc3339;

/// A duration in microseconds, shown in a suitable unit with two or three significant digits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Micros(pub(crate) f64);

impl fmt::Display for Micros {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (digits, amount, unit) = match self.0 {
            0.0 => return f.pad("0"),
            micros if micros < 9.95 => (1, micros, "us"),
            micros if micros < 999.5 => (0, micros, "us"),
            micros if micros < 9_950.0 => (1, micros / 1e3, "ms"),
            micros if micros < 999_500.0 => (0, micros / 1e3, "ms"),
            micros => (1, micros / 1e6, "s"),
        };
        f.pad(&format!("{amount:.digits$} {unit}").replace(".0 ", " "))
    }
}

/// A UTC timestamp, to the minute.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Date(pub(crate) SystemTime);

impl fmt::Display for Date {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = rfc3339(self.0, 0);
        let (date, time) = text.split_once('T').unwrap_or((&text, ""));
        write!(f, "{date} {} UTC", time.get(..5).unwrap_or_default())
    }
}

/// A whole number with thousands separators.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Count(pub(crate) f64);

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&HumanCount(self.0.round() as u64).to_string())
    }
}

/// A size in a suitable binary unit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bytes(pub(crate) f64);

impl fmt::Display for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&BinaryBytes(self.0 as u64).to_string().replace(".00 ", " "))
    }
}

/// [`Count`] as a formatting function, for axes and columns.
pub(crate) fn count(value: f64) -> String {
    Count(value).to_string()
}

/// [`Micros`] as a formatting function.
pub(crate) fn micros(value: f64) -> String {
    Micros(value).to_string()
}

/// For example, `1 thread` or `1,000 tasks`.
pub(crate) fn appenders(number: usize, are_tasks: bool) -> String {
    crate::util::text::count(number as u64, if are_tasks { "task" } else { "thread" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_have_few_digits_and_a_unit() {
        for (micros, text) in [
            (0.0, "0"),
            (9.96, "10 us"),
            (999.6, "1 ms"),
            (1234.0, "1.2 ms"),
            (45_600.0, "46 ms"),
            (2_500_000.0, "2.5 s"),
        ] {
            assert_eq!(Micros(micros).to_string(), text);
        }
        for (number, text) in [(0.4, "0"), (999.0, "999"), (1000.0, "1,000"), (1e6, "1,000,000")] {
            assert_eq!(Count(number).to_string(), text);
        }
        for (bytes, text) in [
            (100.0, "100 B"),
            (1024.0, "1 KiB"),
            (1536.0, "1.50 KiB"),
            (274_877_906_944.0, "256 GiB"),
        ] {
            assert_eq!(Bytes(bytes).to_string(), text);
        }
        assert_eq!(format!("{:>8}", Micros(5.1)), "  5.1 us");
        assert_eq!(Date(SystemTime::UNIX_EPOCH).to_string(), "1970-01-01 00:00 UTC");
    }
}

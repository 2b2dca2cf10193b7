//! Parsers for option values. All commands share one grammar each for sizes, durations and times.
//!
//! A value that has two plausible readings is rejected, with a message that shows what to write.

use std::num::NonZeroUsize;
use std::ops::RangeInclusive;
use std::time::Duration;

use jiff::civil::Time;
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;
use jiff::{SignedDuration, Span, SpanRelativeTo, Timestamp};

/// Maximum number of threads. More would exhaust the machine without adding throughput.
pub const THREADS_MAX: usize = 1024;
pub const SECOND: Duration = Duration::from_secs(1);
pub const MICROSECOND: Duration = Duration::from_micros(1);

/// The average month (30.44 days) and year (365.25 days).
const MONTH_SECS: i64 = 2_630_016;
const YEAR_SECS: i64 = 31_557_600;

pub fn parse_threads(text: &str) -> Result<NonZeroUsize, String> {
    text.parse()
        .ok()
        .filter(|threads: &NonZeroUsize| threads.get() <= THREADS_MAX)
        .ok_or_else(|| format!("expected a number from 1 to {THREADS_MAX}"))
}

/// Parses a size such as `4096`, `64MB` or `1.5G`, rounded to whole bytes. Every unit is a power of
/// 1024, in upper or lower case: `M`, `MB` and `MiB` are the same.
pub fn parse_bytes(text: &str) -> Result<u64, String> {
    const TOO_LARGE: &str = "the size must be less than 2^64 bytes and have at most 20 digits";
    // Copied text may contain no-break spaces.
    let text = unsigned(text)?.replace(char::is_whitespace, " ");
    // parse-size can wrap around when it rounds a 21st digit.
    if text.trim_start_matches('0').bytes().filter(u8::is_ascii_digit).count() > 20 {
        return Err(TOO_LARGE.to_owned());
    }
    let has_prefix = text.trim_end_matches(['b', 'B']).ends_with(char::is_alphabetic);
    if text.contains('.') && !has_prefix && !text.contains(['e', 'E']) {
        return Err("a fraction needs a unit, as in 1.5KiB; do not separate thousands".to_owned());
    }
    parse_size::Config::new().with_binary().parse_size(text).map_err(|error| match error {
        parse_size::Error::PosOverflow => TOO_LARGE.to_owned(),
        _ => "expected a size like 4096, 64KiB, 16MB or 1.5G (all powers of 1024)".to_owned(),
    })
}

/// [`parse_bytes`] for sizes in memory.
pub fn parse_size(text: &str) -> Result<usize, String> {
    usize::try_from(parse_bytes(text)?).map_err(|_| "the size exceeds the address space".to_owned())
}

/// Parses the duration of a measurement. A bare number is in seconds.
pub fn parse_secs(text: &str) -> Result<Duration, String> {
    parse_duration(text, SECOND, Duration::from_millis(1)..=Duration::from_mins(10))
}

/// Parses the timeout of a connection.
pub fn parse_timeout(text: &str) -> Result<Duration, String> {
    parse_duration(text, SECOND, Duration::from_secs(1)..=Duration::from_hours(24))
}

/// Parses a duration such as `20s`, `1.5h` or `2h 30m`. A bare number is a multiple of `bare_unit`.
pub fn parse_duration(
    text: &str,
    bare_unit: Duration,
    range: RangeInclusive<Duration>,
) -> Result<Duration, String> {
    let text = unsigned(text)?;
    let duration = match text.parse::<f64>() {
        Ok(number) => Duration::try_from_secs_f64(number * bare_unit.as_secs_f64()).ok(),
        Err(_) if span(text).is_none() && terms(text).any(|(_, unit)| unit == "M") => {
            return Err("M is ambiguous: write m for minutes, or mo for months".to_owned());
        }
        Err(_) => with_units(text),
    };
    duration.filter(|duration| range.contains(duration)).ok_or_else(|| {
        let show = |bound: &Duration| match SignedDuration::try_from(*bound) {
            Ok(_) if bound.as_secs() > 86_400 => format!("{}d", bound.as_secs() / 86_400),
            bound => format!("{:#}", bound.unwrap_or(SignedDuration::MAX)),
        };
        format!(
            "expected a duration from {} to {}, with a unit such as us, ms, s, m, h or d (a bare \
             1 means {})",
            show(range.start()),
            show(range.end()),
            show(&bare_unit)
        )
    })
}

/// Parses a duration into a whole number of `unit`s, which is also the unit of a bare number.
pub fn parse_whole(text: &str, unit: Duration, range: RangeInclusive<u64>) -> Result<u64, String> {
    if let Some(number) = text.parse().ok().filter(|number| range.contains(number)) {
        return Ok(number);
    }
    let times = |count: &u64| Duration::from_nanos_u128(unit.as_nanos() * u128::from(*count));
    let nanos = parse_duration(text, unit, times(range.start())..=times(range.end()))?.as_nanos();
    u64::try_from(nanos / unit.as_nanos())
        .ok()
        .filter(|_| nanos.is_multiple_of(unit.as_nanos()))
        .ok_or_else(|| format!("expected a multiple of {unit:?}"))
}

/// Parses a point in time into nanoseconds since the Unix epoch: a date with an optional time and
/// offset (UTC if there is none), Unix seconds after an `@`, or an age such as `15m`.
pub fn parse_time(text: &str) -> Result<u64, String> {
    time_before(Timestamp::now(), text.trim())
}

fn time_before(now: Timestamp, text: &str) -> Result<u64, String> {
    let is_date = text.split_once('-').is_some_and(|(year, _)| year.parse::<u32>().is_ok());
    let nanos = if is_date {
        date_and_time(text)?.as_nanosecond()
    } else if let Some(secs) = text.strip_prefix('@').and_then(decimal_seconds) {
        secs.as_nanos()
    } else {
        now.as_nanosecond() - age(text)?.as_nanos().cast_signed()
    };
    u64::try_from(nanos).map_err(|_| "the time must be between the years 1970 and 2554".to_owned())
}

fn date_and_time(text: &str) -> Result<Timestamp, String> {
    // Join a zone that stands apart, as in the output of git, ls and PostgreSQL.
    let mut text = text.replace(" +", "+").replace(" -", "-").replace(" Z", "Z");
    if let Some(utc) = ["UTC", "utc", "GMT"].iter().find_map(|name| text.strip_suffix(name)) {
        text = format!("{}{}", utc.trim_end(), if utc.contains(':') { "Z" } else { "" });
    }
    // RFC 3339 allows any number of decimals, and jiff takes nine.
    if let Some((whole, rest)) = text.split_once('.') {
        let zone = rest.trim_start_matches(|c: char| c.is_ascii_digit());
        text = format!("{whole}.{:0<9.9}{zone}", &rest[..rest.len() - zone.len()]);
    }
    let invalid = |error| {
        format!("expected a time like 2026-12-18 03:00 or 2026-12-18T03:00:00+01:00: {error}")
    };
    let pieces = Pieces::parse(&text).map_err(invalid)?;
    let offset = match (pieces.to_numeric_offset(), pieces.time_zone_annotation()) {
        (None, Some(_)) => return Err("give the time zone as an offset, like +01:00".to_owned()),
        (offset, _) => offset.unwrap_or(Offset::UTC),
    };
    let time = pieces.date().to_datetime(pieces.time().unwrap_or(Time::MIN));
    offset.to_timestamp(time).map_err(invalid)
}

fn age(text: &str) -> Result<Duration, String> {
    let age = text.trim_suffix("ago").trim_end();
    if age == "0" || text == "now" {
        return Ok(Duration::ZERO);
    }
    // `10:00:00` may be a time of day, and `+5m` a time in the future.
    let is_ambiguous = age.contains(':') || age.starts_with(['+', '-']);
    with_units(age).filter(|_| !is_ambiguous).ok_or_else(|| {
        "expected a date and time like 2026-12-18 or 2026-12-18T03:00:00+01:00 (UTC without an \
         offset), an age like 15m or 2h, or Unix seconds like @1797562800"
            .to_owned()
    })
}

/// Trims `text` and a leading plus sign, and rejects minus signs and commas in numbers.
fn unsigned(text: &str) -> Result<&str, String> {
    let text = text.trim();
    if text.starts_with('-') {
        return Err("the value must not be negative".to_owned());
    }
    if has_comma_in_number(text) {
        return Err("a comma is ambiguous: write 1.5 for a fraction, 1500 for thousands".to_owned());
    }
    Ok(text.trim_prefix('+'))
}

fn has_comma_in_number(text: &str) -> bool {
    text.as_bytes().windows(2).any(|pair| pair[0].is_ascii_digit() && pair[1] == b',')
}

/// Parses a duration that states its units.
fn with_units(text: &str) -> Option<Duration> {
    if has_comma_in_number(text) {
        return None;
    }
    // jiff requires descending units, and takes fractions only of hours or less. `30m 2h` and
    // `1.5d` are therefore summed term by term.
    let sum = || {
        let mut terms = terms(text).map(|(number, unit)| {
            let unit = if unit == "M" { "mo".to_owned() } else { unit.to_lowercase() };
            let unit = span(&format!("1{unit}"))?.as_nanos();
            let nanos = decimal_seconds(number)?.as_nanos().checked_mul(unit)? / 1_000_000_000;
            Some(SignedDuration::from_nanos(nanos.try_into().ok()?))
        });
        let first = terms.next()??;
        terms.try_fold(first, |sum, term| sum.checked_add(term?))
    };
    span(text).or_else(sum)?.try_into().ok()
}

/// Splits `2h 30m` into pairs of a number and a unit.
fn terms(mut text: &str) -> impl Iterator<Item = (&str, &str)> {
    std::iter::from_fn(move || {
        let (number, rest) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
        text = rest.trim_start_matches(char::is_alphabetic);
        Some((number.trim(), &rest[..rest.len() - text.len()])).filter(|term| *term != ("", ""))
    })
}

/// Parses a duration with jiff. Days, months and years have fixed lengths.
fn span(text: &str) -> Option<SignedDuration> {
    let span: Span = text.parse().ok()?;
    let secs = i64::from(span.get_years()) * YEAR_SECS + i64::from(span.get_months()) * MONTH_SECS;
    let rest = span.years(0).months(0).to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    rest.checked_add(SignedDuration::from_secs(secs))
}

/// Parses an unsigned decimal number as seconds, without the rounding of floating point.
fn decimal_seconds(number: &str) -> Option<SignedDuration> {
    let is_decimal = number.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    format!("0{number}s").parse().ok().filter(|_| is_decimal && !number.is_empty())
}

#[cfg(test)]
mod tests;

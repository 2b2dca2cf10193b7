use super::*;

/// 2025-12-18T03:00:00Z.
const NOW_SECS: u64 = 1_766_026_800;
const NANOS: u64 = 1_000_000_000;

fn time(text: &str) -> Result<u64, String> {
    time_before(Timestamp::from_second(NOW_SECS.cast_signed()).unwrap(), text)
}

fn duration(text: &str) -> Result<Duration, String> {
    parse_duration(text, SECOND, Duration::ZERO..=Duration::from_hours(366 * 24))
}

#[track_caller]
fn assert_rejects<T: std::fmt::Debug>(
    parse: impl Fn(&str) -> Result<T, String>,
    reason: &str,
    texts: &[&str],
) {
    for text in texts {
        let parsed = parse(text);
        assert!(parsed.as_ref().is_err_and(|error| error.contains(reason)), "{text}: {parsed:?}");
    }
}

#[test]
fn every_size_unit_is_a_power_of_1024() {
    for (bytes, texts) in [
        (0, &["0", "0K"][..]),
        (4096, &["4096", "+4096", "4096b", "4096 B", "4_096", "4k", "4kB", " 4 KiB ", "4Ki"]),
        (64 << 20, &["64m", "64M", "64MB", "64mb", "64MiB", "64mib", "64\u{a0}MiB"]),
        (3 << 29, &["1.5G", "1.5GB", "1.50 GiB", "1536M"]),
        (1 << 40, &["1T", "1TB"]),
        (1126, &["1.1K"]),
        (1_500_000, &["1.5e6"]),
        (u64::MAX, &["18446744073709551615"]),
    ] {
        for text in texts {
            assert_eq!(parse_bytes(text), Ok(bytes), "{text}");
        }
    }
}

#[test]
fn a_bad_size_is_rejected_with_its_cause() {
    assert_rejects(parse_bytes, "expected a size", &["", "KiB", "1é", "1X", "1MM", "0x10", "inf"]);
    assert_rejects(parse_bytes, "negative", &["-1", "-1K"]);
    assert_rejects(parse_bytes, "comma", &["1,5G", "4,096"]);
    assert_rejects(parse_bytes, "needs a unit", &["4.096", "1.5", "1.5B"]);
    let huge = ["99999999999GiB", "16EiB", "18446744073709551616", "184467440737095516159"];
    assert_rejects(parse_bytes, "2^64", &huge);
}

#[test]
fn durations_take_units_in_any_order_or_a_bare_number() {
    for (millis, texts) in [
        (20_000, &["20", "20s", "20 s", "20S", "20sec", "20 seconds", "+20", "2e1", " 20s "][..]),
        (500, &["0.5", ".5", "500ms", "0.5s", ".5s", "500000us", "500000µs", "500millis"]),
        (5_400_000, &["90m", "1.5h", "1h30m", "1h 30min", "30m 1h", "1h, 30m", "PT1H30M"]),
        (129_600_000, &["1.5d", "1d 12h", "1day 0.25d 6hrs", "36:00:00"]),
    ] {
        for text in texts {
            assert_eq!(duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
    }
}

#[test]
fn a_bad_duration_is_rejected_with_its_cause() {
    let bad = ["", "s", "1x", "1h30", "1:30", "nan", "inf", "1e30", "5m ago", "1h -5m", "367d"];
    assert_rejects(duration, "from 0s to 366d", &bad);
    assert_rejects(duration, "366d", &["99999999999999999999h", "9999999999999.5y"]);
    assert_rejects(duration, "negative", &["-1", "-5m"]);
    assert_rejects(duration, "comma", &["1,000ms", "1,5"]);
    assert_rejects(duration, "m for minutes", &["5M", "1h 5M"]);
    assert_rejects(parse_secs, "from 1ms to 10m", &["0", "601", "11m"]);
    assert_eq!(parse_secs("0.001"), Ok(Duration::from_millis(1)));
}

#[test]
fn a_bare_number_keeps_the_unit_of_its_option() {
    let micros = |text: &str| parse_whole(text, MICROSECOND, 0..=u64::MAX);
    for (text, expected) in [("250", 250), ("250us", 250), ("2ms", 2000), ("1e3", 1000), ("0", 0)] {
        assert_eq!(micros(text), Ok(expected), "{text}");
    }
    assert_eq!(micros("18446744073709551615"), Ok(u64::MAX));
    assert_rejects(micros, "multiple of 1µs", &["1.5", "10ns"]);
    assert_rejects(|text| parse_whole(text, SECOND, 1..=60), "from 1s to 1m", &["0", "61", "2m"]);
}

#[test]
fn a_time_honours_its_offset_and_is_utc_without_one() {
    for text in [
        "2025-12-18T03:00:00Z",
        "2025-12-18t03:00:00z",
        "2025-12-18T03:00:00",
        "2025-12-18 03:00",
        "2025-12-18 03:00 UTC",
        "2025-12-18T03:00:00.0000000001Z",
        "2025-12-18T04:00:00.000+01:00",
        "2025-12-18T04:00:00,000+01:00",
        "2025-12-18T04:00+01:00[Europe/Paris]",
        "2025-12-18 04:00:00 +0100",
        "2025-12-18 08:30:00+05:30",
        "2025-12-17 22:00:00.000 -05",
        "@1766026800",
        "now",
        "0",
    ] {
        assert_eq!(time(text), Ok(NOW_SECS * NANOS), "{text}");
    }
    for text in ["2025-12-18", "2025-12-18 UTC"] {
        assert_eq!(time(text), Ok((NOW_SECS - 3 * 3600) * NANOS), "{text}");
    }
    let nanos = NOW_SECS * NANOS + 250_000_000;
    assert_eq!(time(&crate::cli_support::time::show(nanos)), Ok(nanos));
    assert_eq!(time("@1766026800.25"), Ok(nanos));
    assert_eq!(time("2016-12-31T23:59:60Z"), time("2016-12-31T23:59:59Z"));
}

#[test]
fn an_age_counts_back_from_now() {
    for (secs, texts) in [
        (900, &["15m", "15min", "15 minutes ago"][..]),
        (9000, &["2h 30m", "30m2h", "1h 1h 30m", "2.5h"]),
        (907_200, &["1.5w", "1wk 3days 12hr"]),
        (2_630_016, &["1M", "1month", "1mo"]),
        (31_557_600, &["1y", "1yr", "0.5y 0.5years"]),
        (1, &["1000000000nanos", "1000000000nsec", "1000000usec", "1000msec", "1secs"]),
    ] {
        for text in texts {
            assert_eq!(time(text), Ok((NOW_SECS - secs) * NANOS), "{text}");
        }
    }
}

#[test]
fn a_bad_or_ambiguous_time_is_rejected() {
    let unclear = ["", "ago", "yesterday", "-5m", "+5m", "15", "1766026800", "10:00:00", "1,000s"];
    assert_rejects(time, "an age like", &unclear);
    assert_rejects(time, "an age like", &["01/02/2026", "1.2.2026", "@", "@-1"]);
    let invalid = ["2026-13-01", "2026-02-30", "26-12-2026", "2026-12-26 10:00 CET"];
    assert_rejects(time, "expected a time like", &invalid);
    assert_rejects(time, "expected a time like", &["2026-12-26T10:00:00.0+ab:cd"]);
    assert_rejects(time, "expected a time like", &["2026-12-26T10:00:00Zjunk"]);
    assert_rejects(time, "as an offset", &["2026-12-26T10:00[Europe/Paris]"]);
    assert_rejects(time, "1970 and 2554", &["1969-12-31", "2555-01-01", "100y", "@1766026800000"]);
}

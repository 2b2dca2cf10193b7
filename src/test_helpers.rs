//! Helpers for the unit tests of all modules. Model checks cannot use the package `support`.

/// Reports a skipped test by name. It bypasses the harness, which hides what passing tests print.
macro_rules! skipped {
    ($($reason:tt)*) => {{
        let line = format!("SKIPPED {}\n", format_args!($($reason)*));
        std::io::Write::write_all(&mut std::io::stderr(), line.as_bytes()).unwrap();
    }};
}

/// Waits for a condition that nothing signals. Only a hang reaches the deadline.
macro_rules! spin_until {
    ($condition:expr) => {{
        let started = std::time::Instant::now();
        while !$condition {
            assert!(started.elapsed().as_secs() < 600, "the event did not happen");
            std::thread::yield_now();
        }
    }};
}

/// Counts from 0, for a loop that the code under test must end. Panics if that does not happen.
macro_rules! rounds {
    () => {
        (0_u64..).inspect(|&round| assert!(round < 100_000, "the loop does not end"))
    };
}

/// Evaluates an expression until it is false, within the bound of `rounds!`.
macro_rules! repeat_while {
    ($step:expr) => {{
        rounds!().find(|_| !$step);
    }};
}

/// The length of a test: `full` if `RINGWAL_FULL_TESTS` is set, as it is at night.
pub(crate) fn short_or_full<T>(short: T, full: T) -> T {
    if std::env::var_os("RINGWAL_FULL_TESTS").is_some() { full } else { short }
}

//! Keeps concurrent requests within the process's limit on open files.

use std::sync::LazyLock;

const REQUESTS_MAX: usize = 64;

/// The number of objects that one stage of a download requests at the same time.
pub(crate) static REQUESTS: LazyLock<usize> = LazyLock::new(|| {
    let limits = std::fs::read_to_string("/proc/self/limits").unwrap_or_default();
    requests_within(&limits).unwrap_or(REQUESTS_MAX)
});

/// `None` if the text states no limit.
fn requests_within(limits: &str) -> Option<usize> {
    let most = limits.split_once("Max open files")?.1.split_whitespace().next()?;
    // A request that lacks a descriptor is repeated, but a restored log or a standby that lacks one
    // fails. So the stages, which have up to 2.5 times this number together, leave a quarter for
    // reading a log, and about 20 for the rest.
    Some((most.parse::<usize>().ok()? / 4).saturating_sub(8).clamp(1, REQUESTS_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_low_limit_reduces_the_requests() {
        let requests = |soft| requests_within(&format!("Max open files    {soft}   4096  files\n"));
        let expected = [Some(1), Some(8), Some(REQUESTS_MAX), None];
        assert_eq!(["20", "64", "1024", "unlimited"].map(requests), expected);
    }
}

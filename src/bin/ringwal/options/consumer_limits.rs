//! The limits of a consumer, as `consumers` and `ship` take them.

use std::time::Duration;

use ringwal::cli_support::parse::parse_bytes;

use crate::options::retention::parse_age;

/// A limit, or none.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limit<T>(pub(crate) Option<T>);

pub(crate) fn parse_lag(text: &str) -> Result<Limit<u64>, String> {
    (text != "none").then(|| parse_bytes(text)).transpose().map(Limit)
}

pub(crate) fn parse_idle(text: &str) -> Result<Limit<Duration>, String> {
    (text != "none").then(|| parse_age(text)).transpose().map(Limit)
}

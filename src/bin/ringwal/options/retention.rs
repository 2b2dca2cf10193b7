//! The retention options of `append` and `truncate`.

use std::time::Duration;

use ringwal::Retention;
use ringwal::cli_support::parse::{SECOND, parse_bytes, parse_duration};

/// Limits on the size and the age of a log.
#[derive(Debug, clap::Args)]
pub(crate) struct RetentionArgs {
    /// Delete the oldest segments while the log's files are larger than this; at least 1MiB.
    #[arg(long, value_name = "BYTES", value_parser = parse_limit)]
    pub(crate) retain_bytes: Option<u64>,
    /// Delete the segments whose batches are all older than this. A bare number is in seconds.
    #[arg(long, value_name = "DURATION", value_parser = parse_age)]
    pub(crate) retain_age: Option<Duration>,
    /// Also delete records that no checkpoint covers.
    #[arg(long)]
    pub(crate) beyond_checkpoint: bool,
}

impl RetentionArgs {
    pub(crate) fn has_limit(&self) -> bool {
        self.retain_bytes.is_some() || self.retain_age.is_some()
    }

    pub(crate) fn retention(&self) -> Retention {
        let retention = Retention::new().beyond_checkpoint(self.beyond_checkpoint);
        let retention = self.retain_bytes.map_or(retention, |bytes| retention.bytes(bytes));
        self.retain_age.map_or(retention, |age| retention.age(age))
    }
}

fn parse_limit(text: &str) -> Result<u64, String> {
    match parse_bytes(text)? {
        bytes if bytes >= Retention::BYTES_MIN => Ok(bytes),
        _ => Err("expected at least 1MiB".to_owned()),
    }
}

/// Parses a duration of up to a hundred years.
pub(crate) fn parse_age(text: &str) -> Result<Duration, String> {
    parse_duration(text, SECOND, Duration::ZERO..=Duration::from_hours(36_500 * 24))
}

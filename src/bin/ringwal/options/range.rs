//! The options that select records by sequence number and time.

use std::ops::RangeInclusive;

use ringwal::cli_support::parse::parse_time;
use ringwal::{Seq, TailFrom};

#[derive(Debug, clap::Args)]
pub(crate) struct RangeArgs {
    /// Lowest sequence number to print [default: the first record].
    #[arg(long, value_name = "SEQ")]
    pub(crate) from: Option<u64>,
    /// Highest sequence number to print [default: the last record].
    #[arg(long, value_name = "SEQ")]
    pub(crate) to: Option<u64>,
    /// Only records written at or after this time: 2026-12-18, "2026-12-18 03:00",
    /// 2026-12-18T03:00:00+01:00, or an age such as 15m. A time without an offset is UTC.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub(crate) since: Option<u64>,
    /// Only records written before this time. A date alone means the start of that day.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub(crate) until: Option<u64>,
    /// Print at most N records.
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<u64>,
}

impl RangeArgs {
    /// Refuses times in the wrong order, which would look like a period without records.
    pub(crate) fn check(&self) -> Result<(), String> {
        match self.since.zip(self.until) {
            Some((since, until)) if since > until => Err(
                "--since is later than --until, so no record can match; swap them (of two ages, \
                 --since takes the greater)"
                    .to_owned(),
            ),
            _ => Ok(()),
        }
    }

    /// Returns whether no option excludes any part of the log from the search.
    pub(crate) fn is_whole(&self) -> bool {
        [self.from, self.to, self.since, self.until] == [None; 4] && self.limit != Some(0)
    }

    /// Returns whether the output may end or begin elsewhere than the log does.
    pub(crate) fn is_part(&self) -> bool {
        !self.is_whole() || self.limit.is_some()
    }

    /// Whether reading must fail if the record that `--from` names is freed.
    pub(crate) fn has_fixed_start(&self) -> bool {
        self.from.is_some_and(|from| from > 0)
    }

    pub(crate) fn has_times(&self) -> bool {
        self.since.is_some() || self.until.is_some()
    }

    pub(crate) fn seqs(&self) -> RangeInclusive<Seq> {
        Seq::new(self.from.unwrap_or(0))..=Seq::new(self.to.unwrap_or(u64::MAX))
    }
}

/// Parses where a tail or a consumer starts.
pub(crate) fn parse_start(text: &str) -> Result<TailFrom, String> {
    match text {
        "first" => Ok(TailFrom::First),
        "checkpoint" => Ok(TailFrom::Checkpoint),
        "end" => Ok(TailFrom::END),
        number => match number.parse() {
            Ok(seq) if seq > 0 => Ok(TailFrom::Seq(Seq::new(seq))),
            _ => {
                Err("it is neither a sequence number from 1 on, nor first, nor checkpoint, nor end"
                    .into())
            }
        },
    }
}

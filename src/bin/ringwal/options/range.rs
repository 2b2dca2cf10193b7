//! Selects records by sequence number and time.

use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use indicatif::HumanDuration;
use ringwal::cli_support::parse::parse_time;
use ringwal::{Builder, Reader, Record, Result, Seq, TailFrom};

#[derive(Debug, clap::Args)]
pub(crate) struct RangeArgs {
    /// First sequence number to print [default: the first record].
    #[arg(long, value_name = "SEQ")]
    pub(crate) from: Option<u64>,
    /// Last sequence number to print [default: the last record].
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
    /// Returns whether no option excludes any part of the log from the search.
    pub(crate) fn is_whole(&self) -> bool {
        [self.from, self.to, self.since, self.until] == [None; 4] && self.limit != Some(0)
    }

    /// Returns the records in the range that pass the filter `chooses`. Batches outside the time
    /// range are skipped by their headers. Also returns the records whose times are in doubt.
    ///
    /// # Errors
    ///
    /// As [`Builder::stats`].
    pub(crate) fn records(
        &self,
        log: Builder,
        mut reader: Reader,
        chooses: impl Fn(&Record) -> bool,
    ) -> Result<(impl Iterator<Item = Result<Record>>, Option<Doubt>)> {
        let (ranges, doubt) = self.ranges(log)?;
        let mut ranges = ranges.into_iter();
        let mut last = Seq::NONE;
        let limit = usize::try_from(self.limit.unwrap_or(u64::MAX)).unwrap_or(usize::MAX);
        let next = move || {
            while reader.next_seq() > last {
                let (first, to) = ranges.next()?.into_inner();
                if first > 0 {
                    reader.seek(Seq::new(first));
                }
                last = Seq::new(to);
            }
            reader.next()
        };
        let is_shown = move |read: &Result<Record>| read.as_ref().map_or(true, &chooses);
        Ok((std::iter::from_fn(next).filter(is_shown).take(limit), doubt))
    }

    /// Returns the selected sequence numbers in ascending ranges. 0 stands for the first record.
    fn ranges(&self, log: Builder) -> Result<(Vec<RangeInclusive<u64>>, Option<Doubt>)> {
        let (from, to) = (self.from.unwrap_or(0), self.to.unwrap_or(u64::MAX));
        if self.since.is_none() && self.until.is_none() {
            return Ok((vec![from..=to], None));
        }
        let times = self.since.unwrap_or(0)..self.until.unwrap_or(u64::MAX);
        let mut ranges: Vec<RangeInclusive<u64>> = Vec::new();
        // The scan reports whatever makes the log unreadable.
        let history = log.clone().consumers().history().unwrap_or_default();
        let mut doubt: Option<Doubt> = None;
        log.stats_of_each(|_, _, header| {
            // A batch header still counts records that a suffix truncation has removed.
            while let Some(cut) = ranges.pop_if(|range| *range.end() >= header.first_seq) {
                let range = *cut.start()..=header.first_seq - 1;
                ranges.extend(Some(range).filter(|range| !range.is_empty()));
            }
            let (first, last) = (header.first_seq.max(from), header.last_seq().min(to));
            if first > last {
                return;
            }
            let stamped = header.time_nanos;
            let known = history.wall_time_of(Seq::new(header.first_seq), stamped);
            let (time, possible) = known.unwrap_or((stamped, stamped..=stamped));
            let (earliest, latest) = possible.into_inner();
            if [times.start, times.end].iter().any(|&bound| earliest < bound && bound <= latest) {
                let doubt = doubt.get_or_insert(Doubt { first, last, nanos: 0 });
                (doubt.last, doubt.nanos) = (last, doubt.nanos.max(latest - earliest));
            }
            if !times.contains(&time) {
                return;
            }
            match ranges.last_mut().filter(|range| *range.end() == first - 1) {
                Some(range) => *range = *range.start()..=last,
                None => ranges.push(first..=last),
            }
        })?;
        Ok((ranges, doubt))
    }
}

/// The records that may be on either side of a time, and the largest uncertainty of their times.
pub(crate) struct Doubt {
    first: u64,
    last: u64,
    nanos: u64,
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Doubt { first, last, nanos } = *self;
        write!(
            f,
            "records {first} to {last} may be selected wrongly: their times are uncertain by {}, \
             because the clock was set, or the machine was suspended or down; --from and --to need \
             no clock",
            HumanDuration(Duration::from_nanos(nanos))
        )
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

//! Selects records by sequence number and time.

use std::fmt;
use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use indicatif::HumanDuration;
use ringwal::cli_support::parse::parse_time;
use ringwal::replication::History;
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

    /// Finds the batches in the time range by their headers, so that the others need not be read.
    ///
    /// # Errors
    ///
    /// As [`Builder::stats`].
    pub(crate) fn select(&self, log: Builder) -> Result<Selection> {
        let (from, to) = (self.from.unwrap_or(0), self.to.unwrap_or(u64::MAX));
        let mut selection = Selection { from, to, by_time: None, selected_to: 0 };
        if self.since.is_none() && self.until.is_none() {
            return Ok(selection);
        }
        let mut by_time = ByTime {
            times: self.since.unwrap_or(0)..self.until.unwrap_or(u64::MAX),
            // The scan reports whatever makes the log unreadable.
            history: log.clone().consumers().history().unwrap_or_default(),
            ranges: Vec::new(),
            late_from: None,
            doubt: None,
        };
        log.stats_of_each(|_, _, header| {
            // A batch header still counts records that a suffix truncation has removed.
            while let Some(cut) = by_time.ranges.pop_if(|range| *range.end() >= header.first_seq) {
                let range = *cut.start()..=header.first_seq - 1;
                by_time.ranges.extend(Some(range).filter(|range| !range.is_empty()));
            }
            let (first, last) = (header.first_seq.max(from), header.last_seq().min(to));
            if first > last || !by_time.includes(first..=last, header.time_nanos) {
                return;
            }
            match by_time.ranges.last_mut().filter(|range| *range.end() == first - 1) {
                Some(range) => *range = *range.start()..=last,
                None => by_time.ranges.push(first..=last),
            }
        })?;
        selection.by_time = Some(by_time);
        Ok(selection)
    }
}

/// The records in a range of sequence numbers and times.
pub(crate) struct Selection {
    /// 0 stands for the first record.
    from: u64,
    to: u64,
    by_time: Option<ByTime>,
    /// Every record from the reader's position up to this one is selected.
    selected_to: u64,
}

impl Selection {
    /// Whether reading must begin at `--from`, and fail if that record is freed. With a time range,
    /// `--from` only narrows the search.
    pub(crate) fn has_fixed_start(&self) -> bool {
        self.from > 0 && self.by_time.is_none()
    }

    /// Prepares to read from a new reader.
    pub(crate) fn begin(&mut self, reader: &mut Reader) {
        self.selected_to = if self.by_time.is_some() { 0 } else { self.to };
        if self.has_fixed_start() {
            reader.seek(Seq::new(self.from));
        }
    }

    /// Reads the next selected record.
    ///
    /// The records after `scanned` may be newer than the scan of the headers, so each is judged by
    /// its own time. Another scan would give a writer the time to overtake the reader.
    #[inline]
    pub(crate) fn read(&mut self, reader: &mut Reader, scanned: Seq) -> Option<Result<Record>> {
        while reader.next_seq().get() > self.selected_to {
            let by_time = self.by_time.as_mut()?;
            let next = reader.next_seq().get();
            let index = by_time.ranges.partition_point(|range| *range.end() < next);
            if let Some(range) = by_time.ranges.get(index)
                && next.max(*range.start()) <= scanned.get()
            {
                skip_to(reader, *range.start());
                self.selected_to = scanned.get().min(*range.end());
                break;
            }
            // Newer records are too late as well, and their removal must not fail the output.
            if by_time.late_from.is_some_and(|late| late <= scanned.get()) {
                return None;
            }
            skip_to(reader, scanned.next().get().max(self.from));
            let seq = reader.next_seq().get();
            if seq > self.to {
                return None;
            }
            match reader.next()? {
                Ok(record) if !by_time.includes(seq..=seq, record.time_nanos()) => {}
                read => return Some(read),
            }
        }
        reader.next()
    }

    pub(crate) fn doubt(&self) -> Option<&Doubt> {
        self.by_time.as_ref()?.doubt.as_ref()
    }
}

fn skip_to(reader: &mut Reader, seq: u64) {
    if reader.next_seq().get() < seq {
        reader.seek(Seq::new(seq));
    }
}

/// A time range, and what the scan of the batch headers has found in it.
struct ByTime {
    times: Range<u64>,
    history: History,
    /// The selected sequence numbers, in ascending order.
    ranges: Vec<RangeInclusive<u64>>,
    /// The record from which all that were judged are after the time range.
    late_from: Option<u64>,
    doubt: Option<Doubt>,
}

impl ByTime {
    /// Whether these records of a batch with the time `stamped` are in the range. Notes any doubt,
    /// and where the log leaves the range.
    fn includes(&mut self, records: RangeInclusive<u64>, stamped: u64) -> bool {
        let (first, last) = records.into_inner();
        let known = self.history.wall_time_of(Seq::new(first), stamped);
        // A time without a recorded clock, such as an import's, says nothing about later records.
        let is_in_order = known.is_some();
        let (time, possible) = known.unwrap_or((stamped, stamped..=stamped));
        let (earliest, latest) = possible.into_inner();
        let bounds = [self.times.start, self.times.end];
        if bounds.iter().any(|&bound| earliest < bound && bound <= latest) {
            let doubt = self.doubt.get_or_insert(Doubt { first, last, nanos: 0 });
            (doubt.last, doubt.nanos) = (last, doubt.nanos.max(latest - earliest));
        }
        if time < self.times.end || !is_in_order {
            self.late_from = None;
        } else {
            self.late_from.get_or_insert(first);
        }
        self.times.contains(&time)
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

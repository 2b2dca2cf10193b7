//! Selects records by sequence number and time.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::ops::RangeInclusive;

use ringwal::cli_support::parse::parse_time;
use ringwal::{Reader, Record, Result, Seq, TailFrom};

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

    /// Prepares to read the range up to `end` from a new reader, or its first `count` records.
    ///
    /// The search for a time skips freed records, so it ends here, while the caller can still begin
    /// again. If it continued during the output, a truncation could leave an unnoticed hole.
    pub(crate) fn select(
        &self,
        reader: &mut Reader,
        end: Seq,
        count: Option<u64>,
    ) -> Result<Selection> {
        let (from, to) = (*self.seqs().start(), end.min(*self.seqs().end()));
        let mut selection = Selection { last: to, later: VecDeque::new(), searched_to: to };
        let is_start_freed = self.has_fixed_start() && from < reader.next_seq();
        if !self.has_times() || is_start_freed {
            if self.has_fixed_start() {
                reader.seek(from);
            }
            return Ok(selection);
        }
        let (since, until) = (self.since.unwrap_or(0), self.until.unwrap_or(u64::MAX));
        let place = |time, _| match time {
            _ if time < since => Ordering::Less,
            _ if time < until => Ordering::Equal,
            _ => Ordering::Greater,
        };
        selection.last = Seq::NONE;
        let mut wanted = count.unwrap_or(u64::MAX);
        for found in reader.select_by_time(from..=to, place)? {
            let range = found.as_ref().ok().cloned();
            selection.later.push_back(found);
            let Some((first, last)) = range.map(RangeInclusive::into_inner) else { break };
            let records = last.get() - first.get() + 1;
            if records >= wanted {
                selection.searched_to = Seq::new(first.prev().get() + wanted);
                break;
            }
            wanted -= records;
        }
        Ok(selection)
    }
}

/// The records in a range of sequence numbers and times.
pub(crate) struct Selection {
    /// Every record from the reader's position up to this one is selected.
    last: Seq,
    /// The selected records after those, in ascending order, and the error that ended the search.
    later: VecDeque<Result<RangeInclusive<Seq>>>,
    /// The time of no later record affects the output.
    pub(crate) searched_to: Seq,
}

impl Selection {
    /// Reads the next selected record.
    #[inline]
    pub(crate) fn read(&mut self, reader: &mut Reader) -> Option<Result<Record>> {
        while reader.next_seq() > self.last {
            let (first, last) = match self.later.pop_front()? {
                Ok(range) => range.into_inner(),
                Err(error) => return Some(Err(error)),
            };
            if reader.next_seq() < first {
                reader.seek(first);
            }
            self.last = last;
        }
        reader.next()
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

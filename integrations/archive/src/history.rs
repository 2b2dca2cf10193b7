//! The history of a timeline: its own entries, and those that it inherits.
//!
//! A timeline is a run of consecutive entries. It either inherits the previous timeline's history
//! up to some record, or starts empty. Along a history, the first record of the retention point
//! never decreases. Pruning relies on that.

use std::ops::RangeInclusive;

use futures_util::{StreamExt, stream};
use ringwal::replication::Batches;
use ringwal::{Consumers, Position, Seq};

use crate::entry::{self, Header};
use crate::error::{Error, Result};
use crate::mutation::mutated;
use crate::store::{Archive, missing};

/// The number of entries that are downloaded at the same time.
pub(crate) const DOWNLOADS: usize = 4;
/// A bisection steps over at most this many consecutive unreadable entries.
const SKIPPED_MAX: u64 = 16;

/// The unpruned entries of one timeline, of which the records up to `limit` belong to the history.
#[derive(Clone, Debug)]
pub(crate) struct Span {
    pub(crate) begin: Header,
    pub(crate) entries: RangeInclusive<u64>,
    pub(crate) limit: Seq,
}

/// Consecutive entries, and the last record to take from them.
pub(crate) type Run = (RangeInclusive<u64>, Seq);

#[derive(Clone, Debug)]
pub(crate) struct History {
    pub(crate) archive: Archive,
    /// The history's last entry.
    pub(crate) end: Header,
    /// Oldest first; never empty.
    pub(crate) spans: Vec<Span>,
}

impl Archive {
    /// The last entry of the timeline before that of `entry`, unless there is none or it is pruned.
    pub(crate) async fn previous_end(&self, entry: &Header, floor: u64) -> Result<Option<Header>> {
        if entry.timeline_entry <= floor {
            return Ok(None);
        }
        self.header(entry.timeline_entry - 1).await.map(Some)
    }

    /// The entry that began the timeline of `entry`.
    pub(crate) async fn begin_of(&self, entry: &Header) -> Result<Header> {
        let is_begin = entry.number == entry.timeline_entry;
        if is_begin { Ok(entry.clone()) } else { self.header(entry.timeline_entry).await }
    }

    /// Fails if `entry` does not follow the entry before it, as far as that one can be read. This
    /// finds a valid entry of another archive.
    pub(crate) async fn require_chained(&self, entry: &Header) -> Result<()> {
        match self.header(entry.number - 1).await {
            Ok(before) if before.digest == entry.previous_digest => Ok(()),
            Err(Error::Damaged { .. }) => Ok(()),
            Err(error) => Err(error),
            // A writer that was paused may have left an entry below the floor.
            Ok(_) if entry.number <= self.floor().await? => Ok(()),
            Ok(_) => Err(broken_chain(entry.number)),
        }
    }

    /// The first entry for which `is_past` holds, given that it then holds for all later ones.
    /// Unreadable entries are skipped, so that damage fails only what needs them.
    pub(crate) async fn first_where(
        &self,
        entries: RangeInclusive<u64>,
        is_past: impl Fn(&Header) -> Result<bool>,
    ) -> Result<Option<Header>> {
        let (mut low, mut high, mut found) = (*entries.start(), entries.end() + 1, None);
        while low < high {
            let middle = low + (high - low) / 2;
            let mut read = None;
            for number in middle..high {
                match self.header(number).await {
                    Err(Error::Damaged { .. }) if number - middle < SKIPPED_MAX => continue,
                    header => read = Some(header?),
                }
                break;
            }
            match read {
                Some(header) if !is_past(&header)? => low = header.number + 1,
                read => (high, found) = (middle, read.or(found)),
            }
        }
        Ok(found)
    }

    /// The history that ends with `end`, back to record `oldest` if it reaches that far.
    pub(crate) async fn history(&self, end: Header, floor: u64, oldest: Seq) -> Result<History> {
        let (mut spans, mut limit, mut next) = (Vec::new(), end.last.seq(), Some(end.clone()));
        while let Some(last) = next.take() {
            let begin = self.begin_of(&last).await?;
            let after = begin.after.seq();
            if begin.is_linked() && after.min(limit) >= oldest {
                next = self.previous_end(&last, floor).await?;
            }
            if after < limit || spans.is_empty() {
                let entries = begin.number.max(floor)..=last.number;
                spans.push(Span { begin, entries, limit });
            }
            limit = limit.min(after);
        }
        spans.reverse();
        Ok(History { archive: self.clone(), end, spans })
    }

    /// Reads entries in order, and calls `each` with their records from `from` on. Fails unless the
    /// records are consecutive and of one history.
    pub(crate) async fn read(
        &self,
        runs: &[Run],
        from: Seq,
        mut each: impl FnMut(&Header, Vec<Batches>) -> Result<()>,
    ) -> Result<()> {
        let mut previous = None;
        for (entries, limit) in runs.iter().cloned() {
            let download = |number| async move { (number, self.download(number).await) };
            let mut downloads = stream::iter(entries).map(download).buffered(DOWNLOADS);
            let mut digest = None;
            while let Some((number, bytes)) = downloads.next().await {
                let (header, batches) = entry::decode(number, &bytes?.ok_or(missing(number))?)?;
                let continues = match previous {
                    Some(previous) => header.after == previous,
                    None => header.after.seq() < from,
                };
                if digest.is_none() {
                    self.require_chained(&header).await?;
                }
                if !continues || digest.is_some_and(|digest| digest != header.previous_digest) {
                    return Err(broken_chain(number));
                }
                let batches = batches.into_iter().filter_map(|it| it.within(from..=limit));
                let batches: Vec<_> = batches.collect();
                (previous, digest) =
                    (batches.last().map(Batches::last).or(previous), Some(header.digest));
                each(&header, batches)?;
            }
        }
        Ok(())
    }
}

pub(crate) fn broken_chain(entry: u64) -> Error {
    Error::Damaged { entry, problem: "does not continue the entry before it" }
}

impl History {
    pub(crate) fn not_restorable(&self, reason: &'static str) -> Error {
        Error::NotRestorable { timeline: self.end.timeline, reason }
    }

    pub(crate) fn too_early(&self) -> Error {
        self.not_restorable("does not reach back that far, or was pruned there")
    }

    /// The entry that has record `seq`, and the index of its span.
    pub(crate) async fn locate(&self, seq: Seq) -> Result<(usize, Header)> {
        let has_it = |span: &Span| span.begin.after.seq() < seq && seq <= span.limit;
        let at = self.spans.iter().position(has_it).ok_or_else(|| self.too_early())?;
        let entries = self.spans[at].entries.clone();
        let reaches = |header: &Header| Ok(header.last.seq() >= seq);
        let unreadable = match self.archive.first_where(entries.clone(), reaches).await? {
            Some(header) if header.after.seq() < seq => return Ok((at, header)),
            Some(header) if header.number == *entries.start() => return Err(self.too_early()),
            Some(header) => header.number - 1,
            None => *entries.end(),
        };
        Err(self.archive.header(unreadable).await.err().unwrap_or(broken_chain(unreadable)))
    }

    /// The position of record `seq`; `None` if this history lacks it or cannot read it.
    pub(crate) async fn position(&self, seq: Seq) -> Result<Option<Position>> {
        let read = async { self.archive.entry(self.locate(seq).await?.1.number).await };
        match read.await {
            Err(Error::NotRestorable { .. } | Error::Damaged { .. }) => Ok(None),
            read => Ok(read?.1.iter().flat_map(Batches::positions).find(|it| it.seq() == seq)),
        }
    }

    /// The entries that have the records `from` to `to`.
    pub(crate) async fn runs(&self, from: Seq, to: Seq) -> Result<Vec<Run>> {
        if from > to {
            return Ok(Vec::new());
        }
        let ((at, first), mut runs) = (self.locate(from).await?, Vec::new());
        for span in &self.spans[at..] {
            let limit = span.limit.min(to);
            if span.begin.after.seq() < limit {
                let last = self.locate(limit).await?.1.number;
                runs.push((first.number.max(*span.entries.start())..=last, limit));
            }
        }
        Ok(runs)
    }

    /// The last record that this history has in common with `log`.
    pub(crate) async fn last_common(&self, log: &Consumers) -> Result<Option<Position>> {
        let first_seq = Seq::new(log.state()?.first_seq);
        let is_common = |position: Position| {
            let found = log.position(position.seq())?;
            let by_number = found.is_some() && mutated("archive_compares_numbers");
            Ok::<_, Error>(found == Some(position) || by_number)
        };
        for span in self.spans.iter().rev() {
            let comparable = first_seq.max(span.begin.start_seq)..=span.limit;
            let is_past = |header: &Header| {
                let seq = header.last.seq();
                Ok(seq >= span.limit || comparable.contains(&seq) && !is_common(header.last)?)
            };
            let found = self.archive.first_where(span.entries.clone(), is_past).await?;
            let number = found.map_or(*span.entries.end(), |header| header.number);
            let (header, batches) = self.archive.entry(number).await?;
            let positions =
                [header.after].into_iter().chain(batches.iter().flat_map(Batches::positions));
            let positions: Vec<_> = positions.filter(|it| comparable.contains(&it.seq())).collect();
            let (mut low, mut high) = (0, positions.len());
            while low < high {
                let middle = low + (high - low) / 2;
                if is_common(positions[middle])? { low = middle + 1 } else { high = middle }
            }
            if low > 0 {
                return Ok(Some(positions[low - 1]));
            }
        }
        Ok(None)
    }
}

//! The history of a timeline: its own entries, and those that it inherits.
//!
//! A timeline is a run of consecutive entries. It either inherits the previous timeline's history
//! up to some record, or starts empty. Along a history, the first record of the retention point
//! never decreases. Pruning relies on that.
//!
//! An unreadable entry fails only what needs its records. Every header repeats what is known about
//! its timeline, and positions show whether a record is missing between two entries.

use std::ops::RangeInclusive;

use futures_util::StreamExt;
use ringwal::replication::Batches;
use ringwal::{Consumers, Position, Seq};

use crate::download::{Dated, Entry};
use crate::entry::Header;
use crate::error::{Error, Result};
use crate::store::Archive;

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
    /// A header, unless its entry is missing or damaged.
    pub(crate) async fn readable(&self, number: u64) -> Result<Option<Dated>> {
        match self.dated(number).await {
            Err(Error::Damaged { .. }) => Ok(None),
            dated => dated.map(Some),
        }
    }

    /// The first of `entries` that can be read.
    pub(crate) async fn first_readable(&self, entries: RangeInclusive<u64>) -> Result<Header> {
        match self.header(*entries.start()).await {
            Err(damage @ Error::Damaged { .. }) => {
                self.first_where(entries, |_| Ok(true)).await?.ok_or(damage)
            }
            first => first,
        }
    }

    /// The last of `entries` that can be read.
    pub(crate) async fn last_readable(
        &self,
        entries: RangeInclusive<u64>,
    ) -> Result<Option<Header>> {
        let last = match entries.is_empty() {
            true => None,
            false => self.readable(*entries.end()).await?,
        };
        let last = if last.is_some() { last } else { self.bisect(entries, |_| Ok(false)).await?.0 };
        Ok(last.map(|last| last.header))
    }

    /// The last readable entry before the timeline of `entry`, unless there is none or it is pruned.
    pub(crate) async fn previous_end(&self, entry: &Header, floor: u64) -> Result<Option<Header>> {
        self.last_readable(floor..=entry.timeline_entry - 1).await
    }

    /// The entry that began the timeline of `entry`. If it is lost, the next entry has all but its
    /// reason and its retention point.
    pub(crate) async fn begin_of(&self, entry: &Header) -> Result<Header> {
        let number = entry.timeline_entry;
        if entry.number == number {
            return Ok(entry.clone());
        }
        match self.header(number).await {
            Err(damage @ Error::Damaged { .. }) => {
                // No entry before the floor is read, so the timeline may as well begin there.
                let next = (number + 1).max(self.floor().await?).min(entry.number);
                let next = self.readable(next).await?.ok_or(damage)?.header;
                Ok(Header { number, reason: None, last: next.after, point: None, ..next })
            }
            begin => begin,
        }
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
        let (_, found) = self.bisect(entries, |it| is_past(&it.header)).await?;
        Ok(found.map(|found| found.header))
    }

    /// The readable entry before [`first_where`](Self::first_where), and that one.
    pub(crate) async fn bisect(
        &self,
        entries: RangeInclusive<u64>,
        is_past: impl Fn(&Dated) -> Result<bool>,
    ) -> Result<(Option<Dated>, Option<Dated>)> {
        let mut low = *entries.start();
        let mut high = entries.end() + 1;
        let mut before = None;
        let mut found = None;
        while low < high {
            // A lost pack takes many entries with it, so the steps over unreadable ones double.
            let middle = low + (high - low) / 2;
            let mut number = middle;
            let mut read = self.readable(middle).await?;
            while read.is_none() && number + 1 < high {
                number = (number + (number - middle).max(1)).min(high - 1);
                read = self.readable(number).await?;
            }
            match read {
                Some(read) if is_past(&read)? => (high, found) = (number, Some(read)),
                Some(read) => (low, before) = (number + 1, Some(read)),
                None => high = middle,
            }
        }
        Ok((before, found))
    }

    /// The history that ends with `end`, back to record `oldest` if it reaches that far.
    pub(crate) async fn history(&self, end: Header, floor: u64, oldest: Seq) -> Result<History> {
        let mut spans = Vec::new();
        let mut limit = end.last.seq();
        let mut next = Some(end.clone());
        let mut last_entry = end.number;
        while let Some(last) = next.take() {
            let begin = self.begin_of(&last).await?;
            let after = begin.after.seq();
            if begin.is_linked() && after.min(limit) >= oldest {
                next = self.previous_end(&last, floor).await?;
            }
            if after < limit || spans.is_empty() {
                let entries = begin.number.max(floor)..=last_entry;
                spans.push(Span { begin, entries, limit });
            }
            last_entry = last.timeline_entry - 1;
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
            let mut entries = self.entries(entries);
            let mut digest = None;
            // The first unreadable entry since the last intact one.
            let mut damage = None;
            while let Some((number, entry)) = entries.next().await {
                let Entry { header, batches, .. } = match entry {
                    Err(error @ Error::Damaged { .. }) => {
                        damage = damage.or(Some((number, error)));
                        continue;
                    }
                    entry => entry?,
                };
                let continues = match previous {
                    Some(previous) => header.after == previous,
                    None => header.after.seq() < from,
                };
                match (damage.take(), digest) {
                    (Some((_, error)), _) if !continues => return Err(error),
                    (Some((lost, _)), _) => self.notice(format_args!(
                        "entry {lost} is missing or damaged, which costs no record"
                    )),
                    (None, None) => self.require_chained(&header).await?,
                    (None, Some(digest)) if digest == header.previous_digest => {}
                    (None, Some(_)) => return Err(broken_chain(number)),
                }
                if !continues {
                    return Err(broken_chain(number));
                }
                let batches = batches.into_iter().filter_map(|it| it.within(from..=limit));
                let batches: Vec<_> = batches.collect();
                previous = batches.last().map(Batches::last).or(previous);
                digest = Some(header.digest);
                each(&header, batches)?;
            }
            // A run ends with an entry that has records.
            damage.map_or(Ok(()), |(_, error)| Err(error))?;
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
        let reaches = |it: &Dated| Ok(it.header.last.seq() >= seq);
        let (before, found) = self.archive.bisect(entries.clone(), reaches).await?;
        let unreadable = match found.map(|found| found.header) {
            Some(header) if header.after.seq() < seq => return Ok((at, header)),
            Some(header) if header.number == *entries.start() => return Err(self.too_early()),
            _ => before.map_or(*entries.start(), |it| it.header.number + 1).min(*entries.end()),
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
        let (at, first) = self.locate(from).await?;
        let mut runs = Vec::new();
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
        let is_common =
            |position: Position| Ok::<_, Error>(log.position(position.seq())? == Some(position));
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
            let mut low = 0;
            let mut high = positions.len();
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

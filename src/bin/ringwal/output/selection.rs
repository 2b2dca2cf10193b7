//! Finds the records in a range of sequence numbers and times, and reads them in either order.
//!
//! The search for a time skips freed records, so it ends before the first record is read, while the
//! caller can still begin again. If it continued during the output, a truncation could leave an
//! unnoticed hole. It finds one range for each time that the records enter the requested period.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::ops::RangeInclusive;

use ringwal::{Error, Reader, Record, Result, Seq};

use crate::options::range::RangeArgs;

/// The fewest records that a search from the back begins with. Where times are in no known order,
/// each search reads the headers of a segment from its start.
const FIRST_SEARCH_RECORDS: u64 = 1 << 16;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    OldestFirst,
    NewestFirst,
}

/// The selected records that are not read yet.
pub(crate) struct Selection {
    order: Order,
    /// The records that follow those which the reader still has, in the order of the output.
    ranges: VecDeque<RangeInclusive<Seq>>,
    /// The error that ended the search. It follows the ranges.
    error: Option<Error>,
    /// How many more records the search must find.
    wanted: u64,
    /// The time of no other record affects the output.
    pub(crate) searched: RangeInclusive<Seq>,
}

impl Selection {
    /// Prepares to read `range` up to `end` from a new reader, or the first `count` records of that
    /// in this order.
    pub(crate) fn new(
        range: &RangeArgs,
        order: Order,
        reader: &mut Reader,
        end: Seq,
        count: Option<u64>,
    ) -> Result<Selection> {
        let from = if range.has_fixed_start() { *range.seqs().start() } else { reader.next_seq() };
        let to = end.min(*range.seqs().end());
        let mut selection = Selection {
            order,
            ranges: VecDeque::new(),
            error: None,
            wanted: count.unwrap_or(u64::MAX),
            searched: from..=to,
        };
        // The damage that ends a view would be the first item from the back, and hide every record.
        let seqs = from..=to.min(reader.end_seq());
        if from < reader.next_seq() && from <= to {
            // The start is freed. From the back, the reader would find that out last, or never.
            selection.error = reader.get(from).err();
        } else if !range.has_times() {
            selection.ranges.push_back(seqs);
        } else if order == Order::OldestFirst {
            selection.search_forwards(range, reader, seqs)?;
        } else {
            selection.search_backwards(range, reader, seqs)?;
        }
        reader.seek_back(Seq::NONE);
        Ok(selection)
    }

    fn search_forwards(
        &mut self,
        range: &RangeArgs,
        reader: &Reader,
        seqs: RangeInclusive<Seq>,
    ) -> Result<()> {
        let mut found = search(range, reader, seqs)?;
        while self.wanted > 0
            && let Some(found) = found.next()
        {
            match found {
                Ok(seqs) => self.add(seqs),
                Err(error) => self.error = Some(error),
            }
        }
        Ok(())
    }

    /// A search runs forwards, and ends at damage. So this searches parts of `seqs` from the back,
    /// and halves one that fails, until the failure is at the newest record that is not judged.
    fn search_backwards(
        &mut self,
        range: &RangeArgs,
        reader: &Reader,
        seqs: RangeInclusive<Seq>,
    ) -> Result<()> {
        let (from, mut last) = seqs.into_inner();
        let mut records = self.wanted.max(FIRST_SEARCH_RECORDS);
        while self.wanted > 0 && from <= last {
            let first = Seq::new(last.get().saturating_sub(records - 1)).max(from);
            match search(range, reader, first..=last)?.collect::<Result<Vec<_>>>() {
                Ok(found) => {
                    found.into_iter().rev().for_each(|seqs| self.add(seqs));
                    last = first.prev();
                    records = records.saturating_mul(2);
                }
                Err(error) if first == last => {
                    self.error = Some(error);
                    break;
                }
                Err(_) => records = count_of(&(first..=last)) / 2,
            }
        }
        Ok(())
    }

    /// Adds the next records that a search has found, if any are still wanted.
    fn add(&mut self, seqs: RangeInclusive<Seq>) {
        if self.wanted == 0 {
            return;
        }
        if self.wanted <= count_of(&seqs) {
            let further = self.wanted - 1;
            self.searched = match self.order {
                Order::OldestFirst => {
                    *self.searched.start()..=Seq::new(seqs.start().get() + further)
                }
                Order::NewestFirst => Seq::new(seqs.end().get() - further)..=*self.searched.end(),
            };
        }
        self.wanted = self.wanted.saturating_sub(count_of(&seqs));
        self.ranges.push_back(seqs);
    }

    /// Reads the next selected record.
    #[inline]
    pub(crate) fn read(&mut self, reader: &mut Reader) -> Option<Result<Record>> {
        loop {
            let read = match self.order {
                Order::OldestFirst => reader.next(),
                Order::NewestFirst => reader.next_back(),
            };
            if read.is_some() {
                return read;
            }
            let Some(seqs) = self.ranges.pop_front() else { return self.error.take().map(Err) };
            reader.seek(*seqs.start());
            reader.seek_back(*seqs.end());
        }
    }
}

/// The ranges of `seqs` whose times are in `range`, in ascending order.
fn search(
    range: &RangeArgs,
    reader: &Reader,
    seqs: RangeInclusive<Seq>,
) -> Result<impl Iterator<Item = Result<RangeInclusive<Seq>>>> {
    let (since, until) = (range.since.unwrap_or(0), range.until.unwrap_or(u64::MAX));
    reader.select_by_time(seqs, move |time, _| match time {
        _ if time < since => Ordering::Less,
        _ if time < until => Ordering::Equal,
        _ => Ordering::Greater,
    })
}

fn count_of(seqs: &RangeInclusive<Seq>) -> u64 {
    seqs.end().get() - seqs.start().get() + 1
}

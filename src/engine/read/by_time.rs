//! Finds records by the wall-clock time of their batches.
//!
//! Times are in order only within a *run*: the records that one epoch wrote between two steps of
//! the clock. They can fall after a restart, and those of an import can have any order. So each run
//! is searched by itself, and the headers of records that belong to no known run are scanned.
//!
//! 1. The two batches between which a search ends are verified. The headers that lead there are
//!    only hints.
//! 2. Any other header by which records are selected or passed over must match its digest. One
//!    flipped bit in a time or a count would otherwise hide records without an error.
//! 3. Records that are freed during the search are skipped. A cut fails it.
//!
//! Threading: one owner.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::SystemTime;

use crate::clock::nanos;
use crate::engine::Log;
use crate::engine::catalog::segments::Segments;
use crate::engine::catalog::state_watch::{StateWatch, with_history};
use crate::engine::for_readers::sparse_index::Neighbours;
use crate::engine::manifest::history_file;
use crate::engine::read::reader::Reader;
use crate::error::{Error, Result};
use crate::format::{BatchHeader, History, LogTime};
use crate::segment::headers::Headers;
use crate::segment::seek::{Boundary, Found, Seek, Shape, first_header};
use crate::segment::window::Window;
use crate::seq::Seq;

impl Log {
    /// The first record that was written at or after `time`, or the next sequence number if there
    /// is none. Like [`get`](Self::get), this sees every record that is
    /// [written](Self::written_seq), so flush a `Written` log before you pass the result to
    /// [`reader_from`](Self::reader_from).
    ///
    /// A record has the time of its batch, corrected for the steps of the wall clock that the log
    /// has [recorded](crate::manual::retention#clocks). If the clock was set back, or the log was
    /// imported, earlier times can follow that record. The call takes a few small reads for each
    /// time that the log was opened; see [Reads](crate::manual::tuning#reads).
    ///
    /// ```
    /// use std::time::{Duration, SystemTime};
    ///
    /// let dir = tempfile::tempdir()?;
    /// let log = ringwal::Log::open(dir.path().join("log"))?;
    /// let seq = log.append("one")?;
    /// let hour = Duration::from_secs(3600);
    /// let last_hour = log.reader_from(log.seq_at_time(SystemTime::now() - hour)?)?;
    /// assert_eq!(last_hour.count(), 1);
    /// assert_eq!(log.seq_at_time(SystemTime::now() + hour)?, seq.next());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Corrupt`] if the search meets damage, and [`Error::Truncated`] if
    /// [`truncate_after`](Self::truncate_after) removes records during the call. Otherwise as
    /// [`reader`](Self::reader).
    pub fn seq_at_time(&self, time: SystemTime) -> Result<Seq> {
        self.require_own_process()?;
        let mark = self.shared().truncations.mark();
        self.reader_at(Seq::FIRST, self.written_seq(), mark).seq_at_time(time)
    }
}

impl Reader {
    /// The first record that was written at or after `time`, as [`Log::seq_at_time`] finds it, or
    /// the number after [`end_seq`](Self::end_seq). The search begins at the log's first record,
    /// and the reader does not move.
    ///
    /// # Errors
    ///
    /// As [`Log::seq_at_time`]. [`Error::Corrupt`] also if no record is late enough, and damage
    /// ended the log. The reader of a [`Log`] fails once that is closed.
    pub fn seq_at_time(&self, time: SystemTime) -> Result<Seq> {
        let since = time.duration_since(SystemTime::UNIX_EPOCH).map_or(0, nanos);
        let place = |nanos: u64, _| nanos.cmp(&since).min(Ordering::Equal);
        self.require_open()?;
        match self.select(self.history()?, Seq::FIRST..=self.end, place).next() {
            Some(range) => Ok(*range?.start()),
            None => self.damage().map_or(Ok(self.end.next()), Err),
        }
    }

    /// The ranges of `seqs` whose batches `place` finds `Equal`, in ascending order. It gets the
    /// result of [`History::wall_time_of`], and returns `Less` for a batch that is too early, and
    /// `Greater` for one that is too late. Nothing follows an error. A history that cannot be read
    /// counts as lost, with a warning, so that the records of a failing disk can be printed.
    #[doc(hidden)]
    pub fn select_by_time<F: FnMut(u64, RangeInclusive<u64>) -> Ordering>(
        &self,
        seqs: RangeInclusive<Seq>,
        place: F,
    ) -> Result<impl Iterator<Item = Result<RangeInclusive<Seq>>> + use<F>> {
        self.require_open()?;
        let history = match self.history() {
            Err(error) => {
                let Some(watch) = self.watch()? else { return Err(error) };
                history_file::load_or_warn(&*self.files.storage, &watch.state()?.0)?
            }
            Ok(history) => history,
        };
        Ok(self.select(history, seqs, place))
    }

    fn select<F: FnMut(u64, RangeInclusive<u64>) -> Ordering>(
        &self,
        history: History,
        seqs: RangeInclusive<Seq>,
        place: F,
    ) -> impl Iterator<Item = Result<RangeInclusive<Seq>>> + use<F> {
        let next = self.first_seq().max(self.files.truncated_before).max(*seqs.start());
        Selection {
            reader: self.fork(next),
            next,
            last: self.end.min(*seqs.end()),
            present: history.time.present(),
            history,
            place,
            found: VecDeque::new(),
        }
    }

    fn watch(&self) -> Result<Option<Arc<StateWatch>>> {
        match &self.segments {
            Segments::Fixed(_, watch) => Ok(watch.clone()),
            Segments::Live(_) => StateWatch::open(&*self.files.storage, self.shard),
        }
    }

    /// The log's current history, which covers every record of the reader unless a cut removed it.
    fn history(&self) -> Result<History> {
        let Some(watch) = self.watch()? else { return Ok(History::default()) };
        Ok(with_history(&*self.files.storage, || Ok(watch.state()?.0))?.1)
    }

    /// The verified header of the batch that has record `seq`, if a search finds it.
    fn header_of(&self, seq: Seq) -> Result<Option<BatchHeader>> {
        let reader = self.fork(seq);
        let segment = reader.open_segment()?;
        let mut verified = None;
        let found = reader.search(&segment, Neighbours::default(), seq.get())?;
        if let Some((Found { at, header: Some(header), .. }, _)) = found
            && reader.verifier_of(&segment)?.confirms(at.offset, &header)?
        {
            verified = Some(header);
        }
        reader.check_live(segment.info.first_seq)?;
        Ok(verified)
    }
}

/// The state of [`Reader::select_by_time`].
struct Selection<F> {
    reader: Reader,
    /// The records that are not judged yet.
    next: Seq,
    last: Seq,
    history: History,
    present: LogTime,
    place: F,
    found: VecDeque<Result<RangeInclusive<Seq>>>,
}

impl<F: FnMut(u64, RangeInclusive<u64>) -> Ordering> Iterator for Selection<F> {
    type Item = Result<RangeInclusive<Seq>>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.found.is_empty() && self.next <= self.last {
            match self.advance() {
                Ok(()) => {}
                Err(Error::Truncated { first_seq, .. }) if first_seq > self.next => {
                    self.next = first_seq;
                }
                Err(error) => {
                    self.found.push_back(Err(error));
                    self.last = Seq::NONE;
                }
            }
        }
        self.found.pop_front()
    }
}

impl<F: FnMut(u64, RangeInclusive<u64>) -> Ordering> Selection<F> {
    /// Judges the next run, or the next segment of records that are in no known order.
    fn advance(&mut self) -> Result<()> {
        let first = self.next;
        let epochs = || self.history.epochs().iter().map(|epoch| epoch.after);
        let is_run = self.history.time.is_in_order(first) && epochs().any(|after| after < first);
        let ends = epochs().chain(self.history.time.period_ends()).filter(|end| *end >= first);
        let last = ends.fold(self.last, Seq::min);
        if !is_run {
            return self.scan(last);
        }
        if !self.begins_late(first)?
            && let Some(start) = self.search(first, last, Ordering::Equal)?
        {
            let end = self.search(start, last, Ordering::Greater)?.map_or(last, Seq::prev);
            self.found.extend((start <= end).then_some(Ok(start..=end)));
        }
        self.pass(last);
        Ok(())
    }

    /// Notes that the records up to `seq` are judged.
    fn pass(&mut self, seq: Seq) {
        // The largest number has no successor.
        if seq >= self.last { self.last = Seq::NONE } else { self.next = seq.next() }
    }

    /// Judges a batch that has `time_nanos`, by the clock of the next record.
    fn place(&mut self, time_nanos: u64) -> Ordering {
        let known = self.history.time.wall_time(self.next, time_nanos, &self.present);
        let (time, possible) = known.unwrap_or((time_nanos, time_nanos..=time_nanos));
        (self.place)(time, possible)
    }

    /// Judges the next records up to `last`, or to the end of their segment, by their headers.
    fn scan(&mut self, last: Seq) -> Result<()> {
        let mut reader = self.reader.fork(self.next);
        let segment = reader.open_segment()?;
        let (first_seq, last) = (segment.info.first_seq, last.min(segment.last_seq));
        let tag = reader.files.origin.tag;
        let mut headers = Headers::new(reader.shard.get(), tag, first_seq.get());
        let mut window = Window::default();
        let mut verifier = reader.verifier_of(&segment)?;
        let unjudged = (self.next, self.last);
        while self.next <= last.min(self.last)
            && let Some((offset, header)) = headers.next_in(&*segment.file, &mut window)?
        {
            // An earlier batch only leads to the next header, which must continue it.
            if header.last_seq() >= self.next.get() && !verifier.confirms(offset, &header)? {
                break;
            }
            self.judge(last.min(Seq::new(header.last_seq())), header.time_nanos);
        }
        if let Err(error) = reader.check_live(first_seq) {
            // The file may have been recycled or replaced.
            self.found.clear();
            (self.next, self.last) = unjudged;
            return Err(error);
        }
        // If the headers end early, a reader reports the damage, or gets past it.
        reader.seek(self.next);
        while self.next <= last.min(self.last) {
            let record = reader.next().unwrap_or_else(|| Err(reader.truncated()))?;
            self.judge(record.seq(), record.time_nanos());
        }
        Ok(())
    }

    /// Judges the next records up to `last`, which have one time.
    fn judge(&mut self, last: Seq, time_nanos: u64) {
        if last < self.next {
            return;
        }
        if self.place(time_nanos) == Ordering::Equal {
            match self.found.back_mut() {
                Some(Ok(range)) if range.end().next() == self.next => {
                    *range = *range.start()..=last
                }
                _ => self.found.push_back(Ok(self.next..=last)),
            }
        }
        self.pass(last);
    }

    /// The first record from `first` to `last`, which are in one run, whose place is at least
    /// `min`.
    fn search(&mut self, first: Seq, last: Seq, min: Ordering) -> Result<Option<Seq>> {
        if self.ends_before(last, min)? {
            return Ok(None);
        }
        let early = self.last_before(first, last, min)?;
        match self.read_to(early, last, min)? {
            // The hint was not early after all, so earlier records may not be either.
            Some(seq) if seq == early && seq > first => self.read_to(first, last, min),
            found => Ok(found),
        }
    }

    /// Whether a header shows that the place of a run's records up to `last` is below `min`.
    fn ends_before(&mut self, last: Seq, min: Ordering) -> Result<bool> {
        let header = self.reader.header_of(last)?;
        Ok(header.is_some_and(|header| self.place(header.time_nanos) < min))
    }

    /// Whether a header shows that a run's records from `first` on are too late. A search would
    /// read a whole batch of each later run.
    fn begins_late(&mut self, first: Seq) -> Result<bool> {
        let header = self.reader.header_of(first)?;
        Ok(header.is_some_and(|header| self.place(header.time_nanos) == Ordering::Greater))
    }

    /// By the headers, the last of these records whose place is below `min`; or else the first.
    fn last_before(&mut self, first: Seq, last: Seq, min: Ordering) -> Result<Seq> {
        let mut low = first;
        let mut high = last;
        let mut segment = self.reader.fork(low).open_segment()?;
        while segment.last_seq < high {
            let later = segment.last_seq.next().get();
            let middle = self.reader.fork(Seq::new(later.midpoint(high.get()))).open_segment()?;
            let start = middle.info.first_seq;
            match first_header(&*middle.file, start.get()) {
                Some(header) if self.place(header.time_nanos) < min => {
                    (low, segment) = (start, middle)
                }
                _ => high = start.prev(),
            }
        }
        let Some(header) = first_header(&*segment.file, segment.info.first_seq.get()) else {
            return Ok(low);
        };
        let (start, end) = (Boundary::after(0, &header), self.reader.end_of(&segment)?);
        let end = Seek::new(&*segment.file, Shape::of(&header), start, end).end_of(|it| {
            // The segment may have batches of other runs, whose times mean nothing here.
            let seq = Seq::new(it.first_seq);
            seq <= low || seq <= high && self.place(it.time_nanos) < min
        });
        Ok(Seq::new(end.seq).prev().clamp(low, high.max(low)))
    }

    /// Reads from `first` up to `last`, and returns the first record whose place is at least `min`.
    fn read_to(&mut self, first: Seq, last: Seq, min: Ordering) -> Result<Option<Seq>> {
        let mut judged = None;
        for record in self.reader.fork(first) {
            let record = record?;
            let time_nanos = record.time_nanos();
            if judged.replace(time_nanos) != Some(time_nanos) && self.place(time_nanos) >= min {
                return Ok(Some(record.seq()));
            }
            if record.seq() >= last {
                break;
            }
        }
        Ok(None)
    }
}

//! Reads the intact batches of a log or of its copy, either of which may be damaged.
//!
//! A batch counts only *in place*: in the file of its segment, and in order with the others there.
//! A salvage takes any other valid batch too, but a repair must leave a segment that a plain scan
//! can read, without moving the batches that stay.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::engine::copy::salvage::bad_sectors::FailingDisk;
use crate::engine::copy::salvage::plan::Run;
use crate::engine::copy::salvage::survey::{Survey, first_batch};
use crate::engine::recovery::{known, list};
use crate::error::Result;
use crate::format::{BatchHeader, HEADER_SIZE, State};
use crate::io::{Access, Storage, StorageFile};
use crate::segment::name::{count_truncated, segments_among};
use crate::segment::reader::{Origin, Scan, ScannedBatch, SegmentScanner, Stop, StopKind};
use crate::segment::seek::{Boundary, Seek, Shape};
use crate::segment::window::PAGE_READ_BYTES;
use crate::shard::ShardId;

/// The live segments of a log. An unreadable block reads as zeros.
#[derive(Debug)]
pub(super) struct LogFiles {
    /// `disk`, or a snapshot of it.
    pub(super) storage: Arc<dyn Storage>,
    pub(super) disk: FailingDisk,
    /// With any pending cut applied.
    pub(super) state: State,
    /// The first record and the name of each segment, ascending.
    pub(super) segments: Vec<(u64, String)>,
}

/// What one file has.
#[derive(Default)]
pub(super) struct Content {
    /// The valid batches that are in place, ascending.
    pub(super) runs: Vec<Run>,
    /// The other valid batches.
    pub(super) strays: Vec<Run>,
    /// The highest durable watermark in the header of a damaged batch.
    pub(super) durable_seq: u64,
    pub(super) size: FileSize,
    /// The file begins with a batch of another log.
    pub(super) is_foreign: bool,
}

/// The length of a file.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FileSize {
    pub(super) bytes: u64,
    /// Without filler, zeros or stale bytes after the last batch, which a segment may end in.
    pub(super) used_bytes: u64,
}

/// A part of a segment that begins with a batch.
#[derive(Clone, Copy)]
struct Stretch {
    segment: u64,
    start: Boundary,
    /// A cut may have removed the last records of the batch before it.
    end: Boundary,
    /// It must be known unless the stretch begins the segment.
    salt: Option<u64>,
}

/// Receives a batch, the first record of its segment, and those of its records that are live.
pub(super) type OnBatch<'f> =
    dyn FnMut(&ScannedBatch<'_>, u64, RangeInclusive<u64>) -> Result<()> + 'f;

impl LogFiles {
    pub(super) fn new(
        storage: Arc<dyn Storage>,
        disk: FailingDisk,
        state: &State,
    ) -> Result<LogFiles> {
        let state = known(state);
        let mut segments = segments_among(ShardId(state.shard), list(&*storage)?);
        segments.drain(..count_truncated(&segments, state.first_seq));
        if let Some(cut) = state.cuts.newest().filter(|_| state.cutting) {
            segments.retain(|(first_seq, _)| *first_seq <= cut);
        }
        Ok(LogFiles { storage, disk, state, segments })
    }

    pub(super) fn shard(&self) -> ShardId {
        ShardId(self.state.shard)
    }

    pub(super) fn has_segment(&self, first_seq: u64) -> bool {
        self.segments.binary_search_by_key(&first_seq, |(first_seq, _)| *first_seq).is_ok()
    }

    /// The segments in which a block could not be read.
    pub(super) fn with_bad_blocks(&self) -> impl Iterator<Item = u64> {
        let has_bad = |(_, name): &&(u64, String)| self.disk.first_bad(name, 0).is_some();
        self.segments.iter().filter(has_bad).map(|(segment, _)| *segment)
    }

    pub(super) fn survey<'a>(&'a self, files: &'a [(u64, String)]) -> Survey<'a> {
        Survey {
            storage: &*self.storage,
            shard: self.state.shard,
            origin: Origin::of(&self.state),
            cuts: &self.state.cuts,
            first_seq: 0,
            files,
        }
    }

    fn open(&self, name: &str) -> Result<Arc<dyn StorageFile>> {
        Ok(Arc::from(self.storage.open(name, Access::Read)?))
    }

    fn scanner(&self, file: Arc<dyn StorageFile>, segment: u64) -> Result<SegmentScanner> {
        let scanner =
            SegmentScanner::new(file, self.state.shard, Origin::of(&self.state), segment)?;
        Ok(scanner.with_cuts(&self.state.cuts))
    }

    /// Reads the whole file `name` as the segment that begins with record `segment`. Only a file
    /// with something else than its batches is searched, which takes longer than a scan.
    pub(super) fn content(&self, segment: u64, name: &str) -> Result<Content> {
        let mut scanner = self.scanner(self.open(name)?, segment)?.in_one_pass();
        let mut run: Option<Run> = None;
        let stop = loop {
            match (scanner.next_batch()?, &mut run) {
                (Scan::Batch(batch), Some(run)) => run.add(batch.offset(), batch.header()),
                (Scan::Batch(batch), None) => run = Some(Run::of(name, segment, 0, batch.header())),
                (Scan::End(stop), _) => break stop,
            }
        };
        let bytes = scanner.file_bytes();
        let is_unused = has_nothing_after(&stop) || stop.kind == StopKind::Stale;
        let used_bytes = if is_unused { run.as_ref().map_or(0, |run| run.end) } else { bytes };
        let mut content = Content {
            runs: Vec::from_iter(run),
            size: FileSize { bytes, used_bytes },
            is_foreign: matches!(stop.kind, StopKind::OtherLog(_)),
            ..Content::default()
        };
        if !has_nothing_after(&stop) {
            let files = [(segment, name.to_owned())];
            let survey = self.survey(&files);
            let first = first_batch(&*self.storage, survey.shard, survey.origin, name)?;
            let found = survey.runs(&[first])?;
            content.durable_seq = found.durable_seq;
            content.sort(segment, found.runs);
            if content.runs.last().is_some_and(|run| run.end > stop.offset) {
                content.size.used_bytes = bytes;
            }
        }
        Ok(content)
    }

    /// Passes on the batches of `run` that have any of the records `seqs`.
    pub(super) fn read_run(
        &self,
        run: &Run,
        seqs: RangeInclusive<u64>,
        on_batch: &mut OnBatch<'_>,
    ) -> Result<()> {
        let stretch = Stretch {
            segment: run.segment,
            start: Boundary { offset: run.offset, seq: run.batch_seq },
            end: Boundary { offset: run.end, seq: run.last_seq.saturating_add(1) },
            salt: Some(run.salt),
        };
        let seqs = run.first_seq.max(*seqs.start())..=run.last_seq.min(*seqs.end());
        if !seqs.is_empty() {
            self.read_stretch(&self.open(&run.name)?, stretch, seqs, on_batch)?;
        }
        Ok(())
    }

    /// Passes on the intact batches that have live records in `ranges`, which ascend and are
    /// disjoint. Unless the log is damaged there, this reads little else.
    pub(super) fn read(
        &self,
        ranges: &[RangeInclusive<u64>],
        on_batch: &mut OnBatch<'_>,
    ) -> Result<()> {
        for (index, (segment, name)) in self.segments.iter().enumerate() {
            let next = self.segments.get(index + 1).map_or(u64::MAX, |(next, _)| *next);
            let first = self.state.first_seq.max(*segment);
            let last = self.state.cuts.end_of(*segment).unwrap_or(u64::MAX).min(next - 1);
            let ranges = ranges[ranges.partition_point(|it| *it.end() < first)..].iter();
            let mut runs: Option<Vec<Run>> = None;
            for range in ranges.take_while(|it| *it.start() <= last) {
                let mut seqs = first.max(*range.start())..=last.min(*range.end());
                if runs.is_none() && !seqs.is_empty() {
                    let file = self.open(name)?;
                    let stretch = Stretch {
                        segment: *segment,
                        start: Boundary { offset: 0, seq: *segment },
                        end: Boundary { offset: file.bytes()?, seq: last + 1 },
                        salt: None,
                    };
                    match self.read_stretch(&file, stretch, seqs.clone(), on_batch)? {
                        Some(stop) if !has_nothing_after(&stop) => {
                            seqs = stop.expected_seq.max(*seqs.start())..=*seqs.end();
                            let found = self.content(*segment, name)?.runs.into_iter();
                            let live = |run: Run| Run { last_seq: run.last_seq.min(last), ..run };
                            runs = Some(found.map(live).collect());
                        }
                        _ => continue,
                    }
                }
                for run in runs.iter().flatten() {
                    self.read_run(run, seqs.clone(), on_batch)?;
                }
            }
        }
        Ok(())
    }

    /// Returns the stop if the batches end before `seqs` do.
    fn read_stretch(
        &self,
        file: &Arc<dyn StorageFile>,
        stretch: Stretch,
        seqs: RangeInclusive<u64>,
        on_batch: &mut OnBatch<'_>,
    ) -> Result<Option<Stop>> {
        let mut scan = |from: Stretch| {
            let mut scanner = self.scanner(Arc::clone(file), from.segment)?;
            scanner = scanner.reading_by_batch(PAGE_READ_BYTES);
            if let Some(salt) = from.salt {
                scanner = scanner.beginning_at(from.start.offset, from.start.seq, salt);
            }
            while scanner.expected_seq() <= *seqs.end() {
                let batch = match scanner.next_batch()? {
                    Scan::Batch(batch) => batch,
                    Scan::End(stop) => return Ok(Some(stop)),
                };
                let first = batch.header().first_seq.max(self.state.first_seq);
                let last = batch.header().last_seq().min(from.end.seq - 1);
                if last >= *seqs.start() {
                    on_batch(&batch, from.segment, first..=last)?;
                }
            }
            Ok(None)
        };
        if let Some(hint) = self.seek(&**file, stretch, *seqs.start())? {
            match scan(hint)? {
                // The hint came from unverified headers, and may be wrong.
                Some(stop) if stop.expected_seq == hint.start.seq => {}
                stop => return Ok(stop),
            }
        }
        scan(stretch)
    }

    /// The rest of `stretch` from about the batch with record `seq`, if a search can find that.
    fn seek(&self, file: &dyn StorageFile, stretch: Stretch, seq: u64) -> Result<Option<Stretch>> {
        let mut bytes = [0; HEADER_SIZE];
        let len = file.read_at(&mut bytes, stretch.start.offset)?;
        let Ok((header, _)) = BatchHeader::parse(&bytes[..len]) else { return Ok(None) };
        let low = Boundary::after(stretch.start.offset, &header);
        let is_searchable = header.salt != 0 && header.first_seq == stretch.start.seq;
        if !is_searchable || seq < low.seq || low.offset >= stretch.end.offset {
            return Ok(None);
        }
        let start = Seek::new(file, Shape::of(&header), low, stretch.end).record(seq).at;
        Ok((start.seq <= seq).then_some(Stretch { start, salt: Some(header.salt), ..stretch }))
    }
}

fn has_nothing_after(stop: &Stop) -> bool {
    matches!(stop.kind, StopKind::EndOfFile | StopKind::Blank)
}

impl Content {
    /// Divides what a search has found into the runs that are in place, and the strays. A
    /// misdirected write moves few batches, so of two runs that conflict, the longer one stays.
    fn sort(&mut self, segment: u64, mut found: Vec<Run>) {
        let mut kept = BTreeMap::from_iter(self.runs.drain(..).map(|run| (run.first_seq, run)));
        let scanned_end = kept.get(&segment).map_or(0, |run| run.end);
        found.retain(|run| run.segment != segment || run.end > scanned_end);
        found.sort_by_key(|run| std::cmp::Reverse(run.end - run.offset));
        for run in found {
            let before = kept.range(..=run.last_seq).next_back().map(|(_, it)| it);
            let after = kept.range(run.first_seq..).next().map(|(_, it)| it);
            let may_be_here = run.segment == segment
                && run.first_seq >= segment
                && (run.offset == 0) == (run.first_seq == segment);
            if may_be_here
                && before.is_none_or(|before| may_precede(before, &run))
                && after.is_none_or(|after| may_precede(&run, after))
            {
                kept.insert(run.first_seq, run);
                continue;
            }
            if let Some(rival) = before.filter(|it| may_be_here && may_be_copy(it, &run)) {
                let first_seq = rival.first_seq;
                self.strays.extend(kept.remove(&first_seq));
            }
            self.strays.push(run);
        }
        self.runs = kept.into_values().collect();
    }
}

/// Whether two separate runs can both be where they were written, with lost records between them.
fn may_precede(before: &Run, after: &Run) -> bool {
    let has_lost = after.first_seq.saturating_sub(before.last_seq) > 1;
    has_lost && before.end < after.offset && before.salt == after.salt
}

/// Whether `run`, which is no shorter, can be the misdirected copy of the batches in `other`.
fn may_be_copy(run: &Run, other: &Run) -> bool {
    let has_more = run.first_seq <= other.first_seq
        && other.last_seq <= run.last_seq
        && run.end - run.offset > other.end - other.offset;
    run.offset > 0 && other.first_seq <= run.last_seq && !has_more
}

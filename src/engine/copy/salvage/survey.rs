//! Finds every valid batch of a log, at any offset of its segment files.
//!
//! A batch verifies only with the key of its log and its segment. To find batches in misnamed files
//! and in misdirected blocks, each file is searched with the key of its own name, and again for
//! each other segment whose headers it contains.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::engine::copy::salvage::plan::Run;
use crate::error::Result;
use crate::format::{BatchHeader, CutHistory, HEADER_SIZE, log_of};
use crate::io::{Access, Storage, StorageFile};
use crate::segment::reader::{Candidate, Origin, Scan, Search, SegmentScanner};

/// The segment files of a log, and what is known of it.
pub(super) struct Survey<'a> {
    pub(super) storage: &'a dyn Storage,
    pub(super) shard: u16,
    pub(super) origin: Origin,
    pub(super) cuts: &'a CutHistory,
    /// The first live record. Batches that end before it are skipped.
    pub(super) first_seq: u64,
    /// The name of each file, with the first record that the name states.
    pub(super) files: &'a [(u64, String)],
}

impl Survey<'_> {
    /// The valid batches of all files, as runs. `firsts` has the first batch of each file.
    pub(super) fn runs(&self, firsts: &[Option<BatchHeader>]) -> Result<Vec<Run>> {
        let mut segments: BTreeSet<u64> = self.files.iter().map(|(first, _)| *first).collect();
        // A file begins with the first batch of its segment, whatever its name says.
        segments.extend(firsts.iter().flatten().map(|header| header.first_seq));
        let mut runs = Vec::new();
        for ((named, name), first) in self.files.iter().zip(firsts) {
            let file: Arc<dyn StorageFile> = Arc::from(self.storage.open(name, Access::Read)?);
            let is_stand_alone = self.origin.stand_alone && first.is_none_or(|it| it.salt == 0);
            let (mut left, mut seen) = (vec![*named], BTreeSet::new());
            while let Some(segment) = left.pop() {
                if !seen.insert(segment) {
                    continue;
                }
                let scanner = self.scanner(&file, segment, is_stand_alone)?;
                left.extend(self.search(scanner, (name, segment), &segments, &mut runs)?);
            }
        }
        Ok(runs)
    }

    fn scanner(
        &self,
        file: &Arc<dyn StorageFile>,
        segment: u64,
        is_stand_alone: bool,
    ) -> Result<SegmentScanner> {
        let scanner = SegmentScanner::new(Arc::clone(file), self.shard, self.origin, segment)?;
        let scanner = scanner.with_cuts(self.cuts);
        // A stand-alone batch is accepted only in a file of stand-alone batches.
        Ok(if is_stand_alone { scanner.beginning_at(0, segment, 0) } else { scanner })
    }

    /// Adds the runs of one segment in one file. Returns the segments that its other headers claim.
    fn search(
        &self,
        mut scanner: SegmentScanner,
        (name, segment): (&str, u64),
        segments: &BTreeSet<u64>,
        runs: &mut Vec<Run>,
    ) -> Result<BTreeSet<u64>> {
        let (mut search, mut others) = (Search::of_all(), BTreeSet::new());
        let mut current: Option<Run> = None;
        while let Some(Candidate { offset, header, is_valid }) =
            scanner.next_candidate(&mut search)?
        {
            if header.last_seq() < self.first_seq {
                // A truncated batch, of which a recycled file has many.
                continue;
            }
            if !is_valid {
                others.extend(segments.range(..=header.first_seq).next_back());
                continue;
            }
            match current.as_mut().filter(|run| run.is_followed_by(offset, &header)) {
                Some(run) => run.add(offset, &header),
                None => runs.extend(current.replace(Run::of(name, segment, offset, &header))),
            }
        }
        runs.extend(current);
        Ok(others)
    }
}

impl Run {
    /// A run of one batch.
    pub(super) fn of(name: &str, segment: u64, offset: u64, header: &BatchHeader) -> Run {
        let mut run = Run {
            name: name.to_owned(),
            segment,
            salt: header.salt,
            offset,
            end: offset,
            batch_seq: header.first_seq,
            first_seq: header.first_seq,
            last_seq: 0,
            durable_seq: 0,
            times: (header.time_nanos, 0),
            damaged: None,
        };
        run.add(offset, header);
        run
    }

    /// Whether this batch directly follows the run.
    pub(super) fn is_followed_by(&self, offset: u64, header: &BatchHeader) -> bool {
        offset == self.end && header.first_seq - 1 == self.last_seq && header.salt == self.salt
    }

    pub(super) fn add(&mut self, offset: u64, header: &BatchHeader) {
        self.end = offset + header.frame_bytes();
        self.last_seq = header.last_seq();
        // Anyone can forge a stand-alone batch, so its watermark proves nothing.
        let durable_seq = if header.salt == 0 { 0 } else { header.durable_seq };
        self.durable_seq = self.durable_seq.max(durable_seq);
        self.times.1 = header.time_nanos;
    }
}

/// The header at the start of a file and its log tag, if the header is plausible.
pub(super) fn first_header(
    storage: &dyn Storage,
    name: &str,
) -> Result<Option<(BatchHeader, u64)>> {
    let mut bytes = [0; HEADER_SIZE];
    let len = storage.open(name, Access::Read)?.read_at(&mut bytes, 0)?;
    let parsed = BatchHeader::parse(&bytes[..len]).ok();
    Ok(parsed.map(|(header, stated)| (header, log_of(&stated))))
}

/// The first batch of a file, if it is valid as the first one of some segment.
pub(super) fn first_batch(
    storage: &dyn Storage,
    (shard, origin): (u16, Origin),
    name: &str,
) -> Result<Option<BatchHeader>> {
    let Some((stated, _)) = first_header(storage, name)? else { return Ok(None) };
    let file = Arc::from(storage.open(name, Access::Read)?);
    let mut scanner = SegmentScanner::new(file, shard, origin, stated.first_seq)?;
    Ok(match scanner.next_batch()? {
        Scan::Batch(batch) => Some(*batch.header()),
        Scan::End(_) => None,
    })
}

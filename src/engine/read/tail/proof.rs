//! Derives the durable watermark from a log's files, for a tail in another process.
//!
//! A batch is readable as soon as the kernel has it, but a power loss can still remove it. Only a
//! *witness* proves durability, because the log writes it after the records are durable:
//!
//! 1. a later batch, whose header has the durable watermark at the time it was sealed;
//! 2. the name of a later segment, which is given only when all earlier records are durable;
//! 3. `state`, which records the watermark every second or when a caller waits for a copy, at
//!    each checkpoint and truncation, and at close;
//! 4. `state.durable`, which a writer keeps current while it notices a tail. It is not synced, so
//!    it only selects among the batches that the scan has found, and never shows that one is lost.
//!
//! Invariants:
//!
//! - V1 A witness need not be durable itself. It states an earlier fact, which stays true if the
//!   witness is lost.
//! - V2 The watermark is read first, then the directory, then the records. So the records up to the
//!   watermark are in the listed segments, and were durable before they were read.
//! - V3 A cut lowers the watermark. The writer records a cut in `state` before it changes any file,
//!   and a reader checks `state` after each batch ([`StateWatch`]). After a cut, the tail discards
//!   this proof and builds a new one.
//!
//! Tails in other processes wait for proof of durability instead of syncing the files, which would
//! add a sync per tail to the writer's disk.
//!
//! Threading: one owner.

use std::sync::Arc;

use crate::engine::catalog::borrowed::BorrowedFile;
use crate::engine::catalog::file_cache::FileCache;
use crate::engine::catalog::segments::Segments;
use crate::engine::catalog::state_watch::StateWatch;
use crate::engine::for_readers::truncations::CutMark;
use crate::engine::read::paced::writer_of;
use crate::engine::read::reader::Reader;
use crate::engine::read::tail::anchor::{Anchor, BatchMark};
use crate::engine::read::tail::shown::ShownReader;
use crate::engine::recovery::live::{check_same_log, missed_segments, replaced};
use crate::engine::recovery::{SegmentInfo, known, list, lost_state, older_state};
use crate::error::{Error, Result};
use crate::filesystem::encryption::no_log_in;
use crate::format::State;
use crate::io::Storage;
use crate::io::paced::{PacedFile, Pacer};
use crate::segment::name::{count_truncated, segment_filename, segments_among, state_name};
use crate::segment::reader::{Origin, Scan, SegmentScanner, StopKind};
use crate::seq::Seq;
use crate::shard::ShardId;

/// The most polls that find nothing between two batches of a steady writer: one before the tail
/// waits, one for a notification that it has overtaken, and one with which a feed ends its update.
const ROUTINE_POLLS: u32 = 3;

/// The durable part of a log that another process writes.
pub(super) struct Proof {
    storage: Arc<dyn Storage>,
    shard: ShardId,
    files: Arc<FileCache>,
    /// The first record of the last segment that the previous listing showed.
    listed_last: u64,
    watch: Arc<StateWatch>,
    /// The state that was read before `segments` was listed.
    state: State,
    segments: Arc<[SegmentInfo]>,
    /// Reads the last segment ahead of the tail, to collect witnesses.
    scanner: Option<SegmentScanner>,
    /// The last batch that `scanner` read.
    last_batch: Option<BatchMark>,
    durable: u64,
    anchor: Option<Anchor>,
    /// The first record of a new segment that conflicts with the anchor.
    conflict: Option<u64>,
    /// The newest state that [`check`](Self::check) has accepted.
    checked: State,
    shown: ShownReader,
    /// The polls since one has found a new batch or a new witness in the last segment.
    quiet_polls: u32,
    /// Paces the first scan. The later ones must keep up with the writer.
    pacer: Option<Arc<Pacer>>,
}

/// How far a scan of the last segment reads.
#[derive(Clone, Copy, PartialEq)]
enum Depth {
    /// Up to the first invalid batch.
    ValidBatches,
    /// To the end of the file, so that damage cannot hide the later batches that prove it.
    PastDamage,
}

impl Proof {
    pub(super) fn new(storage: Arc<dyn Storage>, shard: ShardId) -> Result<Proof> {
        let watch = watch_state(&*storage, shard)?;
        let (state, _) = watch.state()?;
        let files = FileCache::new(Arc::clone(&storage), shard, Origin::of(&state)).keeping_one();
        let mut proof = Proof {
            pacer: writer_of(&*storage, shard).map(Pacer::new),
            storage,
            shard,
            files: Arc::new(files),
            watch,
            checked: state.clone(),
            state,
            segments: Arc::default(),
            listed_last: 0,
            scanner: None,
            last_batch: None,
            durable: 0,
            anchor: None,
            conflict: None,
            shown: ShownReader::default(),
            quiet_polls: ROUTINE_POLLS,
        };
        proof.refuse_older_state()?;
        proof.list()?;
        // Beginning at the scan's result saves a read for each batch of the last segment.
        let durable = proof.scan(Depth::PastDamage)?;
        if let Some(pacer) = proof.pacer.take() {
            pacer.stop();
        }
        let durable = proof.read_shown().or(durable);
        proof.anchor = durable.map(|batch| Anchor::at(batch, &proof.state));
        proof.anchor = proof.next_anchor()?;
        Ok(proof)
    }

    /// Fails if `state` is older than the segments. Its cuts would hide records from the tail.
    fn refuse_older_state(&mut self) -> Result<()> {
        let segments = segments_among(self.shard, list(&*self.storage)?);
        self.listed_last = segments.last().map_or(0, |(first_seq, _)| *first_seq);
        let damage = match older_state(&*self.storage, &self.state, &segments) {
            // A writer has removed the file, and no writer opens a log with an older `state`.
            Err(error) if error.is_missing() => None,
            found => found?,
        };
        // A writer may also have finished a cut since `state` was read.
        match damage {
            Some(damage) if self.watch.state()?.0 == self.state => Err(Error::Corrupt(damage)),
            _ => Ok(()),
        }
    }

    /// The last record that is proven to be durable.
    pub(super) fn durable(&self) -> Seq {
        Seq::new(self.durable)
    }

    /// The last record found in the files, durable or not.
    pub(super) fn written(&self) -> Seq {
        Seq::new(self.last_batch.map_or(0, |batch| batch.header.last_seq()).max(self.durable))
    }

    /// The first record of the last listed segment, or [`Seq::NONE`].
    pub(super) fn last_segment(&self) -> Seq {
        self.segments.last().map_or(Seq::NONE, |last| last.first_seq)
    }

    /// The log's state at the last listing.
    pub(super) fn state(&self) -> &State {
        &self.state
    }

    /// A reader of the proven records, starting at `next`.
    pub(super) fn reader(&self, next: Seq) -> Reader {
        let files = Arc::clone(&self.files);
        let mark = CutMark::default();
        let mut reader =
            Reader::new(files, self.shard, self.segments(), next, self.durable(), mark);
        reader.borrows = true;
        reader.pacer = writer_of(&*self.storage, self.shard).map(Pacer::of_tail);
        reader
    }

    pub(super) fn segments(&self) -> Segments {
        Segments::Fixed(Arc::clone(&self.segments), Some(Arc::clone(&self.watch)))
    }

    pub(super) fn files(&self) -> &Arc<FileCache> {
        &self.files
    }

    /// The first record of each listed segment, and the end of its batches if that is known.
    pub(super) fn known_ends(&self) -> Vec<(Seq, Option<u64>)> {
        let end = |segment: &SegmentInfo| match self.last_batch {
            Some(last) if last.segment == segment.first_seq.get() => Some(last.end()),
            _ => None,
        };
        self.segments.iter().map(|segment| (segment.first_seq, end(segment))).collect()
    }

    /// The last record that survives the cuts since this proof was built; `None` if there were
    /// none.
    pub(super) fn left(&self) -> Result<Option<u64>> {
        self.watch.left()
    }

    /// Whether the last look at `state` has found a cut since this proof was built.
    pub(super) fn has_seen_cut(&self) -> bool {
        self.watch.has_seen_cut()
    }

    /// Whether the writer is known to show its watermark.
    pub(super) fn is_shown(&self) -> bool {
        self.shown.has_shown
    }

    /// Polls for further witnesses, for a tail that returns record `next` next. If nothing has
    /// changed, this costs a few small cached reads.
    ///
    /// Opening the last segment by its name asks for its times, and Linux then updates its inode at
    /// the writer's next write, which adds a third to a lone append on a fast disk. So the anchor
    /// is checked only when something other than that segment has changed, or the log is quiet.
    pub(super) fn poll(&mut self, next: Seq) -> Result<()> {
        let before = self.durable;
        let written = self.written();
        let scanned = self.scan(Depth::ValidBatches)?;
        let newest = self.read_shown().or(scanned);
        let is_quiet = self.durable == before && self.written() == written;
        self.quiet_polls = if is_quiet { self.quiet_polls.saturating_add(1) } else { 0 };
        if self.durable > before {
            // No writer continues another's segment, so the salt rules out a second history.
            if let (Some(anchor), Some(batch)) = (self.anchor, newest)
                && batch.header.salt != 0
                && batch.header.salt == anchor.batch.header.salt
                && batch.header.last_seq() == self.durable
            {
                self.anchor = Some(Anchor::at(batch, &self.state));
                return Ok(());
            }
        } else {
            let (state, left) = self.watch.state()?;
            let is_routine = state == self.state && self.quiet_polls <= ROUTINE_POLLS;
            if !is_routine {
                self.shown.close();
                if self.has_lost_unproven_batch()? {
                    self.scanner = None;
                }
            }
            if state != self.state || self.may_have_more_segments(next) {
                if self.continues_in_another_file()? {
                    return Err(replaced(self.storage.dir(), "its last segment is another file"));
                }
                self.state = state;
                self.list()?;
                self.scan(Depth::ValidBatches)?;
            } else if is_routine {
                return self.check_state(state, left, None);
            }
            self.read_shown();
        }
        // The old anchor is checked last, so that it vouches for the new one.
        let anchor = if self.durable > before { self.next_anchor()? } else { self.anchor };
        self.check()?;
        self.anchor = anchor;
        Ok(())
    }

    /// Takes the shown watermark, if a batch lacks a witness. Returns the last batch if this has
    /// proved it.
    fn read_shown(&mut self) -> Option<BatchMark> {
        let last = self.last_batch.filter(|batch| batch.header.last_seq() > self.durable)?;
        let last_seq = last.header.last_seq();
        let shown = self.shown.durable_seq(&*self.storage, self.shard, last.header.salt);
        // In a copy of the directory, the file can be newer than the segment.
        self.durable = self.durable.max(shown.min(last_seq));
        (shown >= last_seq).then_some(last)
    }

    /// Fails if the log was deleted, replaced or rolled back. Success covers everything that was
    /// read before this call.
    pub(super) fn check(&mut self) -> Result<()> {
        let missing = match self.anchor {
            Some(anchor) if !anchor.batch.exists(&*self.storage, self.shard)? => Some(anchor.seq),
            _ => None,
        };
        // Read after the anchor: a writer records a truncation before it changes a segment.
        let (state, left) = self.watch.state()?;
        self.check_state(state, left, missing)
    }

    /// Checks what the watch has just returned. It must explain a record that is `missing`.
    fn check_state(&mut self, state: State, left: Option<u64>, missing: Option<u64>) -> Result<()> {
        let storage = &*self.storage;
        check_same_log(storage, self.shard, &self.checked, &state)?;
        if self.watch.is_detached() {
            return Err(replaced(storage.dir(), "its `state` file is gone, or is another one"));
        }
        let live = state.first_seq..=left.unwrap_or(u64::MAX);
        if let Some(seq) = missing.into_iter().chain(self.conflict).find(|seq| live.contains(seq)) {
            let evidence = format!("durable record {seq} has changed or disappeared");
            return Err(replaced(storage.dir(), &evidence));
        }
        if state.generation > self.checked.generation {
            self.checked = state;
        }
        Ok(())
    }

    /// Builds a new proof, and checks that it is of the same log.
    pub(super) fn successor(&mut self) -> Result<Proof> {
        let new = Proof::new(Arc::clone(&self.storage), self.shard)?;
        self.find_conflict(&new.segments)?;
        self.check()?;
        Ok(new)
    }

    /// Compares the segments that are new in `listed` with the anchor.
    fn find_conflict(&mut self, listed: &[SegmentInfo]) -> Result<()> {
        let Some(anchor) = self.anchor else { return Ok(()) };
        for segment in listed {
            let known = self.segments.binary_search_by_key(&segment.first_seq, |it| it.first_seq);
            let first_seq = segment.first_seq.get();
            if known.is_err() && anchor.conflicts_with(&*self.storage, self.shard, first_seq)? {
                self.conflict.get_or_insert(first_seq);
            }
        }
        Ok(())
    }

    /// The anchor for the current durable watermark.
    fn next_anchor(&self) -> Result<Option<Anchor>> {
        let Some((segment, last_seq)) = self.segments().find(self.durable()) else {
            return Ok(self.anchor);
        };
        let segment = segment.first_seq.get();
        let seq = self.durable.min(last_seq.get());
        Anchor::advance(self.anchor, &*self.storage, &self.state, segment, seq)
    }

    /// Whether the scanner is past the end of the log. A batch that never became durable can
    /// disappear, for example after a failed sync.
    fn has_lost_unproven_batch(&self) -> Result<bool> {
        match self.last_batch.filter(|batch| batch.header.last_seq() > self.durable) {
            Some(batch) => Ok(!batch.exists(&*self.storage, self.shard)?),
            None => Ok(false),
        }
    }

    /// Whether a copy with more batches has replaced the last segment, as `rsync` does it. The
    /// scanner would take those for missing. A writer replaces a segment only to shorten it.
    fn continues_in_another_file(&self) -> Result<bool> {
        let (Some(last), Some(segment)) = (self.last_batch, self.segments.last()) else {
            return Ok(false);
        };
        let Ok(old) = self.files.get(segment, || true) else { return Ok(false) };
        let Ok(Some(new)) = old.replacement() else { return Ok(false) };
        Ok(last.has_next_in(&*new)? && !last.has_next_in(&*old)?)
    }

    /// Whether `segments` may be outdated. Recovery removes a segment without batches, and another
    /// file may then take its name.
    fn may_have_more_segments(&self, next: Seq) -> bool {
        let exists = |first_seq| {
            matches!(self.storage.has(&segment_filename(self.shard, first_seq)), Ok(true))
        };
        if let Some(scanner) = self.scanner.as_ref().filter(|it| it.has_begun()) {
            // `state` changes before a freed file is removed, so the last listing may have had it.
            let is_freed = scanner.expected_seq() <= self.state.first_seq;
            return is_freed || exists(scanner.expected_seq());
        }
        let has_empty_last = self.segments.last().is_some_and(|last| last.last_seq == Seq::NONE);
        if next <= self.durable() {
            // A copy that is catching up polls after each segment, and a listing each time would
            // take quadratic time. It finds an unexpected segment once it has reached the end.
            return !has_empty_last && exists(self.durable.saturating_add(1));
        }
        if has_empty_last {
            return true;
        }
        // The log is empty or ends at a cut, and may stay so for long. The expected segment is
        // found at once, and any other by a listing that the shards share.
        let Ok(names) = self.storage.list_recent(self.shard) else { return true };
        let last = segments_among(self.shard, names).last().map_or(0, |(first_seq, _)| *first_seq);
        last != self.last_segment().get() || exists(self.durable.saturating_add(1))
    }

    /// Lists the segments. `state` must be read first (V2).
    fn list(&mut self) -> Result<()> {
        let names = list(&*self.storage)?;
        if !names.contains(&state_name(self.shard)) {
            return Err(replaced(self.storage.dir(), "its `state` file is gone"));
        }
        let state = known(&self.state);
        let mut named = segments_among(self.shard, names);
        let last = named.last().map_or(0, |(first_seq, _)| *first_seq);
        // A segment can be missed only if it is new, and is not the last.
        let is_next = self.scanner.as_ref().is_some_and(|it| it.expected_seq() == last);
        if last != self.listed_last && !is_next {
            named.extend(missed_segments(&*self.storage, self.shard, &named)?);
            named.sort_unstable();
        }
        self.listed_last = last;
        let dead = count_truncated(&named, state.first_seq);
        named.drain(..dead);
        if let (true, Some(cut)) = (state.cutting, state.cuts.newest()) {
            named.retain(|(first_seq, _)| *first_seq <= cut);
        }
        // If the segment after a cut is missing, the next name alone would revive the cut records.
        let end = |index: usize| {
            let before_next = named.get(index + 1).map(|(next, _)| next - 1);
            before_next.into_iter().chain(state.cuts.end_of(named[index].0)).min()
        };
        let segment = |(index, (first_seq, name)): (usize, &(u64, String))| SegmentInfo {
            first_seq: Seq::new(*first_seq),
            last_seq: Seq::new(end(index).unwrap_or(0)),
            bytes: 0,
            payload_bytes: None,
            name: name.clone(),
            cuts: state.cuts.count_in_salt(*first_seq),
        };
        let segments: Arc<[SegmentInfo]> = named.iter().enumerate().map(segment).collect();
        self.find_conflict(&segments)?;
        self.segments = segments;
        self.files.retain(|kept| self.segments().contains(kept));
        let checkpoint = state.checkpoint.as_ref().map_or(0, |checkpoint| checkpoint.seq);
        let before_last = named.last().map_or(0, |(first_seq, _)| first_seq - 1);
        let truncated = state.first_seq - 1;
        for proven in [state.last_seq, checkpoint, before_last, truncated] {
            self.durable = self.durable.max(proven);
        }
        self.enter_last()
    }

    /// Points `scanner` at the last segment, unless it is already there.
    fn enter_last(&mut self) -> Result<()> {
        let active = self.segments.last().filter(|last| last.last_seq == Seq::NONE);
        let first_seq = active.map_or(0, |active| active.first_seq.get());
        let current = self.scanner.take().filter(|scanner| scanner.has_begun());
        self.scanner = current.filter(|scanner| scanner.segment() == first_seq);
        self.last_batch = self.last_batch.filter(|_| self.scanner.is_some());
        let (Some(active), None) = (active, &self.scanner) else { return Ok(()) };
        self.files.retain(|kept| kept != active.first_seq);
        // A file that was removed after the listing has no batch, so the next poll lists again.
        let mut file = BorrowedFile::of(&self.files, &self.segments(), active);
        if let Some(pacer) = &self.pacer {
            file = Arc::new(PacedFile::new(file, u64::MAX, pacer));
        }
        let scanner = SegmentScanner::new(file, self.shard.get(), self.files.origin, first_seq)?;
        self.scanner = Some(scanner.with_cuts(&self.state.cuts).in_one_pass());
        Ok(())
    }

    /// Continues the scan of the last segment, and takes the watermark from each batch. Returns
    /// the last batch that was known to be durable when it or the next one was read.
    fn scan(&mut self, depth: Depth) -> Result<Option<BatchMark>> {
        let Some(scanner) = &mut self.scanner else { return Ok(None) };
        let mut durable_batch = None;
        let segment = scanner.segment();
        while depth == Depth::PastDamage || scanner.may_have_next()? {
            let (offset, header) = match scanner.next_batch()? {
                Scan::Batch(batch) => (batch.offset(), *batch.header()),
                Scan::End(stop) => {
                    if depth == Depth::PastDamage
                        && matches!(stop.kind, StopKind::Damaged | StopKind::Stale)
                    {
                        let beyond = scanner.search_beyond(&stop)?;
                        let of_batch = beyond.batch.map_or(0, |later| later.durable_seq);
                        self.durable = self.durable.max(of_batch).max(beyond.durable_seq);
                    }
                    break;
                }
            };
            let batch = BatchMark { segment, offset, header };
            let previous = self.last_batch.replace(batch);
            // A stand-alone batch can be forged, so it proves nothing.
            let stated = if header.salt == 0 { 0 } else { header.durable_seq };
            self.durable = self.durable.max(stated);
            let is_durable = |it: &BatchMark| it.header.last_seq() <= self.durable;
            durable_batch = [batch].into_iter().chain(previous).find(is_durable).or(durable_batch);
        }
        // Otherwise each new batch of a few KiB would cost the read of a whole window.
        scanner.expect_little();
        Ok(durable_batch)
    }
}

/// Opens `state`, or explains why it is missing.
pub(super) fn watch_state(storage: &dyn Storage, shard: ShardId) -> Result<Arc<StateWatch>> {
    if let Some(watch) = StateWatch::open(storage, shard)? {
        return Ok(watch);
    }
    if let Some(damage) = lost_state(storage, shard, &list(storage)?)? {
        // The log may have been created since the first attempt.
        return StateWatch::open(storage, shard)?.ok_or(Error::Corrupt(damage));
    }
    let reason =
        "it has no `state` file, which records what is durable; open the log once to create it";
    Err(no_log_in(storage.dir(), reason))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::io::LISTED;
    use crate::segment::name::segment_filename;
    use crate::shard::ShardId;
    use crate::{BackendKind, ConsumerOptions, Log, Seq};

    #[test]
    fn a_copy_catches_up_without_a_listing_for_each_segment_however_the_log_ends() {
        const SEGMENTS: u64 = 40;
        let dir = tempfile::tempdir().unwrap();
        let builder = || Log::builder(dir.path()).backend(BackendKind::Std).segment_bytes(4096);
        let log = builder().open().unwrap();
        for _ in 0..=SEGMENTS {
            log.append([7; 3000]).unwrap();
        }
        log.truncate_after(Seq::new(SEGMENTS)).unwrap();
        log.close().unwrap();
        let copy = || {
            let mut feed =
                builder().consumers().feed("copy", ConsumerOptions::new(), None).unwrap();
            LISTED.set(0);
            for _ in 0..SEGMENTS {
                assert!(feed.next(Duration::ZERO).unwrap().batches.is_some());
            }
            assert!(LISTED.get() < SEGMENTS / 4, "{} listings", LISTED.get());
            feed
        };
        drop(copy());
        // A crash can leave a segment without a batch.
        let empty = dir.path().join(segment_filename(ShardId::SINGLE, SEGMENTS + 1));
        std::fs::write(empty, [0; 4096]).unwrap();
        let mut feed = copy();
        let last = builder().open().unwrap().append("later").unwrap();
        assert_eq!(feed.next(Duration::ZERO).unwrap().batches.unwrap().last().seq(), last);
    }
}

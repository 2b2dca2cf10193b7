//! What the files of a log prove to be durable, for a follower in another process.
//!
//! The files show more than that: a batch can be read as soon as the operating system has it, and
//! after a loss of power it may be gone. So bytes that can be read prove nothing. These do, because
//! the log writes each of them only once the records are durable:
//!
//! 1. a later batch: its header has the durable watermark of the moment when it was sealed;
//! 2. the name of a later segment: a segment gets its name when everything before it is durable;
//! 3. `state`: its last durable number is noted after a pause, at each checkpoint and truncation,
//!    and when the log is closed.
//!
//! Invariants:
//!
//! - F1 A witness need not be durable itself. It states what had happened before it was written,
//!   and that stays true if the witness is lost.
//! - F2 First the watermark is learned, then the names are listed, and then records are read. So
//!   records up to the watermark are in the listed segments, and were durable before they were
//!   read.
//! - F3 After a cut the watermark is lower. Whoever reads a batch looks at `state` after it
//!   ([`StateWatch`]), and a cut is named there before it changes any file. From then on this proof
//!   counts no more, and another one is made.
//!
//! The last batch of a log has nothing behind it. It is proven by the next one, or by the note
//! after a pause ([`Builder::note_after`](crate::Builder::note_after)).
//!
//! Threading: one owner.

use std::sync::Arc;

use crate::engine::catalog::file_cache::FileCache;
use crate::engine::catalog::segments::Segments;
use crate::engine::catalog::state_watch::StateWatch;
use crate::engine::commit::truncations::CutMark;
use crate::engine::read::reader::Reader;
use crate::engine::recovery::snapshot::is_missing;
use crate::engine::recovery::{SegmentInfo, known, list, lost_state};
use crate::error::{Error, Result};
use crate::format::State;
use crate::io::{Access, Storage};
use crate::replication::ShardId;
use crate::segment::name::{count_truncated, segment_filename, segments_among, state_name};
use crate::segment::reader::{Origin, Scan, SegmentScanner};
use crate::seq::Seq;

/// The log of another process, as far as its files prove it.
pub(super) struct Proof {
    storage: Arc<dyn Storage>,
    shard: ShardId,
    files: Arc<FileCache>,
    watch: Arc<StateWatch>,
    /// The state that the list of segments goes with.
    state: State,
    segments: Arc<[SegmentInfo]>,
    /// Reads the last segment ahead of the records that are shown: each batch is a witness.
    scanner: Option<SegmentScanner>,
    durable: u64,
}

impl Proof {
    pub(super) fn new(storage: Arc<dyn Storage>, shard: ShardId) -> Result<Proof> {
        let watch = watch_state(&*storage, shard)?;
        let (state, _) = watch.state()?;
        let files = FileCache::new(Arc::clone(&storage), shard, Origin::of(&state));
        let mut proof = Proof {
            storage,
            shard,
            files: Arc::new(files),
            watch,
            state,
            segments: Arc::default(),
            scanner: None,
            durable: 0,
        };
        proof.list()?;
        proof.scan()?;
        Ok(proof)
    }

    /// The last record that is proven to be durable.
    pub(super) fn durable(&self) -> Seq {
        Seq::new(self.durable)
    }

    /// The state of the log, as of the last look.
    pub(super) fn state(&self) -> &State {
        &self.state
    }

    /// A reader of what is proven by now, from `next` on.
    pub(super) fn reader(&self, next: Seq) -> Reader {
        let (files, mark) = (Arc::clone(&self.files), CutMark::default());
        Reader::new(files, self.shard, self.segments(), next, self.durable(), mark)
    }

    pub(super) fn segments(&self) -> Segments {
        Segments::Fixed(Arc::clone(&self.segments), Some(Arc::clone(&self.watch)))
    }

    /// The last record that remains after the cuts since this proof began; `None` without any.
    pub(super) fn left(&self) -> Result<Option<u64>> {
        self.watch.left()
    }

    /// Looks for further witnesses. When nothing has changed, it costs a few reads of cached bytes.
    pub(super) fn look(&mut self) -> Result<()> {
        let before = self.durable;
        self.scan()?;
        if self.durable > before {
            return Ok(());
        }
        let (state, _) = self.watch.state()?;
        if state.generation == self.state.generation && !self.may_have_more_segments() {
            // Open files can be read after they were removed, and then nothing comes any more.
            return self.storage.check_place();
        }
        self.state = state;
        self.list()?;
        self.scan()
    }

    /// Whether the list of segments may be old. A segment in which no batch was read yet may be
    /// replaced by another one of the same name: recovery removes it if it finds none either.
    fn may_have_more_segments(&self) -> bool {
        let Some(scanner) = self.scanner.as_ref().filter(|it| it.has_begun()) else { return true };
        let next = segment_filename(self.shard, scanner.expected_seq());
        self.storage.open(&next, Access::Read).is_ok()
    }

    /// Lists the segments, after `state` was read: F2.
    fn list(&mut self) -> Result<()> {
        let names = list(&*self.storage)?;
        self.storage.check_place()?;
        if !names.contains(&state_name(self.shard)) {
            let reason = "its `state` file was removed".to_owned();
            return Err(Error::NotALog { path: self.storage.dir().to_path_buf(), reason });
        }
        let state = known(&self.state);
        let mut named = segments_among(self.shard, names);
        let dead = count_truncated(&named, state.first_seq);
        named.drain(..dead);
        if let (true, Some(cut)) = (state.cutting, state.cuts.newest()) {
            named.retain(|(first_seq, _)| *first_seq <= cut);
        }
        let next = |index: usize| named.get(index + 1).map(|(next, _)| next - 1);
        let segment = |(index, (first_seq, name)): (usize, &(u64, String))| SegmentInfo {
            first_seq: Seq::new(*first_seq),
            last_seq: Seq::new(next(index).or(state.cuts.end_of(*first_seq)).unwrap_or(0)),
            bytes: 0,
            payload_bytes: None,
            name: name.clone(),
            cuts: None,
        };
        self.segments = named.iter().enumerate().map(segment).collect();
        let checkpoint = state.checkpoint.as_ref().map_or(0, |checkpoint| checkpoint.seq);
        let before_last = named.last().map_or(0, |(first_seq, _)| first_seq - 1);
        let truncated = state.first_seq - 1;
        for proven in [state.last_seq, checkpoint, before_last, truncated] {
            self.durable = self.durable.max(proven);
        }
        self.enter_last()
    }

    /// Begins to scan the last segment, unless that is done already.
    fn enter_last(&mut self) -> Result<()> {
        let active = self.segments.last().filter(|last| last.last_seq == Seq::NONE);
        let first_seq = active.map_or(0, |active| active.first_seq.get());
        let current = self.scanner.take().filter(|scanner| scanner.has_begun());
        self.scanner = current.filter(|scanner| scanner.segment() == first_seq);
        let (Some(active), None) = (active, &self.scanner) else { return Ok(()) };
        self.files.retain(|kept| kept != active.first_seq);
        let file = match self.files.get(active, || true) {
            Ok(file) => file,
            // It was removed since the names were listed: the next look finds what came of it.
            Err(error) if is_missing(&error) => return Ok(()),
            Err(error) => return Err(error),
        };
        let scanner = SegmentScanner::new(file, self.shard.get(), self.files.origin, first_seq)?;
        self.scanner = Some(scanner.with_cuts(&self.state.cuts));
        Ok(())
    }

    /// Reads on in the last segment, and takes the watermark out of each batch.
    fn scan(&mut self) -> Result<()> {
        let Some(scanner) = &mut self.scanner else { return Ok(()) };
        while scanner.may_have_next()? {
            let Scan::Batch(batch) = scanner.next_batch()? else { break };
            let header = batch.header();
            // Anyone can make a batch without a salt.
            let stated = if header.salt == 0 { 0 } else { header.durable_seq };
            self.durable = self.durable.max(stated);
        }
        Ok(())
    }
}

/// Opens `state`, or tells why there is none.
fn watch_state(storage: &dyn Storage, shard: ShardId) -> Result<Arc<StateWatch>> {
    if let Some(watch) = StateWatch::open(storage, shard)? {
        return Ok(watch);
    }
    if let Some(damage) = lost_state(storage, shard, &list(storage)?)? {
        // The names may be those of a log that has begun since the first look.
        return StateWatch::open(storage, shard)?.ok_or(Error::Corrupt(damage));
    }
    let reason =
        "it has no `state` file, which tells what is durable; open the log once to make one";
    Err(Error::NotALog { path: storage.dir().to_path_buf(), reason: reason.to_owned() })
}

//! Salvage: finds the records of a damaged log that are provably intact, and copies them to a new
//! log.
//!
//! 1. The log is verified first, as by [`Builder::verify`]. If it is undamaged, the salvage has the
//!    records that recovery finds.
//! 2. Otherwise every segment file is searched for valid batches ([`survey`]). A pure function
//!    decides which of them belong to the log and what is lost ([`plan`]). Damaged batches in the
//!    gaps may still have intact records ([`rescue`]).
//! 3. An unreadable block is damage like any other ([`bad_sectors`]).
//! 4. A salvage never changes the damaged log. Only [`Builder::truncate_damaged`] and a
//!    [`repair`], which share its search, do.
//! 5. Sequence numbers have no gaps, so the records before a gap move up to close it, even if the
//!    gap is at the end. No record gets a lower number, and no number that is known to be used is
//!    reused. A consumer that resumes from a saved number may see records twice, but misses none.
//! 6. The new log's id has the mark, unless that log is provably a prefix of the old one
//!    ([`Lineage`](crate::format::Lineage)).
//! 7. The records come through the page cache, and the verdict from the disk ([`verdict`]).
//!
//! Threading: one thread. It reads a snapshot, so a writer may be active.

mod bad_sectors;
mod consumers;
mod needed;
mod plan;
mod read;
pub(crate) mod repair;
mod report;
mod rescue;
mod survey;
mod truncate;
mod verdict;
mod write;

use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::engine::consumer::registry::Consumers;
use crate::engine::copy::salvage::bad_sectors::FailingDisk;
use crate::engine::copy::salvage::needed::{Judged, Missing, split};
use crate::engine::copy::salvage::plan::{Bounds, DamagedBatch, Plan, Run, displaced, merged};
use crate::engine::copy::salvage::survey::{Found, Survey, first_batch, first_header};
use crate::engine::manifest::identity::{Identity, Mode};
use crate::engine::manifest::state_file::StateFile;
use crate::engine::options::{Builder, LogOptions};
use crate::engine::recovery::snapshot::{DirSnapshot, look_again};
use crate::engine::recovery::{self, Recovered, RecoveredBatch, Recovery, known};
use crate::error::{Corruption, CorruptionKind, Result, Witness};
use crate::format::consumer_table::ConsumerTable;
use crate::format::{CutHistory, State};
use crate::io::{Access, Storage};
use crate::kind::Kind;
use crate::segment::name::{segment_filename, segments_among};
use crate::segment::reader::Origin;
use crate::seq::Seq;

pub use bad_sectors::BadBlock;
use report::islands;
pub use report::{Island, LostRecords};

/// The records of a log that can be saved, and those that are lost; see [`Builder::salvage`].
///
/// ```
/// use ringwal::Log;
///
/// let dir = tempfile::tempdir()?;
/// let path = dir.path().join("log");
/// let log = Log::open(&path)?;
/// ["one", "damaged", "three"].into_iter().try_for_each(|it| log.append(it).map(drop))?;
/// log.close()?;
/// let segment = path.join("wal-00000000000000000001.seg");
/// let mut bytes = std::fs::read(&segment)?;
/// let at = bytes.windows(7).position(|it| it == b"damaged").expect("it was appended");
/// bytes[at] ^= 1;
/// std::fs::write(&segment, bytes)?;
/// assert!(Log::open(&path).is_err());
///
/// let found = Log::builder(&path).salvage()?;
/// assert_eq!((found.records(), found.records_lost()), (2, 1));
/// assert_eq!(found.lost[0].first_seq.get(), 2);
/// found.write_to(dir.path().join("saved"))?;
/// let saved = Log::open(dir.path().join("saved"))?.reader()?.collect::<Result<Vec<_>, _>>()?;
/// assert_eq!(saved[1].data(), b"three");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
#[non_exhaustive]
pub struct Salvage {
    /// The report of [`Builder::verify`].
    pub recovery: Recovery,
    /// The ranges of records that can be saved, ascending.
    pub islands: Vec<Island>,
    /// The records that are known to be lost, ascending. All are after the last checkpoint, unless
    /// a consumer needs them, or [two writers](crate::manual::file_systems#two-writers) have used
    /// the same numbers. Such a number is lost for one of them, and may be in an island for the
    /// other.
    pub lost: Vec<LostRecords>,
    /// The other records that the new log will not have, ascending. They are not a loss, because
    /// the checkpoint says that they are safe elsewhere, and no consumer needs them.
    pub covered: Vec<LostRecords>,
    /// The consumers that need lost records which the checkpoint covers, in the order of their
    /// names.
    pub needed_by: Vec<String>,
    /// The sequence number of the first append to the new log.
    pub next_seq: Seq,
    /// Whether the `state` file is lost or belongs to another log. If so, the checkpoint, vote,
    /// kind and label are lost too, missing records at the end cannot be detected, and truncated
    /// records may reappear.
    pub is_state_lost: bool,
    /// The blocks that the disk could not read.
    pub bad_blocks: Vec<BadBlock>,
    /// Whether they keep the log from opening, even if they have cost no known record.
    pub is_unreadable: bool,
    /// Whether one of them may hide records at the end of the log, which [`lost`](Self::lost) does
    /// not list.
    pub is_end_hidden: bool,
    storage: Arc<dyn Storage>,
    options: LogOptions,
    /// The subdirectory of the target that gets the log.
    inner: Option<&'static str>,
    state: Option<State>,
    /// The known cuts of the log's end.
    cuts: CutHistory,
    origin: Origin,
    runs: Vec<Run>,
    missing: Missing,
    /// Whether this is the result of [`up_to_first_loss`](Self::up_to_first_loss).
    is_unbroken: bool,
    /// The damaged batches whose intact records were rescued, ascending.
    damaged: Vec<Arc<DamagedBatch>>,
    /// The records whose numbers a second writer has used too.
    displaced: Vec<RangeInclusive<u64>>,
    /// The consumers at the time of the snapshot, with the old numbers.
    consumers: ConsumerTable,
    /// The search of the disk, if that is damaged and the records come from the page cache.
    on_disk: Option<Box<Salvage>>,
    records_only_cached: u64,
    /// Whether the verdict may come from the page cache too.
    has_read_cache: bool,
}

impl Builder {
    /// Finds the records that are provably intact, including those after damage, and the records
    /// that are lost. Changes nothing and takes no lock. [`Salvage::write_to`] then copies the
    /// intact records to a new log. Only files that have the name of a segment are searched.
    ///
    /// It keeps every batch whose checksum is valid for this log, even at the wrong offset or in a
    /// segment whose name has the wrong number. It skips blocks that the drive cannot read, and
    /// leaves out a torn tail, as recovery does. A CRC alone proves no record.
    ///
    /// A damaged record does not cost the other records of its batch, so an atomic batch may be
    /// saved in part ([`Island::is_in_damaged_batch`]). The whole batch is lost if it is larger
    /// than 256 MiB, or if its header and record heads have more damage than one bit of the header,
    /// one CRC, or one byte of a length.
    ///
    /// The page cache may have the only good copy of a record, so a salvage takes its records from
    /// there, and reports the damage that is on the disk. It evicts nothing to find that, so [on
    /// some file systems](crate::manual::file_systems#caches) only [`verify`](Self::verify) does.
    /// Call that after the records are written.
    ///
    /// An undamaged log can be salvaged too, without loss. But if a writer calls
    /// [`truncate_after`](crate::Log::truncate_after) meanwhile, that is reported as damage.
    ///
    /// # Errors
    ///
    /// [`Error::NotALog`](crate::Error::NotALog),
    /// [`Error::UnsupportedVersion`](crate::Error::UnsupportedVersion),
    /// [`Error::Io`](crate::Error::Io). An unreadable block is not an error.
    pub fn salvage(self) -> Result<Salvage> {
        self.salvage_below(None)
    }

    /// Like [`salvage`](Self::salvage), but with `inner` the new log goes into that subdirectory.
    pub(crate) fn salvage_below(self, inner: Option<&'static str>) -> Result<Salvage> {
        Ok(Salvage { inner, ..self.salvage_cache_and_disk()? })
    }

    pub(crate) fn salvage_on(self, storage: Arc<dyn Storage>) -> Result<Salvage> {
        let options = self.options;
        recovery::list(&*storage)?;
        let consumers = Consumers::of_files(Arc::clone(&storage), options.shard);
        let disk = Arc::new(FailingDisk::new(storage, options.shard));
        let storage: Arc<dyn Storage> = Arc::clone(&disk) as _;
        let mut found = look_again(disk.dir(), || {
            let snapshot = DirSnapshot::of(Arc::clone(&storage), options.shard)?;
            // Before the scan, so that a running consumer does not pass the end that it finds.
            let consumers = consumers.table()?;
            let found = Salvage { consumers, ..Salvage::of(Arc::new(snapshot), &options)? };
            let damage = found.recovery.corruption.clone();
            Ok((found, damage))
        })?;
        if let Some(damage) = found.recovery.corruption.clone() {
            found.search(&damage)?;
        }
        let given = found.runs.last().map(|run| Seq::new(run.last_seq));
        let given = given.max(found.lost.iter().chain(&found.covered).map(|it| it.last_seq).max());
        found.next_seq = given.unwrap_or(found.recovery.last_seq).next();
        found.islands = islands(found.storage.dir(), &found.runs, found.next_seq);
        found.bad_blocks = disk.bad();
        found.is_unreadable = disk.stops_open(options.shard);
        let newest = segments_among(options.shard, found.storage.list()?).pop();
        if let (Some(state), Some(newest)) = (&found.state, newest) {
            found.is_end_hidden = disk.hiding_end(state, &newest, found.runs.last())?.is_some();
        }
        Ok(found)
    }
}

impl Salvage {
    /// The log up to its first damage.
    fn of(storage: Arc<dyn Storage>, options: &LogOptions) -> Result<Salvage> {
        let shard = options.shard;
        let policy = recovery::RecoveryPolicy::Strict;
        let any = Identity::default();
        let mode = Mode::ReadOnly;
        let mut runs: Vec<Run> = Vec::new();
        let recovered = recovery::recover(&*storage, shard, policy, &any, mode, &mut |batch| {
            add(&mut runs, options, &batch);
            Ok(())
        })?;
        let Recovered { state, origin, report, .. } = recovered;
        let mut state = state.as_ref().map(StateFile::current).map(known);
        if let Some(state) = &mut state
            && report.has_older_state()
        {
            recovery::distrust_end(state);
        }
        Ok(Salvage {
            recovery: report,
            islands: Vec::new(),
            lost: Vec::new(),
            covered: Vec::new(),
            needed_by: Vec::new(),
            missing: Missing::default(),
            is_unbroken: false,
            damaged: Vec::new(),
            displaced: Vec::new(),
            consumers: ConsumerTable::default(),
            on_disk: None,
            records_only_cached: 0,
            has_read_cache: false,
            next_seq: Seq::NONE,
            is_state_lost: false,
            bad_blocks: Vec::new(),
            is_unreadable: false,
            is_end_hidden: false,
            storage,
            options: options.clone(),
            inner: None,
            cuts: state.as_ref().map_or_else(CutHistory::default, |state| state.cuts.clone()),
            state,
            origin,
            runs,
        })
    }

    /// Keeps only an unbroken range of records, as in an old backup: for programs that must not
    /// skip a change, such as a state machine that replays its log. The records keep their numbers,
    /// so they still match the program's snapshots. The numbers after them are reused.
    ///
    /// The range ends before the batch with the first lost record. Damage that the checkpoint
    /// covers does not end it: the range starts after the last such damage, and a consumer that has
    /// not read that far is [lost](crate::ConsumerError::Lost).
    ///
    /// Do not use this for key-value logs and streams, whose compaction copies old records to the
    /// end of the log.
    pub fn up_to_first_loss(mut self) -> Salvage {
        self.is_unbroken = true;
        // Damage that only a consumer needs is a loss, but the program's state is complete.
        let Missing { covered, uncovered, .. } = &mut self.missing;
        if let Some(lost) = uncovered.first() {
            // Only displaced records can precede covered ones.
            covered.retain(|covered| covered.end() < lost.start());
        }
        if let Some(last) = covered.last().map(|covered| *covered.end()) {
            let first = self.runs.first().map_or(last, |run| run.first_seq);
            let freed = first.min(*covered[0].start())..=last;
            *covered = vec![freed];
            self.runs.retain(|run| run.first_seq > last);
        }
        if let Some(first) = uncovered.first().map(|lost| *lost.start()) {
            let last = self.next_seq.prev().get();
            let last = uncovered.iter().fold(last, |last, lost| last.max(*lost.end()));
            let end = self.atomic_end(first);
            self.runs.retain(|run| run.first_seq < end);
            self.runs.iter_mut().for_each(|run| run.last_seq = run.last_seq.min(end - 1));
            let dropped = end..=last;
            self.missing.uncovered = vec![dropped];
            // If no record and no checkpoint depends on the numbers, none is reused.
            let is_empty = self.runs.is_empty() && self.checkpoint_seq() == Seq::NONE;
            self.next_seq = if is_empty { Seq::new(last).next() } else { Seq::new(end) };
        }
        self.report_missing();
        self.islands = islands(self.storage.dir(), &self.runs, self.next_seq);
        self
    }

    /// The first record to leave out so that no part remains of the batch with record `lost`. In a
    /// log that compacts, that batch may hold the only copies of old records, so they stay.
    fn atomic_end(&self, lost: u64) -> u64 {
        let compacts = self.recovery.kind.is_some_and(Kind::compacts);
        let before = self.runs.iter().rfind(|run| run.first_seq < lost).filter(|run| {
            !compacts && run.damaged.as_ref().is_some_and(|it| it.header.last_seq() >= lost)
        });
        before.map_or(lost, |run| run.first_seq.max(self.checkpoint_seq().get() + 1))
    }

    /// The last record that the checkpoint covers.
    fn checkpoint_seq(&self) -> Seq {
        let checkpoint = self.state.as_ref().and_then(|state| state.checkpoint.as_ref());
        checkpoint.map_or(Seq::NONE, |last| Seq::new(last.seq))
    }

    /// Searches the log past its first damage.
    fn search(&mut self, damage: &Corruption) -> Result<()> {
        let mut plan = self.plan(damage)?;
        if plan.runs.is_empty()
            && let Some(other) = self.other_origin()?
        {
            // No batch belongs to the log that `state` names, and the files agree on another log.
            let cuts = std::mem::take(&mut self.cuts);
            let origin = std::mem::replace(&mut self.origin, other);
            let known = (self.state.take(), cuts, origin, std::mem::take(&mut self.damaged));
            let of_other = self.plan(damage)?;
            match of_other.runs.is_empty() {
                // The other tag came from a damaged header.
                true => (self.state, self.cuts, self.origin, self.damaged) = known,
                false => plan = of_other,
            }
        }
        self.is_state_lost = self.state.is_none();
        self.runs = plan.runs;
        let checkpoint = self.checkpoint_seq().get();
        // A checkpoint may be the other writer's, so it covers no displaced record.
        let mut lost = self.displaced.clone();
        split(plan.lost, checkpoint, &mut self.missing.covered, &mut lost);
        self.missing.uncovered = merged(lost);
        let consumers = Consumers::of_files(Arc::clone(&self.storage), self.options.shard);
        self.missing.find_holders(&consumers)?;
        self.report_missing();
        Ok(())
    }

    fn report_missing(&mut self) {
        let Judged { covered, lost, needed_by } = self.missing.judge();
        let report = |range| LostRecords::of(range, &self.runs);
        self.covered = covered.iter().map(report).collect();
        self.lost = lost.iter().map(report).collect();
        self.needed_by = needed_by;
    }

    fn plan(&mut self, damage: &Corruption) -> Result<Plan> {
        let mut files = segments_among(self.options.shard, self.storage.list()?);
        let cutting = self.state.as_ref().filter(|state| state.cutting);
        if let Some(cut) = cutting.and_then(|state| state.cuts.newest()) {
            files.retain(|(first_seq, _)| *first_seq <= cut);
        }
        let storage = &*self.storage;
        let shard = self.options.shard.get();
        let first = |(_, name): &(u64, String)| first_batch(storage, shard, self.origin, name);
        let firsts = files.iter().map(first).collect::<Result<Vec<_>>>()?;
        let noted = self.state.as_ref().map_or(0, |state| state.first_seq);
        let storage = &*self.storage;
        let origin = self.origin;
        let cuts = &self.cuts;
        let survey = Survey { storage, shard, origin, cuts, first_seq: noted, files: &files };
        let Found { mut runs, durable_seq, .. } = survey.runs(&firsts)?;
        let first_seq = match self.state {
            Some(_) => noted,
            None => {
                let found = runs.iter().map(|run| run.first_seq).min();
                found.or(files.first().map(|(first, _)| *first)).unwrap_or(1)
            }
        };
        let proven_seq =
            self.proven_seq(damage).max(self.named_seq(&files, &runs)?).max(durable_seq);
        let mut bounds = Bounds { first_seq, cuts, proven_seq };
        let damaged = survey.damaged_batches(&Plan::of(runs.clone(), &bounds))?;
        for batch in &damaged {
            runs.extend(batch.runs());
            // A batch becomes durable as a whole.
            let last_seq =
                batch.header.last_seq().min(cuts.end_of(batch.segment).unwrap_or(u64::MAX));
            bounds.proven_seq = bounds.proven_seq.max(last_seq);
        }
        self.displaced = displaced(&runs, &bounds, origin.v1_before);
        let plan = Plan::of(runs, &bounds);
        self.damaged = damaged;
        Ok(plan)
    }

    /// The last record that the name of a later segment proves to have been durable.
    fn named_seq(&self, files: &[(u64, String)], runs: &[Run]) -> Result<u64> {
        let bytes_of = |name: &str| self.storage.open(name, Access::Read)?.bytes();
        for (first, name) in files.iter().rev() {
            let of_file = || runs.iter().filter(|run| run.name == *name);
            let Some(opening) = of_file().find(|run| run.offset == 0) else { return Ok(first - 1) };
            if of_file().any(|run| run.segment == *first) {
                return Ok(first - 1);
            }
            // The file begins like another segment. If it is that segment under a wrong name, or a
            // copy of it, its name proves nothing. Otherwise it is a real one with stale blocks.
            if let Some((_, other)) = files.iter().find(|(first, _)| *first == opening.segment)
                && bytes_of(other)? != bytes_of(name)?
            {
                return Ok(first - 1);
            }
        }
        Ok(0)
    }

    /// The last record that `state` or the damage itself proves to have been durable.
    fn proven_seq(&self, damage: &Corruption) -> u64 {
        let noted = self.state.as_ref().map_or(0, |state| {
            state.last_seq.max(state.checkpoint.as_ref().map_or(0, |last| last.seq))
        });
        // An empty segment, or a segment of another log, itself proves that records were there.
        let is_seen = damage.witness == Witness::Itself
            && damage.kind != CorruptionKind::StateUnreadable
            && self.state.is_some();
        let seen = if is_seen { damage.first_seq.get() } else { 0 };
        let committed = if damage.witness == Witness::Consumer { damage.last_seq.get() } else { 0 };
        noted.max(seen).max(committed)
    }

    /// The log that most of the files' first headers name, unless one of them has this log's tag.
    fn other_origin(&self) -> Result<Option<Origin>> {
        let mut tags = Vec::new();
        let mut v1_before = 0;
        for (first_seq, name) in segments_among(self.options.shard, self.storage.list()?) {
            match first_header(&*self.storage, &name)? {
                Some((_, Some(tag))) => tags.push(tag),
                Some((header, None)) if header.salt != 0 => v1_before = first_seq.saturating_add(1),
                _ => {}
            }
        }
        if self.origin.tag.is_some_and(|own| tags.contains(&own)) {
            return Ok(None);
        }
        let count = |tag: &u64| tags.iter().filter(|other| *other == tag).count();
        let tag = tags.iter().copied().max_by_key(count);
        let is_other = tag.is_some() || v1_before > self.origin.v1_before;
        Ok(is_other.then_some(Origin {
            tag: tag.or(self.origin.tag),
            stand_alone: false,
            v1_before,
        }))
    }
}

/// Adds a batch that recovery accepted.
fn add(runs: &mut Vec<Run>, options: &LogOptions, found: &RecoveredBatch<'_>) {
    let RecoveredBatch { segment, batch, counts, .. } = found;
    let segment = segment.get();
    let offset = batch.offset();
    let header = batch.header();
    match runs.last_mut().filter(|run| run.segment == segment && run.is_followed_by(offset, header))
    {
        Some(run) => run.add(offset, header),
        None => {
            let name = segment_filename(options.shard, segment);
            let run = Run::of(&name, segment, offset, header);
            runs.push(Run { first_seq: *counts.start(), ..run });
        }
    }
    if let Some(run) = runs.last_mut() {
        run.last_seq = *counts.end();
    }
}

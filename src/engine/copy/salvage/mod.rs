//! Salvage: everything in a damaged log that can be proven good, for a new log.
//!
//! 1. The log is verified first, and the report is the one of [`Builder::verify`]. If nothing is
//!    damaged, what counts is what recovery counts.
//! 2. Otherwise every segment file is searched for valid batches ([`survey`]), and a pure function
//!    decides which of them count and what is lost ([`plan`]).
//! 3. A block that the disk cannot read is damage like any other ([`bad_sectors`]).
//! 4. Nothing is written until [`Salvage::write_to`], and never to the damaged log.
//! 5. A log has no gaps in its numbers. So the records before a gap move up to close it, also if
//!    the gap is at the end: no record gets a lower number than it had, and no number that is known
//!    to have been given is given again. Whoever reads on behind a number that it has noted sees
//!    some records again, and misses none.
//!
//! Threading: one thread. Beside a live writer the log is seen as it was at one moment.

mod bad_sectors;
mod plan;
mod read;
mod report;
mod rescue;
mod survey;
mod truncate;
mod write;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::engine::copy::salvage::bad_sectors::FailingDisk;
use crate::engine::copy::salvage::plan::{Bounds, DamagedBatch, Plan, Run};
use crate::engine::copy::salvage::survey::{Survey, first_batch, first_header};
use crate::engine::manifest::identity::{Identity, Mode};
use crate::engine::manifest::state_file::StateFile;
use crate::engine::options::{Builder, LogOptions};
use crate::engine::recovery::snapshot::{DirSnapshot, look_again};
use crate::engine::recovery::{self, Recovered, RecoveredBatch, Recovery, known};
use crate::error::{Corruption, CorruptionKind, Result, Witness};
use crate::format::{BatchHeader, CutHistory, State};
use crate::io::{StdStorage, Storage};
use crate::kind::Kind;
use crate::segment::name::{segment_filename, segments_among};
use crate::segment::reader::Origin;
use crate::seq::Seq;

pub use bad_sectors::BadBlock;
use report::islands;
pub use report::{Island, LostRecords};

/// What can be saved of a log, and what is lost; see [`Builder::salvage`].
///
/// ```
/// use ringwal::Log;
///
/// let dir = tempfile::tempdir()?;
/// let path = dir.path().join("log");
/// let log = Log::open(&path)?;
/// ["one", "two", "three"].into_iter().try_for_each(|it| log.append(it).map(drop))?;
/// log.close()?;
/// let segment = path.join("wal-00000000000000000001.seg");
/// let mut bytes = std::fs::read(&segment)?;
/// bytes[4096 + 72] ^= 1; // in the second batch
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
    /// What [`Builder::verify`] reports of the log.
    pub recovery: Recovery,
    /// The runs of valid batches that can be saved, in the order of their records.
    pub islands: Vec<Island>,
    /// The records that are known to be lost, ascending. All are after the last checkpoint.
    pub lost: Vec<LostRecords>,
    /// The records up to the last checkpoint that the new log will not have, ascending. They are not
    /// a loss, because the checkpoint says that they are safe elsewhere.
    pub covered: Vec<LostRecords>,
    /// The number that the first new record gets in the new log.
    pub next_seq: Seq,
    /// Whether the `state` file is lost, or is the one of another log. Then the last checkpoint and
    /// the kind of the log are lost as well, nothing tells whether records are missing at the end,
    /// and records that were removed by a truncation may be back.
    pub is_state_lost: bool,
    /// Blocks that the disk could not read. If one of them is at the end of the log, records may be
    /// missing there that nothing else tells of.
    pub bad_blocks: Vec<BadBlock>,
    storage: Arc<dyn Storage>,
    options: LogOptions,
    /// The directory inside the new one that gets the log.
    inner: Option<&'static str>,
    state: Option<State>,
    /// The cuts of the log's end, as far as they are known.
    cuts: CutHistory,
    origin: Origin,
    runs: Vec<Run>,
    /// The damaged batches whose intact records were rescued, ascending.
    damaged: Vec<Arc<DamagedBatch>>,
}

impl Builder {
    /// Looks for everything in a log that can be proven good, also behind damage, and for what is
    /// lost. Changes nothing, and takes no lock. [`Salvage::write_to`] then makes a new log of it.
    ///
    /// A log that is not damaged can be salvaged as well; then nothing is lost.
    ///
    /// # Errors
    ///
    /// [`Error::NotALog`](crate::Error::NotALog),
    /// [`Error::UnsupportedVersion`](crate::Error::UnsupportedVersion),
    /// [`Error::Io`](crate::Error::Io); a block that the disk cannot read is no error.
    pub fn salvage(self) -> Result<Salvage> {
        self.salvage_below(None)
    }

    /// [`salvage`](Self::salvage) of a log that has a directory of its own inside of another one.
    pub(crate) fn salvage_below(self, inner: Option<&'static str>) -> Result<Salvage> {
        let storage = Arc::new(StdStorage::new(&self.options.dir));
        Ok(Salvage { inner, ..self.salvage_on(storage)? })
    }

    pub(crate) fn salvage_on(self, storage: Arc<dyn Storage>) -> Result<Salvage> {
        let options = self.options;
        recovery::list(&*storage)?;
        let disk = Arc::new(FailingDisk::new(storage));
        let storage: Arc<dyn Storage> = Arc::clone(&disk) as _;
        let mut found = look_again(disk.dir(), || {
            let snapshot = DirSnapshot::of(Arc::clone(&storage), options.shard)?;
            let found = Salvage::of(Arc::new(snapshot), &options)?;
            let damage = found.recovery.corruption.clone();
            Ok((found, damage))
        })?;
        if let Some(damage) = found.recovery.corruption.clone() {
            found.search(&damage)?;
        }
        let given = found.runs.last().map(|run| Seq::new(run.last_seq));
        let given = given.max(found.lost.last().or(found.covered.last()).map(|it| it.last_seq));
        found.next_seq = given.unwrap_or(found.recovery.last_seq).next();
        found.islands = islands(found.storage.dir(), &found.runs, found.next_seq);
        found.bad_blocks = disk.bad();
        Ok(found)
    }
}

impl Salvage {
    /// The log up to its first damage.
    fn of(storage: Arc<dyn Storage>, options: &LogOptions) -> Result<Salvage> {
        let (shard, policy) = (options.shard, recovery::RecoveryPolicy::Strict);
        let (any, mode) = (Identity::default(), Mode::ReadOnly);
        let mut runs: Vec<Run> = Vec::new();
        let recovered = recovery::recover(&*storage, shard, policy, &any, mode, &mut |batch| {
            add(&mut runs, options, &batch);
            Ok(())
        })?;
        let Recovered { state, origin, report, .. } = recovered;
        let state = state.as_ref().map(StateFile::current).map(known);
        Ok(Salvage {
            recovery: report,
            islands: Vec::new(),
            lost: Vec::new(),
            covered: Vec::new(),
            damaged: Vec::new(),
            next_seq: Seq::NONE,
            is_state_lost: false,
            bad_blocks: Vec::new(),
            storage,
            options: options.clone(),
            inner: None,
            cuts: state.as_ref().map_or_else(CutHistory::default, |state| state.cuts.clone()),
            state,
            origin,
            runs,
        })
    }

    /// Keeps only an unbroken range of records, as in an old backup: for programs that must not skip
    /// a change, such as a state machine that replays its log. The records keep their numbers, so
    /// they still match the program's snapshots. The numbers after them are reused.
    ///
    /// The range ends before the batch with the first lost record. Damage that the checkpoint covers
    /// does not end it: the range starts after the last such damage.
    ///
    /// Do not use this for key-value logs and streams, whose compaction copies old records to the
    /// end of the log.
    pub fn up_to_first_loss(mut self) -> Salvage {
        if let Some(last) = self.covered.last().map(|covered| covered.last_seq) {
            let first = self.runs.first().map_or(last.get(), |run| run.first_seq);
            let first = first.min(self.covered[0].first_seq.get());
            self.runs.retain(|run| run.first_seq > last.get());
            self.covered = vec![LostRecords::of(&(first..=last.get()), &self.runs)];
        }
        if let Some(first) = self.lost.first().map(|lost| lost.first_seq.get()) {
            let (end, last) = (self.atomic_end(first), self.next_seq.prev());
            let last = self.lost.iter().fold(last, |last, lost| last.max(lost.last_seq));
            self.runs.retain(|run| run.first_seq < end);
            self.runs.iter_mut().for_each(|run| run.last_seq = run.last_seq.min(end - 1));
            self.lost = vec![LostRecords::of(&(end..=last.get()), &self.runs)];
            // If no record and no checkpoint depends on the numbers, none is reused.
            let is_empty = self.runs.is_empty() && self.checkpoint_seq() == Seq::NONE;
            self.next_seq = if is_empty { last.next() } else { Seq::new(end) };
        }
        self.islands = islands(self.storage.dir(), &self.runs, self.next_seq);
        self
    }

    /// The first record to leave out so that no part remains of the batch with record `lost`. In a
    /// log that compacts, that batch may hold the only copies of old records, so they stay.
    fn atomic_end(&self, lost: u64) -> u64 {
        let compacts = matches!(self.recovery.kind, Some(Kind::Kv | Kind::Streams));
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

    /// Looks behind the damage.
    fn search(&mut self, damage: &Corruption) -> Result<()> {
        let mut plan = self.plan(damage)?;
        if plan.runs.is_empty()
            && let Some(tag) = self.other_tag()?
        {
            // No batch belongs to the log that `state` names, and they agree on another one.
            let other = Origin { tag: Some(tag), stand_alone: false };
            let cuts = std::mem::take(&mut self.cuts);
            let origin = std::mem::replace(&mut self.origin, other);
            let known = (self.state.take(), cuts, origin, std::mem::take(&mut self.damaged));
            let of_other = self.plan(damage)?;
            match of_other.runs.is_empty() {
                // It is a header that was damaged itself.
                true => (self.state, self.cuts, self.origin, self.damaged) = known,
                false => plan = of_other,
            }
        }
        self.is_state_lost = self.state.is_none();
        self.runs = plan.runs;
        let checkpoint = self.checkpoint_seq().get();
        for (first, last) in plan.lost.into_iter().map(RangeInclusive::into_inner) {
            if first <= checkpoint {
                self.covered.push(LostRecords::of(&(first..=last.min(checkpoint)), &self.runs));
            }
            if last > checkpoint {
                self.lost.push(LostRecords::of(&(first.max(checkpoint + 1)..=last), &self.runs));
            }
        }
        Ok(())
    }

    fn plan(&mut self, damage: &Corruption) -> Result<Plan> {
        let mut files = segments_among(self.options.shard, self.storage.list()?);
        let cutting = self.state.as_ref().filter(|state| state.cutting);
        if let Some(cut) = cutting.and_then(|state| state.cuts.newest()) {
            files.retain(|(first_seq, _)| *first_seq <= cut);
        }
        let (storage, shard) = (&*self.storage, self.options.shard.get());
        let first = |(_, name): &(u64, String)| first_batch(storage, (shard, self.origin), name);
        let firsts = files.iter().map(first).collect::<Result<Vec<_>>>()?;
        if firsts.iter().flatten().filter_map(BatchHeader::cuts).any(|cuts| self.is_newer(cuts)) {
            // `state` is from before a cut that the segments know of.
            self.cuts = CutHistory::default();
        }
        let noted = self.state.as_ref().map_or(0, |state| state.first_seq);
        let (storage, origin, cuts) = (&*self.storage, self.origin, &self.cuts);
        let survey = Survey { storage, shard, origin, cuts, first_seq: noted, files: &files };
        let mut runs = survey.runs(&firsts)?;
        let first_seq = match self.state {
            Some(_) => noted,
            None => {
                let found = runs.iter().map(|run| run.first_seq).min();
                found.or(files.first().map(|(first, _)| *first)).unwrap_or(1)
            }
        };
        let proven_seq = self.proven_seq(damage, &files, &runs);
        let mut bounds = Bounds { first_seq, cuts, proven_seq };
        let damaged = survey.damaged_batches(&Plan::of(runs.clone(), &bounds))?;
        for batch in &damaged {
            runs.extend(batch.runs());
            // A batch becomes durable as a whole.
            let last_seq =
                batch.header.last_seq().min(cuts.end_of(batch.segment).unwrap_or(u64::MAX));
            bounds.proven_seq = bounds.proven_seq.max(last_seq);
        }
        let plan = Plan::of(runs, &bounds);
        self.damaged = damaged;
        Ok(plan)
    }

    /// Whether a segment began after more cuts than `state` knows. The count wraps around.
    fn is_newer(&self, cuts: u16) -> bool {
        let more = cuts.wrapping_sub(self.cuts.count() as u16);
        self.state.is_some() && more != 0 && more < 1 << 15
    }

    /// The last record that a name or `state` proves to have been durable.
    fn proven_seq(&self, damage: &Corruption, files: &[(u64, String)], runs: &[Run]) -> u64 {
        // The name of a file with batches of other segments alone is wrong, and proves nothing.
        let found: BTreeSet<(&str, u64)> =
            runs.iter().map(|run| (run.name.as_str(), run.segment)).collect();
        let is_own = |(first, name): &&(u64, String)| {
            let mut of_file = found.range((name.as_str(), 0)..=(name.as_str(), u64::MAX));
            found.contains(&(name.as_str(), *first)) || of_file.next().is_none()
        };
        let names = files.iter().filter(is_own);
        let named = names.map(|(first, _)| first - 1).max().unwrap_or(0);
        let noted = self.state.as_ref().map_or(0, |state| {
            state.last_seq.max(state.checkpoint.as_ref().map_or(0, |last| last.seq))
        });
        // An empty segment, or one of another log, is a witness itself: something was there.
        let is_seen = damage.witness == Witness::Itself
            && damage.kind != CorruptionKind::StateUnreadable
            && self.state.is_some();
        let seen = if is_seen { damage.first_seq.get() } else { 0 };
        named.max(noted).max(seen)
    }

    /// The tag that most files state in their first header, if none states that of this log.
    fn other_tag(&self) -> Result<Option<u64>> {
        let mut tags = Vec::new();
        for (_, name) in segments_among(self.options.shard, self.storage.list()?) {
            let header = first_header(&*self.storage, &name)?;
            tags.extend(header.filter(|(header, _)| header.salt != 0).map(|(_, tag)| tag));
        }
        if self.origin.tag.is_some_and(|own| tags.contains(&own)) {
            return Ok(None);
        }
        let count = |tag: &u64| tags.iter().filter(|other| *other == tag).count();
        Ok(tags.iter().copied().max_by_key(count))
    }
}

/// Adds a batch that recovery counts.
fn add(runs: &mut Vec<Run>, options: &LogOptions, found: &RecoveredBatch<'_>) {
    let RecoveredBatch { segment, batch, counts, .. } = found;
    let (segment, offset, header) = (segment.get(), batch.offset(), batch.header());
    match runs.last_mut().filter(|run| run.segment == segment && run.goes_on(offset, header)) {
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

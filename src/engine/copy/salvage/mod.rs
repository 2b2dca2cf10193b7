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
mod report;
mod survey;
mod write;

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::engine::copy::salvage::bad_sectors::FailingDisk;
use crate::engine::copy::salvage::plan::{Bounds, Plan, Run};
use crate::engine::copy::salvage::survey::{Survey, first_batch, first_header};
use crate::engine::manifest::identity::{Identity, Mode};
use crate::engine::manifest::state_file::StateFile;
use crate::engine::options::{Builder, LogOptions};
use crate::engine::recovery::snapshot::{DirSnapshot, look_again};
use crate::engine::recovery::{self, Recovered, RecoveredBatch, Recovery, known};
use crate::error::{Corruption, CorruptionKind, Result, Witness};
use crate::format::{BatchHeader, CutHistory, State};
use crate::io::{StdStorage, Storage};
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
    /// The records that are known to be lost, ascending.
    pub lost: Vec<LostRecords>,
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
        let given = given.max(found.lost.last().map(|lost| lost.last_seq));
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

    /// Leaves out everything behind the first lost record. What remains is the log as it was at one
    /// moment, like an old backup: the records keep their numbers, so that they still match the
    /// snapshots of their service, and the numbers behind them are given again. For programs that
    /// must not miss a change in between, such as a state machine that replays its log. Not for
    /// key-value logs and streams: compaction has put copies of old records behind newer ones.
    pub fn up_to_first_loss(mut self) -> Salvage {
        if let Some(first) = self.lost.first().copied() {
            let last = self.runs.last().map_or(Seq::NONE, |run| Seq::new(run.last_seq));
            let last_seq = self.lost.iter().map(|lost| lost.last_seq).max().max(Some(last));
            let last_seq = last_seq.unwrap_or(first.last_seq);
            self.runs.retain(|run| run.first_seq < first.first_seq.get());
            self.lost = vec![LostRecords { last_seq, before_nanos: None, ..first }];
            self.next_seq = match self.runs.is_empty() {
                true => last_seq.next(),
                false => first.first_seq,
            };
            self.islands = islands(self.storage.dir(), &self.runs, self.next_seq);
        }
        self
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
            let known = (self.state.take(), cuts, std::mem::replace(&mut self.origin, other));
            let of_other = self.plan(damage)?;
            match of_other.runs.is_empty() {
                // It is a header that was damaged itself.
                true => (self.state, self.cuts, self.origin) = known,
                false => plan = of_other,
            }
        }
        self.is_state_lost = self.state.is_none();
        self.runs = plan.runs;
        self.lost = plan.lost.iter().map(|it| LostRecords::of(it, &self.runs)).collect();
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
        let runs = survey.runs(&firsts)?;
        let first_seq = match self.state {
            Some(_) => noted,
            None => {
                let found = runs.iter().map(|run| run.first_seq).min();
                found.or(files.first().map(|(first, _)| *first)).unwrap_or(1)
            }
        };
        let proven_seq = self.proven_seq(damage, &files, &runs);
        Ok(Plan::of(runs, &Bounds { first_seq, cuts, proven_seq }))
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

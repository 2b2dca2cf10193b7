//! Repair: refills a damaged log from a copy, in place.
//!
//! | file | job |
//! |---|---|
//! | `files` | reads the intact batches of the log and of the copy |
//! | `holes` | finds the lost records, and where they were |
//! | `taken` | collects the copy's batches, and proves that they are the lost ones |
//! | `temp` | holds them until then |
//! | `place`, `gaps` | give each batch its segment and its offset |
//! | `finish` | decides what to write, and reports what remains |
//! | `locks` | keeps writers out |
//! | `write` | replaces a segment, in an order that survives a crash |
//!
//! 1. Only segments change. `state`, the history and the cursors stay as they are, so the log's
//!    copies and consumers cannot tell that it was ever damaged. The exception is a slot of `state`
//!    that cannot be read, which is cleared.
//! 2. A refusal comes before the first change of a segment.
//! 3. Each segment is replaced atomically, so a repair can be interrupted and repeated.
//!
//! Threading: one thread, which holds the writer's locks unless it only plans.

mod files;
mod finish;
mod gaps;
mod holes;
mod locks;
mod place;
mod report;
mod taken;
mod temp;
mod write;

use std::path::Path;
use std::sync::Arc;

use crate::engine::consumer::registry::Consumers;
use crate::engine::copy::salvage::bad_sectors::FailingDisk;
use crate::engine::copy::salvage::repair::files::LogFiles;
use crate::engine::copy::salvage::repair::holes::{Damage, OnSearch};
use crate::engine::copy::salvage::repair::locks::Locks;
use crate::engine::copy::salvage::repair::taken::{Source, Stored, Taken};
use crate::engine::copy::salvage::repair::temp::Payloads;
use crate::engine::dir::log_dir::log_dir;
use crate::engine::manifest::history_file;
use crate::engine::manifest::identity::{Identity, Mode};
use crate::engine::manifest::state_file::{StateFile, StateOnDisk};
use crate::engine::options::{Builder, LogOptions};
use crate::engine::recovery::live::{
    changes_all_the_time, current_state, read_state, retry_until_stable,
};
use crate::engine::recovery::snapshot::DirSnapshot;
use crate::engine::recovery::{self, RecoveryOptions, RecoveryPolicy, Skip, list, older_state};
use crate::error::{Corruption, CorruptionKind, Error, Result};
use crate::filesystem::encryption::no_log_in;
use crate::format::{History, Lineage, State};
use crate::io::{Disk, StdStorage, Storage, UNSHARE_SUFFIX, UncachedStorage};
use crate::segment::name::{has_log, incomplete_name, parse_segment, replica_name};
use crate::seq::Seq;
use crate::shard::ShardId;

pub use report::Repair;
pub use taken::CopiedRecord;

/// How often a copy is read whose writer keeps cutting or reopening it.
const TRIES_MAX: u32 = 10;

const BEYOND_REPAIR: &str = "no copy repairs this: salvage the log, or restore a backup";

impl Builder {
    /// Refills the damaged or unreadable batches and the missing or shortened segments from `copy`:
    /// the directory of a backup, a replica, a restore from the archive or an import. The copy may
    /// be in use, and damaged elsewhere. Only the part that the log lacks is read from it.
    ///
    /// This works for every kind of log, and for a replica. The log keeps its id, its numbers, its
    /// history and its consumers, and a sound log is left alone. Whatever the copy lacks
    /// [remains](Repair::remaining) lost, for another copy or a [salvage](Self::salvage). See the
    /// [manual](crate::manual::recovery#repairing-from-a-copy).
    ///
    /// An equal id does not prove that a copy has the lost records, because a backup keeps the
    /// log's id when you append to it. So the two histories must agree up to the last record that
    /// the copy supplies.
    ///
    /// Each damaged segment is copied, patched, verified and then renamed. Its old file stays as
    /// `damaged-SEGMENT-COUNT.bin`. Intact records keep their `RecordRef`, and
    /// so do repaired ones unless the report lists them as `moved`.
    ///
    /// A block counts as unreadable if its read fails with `EIO`, `ENODATA`, `EILSEQ`, `EREMOTEIO`,
    /// `EBADMSG` or `EUCLEAN`. A timeout or a transport error stops the repair. It replaces each
    /// segment that has such a block, and clears an unreadable slot of `state`. A block that is
    /// known to hold nothing is no obstacle.
    ///
    /// ```
    /// use ringwal::Log;
    ///
    /// let dir = tempfile::tempdir()?;
    /// let (path, backup) = (dir.path().join("log"), dir.path().join("monday"));
    /// let log = Log::open(&path)?;
    /// log.append("one")?;
    /// log.backup_to(&backup)?;
    /// log.close()?;
    /// Log::open(&path)?.append("two")?;
    /// std::fs::remove_file(path.join("wal-00000000000000000001.seg"))?;
    ///
    /// assert!(Log::builder(&path).repair_from(&backup)?.is_sound());
    /// assert_eq!(Log::open(&path)?.reader()?.count(), 2);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// - [`Error::WrongCopy`] unless the copy's records are provably the lost ones.
    /// - [`Error::Corrupt`] for damage that no copy mends, such as a lost `state` file.
    /// - [`Error::Locked`] while a writer or a follower runs; [`Error::NotALog`],
    ///   [`Error::UnsupportedVersion`].
    ///
    /// These change no segment. After [`Error::NoSpace`] or [`Error::Io`], some segments may be
    /// repaired; call it again.
    pub fn repair_from(self, copy: impl AsRef<Path>) -> Result<Repair> {
        self.options.require_real("repair")?;
        self.begin_repair(false, &|_, _| ())?.finish_from_dir(copy.as_ref())
    }

    /// What [`repair_from`](Self::repair_from) would do. Changes nothing and takes no lock. It
    /// evicts nothing either, so [on some file systems](crate::manual::file_systems#caches) it
    /// misses damage that the page cache hides.
    ///
    /// # Errors
    ///
    /// As [`repair_from`](Self::repair_from).
    pub fn plan_repair_from(self, copy: impl AsRef<Path>) -> Result<Repair> {
        self.options.require_real("repair")?;
        self.begin_repair(true, &|_, _| ())?.finish_from_dir(copy.as_ref())
    }

    /// Finds the damage, for a repair whose records come from elsewhere than a directory. Only for
    /// the commands.
    #[doc(hidden)]
    pub fn begin_repair(self, is_dry_run: bool, on_search: OnSearch<'_>) -> Result<Repairing> {
        let disk = self.options.disk_or(|dir| Disk::for_run(&log_dir(dir), is_dry_run));
        self.begin_repair_on(&disk, is_dry_run, on_search)
    }

    /// [`begin_repair`](Self::begin_repair) through this reader. Only for the commands.
    #[doc(hidden)]
    pub fn begin_repair_on(
        self,
        disk: &Disk,
        is_dry_run: bool,
        on_search: OnSearch<'_>,
    ) -> Result<Repairing> {
        Repairing::begin(disk.storage(), self.options, is_dry_run, on_search)
    }
}

/// A repair that has found the damage, and waits for a copy. Only for the commands.
#[doc(hidden)]
#[derive(Debug)]
pub struct Repairing {
    /// Before the locks, because its temporary file must be removed while they are held.
    taken: Option<Taken>,
    storage: Arc<dyn Storage>,
    options: LogOptions,
    /// `None` if no record is lost, and every segment can be read.
    log: Option<DamagedLog>,
    /// The offset of a slot of `state` that cannot be read.
    bad_slot: Option<u64>,
    /// `None` in a dry run.
    locks: Option<Locks>,
}

#[derive(Debug)]
struct DamagedLog {
    files: LogFiles,
    damage: Damage,
    history: History,
    is_replica: bool,
}

impl Repairing {
    fn begin(
        storage: Arc<dyn Storage>,
        options: LogOptions,
        is_dry_run: bool,
        on_search: OnSearch<'_>,
    ) -> Result<Self> {
        let shard = options.shard;
        require_log(&*storage, shard)?;
        let disk = disk_of(&storage, shard);
        let mut repair =
            Repairing { taken: None, storage, options, log: None, bad_slot: None, locks: None };
        let mut view: Arc<dyn Storage> = Arc::new(disk.clone());
        let mut committed_max = u64::MAX;
        if is_dry_run {
            // A commit after the listing may be of records in a segment that is not listed.
            let consumers = Consumers::of_files(Arc::clone(&repair.storage), shard);
            committed_max =
                current_state(&*view, shard).map_or(Ok(0), |it| consumers.proven_seq(&it))?;
            view = Arc::new(DirSnapshot::of(view, shard)?);
        } else {
            repair.locks = Some(Locks::take(&*repair.storage, shard)?);
        }
        let names = list(&*view)?;
        let state = valid(&StateFile::open(&*view, shard, &names, false)?);
        repair.bad_slot = disk.bad_slot(shard)?;
        if let Some(locks) = &repair.locks {
            locks.sign()?;
        }
        if let Some(state) = state {
            repair.options.identity.check(view.dir(), &state, Mode::ReadOnly)?;
            let files = LogFiles::new(view, disk, &state)?;
            let found =
                DamagedLog::find(&repair.storage, files, &state, &names, committed_max, on_search);
            repair.log = match found {
                // A writer can free more segments than a snapshot holds open. Recovery keeps up.
                Err(error) if is_dry_run && error.is_missing() => {
                    return repair.verdict(Skip::Nothing)?.map_or(Ok(repair), |_| Err(error));
                }
                found => found?,
            };
        }
        if repair.lost().is_none() {
            if let Some(damage) = repair.verdict(Skip::Nothing)? {
                return Err(Error::Corrupt(damage));
            }
        } else if let Some(skip) = repair.second_look()?
            && repair.verdict(skip)?.is_none()
        {
            repair.log = None;
        }
        Ok(repair)
    }

    /// What recovery must read to confirm the holes, if anything. Only it tells damage at the end
    /// of the log from a torn tail. And in a dry run, a writer's cut can look like damage anywhere.
    fn second_look(&self) -> Result<Option<Skip>> {
        let Some(DamagedLog { files, damage, .. }) = &self.log else { return Ok(None) };
        if damage.hiding_end.is_some() {
            // Recovery would take the zeros that stand for the block for a torn tail.
            return Ok(None);
        }
        let now = valid(&read_state(&files.disk, files.shard(), &list(&files.disk)?)?);
        if now.is_none_or(|now| now.generation != files.state.generation) {
            return Ok(Some(Skip::Nothing));
        }
        let is_at_end = files.segments.last().is_none_or(|it| it.0 <= damage.holes[0].segment);
        Ok((is_at_end && !damage.is_end_committed).then_some(Skip::Everything))
    }

    /// The first damage that an open would find if unreadable blocks had zeros, with the advice for
    /// what no copy mends.
    fn verdict(&self, skip: Skip) -> Result<Option<Corruption>> {
        let shard = self.options.shard;
        let disk = disk_of(&self.storage, shard);
        let identity = &Identity { is_replica: true, ..Identity::default() };
        let found = retry_until_stable(&disk, shard, || {
            let policy = RecoveryPolicy::Strict;
            let how = RecoveryOptions { shard, policy, identity, mode: Mode::ReadOnly, skip };
            let found = recovery::recover_showing(&disk, how, &mut |_| Ok(()), &mut |_| Ok(()))?;
            Ok((found.report.corruption.clone(), found.report.corruption))
        })?;
        Ok(found.map(|mut damage| {
            if damage.kind != CorruptionKind::StateUnreadable {
                damage.remedy.get_or_insert_with(|| Arc::new(BEYOND_REPAIR.to_owned()));
            }
            damage
        }))
    }

    /// The first and the last lost record, if any is lost. The last one is not known if the end of
    /// the log is lost.
    pub fn lost(&self) -> Option<(Seq, Option<Seq>)> {
        let damage = &self.log.as_ref()?.damage;
        let first = Seq::new(*damage.holes.first()?.seqs.start());
        let last = Seq::new(*damage.holes.last()?.seqs.end());
        Some((first, (!damage.is_end_lost).then_some(last)))
    }

    /// Begins to take the records of the copy at `path`, which has this id and this history.
    pub fn use_copy(&mut self, path: &Path, log_id: [u8; 16], history: History) -> Result<()> {
        self.taken = None;
        let Some(log) = &self.log else { return Ok(()) };
        let path = path.to_path_buf();
        let own_id = log.files.state.log_id;
        let lineage = Lineage::new(own_id, log.history.origin());
        if lineage.excludes(Lineage::new(log_id, history.origin())) {
            let reason = "a salvage or an edited import lies between the two, or one is an excerpt \
                          from an archive, so the same numbers may belong to other records";
            return Err(Error::WrongCopy { path, reason: reason.to_owned() });
        }
        let copy = Source { path, history, has_same_id: log_id == own_id };
        let storage = self.locks.as_ref().map(|_| Arc::clone(&self.storage));
        let payloads = Payloads::new(storage, self.options.shard);
        let mut taken = Taken::new(copy, &log.damage, log.damage.witnesses(&log.files)?, payloads);
        if log.damage.is_end_lost {
            taken.reach_past_end(&log.history, log.is_replica);
        }
        self.taken = Some(taken);
        Ok(())
    }

    /// Offers the next record of the copy.
    pub fn push(&mut self, record: CopiedRecord<'_>) -> Result<()> {
        match &mut self.taken {
            Some(taken) => taken.push(record, None),
            None => Ok(()),
        }
    }

    /// Repairs the log from the directory `copy`.
    pub fn finish_from_dir(self, copy: &Path) -> Result<Repair> {
        self.finish_from(Arc::new(StdStorage::new(log_dir(copy))))
    }

    pub(crate) fn finish_from(mut self, copy: Arc<dyn Storage>) -> Result<Repair> {
        require_log(&*copy, self.options.shard)?;
        for _ in 0..TRIES_MAX {
            if self.lost().is_none() || self.read_copy(&copy)? {
                return self.finish();
            }
        }
        Err(changes_all_the_time(copy.dir()))
    }

    /// Takes the records of a copy that may be in use. Returns false if its writer has begun an
    /// epoch meanwhile, because the history that was read may then not be that of the records.
    fn read_copy(&mut self, copy: &Arc<dyn Storage>) -> Result<bool> {
        let shard = self.options.shard;
        let refusal = |reason: &str| Error::WrongCopy {
            path: copy.dir().to_path_buf(),
            reason: format!("its `state` file is {reason}, so nothing shows whose records it has"),
        };
        let state_of = |storage: &dyn Storage| {
            let state = valid(&read_state(storage, shard, &list(storage)?)?);
            state.ok_or_else(|| refusal("missing or damaged"))
        };
        let disk = FailingDisk::new(Arc::clone(copy), shard);
        let snapshot: Arc<dyn Storage> = Arc::new(DirSnapshot::of(Arc::new(disk.clone()), shard)?);
        let state = state_of(&*snapshot)?;
        let files = LogFiles::new(snapshot, disk, &state)?;
        let is_older = older_state(&*files.storage, &state, &files.segments)?.is_some();
        self.use_copy(copy.dir(), state.log_id, history_file::load_or_lose(&**copy, &state)?)?;
        let taken = self.taken.as_mut().expect("the log is damaged");
        let read = files.read(&taken.ranges(), &mut |batch, segment, live| {
            let header = batch.header();
            let stored = Stored {
                segment,
                offset: batch.offset(),
                salt: header.salt,
                durable_seq: header.durable_seq,
                unit_log2: header.unit_log2,
            };
            for record in batch.records().filter(|record| live.contains(&record.seq)) {
                let record = CopiedRecord {
                    seq: record.seq,
                    time_nanos: header.time_nanos,
                    data: record.bytes,
                    starts_batch: record.seq == header.first_seq,
                    ends_batch: record.seq == *live.end(),
                };
                taken.push(record, Some(stored))?;
            }
            Ok(())
        });
        let mark = |state: &State| (state.log_id, state.epoch(), state.cuts.count());
        match read {
            // The writer has freed a segment that the snapshot could not hold open.
            Err(error) if error.is_missing() => Ok(false),
            Err(error) => Err(error),
            Ok(()) if mark(&state_of(&files.disk)?) != mark(&state) => Ok(false),
            Ok(()) if is_older => Err(refusal("older than its segments")),
            Ok(()) => Ok(true),
        }
    }
}

impl DamagedLog {
    /// Returns `None` if the log is sound, or has damage that no copy mends. A commit proves
    /// no record after `committed_max`.
    fn find(
        storage: &Arc<dyn Storage>,
        files: LogFiles,
        state: &State,
        names: &[String],
        committed_max: u64,
        on_search: OnSearch<'_>,
    ) -> Result<Option<Self>> {
        let shard = ShardId(state.shard);
        if older_state(&*files.storage, state, &files.segments)?.is_some() {
            return Ok(None);
        }
        // After a crash, the stored watermark lags. Without the cursors, an old backup would seem
        // to repair a lost end in full, and the log would then take nothing from a newer copy.
        let committed_seq = Consumers::of_files(Arc::clone(storage), shard).proven_seq(state)?;
        let committed_seq = committed_seq.min(committed_max);
        let damage = Damage::of(&files, committed_seq, on_search)?;
        // The next open would remove an orphaned copy of a segment, which may have more records.
        let originals = names.iter().filter_map(|name| name.strip_suffix(UNSHARE_SUFFIX));
        let has_orphan = originals.filter_map(|name| parse_segment(shard, name)).any(|segment| {
            !files.has_segment(segment) && damage.holes.iter().any(|it| it.seqs.contains(&segment))
        });
        let is_sound = damage.holes.is_empty() && files.with_bad_blocks().next().is_none();
        if is_sound || damage.is_confused || has_orphan {
            return Ok(None);
        }
        let history = history_file::load_or_lose(&**storage, state)?;
        let is_replica =
            [replica_name, incomplete_name].iter().any(|it| names.contains(&it(shard)));
        Ok(Some(DamagedLog { files, damage, history, is_replica }))
    }
}

/// The log as `verify` reads it. The page cache may hide the damage that was reported.
fn disk_of(storage: &Arc<dyn Storage>, shard: ShardId) -> FailingDisk {
    FailingDisk::new(Arc::new(UncachedStorage(Arc::clone(storage))), shard)
}

fn require_log(storage: &dyn Storage, shard: ShardId) -> Result<()> {
    if has_log(shard, &list(storage)?) {
        return Ok(());
    }
    let reason = format!("it has neither a `state` file nor a segment of shard {shard}");
    Err(no_log_in(storage.dir(), &reason))
}

fn valid(state: &StateOnDisk) -> Option<State> {
    match state {
        StateOnDisk::Valid(file) => Some(file.current().clone()),
        StateOnDisk::Missing | StateOnDisk::Unreadable => None,
    }
}

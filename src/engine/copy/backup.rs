//! Backups: copies a log, which may be in use, as it was at one point in time.
//!
//! 1. A snapshot of the directory ([`DirSnapshot`]) needs no lock. Recovery verifies the snapshot
//!    and finds the end of each segment. Damage is an error, so a copy never has a gap.
//! 2. Each segment is copied up to the end of its last batch. Then it is reopened by name and its
//!    first header, whose salt is unique, is compared. A changed header means that the segment was
//!    truncated. Its copy is then valid only if the snapshot held the file open and all copied
//!    batches verify. If all segments pass and `state` has no new epoch, the copy is consistent.
//!    Otherwise the backup retries, and keeps the segments that it has copied.
//! 3. The copy's `state` has the log's id, which keeps its batches valid, and the same first live
//!    record, cuts and checkpoint. It also names the last record, so that damage to the end of the
//!    copy is detected. The consumers are read after the snapshot, so that none that is sound is
//!    before the first record.
//! 4. The copy is written under a temporary name, synced, verified, and then renamed. The log is
//!    not changed.
//!
//! Threading: any thread. Appends continue. If the log is open in this process and truncations keep
//! interrupting the backup, it blocks them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::engine::Log;
use crate::engine::consumer::registry::Consumers;
use crate::engine::copy::new_log::{NewDir, complete, store_history, verify};
use crate::engine::for_readers::truncations::CutMark;
use crate::engine::manifest::history_file::{self, new_epoch};
use crate::engine::manifest::state_file::{StateFile, StateOnDisk};
use crate::engine::options::Builder;
use crate::engine::read::paced::paced;
use crate::engine::read::position::Position;
use crate::engine::recovery::live::{Suspect, Suspicion};
use crate::engine::recovery::snapshot::{DirSnapshot, changes_all_the_time};
use crate::engine::recovery::{self, Loss, Recovered, SegmentInfo, known};
use crate::error::{Corruption, CorruptionKind, Error, Result, Witness};
use crate::filesystem::encryption::no_log_in;
use crate::format::consumer_table::ConsumerTable;
use crate::format::{EpochReason, HEADER_SIZE, History, State};
use crate::io::bad_blocks::read_range;
use crate::io::{Access, Storage};
use crate::segment::name::{LostName, parse_segment, state_name};
use crate::segment::reader::{Origin, Scan, SegmentScanner};
use crate::seq::Seq;
use crate::shard::ShardId;
use crate::wakers::may_block;

/// The size of one read or write.
const CHUNK_BYTES: usize = 1 << 20;
/// The most attempts while a writer keeps truncating.
const TRIES_MAX: u32 = 100;
/// The number of attempts before truncations are blocked, if the log is open in this process.
const TRIES_UNLOCKED: u32 = 3;
/// The generation of a backup's `state`. A backup of generation 1 has no consumers, even if its log
/// had some.
pub(crate) const GENERATION: u64 = 2;

/// What a backup, a salvage or a rebuild wrote; see [`Log::backup_to`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupReport {
    /// The first live record.
    pub first_seq: Seq,
    /// The last record; the one before `first_seq` if there are none.
    pub last_seq: Seq,
    /// The number of records.
    pub records: u64,
    /// The number of segments.
    pub segments: u64,
    /// The total size of the segments, in bytes.
    pub bytes: u64,
    /// Unacknowledged losses from earlier opens. Opening the copy reports them too.
    pub losses: Vec<Loss>,
    /// The duration of the call.
    pub elapsed: Duration,
}

impl fmt::Display for BackupReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let BackupReport { first_seq, last_seq, records, segments, bytes, losses, elapsed } = self;
        if *records == 0 {
            writeln!(f, "records:  none, the next one is {}", last_seq.next())?;
        } else {
            writeln!(f, "records:  {records} ({first_seq} to {last_seq})")?;
        }
        writeln!(f, "segments: {segments}, bytes: {bytes}")?;
        for loss in losses {
            writeln!(f, "lost:     loss not acknowledged: {loss}")?;
        }
        write!(f, "took:     {:.3} s", elapsed.as_secs_f64())
    }
}

impl Builder {
    /// Like [`Log::backup_to`], but takes no lock, so another process may be appending to the log.
    /// The copy has every record that was acknowledged when the call began.
    ///
    /// ```
    /// use ringwal::Log;
    ///
    /// let dir = tempfile::tempdir()?;
    /// let (path, copy) = (dir.path().join("log"), dir.path().join("monday"));
    /// let log = Log::open(&path)?; // in another process, perhaps
    /// log.append("one")?;
    /// Log::builder(&path).backup_to(&copy)?;
    /// let copied = Log::open(&copy)?.reader()?.collect::<Result<Vec<_>, _>>()?;
    /// assert_eq!(copied[0].data(), b"one");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// - [`Error::NotEmpty`] if `target` exists and is not an empty directory, [`Error::NotALog`],
    ///   [`Error::UnsupportedVersion`].
    /// - [`Error::Corrupt`] if the log is damaged; [`read_only`](Self::read_only) shows the records
    ///   before the damage.
    /// - [`Error::NoSpace`]; [`Error::Io`], including when truncations interrupt 100 attempts.
    ///
    /// After an error, the unfinished copy is removed.
    ///
    /// # Private copies
    ///
    /// These sections add rare cases to the [rules](crate::manual::backup#permissions) for every
    /// kind of copy. If the directory of a private copy exists, the result depends on its mode:
    ///
    /// | its mode | the command |
    /// |---|---|
    /// | gives other users no access, as 0750 does | keeps it: you have chosen its readers |
    /// | lets everybody write | keeps it for other programs, and makes each file private |
    /// | lets the group write, as 0775 does | removes the access of other users |
    /// | is any other, such as 0755 | removes the access of the group and of other users |
    ///
    /// The command also makes each file private instead if the directory is another user's, or
    /// would lose its setgid bit.
    ///
    /// # Files of other users
    ///
    /// If the creator of a log's file cannot give it the owner or the group of `state`, its access
    /// control list names them instead.
    ///
    /// A consumer or an archiver that can only read the log replaces its own files if another user
    /// has made them. It cannot on NFS or SMB, or in a sticky directory, so there give it
    /// `consumer-NAME.*` with `chown`.
    ///
    /// # Where an access control list cannot be set
    ///
    /// A file that cannot get its list gets narrower rights, with a warning. If that could lock the
    /// service out, `repair` and the commands that replace a log refuse, and you must run them as
    /// root or as the owner of `state`. On FUSE, which may ignore a list, these commands always
    /// need one of those two users. A writer or a consumer does not refuse. So if a consumer runs
    /// as `billing` on a file system without lists, add the user `orders` to the group of that
    /// consumer, or the service cannot read its cursor.
    ///
    /// In a user namespace, as in a rootless container, a process can neither give a file to an
    /// unmapped user nor name that user in a list. Unmapped users appear there as 65534, so a new
    /// file gets that id only if it is provably real: the process or the real owner of `state` has
    /// it. Root can also prove it of the group, if another user owns `state` and only that user may
    /// write to it.
    ///
    /// To admit unmapped users, give the log's directory a default list with the entries of
    /// `state`, which new files inherit. **The directory's list then decides which unmapped users
    /// have access**: if it names `alice` and `state` names `bob`, a new segment admits `alice`. A
    /// copy that is made in the namespace inherits no list, and is private.
    ///
    /// Other kinds of list, as on macOS and NFSv4, are not read, so the mode alone decides, and **a
    /// copy can be more open than its source**. If a POSIX list cannot be read, only the owner has
    /// access.
    ///
    /// Under Landlock, a copy needs the right `REFER`, because it is moved out of a temporary
    /// directory.
    pub fn backup_to(self, target: impl AsRef<Path>) -> Result<BackupReport> {
        self.backup_below(target.as_ref(), None)
    }

    /// Like [`backup_to`](Self::backup_to), but with `inner` the log goes into that subdirectory.
    pub(crate) fn backup_below(self, target: &Path, inner: Option<&str>) -> Result<BackupReport> {
        self.options.require_real("back up")?;
        let storage = self.options.storage();
        back_up(&BackupSource { storage, shard: self.options.shard, log: None }, target, inner)
    }
}

impl Log {
    /// Copies the log into the new directory `target`, which opens as a log. The copy has the last
    /// checkpoint and every record up to [`written_seq`](Self::written_seq) at the time of the
    /// call, with the same sequence numbers. That includes all durable records. It may also have
    /// records that are written during the call.
    ///
    /// The copy [keeps the log's consumers](crate::manual::backup#consumers-in-a-copy), but a
    /// follower only if its replica has consumers.
    ///
    /// Appends continue. The backup keeps the oldest segments open, with up to a quarter of the
    /// process's file descriptors, and starts again if the writer frees one that it still needs.
    /// After three attempts, it blocks truncations, checkpoints and `close` until it is done.
    ///
    /// The copy is synced and verified before it gets its name. It needs as much disk space as the
    /// log's batches, and the log is read twice. A crash leaves a directory
    /// `target.PROCESS-NUMBER.partial`, which the next copy to `target` removes.
    ///
    /// On Unix, the copy is no more accessible than the log, or than `target` if that exists. A
    /// copy that root makes belongs to the owner of `target`, or to the log's owner if `target` is
    /// missing or root's. Other shards and other files in the log's directory are not copied.
    /// On Linux, the copy keeps the [encryption](crate::manual::backup#encryption) of `target`.
    ///
    /// The copy has the same identity as the log, so append to only one of them.
    /// [`manual::backup`](crate::manual::backup) describes other backup methods.
    ///
    /// ```
    /// use ringwal::Log;
    ///
    /// let dir = tempfile::tempdir()?;
    /// let log = Log::open(dir.path().join("log"))?;
    /// log.append("one")?;
    /// log.backup_to(dir.path().join("monday"))?;
    /// log.append("two")?;
    ///
    /// let monday = Log::open(dir.path().join("monday"))?;
    /// assert_eq!(monday.durable_seq().get(), 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// As [`Builder::backup_to`]; [`Error::Closed`], [`Error::Poisoned`], [`Error::InWaker`].
    pub fn backup_to(&self, target: impl AsRef<Path>) -> Result<BackupReport> {
        self.backup_below(target.as_ref(), None)
    }

    /// Like [`backup_to`](Self::backup_to), but with `inner` the log goes into that subdirectory.
    pub(crate) fn backup_below(&self, target: &Path, inner: Option<&str>) -> Result<BackupReport> {
        may_block()?;
        self.check()?;
        let mark = self.shared().truncations.mark();
        let written_seq = self.written_seq();
        let storage = Arc::clone(&self.inner.storage);
        let log = Some(OpenSource { log: self, mark, written_seq });
        self.options().require_real("back up")?;
        back_up(&BackupSource { storage, shard: self.options().shard, log }, target, inner)
    }
}

/// The log to copy.
struct BackupSource<'a> {
    storage: Arc<dyn Storage>,
    shard: ShardId,
    log: Option<OpenSource<'a>>,
}

/// A log that is open in this process, with its cuts and its written watermark at the start of the
/// backup.
#[derive(Clone, Copy)]
struct OpenSource<'a> {
    log: &'a Log,
    mark: CutMark,
    written_seq: Seq,
}

impl BackupSource<'_> {
    /// The last record that the copy must have.
    fn needed_seq(&self) -> Seq {
        let Some(OpenSource { log, mark, written_seq }) = self.log else { return Seq::NONE };
        if log.inner.files.require_unchanged().is_err() {
            // The log was closed during the backup, and its next writer may have cut it.
            return Seq::NONE;
        }
        let left = log.shared().truncations.left_since(mark).map_or(written_seq, Seq::new);
        left.min(written_seq)
    }

    /// The records that were written before the call but that recovery did not find. On disk they
    /// look like a torn tail, but the open log knows that they were written.
    fn lacks(&self, recovered: &Recovered) -> Option<Corruption> {
        let last = recovered.report.last_seq;
        let needed = self.needed_seq();
        if last >= needed {
            return None;
        }
        let (path, offset) = match recovered.segments.last() {
            Some(segment) => (self.storage.dir().join(&segment.name), segment.bytes),
            None => (self.storage.dir().to_path_buf(), 0),
        };
        let range = (last.next(), needed);
        let kind = CorruptionKind::Damaged;
        Some(Corruption::new(path, offset, range, kind, Witness::Itself))
    }
}

/// Creates the copy under another name, and renames it to `target`.
fn back_up(source: &BackupSource<'_>, target: &Path, inner: Option<&str>) -> Result<BackupReport> {
    let start = Instant::now();
    require_log(&*source.storage, source.shard)?;
    let like = source.storage.real_path(".");
    let new = NewDir::begin(target, Some(&like))?;
    let report = copy_log(source, &new.paced(new.storage(inner)?, source.shard))?;
    new.finish()?;
    Ok(BackupReport { elapsed: start.elapsed(), ..report })
}

/// Copies a log into a directory that exists: on a simulated disk, or one with other shards.
pub(crate) fn copy_on(
    storage: Arc<dyn Storage>,
    shard: ShardId,
    copy: &dyn Storage,
) -> Result<BackupReport> {
    copy_log(&BackupSource { storage, shard, log: None }, copy)
}

/// Copies a log into a directory that has no files of its shard, and reads it back.
fn copy_log(source: &BackupSource<'_>, copy: &dyn Storage) -> Result<BackupReport> {
    let mut writer = BackupWriter {
        source,
        copy,
        created: BTreeSet::new(),
        copied: BTreeMap::new(),
        suspicion: Suspicion::default(),
        history: History::default(),
        consumers: ConsumerTable::default(),
    };
    for tries in 0..TRIES_MAX {
        let held = source.log.filter(|_| tries >= TRIES_UNLOCKED);
        let _no_truncation = held.map(|it| it.log.inner.state());
        if let Some(recovered) = writer.attempt()? {
            return writer.finish(&recovered);
        }
    }
    Err(changes_all_the_time(source.storage.dir()))
}

struct BackupWriter<'a> {
    source: &'a BackupSource<'a>,
    copy: &'a dyn Storage,
    /// The files in the copy, complete or not. A listing would also read those of other shards.
    created: BTreeSet<String>,
    /// The segments that are already copied.
    copied: BTreeMap<String, SegmentInfo>,
    /// The damage or the missing file that the previous snapshot had.
    suspicion: Suspicion,
    /// The history at the time of the last snapshot.
    history: History,
    consumers: ConsumerTable,
}

impl BackupWriter<'_> {
    /// Takes a snapshot and verifies it. A concurrent write or truncation can look like damage, so
    /// damage is an error only if two consecutive snapshots agree.
    fn snapshot(&mut self) -> Result<Option<(DirSnapshot, Recovered)>> {
        let storage = paced(Arc::clone(&self.source.storage), self.source.shard);
        let verified = DirSnapshot::of(storage, self.source.shard)
            .and_then(|snapshot| Ok((verify(&snapshot, self.source.shard)?, snapshot)));
        let (suspect, error) = match verified {
            Ok((recovered, snapshot)) => {
                let damage = recovered.report.corruption.clone();
                let Some(damage) = damage.or_else(|| self.source.lacks(&recovered)) else {
                    self.suspicion = Suspicion::default();
                    return Ok(Some((snapshot, recovered)));
                };
                (Suspect::from(&damage), Error::Corrupt(damage))
            }
            Err(Error::Io { op, path, source }) if source.kind() == ErrorKind::NotFound => {
                (Suspect::MissingFile(path.clone()), Error::Io { op, path, source })
            }
            Err(error) => return Err(error),
        };
        let BackupSource { storage, shard, .. } = self.source;
        if self.suspicion.confirms(&**storage, *shard, suspect) { Err(error) } else { Ok(None) }
    }

    /// Copies the segments that are not copied yet. `None` if the log was truncated meanwhile.
    fn attempt(&mut self) -> Result<Option<Recovered>> {
        let Some((snapshot, recovered)) = self.snapshot()? else { return Ok(None) };
        if let Some(file) = &recovered.state {
            self.history = history_file::load(&*self.source.storage, file.current())?;
        }
        for segment in &recovered.segments {
            if self.has(segment)? {
                continue;
            }
            if !self.copy_file(&snapshot, &segment.name, Some(segment.bytes))? {
                return Ok(None);
            }
            self.copied.insert(segment.name.clone(), segment.clone());
        }
        // The copy reports unacknowledged losses as well.
        let shard = self.source.shard;
        let names = snapshot.list()?;
        let is_lost = |name: &&String| LostName::parse(shard, name).is_some_and(|it| !it.seen);
        for name in names.iter().filter(is_lost) {
            if !self.copy_file(&snapshot, name, None)? {
                return Ok(None);
            }
        }
        self.remove_truncated(&recovered)?;
        self.consumers = Consumers::of_files(Arc::clone(&self.source.storage), shard).table()?;
        self.consumers.clamp(Position::unidentified(recovered.report.last_seq), &self.history);
        Ok(self.is_consistent(&snapshot, &recovered)?.then_some(recovered))
    }

    /// Whether an earlier attempt copied this segment, and its file has not been replaced since.
    fn has(&self, segment: &SegmentInfo) -> Result<bool> {
        let is_copied = self.copied.get(&segment.name) == Some(segment);
        Ok(is_copied && self.is_unchanged(&segment.name)?)
    }

    /// Copies a file, up to `bytes` if given. False if the file is gone or shorter.
    fn copy_file(
        &mut self,
        snapshot: &DirSnapshot,
        name: &str,
        bytes: Option<u64>,
    ) -> Result<bool> {
        self.copied.remove(name);
        if self.created.remove(name) {
            self.copy.remove(name)?;
        }
        let from = match snapshot.open(name, Access::Read) {
            Ok(from) => from,
            Err(error) if error.is_missing() => return Ok(false),
            Err(error) => return Err(error),
        };
        let bytes = bytes.map_or_else(|| from.bytes(), Ok)?;
        let no_space = |error: Error| error.or_no_space(self.copy.dir().join(name), bytes);
        let to = self.copy.open(name, Access::Create).map_err(no_space)?;
        self.created.insert(name.to_owned());
        let mut buf = vec![0; CHUNK_BYTES.min(usize::try_from(bytes).unwrap_or(CHUNK_BYTES))];
        let mut at = 0;
        while at < bytes {
            let len = (buf.len() as u64).min(bytes - at) as usize;
            let chunk = &mut buf[..len];
            if read_range(&*from, chunk, at)? < len {
                return Ok(false);
            }
            to.write_at(chunk, at).map_err(no_space)?;
            at += len as u64;
        }
        Ok(true)
    }

    /// Removes segments from the copy that were truncated since an earlier attempt copied them.
    fn remove_truncated(&mut self, recovered: &Recovered) -> Result<()> {
        let shard = self.source.shard;
        for name in self.created.clone() {
            let lives = recovered.segments.iter().any(|segment| segment.name == name);
            if parse_segment(shard, &name).is_some() && !lives {
                self.copy.remove(&name)?;
                self.created.remove(&name);
                self.copied.remove(&name);
            }
        }
        Ok(())
    }

    /// Whether the copy is a consistent log, despite any concurrent truncation.
    fn is_consistent(&self, snapshot: &DirSnapshot, recovered: &Recovered) -> Result<bool> {
        for segment in &recovered.segments {
            // A truncated segment is safe if the snapshot held its file open and the file was not
            // recycled. Recycling is possible where files cannot be pinned.
            let is_safe = self.is_unchanged(&segment.name)?
                || snapshot.holds(&segment.name) && self.is_whole(segment, recovered.origin)?;
            if !is_safe {
                return Ok(false);
            }
        }
        let storage = &*self.source.storage;
        let shard = self.source.shard;
        let now = match StateFile::open(storage, shard, &recovery::list(storage)?, false)? {
            StateOnDisk::Valid(file) => Some(file.current().clone()),
            StateOnDisk::Missing | StateOnDisk::Unreadable => None,
        };
        let before = recovered.state.as_ref().map(StateFile::current);
        let cut = |state: &State| (state.log_id, state.epoch(), state.cuts.count(), state.cutting);
        Ok(now.as_ref().map(cut) == before.map(cut))
    }

    /// Whether all batches of a copied segment are valid.
    fn is_whole(&self, segment: &SegmentInfo, origin: Origin) -> Result<bool> {
        let file = Arc::from(self.copy.open(&segment.name, Access::Read)?);
        let shard = self.source.shard.get();
        let first_seq = segment.first_seq.get();
        let mut scanner = SegmentScanner::new(file, shard, origin, first_seq)?;
        while scanner.expected_seq() <= segment.last_seq.get() {
            if let Scan::End(_) = scanner.next_batch()? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether the named segment still has the same first header, and so the same salt, as its
    /// copy.
    fn is_unchanged(&self, name: &str) -> Result<bool> {
        let head = |storage: &dyn Storage| -> Result<_> {
            let mut head = [0; HEADER_SIZE];
            let len = read_range(&*storage.open(name, Access::Read)?, &mut head, 0)?;
            Ok((head, len))
        };
        match head(&*self.source.storage) {
            Ok(found) => Ok(found == head(self.copy)?),
            Err(error) if error.is_missing() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Writes `state` and verifies the copy, once no file needs to be copied again.
    fn finish(&self, recovered: &Recovered) -> Result<BackupReport> {
        let shard = self.source.shard;
        let report = &recovered.report;
        let is_copied = |segment: &SegmentInfo| self.copied.get(&segment.name) == Some(segment);
        assert!(recovered.segments.iter().all(is_copied), "the last attempt copied every segment");
        let first_seq = report.first_seq;
        let last_seq = report.last_seq;
        let records = report.records;
        let mut state = recovered.state.as_ref().map(|file| {
            let last_seq = last_seq.get();
            let known = known(file.current());
            State { generation: GENERATION, last_seq, clean: true, cutting: false, ..known }
        });
        if let Some(state) = &mut state {
            let mut history = self.history.clone();
            history.begin(new_epoch(EpochReason::Backup, last_seq, None)?, state.log_id);
            store_history(self.copy, state, &history)?;
            self.consumers.write_into(self.copy, state)?;
        }
        let seqs = first_seq.get()..=last_seq.get();
        let back = complete(self.copy, shard, state.as_ref(), seqs, records)?;
        let segments = back.segments;
        let bytes = back.bytes;
        let elapsed = Duration::ZERO;
        let losses = report.losses.clone();
        Ok(BackupReport { first_seq, last_seq, records, segments, bytes, losses, elapsed })
    }
}

/// Fails if the directory holds no log.
pub(super) fn require_log(storage: &dyn Storage, shard: ShardId) -> Result<()> {
    let names = recovery::list(storage)?;
    let state = state_name(shard);
    if names.iter().any(|name| *name == state || parse_segment(shard, name).is_some()) {
        return Ok(());
    }
    Err(no_log_in(storage.dir(), "it has neither a segment nor a state file"))
}

#[cfg(test)]
mod tests;

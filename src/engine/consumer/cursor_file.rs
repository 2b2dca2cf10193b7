//! Reads, locks and writes the cursor files of consumers.
//!
//! 1. A write goes to one slot and is synced, so a torn write leaves the other slot. It is then
//!    copied to the other slot without a sync, so that later damage to one slot loses nothing. The
//!    next write replaces that copy.
//! 2. A new file is written under a temporary name, synced and renamed.
//! 3. The owner locks the consumer's lock file, which names the process, and the cursor file too,
//!    because a lock file can be deleted.
//! 4. The empty file `consumer-NAME.created` is made after the cursor file is durable, and durably
//!    removed before it. If only it and the lock file are left, the cursor has vanished, which
//!    counts as damage. Either of those two files can be left over alone, and then means nothing.
//! 5. The owner may *show* a later position in `consumer-NAME.ack`, as one slot that is not synced.
//!    That slot has the generation and the time of the cursor that it extends, and is void beside
//!    any other. Only a wait for the copy reads it, so it frees nothing and proves nothing.
//! 6. An owner replaces a lock file or a cursor file that it may only read, while it has that file
//!    locked. A consumer may run as a user who cannot write to the files that the service makes for
//!    it, as in a restore or a promotion.

use std::collections::{BTreeMap, HashSet};
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;

use crate::engine::manifest::unsynced_file::UnsyncedFile;
use crate::engine::recovery::cursors::{open_cursor, read_cursor};
use crate::error::{CONSUMER_NAME_BYTES_MAX, ConsumerError, Error, Result, calls};
use crate::format::{
    CURSOR_BYTES, CURSOR_SLOT_BYTES, CURSOR_SLOT_DISTANCE, CURSOR_VERSION, Cursor, CursorError,
    is_consumer_name,
};
use crate::io::{Access, Beacon, LockGuard, Storage, StorageFile, Uncached, ballast};
use crate::segment::name::ConsumerFile;
use crate::shard::ShardId;

/// The most consumers of one log. Each truncation reads all their cursors.
const CONSUMERS_MAX: usize = 256;

/// Consumers by name; `None` for a cursor that cannot be read.
pub(crate) type Cursors = BTreeMap<String, Option<Cursor>>;

/// The cursor files of one log.
#[derive(Clone, Debug)]
pub(super) struct CursorDir {
    pub(super) storage: Arc<dyn Storage>,
    pub(super) shard: ShardId,
    /// The log's own cursors, or its leader's.
    pub(super) kind: ConsumerFile,
    /// Whether the names may be some seconds old; see [`Storage::list_recent`].
    pub(super) may_lag: bool,
}

impl CursorDir {
    pub(super) fn new(storage: Arc<dyn Storage>, shard: ShardId) -> CursorDir {
        CursorDir { storage, shard, kind: ConsumerFile::Cursor, may_lag: false }
    }

    /// The cursors that this log, if it is a replica, has of its leader.
    pub(super) fn of_leader(&self) -> CursorDir {
        CursorDir { kind: ConsumerFile::Leader, ..self.clone() }
    }

    pub(super) fn has(&self, name: &str) -> Result<bool> {
        Ok(self.names()?.iter().any(|it| it == name))
    }

    /// The names of the consumers, sorted, including those whose cursor has vanished.
    pub(super) fn names(&self) -> Result<Vec<String>> {
        let files =
            if self.may_lag { self.storage.list_recent(self.shard) } else { self.storage.list() }?;
        let is_own = self.kind == ConsumerFile::Cursor;
        let parse =
            |kind: ConsumerFile| files.iter().filter_map(move |it| kind.parse(self.shard, it));
        let locks: HashSet<_> = parse(ConsumerFile::Lock).collect();
        let created = parse(ConsumerFile::Created).filter(|name| is_own && locks.contains(name));
        let mut names: Vec<_> = parse(self.kind).chain(created).map(str::to_owned).collect();
        names.sort_unstable();
        names.dedup();
        Ok(names)
    }

    /// Whether the consumer is recorded as having a cursor file: invariant 4.
    fn was_created(&self, name: &str) -> Result<bool> {
        if self.kind != ConsumerFile::Cursor {
            return Ok(false);
        }
        match self.storage.open(&ConsumerFile::Created.name(self.shard, name), Access::Read) {
            Err(error) if error.is_missing() => Ok(false),
            opened => opened.map(|_| true),
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.storage.dir().join(self.kind.name(self.shard, name))
    }

    fn damaged(&self, name: &str) -> Error {
        ConsumerError::Damaged { name: name.to_owned(), path: self.path(name) }.into()
    }

    /// Every consumer with its cursor, or with the reason why that cannot be read. Fails if the
    /// process is short of descriptors or memory, which says nothing about a file.
    pub(super) fn read_all(&self) -> Result<Vec<(String, Result<Cursor>)>> {
        self.read_each(self.names()?)
    }

    /// Like [`read_all`](Self::read_all), without the reasons.
    pub(super) fn cursors(&self) -> Result<Cursors> {
        Ok(self.read_all()?.into_iter().map(|(name, read)| (name, read.ok())).collect())
    }

    /// Whether a cursor that was `read` here holds records. A leader's cursor that came with a copy
    /// does not, because it would fill the disk if nothing renewed it. One that cannot be read may
    /// be such a cursor.
    pub(super) fn may_hold(&self, read: &Result<Cursor>) -> bool {
        self.kind != ConsumerFile::Leader
            || read.as_ref().is_ok_and(|cursor| !cursor.is_carried_over)
    }

    /// Like [`read_all`](Self::read_all), for the consumers `names`.
    pub(super) fn read_each(&self, names: Vec<String>) -> Result<Vec<(String, Result<Cursor>)>> {
        let mut all = Vec::new();
        for name in names {
            let read = match self.cursor(&name).transpose() {
                None if self.was_created(&name)? => Err(self.damaged(&name)),
                // The consumer was removed after the listing.
                None => continue,
                Some(Err(error)) if error.is_shortage() => return Err(error),
                Some(read) => read,
            };
            all.push((name, read));
        }
        Ok(all)
    }

    /// The cursor of one consumer, if it has a cursor file.
    pub(super) fn cursor(&self, name: &str) -> Result<Option<Cursor>> {
        if !is_consumer_name(name) {
            return Ok(None);
        }
        match self.open(name, Access::Read).and_then(|file| self.read(name, &*file)) {
            Err(error) if error.is_missing() => Ok(None),
            read => read.map(|(cursor, _)| Some(cursor)),
        }
    }

    /// What the owner of the `stored` cursor shows in its place, if that is valid: invariant 5.
    pub(super) fn shown(&self, name: &str, stored: &Cursor) -> Option<Cursor> {
        let name = ConsumerFile::Ack.name(self.shard, name);
        let mut slot = [0; CURSOR_SLOT_BYTES];
        let len = self.storage.open(&name, Access::Read).ok()?.peek_at(&mut slot, 0).ok()?;
        let shown = Cursor::decode(&slot[..len]).ok()?;
        // The generation alone begins anew when a consumer is removed and created again.
        let mark = |cursor: &Cursor| (cursor.generation, cursor.committed_nanos);
        (mark(&shown) == mark(stored)).then_some(shown)
    }

    /// Makes `cursor`, which was read earlier, durable (C3). Fails if a failed commit has left it
    /// only in the page cache.
    pub(super) fn sync(&self, name: &str, cursor: &Cursor) -> Result<()> {
        // Windows syncs only a file that is open for writing.
        let file = self.open(name, if cfg!(windows) { Access::Write } else { Access::Read })?;
        file.sync()?;
        let (stored, _) = self.read(name, &Uncached(&*file))?;
        if stored == *cursor || stored.generation > cursor.generation {
            return Ok(());
        }
        Err(self.damaged(name))
    }

    fn open(&self, name: &str, access: Access) -> Result<Box<dyn StorageFile>> {
        open_cursor(&*self.storage, &self.kind.name(self.shard, name), access)
    }

    /// Opens a cursor file for its owner, and returns whether that may only read it: invariant 6.
    fn open_to_own(&self, name: &str) -> Result<(Box<dyn StorageFile>, bool)> {
        match self.open(name, Access::Write) {
            Err(error) if error.has_kind(ErrorKind::PermissionDenied) => {
                Ok((self.open(name, Access::Read)?, true))
            }
            opened => Ok((opened?, false)),
        }
    }

    /// The current cursor, and its slot.
    fn read(&self, name: &str, file: &dyn StorageFile) -> Result<(Cursor, usize)> {
        // The advice for any other file would send the operator to a repair, which mends no cursor.
        let read = read_cursor(file).map_err(|error| match error {
            Error::Io { path, source, .. } if error.is_unreadable() => {
                Error::Io { op: calls::READ_CURSOR, path, source }
            }
            error => error,
        });
        read?.map_err(|error| match error {
            CursorError::Damaged => self.damaged(name),
            CursorError::OtherVersion(version) => {
                Error::UnsupportedVersion { path: self.path(name), version, newest: CURSOR_VERSION }
            }
        })
    }

    /// Locks a consumer. One that does not exist is an error unless `may_create` is set.
    pub(super) fn lock(&self, name: &str, may_create: bool) -> Result<CursorFile> {
        if !is_consumer_name(name) {
            let name = name.chars().take(2 * CONSUMER_NAME_BYTES_MAX).collect();
            return Err(ConsumerError::InvalidName { name }.into());
        }
        let names = self.names()?;
        let name = name.to_owned();
        match names.contains(&name) {
            false if !may_create => Err(ConsumerError::NotFound { name }.into()),
            false if names.len() >= CONSUMERS_MAX => {
                Err(ConsumerError::TooMany { limit: CONSUMERS_MAX }.into())
            }
            false if self.was_created(&name)? => {
                // With the new lock file, this leftover would look like a vanished cursor.
                self.unlocked(&name)?.unmark_created()?;
                self.lock_name(&name)
            }
            _ => match self.lock_name(&name)? {
                // It was removed after the listing.
                mut file if !may_create && file.file.is_none() && !self.was_created(&name)? => {
                    file.unlock().and(Err(ConsumerError::NotFound { name }.into()))
                }
                file => Ok(file),
            },
        }
    }

    /// Whether an owner is known to have the consumer's cursor file locked: invariant 3.
    pub(super) fn is_locked(&self, name: &str) -> bool {
        let locked = self.open_to_own(name).and_then(|(file, _)| file.lock());
        matches!(locked, Err(Error::Locked { .. }))
    }

    /// Whether the consumer is open, or that cannot be found out. Only where no beacon tells, this
    /// takes the consumer's lock for a moment, which refuses an owner that starts just then.
    pub(super) fn may_be_open(&self, name: &str) -> bool {
        match Beacon::of(&*self.storage, &self.kind.name(self.shard, name)) {
            Ok(Beacon::Lit(_)) => true,
            Ok(Beacon::Dark) => false,
            Ok(Beacon::Unknown) | Err(_) => self.lock(name, false).is_err(),
        }
    }

    /// Locks a valid name, whether or not a consumer has it.
    pub(super) fn lock_name(&self, name: &str) -> Result<CursorFile> {
        let name = name.to_owned();
        let in_use = |error| match error {
            Error::Locked { pid, .. } => ConsumerError::InUse { name: name.clone(), pid }.into(),
            error => error,
        };
        let lock = self.take_lock(&ConsumerFile::Lock.name(self.shard, &name)).map_err(in_use)?;
        lock.sign()?;
        let opened = self.unlocked(&name)?;
        let file_lock = opened.file.as_ref().map(|file| file.lock()).transpose().map_err(in_use)?;
        Ok(CursorFile { file_lock: file_lock.flatten(), lock: Some(lock), ..opened })
    }

    /// Locks the lock file `file_name`, or a new one in its place: invariant 6.
    fn take_lock(&self, file_name: &str) -> Result<Box<dyn LockGuard>> {
        let denied = match self.storage.lock(file_name) {
            Err(error) if error.has_kind(ErrorKind::PermissionDenied) => error,
            locked => return locked,
        };
        match self.storage.open(file_name, Access::Read).and_then(|old| old.lock()) {
            // The old file stays locked until the new one exists. Otherwise a process that has just
            // opened it could lock it, and would not notice that it has lost its name.
            Ok(Some(_held)) => match self.storage.remove(file_name) {
                Ok(()) => self.storage.lock(file_name),
                Err(error) => Err(self.explain_denial(file_name, error)),
            },
            Err(in_use @ Error::Locked { .. }) => Err(in_use),
            _ => Err(denied),
        }
    }

    /// Adds the next step to the error of replacing a file of another user.
    fn explain_denial(&self, file_name: &str, error: Error) -> Error {
        match &error {
            Error::Io { source, .. } if source.kind() == ErrorKind::PermissionDenied => {
                let why = format!(
                    "{source}: this user may neither write the file nor replace it, as in a sticky \
                     directory; use `chown` to give all files of the consumer to this user"
                );
                let source = std::io::Error::new(ErrorKind::PermissionDenied, why);
                Error::io("replace", self.storage.dir().join(file_name), source)
            }
            _ => error,
        }
    }

    /// Opens a cursor that no other process can write, such as the leader's. It need not exist.
    pub(super) fn unlocked(&self, name: &str) -> Result<CursorFile> {
        let (file, is_read_only) = match self.open_to_own(name) {
            Err(error) if error.is_missing() => (None, false),
            opened => opened.map(|(file, is_read_only)| (Some(file), is_read_only))?,
        };
        let ack_name = ConsumerFile::Ack.name(self.shard, name);
        Ok(CursorFile {
            dir: self.clone(),
            name: name.to_owned(),
            file,
            is_read_only,
            current: None,
            slot: 0,
            ack: UnsyncedFile::new(Arc::clone(&self.storage), ack_name),
            file_lock: None,
            lock: None,
        })
    }
}

/// A consumer that this process has locked.
#[derive(Debug)]
pub(super) struct CursorFile {
    dir: CursorDir,
    name: String,
    /// `None` until the first write, if the consumer is new or its cursor has vanished.
    file: Option<Box<dyn StorageFile>>,
    /// The next write must replace `file`: invariant 6.
    is_read_only: bool,
    current: Option<Cursor>,
    /// The slot that is known to be durable.
    slot: usize,
    /// Before the locks, so that it is removed while they are held.
    ack: UnsyncedFile,
    file_lock: Option<Box<dyn LockGuard>>,
    lock: Option<Box<dyn LockGuard>>,
}

impl CursorFile {
    /// Reads the cursor; `None` for a new consumer.
    pub(super) fn load(&mut self) -> Result<Option<Cursor>> {
        let Some(file) = &self.file else {
            let has_vanished = self.dir.was_created(&self.name)?;
            return if has_vanished { Err(self.dir.damaged(&self.name)) } else { Ok(None) };
        };
        // A killed owner may have left the file or its name unsynced.
        file.sync()?;
        self.dir.storage.sync_dir()?;
        let (cached, _) = self.dir.read(&self.name, &**file)?;
        let (cursor, slot) = self.dir.read(&self.name, &Uncached(&**file))?;
        self.current = Some(cursor);
        self.slot = slot;
        // Other processes would go on seeing the position of a failed commit. And an owner that
        // cannot replace its file must learn that before it processes any record.
        if cached != cursor || self.is_read_only {
            self.write(cursor)?;
        }
        self.mark_created()?;
        Ok(self.current)
    }

    /// Like [`load`](Self::load), for a caller that is about to replace a damaged cursor.
    pub(super) fn load_or_replace(&mut self) -> Result<Option<Cursor>> {
        match self.load() {
            Err(Error::Consumer(ConsumerError::Damaged { .. })) => Ok(None),
            Err(Error::Io { op: calls::READ_CURSOR, .. }) => {
                // A write of part of the bad block would fail too, so the next one creates a file.
                self.file = None;
                Ok(None)
            }
            loaded => loaded,
        }
    }

    /// The cursor that was last loaded or written; `None` for a new or a damaged one.
    pub(super) fn stored(&self) -> Option<Cursor> {
        self.current
    }

    /// Like [`stored`](Self::stored), for a consumer that is known to have a cursor.
    pub(super) fn current(&self) -> Cursor {
        self.current.unwrap_or_default()
    }

    /// Durably stores `cursor`. After an error, the file has this cursor or the previous one.
    pub(super) fn write(&mut self, cursor: Cursor) -> Result<()> {
        // Two writers would each replace the slot that the other relies on (C1).
        assert!(
            self.lock.is_some() || self.dir.kind == ConsumerFile::Leader,
            "a consumer is locked before its cursor is written"
        );
        let cursor = Cursor { generation: self.current().generation.saturating_add(1), ..cursor };
        if std::mem::take(&mut self.is_read_only) {
            self.file = None;
        }
        let Some(file) = &self.file else { return self.create(cursor) };
        let bytes = cursor.encode();
        let slot = 1 - self.slot;
        let offset = (slot * CURSOR_SLOT_DISTANCE) as u64;
        // A full log can free only what its consumers have committed.
        ballast::retry(&*self.dir.storage, || file.write_at(&bytes, offset))?;
        crate::changes::note_change();
        if self.ack.exists() {
            // A wait that found only a void slot would have the log sync a proof for this copy.
            self.ack.write(&bytes);
        }
        file.sync()?;
        self.current = Some(cursor);
        self.slot = slot;
        // A write to a deleted file succeeds, but the log no longer keeps the consumer's records.
        if self.dir.open(&self.name, Access::Read).is_err_and(|error| error.is_missing()) {
            let why = "the file was removed while the consumer was open, so the log no longer \
                       knows its position; close the consumer, and reset it to its next record";
            return Err(Error::io("commit", self.dir.path(&self.name), std::io::Error::other(why)));
        }
        // The cursor is durable without its copy.
        let _copied = file.write_at(&bytes, ((1 - slot) * CURSOR_SLOT_DISTANCE) as u64);
        Ok(())
    }

    /// Shows `cursor` to other processes, until the next write: invariant 5.
    pub(super) fn show(&mut self, cursor: Cursor) {
        let Cursor { generation, committed_nanos, .. } = self.current();
        assert!(self.lock.is_some(), "a consumer is locked before its cursor is shown");
        self.ack.write(&Cursor { generation, committed_nanos, ..cursor }.encode());
    }

    pub(super) fn stop_showing(&mut self) {
        self.ack.remove();
    }

    pub(super) fn is_showing(&self) -> bool {
        self.ack.exists()
    }

    fn create(&mut self, cursor: Cursor) -> Result<()> {
        let CursorDir { storage, shard, kind, .. } = &self.dir;
        let temp = kind.temp_name(*shard, &self.name);
        let name = kind.name(*shard, &self.name);
        self.remove_if_present(&temp)?;
        let write = |file: Box<dyn StorageFile>| {
            file.write_at(&cursor.encode_file(), 0)?;
            file.sync().map(|()| file)
        };
        let mut file = storage.open(&temp, Access::Create).and_then(write).map_err(|error| {
            // Best effort: the next attempt removes it otherwise.
            let _removed = storage.remove(&temp);
            error.or_no_space(storage.dir().join(&name), CURSOR_BYTES as u64)
        })?;
        self.file_lock = file.lock()?;
        storage.rename(&temp, &name).map_err(|error| self.dir.explain_denial(&name, error))?;
        crate::changes::note_change();
        storage.sync_dir()?;
        file.set_name(&name);
        self.file = Some(file);
        self.current = Some(cursor);
        self.mark_created()
    }

    /// Records that the cursor file exists, which must be durable: invariant 4.
    pub(super) fn mark_created(&self) -> Result<()> {
        if self.dir.kind != ConsumerFile::Cursor {
            return Ok(());
        }
        // Each owner does this, which covers a cursor that was stored or copied without the mark,
        // and a mark that a power cut has undone.
        self.create_empty(ConsumerFile::Created)
    }

    /// Makes a cursor of the leader that has no file count as damaged, and not as absent.
    pub(super) fn mark_unknown(&self) -> Result<()> {
        self.create_empty(ConsumerFile::Leader).and_then(|()| self.dir.storage.sync_dir())
    }

    /// Creates an empty file, unless it exists or the disk has no space even for its name.
    fn create_empty(&self, kind: ConsumerFile) -> Result<()> {
        match self.dir.storage.open(&kind.name(self.dir.shard, &self.name), Access::Create) {
            Err(error) if error.has_kind(ErrorKind::AlreadyExists) => Ok(()),
            Err(error) if error.is_shortage() => Ok(()),
            created => created.map(drop),
        }
    }

    /// Durably removes the record that the cursor file exists: invariant 4.
    fn unmark_created(&self) -> Result<()> {
        if self.dir.kind != ConsumerFile::Cursor {
            return Ok(());
        }
        self.remove_if_present(&ConsumerFile::Created.name(self.dir.shard, &self.name))?;
        self.dir.storage.sync_dir()
    }

    /// Durably removes the consumer.
    pub(super) fn remove(&mut self) -> Result<()> {
        self.unmark_created()?;
        self.remove_if_present(&self.dir.kind.name(self.dir.shard, &self.name))?;
        crate::changes::note_change();
        self.unlock()
    }

    /// Durably turns the consumer into a cursor of the log's leader.
    pub(super) fn give_to_leader(mut self) -> Result<()> {
        if self.file.is_some() {
            self.unmark_created()?;
            self.rename(ConsumerFile::Cursor, ConsumerFile::Leader)?;
        } else {
            // The mark is empty, so it makes a damaged cursor in place of the vanished one.
            self.rename(ConsumerFile::Created, ConsumerFile::Leader)?;
        }
        self.unlock()
    }

    /// Durably replaces the consumer's cursor, if it has one, with that of the log's leader.
    pub(super) fn take_from_leader(mut self) -> Result<()> {
        self.rename(ConsumerFile::Leader, ConsumerFile::Cursor)?;
        self.dir.storage.sync_dir()?;
        self.mark_created()
    }

    fn rename(&mut self, from: ConsumerFile, to: ConsumerFile) -> Result<()> {
        // Windows cannot rename a locked file. The lock file still excludes other owners.
        self.file_lock = None;
        self.file = None;
        let name = |kind: ConsumerFile| kind.name(self.dir.shard, &self.name);
        self.dir.storage.rename(&name(from), &name(to))
    }

    /// Makes the removal of the cursor file durable, and removes the lock file.
    fn unlock(&mut self) -> Result<()> {
        self.dir.storage.sync_dir()?;
        let Some(lock) = self.lock.take() else { return Ok(()) };
        let CursorFile { dir, name, .. } = self;
        // A killed owner may have left it. It is void without the cursor.
        let _removed = dir.storage.remove(&ConsumerFile::Ack.name(dir.shard, name));
        // Windows cannot remove a locked file. Elsewhere the lock is held until the file is gone.
        let _held = (!cfg!(windows)).then_some(lock);
        // A leftover lock file is harmless.
        let _removed = dir.storage.remove(&ConsumerFile::Lock.name(dir.shard, name));
        Ok(())
    }

    fn remove_if_present(&self, file: &str) -> Result<()> {
        match self.dir.storage.remove(file) {
            Err(error) if error.is_missing() => Ok(()),
            removed => removed,
        }
    }
}

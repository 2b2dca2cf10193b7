//! Moves cursors between a leader and its replica, so that consumers survive a failover.
//!
//! A replica keeps its leader's cursors as `consumer-NAME.leader`, in the format of a cursor file.
//! They hold no records there, because the replica frees only what its leader has freed. Promotion
//! and demotion rename the files, which needs no disk space.
//!
//! A cursor that arrives late repeats records. One that is ahead of the promoted replica has a
//! trail, so its consumer learns exactly which records it must undo.

use std::collections::BTreeMap;

use crate::engine::consumer::cursor_file::CursorDir;
use crate::engine::consumer::registry::Consumers;
use crate::error::{ConsumerError, Error, Result};
use crate::format::Cursor;
use crate::segment::name::ConsumerFile;

/// A leader's consumers by name; `None` for a cursor that cannot be read.
pub(crate) type Cursors = BTreeMap<String, Option<Cursor>>;

impl Consumers {
    fn of_leader(&self) -> CursorDir {
        CursorDir { kind: ConsumerFile::Leader, ..self.0.dir.clone() }
    }

    /// The cursors for the follower `name`. A replica passes on its leader's as well.
    pub(crate) fn cursors_for(&self, name: &str) -> Result<Cursors> {
        let all = self.of_leader().read_all()?.into_iter().chain(self.0.dir.read_all()?);
        Ok(all.filter(|(other, _)| other != name).map(|(name, it)| (name, it.ok())).collect())
    }

    /// Durably replaces the leader's cursors. One that the leader cannot read keeps its position.
    /// After [`Error::NoSpace`], only cursors that had no file yet are missing.
    pub(crate) fn store_leader_cursors(&self, cursors: &Cursors) -> Result<()> {
        let (dir, cuts) = (self.of_leader(), self.state()?.cuts.count());
        for name in dir.names()?.iter().filter(|name| !cursors.contains_key(*name)) {
            dir.unlocked(name)?.remove()?;
        }
        let stored: BTreeMap<_, _> = dir.read_all()?.into_iter().collect();
        let mut created = Ok(());
        for (name, cursor) in cursors {
            let Some(cursor) = *cursor else { continue };
            let old = stored.get(name).and_then(|read| read.as_ref().ok());
            // Each file counts its own writes, and each log its own cuts.
            let local =
                |old: &Cursor| Cursor { generation: old.generation, cuts: old.cuts, ..cursor };
            if old.is_none_or(|old| *old != local(old)) {
                let mut file = dir.unlocked(name)?;
                file.load_or_replace()?;
                match file.write(Cursor { cuts, ..cursor }) {
                    Err(error @ Error::NoSpace { .. }) => created = Err(error),
                    written => written?,
                }
            }
        }
        created
    }

    /// Makes the leader's consumers this log's own, unless it has one of the same name.
    pub(crate) fn take_over_cursors(&self) -> Result<()> {
        let (CursorDir { storage, shard, .. }, own) = (&self.0.dir, self.0.dir.names()?);
        for name in self.of_leader().names()? {
            let file = ConsumerFile::Leader.name(*shard, &name);
            match own.contains(&name) {
                true => storage.remove(&file)?,
                false => storage.rename(&file, &ConsumerFile::Cursor.name(*shard, &name))?,
            }
        }
        storage.sync_dir()
    }

    /// Makes this log's consumers its leader's, except those that are open. They move on at the new
    /// leader, so a cursor that stayed here would hold records, and be stale at the next promotion.
    pub(crate) fn give_up_cursors(&self) -> Result<()> {
        for name in self.0.dir.names()? {
            match self.0.dir.lock(&name, false) {
                Err(Error::Consumer(ConsumerError::InUse { .. })) => {}
                locked => locked?.give_to_leader()?,
            }
        }
        Ok(())
    }
}

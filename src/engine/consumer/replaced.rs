//! The consumers of a log that is being replaced.
//!
//! The new log gets them in addition to its own, because a consumer that was created after the
//! backup needs its records too. The replaced log may be damaged, so only its cursors are required.

use std::collections::BTreeMap;

use crate::engine::consumer::cursor_file::position_of;
use crate::engine::consumer::registry::Consumers;
use crate::engine::consumer::view::View;
use crate::engine::read::tail::TailFrom;
use crate::error::Result;
use crate::format::{Cursor, Lineage};
use crate::io::{Access, LockGuard};
use crate::segment::name::{ConsumerFile, unlimited_name};
use crate::seq::Seq;

impl Consumers {
    /// Locks each consumer that is not in `held`, and adds it. Fails if one is open.
    pub(crate) fn lock_all(&self, held: &mut BTreeMap<String, Box<dyn LockGuard>>) -> Result<()> {
        for name in self.0.dir.names()? {
            if !held.contains_key(&name)
                && let Some(lock) = self.0.dir.lock_name(&name)?.into_lock()
            {
                held.insert(name, lock);
            }
        }
        Ok(())
    }

    /// Adds the consumers of `old` to this log, which is closed and is about to replace it. The
    /// caller syncs the directory.
    pub(crate) fn keep_those_of(&self, old: &Consumers) -> Result<()> {
        let mut kept = if self.is_replica()? {
            // The new replica has its leader's consumers already. Those of a former leader are
            // among them, as after a demotion.
            let own = if old.is_replica()? { old.0.dir.read_all()? } else { Vec::new() };
            old.table_of(own.into_iter().map(|(name, it)| (name, it.ok())).collect())?
        } else {
            old.table()?
        };
        if self.0.is_unlimited()? {
            kept.spool_bytes = None;
        }

        let view = self.0.view(TailFrom::First)?;
        let lineage = self.lineage()?;
        // A log without `state` is related to no other by its id.
        let old_lineage = old.lineage().unwrap_or(Lineage::new([0; 16], None));
        let is_related = |cursor: &Cursor| {
            let shares_epoch = |id| view.history.links().iter().any(|link| link.id == id);
            lineage.is_related_to(old_lineage)
                || cursor.trail.links().iter().any(|link| shares_epoch(link.id))
        };
        let own: BTreeMap<_, _> = self.0.dir.read_all()?.into_iter().collect();
        kept.cursors.retain(|name, old| match (own.get(name), old) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(Err(_)), Some(_)) => true,
            (Some(Ok(new)), Some(old)) => replaces(old, new, is_related(old)),
        });
        let is_excluded = lineage.excludes(old_lineage);
        for cursor in kept.cursors.values_mut().flatten() {
            if !cursor.is_of_copy() && !is_related(cursor) && !resumes(cursor, &view, is_excluded) {
                *cursor = cursor.parted_after(Seq::NONE);
            }
        }

        let storage = &*self.0.dir.storage;
        let shard = self.0.dir.shard;
        let file_of = |name: &str| ConsumerFile::Cursor.name(shard, name);
        for name in kept.names().filter(|name| own.contains_key(*name)) {
            storage.remove(&file_of(name))?;
        }
        kept.write_into(storage, &view.state)?;
        for file in kept.names().map(file_of).chain(kept.spool_bytes.map(|_| unlimited_name(shard)))
        {
            storage.open(&file, Access::Write)?.sync()?;
        }
        // The lock files stay in the directory, so with these marks a cursor cannot vanish
        // unnoticed.
        for name in self.0.dir.names()? {
            self.0.dir.unlocked(&name)?.mark_created()?;
        }
        Ok(())
    }
}

/// Whether the replaced log's cursor takes the place of the new log's of the same name.
fn replaces(old: &Cursor, new: &Cursor, is_related: bool) -> bool {
    match (old.is_of_copy(), new.is_of_copy()) {
        // A copy's cursor has no position to lose.
        (_, true) => true,
        (true, false) => false,
        // The replaced log is not always the newer one: it may be that of a former leader.
        (false, false) => is_related && old.committed_nanos >= new.committed_nanos,
    }
}

/// Whether the cursor of an unrelated log is known to skip nothing in the log of `view`.
fn resumes(cursor: &Cursor, view: &View, is_excluded: bool) -> bool {
    // Across a salvage, a common record does not prove that the earlier ones are common.
    cursor.seq == 0 || !is_excluded && view.contains(position_of(cursor)).unwrap_or(false)
}

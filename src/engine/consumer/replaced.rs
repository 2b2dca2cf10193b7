//! The consumers of a log that is being replaced.
//!
//! The new log gets them in addition to its own, because a consumer that was created after the
//! backup needs its records too. The replaced log may be damaged, so only its cursors are required.

use std::sync::Arc;

use crate::engine::consumer::cursor_file::Cursors;
use crate::engine::consumer::moves::position_of;
use crate::engine::consumer::precedence::replaces;
use crate::engine::consumer::registry::Consumers;
use crate::engine::consumer::view::View;
use crate::engine::read::stored_log::StoredLog;
use crate::engine::read::tail::TailFrom;
use crate::error::Result;
use crate::format::last_common::bridged;
use crate::format::{Cursor, Lineage};
use crate::io::Access;
use crate::segment::name::{ConsumerFile, unlimited_name};
use crate::seq::Seq;
use crate::shard::ShardId;

/// The position that a consumer had in a new log, before the later one of an unrelated log that it
/// replaced took its place.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DisplacedCursor {
    /// The consumer's shard.
    pub shard: ShardId,
    /// The consumer's name.
    pub name: String,
    /// The record at which it would have continued.
    pub next_seq: Seq,
}

impl StoredLog {
    fn consumers(&self) -> Consumers {
        Consumers::of_files(Arc::clone(&self.storage), self.shard)
    }

    /// The cursor of each consumer. Fails if one is open, but leaves none locked.
    pub(crate) fn idle_cursors(&self) -> Result<Cursors> {
        let dir = self.consumers().0.dir;
        dir.names()?.iter().try_for_each(|name| dir.lock_name(name).map(drop))?;
        dir.cursors()
    }

    /// Adds the consumers of `old` to this log, which is closed and is about to replace it. The
    /// caller syncs the directory.
    pub(crate) fn keep_consumers_of(&self, old: &StoredLog) -> Result<Vec<DisplacedCursor>> {
        let consumed = self.consumers().0;
        let of_old = old.consumers();
        let mut kept = if self.is_replica()? {
            // The new replica has its leader's consumers already. Those of a former leader are
            // among them, as after a demotion.
            of_old.table_of(if old.is_replica()? {
                of_old.0.dir.cursors()?
            } else {
                Cursors::new()
            })?
        } else {
            of_old.table()?
        };
        if consumed.is_unlimited()? {
            kept.spool_bytes = None;
        }

        let shard = self.shard;
        let view = consumed.view(TailFrom::First)?;
        let lineage = self.lineage()?;
        // A log without `state` is related to no other by its id.
        let old_lineage = old.lineage().unwrap_or(Lineage::new([0; 16], None));
        let old_history = old.history_even_without_state()?.links();
        for cursor in kept.cursors.values_mut().flatten() {
            // After many restarts, a cursor has none of the epochs that the two logs share.
            if !view.history.shares_epoch(cursor.trail.links())
                && let Some(trail) = bridged(&cursor.trail, &old_history, &view.history)
            {
                cursor.trail = trail;
            }
        }
        let is_related = |cursor: &Cursor| {
            lineage.is_related_to(old_lineage) || view.history.shares_epoch(cursor.trail.links())
        };
        let own = consumed.dir.cursors()?;
        kept.cursors.retain(|name, old| match (own.get(name), old) {
            (Some(Some(new)), Some(old)) => replaces(old, new, is_related(old)),
            // One that cannot be read stays damaged. Only its owner knows whether the new log's
            // position would repeat records or skip them.
            _ => true,
        });
        let mut displaced = Vec::new();
        for (name, cursor) in &mut kept.cursors {
            let Some(cursor) = cursor.as_mut().filter(|it| !it.is_of_copy() && !is_related(it))
            else {
                continue;
            };
            *cursor = adopted(cursor, &view, lineage.excludes(old_lineage));
            if let Some(Some(new)) = own.get(name)
                && !new.is_of_copy()
                && position_of(new) != position_of(cursor)
            {
                let next_seq = Seq::new(new.seq).next();
                displaced.push(DisplacedCursor { shard, name: name.clone(), next_seq });
            }
        }

        let storage = &*self.storage;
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
        for name in consumed.dir.names()? {
            consumed.dir.unlocked(&name)?.mark_created()?;
        }
        Ok(displaced)
    }

    /// Whether this log may be a wrong one for the place of `old`, which may be missing or damaged.
    ///
    /// That is no reason to refuse it. A salvage belongs in that place and an excerpt does not, but
    /// both have the mark, and both can have the old log's epochs.
    pub(crate) fn is_unrelated_to(&self, old: Option<&StoredLog>) -> Result<bool> {
        let (lineage, history) = (self.lineage()?, self.history()?);
        let old_history = old.and_then(|old| old.history_even_without_state().ok());
        let old_history = old_history.unwrap_or_default();
        let old_id = old.and_then(|old| old.state().ok()).map(|state| state.log_id);
        let Some(old_id) = old_id.or(old_history.origin()) else {
            // With no log to compare, only what every excerpt has in common can show a mistake.
            let is_bare = self.state()?.checkpoint.is_none() && !self.consumers().exist()?;
            return Ok(lineage.has_mark() && is_bare);
        };
        let old_lineage = Lineage::new(old_id, old_history.origin());
        // An unchanged import has only its epochs in common with the exported log.
        let is_related =
            lineage.is_related_to(old_lineage) || history.shares_epoch(&old_history.links());
        Ok(!is_related || lineage.excludes(old_lineage))
    }
}

/// The cursor of an unrelated log in the log of `view`. It gets [`Error::Unmatched`] unless it is
/// known to skip nothing there.
///
/// [`Error::Unmatched`]: crate::Error::Unmatched
fn adopted(cursor: &Cursor, view: &View, is_excluded: bool) -> Cursor {
    // Across a salvage, a common record does not prove that the earlier ones are common.
    if cursor.seq == 0 || !is_excluded && view.contains(position_of(cursor)).unwrap_or(false) {
        return *cursor;
    }
    cursor.parted_after(Seq::NONE)
}

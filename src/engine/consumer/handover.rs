//! Moves cursors between a leader and its replica, so that consumers survive a failover.
//!
//! A replica keeps its leader's cursors as `consumer-NAME.leader`, in the format of a cursor file.
//! While a follower keeps them current they hold no records, because the replica frees only what
//! its leader has freed. Nor do those that came with a backup or from an archive. Promotion and
//! demotion rename the files, which needs no disk space.
//!
//! A cursor that arrives late repeats records. One that is ahead of the promoted replica has a
//! trail, so its consumer learns exactly which records it must undo.
//!
//! A replica can have consumers of its own under the same names. They never change the leader's
//! cursors, here or further down a cascade. Promotion keeps one cursor for each name.

use std::collections::BTreeMap;

use crate::engine::consumer::cursor_file::{CursorDir, CursorFile, begun_in};
use crate::engine::consumer::hold::Intent;
use crate::engine::consumer::registry::{ConsumerInfo, Consumers};
use crate::engine::consumer::view::ConsumedLog;
use crate::engine::read::tail::{Span, TailFrom};
use crate::error::{ConsumerError, Error, Result};
use crate::format::{CURSOR_BYTES, Cursor, CursorRole};
use crate::segment::name::{ConsumerFile, replica_name};
use crate::seq::Seq;

/// A leader's consumers by name; `None` for a cursor that cannot be read.
pub(crate) type Cursors = BTreeMap<String, Option<Cursor>>;

impl Consumers {
    pub(super) fn of_leader(&self) -> CursorDir {
        CursorDir { kind: ConsumerFile::Leader, ..self.0.dir.clone() }
    }

    /// Like [`list`](Self::list), for the cursors that a replica has received from its leader, or
    /// had before it was demoted. They are compared with the replica's records, so one that is
    /// ahead of the replica has [`Error::Diverged`].
    ///
    /// ```
    /// use ringwal::Log;
    ///
    /// let dir = tempfile::tempdir()?;
    /// drop(Log::open(dir.path())?.consumer("billing")?);
    /// let consumers = Log::builder(dir.path()).demote()?.consumers();
    /// assert!(consumers.list()?.is_empty());
    /// assert_eq!(consumers.list_of_leader()?[0].name, "billing");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// As [`list`](Self::list).
    pub fn list_of_leader(&self) -> Result<Vec<ConsumerInfo>> {
        Consumers(ConsumedLog { dir: self.of_leader(), ..self.0.clone() }).list()
    }

    /// How many of `oldest`, the first segments of a replica, the leader's cursors do not need.
    pub(crate) fn released_by_leader(&self, oldest: &[Span]) -> Result<usize> {
        let leader = Consumers(ConsumedLog { dir: self.of_leader(), log: None, ..self.0 });
        Ok(leader.released(oldest, Intent::Free)?.segments)
    }

    /// The cursors for the follower `name`.
    pub(crate) fn cursors_for(&self, name: &str) -> Result<Cursors> {
        let mut all = self.with_those_of_leader()?;
        // Further up a cascade, the follower's name may be that of a consumer.
        all.retain(|other, it| {
            other != name || it.is_some_and(|it| it.role == CursorRole::Consumer)
        });
        Ok(all)
    }

    /// The cursors that the log passes on. A replica passes on its leader's, and those of its own
    /// whose names the leader does not use.
    pub(super) fn with_those_of_leader(&self) -> Result<Cursors> {
        let dir = &self.0.dir;
        // In this order, a promotion that renames the files meanwhile hides none of them.
        let mut of_leader = self.of_leader().read_all()?;
        // An earlier release leaves these files behind when it promotes a replica.
        if !of_leader.is_empty() && !dir.files()?.contains(&replica_name(dir.shard)) {
            of_leader.clear();
        }
        let all = dir.read_all()?.into_iter().chain(of_leader);
        Ok(all.map(|(name, read)| (name, read.ok())).collect())
    }

    /// Makes sure that the leader's cursors are durable as they read now. A failed or killed
    /// session may have left one only in the page cache, and an unchanged one is not stored again.
    pub(crate) fn settle_leader_cursors(&self) -> Result<()> {
        let dir = self.of_leader();
        for (name, cursor) in dir.read_all()? {
            if cursor.is_ok_and(|cursor| dir.sync(&name, &cursor).is_err()) {
                dir.unlocked(&name)?.load_or_replace()?;
            }
        }
        Ok(())
    }

    /// Durably replaces the leader's cursors. One that the leader cannot read keeps its position.
    /// After [`Error::NoSpace`], only cursors that had none yet are missing. A cursor without a
    /// position counts as damaged, so that a promotion does not make its consumer a new one.
    pub(crate) fn store_leader_cursors(&self, cursors: &Cursors) -> Result<()> {
        let dir = self.of_leader();
        let cuts = self.state()?.cuts.count();
        for name in dir.names()?.iter().filter(|name| !cursors.contains_key(*name)) {
            dir.unlocked(name)?.remove()?;
        }
        let stored: BTreeMap<_, _> = dir.read_all()?.into_iter().collect();
        let mut created = Ok(());
        for (name, cursor) in cursors {
            let Some(cursor) = *cursor else {
                if !stored.contains_key(name) {
                    dir.unlocked(name)?.mark_unknown()?;
                }
                continue;
            };
            let old = stored.get(name).and_then(|read| read.as_ref().ok());
            // Each file counts its own writes, and each log its own cuts.
            let local =
                |old: &Cursor| Cursor { generation: old.generation, cuts: old.cuts, ..cursor };
            if old.is_none_or(|old| *old != local(old)) {
                let mut file = dir.unlocked(name)?;
                file.load_or_replace()?;
                let written = file.write(Cursor { cuts, ..cursor });
                let path = dir.storage.dir().to_path_buf();
                match written.map_err(|error| error.or_no_space(path, CURSOR_BYTES as u64)) {
                    Err(error @ Error::NoSpace { .. }) => {
                        file.mark_unknown()?;
                        created = Err(error);
                    }
                    written => written?,
                }
            }
        }
        created
    }

    /// Makes the leader's cursors that came with a copy begin in this replica, which ends at
    /// `last_seq`, as they would in a copy that was made now.
    pub(crate) fn begin_copied_cursors(&self, last_seq: Seq) -> Result<()> {
        let dir = self.of_leader();
        for (name, read) in dir.read_all()? {
            let Some(cursor) = read.ok().filter(|cursor| cursor.is_carried_over) else { continue };
            let mut file = dir.unlocked(&name)?;
            file.load_or_replace()?;
            file.write(begun_in(&cursor, &self.state()?, last_seq))?;
        }
        Ok(())
    }

    /// Fails if an open consumer would stop [`take_over_cursors`](Self::take_over_cursors). A
    /// promotion asks first, because a replica that has recorded one refuses its leader.
    pub(crate) fn check_take_over(&self) -> Result<()> {
        let own = self.0.dir.names()?;
        let mut conflicts = self.of_leader().names()?.into_iter().filter(|it| own.contains(it));
        conflicts.try_for_each(|name| self.lock_if_replaced(&name).map(drop))
    }

    /// Makes the leader's consumers this log's own. Each name changes in one step, so a repeated
    /// call finishes an interrupted one.
    pub(crate) fn take_over_cursors(&self) -> Result<()> {
        for name in self.of_leader().names()? {
            match self.lock_if_replaced(&name)? {
                Some(own) => own.take_from_leader()?,
                None => self.of_leader().unlocked(&name)?.remove()?,
            }
        }
        Ok(())
    }

    /// Locks the replica's consumer `name`, unless it is to keep its own cursor.
    fn lock_if_replaced(&self, name: &str) -> Result<Option<CursorFile>> {
        let locked = match self.0.dir.lock_name(name) {
            // Nobody can create a consumer on a disk that has no space for a lock file.
            Err(error) if error.is_shortage() && !self.0.dir.names()?.contains(&name.into()) => {
                self.0.dir.unlocked(name)
            }
            locked => locked,
        };
        let is_open = matches!(locked, Err(Error::Consumer(ConsumerError::InUse { .. })));
        let readable = |dir: &CursorDir| match dir.cursor(name) {
            Err(error) if !error.is_shortage() => Ok(None),
            read => read,
        };
        if let Some(own) = readable(&self.0.dir)?
            && self.keeps_own(&own, readable(&self.of_leader())?, is_open)?
        {
            return Ok(None);
        }
        locked.map(Some)
    }

    /// Whether a promoted replica keeps its cursor `own` in place of the leader's of that name,
    /// which is `None` if it cannot be read.
    fn keeps_own(&self, own: &Cursor, leader: Option<Cursor>, is_open: bool) -> Result<bool> {
        // Nothing shows that `own` skips no record, so a consumer must get the error.
        let Some(leader) = leader else { return Ok(is_open && own.is_of_copy()) };
        let view = self.0.view(TailFrom::First)?;
        let resumes = |cursor| match view.check(None, cursor) {
            Err(error) if error.is_shortage() => Err(error),
            checked => Ok(checked.is_ok()),
        };
        let own_resumes = resumes(own)?;
        let leader_resumes = resumes(&leader)?;
        // A cursor that is over a limit may be lost at the next truncation. Its whole lag counts,
        // because the next compaction may leave all of that unneeded.
        let is_over = view.is_over_limit(own, Seq::new(own.seq), Seq::new(u64::MAX))?;
        let own_holds = own_resumes && (!is_over || self.0.is_unlimited()?);
        Ok(match (own.is_of_copy(), leader.is_of_copy()) {
            // A copy knows its position, so its cursor only has to hold enough.
            (true, true) => is_open || own_holds && (own.seq < leader.seq || !leader_resumes),
            // A copy would move a consumer's cursor past records that it has not processed.
            (true, false) => false,
            (false, true) => is_open || own_holds && !own.is_unused(),
            // The leader's consumer must learn that it has missed records, or must undo some.
            (false, false) if !leader_resumes => false,
            // A running consumer cannot be moved. It may go on if it gets, or has had, every record
            // that the leader's had yet to process.
            (false, false) if is_open => {
                let had_them = (1..=leader.seq.saturating_add(1)).contains(&own.placed_seq);
                own_resumes && (own.seq <= leader.seq || had_them)
            }
            // A consumer that has read here may have effects of its own, so the earlier cursor is
            // the one that skips nothing for either. One that was only created has none.
            (false, false) => own_holds && !own.is_unused() && own.seq < leader.seq,
        })
    }

    /// Makes this log's consumers its leader's, except those that are open. They move on at the new
    /// leader, so a cursor that stayed here would hold records, and be stale at the next promotion.
    pub(crate) fn give_up_cursors(&self) -> Result<()> {
        // A name that was given up before has since been taken by a consumer of the replica.
        let given = self.of_leader().names()?;
        for name in self.0.dir.names()?.iter().filter(|name| !given.contains(name)) {
            match self.0.dir.lock(name, false) {
                Err(Error::Consumer(ConsumerError::InUse { .. })) => {}
                locked => locked?.give_to_leader()?,
            }
        }
        Ok(())
    }
}

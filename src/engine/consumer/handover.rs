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

use crate::engine::consumer::cursor_file::{CursorDir, CursorFile, Cursors};
use crate::engine::consumer::hold::{self, Intent};
use crate::engine::consumer::moves::begun_in;
use crate::engine::consumer::precedence::{Rivals, is_ahead, keeps_own};
use crate::engine::consumer::registry::Consumers;
use crate::engine::consumer::view::ConsumedLog;
use crate::engine::read::tail::{Span, TailFrom};
use crate::error::{ConsumerError, Error, Result};
use crate::format::consumer_table::ConsumerTable;
use crate::format::{CURSOR_BYTES, Cursor, KnownCuts, Owner};
use crate::seq::Seq;

/// Whether a leader's cursor that has the name of a replica may be that of the replica's follower.
/// The replica must not keep that one: after a promotion, it would hold every record for ever.
/// Further up a cascade, the name may be an application's.
pub(super) fn may_be_follower(cursor: Option<&Cursor>) -> bool {
    !matches!(cursor, Some(Cursor { owner: Owner::Application { .. }, .. }))
}

/// Tells whether a replica follows its leader under a name.
pub(crate) type IsNamed<'a> = &'a dyn Fn(&str) -> Result<bool>;

/// A log's own cursors, and those that it has of its leader.
pub(crate) struct Handover {
    consumed: ConsumedLog,
    leader: CursorDir,
}

impl Handover {
    pub(crate) fn of(consumers: &Consumers) -> Handover {
        Handover { consumed: consumers.0.clone(), leader: consumers.0.dir.of_leader() }
    }

    /// How many of `oldest`, the first segments of a replica, the leader's cursors do not need.
    pub(crate) fn released_by_leader(&self, oldest: &[Span]) -> Result<usize> {
        Ok(hold::released(&self.consumed.of_leader(), oldest, Intent::Free)?.segments)
    }

    /// The cursors that the log passes on. A replica passes on its leader's, and those of its own
    /// whose names the leader does not use.
    pub(super) fn passed_on(&self) -> Result<Cursors> {
        // In this order, a promotion that renames the files meanwhile hides none of them.
        let mut of_leader = self.leader.cursors()?;
        // A promoted log may still have these files, which mean nothing there.
        if !of_leader.is_empty() && !self.consumed.stored().is_replica()? {
            of_leader.clear();
        }
        Ok(self.consumed.dir.cursors()?.into_iter().chain(of_leader).collect())
    }

    /// Makes sure that the leader's cursors are durable as they read now. A failed or killed
    /// session may have left one only in the page cache, and an unchanged one is not stored again.
    pub(crate) fn settle_leader_cursors(&self) -> Result<()> {
        for (name, cursor) in self.leader.cursors()? {
            if cursor.is_some_and(|cursor| self.leader.sync(&name, &cursor).is_err()) {
                self.leader.unlocked(&name)?.load_or_replace()?;
            }
        }
        Ok(())
    }

    /// Durably replaces the leader's cursors. One that the leader cannot read keeps its position.
    /// After [`Error::NoSpace`], only cursors that had none yet are missing. A cursor without a
    /// position counts as damaged, so that a promotion does not make its consumer a new one.
    pub(crate) fn store_leader_cursors(&self, cursors: &Cursors) -> Result<()> {
        let dir = &self.leader;
        let cuts = KnownCuts::of(&self.consumed.stored().state()?.cuts);
        for name in dir.names()?.iter().filter(|name| !cursors.contains_key(*name)) {
            dir.unlocked(name)?.remove()?;
        }
        let stored = dir.cursors()?;
        let mut created = Ok(());
        for (name, cursor) in cursors {
            let Some(cursor) = *cursor else {
                if !stored.contains_key(name) {
                    dir.unlocked(name)?.mark_unknown()?;
                }
                continue;
            };
            let old = stored.get(name).and_then(Option::as_ref);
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

    /// The cursors of `table`, such as an archive's, and those of the leader that may be newer.
    /// Each of those gives way once a table has caught up with it, or the replica has freed its
    /// next record.
    ///
    /// An older table is usual when a standby fetches the last records before a failover. Taken as
    /// it is, it would move a consumer back to freed records, and drop the followers and the newest
    /// consumers.
    pub(crate) fn renewed_by(
        &self,
        table: &ConsumerTable,
        is_named: IsNamed<'_>,
    ) -> Result<Cursors> {
        let first_seq = self.consumed.stored().state()?.first_seq;
        let mut cursors = table.cursors.clone();
        for (name, cursor) in &table.cursors {
            if may_be_follower(cursor.as_ref()) && is_named(name)? {
                cursors.remove(name);
            }
        }
        for (name, read) in self.leader.read_all()? {
            let is_usable =
                |it: &Cursor| !it.is_carried_over && it.seq.saturating_add(1) >= first_seq;
            let stored = match read {
                Ok(stored) if is_usable(&stored) => stored,
                // It may be the only cursor of a consumer that the table lacks.
                Err(error @ Error::Io { .. }) => return Err(error),
                _ => continue,
            };
            if cursors.get(&name).is_none_or(|new| new.is_none_or(|new| is_ahead(&stored, &new))) {
                cursors.insert(name, Some(stored));
            }
        }
        Ok(cursors)
    }

    /// Makes the leader's cursors that came with a copy begin in this replica, which ends at
    /// `last_seq`, as they would in a copy that was made now. Drops that of its own follower.
    pub(crate) fn begin_copied_cursors(&self, last_seq: Seq, is_named: IsNamed<'_>) -> Result<()> {
        let dir = &self.leader;
        for (name, read) in dir.cursors()? {
            let Some(cursor) = read.filter(|cursor| cursor.is_carried_over) else { continue };
            let mut file = dir.unlocked(&name)?;
            if may_be_follower(Some(&cursor)) && is_named(&name)? {
                file.remove()?;
                continue;
            }
            file.load_or_replace()?;
            file.write(begun_in(&cursor, &self.consumed.stored().state()?, last_seq))?;
        }
        Ok(())
    }

    /// Fails if an open consumer would stop [`take_over_cursors`](Self::take_over_cursors). A
    /// promotion asks first, because a replica that has recorded one refuses its leader.
    pub(crate) fn check_take_over(&self) -> Result<()> {
        let own = self.consumed.dir.names()?;
        let mut conflicts = self.leader.names()?.into_iter().filter(|it| own.contains(it));
        conflicts.try_for_each(|name| self.lock_if_replaced(&name).map(drop))
    }

    /// Makes the leader's consumers this log's own. Each name changes in one step, so a repeated
    /// call finishes an interrupted one.
    pub(crate) fn take_over_cursors(&self) -> Result<()> {
        for name in self.leader.names()? {
            match self.lock_if_replaced(&name)? {
                Some(own) => own.take_from_leader()?,
                None => self.leader.unlocked(&name)?.remove()?,
            }
        }
        Ok(())
    }

    /// Locks the replica's consumer `name`, unless it is to keep its own cursor.
    fn lock_if_replaced(&self, name: &str) -> Result<Option<CursorFile>> {
        let locked = match self.consumed.dir.lock_name(name) {
            // Nobody can create a consumer on a disk that has no space for a lock file.
            Err(error) if error.is_shortage() && !self.consumed.dir.has(name)? => {
                self.consumed.dir.unlocked(name)
            }
            locked => locked,
        };
        let is_open = matches!(locked, Err(Error::Consumer(ConsumerError::InUse { .. })));
        let readable = |dir: &CursorDir| match dir.cursor(name) {
            Err(error) if !error.is_shortage() => Ok(None),
            read => read,
        };
        let is_kept = match (readable(&self.consumed.dir)?, readable(&self.leader)?) {
            (Some(own), Some(leader)) => keeps_own(&self.rivals(own, leader, is_open)?),
            // Nothing shows that `own` skips no record, so a consumer must get the error.
            (Some(own), None) => is_open && own.is_of_copy(),
            (None, _) => false,
        };
        if is_kept { Ok(None) } else { locked.map(Some) }
    }

    fn rivals(&self, own: Cursor, leader: Cursor, is_open: bool) -> Result<Rivals> {
        let view = self.consumed.view(TailFrom::First)?;
        let resumes = |cursor| match view.check(None, cursor) {
            // That says nothing about the cursor.
            Err(error @ Error::Io { .. }) => Err(error),
            checked => Ok(checked.is_ok()),
        };
        let own_resumes = resumes(&own)?;
        let leader_resumes = resumes(&leader)?;
        // A cursor that is over a limit may be lost at the next truncation. Its whole lag counts,
        // because the next compaction may leave all of that unneeded.
        let is_over = view.is_over_limit(&own, Seq::new(own.seq), Seq::new(u64::MAX))?;
        let own_holds = own_resumes && (!is_over || self.consumed.is_unlimited()?);
        Ok(Rivals { own, leader, is_open, own_resumes, own_holds, leader_resumes })
    }

    /// Fails if an open consumer would stop [`give_up_cursors`](Self::give_up_cursors).
    pub(crate) fn check_give_up(&self) -> Result<()> {
        self.lock_each_to_give_up(|_| Ok(()))
    }

    /// Makes this log's consumers its leader's. They move on at the new leader, so a cursor that
    /// stayed here would hold records, and would repeat them after the next promotion. A follower
    /// or an archiver that is running stays, because it knows its own position.
    pub(crate) fn give_up_cursors(&self) -> Result<()> {
        self.lock_each_to_give_up(CursorFile::give_to_leader)
    }

    fn lock_each_to_give_up(&self, act: impl Fn(CursorFile) -> Result<()>) -> Result<()> {
        let dir = &self.consumed.dir;
        // A name that was given up before has since been taken by a consumer of the replica.
        let given = self.leader.names()?;
        for name in dir.names()?.iter().filter(|name| !given.contains(name)) {
            match dir.lock(name, false) {
                Err(Error::Consumer(ConsumerError::InUse { .. }))
                    if dir.cursor(name).is_ok_and(|it| it.is_some_and(|it| it.is_of_copy())) => {}
                locked => act(locked?)?,
            }
        }
        Ok(())
    }
}

//! Opens a [`Feed`]: compares the copy with the log, and moves the cursor to the copy's end.

use crate::engine::consumer::cursor_file::CursorFile;
use crate::engine::consumer::feed::Feed;
use crate::engine::consumer::moves::position_of;
use crate::engine::consumer::options::{ConsumerOptions, for_follower};
use crate::engine::consumer::owner::{ArchiveId, Claimant};
use crate::engine::consumer::place::{Place, place, view_after_copy};
use crate::engine::consumer::registry::Consumers;
use crate::engine::read::position::Position;
use crate::engine::read::tail::TailFrom;
use crate::error::{Error, ReplicationError, Result};
use crate::filesystem::Filesystem;
use crate::format::{Confirmation, CopyState, Cursor, Exempt, History, Owner};
use crate::kind::Kind;
use crate::segment::name::Role;
use crate::seq::Seq;
use crate::wakers::may_block;

impl Consumers {
    /// Opens the consumer `name` as a [`Feed`] for a copy that durably ends at `after`, and moves
    /// the consumer there. Without a position, the feed starts at the first retained record. The
    /// start in `options` is ignored. A new consumer has no limits unless `options` sets them.
    ///
    /// # Errors
    ///
    /// [`ReplicationError::Rewound`], [`ReplicationError::Diverged`] or [`ReplicationError::Gap`]
    /// if the log cannot continue the copy, and [`Taken`](crate::ConsumerError::Taken) for the name
    /// of an application, a follower or an archiver; these change nothing. Otherwise as
    /// [`open`](Self::open).
    pub fn feed(
        &self,
        name: &str,
        options: ConsumerOptions,
        after: Option<Position>,
    ) -> Result<Feed> {
        self.feed_with_history(name, options, after, &History::default())
    }

    /// Like [`feed`](Self::feed), for a copy that has stored the feed's [`history`](Feed::history).
    /// The copy can then be compared with the log wherever its consumer is, and after the log has
    /// freed the records in which they differ.
    ///
    /// # Errors
    ///
    /// [`ReplicationError::Superseded`] if `history` has a promotion that the log lacks. Otherwise
    /// as [`feed`](Self::feed).
    pub fn feed_with_history(
        &self,
        name: &str,
        options: ConsumerOptions,
        after: Option<Position>,
        history: &History,
    ) -> Result<Feed> {
        self.feed_for(Claimant::Feed, name, options, after, history)
    }

    /// [`feed_with_history`](Self::feed_with_history) for an archiver. Only for the archive.
    #[doc(hidden)]
    pub fn feed_for_archive(
        &self,
        archive: ArchiveId,
        name: &str,
        options: ConsumerOptions,
        after: Option<Position>,
        history: &History,
    ) -> Result<Feed> {
        self.feed_for(Claimant::Archiver(archive), name, options, after, history)
    }

    fn feed_for(
        &self,
        claimant: Claimant,
        name: &str,
        options: ConsumerOptions,
        after: Option<Position>,
        history: &History,
    ) -> Result<Feed> {
        may_block()?;
        self.require_log()?;
        let consumed = self.0.clone();
        let dir = &self.0.dir;
        if self.stored().role()? == Role::IncompleteReplica {
            let path = dir.storage.dir().to_path_buf();
            return Err(ReplicationError::Incomplete { path }.into());
        }
        if let Some(after) = after.filter(|_| matches!(dir.cursor(name), Ok(None))) {
            // Before the lock, which creates a file.
            view_after_copy(&consumed, after, history, None)?;
        }
        let mut file = claimant.claim(dir, name, CursorFile::load_or_replace)?;
        let stored = file.stored();
        let cursor = self.claimed(claimant, options, stored, after)?;
        let stays_confirmed =
            stored.zip(after).is_some_and(|(it, end)| it.is_confirmed() && it.seq <= end.seq.get());
        let cursor = cursor.with_copy(|copy: &mut CopyState| {
            copy.confirmation =
                if stays_confirmed { Confirmation::Confirmed } else { Confirmation::Unconfirmed };
            if after.is_none() {
                copy.start_seq = 0;
            }
        });
        let to = match after {
            Some(end) => Place::AfterCopy { end, history },
            None => Place::Before(TailFrom::First),
        };
        place(&consumed, &mut file, cursor, to)?;
        let mut cursor = file.current();
        let last = position_of(&cursor);
        let view = view_after_copy(&consumed, last, &History::default(), Some(cursor))?;
        // Compaction has carried the effects of a store's earlier records forward.
        let is_compacted = view.state.kind.is_some_and(Kind::compacts);
        if after.is_none() && last.seq > Seq::NONE && !is_compacted {
            cursor = cursor.with_copy(|copy| copy.start_seq = last.seq.next().get());
            file.write(cursor)?;
        }
        Ok(Feed {
            consumed,
            view,
            file,
            last,
            held: None,
            point: None,
            waiting_point: None,
            complete_at: stays_confirmed.then_some(Seq::NONE),
            copy_first_seq: Seq::NONE,
            start_seq: Seq::new(cursor.owner.copy().unwrap_or_default().start_seq),
            failure: None,
            is_remote: Filesystem::of(dir.storage.dir_file()).is_remote,
        })
    }

    /// The `stored` cursor with the owner, the limits and the exempt records that it has for
    /// a claimant whose copy ends at `after`.
    fn claimed(
        &self,
        claimant: Claimant,
        options: ConsumerOptions,
        stored: Option<Cursor>,
        after: Option<Position>,
    ) -> Result<Cursor> {
        if let Claimant::Follower { has_consumers } = claimant {
            let mut cursor = options.applied_to(stored);
            // A follower without a replica is new, unless it repeats an attempt that the log can
            // still serve. If each attempt moved the end, one that always fails would escape its
            // limits.
            let is_known = matches!(cursor.owner, Owner::Follower { .. })
                && (after.is_some()
                    || cursor.exempt != Exempt::None
                        && cursor.seq.saturating_add(1) >= self.state()?.first_seq);
            if !is_known || cursor.exempt == Exempt::UntilConnected {
                cursor.exempt = Exempt::up_to(self.appended_seq()?);
            }
            return Ok(for_follower(cursor, has_consumers));
        }
        let cursor = options.applied_to(stored.map(Cursor::without_default_limits));
        // The limits apply from now on, but not to the records that a copy of the log has held.
        let exempt = match (cursor.owner, cursor.exempt) {
            (Owner::Follower { .. }, _) => Exempt::None,
            (_, Exempt::UntilConnected) => Exempt::up_to(self.appended_seq()?),
            (_, exempt) => exempt,
        };
        let archive = match (claimant, cursor.owner) {
            (Claimant::Archiver(ArchiveId::Known(id)), _) => Some(id),
            (_, Owner::Archiver { archive, .. }) => archive,
            _ => None,
        };
        let owner = Owner::Archiver { copy: cursor.owner.copy().unwrap_or_default(), archive };
        Ok(Cursor { owner, exempt, ..cursor })
    }

    /// [`feed_with_history`](Self::feed_with_history) for a follower. If the log is a replica that
    /// only has to catch up, the error is [`ReplicationError::Connection`], so the follower waits.
    pub(crate) fn feed_for_follower(
        &self,
        name: &str,
        options: ConsumerOptions,
        after: Option<Position>,
        history: &History,
        has_consumers: bool,
    ) -> Result<Feed> {
        use ReplicationError::{Connection, Diverged, Superseded};
        let mut lags_at = None;
        // This comes first, because the replica may overtake the follower just after refusing it.
        if let Some(after) = after
            && self.stored().role()? == Role::Replica
        {
            let view = self.0.view(TailFrom::First)?;
            let last_seq = view.tail.written_seq();
            lags_at = view.history.may_lag(last_seq, history, after.seq).then_some(last_seq);
        }
        let follower = Claimant::Follower { has_consumers };
        match (self.feed_for(follower, name, options, after, history), lags_at) {
            (Err(Error::Replication(Diverged { .. } | Superseded { .. })), Some(last_seq)) => {
                let reason = format!(
                    "it is a replica that ends at record {last_seq}, and is behind this follower; \
                     let it catch up with its own leader"
                );
                Err(Connection { reason }.into())
            }
            (feed, _) => feed,
        }
    }
}

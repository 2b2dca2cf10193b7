//! Whether a leader accepts a follower's name and position, and what it replies if not.

use crate::engine::consumer::feed::Feed;
use crate::engine::read::position::Position;
use crate::error::{ConsumerError, Error, ReplicationError, Result};
use crate::format::Owner;
use crate::replication::protocol::{Reply, Standing, violation};
use crate::replication::session::{Open, Session};
use crate::seq::Seq;

impl Session {
    /// Opens the feed, unless it is open.
    pub(super) fn open(
        &mut self,
        name: &str,
        after: Option<Position>,
        durable: Position,
        replica: Option<&Standing>,
    ) -> Result<()> {
        if self.open.is_some() {
            return Ok(());
        }
        if after.is_some_and(|after| after != durable) {
            return Err(violation("it starts from a position that is not durable"));
        }
        if replica
            .is_some_and(|it| it.lock_id != 0 && it.lock_id == self.consumers.stored().lock_id())
        {
            // Both machines tend to use one path, so a wrong host name would report no lag.
            let reason = "the replica is following itself; check the leader's host and directory";
            return Err(ReplicationError::Refused { reason: reason.to_owned() }.into());
        }
        // Before the comparison, so that a cut during it voids what the follower confirms.
        let valid_at = self.consumers.now()?;
        let feed = match self.open_feed(name, after, replica) {
            Ok(feed) => feed,
            // The cursor is not that of a follower, so this one casts no doubt on it.
            Err(Error::Consumer(taken @ ConsumerError::Taken { .. })) => {
                let reason = format!("{taken} ({})", self.removal_of(name)?);
                return Err(ReplicationError::Refused { reason }.into());
            }
            Err(error) => {
                // The replica may replace a lost one, whose cursor must stop confirming records.
                self.consumers.doubt(name, after, &error)?;
                return Err(error);
            }
        };
        let acked = feed.position();
        let sent_history = None;
        let sent_cursors = None;
        self.open =
            Some(Open { feed, valid_at, acked, is_complete: false, sent_history, sent_cursors });
        // A rewind opens the feed again in the same session.
        self.is_name_known = true;
        Ok(())
    }

    fn open_feed(
        &self,
        name: &str,
        after: Option<Position>,
        replica: Option<&Standing>,
    ) -> Result<Feed> {
        self.require_unused(name, after, self.is_name_known)?;
        let history = replica.map(|it| it.history.clone()).unwrap_or_default();
        let mut feed = self.consumers.feed_for_follower(
            name,
            self.options,
            after,
            &history,
            self.has_consumers,
        )?;
        if let Some(replica) = replica {
            feed.copy_begins_at(replica.first_seq, replica.is_complete);
        }
        Ok(feed)
    }

    /// Fails if the replica, which ends at `after`, would move a consumer that may be another's.
    /// `is_own` says that it, or the replica that it replaces, has followed under that name.
    fn require_unused(&self, name: &str, after: Option<Position>, is_own: bool) -> Result<()> {
        let cursor = match self.consumers.cursor(name) {
            // The feed replaces a damaged cursor, and reports any other error.
            Err(_) if is_own => None,
            read => read?,
        };
        let Some(cursor) = cursor else { return Ok(()) };
        let next_seq = cursor.seq.saturating_add(1);
        let first_seq = self.consumers.state()?.first_seq;
        let is_free = match cursor.owner {
            // A name can be a follower's on one machine and a consumer's on the other, and a
            // promotion brings the two together. `consumers --set` alone makes an unused cursor.
            Owner::Application { .. } => is_own && cursor.was_never_used(),
            // The feed refuses it, unless it is unused.
            Owner::Archiver { .. } => true,
            _ if is_own => true,
            _ if after.is_some_and(|after| after.seq.get() == cursor.seq) => true,
            // It may be an application's. A lost one is nobody's.
            Owner::Unknown { is_copy: false, .. } => next_seq < first_seq,
            // The follower was lost, or never received a record that the log still has.
            Owner::Follower { .. } | Owner::Unknown { .. } => next_seq <= first_seq,
        };
        if is_free {
            return Ok(());
        }
        // Only the operator knows whether the other replica is lost or merely disconnected. If two
        // shared a name, a write would count as confirmed although the promoted one lacks it.
        let advice = if let Owner::Application { .. } = cursor.owner {
            "that is not a follower, so choose another name; or, if nothing uses it any more,"
        } else {
            "an additional replica needs a name of its own; if this one replaces the replica that \
             had the name, keep the name:"
        };
        let here = if is_own { " on this leader" } else { "" };
        let removal = self.removal_of(name)?;
        let reason = format!(
            "this replica has not used the name {name}{here}, and another consumer has it, at \
             record {}; {advice} remove the consumer on the leader, which can keep running \
             ({removal}), and follow again",
            cursor.seq
        );
        Err(ReplicationError::Refused { reason }.into())
    }

    /// The command that removes the consumer `name`.
    fn removal_of(&self, name: &str) -> Result<String> {
        let shard = self.consumers.state()?.shard;
        let shard = if shard == 0 { String::new() } else { format!(" --shard {shard}") };
        Ok(format!("ringwal consumers LEADER{shard} --remove {name}"))
    }

    /// The reply for an error of the feed that the follower can act on.
    pub(super) fn explain(&mut self, error: Error) -> Result<Reply> {
        let Error::Replication(cause) = &error else { return Err(error) };
        let reply = match *cause {
            ReplicationError::Rewound { seq } => {
                Reply::Rewound { seq, history: self.consumers.history()? }
            }
            ReplicationError::Gap { first_seq, .. } => Reply::Gap { first_seq },
            ReplicationError::Diverged { last_common, .. } => Reply::Diverged {
                first_seq: Seq::new(self.consumers.state()?.first_seq),
                last_common,
            },
            ReplicationError::Superseded { last_common: Some(last_common) } => {
                Reply::Superseded { last_common }
            }
            _ => return Err(error),
        };
        // The cursor is stored before the reply leaves: invariant 2 of the session.
        self.release()?;
        Ok(reply)
    }
}

//! How a follower finds the place at which its leader continues the replica, and notes how far
//! that leader is.

use std::time::Duration;

use crate::engine::consumer::feed::Update;
use crate::error::{ReplicationError, Result};
use crate::format::{Comparison, History};
use crate::replication::follower::{Session, unexpected};
use crate::replication::patience::ended;
use crate::replication::protocol::{Reply, Request, Standing};
use crate::seq::Seq;

impl Session<'_> {
    fn own_history(&self) -> Result<History> {
        if self.written.is_none() {
            return Ok(History::default());
        }
        self.replica.consumers().history()
    }

    /// Notes how far the leader is, for a warning at a promotion. This comes before the update is
    /// written to the replica, which ends at `last`, because that write may fail.
    pub(super) fn note_leader_end(&mut self, update: &Update, last: Seq) {
        match &update.batches {
            // A leader under load has always written more than it has synced. To note that would
            // cost a write for each update.
            Some(batches) => self.replica.note_leader_end(update.end_seq, batches.last().seq),
            // A killed leader withholds its last records, although it may have acknowledged them.
            None => self.replica.note_leader_end(update.written_seq, last),
        }
    }

    /// Asks the leader to compare the replica with its log, and for the first update.
    pub(super) fn resume(&mut self) -> Result<()> {
        let after = self.written;
        let durable = self.durable();
        let history = self.own_history()?;
        let mut replica = None;
        if after.is_some() {
            let own = self.replica.consumers();
            let is_complete = self.may_confirm();
            let first_seq = Seq::new(own.state()?.first_seq);
            replica =
                Some(Standing { first_seq, is_complete, lock_id: own.stored().lock_id(), history });
        }
        self.link.send(&Request::Fetch { after, durable, wait: Duration::ZERO, replica })
    }

    /// Handles a leader that cannot continue the replica. Only a rewind is not an error.
    pub(super) fn reconcile(&mut self, reply: Reply) -> Result<()> {
        if self.written.is_none() && matches!(reply, Reply::Gap { .. }) {
            // No replica exists, and the leader gives a lost consumer's name to a new one. So the
            // next session starts at the record that is then the first.
            self.leave();
            return Err(ended(
                "the leader freed its oldest records before it had sent any, as it may once it has \
                 written more than this follower's lag limit; if that repeats, raise the limit \
                 (--lag-bytes-max of ringwal ship, or the shipper's options)",
            ));
        }
        let seq = self.written.ok_or_else(unexpected)?.seq;
        let diverged = |last_common| ReplicationError::Diverged { seq, last_common };
        self.replica.leader_first_seq = match reply {
            Reply::Diverged { first_seq, .. } => first_seq,
            _ => Seq::NONE,
        };
        let error = match reply {
            Reply::Rewound { seq: cut, history } if cut < seq => {
                // The log may have been cut again before it read this history, so compare anew.
                let (history, kept) = match history.compare(seq, &self.own_history()?, seq, None) {
                    Comparison::Cut(kept) => (history, kept),
                    // The leader has found the proof in this follower's cursor.
                    Comparison::Unknown => (History::default(), cut),
                    Comparison::Diverged(common) => return Err(diverged(Some(common)).into()),
                    Comparison::Prefix => return Err(unexpected()),
                };
                self.replica.adopt_history(&history, kept)?;
                self.written = self.replica.position();
                return Ok(());
            }
            Reply::Gap { .. } if self.is_foreign => ReplicationError::OtherLog,
            Reply::Superseded { last_common } if last_common <= seq => {
                ReplicationError::Superseded { last_common: Some(last_common) }
            }
            Reply::Gap { first_seq } => {
                // The leader had at least the records that it has freed.
                self.replica.note_leader_end(first_seq.prev(), seq);
                ReplicationError::Gap { next_seq: seq.next().min(first_seq), first_seq }
            }
            Reply::Diverged { last_common: Some(common), .. } if common < seq => {
                diverged(Some(common))
            }
            Reply::Diverged { first_seq, .. } => match self.last_common(first_seq)? {
                None if self.is_foreign => ReplicationError::OtherLog,
                last_common => diverged(last_common),
            },
            _ => return Err(unexpected()),
        };
        Err(error.into())
    }

    /// Bisects for the last record that both logs have. Two histories never join again.
    fn last_common(&mut self, leader_first: Seq) -> Result<Option<Seq>> {
        let mut high = self.replica.sync()?.seq.get();
        let own = self.replica.consumers();
        let mut low = own.state()?.first_seq.max(leader_first.get());
        let mut common = None;
        while low <= high {
            let seq = Seq::new(low + (high - low) / 2);
            let Reply::Probed(theirs) = self.link.call(&Request::Probe { seq })? else {
                return Err(unexpected());
            };
            if theirs.is_some() && theirs == own.position(seq)? {
                common = Some(seq);
                low = seq.get() + 1;
            } else {
                high = seq.get() - 1;
            }
        }
        Ok(common)
    }
}

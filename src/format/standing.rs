//! How a cursor reached its position, and what that position proves. No I/O.

use super::cursor::{Branch, Confirmation, Cursor, KnownCuts};
use super::state::State;
use crate::seq::Seq;

/// How a cursor reached its position. It follows from the stored fields, so it cannot disagree with
/// them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// By a commit in this log, so the record was durable.
    Committed,
    /// An application's consumer was created or reset there.
    Placed,
    /// It came with a copy of the log, and has not been moved since.
    Carried,
    /// It came with a copy of the log that has its records only up to `after`.
    Parted { after: Seq },
    /// Its owner was not recorded, or is a copy that has not confirmed the position.
    Unknown,
}

impl Cursor {
    pub(crate) fn standing(&self) -> Standing {
        match (self.trail.branch(), self.owner.copy()) {
            (Branch::Parted { after }, _) => Standing::Parted { after },
            (Branch::New, _) => Standing::Carried,
            _ if self.is_carried_over => Standing::Carried,
            (_, None) if self.is_unused() => Standing::Placed,
            (_, None) => Standing::Committed,
            (_, Some(_)) if self.is_confirmed() => Standing::Committed,
            (_, Some(_)) => Standing::Unknown,
        }
    }

    /// Whether the log that has `state` was neither opened nor cut since it contained the position.
    pub(crate) fn is_current_in(&self, state: &State) -> bool {
        self.trail.ends_in(state.epoch()) && self.cuts == KnownCuts::of(&state.cuts)
    }

    /// Whether the position is known to be that of a follower or an archive.
    pub(crate) fn is_of_copy(&self) -> bool {
        self.owner.is_copy()
    }

    /// Whether a follower or an archive is known to have the records up to the position.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.is_of_copy()
            && self.owner.copy().is_some_and(|copy| copy.confirmation == Confirmation::Confirmed)
    }

    /// Whether the position is known to be where the consumer was created or last reset, in this
    /// log or in the one that it came from.
    pub(crate) fn is_unused(&self) -> bool {
        let seq = Seq::new(self.seq);
        seq == Seq::NONE || self.owner.placed_after() == Some(seq)
    }

    /// Whether the consumer is known to be where it was created, and never to have committed.
    pub(crate) fn was_never_used(&self) -> bool {
        self.is_unused() && self.resets == 0
    }
}

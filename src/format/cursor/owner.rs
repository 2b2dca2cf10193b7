//! Whose position a cursor is, and what is stored for each kind of owner.

use crate::seq::Seq;

/// Who moves a cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    /// The position is that of the records which it has processed. `placed_after` is the position
    /// at which the consumer was created or last reset, if that is known.
    Application { placed_after: Option<Seq> },
    /// Its replica can be copied again without a loss, unless that has consumers of its own.
    Follower { copy: CopyState, has_consumers: bool },
    /// Or any other user of a `Feed`. The log cannot repeat what such a copy misses. `archive` is
    /// the archive that it serves, if that is known.
    Archiver { copy: CopyState, archive: Option<u64> },
    /// The owner was not recorded, or the cursor has replaced a damaged one.
    /// Unless `is_copy` is set, it may be an application.
    Unknown { copy: CopyState, is_copy: bool },
}

/// What the log knows about the copy that a cursor holds records for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CopyState {
    pub(crate) confirmation: Confirmation,
    /// The first record that the copy was given.
    pub(crate) start_seq: u64,
    /// Whether the log could not continue the copy when that last connected.
    pub(crate) is_refused: bool,
}

/// Whether a copy has the records up to its cursor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Confirmation {
    /// It durably has them.
    #[default]
    Confirmed,
    /// It is incomplete, or has been seen to lack them.
    Unconfirmed,
    /// Like `Unconfirmed`, for a copy that knows of a promotion which superseded this log.
    Superseded,
}

impl Default for Owner {
    fn default() -> Owner {
        Owner::Unknown { copy: CopyState::default(), is_copy: false }
    }
}

impl Owner {
    /// Whether this is known to be a follower or an archiver.
    pub(crate) fn is_copy(self) -> bool {
        !matches!(self, Owner::Application { .. } | Owner::Unknown { is_copy: false, .. })
    }

    /// `None` for any owner but an application.
    pub(crate) fn placed_after(self) -> Option<Seq> {
        if let Owner::Application { placed_after } = self { placed_after } else { None }
    }

    /// The owner of a cursor that an application takes from this one.
    pub(crate) fn as_application(self) -> Owner {
        Owner::Application { placed_after: self.placed_after() }
    }

    /// `None` for an application.
    pub(crate) fn copy(mut self) -> Option<CopyState> {
        self.copy_mut().copied()
    }

    pub(super) fn copy_mut(&mut self) -> Option<&mut CopyState> {
        match self {
            Owner::Application { .. } => None,
            Owner::Follower { copy, .. }
            | Owner::Archiver { copy, .. }
            | Owner::Unknown { copy, .. } => Some(copy),
        }
    }
}

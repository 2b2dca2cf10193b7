//! Who owns a cursor, and who may take it.
//!
//! Whoever moves a cursor releases the records before it. So a name that is in use stays with its
//! role, and an archiver's also with its archive. The first row that matches applies:
//!
//! | the cursor | may be opened by |
//! |---|---|
//! | was never used, or its role is unknown | anybody |
//! | is an application's | an application |
//! | is a follower's | a follower; its session decides which one |
//! | is an archiver's | an archiver, unless its archive is known to be another one |
//! | is a copy's, of a release that did not record the kind | a follower, or such an archiver |
//!
//! A copy of the log forgets which archive a cursor served, because it may need a new one.

use crate::error::{ConsumerError, Result};
use crate::format::{Copier, Cursor, CursorRole};

/// What the content of an archive says about which one it is. Only for the archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArchiveId {
    /// It has no entry, so no cursor has served it.
    Empty,
    /// The entry that identifies it cannot be read.
    Unknown,
    /// A number that it keeps for good, also if it is moved.
    Known(u64),
}

/// Who is about to move a cursor.
#[derive(Clone, Copy, Debug)]
pub(super) enum Claimant {
    Application,
    Follower {
        has_consumers: bool,
    },
    /// A program's own copy, which reads a `Feed`.
    Feed,
    Archiver(ArchiveId),
}

impl Claimant {
    /// Fails if the consumer `name`, which has `cursor`, belongs to another.
    pub(super) fn require_own(self, name: &str, cursor: &Cursor) -> Result<()> {
        match self.other_owner(cursor) {
            Some(owner) => Err(ConsumerError::Taken { name: name.to_owned(), owner }.into()),
            None => Ok(()),
        }
    }

    fn other_owner(self, cursor: &Cursor) -> Option<&'static str> {
        use Claimant::{Application, Archiver, Feed, Follower};
        if is_free(cursor) {
            return None;
        }
        if cursor.role == CursorRole::Consumer {
            return (!matches!(self, Application)).then_some("an application");
        }
        let serves_another = match self {
            Archiver(ArchiveId::Empty) => {
                cursor.archive.is_some() || cursor.role == CursorRole::Copy
            }
            Archiver(ArchiveId::Known(id)) => cursor.archive.is_some_and(|own| own != id),
            Feed => cursor.archive.is_some(),
            Archiver(ArchiveId::Unknown) | Application | Follower { .. } => false,
        };
        match (cursor.copier, self) {
            (Some(Copier::Follower) | None, Follower { .. }) => None,
            (Some(Copier::Follower), _) => Some("a follower"),
            (Some(Copier::Archiver), Application | Follower { .. }) => Some("an archiver"),
            (Some(Copier::Archiver), _) => serves_another.then_some("another archive"),
            (None, Application) => Some("a follower or an archiver"),
            (None, _) => serves_another.then_some("a follower or another archive"),
        }
    }
}

/// Whether nobody is known to depend on the cursor.
fn is_free(cursor: &Cursor) -> bool {
    match cursor.role {
        CursorRole::Unknown => true,
        CursorRole::Consumer => cursor.was_never_used(),
        // A reset gives this role to a damaged cursor, and to one of unknown role.
        CursorRole::Unconfirmed if cursor.copier.is_none() => true,
        CursorRole::Unconfirmed => {
            let is_at_start = cursor.seq == cursor.start_seq.saturating_sub(1);
            is_at_start && cursor.resets == 0 && !cursor.is_carried_over && cursor.archive.is_none()
        }
        CursorRole::Copy | CursorRole::Superseded => false,
    }
}

/// Whether the records that `cursor` has passed have reached anybody who needs them. A replica
/// without consumers frees what its leader frees, so it keeps them for nobody.
pub(super) fn is_sink(cursor: &Cursor) -> bool {
    cursor.copier != Some(Copier::Follower) || cursor.has_consumers
}

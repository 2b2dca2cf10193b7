//! Who owns a cursor, and who may take it.
//!
//! Whoever moves a cursor releases the records before it. So a name that is in use stays with its
//! role, and an archiver's also with its archive. The first row that matches applies:
//!
//! | the cursor | may be opened by |
//! |---|---|
//! | was never used, or its owner is unknown | anybody |
//! | is an application's | an application |
//! | is a follower's | a follower; its session decides which one |
//! | is an archiver's | an archiver, unless its archive is known to be another one |
//! | is a copy's, of a release that did not record the kind | a follower, or such an archiver |
//!
//! A copy of the log forgets which archive a cursor served, because it may need a new one.

use crate::engine::consumer::cursor_file::{CursorDir, CursorFile};
use crate::error::{ConsumerError, Error, Result};
use crate::format::Confirmation::Unconfirmed;
use crate::format::{Cursor, Owner};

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
    /// Locks and loads the consumer `name`, which may be new. Fails if it belongs to another.
    pub(super) fn claim(
        self,
        dir: &CursorDir,
        name: &str,
        load: fn(&mut CursorFile) -> Result<Option<Cursor>>,
    ) -> Result<CursorFile> {
        // Before the lock too, which changes its file.
        self.require_claim(dir, name)?;
        let mut file = dir.lock(name, true)?;
        self.require_own(name, load(&mut file)?)?;
        Ok(file)
    }

    /// Fails if the consumer `name` is known to belong to another. Changes nothing.
    pub(super) fn require_claim(self, dir: &CursorDir, name: &str) -> Result<()> {
        let required = match dir.cursor(name) {
            Err(Error::Consumer(ConsumerError::Damaged { .. })) => Ok(()),
            read => self.require_own(name, read?),
        };
        if required.is_err() && dir.is_locked(name) {
            // This error names the owner's process.
            dir.lock(name, false)?;
        }
        required
    }

    fn require_own(self, name: &str, cursor: Option<Cursor>) -> Result<()> {
        match cursor.filter(|it| !is_free(it)).and_then(|it| self.other_owner(&it)) {
            Some(owner) => Err(ConsumerError::Taken { name: name.to_owned(), owner }.into()),
            None => Ok(()),
        }
    }

    fn other_owner(self, cursor: &Cursor) -> Option<&'static str> {
        use Claimant::{Application, Archiver, Feed, Follower};
        let serves_another = |archive: Option<u64>| match self {
            Archiver(ArchiveId::Empty) => archive.is_some() || cursor.is_confirmed(),
            Archiver(ArchiveId::Known(id)) => archive.is_some_and(|own| own != id),
            Feed => archive.is_some(),
            Archiver(ArchiveId::Unknown) | Application | Follower { .. } => false,
        };
        match (cursor.owner, self) {
            (Owner::Application { .. }, Application) => None,
            (Owner::Application { .. }, _) => Some("an application"),
            (Owner::Follower { .. }, Follower { .. }) => None,
            (Owner::Follower { .. }, _) => Some("a follower"),
            (Owner::Archiver { .. }, Application | Follower { .. }) => Some("an archiver"),
            (Owner::Archiver { archive, .. }, _) => {
                serves_another(archive).then_some("another archive")
            }
            (Owner::Unknown { .. }, Application) => Some("a follower or an archiver"),
            (Owner::Unknown { .. }, _) => {
                serves_another(None).then_some("a follower or another archive")
            }
        }
    }
}

/// Whether nobody is known to depend on the cursor.
fn is_free(cursor: &Cursor) -> bool {
    match cursor.owner {
        Owner::Application { .. } => cursor.was_never_used(),
        Owner::Unknown { copy, is_copy } => !is_copy || copy.confirmation == Unconfirmed,
        Owner::Archiver { archive: Some(_), .. } => false,
        Owner::Follower { copy, .. } | Owner::Archiver { copy, .. } => {
            copy.confirmation == Unconfirmed
                && cursor.seq == copy.start_seq.saturating_sub(1)
                && cursor.resets == 0
                && !cursor.is_carried_over
        }
    }
}

/// Whether the records that `cursor` has passed have reached anybody who needs them. A replica
/// without consumers frees what its leader frees, so it keeps them for nobody.
pub(super) fn is_sink(cursor: &Cursor) -> bool {
    !matches!(cursor.owner, Owner::Follower { has_consumers: false, .. })
}

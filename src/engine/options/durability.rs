//! The levels of durability.

use crate::error::{Error, Result};

/// The failures that an acknowledged record survives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Durability {
    /// None. The record is queued in the process's memory.
    Queued,
    /// A process crash. The operating system has the record and all earlier ones.
    ///
    /// The unsynced appends of a log that is opened at this level do not wait for another caller's
    /// sync, except when a new segment begins, when a compaction frees segments, and on [some file
    /// systems](crate::manual::file_systems). On a saturated disk, such a wait can last a few
    /// hundred milliseconds.
    Written,
    /// A power loss. The record and all earlier ones are on stable storage.
    #[default]
    Synced,
}

impl Durability {
    /// Rejects `Queued`, because a queued record cannot be read from the log yet.
    pub(crate) fn require_written(self) -> Result<()> {
        match self {
            Durability::Written | Durability::Synced => Ok(()),
            Durability::Queued => Err(Error::Option {
                name: "durability",
                value: "Queued".to_owned(),
                expected: "Written or Synced".to_owned(),
            }),
        }
    }
}

//! Reads a log's last checkpoint from `state`, without opening the log.

use std::path::Path;

use crate::engine::manifest::checkpoint::Checkpoint;
use crate::engine::manifest::state_file::StateOnDisk;
use crate::engine::recovery::live::read_state;
use crate::engine::recovery::lost_state::lost_state;
use crate::engine::recovery::recovered::list;
use crate::engine::recovery::repair::known;
use crate::error::{Error, Result};
use crate::io::StdStorage;
use crate::shard::ShardId;

impl Checkpoint {
    /// Returns the last checkpoint of the log in `dir`, if it has one. Reads no records and takes
    /// no lock, so a writer may be active.
    ///
    /// # Errors
    ///
    /// [`Error::NotALog`] if there is no such directory, [`Error::Corrupt`] if its `state`
    /// file is lost or neither slot is valid, [`Error::UnsupportedVersion`], [`Error::Io`].
    pub fn read(dir: impl AsRef<Path>) -> Result<Option<Checkpoint>> {
        Checkpoint::read_shard(dir, ShardId::SINGLE)
    }

    /// Like [`read`](Self::read), for one of several logs in the directory.
    ///
    /// # Errors
    ///
    /// As [`read`](Self::read).
    pub fn read_shard(dir: impl AsRef<Path>, shard: ShardId) -> Result<Option<Checkpoint>> {
        let storage = StdStorage::new(dir.as_ref());
        let names = list(&storage)?;
        match read_state(&storage, shard, &names)? {
            StateOnDisk::Valid(file) => Ok(Checkpoint::of(&known(file.current()))),
            StateOnDisk::Missing | StateOnDisk::Unreadable => {
                match lost_state(&storage, shard, &names)? {
                    Some(damage) => Err(Error::Corrupt(damage)),
                    None => Ok(None),
                }
            }
        }
    }
}

//! One listing of a directory for all its shards.
//!
//! Copying or replacing a shard asks for the names of its files about twenty times. If each time
//! listed the directory, the work would grow with the square of the number of shards.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::engine::recovery;
use crate::engine::recovery::live::current_state;
use crate::error::Result;
use crate::format::State;
use crate::io::{Access, StdStorage, Storage, StorageFile, StorageView};
use crate::shard::ShardId;

/// The names in a directory that no other process changes, by shard.
#[derive(Debug)]
pub(crate) struct ShardFiles {
    dir: PathBuf,
    names: BTreeMap<ShardId, Vec<String>>,
}

impl ShardFiles {
    pub(crate) fn of(dir: &Path) -> Result<ShardFiles> {
        Ok(ShardFiles { dir: dir.to_path_buf(), names: by_shard(&StdStorage::new(dir))? })
    }

    /// A storage that lists only the files of `shard`.
    pub(crate) fn storage(&self, shard: ShardId) -> StdStorage {
        StdStorage::with_names(&self.dir, self.names.get(&shard).cloned().unwrap_or_default())
    }
}

fn by_shard(storage: &dyn Storage) -> Result<BTreeMap<ShardId, Vec<String>>> {
    let mut names = BTreeMap::<_, Vec<_>>::new();
    for name in recovery::list(storage)? {
        names.entry(ShardId::of_file(&name)).or_default().push(name);
    }
    Ok(names)
}

/// Read-only access to some shards of a directory, any of which a writer may have open.
#[derive(Debug)]
pub(crate) struct ShardReaders {
    storage: Arc<dyn Storage>,
    closed: BTreeMap<ShardId, Arc<ClosedShard>>,
}

impl ShardReaders {
    pub(crate) fn of(dir: &Path, shards: impl IntoIterator<Item = ShardId>) -> Result<Self> {
        let storage: Arc<dyn Storage> = Arc::new(StdStorage::new(dir));
        // The states come first, so that any open after the listing makes one differ.
        let states = shards.into_iter().filter_map(|shard| current_state(&*storage, shard));
        let states = Vec::from_iter(states.filter(|state| state.clean));
        let mut names = by_shard(&*storage)?;
        let mut closed = BTreeMap::new();
        for state in states {
            let shard = ShardId(state.shard);
            let names = names.remove(&shard).unwrap_or_default();
            closed.insert(shard, Arc::new(ClosedShard { storage: storage.clone(), state, names }));
        }
        Ok(ShardReaders { storage, closed })
    }

    /// A path that leads to the directory for as long as this exists.
    pub(crate) fn real_path(&self) -> PathBuf {
        self.storage.real_path(".")
    }

    /// A storage that lists at least the files of `shard`.
    pub(crate) fn storage(&self, shard: ShardId) -> Arc<dyn Storage> {
        match self.closed.get(&shard) {
            Some(closed) => closed.clone(),
            None => Arc::clone(&self.storage),
        }
    }
}

/// A shard that was closed when it was listed. The names hold for as long as its `state` does,
/// except that a consumer may have been created or removed.
#[derive(Debug)]
struct ClosedShard {
    storage: Arc<dyn Storage>,
    state: State,
    names: Vec<String>,
}

impl StorageView for ClosedShard {
    fn inner(&self) -> &dyn Storage {
        &*self.storage
    }

    fn names(&self) -> Result<Vec<String>> {
        match current_state(&*self.storage, ShardId(self.state.shard)) {
            Some(state) if state == self.state => Ok(self.names.clone()),
            _ => self.storage.list(),
        }
    }

    fn open_to_read(&self, name: &str) -> Result<Box<dyn StorageFile>> {
        self.storage.open(name, Access::Read)
    }
}

//! The steps that a backup, a salvage and an import share.
//!
//! 1. The new log's directory gets its name once it is complete and durable ([`PartialDir`]).
//! 2. Before that, the log is read back from the device and verified as strictly as an open does.
//!
//! Threading: one thread.

use std::fs;
use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use crate::engine::dir::partial_dir::PartialDir;
use crate::engine::dir::target_dir;
use crate::engine::manifest::identity::{Identity, Mode};
use crate::engine::manifest::{cuts_file, history_file};
use crate::engine::read::paced::pacer_of_copy;
use crate::engine::recovery::{self, Recovered, Recovery, RecoveryPolicy};
use crate::error::{Error, Result};
use crate::format::{History, State, state_file};
use crate::io::{Access, StdStorage, Storage};
use crate::segment::name::{history_name, state_name};
use crate::shard::ShardId;

/// The directory of a new log, under its temporary name.
#[derive(Debug)]
pub(crate) struct NewDir {
    pub(super) partial: PartialDir,
    /// The source that determines the copy's owner and mode.
    pub(super) source: Option<PathBuf>,
}

impl NewDir {
    /// Starts the directory `given`, which must be missing or empty, and outside the log `source`.
    pub(crate) fn begin(given: &Path, source: Option<&Path>) -> Result<NewDir> {
        let target = target_dir::replaceable(given)?;
        if let Some(log) = source {
            target_dir::require_outside(log, &target)?;
        }
        let partial = PartialDir::beside(given, target)?;
        create_dir(&partial.content())?;
        Ok(NewDir { partial, source: source.map(Path::to_path_buf) })
    }

    /// The storage for the log: the directory itself, or a new one in it.
    pub(crate) fn storage(&self, inner: Option<&str>) -> Result<StdStorage> {
        let content = self.partial.content();
        let Some(inner) = inner else { return Ok(StdStorage::new(content)) };
        let dir = content.join(inner);
        create_dir(&dir)?;
        Ok(StdStorage::new(dir))
    }

    /// Paces `storage`, which is in this directory, while the source takes appends.
    pub(crate) fn paced(&self, storage: StdStorage, shard: ShardId) -> StdStorage {
        let source = self.source.as_deref();
        let pacer = source.and_then(|source| pacer_of_copy(source, shard, storage.dir_file()?));
        storage.with_pacer(pacer)
    }

    /// Renames the directory to its final name, durably.
    pub(crate) fn finish(self) -> Result<()> {
        StdStorage::new(self.partial.content()).sync_dir()?;
        self.partial.finish(self.source.as_deref())
    }
}

fn create_dir(dir: &Path) -> Result<()> {
    fs::create_dir(dir).map_err(|error| Error::io("create", dir, error))
}

/// Verifies a log as strictly as an open does.
pub(crate) fn verify(storage: &dyn Storage, shard: ShardId) -> Result<Recovered> {
    let policy = RecoveryPolicy::Strict;
    let any = Identity::default();
    recovery::recover(storage, shard, policy, &any, Mode::ReadOnly, &mut |_| Ok(()))
}

/// Gives a new log its history, whose newest epoch says how the log was made. [`complete`] syncs
/// the file.
pub(crate) fn store_history(
    storage: &dyn Storage,
    state: &mut State,
    history: &History,
) -> Result<()> {
    state.set_epoch(history.id());
    // An open log may go without a history. A copy without this epoch could pass for its source.
    let no_space = |error: Error| error.or_no_space(storage.dir().to_path_buf(), 0);
    let name = history_name(ShardId(state.shard));
    let file = storage.open(&name, Access::Create).map_err(no_space)?;
    file.write_at(&history_file::new_file(history), 0).map_err(no_space)
}

/// Creates the `state` file of a new log, syncs all its files, and reads them back. Fails unless
/// the log has exactly the given records.
pub(crate) fn complete(
    storage: &dyn Storage,
    shard: ShardId,
    state: Option<&State>,
    seqs: RangeInclusive<u64>,
    records: u64,
) -> Result<Recovery> {
    if let Some(state) = state {
        cuts_file::store(storage, state)?;
        let file = storage.open(&state_name(shard), Access::Create)?;
        // After the first generation, an empty slot would count as a torn one.
        let before = State { generation: state.generation - 1, ..state.clone() };
        file.write_at(&state_file(state, Some(&before).filter(|it| it.generation > 0)), 0)?;
    }
    for name in storage.list()? {
        // The other shards of a backup are already durable.
        if ShardId::of_file(&name) != shard {
            continue;
        }
        let file = storage.open(&name, Access::Write)?;
        let bytes = file.bytes()?;
        file.sync().map_err(|e| e.or_no_space(storage.dir().join(&name), bytes))?;
        // Read it back from the device, not from the page cache.
        file.drop_cache();
    }
    storage.sync_dir()?;
    let failed =
        |what: String| Error::io("read a new copy back", storage.dir(), io::Error::other(what));
    let back = verify(storage, shard)?.report;
    if let Some(damage) = back.corruption {
        return Err(failed(damage.to_string()));
    }
    if (back.first_seq.get()..=back.last_seq.get()) != seqs || back.records != records {
        let (first, last) = seqs.into_inner();
        return Err(failed(format!(
            "it has records {} to {}, and should have {first} to {last}",
            back.first_seq.get(),
            back.last_seq.get()
        )));
    }
    Ok(back)
}

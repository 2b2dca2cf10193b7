//! Reads the cursors of consumers, which their owners may be writing, and what they prove.
//!
//! A cursor that cannot be read counts as damaged, and only an operator can end that. So a call
//! that fails is repeated first, and so is a read that finds damage.

use crate::engine::manifest::state_file::StateOnDisk;
use crate::error::Result;
use crate::error::retry::retried;
use crate::format::{CURSOR_BYTES, Cursor, CursorError, Standing, State};
use crate::io::{Access, Storage, StorageFile};
use crate::segment::name::{ConsumerFile, Role};
use crate::shard::ShardId;

const TRIES_MAX: usize = 3;

/// The last record that a consumer has committed since the last open or cut of a log that has
/// `state` and the files `names`; 0 if there is none. A consumer gets only durable records, so this
/// one was durable. Any other cursor may be of another branch.
pub(crate) fn committed_seq(storage: &dyn Storage, state: &State, names: &[String]) -> Result<u64> {
    if state.cutting {
        return Ok(0);
    }
    let mut seq = 0;
    let shard = ShardId(state.shard);
    for name in names.iter().filter(|name| ConsumerFile::Cursor.parse(shard, name).is_some()) {
        match open_cursor(storage, name, Access::Read).and_then(|file| read_cursor(&*file)) {
            Ok(Ok((it, _))) if it.standing() == Standing::Committed && it.is_current_in(state) => {
                seq = seq.max(it.seq);
            }
            Err(error) if error.is_shortage() => return Err(error),
            // A damaged cursor proves nothing, and must not stop the service.
            _ => {}
        }
    }
    Ok(seq)
}

/// [`committed_seq`] for a scan. It must be read before the segments, which a writer may extend.
pub(super) fn proof_among(
    storage: &dyn Storage,
    found: &StateOnDisk,
    names: &[String],
) -> Result<u64> {
    let StateOnDisk::Valid(file) = found else { return Ok(0) };
    let state = file.current();
    match Role::of(ShardId(state.shard), |marker| names.contains(marker)) {
        Role::Log => committed_seq(storage, state, names),
        // A replica has its leader's epochs, so a cursor may be from before it was rewound, and it
        // fetches a lost end again.
        Role::Replica | Role::IncompleteReplica => Ok(0),
    }
}

pub(crate) fn open_cursor(
    storage: &dyn Storage,
    file_name: &str,
    access: Access,
) -> Result<Box<dyn StorageFile>> {
    retried(TRIES_MAX, || storage.open(file_name, access))
}

/// The current cursor of a file, and its slot.
pub(crate) fn read_cursor(file: &dyn StorageFile) -> Result<Result<(Cursor, usize), CursorError>> {
    let mut bytes = [0; CURSOR_BYTES];
    // A read can overlap writes of both slots.
    for _ in 0..TRIES_MAX {
        let len = retried(TRIES_MAX, || file.read_at(&mut bytes, 0))?;
        match Cursor::newest(&bytes[..len]) {
            Err(CursorError::Damaged) => {}
            found => return Ok(found),
        }
    }
    Ok(Err(CursorError::Damaged))
}

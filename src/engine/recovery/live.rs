//! Rules for reading a log without its lock, while another process may change it.
//!
//! A reader cannot read several files atomically, and may even read a block while it is being
//! written. A healthy log can therefore look damaged, so a reader confirms a finding before it
//! reports it.
//!
//! A listing can miss a segment that is named while it runs. So a tail or a fast open, which trusts
//! the names, lists again.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::engine::manifest::state_file::{StateFile, StateOnDisk};
use crate::engine::recovery::recovered::list;
use crate::error::{Corruption, CorruptionKind, Error, Result};
use crate::format::State;
use crate::io::Storage;
use crate::segment::name::{segments_among, state_name};
use crate::seq::Seq;
use crate::shard::ShardId;

/// Maximum number of attempts to get a consistent view of a log.
pub(super) const TRIES_MAX: u32 = 100;

/// Damage or a missing file that a second attempt has to confirm.
#[derive(PartialEq)]
pub(crate) enum Suspect {
    Damage { path: PathBuf, offset: u64, first_seq: Seq, kind: CorruptionKind },
    MissingFile(PathBuf),
}

impl From<&Corruption> for Suspect {
    fn from(&Corruption { ref path, offset, first_seq, kind, .. }: &Corruption) -> Suspect {
        Suspect::Damage { path: path.clone(), offset, first_seq, kind }
    }
}

/// What the previous attempt found, and the log's cut count after it.
#[derive(Default)]
pub(crate) struct Suspicion(Option<(Suspect, u64)>);

impl Suspicion {
    /// Notes what an attempt has found, and returns whether that is confirmed.
    ///
    /// It is if the previous attempt found it at the same position, and the writer did not truncate
    /// those records in between: repeated calls of `truncate_after` can produce the same false
    /// finding twice.
    pub(crate) fn confirms(&mut self, storage: &dyn Storage, shard: ShardId, it: Suspect) -> bool {
        let affected_from = match &it {
            Suspect::Damage { first_seq, .. } => first_seq.get(),
            Suspect::MissingFile(_) => u64::MAX,
        };
        let cuts = current_state(storage, shard).map(|state| state.cuts).unwrap_or_default();
        let is_confirmed = self.0.take().is_some_and(|(before, count)| {
            before == it
                && cuts.lowest_since(count, 0).is_none_or(|last_kept| last_kept >= affected_from)
        });
        self.0 = Some((it, cuts.count()));
        is_confirmed
    }
}

/// Runs `attempt`, which returns its result and any damage that it found, until it finds no damage
/// or a [`Suspicion`] confirms the damage.
///
/// # Errors
///
/// The error of `attempt`; a missing file needs the same confirmation as damage. If no two attempts
/// agree, [`changes_all_the_time`].
pub(crate) fn retry_until_stable<T>(
    storage: &dyn Storage,
    shard: ShardId,
    mut attempt: impl FnMut() -> Result<(T, Option<Corruption>)>,
) -> Result<T> {
    let mut suspicion = Suspicion::default();
    for _ in 0..TRIES_MAX {
        let (suspect, result) = match attempt() {
            Ok((found, None)) => return Ok(found),
            Ok((found, Some(damage))) => (Suspect::from(&damage), Ok(found)),
            Err(Error::Io { op, path, source }) if source.kind() == ErrorKind::NotFound => {
                (Suspect::MissingFile(path.clone()), Err(Error::Io { op, path, source }))
            }
            Err(error) => return Err(error),
        };
        if suspicion.confirms(storage, shard, suspect) {
            return result;
        }
    }
    Err(changes_all_the_time(storage.dir()))
}

/// The segments before the last one of `listed` that the listing has missed, in ascending order.
///
/// A listing is not atomic. Of two segments that are named while it runs, it can show only the
/// later one, and a reader that trusts the names would then report the other as missing. Segments
/// are named in order, so a second listing shows all that precede the last one of the first.
pub(crate) fn missed_segments(
    storage: &dyn Storage,
    shard: ShardId,
    listed: &[(u64, String)],
) -> Result<Vec<(u64, String)>> {
    let Some(last) = listed.last() else { return Ok(Vec::new()) };
    let mut again = segments_among(shard, list(storage)?);
    again.retain(|segment| segment < last && listed.binary_search(segment).is_err());
    Ok(again)
}

/// The error when no two attempts agreed.
pub(crate) fn changes_all_the_time(dir: &Path) -> Error {
    Error::io("read", dir, io::Error::other("a writer changes it all the time; try again"))
}

/// Opens `state` read-only. A slot that is being written looks torn, so a torn or unreadable file
/// is read again until two reads agree.
pub(crate) fn read_state(
    storage: &dyn Storage,
    shard: ShardId,
    names: &[String],
) -> Result<StateOnDisk> {
    let mut previous = None;
    for _ in 0..TRIES_MAX {
        let found = StateFile::open(storage, shard, names, false)?;
        let generation = match &found {
            StateOnDisk::Valid(file) if file.was_torn() => Some(file.current().generation),
            StateOnDisk::Unreadable => None,
            StateOnDisk::Valid(_) | StateOnDisk::Missing => return Ok(found),
        };
        if previous.replace(generation) == Some(generation) {
            return Ok(found);
        }
    }
    Err(changes_all_the_time(storage.dir()))
}

/// The current state, if it can be read.
pub(crate) fn current_state(storage: &dyn Storage, shard: ShardId) -> Option<State> {
    match read_state(storage, shard, &[state_name(shard)]) {
        Ok(StateOnDisk::Valid(file)) => Some(file.current().clone()),
        _ => None,
    }
}

/// Fails if the log was deleted, replaced or rolled back between the states `before` and `now`.
pub(crate) fn check_same_log(
    storage: &dyn Storage,
    shard: ShardId,
    before: &State,
    now: &State,
) -> Result<()> {
    storage.check_place().map_err(|error| match &error {
        Error::Io { source, .. }
            if matches!(source.kind(), ErrorKind::NotFound | ErrorKind::Other) =>
        {
            replaced(storage.dir(), "its path no longer leads to the same `state` file")
        }
        _ => error,
    })?;
    // The two slots are not read atomically, so one read can return an outdated state.
    let is_same = is_successor(before, now)
        || current_state(storage, shard).is_some_and(|now| is_successor(before, &now));
    match is_same {
        true => Ok(()),
        false if before.log_id != now.log_id => {
            Err(replaced(storage.dir(), "its `state` file belongs to another log"))
        }
        false => Err(replaced(storage.dir(), "its `state` file does not follow from the last one")),
    }
}

/// Whether a writer can get from `before` to `now`.
pub(crate) fn is_successor(before: &State, now: &State) -> bool {
    now == before
        || now.log_id == before.log_id
            && now.generation > before.generation
            && now.first_seq >= before.first_seq
            // Only a cut lowers the durable watermark.
            && (now.cuts.count(), now.last_seq) >= (before.cuts.count(), before.last_seq)
}

/// The error for a reader whose log is no longer the one that it opened.
pub(crate) fn replaced(dir: &Path, evidence: &str) -> Error {
    let message = format!(
        "the log was deleted, moved, replaced or rolled back: {evidence}; records that were read \
         may no longer be in it, so verify the log and start reading again"
    );
    Error::io("follow", dir, io::Error::other(message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::Witness;
    use crate::io::mem::Memory;

    fn damage(offset: u64) -> Corruption {
        let (kind, witness) = (CorruptionKind::Damaged, Witness::LaterBatch);
        Corruption::new("wal", offset, (Seq::FIRST, Seq::FIRST), kind, witness)
    }

    fn missing(name: &str) -> Error {
        Error::io("open", name, ErrorKind::NotFound.into())
    }

    // Checks promise 19.
    #[test]
    fn damage_and_missing_files_are_reported_if_two_consecutive_attempts_agree() {
        let (memory, shard) = (Memory::default(), ShardId::SINGLE);
        let run = |attempts: Vec<Result<(u8, Option<Corruption>)>>| {
            let mut attempts = attempts.into_iter();
            let result = retry_until_stable(&memory, shard, || attempts.next().unwrap());
            (result.map_err(|error| error.to_string()), attempts.len())
        };
        assert_eq!(run(vec![Ok((1, None))]), (Ok(1), 0));
        let other_places = vec![Ok((1, Some(damage(1)))), Ok((2, Some(damage(2)))), Ok((3, None))];
        assert_eq!(run(other_places), (Ok(3), 0));
        let same = vec![Ok((1, Some(damage(1)))), Ok((2, Some(damage(1)))), Ok((3, None))];
        assert_eq!(run(same), (Ok(2), 1));
        let gone = |names: [&str; 2]| names.map(|name| Err(missing(name))).into_iter();
        let truncated = gone(["a", "b"]).chain([Ok((3, None))]).collect();
        assert_eq!(run(truncated), (Ok(3), 0));
        assert!(run(gone(["a", "a"]).collect()).0.unwrap_err().contains("open failed on a"));
        let mut offset = 0;
        let never = retry_until_stable(&memory, shard, || {
            offset += 1;
            Ok(((), Some(damage(offset))))
        });
        assert!(never.unwrap_err().to_string().contains("all the time"));
    }
}

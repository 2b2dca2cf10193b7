//! Replaces shards of a log inside their directory, and keeps the old files in a subdirectory.
//!
//! The directory itself stays, so it does not matter whether it is a symbolic link, the root of a
//! volume or encrypted, or what else it contains. Every command that replaces a log takes these
//! steps, through a [`Replacement`]:
//!
//! 1. It finishes what a command of its kind has left unfinished. That needs only the directory,
//!    so it works even if the backup or the leader is gone.
//! 2. If that has put the wanted log in place, it is done.
//! 3. Otherwise it locks the shards, and makes the new log in a private subdirectory, with any call
//!    that makes a copy. Until that is complete, durable and verified, the old log is unchanged.
//! 4. It exchanges the files. After a crash in that, each shard is the old log, the new one, or
//!    refuses to open.
//!
//! | file | job |
//! |---|---|
//! | `request` | what a caller asks for, and what it gets |
//! | `draft` | the new log, from its empty directory to the exchange |
//! | `locks` | keeps writers and followers out, and finds open consumers |
//! | `swap` | the order of an exchange, which survives a crash |
//! | `step` | the single changes of files |
//! | `maker` | whose exchange was interrupted, and whether its log is the wanted one |
//! | `old_logs` | the subdirectories with replaced logs |
//!
//! Threading: one thread.

mod draft;
mod locks;
pub(crate) mod maker;
pub(crate) mod old_logs;
mod request;
mod step;
mod swap;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use crate::engine::Log;
use crate::engine::copy::replace::draft::Draft;
use crate::engine::copy::replace::locks::Locks;
use crate::engine::copy::replace::maker::Maker;
use crate::engine::copy::replace::swap::Swap;
use crate::engine::dir::log_dir::find_log_dir;
use crate::engine::dir::look::{exists, is_directory};
use crate::engine::options::Builder;
use crate::error::{Error, Result};
use crate::io::{StdStorage, Storage};
use crate::segment::name::{is_harmless, is_replacement, lock_name};
use crate::shard::ShardId;
use crate::wakers::block_on;

pub use request::{NewLog, Replaced};

/// The error of a call that makes a new log.
pub trait MakeError: From<Error> {
    /// The log's own error in it, if it is one.
    fn log_error(&mut self) -> Option<&mut Error>;
}

#[doc(hidden)]
impl MakeError for Error {
    fn log_error(&mut self) -> Option<&mut Error> {
        Some(self)
    }
}

/// One run of a command that replaces a log.
#[derive(Debug)]
pub struct Replacement {
    /// The directory as the caller has named it.
    given: PathBuf,
    maker: Maker,
    command: String,
    finished: Vec<Replaced>,
}

impl Replacement {
    /// Finishes the replacements in `dir` that a command of this kind has begun for `shard`, or for
    /// any shard. Call this before you read anything else. An open that finds this run interrupted
    /// will advise `command`.
    ///
    /// # Errors
    ///
    /// [`Error::Locked`], [`ConsumerError::InUse`](crate::ConsumerError::InUse),
    /// [`Error::NoSpace`], [`Error::Io`].
    pub fn new(
        dir: &Path,
        shard: Option<ShardId>,
        maker: Maker,
        command: String,
    ) -> Result<Replacement> {
        let is_own = |swap: &Swap| {
            let first = *swap.guarded.first().expect("only an exchange with a guard has a maker");
            let has_shard = shard.is_none_or(|shard| swap.shards().contains(&shard));
            Ok(has_shard && Maker::of(swap, first)? == maker)
        };
        let finished = settle(dir, is_own).map_err(|error| explained(error, dir))?;
        Ok(Replacement { given: dir.to_path_buf(), maker, command, finished })
    }

    /// The interrupted replacements that are now finished, each with the shards that it had yet to
    /// put in place. One that was only not tidied up has none.
    pub fn finished(&self) -> &[Replaced] {
        &self.finished
    }

    /// The result of the interrupted replacement, if there was one and `is_wanted` accepts each of
    /// these shards. The caller then has nothing left to do.
    ///
    /// # Errors
    ///
    /// As [`Builder::verify`].
    pub fn done(
        &self,
        new: &NewLog,
        mut is_wanted: impl FnMut(ShardId, Builder) -> Result<bool>,
    ) -> Result<Option<Replaced>> {
        let concerns = |done: &&Replaced| {
            done.shards.is_empty() || done.shards.iter().any(|shard| new.shards.contains(shard))
        };
        let Some(done) = self.finished.iter().rfind(concerns) else { return Ok(None) };
        for &shard in &new.shards {
            let log = Log::builder(&done.dir).shard(shard);
            // The interruption may be weeks old, and the reason for this run may be new damage.
            let is_sound = match log.clone().verify() {
                Ok(found) => found.corruption.is_none() && !found.state_missing,
                Err(Error::Replacing { .. } | Error::NotALog { .. }) => false,
                Err(error) => return Err(error),
            };
            if !is_sound || !is_wanted(shard, log)? {
                return Ok(None);
            }
        }
        Ok(Some(Replaced::of(&done.dir, &new.shards, done.old_dir.clone())))
    }

    /// Locks the shards, and calls `make` with a missing or empty directory. If that returns true,
    /// the log that it has made there must be closed, durable and verified, and is put in place.
    /// Otherwise nothing changes.
    ///
    /// # Errors
    ///
    /// Those of `make` and of [`new`](Self::new). [`Error::Replacing`] if another kind of command
    /// was interrupted; [`Error::NotALog`] if the directory has only other files;
    /// [`Error::OtherKind`] and [`Error::OtherLabel`]. The log is then as it was, but after
    /// [`Error::Io`] it may refuse to open until the command is repeated.
    pub async fn run<E: MakeError, F: Future<Output = Result<bool, E>>>(
        &self,
        new: &NewLog,
        make: impl FnOnce(PathBuf) -> F,
    ) -> Result<Option<Replaced>, E> {
        let replaced = async {
            if !exists(&self.given)? {
                // There is nothing to keep, so the copy can simply get the directory's name.
                if !make(self.given.clone()).await? {
                    return Ok(None);
                }
                return Ok(Some(Replaced::of(&find_log_dir(&self.given)?, &new.shards, None)));
            }
            if self.maker == Maker::Restore {
                // Any other command may leave the log as it finds it, and would then hide what the
                // interrupted one had to report, such as a salvage's loss.
                settle(&self.given, |swap| Ok(!swap.guarded.is_disjoint(&new.shards)))?;
            }
            let draft = Draft::begin(&self.given, new)?;
            if !make(draft.dir()).await? {
                return Ok(None);
            }
            Ok(Some(draft.finish(&self.command)?))
        };
        replaced.await.map_err(|error| explained(error, &self.given))
    }

    /// Like [`run`](Self::run), for a `make` that blocks.
    ///
    /// # Errors
    ///
    /// As [`run`](Self::run).
    pub fn run_blocking<E: MakeError>(
        &self,
        new: &NewLog,
        make: impl FnOnce(&Path) -> Result<bool, E>,
    ) -> Result<Option<Replaced>, E> {
        block_on(self.run(new, |dir| async move { make(&dir) }))
    }

    /// Fails unless `dir` has nothing but what an empty directory or a killed replacement leaves.
    ///
    /// # Errors
    ///
    /// [`Error::NotEmpty`], [`Error::Io`].
    pub fn require_vacant(dir: &Path) -> Result<()> {
        let inner = find_log_dir(dir)?;
        for path in [dir, &inner] {
            let is_left = |name: &String| {
                is_harmless(name)
                    || is_replacement(name)
                    || *name == lock_name(ShardId::of_file(name))
                    || path.join(name) == inner
            };
            if let Some(found) = StdStorage::new(path).list()?.into_iter().find(|it| !is_left(it)) {
                return Err(Error::NotEmpty { path: path.to_path_buf(), found });
            }
        }
        Ok(())
    }
}

/// Finishes or undoes the exchanges in `given` that `is_own` selects, and tidies up those that have
/// no guard. Returns those that have put their log in place.
fn settle(given: &Path, is_own: impl Fn(&Swap) -> Result<bool>) -> Result<Vec<Replaced>> {
    let dir = find_log_dir(given)?;
    let mut finished = Vec::new();
    if !is_directory(&dir)? {
        return Ok(finished);
    }
    for swap in Swap::all(&dir)? {
        let has_guard = !swap.guarded.is_empty();
        if has_guard && !is_own(&swap)? {
            continue;
        }
        // A shard that is in place may be in use again, and no file of it moves.
        let shards = if swap.is_moving { swap.guarded.clone() } else { swap.shards() };
        let mut locks = match Locks::take(&dir, &shards) {
            // The exchange is about to begin, or its shards are in use again.
            Err(Error::Locked { .. } | Error::Consumer(_)) if !has_guard => continue,
            locks => locks?,
        };
        // The process that had the locks may have come further.
        let Some(swap) = swap.again()? else { continue };
        if swap.goes_on() {
            swap.finish()?;
            locks.keep_files();
            finished.push(Replaced::of(&dir, &swap.guarded, Some(swap.aside)));
        } else {
            swap.undo()?;
        }
    }
    Ok(finished)
}

/// Makes a full disk name the replaced logs, which the operator may have forgotten.
fn explained<E: MakeError>(mut error: E, given: &Path) -> E {
    if let Some(error) = error.log_error() {
        old_logs::name_in(error, given);
    }
    error
}

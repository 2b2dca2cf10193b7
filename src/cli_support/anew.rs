//! `--start-anew`: replaces a replica that cannot continue with a new copy of its source.

use std::path::{Path, PathBuf};

use crate::cli_support::kept::kept_consumers;
use crate::cli_support::replaced::describe;
use crate::cli_support::{MakeError, Maker, NewLog, Replacement, log_dir};
use crate::error::{Error, ReplicationError, Result};
use crate::io::Disk;
use crate::shard::ShardId;
use crate::wakers::block_on;
use crate::{Builder, Log, Replaced};

/// The permission to replace a replica once.
///
/// Drop it as soon as the replica has continued. A later divergence, such as a leader that comes
/// back with an empty log, is news to the operator, and the replica may then be the only copy.
#[derive(Debug)]
pub struct Anew {
    replacement: Replacement,
    dir: PathBuf,
    shard: ShardId,
    say: fn(&str),
}

impl Anew {
    /// Finishes an interrupted replacement of the replica in `dir`. `command` is the one to repeat
    /// after an interruption, and `say` prints one line of the report.
    ///
    /// # Errors
    ///
    /// As [`Replacement::new`].
    pub fn new(dir: &Path, shard: ShardId, command: String, say: fn(&str)) -> Result<Anew> {
        let replacement = Replacement::new(dir, Some(shard), Maker::Follower, command)?;
        let anew = Anew { replacement, dir: dir.to_path_buf(), shard, say };
        for done in anew.replacement.finished() {
            if !done.shards.is_empty() {
                anew.report(done);
            }
        }
        Ok(anew)
    }

    /// Whether the log is damaged on the disk. Ask this before opening it: an open can take a good
    /// copy from the page cache, and it refuses a log that is not a replica, although a damaged one
    /// cannot be demoted. The open reports any other error.
    pub fn is_damaged(&self) -> bool {
        let disk = Disk::keeping_cache(&log_dir(&self.dir));
        self.log(&self.dir).verify_disk(&disk, |_| ()).is_ok_and(|it| it.corruption.is_some())
    }

    /// Whether `error` shows that only a new replica can follow the source.
    pub fn is_needed(&self, error: &Error) -> bool {
        use ReplicationError::{Diverged, Gap, LateStart, OtherLog, Superseded};
        matches!(
            error.root_cause(),
            Error::Corrupt(_)
                | Error::OutOfRange { op: "rewind", .. }
                | Error::Replication(
                    Diverged { .. } | Gap { .. } | LateStart { .. } | OtherLog | Superseded { .. },
                )
        )
    }

    /// Replaces the replica with the one that `copy` makes and closes in the directory that it is
    /// given. Returns false, and changes nothing, if `copy` does because that one is not complete.
    ///
    /// # Errors
    ///
    /// As [`Replacement::run`].
    pub async fn replace<E: MakeError, F: Future<Output = Result<bool, E>>>(
        self,
        new: &NewLog,
        copy: impl FnOnce(PathBuf) -> F,
    ) -> Result<bool, E> {
        let anew = &self;
        let make = |dir: PathBuf| async move {
            (anew.say)("anew:     the replica cannot continue, so a new one is made beside it");
            if !copy(dir.clone()).await? {
                return Ok(false);
            }
            match anew.log(&dir).verify()?.corruption {
                Some(damage) => Err(E::from(Error::Corrupt(damage))),
                None => Ok(true),
            }
        };
        let Some(done) = self.replacement.run(new, make).await? else { return Ok(false) };
        self.report(&done);
        Ok(true)
    }

    /// Like [`replace`](Self::replace), for a `copy` that blocks.
    ///
    /// # Errors
    ///
    /// As [`replace`](Self::replace).
    pub fn replace_blocking<E: MakeError>(
        self,
        copy: impl FnOnce(&Path) -> Result<bool, E>,
    ) -> Result<bool, E> {
        let new = NewLog::from(self.shard);
        block_on(self.replace(&new, |dir| async move { copy(&dir) }))
    }

    fn log(&self, dir: &Path) -> Builder {
        Log::builder(log_dir(dir)).shard(self.shard)
    }

    fn report(&self, done: &Replaced) {
        let kept = kept_consumers(&self.dir, &done.shards).unwrap_or_default();
        describe(done).lines().chain(kept.lines()).for_each(self.say);
        (self.say)("next:     Omit --start-anew from now on, and start the replica's consumers.");
    }
}

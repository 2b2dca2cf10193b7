//! What a caller asks of a replacement, and what it gets.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::engine::consumer::replaced::DisplacedCursor;
use crate::engine::copy::replace::locks::stored_log;
use crate::engine::dir::look::exists;
use crate::engine::dir::shard_files::ShardFiles;
use crate::engine::manifest::summary::LogIdentity;
use crate::error::Result;
use crate::kind::Kind;
use crate::shard::ShardId;

/// What [`Log::restore`](crate::Log::restore) has done.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Replaced {
    /// The directory that has the log's files.
    pub dir: PathBuf,
    /// The shards that have a new log, ascending.
    pub shards: Vec<ShardId>,
    /// The subdirectory that has the old files, unless there were none. It opens as a log, and
    /// stays until you delete it.
    pub old_dir: Option<PathBuf>,
    /// The positions in the new log that gave way to later ones of an unrelated old log. It is
    /// empty if the call has only finished an interrupted one.
    pub displaced: Vec<DisplacedCursor>,
    /// The shards whose new log is not known to be a copy of the old one, ascending. It is another
    /// log, a salvage, an edited import or an excerpt of an archive, so it may lack records that a
    /// backup would have. If there was no old log, a shard is listed only if it may be an excerpt.
    pub unrelated: Vec<ShardId>,
}

impl Replaced {
    pub(super) fn of(dir: &Path, shards: &BTreeSet<ShardId>, aside: Option<PathBuf>) -> Replaced {
        // The work is done, so a failed look must not make it fail, nor hide the old log.
        let old_dir = aside.filter(|aside| exists(aside).unwrap_or(true));
        let shards = Vec::from_iter(shards.iter().copied());
        let unrelated =
            unrelated(dir, &shards, old_dir.as_deref()).unwrap_or_else(|_| shards.clone());
        Replaced { dir: dir.to_path_buf(), shards, old_dir, displaced: Vec::new(), unrelated }
    }
}

/// Compares the logs where they are now, so that a repeated call reports what an interrupted one
/// would have.
fn unrelated(dir: &Path, shards: &[ShardId], old_dir: Option<&Path>) -> Result<Vec<ShardId>> {
    let (new_files, old_files) = (ShardFiles::of(dir)?, old_dir.map(ShardFiles::of).transpose()?);
    let mut found = Vec::new();
    for &shard in shards {
        let old = old_files.as_ref().map(|files| stored_log(files, shard));
        if stored_log(&new_files, shard).is_unrelated_to(old.as_ref())? {
            found.push(shard);
        }
    }
    Ok(found)
}

/// What is known of a new log before it is made.
#[derive(Clone, Debug, Default)]
pub struct NewLog {
    pub(crate) shards: BTreeSet<ShardId>,
    pub(crate) kind: Option<Kind>,
    pub(crate) identities: Vec<LogIdentity>,
    /// The backup that it is a copy of, and whose rights limit its own.
    #[cfg_attr(not(unix), allow(dead_code, reason = "only Unix has modes"))]
    pub(crate) source: Option<PathBuf>,
}

#[doc(hidden)]
impl From<ShardId> for NewLog {
    fn from(shard: ShardId) -> NewLog {
        NewLog { shards: BTreeSet::from([shard]), ..NewLog::default() }
    }
}

#[doc(hidden)]
impl From<LogIdentity> for NewLog {
    fn from(identity: LogIdentity) -> NewLog {
        NewLog { kind: identity.kind, identities: vec![identity], ..identity.shard.into() }
    }
}

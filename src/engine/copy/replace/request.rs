//! What a caller asks of a replacement, and what it gets.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::engine::consumer::replaced::DisplacedCursor;
use crate::engine::dir::look::exists;
use crate::engine::manifest::summary::LogIdentity;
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
}

impl Replaced {
    pub(super) fn of(dir: &Path, shards: &BTreeSet<ShardId>, aside: Option<PathBuf>) -> Replaced {
        // The work is done, so a failed look must not make it fail, nor hide the old log.
        let old_dir = aside.filter(|aside| exists(aside).unwrap_or(true));
        let shards = shards.iter().copied().collect();
        Replaced { dir: dir.to_path_buf(), shards, old_dir, displaced: Vec::new() }
    }
}

/// What is known of a new log before it is made.
#[derive(Clone, Debug, Default)]
pub struct NewLog {
    pub(crate) shards: BTreeSet<ShardId>,
    pub(crate) kind: Option<Kind>,
    pub(crate) identities: Vec<LogIdentity>,
    /// Whether its files get the rights of a source other than the replaced log.
    #[cfg_attr(not(unix), allow(dead_code, reason = "only Unix has modes"))]
    pub(crate) has_rights: bool,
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

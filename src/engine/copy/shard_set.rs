//! Which shards a directory has, and which it should have.
//!
//! The router and the commands take both from here, so that a directory which passes a check also
//! opens.

use std::collections::BTreeSet;
use std::path::Path;

use crate::engine::{Log, recovery};
use crate::error::Result;
use crate::error::retry::twice;
use crate::io::StdStorage;
use crate::kind::LABEL_BYTES;
use crate::segment::name::{has_log, history_name};
use crate::shard::ShardId;

/// The label in which a router stores its number of shards.
pub(crate) fn label_of(count: u16) -> [u8; LABEL_BYTES] {
    let text = format!("of-{count:05}");
    std::array::from_fn(|at| text.as_bytes()[at])
}

/// The number of shards in a label, if it is a router's.
pub(crate) fn count_in(label: [u8; LABEL_BYTES]) -> Option<u16> {
    str::from_utf8(&label).ok()?.strip_prefix("of-")?.parse().ok()
}

/// The shards that have files in a directory.
#[derive(Debug)]
pub struct ShardSet<'a> {
    dir: &'a Path,
    /// Those with a `state` file or a segment.
    logs: BTreeSet<ShardId>,
    /// Those with a history. It is written after `state`, so it proves that a log was there. Other
    /// files do not: a refused open can leave a lock file.
    histories: BTreeSet<ShardId>,
}

impl ShardSet<'_> {
    /// Lists `dir`.
    ///
    /// # Errors
    ///
    /// [`NotALog`](crate::Error::NotALog) if it is no directory; [`Io`](crate::Error::Io).
    pub fn of(dir: &Path) -> Result<ShardSet<'_>> {
        let mut set = ShardSet { dir, logs: BTreeSet::new(), histories: BTreeSet::new() };
        // Some callers leave a failure to the listing that follows theirs, so none may be a passing
        // one.
        for name in twice(|| recovery::list(&StdStorage::new(dir)))? {
            let shard = ShardId::of_file(&name);
            if set.has(shard) {
                continue;
            }
            if name == history_name(shard) {
                set.histories.insert(shard);
            } else if has_log(shard, &[name]) {
                set.logs.insert(shard);
            }
        }
        Ok(set)
    }

    /// The shards that have a `state` file or a segment.
    pub fn logs(&self) -> &BTreeSet<ShardId> {
        &self.logs
    }

    /// Whether the shard has a `state` file or a segment.
    pub fn has(&self, shard: ShardId) -> bool {
        self.logs.contains(&shard)
    }

    /// The number of shards in a shard's label. A `state` that cannot be read has none; verifying
    /// or opening that shard reports it.
    pub fn count_of(&self, shard: ShardId) -> Option<u16> {
        count_in(Log::builder(self.dir).shard(shard).consumers().state().ok()?.label)
    }

    /// The first shard that has a router's label, and the number in it. That is the directory's
    /// count.
    pub fn count(&self) -> Option<(ShardId, u16)> {
        self.logs.iter().find_map(|&shard| Some((shard, self.count_of(shard)?)))
    }

    /// Every shard that has files or that the directory's count includes.
    pub fn expected(&self) -> BTreeSet<ShardId> {
        let counted = self.count().into_iter().flat_map(|(_, count)| 0..count);
        counted.map(ShardId).chain(self.logs.union(&self.histories).copied()).collect()
    }
}

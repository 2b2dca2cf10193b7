//! [`ShardRouter`]: maps keys to shards, and keeps the number of shards from changing.

use std::path::{Path, PathBuf};

use crate::engine::Log;
use crate::engine::consumer::registry::Consumers;
use crate::engine::copy::shard_set::{ShardSet, count_in, label_of};
use crate::engine::dir::look::exists;
use crate::engine::options::between;
use crate::error::{Error, ReplicationError, Result};
use crate::kind::{LABEL_BYTES, NO_LABEL};
use crate::replication::shard_creation::{self, Creation, places};
use crate::segment::name::{SHARDS_INCOMPLETE, state_name};
use crate::seq::Seq;
use crate::shard::ShardId;

/// Maps a key to one of a fixed number of shards.
///
/// The shard of a key is the first 8 bytes of its BLAKE3 hash, read as a little-endian number,
/// modulo the count. This mapping never changes. For example, the key `abc` is in shard 4 of 8, and
/// in shard 44 of 1,000.
///
/// ```
/// use ringwal::Log;
/// use ringwal::replication::ShardRouter;
///
/// let dir = tempfile::tempdir()?;
/// let open = |shard, label| Log::builder(dir.path()).shard(shard).label(label).open();
/// let router = ShardRouter::new(4)?;
/// let logs = router.open(dir.path(), open)?;
/// logs[usize::from(router.shard_of("customer-17").get())].append("paid")?;
/// drop(logs);
/// assert!(ShardRouter::new(8)?.open(dir.path(), open).is_err());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardRouter {
    count: u16,
}

impl ShardRouter {
    /// A router for the shards `0..count`.
    ///
    /// # Errors
    ///
    /// [`Error::Option`] if `count` is 0.
    pub fn new(count: u16) -> Result<ShardRouter> {
        between("shard_count", count.into(), 1..=u16::MAX.into())?;
        Ok(ShardRouter { count })
    }

    /// The number of shards.
    pub fn count(self) -> u16 {
        self.count
    }

    /// The shard of a key.
    pub fn shard_of(self, key: impl AsRef<[u8]>) -> ShardId {
        let hash = blake3::hash(key.as_ref());
        let number = u64::from_le_bytes(std::array::from_fn(|at| hash.as_bytes()[at]));
        ShardId((number % u64::from(self.count)) as u16)
    }

    /// Opens or creates every shard in `dir`, and returns them in order. `open` must pass both of
    /// its arguments to the builder: the label, such as `of-00008`, stores the count. If `open`
    /// also sets [`create_if_missing`](crate::Builder::create_if_missing) to false, all shards must
    /// exist, and none is created.
    ///
    /// Until all shards exist, the directory has the empty file `shards.incomplete`, so that the
    /// next call finishes an interrupted creation. Without that file, a missing shard is an error.
    ///
    /// # Errors
    ///
    /// [`ReplicationError::ShardCount`], before any shard is opened, if `dir` has another number of
    /// shards. That number is in the label of shard 0 or, if that has none, of the first shard that
    /// has one. A log with records and no label counts as one shard. [`Error::OtherLabel`] if
    /// `open` did not set the label. [`Error::NotALog`], before any shard is opened, if one has
    /// vanished, or if there are several and none has a label. [`Error::Io`] or [`Error::NoSpace`]
    /// if a creation cannot be recorded. Otherwise the first error of `open`.
    pub fn open<T>(
        self,
        dir: impl AsRef<Path>,
        open: impl FnMut(ShardId, [u8; LABEL_BYTES]) -> Result<T>,
    ) -> Result<Vec<T>> {
        let dir = dir.as_ref();
        if let Some((path, found)) = self.stored_count(dir)?
            && found != self.count
        {
            return Err(ReplicationError::ShardCount { path, found, wanted: self.count }.into());
        }
        let mut creation = None;
        if !shard_creation::is_unfinished(dir)? {
            let places = places(dir);
            places.iter().try_for_each(|place| self.require_all(place))?;
            let [base, inner] = &places;
            // A single shard is created in one step.
            if self.count > 1
                && self.first_missing(base)?.is_some()
                && self.first_missing(inner)?.is_some()
            {
                creation = Some(Creation::begin(dir)?);
            }
        }
        let opened = self.open_each(dir, open);
        match (&opened, creation) {
            (Ok(_), _) => shard_creation::finish(dir)?,
            (Err(error), Some(creation)) => creation.abandon(error),
            (Err(_), None) => {}
        }
        opened
    }

    fn open_each<T>(
        self,
        dir: &Path,
        mut open: impl FnMut(ShardId, [u8; LABEL_BYTES]) -> Result<T>,
    ) -> Result<Vec<T>> {
        let wanted = label_of(self.count);
        // Shard 0 is opened alone, so that an `open` that omits the label creates no others.
        let mut shards = vec![open(ShardId::SINGLE, wanted)?];
        if let Some(path) = first_shard(dir)? {
            let found = Log::builder(&path).consumers().identity()?.label;
            if found != wanted {
                return Err(Error::OtherLabel { path, found, wanted });
            }
        }
        for shard in 1..self.count {
            shards.push(open(ShardId(shard), wanted)?);
        }
        Ok(shards)
    }

    /// The number of shards that `dir` was written with, if it is known, and the directory of their
    /// files.
    fn stored_count(self, dir: &Path) -> Result<Option<(PathBuf, u16)>> {
        let Some(path) = first_shard(dir)? else {
            for path in places(dir) {
                // A new log has no directory yet, and an event log's base need not be readable.
                if let Ok(shards) = ShardSet::of(&path)
                    && let Some((_, count)) = shards.count()
                {
                    return Ok(Some((path, count)));
                }
            }
            return Ok(None);
        };
        let log = Log::builder(&path).consumers();
        let label = log.state()?.label;
        if label != NO_LABEL {
            return Ok(count_in(label).map(|count| (path, count)));
        }
        // Shard 0 loses its label with its `state`. The count 1 would hide the other shards.
        let shards = ShardSet::of(&path)?;
        if let Some((_, count)) = shards.count() {
            return Ok(Some((path, count)));
        }
        if !is_used(&log)? {
            return Ok(None);
        }
        // The others may be unrelated logs, so the count 1 is accepted here, but not advised.
        if shards.logs().len() > 1 && self.count > 1 {
            let count = self.count;
            let reason = format!(
                "none of its shards has a router's label; if a router has written them as {count} \
                 shards, open shard 0 once with the label `of-{count:05}`"
            );
            return Err(Error::NotALog { path, reason });
        }
        Ok(Some((path, 1)))
    }

    fn first_missing(self, dir: &Path) -> Result<Option<ShardId>> {
        for shard in (0..self.count).map(ShardId) {
            if !has_state(dir, shard)? {
                return Ok(Some(shard));
            }
        }
        Ok(None)
    }

    /// Fails if a shard is missing from `dir`, unless the router has yet to use that directory.
    fn require_all(self, dir: &Path) -> Result<()> {
        let Some(missing) = self.first_missing(dir)? else { return Ok(()) };
        for shard in (0..self.count).map(ShardId) {
            if !has_state(dir, shard)? {
                continue;
            }
            let log = Log::builder(dir).shard(shard).consumers();
            let label = log.state()?.label;
            // A salvaged shard may have lost its label.
            if label == label_of(self.count) || label == NO_LABEL && is_used(&log)? {
                let count = self.count;
                let file = state_name(missing);
                let reason = format!(
                    "shard {missing} of {count} has vanished, with its file `{file}`; restore it \
                     from a backup or a replica, or to start every missing shard empty, create the \
                     file `{SHARDS_INCOMPLETE}` in this directory"
                );
                return Err(Error::NotALog { path: dir.to_path_buf(), reason });
            }
        }
        Ok(())
    }
}

/// The directory with the `state` file of shard 0, if there is one.
fn first_shard(dir: &Path) -> Result<Option<PathBuf>> {
    for place in places(dir) {
        if has_state(&place, ShardId::SINGLE)? {
            return Ok(Some(place));
        }
    }
    Ok(None)
}

fn has_state(dir: &Path, shard: ShardId) -> Result<bool> {
    exists(&dir.join(state_name(shard)))
}

/// Whether a log has records, or has had some.
fn is_used(log: &Consumers) -> Result<bool> {
    Ok(log.state()?.first_seq > 1 || log.position(Seq::FIRST)?.is_some())
}

//! [`SharedListing`]: one recent listing of a directory for all its shards in this process.
//!
//! Each shard looks for new files once a second. If each listed the directory itself, the work
//! would grow with the square of their number.
//!
//! Threading: any thread. Those that need a new listing wait for the one that makes it.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use crate::io::dir::Dir;
use crate::io::dir::fs::{FileIdentity, FileVersion};
use crate::shard::ShardId;
use crate::sync::plain::Mutex;
use crate::sys::PerProcess;

/// A listing is used for this long, however often the directory changes.
const AGE_MIN: Duration = Duration::from_secs(1);
/// No listing is used for longer, because some file systems do not update a directory's time.
const AGE_MAX: Duration = Duration::from_secs(30);
/// A directory's time may count in steps of this length, so a second change can leave it as it is.
const TIME_STEP: Duration = Duration::from_secs(2);

static LISTINGS: PerProcess<Mutex<BTreeMap<FileIdentity, Weak<SharedListing>>>> = PerProcess::new();

#[derive(Debug, Default)]
pub(crate) struct SharedListing(Mutex<Option<Listing>>);

#[derive(Debug)]
struct Listing {
    names: BTreeMap<ShardId, Vec<String>>,
    listed_at: Instant,
    /// The directory's version before the listing, and when that was first seen.
    version: FileVersion,
    version_since: Instant,
}

impl Listing {
    fn is_recent(&self, version: FileVersion, now: Instant) -> bool {
        let age = now.saturating_duration_since(self.listed_at);
        let is_unchanged =
            version == self.version && self.listed_at > self.version_since + TIME_STEP;
        age < AGE_MIN || (is_unchanged && age < AGE_MAX)
    }

    fn of_shard(&self, shard: ShardId) -> Vec<String> {
        self.names.get(&shard).cloned().unwrap_or_default()
    }
}

impl SharedListing {
    pub(crate) fn of(dir: &Dir) -> Arc<SharedListing> {
        // Only an open directory is sure to keep its identity.
        let (Some(_), Ok(entry)) = (dir.file(), dir.entry(".")) else { return Arc::default() };
        let mut listings = LISTINGS.get().lock();
        if let Some(listing) = listings.get(&entry.identity).and_then(Weak::upgrade) {
            return listing;
        }
        listings.retain(|_, listing| listing.strong_count() > 0);
        let listing = Arc::default();
        listings.insert(entry.identity, Arc::downgrade(&listing));
        listing
    }

    /// The names that may belong to `shard`.
    pub(crate) fn names(&self, dir: &Dir, shard: ShardId, now: Instant) -> io::Result<Vec<String>> {
        let version = dir.entry(".")?.version;
        let mut last = self.0.lock();
        let version_since = match &*last {
            Some(last) if last.is_recent(version, now) => return Ok(last.of_shard(shard)),
            Some(last) if last.version == version => last.version_since,
            _ => now,
        };
        let all = dir.list()?;
        // A log that is alone has nothing to share, so it need not keep its names in memory.
        if all.iter().all(|name| ShardId::of_file(name) == shard) {
            *last = None;
            return Ok(all);
        }
        let mut names = BTreeMap::<_, Vec<_>>::new();
        for name in all {
            names.entry(ShardId::of_file(&name)).or_default().push(name);
        }
        Ok(last.insert(Listing { names, listed_at: now, version, version_since }).of_shard(shard))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::dir::LISTED;

    #[test]
    fn a_directory_is_listed_once_a_second_until_it_has_settled() {
        let temp = tempfile::tempdir().unwrap();
        let create = |name| std::fs::write(temp.path().join(name), "").unwrap();
        create("state");
        let dir = Dir::new(temp.path().to_path_buf());
        let listing = SharedListing::of(&dir);
        let start = Instant::now();
        let names_at = |second| listing.names(&dir, ShardId(1), start + second * AGE_MIN).unwrap();
        let listings_at = |second| {
            LISTED.set(0);
            assert!(names_at(second).is_empty() && names_at(second).is_empty());
            LISTED.get()
        };
        assert_eq!([0, 1, 2, 3, 4, 32, 33, 34].map(listings_at), [1, 1, 1, 1, 0, 0, 1, 0]);
        create("s00001-state");
        // No time has really passed.
        dir.file().unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        assert_eq!(names_at(35), ["s00001-state"]);
    }
}

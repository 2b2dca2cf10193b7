//! Deletes the entries that no restore within the kept period needs.
//!
//! 1. The new floor is the entry that has the first record of the retention point at the start of
//!    the period. A key-value log that is never compacted therefore keeps everything.
//! 2. The floor is stored before anything is deleted, and the old floor is deleted last. So the
//!    next prune finishes an interrupted one.
//! 3. Begin entries are never deleted, because they fence earlier archivers.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use ringwal::Seq;

use crate::begin::wall_nanos;
use crate::entry::Header;
use crate::error::{Error, Result};
use crate::mutation::mutated;
use crate::store::{Archive, FLOOR, LOG};

/// The shortest period. It is well above the silence after which a writer checks its number.
const KEEP_MIN: Duration = Duration::from_hours(1);
const DELETES_PER_REQUEST: usize = 1000;

/// The result of [`Archive::prune`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pruned {
    /// The first entry that is kept, apart from begin entries.
    pub first_entry: u64,
    /// The number of entries that were deleted, or would be.
    pub entries: u64,
    /// Their total size.
    pub bytes: u64,
}

impl Archive {
    /// Keeps what is needed to restore any moment of the last `keep`, which is at least one hour,
    /// and deletes the other entries. Without `execute`, it only counts them. An archiver may be
    /// running. `progress` receives the number of entries deleted and their total.
    ///
    /// # Errors
    ///
    /// [`Error::Option`]; otherwise as [`status`](Self::status).
    pub async fn prune(
        &self,
        keep: Duration,
        execute: bool,
        progress: impl FnMut(u64, u64),
    ) -> Result<Pruned> {
        if keep < KEEP_MIN {
            return Err(Error::Option { name: "keep", expected: "at least 1 hour" });
        }
        let keep_nanos = u64::try_from(keep.as_nanos()).unwrap_or(u64::MAX);
        self.prune_before(wall_nanos().saturating_sub(keep_nanos), execute, progress).await
    }

    pub(crate) async fn prune_before(
        &self,
        nanos: u64,
        execute: bool,
        mut progress: impl FnMut(u64, u64),
    ) -> Result<Pruned> {
        let (old_floor, last) = self.open().await?;
        let floor = self.floor_for(nanos, old_floor, last).await?;
        let mut floors = BTreeSet::new();
        self.list(FLOOR, 0, |number, _| floors.extend([number])).await?;
        let done_before = floors.first().copied().unwrap_or(1).min(floor);

        let mut doomed = std::collections::BTreeMap::new();
        let note = |number, bytes| doomed.extend((number < floor).then_some((number, bytes)));
        self.list(LOG, done_before - 1, note).await?;
        let mut begin = self.header(floor).await?.previous_begin;
        while begin >= done_before && !mutated("archive_prunes_begins") {
            doomed.remove(&begin);
            begin = self.header(begin).await?.previous_begin;
        }
        let pruned = Pruned {
            first_entry: floor,
            entries: doomed.len() as u64,
            bytes: doomed.values().sum(),
        };
        if !execute || floor == done_before {
            return Ok(pruned);
        }
        // The first floor marks where the first prune starts.
        for number in [done_before, floor].into_iter().filter(|it| !floors.contains(it)) {
            self.create(&self.path(FLOOR, number), Bytes::new()).await?;
        }
        let (doomed, mut done): (Vec<_>, _) = (doomed.into_keys().collect(), 0);
        for numbers in doomed.chunks(DELETES_PER_REQUEST) {
            self.delete(numbers.iter().map(|&number| self.path(LOG, number)).collect()).await?;
            done += numbers.len() as u64;
            progress(done, pruned.entries);
        }
        floors.insert(done_before);
        self.delete(floors.range(..floor).map(|&number| self.path(FLOOR, number)).collect())
            .await?;
        Ok(pruned)
    }

    /// The first entry that a restore to the time `nanos` or later needs: invariant 1.
    async fn floor_for(&self, nanos: u64, floor: u64, last: u64) -> Result<u64> {
        let newer =
            self.first_where(floor..=last, |it: &Header| Ok(it.written_nanos > nanos)).await?;
        let number = newer.map_or(last, |newer| newer.number - 1);
        if number <= floor {
            return Ok(floor);
        }
        let entry = self.header(number).await?;
        let first_seq: Seq = entry.point.as_ref().map_or(entry.start_seq, |point| point.first_seq);
        if first_seq > entry.last.seq() || mutated("archive_prunes_by_time_alone") {
            return Ok(number);
        }
        match self.history(entry, floor, first_seq).await?.locate(first_seq).await {
            // An earlier prune kept a shorter period.
            Err(Error::NotRestorable { .. }) => Ok(floor),
            located => Ok(located?.1.number),
        }
    }
}

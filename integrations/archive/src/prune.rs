//! Deletes the entries that no restore within the kept period needs.
//!
//! 1. The new floor is the entry that has the first record of the retention point at the start of
//!    the period. A key-value log that is never compacted therefore keeps everything.
//! 2. The floor is stored before anything is deleted, and the old floor is deleted last. So the
//!    next prune finishes an interrupted one.
//! 3. Begin entries are never deleted, because they fence earlier archivers.
//! 4. An entry is before the period only if the archiver's clock and the store's both say so.
//! 5. A floor holds the header with that retention point, without which the remaining entries could
//!    not be restored if that entry were the newest and were lost.
//! 6. The entry with the consumers as of the start of the period stays, even if no record does.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use ringwal::Seq;

use crate::begin::wall_nanos;
use crate::clock::{SKEW_NANOS, skew};
use crate::download::Dated;
use crate::entry::{self, HEADER_BYTES_MAX, Header};
use crate::error::{Error, Result};
use crate::store::{Archive, FLOOR, LARGE, LOG, PACK};

/// The shortest period. It is well above the silence after which a writer checks its number.
const KEEP_MIN: Duration = Duration::from_hours(1);
const DELETES_PER_REQUEST: usize = 1000;

/// The result of [`Archive::prune`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pruned {
    /// The first entry that is kept, apart from begin entries and the rest of its pack.
    pub first_entry: u64,
    /// The number of entries that were deleted, or would be.
    pub entries: u64,
    /// Their total size, with all copies.
    pub bytes: u64,
}

/// What a prune deletes.
struct Doomed {
    /// The folders to list, and the numbers in each.
    ranges: Vec<(&'static str, Range<u64>)>,
    packs: BTreeSet<u64>,
    /// The entries that stay.
    begins: BTreeSet<u64>,
}

impl Archive {
    /// Keeps what is needed to restore any moment of the last `keep`, which is at least one hour,
    /// and deletes the other entries. Without `execute`, it only counts them. An archiver may be
    /// running. `progress` receives the number of entries deleted and their total.
    ///
    /// Where the store's own times contradict a machine's clock, more is kept, with a
    /// [notice](Self::on_notice). Checking this machine's clock takes a write, so it needs `execute`.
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
        // Write nothing into a prefix that is not an archive.
        self.open().await?;
        let now = if execute { self.earliest_now().await? } else { wall_nanos() };
        self.prune_before(now.saturating_sub(keep_nanos), execute, progress).await
    }

    pub(crate) async fn prune_before(
        &self,
        nanos: u64,
        execute: bool,
        mut progress: impl FnMut(u64, u64),
    ) -> Result<Pruned> {
        let (floor, basis) =
            self.within_bounds(|old, last| self.floor_for(nanos, old, last)).await?;
        let mut floors = BTreeSet::new();
        self.list(FLOOR, 0, |number, _| floors.extend([number])).await?;
        let done_before = floors.first().copied().unwrap_or(1).min(floor);
        let doomed = self.doomed(done_before..floor).await?;
        let (entries, bytes) = self.visit(&doomed, false, |_| ()).await?;
        let pruned = Pruned { first_entry: floor, entries, bytes };
        if !execute || floor == done_before {
            return Ok(pruned);
        }
        if floors.insert(done_before) {
            // The first floor marks where the first prune starts.
            self.create(&self.path(FLOOR, done_before), Bytes::new()).await?;
        }
        let basis = basis.map(|mut header| Bytes::from(entry::encode_header(&mut header)));
        for path in self.floor_paths(floor) {
            self.create(&path, basis.clone().unwrap_or_default()).await?;
        }
        self.visit(&doomed, true, |done| progress(done.min(entries), entries)).await?;
        let old: Vec<_> = floors.range(..floor).flat_map(|&it| self.floor_paths(it)).collect();
        self.delete(old).await?;
        Ok(pruned)
    }

    /// The first entry that a restore to the time `nanos` or later needs, and the header that says
    /// so: invariants 1, 4 and 6.
    async fn floor_for(&self, nanos: u64, floor: u64, last: u64) -> Result<(u64, Option<Header>)> {
        let is_newer = |it: &Dated| {
            Ok(it.header.written_nanos > nanos
                || it.stored_nanos > nanos.saturating_add(SKEW_NANOS))
        };
        let (older, newer) = self.bisect(floor..=last, is_newer).await?;
        if let Some(Dated { header: Header { number, written_nanos, .. }, stored_nanos }) = newer
            && skew(written_nanos.min(stored_nanos), nanos).is_some()
            && let Some(skew) = skew(0, written_nanos.abs_diff(stored_nanos))
        {
            self.notice(format_args!(
                "the archiver's time of entry {number} and the store's differ by {skew:?}, so it is \
                 kept until both are older than the period; check the archiver's clock"
            ));
        }
        let Some(Dated { header: entry, .. }) = older.filter(|it| it.header.number > floor) else {
            return Ok((floor, None));
        };
        let first_seq: Seq = entry.point.as_ref().map_or(entry.start_seq, |point| point.first_seq);
        if first_seq > entry.last.seq() {
            let consumers = self.newest_consumers(&entry, floor).await?;
            return Ok((consumers.map_or(entry.number, |(number, _)| number), Some(entry)));
        }
        match self.history(entry.clone(), floor, first_seq).await?.locate(first_seq).await {
            // An earlier prune kept a shorter period.
            Err(Error::NotRestorable { .. }) => Ok((floor, None)),
            located => Ok((located?.1.number, Some(entry))),
        }
    }

    /// The header of entry `number` as the floor holds it, if it does: invariant 5.
    pub(crate) async fn header_in_floor(&self, floor: u64, number: u64) -> Result<Option<Header>> {
        let found = self.get(self.path(FLOOR, floor), HEADER_BYTES_MAX as u64).await?;
        Ok(found.and_then(|found| Header::decode(number, &found.bytes).ok()))
    }

    /// What has to go so that the given entries are gone.
    async fn doomed(&self, mut entries: Range<u64>) -> Result<Doomed> {
        let mut packs = BTreeSet::new();
        let kept_pack = self.pack_of(entries.end);
        self.list(PACK, 0, |pack, _| packs.extend((pack < kept_pack).then_some(pack))).await?;
        let oldest = packs.first().map_or(u64::MAX, |&pack| *self.entries_of(pack).start());

        // Each header names the begin entry before it. If a header is lost, the previous one does.
        let mut begins = BTreeSet::new();
        let mut number = entries.end;
        while number > entries.start.min(oldest) {
            number = match self.readable(number).await? {
                Some(found) => found.header.previous_begin,
                None => match self.readable(number - 1).await? {
                    Some(before) => before.header.newest_begin(),
                    None => {
                        entries.start = entries.start.max(number);
                        break;
                    }
                },
            };
            begins.insert(number);
        }
        let mut ranges = vec![(LOG, entries.clone())];
        let large = self.prefix.clone().join(LARGE);
        // An archive can have been copied from a local store to another.
        if self.is_local() || self.find_listed(&large, |_| true).await?.is_some() {
            let large = (self.pack_of(entries.start)..=kept_pack).map(|pack| self.entries_of(pack));
            ranges.extend(large.map(|it| (LARGE, *it.start()..entries.end.min(it.end() + 1))));
        }
        ranges.push((PACK, 1..kept_pack));
        Ok(Doomed { ranges, packs, begins })
    }

    /// Returns the number of doomed entries and their bytes, and with `execute` deletes them. It
    /// holds one page of names at a time, because there may be many millions.
    async fn visit(
        &self,
        Doomed { ranges, packs, begins }: &Doomed,
        execute: bool,
        mut progress: impl FnMut(u64),
    ) -> Result<(u64, u64)> {
        let mut entries = 0;
        let mut bytes = 0;
        for (folder, range) in ranges {
            let is_pack = *folder == PACK;
            let count = |number| match is_pack {
                true => self.pack_entries - begins.range(self.entries_of(number)).count() as u64,
                false => u64::from(!packs.contains(&self.pack_of(number))),
            };
            let mut next = Some(range.start - 1);
            while let Some(after) = next.filter(|after| after + 1 < range.end) {
                let page;
                (page, next) = self.page(folder, after).await?;
                let is_doomed =
                    |it: &(u64, u64)| it.0 < range.end && (is_pack || !begins.contains(&it.0));
                let page: Vec<_> = page.into_iter().filter(is_doomed).collect();
                for objects in page.chunks(DELETES_PER_REQUEST) {
                    if execute {
                        let paths: Vec<_> =
                            objects.iter().map(|it| self.path(folder, it.0)).collect();
                        self.delete(paths).await?;
                    }
                    entries += objects.iter().map(|it| count(it.0)).sum::<u64>();
                    bytes += objects.iter().map(|it| it.1).sum::<u64>();
                    progress(entries);
                }
            }
        }
        Ok((entries, bytes))
    }
}

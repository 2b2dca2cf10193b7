//! Copies small entries into packs, and later sweeps the originals out of `log/`. Many small
//! objects would make a restore slow, so a pack has those of up to 32 KiB among 1,024 entries.
//!
//! 1. Every step creates an object before it deletes one, and any number of processes may take the
//!    same step. So packing can stop anywhere, and needs no lock.
//! 2. An original is deleted only after its copy was read back from the store and verified.
//! 3. It is deleted only when the store's own times show it to be an hour older than the newest
//!    entry. A writer that could still take its number has then been silent for long enough to
//!    check: invariant 4 of `writer`.
//! 4. Begin entries stay in `log/`, because they fence earlier archivers.

use std::ops::RangeInclusive;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::PutPayload;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::descriptors::REQUESTS;
use crate::download::unpack;
use crate::entry::{self, HEADER_BYTES_MAX, Header};
use crate::error::{Error, Result};
use crate::request::{Archive, DELETE};
use crate::store::{LARGE, LOG, PACK, SWEPT};
use crate::{memory, pack};

/// An original is deleted only if it is this much older than the newest entry (invariant 3).
const SWEEP_AFTER_NANOS: u64 = 3600 * 1_000_000_000;
/// How long packing retries a request, and how long it pauses after a failure.
const PACK_PAUSE: Duration = Duration::from_mins(10);

impl Archive {
    /// Copies the small entries among each 1,024 into one object, so that a restore needs few
    /// requests, and deletes the originals once they are an hour older than the newest entry. If
    /// the store forbids that, they stay, with a [notice](Self::on_notice).
    ///
    /// A running [`Archiver`](crate::Archiver) does this by itself, but does not wait for it when it
    /// is closed. The future may be dropped at any time; the next call continues.
    ///
    /// # Errors
    ///
    /// As [`status`](Self::status).
    pub async fn pack(&self) -> Result<()> {
        self.within_bounds(|floor, last| self.pack_within(floor, last)).await
    }

    async fn pack_within(&self, floor: u64, last: u64) -> Result<()> {
        // A pack is made once an entry follows it, so the newest entry is never in one.
        let first = self.pack_of(floor);
        let complete = self.pack_of(last) - 1;
        if complete < first {
            return Ok(());
        }
        let mut markers = Vec::new();
        self.list(SWEPT, 0, |pack, _| markers.push(pack)).await?;
        let unswept = markers.last().map_or(1, |swept| swept + 1).max(first);
        // A pack that was lost after its sweep is not made again. It would be empty, and would take
        // the name under which an operator puts the real one back.
        for pack in unswept.max(self.newest_pack(floor).await? + 1)..=complete {
            self.make_pack(pack).await?;
        }
        let newest = self.dated(last).await?.stored_nanos;
        let nanos = newest.saturating_sub(SWEEP_AFTER_NANOS);
        match self.sweep(unswept..=complete, markers, floor, nanos).await {
            Err(error @ Error::Store { op: DELETE, .. }) if !error.is_transient() => {
                if !self.seen.keeps_originals.swap(true, Relaxed) {
                    self.notice(format_args!("packed entries are stored twice: {error}"));
                }
                Ok(())
            }
            swept => swept,
        }
    }

    async fn make_pack(&self, pack: u64) -> Result<()> {
        let numbers = self.entries_of(pack);
        let get = |number| self.get(self.path(LOG, number), pack::ENTRY_BYTES_MAX);
        let mut starts = stream::iter(numbers.clone()).map(get).buffered(*REQUESTS).boxed();
        let mut slots = Vec::new();
        let mut copies = Vec::new();
        let mut previous = None::<Header>;
        let mut held = 0;
        for number in numbers.clone() {
            let start = starts.try_next().await?.flatten().unwrap_or_default();
            // This fails for a large entry too. Whatever is not intact stays out of the pack, where
            // it would hide an object that an operator puts back. So do both sides of a broken link.
            let header = entry::decode(number, &start.bytes).ok().map(|entry| entry.0);
            let links = previous.as_ref().zip(header.as_ref());
            let is_chained = links.is_none_or(|(before, it)| before.digest == it.previous_digest);
            if let (false, Some((size, _))) = (is_chained, slots.last_mut()) {
                *size = 0;
                _ = copies.pop();
            }
            let copy = if header.is_some() && is_chained { start.bytes } else { Vec::new() };
            held += copy.len();
            if number % *REQUESTS as u64 == 0 {
                memory::require(held)?;
            }
            slots.push((copy.len() as u32, start.stored_nanos));
            copies.push(copy);
            previous = header;
        }
        let index = pack::encode_index(*numbers.start(), &slots);
        let bytes = [index].into_iter().chain(copies).filter(|it| !it.is_empty()).map(Bytes::from);
        // If another process was first, its pack serves as well.
        self.create(&self.path(PACK, pack), PutPayload::from_iter(bytes)).await?;
        self.seen.pack.fetch_max(pack, Relaxed);
        Ok(())
    }

    /// Sweeps those of `packs` whose entries the store received before the time `nanos`, and
    /// replaces the `markers` of earlier sweeps.
    async fn sweep(
        &self,
        packs: RangeInclusive<u64>,
        mut markers: Vec<u64>,
        floor: u64,
        nanos: u64,
    ) -> Result<()> {
        for pack in packs {
            let Some(start) = self.get(self.path(PACK, pack), pack::INDEX_BYTES_MAX).await? else {
                continue;
            };
            let slots = self.index(pack, &start)?;
            if slots.iter().any(|slot| slot.stored_nanos > nanos) {
                break;
            }
            let size = slots.last().map_or(0, |slot| slot.range.end);
            let Some(whole) = self.fill(start, size).await? else { continue };
            self.sync_name(&whole).await?;
            let mut doomed = Vec::new();
            for (number, slot) in self.entries_of(pack).zip(&slots).filter(|it| it.0 >= floor) {
                let is_copied = match unpack(&whole, slot) {
                    Some(copy) => is_data(entry::decode(number, &copy.bytes).map(|it| it.0)),
                    None => self.is_local() && self.link_large(number).await?,
                };
                doomed.extend(is_copied.then(|| self.path(LOG, number)));
            }
            self.delete(doomed).await?;
            self.create(&self.path(SWEPT, pack), Bytes::new()).await?;
            let old = std::mem::replace(&mut markers, vec![pack]);
            self.delete(old.into_iter().map(|old| self.path(SWEPT, old))).await?;
        }
        Ok(())
    }

    /// Links a local data entry into the directory for its pack, so that `log/` does not grow without
    /// limit. Returns whether both names are the same file.
    async fn link_large(&self, number: u64) -> Result<bool> {
        let from = self.path(LOG, number);
        let to = self.path(LARGE, number);
        let start = self.get(from.clone(), HEADER_BYTES_MAX as u64).await?;
        if !start.is_some_and(|it| is_data(Header::decode(number, &it.bytes))) {
            return Ok(false);
        }
        if self.link(&from, &to).await? {
            return Ok(true);
        }
        // An interrupted sweep has made the link, unless the file in `log/` is another one.
        let old = self.head(&from).await?;
        let new = self.head(&to).await?;
        self.sync_name(&self.get(to, 1).await?.unwrap_or_default()).await?;
        Ok(old.zip(new).is_some_and(|(old, new)| old.e_tag == new.e_tag))
    }
}

fn is_data(header: Result<Header>) -> bool {
    header.is_ok_and(|header| header.reason.is_none())
}

/// Packs whenever the number of complete `packs` has grown. No failure affects the uploads.
pub(crate) async fn keep_packing(archive: Archive, mut packs: watch::Receiver<u64>) {
    // A refusal to delete may look like a passing failure, and must not hold up later packs.
    let archive = archive.retry_for(PACK_PAUSE);
    let mut done = 0;
    while let Ok(complete) = packs.wait_for(|&complete| complete > done).await.map(|it| *it) {
        match archive.pack().await {
            Ok(()) => done = complete,
            Err(error) => {
                archive.notice(format_args!("packing pauses for {PACK_PAUSE:?}: {error}"));
                sleep(PACK_PAUSE).await;
            }
        }
    }
}

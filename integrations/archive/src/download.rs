//! Finds entries wherever they are, and downloads many at a time within a bound on memory.
//!
//! 1. An entry gets its new place before it loses its old one. So a search that ends with the new
//!    places finds it, even while it is being packed.
//! 2. A pack is believed before `log/`, where a replaced writer may have left other bytes under a
//!    number that was swept. But an intact copy is preferred to a damaged one.

use std::ops::RangeInclusive;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;

use futures_util::stream::{self, FuturesOrdered};
use futures_util::{Stream, StreamExt};
use ringwal::replication::{Batches, ConsumerTable};

use crate::descriptors::REQUESTS;
use crate::entry::{self, BODY_BYTES_MAX, CONSUMERS_END_MAX, HEADER_BYTES_MAX, Header};
use crate::error::{Error, Result};
use crate::memory;
use crate::pack::{self, Defect, Slot};
use crate::request::{Archive, Part};
use crate::store::{LARGE, LOG, PACK};

/// The first request for an object asks for this much. The reply states the size of the rest.
const START_BYTES: u64 = 128 << 10;
/// The most bytes of entries that are downloaded ahead, and of packs, unless one is larger.
const AHEAD_BYTES: u64 = 56 << 20;
const PACK_AHEAD_BYTES: u64 = 24 << 20;
/// Memory that downloading ahead leaves for decoding and writing an entry of ordinary size.
const SPARE_BYTES: u64 = 4 * entry::ENTRY_BYTES as u64;
const OBJECT_BYTES_MAX: u64 = (HEADER_BYTES_MAX + BODY_BYTES_MAX) as u64;

/// Bytes can be damaged on their way, so an object counts as damaged only after this many downloads.
pub(crate) const DOWNLOADS_MAX: u32 = 2;

/// A header, and when the store received its entry, by the store's own clock.
#[derive(Clone, Debug)]
pub(crate) struct Dated {
    pub(crate) header: Header,
    pub(crate) stored_nanos: u64,
}

/// A verified entry.
pub(crate) struct Entry {
    pub(crate) header: Header,
    pub(crate) batches: Vec<Batches>,
    /// Its size in the store.
    pub(crate) bytes: u64,
}

/// What is known about an entry or a pack, and its object if it exists.
type Found<K> = (K, Result<Option<Part>>);

pub(crate) fn missing(entry: u64) -> Error {
    Error::Damaged { entry, problem: "is missing" }
}

fn decode(number: u64, part: Part) -> Result<Entry> {
    if part.size() > OBJECT_BYTES_MAX {
        return Err(Error::Damaged { entry: number, problem: "is larger than any entry" });
    }
    let (header, batches) = entry::decode(number, &part.bytes)?;
    Ok(Entry { header, batches, bytes: part.size() })
}

/// The entry in `slot`, unless the downloaded part of the pack lacks it.
pub(crate) fn unpack(pack: &Part, slot: &Slot) -> Option<Part> {
    let range = slot.range.clone();
    let start = range.start.checked_sub(pack.range.start)?;
    let bytes = pack.bytes.get(start as usize..(range.end - pack.range.start) as usize)?.to_vec();
    let stored_nanos = slot.stored_nanos;
    (!bytes.is_empty()).then(|| Part { range, bytes, stored_nanos, ..Part::default() })
}

impl Archive {
    /// The index of a pack; empty if it is damaged.
    pub(crate) fn index(&self, pack: u64, start: &Part) -> Result<Vec<Slot>> {
        match pack::decode_index(self.entries_of(pack), &start.bytes) {
            Err(Defect::Version(found)) => Err(Error::Version { found: found.into() }),
            index => Ok(index.unwrap_or_default()),
        }
    }

    /// The first `bytes` of an entry in one folder.
    async fn get_in(&self, folder: &str, number: u64, bytes: u64) -> Result<Option<Part>> {
        if folder != PACK {
            return self.get(self.path(folder, number), bytes).await;
        }
        let pack = self.pack_of(number);
        let Some(start) = self.get(self.path(PACK, pack), pack::INDEX_BYTES_MAX).await? else {
            return Ok(None);
        };
        self.seen.pack.fetch_max(pack, Relaxed);
        let slot =
            self.index(pack, &start)?.into_iter().nth(((number - 1) % self.pack_entries) as _);
        let Some(Slot { range, stored_nanos }) = slot.filter(|slot| !slot.range.is_empty()) else {
            return Ok(None);
        };
        let part = self.fill(Part { range, bytes: Vec::new(), ..start }, bytes).await?;
        Ok(part.map(|part| Part { stored_nanos, ..part }))
    }

    /// The folders to search for an entry, in order: invariants 1 and 2.
    fn folders_of(&self, number: u64) -> &'static [&'static str] {
        match (self.pack_of(number) <= self.seen.pack.load(Relaxed), self.is_local()) {
            _ if number == 0 => &[],
            (false, _) => &[LOG, PACK, LARGE],
            (true, false) => &[PACK, LOG, LARGE],
            (true, true) => &[PACK, LARGE, LOG, LARGE],
        }
    }

    /// Applies `check` to the first `bytes` of each copy of an entry, until one is not damaged.
    async fn search<T>(
        &self,
        folders: &[&str],
        number: u64,
        bytes: u64,
        check: impl Fn(Part) -> Result<T>,
    ) -> Result<T> {
        let mut damage = None;
        for folder in folders {
            for _ in 0..DOWNLOADS_MAX {
                let Some(mut part) = self.get_in(folder, number, bytes.min(START_BYTES)).await?
                else {
                    break;
                };
                if part.size() <= OBJECT_BYTES_MAX {
                    let Some(filled) = self.fill(part, bytes).await? else { break };
                    part = filled;
                }
                match check(part) {
                    Err(error @ Error::Damaged { .. }) => damage = damage.or(Some(error)),
                    checked => return checked,
                }
            }
        }
        Err(damage.unwrap_or(missing(number)))
    }

    pub(crate) async fn dated(&self, number: u64) -> Result<Dated> {
        let decode = |Part { bytes, stored_nanos, .. }| {
            Header::decode(number, &bytes).map(|header| Dated { header, stored_nanos })
        };
        self.search(self.folders_of(number), number, HEADER_BYTES_MAX as u64, decode).await
    }

    /// The header of an entry.
    pub(crate) async fn header(&self, number: u64) -> Result<Header> {
        Ok(self.dated(number).await?.header)
    }

    /// The consumers in an entry, if it has any.
    pub(crate) async fn consumers_in(&self, number: u64) -> Result<Option<ConsumerTable>> {
        let decode = |part: Part| entry::decode_consumers(number, &part.bytes);
        self.search(self.folders_of(number), number, CONSUMERS_END_MAX as u64, decode).await
    }

    /// An entry, verified.
    pub(crate) async fn entry(&self, number: u64) -> Result<(Header, Vec<Batches>)> {
        let Entry { header, batches, .. } = self.any_intact(number).await?;
        Ok((header, batches))
    }

    async fn any_intact(&self, number: u64) -> Result<Entry> {
        self.search(self.folders_of(number), number, u64::MAX, |it| decode(number, it)).await
    }

    /// The bytes of an entry that is too new to be swept; `None` if it does not exist.
    pub(crate) async fn download(&self, number: u64) -> Result<Option<Vec<u8>>> {
        let Some(start) = self.get(self.path(LOG, number), START_BYTES).await? else {
            return Ok(None);
        };
        Ok(self.fill(start, OBJECT_BYTES_MAX).await?.map(|part| part.bytes))
    }

    /// The index of a pack, and the start of its part with the entries `numbers`. A short restore
    /// would otherwise download a thousand entries for each one that it needs.
    async fn open_pack(
        &self,
        pack: u64,
        numbers: RangeInclusive<u64>,
    ) -> Result<Option<(Vec<Slot>, Part)>> {
        if pack > self.seen.pack.load(Relaxed) {
            return Ok(None);
        }
        let Some(mut part) = self.get(self.path(PACK, pack), START_BYTES).await? else {
            return Ok(None);
        };
        let slots = self.index(pack, &part)?;
        let wanted = self.entries_of(pack).zip(&slots).filter(|it| numbers.contains(&it.0));
        let ranges = wanted.map(|(_, slot)| slot.range.clone());
        let range = ranges.reduce(|first, last| first.start..last.end).unwrap_or_default();
        part.bytes.truncate(range.end as usize);
        part.bytes.drain(..part.bytes.len().min(range.start as usize));
        part.range = range.start..range.end.min(part.range.end);
        Ok(Some((slots, part)))
    }

    /// The given entries in order, each verified or with its damage.
    pub(crate) fn entries(
        &self,
        numbers: RangeInclusive<u64>,
    ) -> impl Stream<Item = (u64, Result<Entry>)> + Send + Unpin + '_ {
        let packs = stream::iter(self.pack_of(*numbers.start())..=self.pack_of(*numbers.end()));
        let (first, last) = numbers.clone().into_inner();
        let packs = packs.map(move |pack| async move {
            match self.open_pack(pack, first..=last).await {
                Ok(Some((slots, part))) => ((pack, slots), Ok(Some(part))),
                opened => ((pack, Vec::new()), opened.map(|_| None)),
            }
        });
        let packs = self.completed(packs.buffered(REQUESTS.div_ceil(4)), PACK_AHEAD_BYTES);
        let unpacked = packs.flat_map(move |((pack, slots), found)| {
            let numbers = numbers.clone();
            let wanted =
                self.entries_of(pack).enumerate().filter(move |it| numbers.contains(&it.1));
            stream::iter(wanted.map(move |(at, number)| {
                let found = found.as_ref().map_err(Error::clone).map(Option::as_ref);
                let copy = |part: &Part| unpack(part, slots.get(at)?);
                (number, found.map(|found| found.map(copy)))
            }))
        });
        let starts = unpacked.map(move |(number, copy)| async move {
            let folders = self.folders_of(number);
            let folders = match copy {
                Err(error) => return (number, Err(error)),
                Ok(Some(Some(copy))) => return (number, Ok(Some(copy))),
                // The pack was read, and lacks the entry.
                Ok(Some(None)) => &folders[1..],
                Ok(None) => folders,
            };
            match self.search(folders, number, START_BYTES, Ok).await {
                Err(Error::Damaged { .. }) => (number, Err(missing(number))),
                found => (number, found.map(Some)),
            }
        });
        let parts = self.completed(starts.buffered(*REQUESTS), AHEAD_BYTES);
        Box::pin(parts.then(move |(number, part)| async move {
            let entry = match part.map(|part| part.map(|part| decode(number, part))) {
                // The entry has moved during its download, or this copy is damaged.
                Ok(None | Some(Err(Error::Damaged { .. }))) => self.any_intact(number).await,
                Ok(Some(entry)) => entry,
                Err(error) => Err(error),
            };
            (number, entry)
        }))
    }

    /// Downloads the rest of each object, for as many at a time as fit into `bytes_max` and into the
    /// memory that is left.
    fn completed<'a, K: Send + 'a>(
        &'a self,
        starts: impl Stream<Item = Found<K>> + Send + 'a,
        bytes_max: u64,
    ) -> impl Stream<Item = Found<K>> + Send + 'a {
        let mut starts = starts.boxed().fuse();
        let mut running = FuturesOrdered::new();
        let mut next = None::<Found<K>>;
        let mut held = 0;
        stream::poll_fn(move |context| {
            while running.len() < *REQUESTS {
                if next.is_none()
                    && let Poll::Ready(start) = starts.poll_next_unpin(context)
                {
                    next = start;
                }
                let Some((_, start)) = &next else { break };
                let size = start.iter().flatten().map(Part::size).sum::<u64>();
                let fits = || {
                    let all = held + size;
                    all <= bytes_max
                        && (size <= START_BYTES
                            || memory::require((all + SPARE_BYTES) as _).is_ok())
                };
                let Some((key, start)) = next.take_if(|_| running.is_empty() || fits()) else {
                    break;
                };
                held += size;
                running.push_back(async move {
                    let part = match start {
                        Ok(Some(part)) if size <= OBJECT_BYTES_MAX => self.fill(part, size).await,
                        start => start,
                    };
                    (size, (key, part))
                });
            }
            match running.poll_next_unpin(context) {
                Poll::Ready(Some((size, found))) => {
                    held -= size;
                    Poll::Ready(Some(found))
                }
                Poll::Ready(None) if starts.is_done() => Poll::Ready(None),
                _ => Poll::Pending,
            }
        })
    }
}

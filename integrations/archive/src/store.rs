//! The objects of an archive: their names, and how they are created and listed.
//!
//! ```text
//! PREFIX/format        the format version
//! PREFIX/log/N         entry N
//! PREFIX/pack/K        copies of the small entries among the K-th 1,024
//! PREFIX/large/K/N     in a local store, the other entries among them, moved from log/
//! PREFIX/swept/K       empty; the originals of packs 1 to K are deleted
//! PREFIX/floor/N       the data entries before N may have been deleted
//! PREFIX/floor/N.copy  the same, in case the first is lost
//! PREFIX/clock/N       empty; exists for a moment, to read the store's clock
//! ```
//!
//! 1. "Already exists" proves nothing: the object may be absent, or be the caller's own after a lost
//!    reply. So the caller reads it.
//! 2. The newest entry and all begin entries are in `log/`.
//! 3. Nothing depends on the order of a listing.
//! 4. A listing alone proves no absence. That of a local store silently leaves out a file whose
//!    `stat` fails, and a restore would then end early. A request for the object reports the error.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use object_store::path::Path;
use object_store::{ObjectMeta, PutPayload};

use crate::cause::{GONE, LACKS, printable};
use crate::entry::{self, HEADER_BYTES_MAX, Header};
use crate::error::{Error, Result};
pub use crate::request::Archive;

const FORMAT: &str = "ringwal archive, format ";
/// The newest object is bisected until so few candidates remain that one page lists them.
const LISTED_OBJECTS: u64 = 512;
/// Larger numbers are not ours. So the last entry of any pack has a number too.
const NUMBER_MAX: u64 = 1 << 53;

/// The folders of an archive.
pub(crate) const LOG: &str = "log";
pub(crate) const PACK: &str = "pack";
pub(crate) const LARGE: &str = "large";
pub(crate) const SWEPT: &str = "swept";
pub(crate) const FLOOR: &str = "floor";
pub(crate) const CLOCK: &str = "clock";
const COPY: &str = ".copy";

fn number_in(name: &str) -> Option<u64> {
    name.trim_end_matches(COPY).parse().ok()
}

impl Archive {
    fn folder(&self, folder: &str, number: u64) -> Path {
        let path = self.prefix.clone().join(folder);
        if folder == LARGE { path.join(format!("{:020}", self.pack_of(number))) } else { path }
    }

    pub(crate) fn path(&self, folder: &str, number: u64) -> Path {
        self.folder(folder, number).join(format!("{number:020}"))
    }

    pub(crate) fn floor_paths(&self, number: u64) -> [Path; 2] {
        [self.path(FLOOR, number), self.folder(FLOOR, 0).join(format!("{number:020}{COPY}"))]
    }

    fn format_path(&self) -> Path {
        self.prefix.clone().join("format")
    }

    pub(crate) fn pack_of(&self, entry: u64) -> u64 {
        entry.div_ceil(self.pack_entries)
    }

    pub(crate) fn entries_of(&self, pack: u64) -> RangeInclusive<u64> {
        (pack - 1) * self.pack_entries + 1..=pack * self.pack_entries
    }

    /// Creates an object. Returns false if another object has its name: invariant 1. After an
    /// error, the object may exist or appear later, so retry with the same bytes.
    pub(crate) async fn create(&self, path: &Path, bytes: impl Into<PutPayload>) -> Result<bool> {
        let bytes = bytes.into();
        let mut attempts = self.attempts();
        let found = loop {
            let Some(reply) = self.put_new(path, &bytes).await? else { return Ok(true) };
            let found = self.get(path.clone(), HEADER_BYTES_MAX as u64).await?;
            let lacks = || Error::store("write to", format_args!("{LACKS}: {reply}"));
            if let Some(found) = attempts.judge(found.ok_or_else(lacks)).await? {
                break found;
            }
        };
        let is_own = |start: &[u8]| start.iter().eq(bytes.iter().flatten().take(HEADER_BYTES_MAX));
        let mut is_same = is_own(&found.bytes);
        if !is_same {
            // A damaged reply must not make an archiver believe that another has replaced it.
            let again = self.get(path.clone(), HEADER_BYTES_MAX as u64).await?;
            is_same = again.is_some_and(|again| is_own(&again.bytes));
        }
        if is_same {
            self.sync_name(&found).await?;
        }
        Ok(is_same)
    }

    /// The sizes of the first objects of `folder` after number `after`, and the number after which
    /// the listing continues. In [`LARGE`], it covers only the entries of one pack.
    pub(crate) async fn page(
        &self,
        folder: &str,
        after: u64,
    ) -> Result<(BTreeMap<u64, u64>, Option<u64>)> {
        let number = |path: &Path| {
            let number = number_in(path.filename()?)?;
            let is_ours = (after + 1..NUMBER_MAX).contains(&number)
                && (*path == self.path(folder, number) || *path == self.floor_paths(number)[1]);
            is_ours.then_some(number)
        };
        let prefix = self.folder(folder, after + 1);
        let offset = self.path(folder, after);
        let (mut page, has_more) = self.list_page(&prefix, &offset, number).await?;
        let next = page.keys().next_back().copied().filter(|_| has_more);
        // Invariant 4.
        let covered = after + 1..=next.unwrap_or(NUMBER_MAX);
        let is_covered = move |name: &str| number_in(name).is_some_and(|it| covered.contains(&it));
        for name in self.local_names(&prefix, is_covered).await? {
            let path = prefix.clone().join(name);
            if let Some(number) = number(&path)
                && !page.contains_key(&number)
                && let Some(meta) = self.head(&path).await?
            {
                page.insert(number, meta.size);
            }
        }
        Ok((page, next))
    }

    /// Calls `each` with the number and the size of every object of `folder` after number `after`.
    pub(crate) async fn list(
        &self,
        folder: &str,
        after: u64,
        mut each: impl FnMut(u64, u64),
    ) -> Result<()> {
        let mut next = Some(after);
        while let Some(after) = next {
            let page;
            (page, next) = self.page(folder, after).await?;
            page.into_iter().for_each(|(number, bytes)| each(number, bytes));
        }
        Ok(())
    }

    /// The number of an object of `folder` that was the last one at some time during the call, or
    /// `after` if there is none after it.
    pub(crate) async fn last_after(&self, folder: &str, after: u64) -> Result<u64> {
        let mut last = after;
        self.list(folder, after, |number, _| last = number).await?;
        // Invariant 4. Only these folders have consecutive numbers.
        if folder == LOG || folder == PACK {
            self.skip_ahead(folder, last, 1).await
        } else {
            Ok(last)
        }
    }

    /// [`last_after`](Self::last_after) for a folder of many consecutive numbers. The bisection only
    /// shortens the listing, so a missing object cannot hide later ones.
    async fn newest(&self, folder: &str, after: u64) -> Result<u64> {
        let near = self.skip_ahead(folder, after, LISTED_OBJECTS).await?;
        self.last_after(folder, near).await
    }

    /// Searches from `low` for an object such that the one `step_min` numbers later is missing.
    ///
    /// The steps grow until they pass the end. A reader that asked for one object after the other
    /// would never reach it beside an archiver that uploads more than one per round trip.
    async fn skip_ahead(&self, folder: &str, mut low: u64, step_min: u64) -> Result<u64> {
        let has = |number| async move {
            Ok::<_, Error>(self.head(&self.path(folder, number)).await?.is_some())
        };
        let mut step = step_min;
        while step < NUMBER_MAX / 4 && has(low + step).await? {
            low += step;
            step *= 4;
        }
        while step > step_min {
            step /= 2;
            low += if has(low + step).await? { step } else { 0 };
        }
        Ok(low)
    }

    /// The first entry that pruning has not given up.
    pub(crate) async fn floor(&self) -> Result<u64> {
        self.last_after(FLOOR, 1).await
    }

    /// The newest pack, or the one before that of `floor`.
    pub(crate) async fn newest_pack(&self, floor: u64) -> Result<u64> {
        let pack = self.newest(PACK, self.pack_of(floor) - 1).await?;
        self.seen.pack.fetch_max(pack, Relaxed);
        Ok(pack)
    }

    /// The floor and the number of the newest entry, which is 0 if there is none.
    pub(crate) async fn bounds(&self) -> Result<(u64, u64)> {
        let floor = self.floor().await?;
        let packed = self.newest_pack(floor).await? * self.pack_entries;
        let last = self.newest(LOG, packed.max(floor - 1)).await?;
        // The entry at a floor existed, so an archive with a floor is not empty.
        Ok((floor, if floor > 1 { last.max(floor) } else { last }))
    }

    /// Like [`bounds`](Self::bounds), for an archive that must have an entry.
    pub(crate) async fn open(&self) -> Result<(u64, u64)> {
        let bounds = if self.exists().await? { self.bounds().await? } else { (1, 0) };
        if bounds.1 == 0 { Err(Error::Empty) } else { Ok(bounds) }
    }

    /// Calls `read` with the [bounds](Self::open), and again if it misses an entry that a concurrent
    /// prune has deleted. Each repetition has a higher floor.
    pub(crate) async fn within_bounds<T, F: Future<Output = Result<T>>>(
        &self,
        read: impl Fn(u64, u64) -> F,
    ) -> Result<T> {
        loop {
            let (floor, last) = self.open().await?;
            match read(floor, last).await {
                Err(Error::Damaged { entry, .. })
                    if (floor..self.floor().await?).contains(&entry) => {}
                result => return result,
            }
        }
    }

    /// Whether `format` is there and intact. Fails if it names another version.
    async fn has_format(&self) -> Result<bool> {
        let found = self.get(self.format_path(), HEADER_BYTES_MAX as u64).await?;
        let text = found.as_ref().and_then(|found| str::from_utf8(&found.bytes).ok());
        match text.and_then(|text| text.strip_prefix(FORMAT)?.trim_end().parse::<u64>().ok()) {
            Some(found) if found > u64::from(entry::VERSION) => Err(Error::Version { found }),
            found => Ok(found == Some(entry::VERSION.into())),
        }
    }

    /// Checks the prefix. Returns false if it is empty.
    pub(crate) async fn exists(&self) -> Result<bool> {
        if self.has_format().await? {
            return Ok(true);
        }
        // A console creates a folder as an empty object, and people and desktops add hidden files.
        let is_content = |meta: &ObjectMeta| {
            let is_hidden = meta.location.filename().is_some_and(|name| name.starts_with('.'));
            !(meta.location == self.prefix && meta.size == 0 || is_hidden)
        };
        let mut other = self.find_listed(&self.prefix, is_content).await?;
        if other.is_none() {
            // Invariant 4. Here no name is known that could be asked for.
            other = self.find_listed(&self.prefix, is_content).await?;
        }
        let Some(other) = other else { return Ok(false) };
        // Another archiver may have created the archive between the two requests.
        if self.has_format().await? {
            return Ok(true);
        }
        // Every entry states its version too, so the newest can stand in for `format`.
        let last = self.bounds().await?.1;
        let newest = self.get(self.path(LOG, last), HEADER_BYTES_MAX as u64).await?;
        match newest.map(|newest| Header::decode(last, &newest.bytes)) {
            None | Some(Err(Error::Damaged { .. })) => {
                Err(Error::Foreign { found: printable(other.location.as_ref()) })
            }
            Some(header) => {
                header?;
                self.notice("the object \"format\" is missing or damaged; it holds no record");
                Ok(true)
            }
        }
    }

    /// Fails if the archive was deleted, or its disk unmounted. A write would start a useless one.
    pub(crate) async fn require_format(&self) -> Result<()> {
        match self.get(self.format_path(), 1).await? {
            Some(_) => Ok(()),
            None => self.prepare_to_write(true).await,
        }
    }

    /// Fails unless an archive that lacks `format` has the entry that began its timeline. Newer
    /// entries prove nothing, because an upload may have created them after the rest was deleted.
    async fn require_remains(&self) -> Result<()> {
        let newest = self.readable(self.bounds().await?.1).await?;
        match newest {
            Some(it) if self.head(&self.path(LOG, it.header.timeline_entry)).await?.is_some() => {
                Ok(())
            }
            _ => Err(Error::store("write to", GONE)),
        }
    }

    /// Makes the name of a local entry durable, with those of its folder and of earlier entries.
    /// A process that was killed may have created them without a sync.
    pub(crate) async fn sync_entry(&self, number: u64) -> Result<()> {
        if self.is_local()
            && let Some(found) = self.get(self.path(LOG, number), 1).await?
        {
            self.sync_name(&found).await?;
        }
        Ok(())
    }

    /// Creates `format` if it is missing, and checks that the store refuses to create it again.
    pub(crate) async fn prepare_to_write(&self, exists: bool) -> Result<()> {
        let path = self.format_path();
        let bytes = PutPayload::from(Bytes::from(format!("{FORMAT}{}\n", entry::VERSION)));
        if exists && self.head(&path).await?.is_none() {
            self.require_remains().await?;
            self.notice("the object \"format\" is missing, and is created again");
        }
        if exists && self.put_new(&path, &bytes).await?.is_some() {
            return Ok(());
        } else if !exists && !self.create(&path, bytes.clone()).await? {
            return Err(Error::Foreign { found: printable(path.as_ref()) });
        }
        if self.put_new(&path, &bytes).await?.is_some() {
            return Ok(());
        }
        if !exists {
            // Best effort: the credentials may not allow it.
            let _deleted = self.delete([path]).await;
        }
        Err(Error::Unconditional)
    }
}

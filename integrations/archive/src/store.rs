//! [`Archive`], and every request that it sends to its store.
//!
//! ```text
//! PREFIX/format        the format version
//! PREFIX/log/NUMBER    the entries
//! PREFIX/floor/NUMBER  empty; the data entries before NUMBER may have been deleted
//! ```
//!
//! 1. Every write is create-only. "Already exists" proves nothing: the object may be absent, or be
//!    the caller's own after a lost reply. So the caller reads it.
//! 2. Every request has a timeout, and every download a size limit.
//! 3. Nothing depends on the order of a listing.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode};
use ringwal::replication::Batches;

use crate::entry::{self, BODY_BYTES_MAX, HEADER_BYTES_MAX, Header};
use crate::error::{Error, Result, printable};
use crate::mutation::mutated;

const FORMAT: &str = "ringwal archive, format ";
/// A request may take this long, plus the time for its bytes at the rate below.
const TIMEOUT: Duration = Duration::from_secs(30);
const BYTES_PER_SECOND_MIN: u64 = 100_000;
/// The newest entry is bisected until so few candidates remain that one page lists them.
const LISTED_ENTRIES: u64 = 512;

/// The archive of one log: a prefix in an object store.
///
/// Creating the value sends no request. The async methods need a Tokio runtime with timers, except
/// for those of an [`Archiver`](crate::Archiver), which has its own.
#[derive(Clone)]
pub struct Archive {
    store: Arc<dyn ObjectStore>,
    prefix: Path,
}

impl std::fmt::Debug for Archive {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // A store's own `Debug` may show its credentials.
        f.debug_struct("Archive").field("prefix", &self.prefix).finish_non_exhaustive()
    }
}

/// The folders of an archive.
pub(crate) const LOG: &str = "log";
pub(crate) const FLOOR: &str = "floor";

/// Runs a request with a timeout. `None` if the object does not exist.
async fn request<T>(
    op: &'static str,
    bytes: u64,
    call: impl Future<Output = object_store::Result<T>>,
) -> Result<Option<T>> {
    let timeout = TIMEOUT + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN);
    match tokio::time::timeout(timeout, call).await {
        Ok(Ok(answer)) => Ok(Some(answer)),
        Ok(Err(object_store::Error::NotFound { .. })) => Ok(None),
        Ok(Err(error)) => Err(Error::store(op, error)),
        Err(_) => Err(Error::store(op, format_args!("no answer within {timeout:?}"))),
    }
}

fn no_bucket(op: &'static str) -> Error {
    Error::store(op, "the bucket or the directory was not found")
}

impl Archive {
    /// The archive under `prefix` in `store`. Give each log or shard a prefix of its own.
    pub fn new(store: Arc<dyn ObjectStore>, prefix: impl Into<Path>) -> Archive {
        Archive { store, prefix: prefix.into() }
    }

    pub(crate) fn path(&self, folder: &str, number: u64) -> Path {
        self.prefix.clone().join(folder).join(format!("{number:020}"))
    }

    fn format_path(&self) -> Path {
        self.prefix.clone().join("format")
    }

    /// The start of an object, which has any header.
    async fn get_start(&self, path: &Path) -> Result<Option<Bytes>> {
        let range = 0..HEADER_BYTES_MAX as u64;
        match request("read from", 0, self.store.get_range(path, range)).await {
            Err(error) => match request("read from", 0, self.store.head(path)).await {
                // No range of an empty object is valid.
                Ok(Some(meta)) if meta.size == 0 => Ok(Some(Bytes::new())),
                _ => Err(error),
            },
            read => read,
        }
    }

    /// The header of an entry.
    pub(crate) async fn header(&self, number: u64) -> Result<Header> {
        let bytes = self.get_start(&self.path(LOG, number)).await?;
        Header::decode(number, &bytes.ok_or(missing(number))?)
    }

    /// The bytes of an entry; `None` if it does not exist.
    pub(crate) async fn download(&self, number: u64) -> Result<Option<Vec<u8>>> {
        let path = self.path(LOG, number);
        let get = self.store.get_opts(&path, GetOptions::default());
        let Some(found) = request("read from", 0, get).await? else { return Ok(None) };
        let (size, mut chunks) = (found.meta.size, found.into_stream());
        let too_large = Error::Damaged { entry: number, problem: "is larger than any entry" };
        if size > (HEADER_BYTES_MAX + BODY_BYTES_MAX) as u64 {
            return Err(too_large);
        }
        let mut bytes = Vec::with_capacity((size as usize).min(2 * entry::ENTRY_BYTES));
        let read = async {
            while let Some(chunk) = chunks.try_next().await?.filter(|_| bytes.len() as u64 <= size)
            {
                bytes.extend_from_slice(&chunk);
            }
            Ok(bytes)
        };
        request("read from", size, read).await
    }

    /// An entry, verified.
    pub(crate) async fn entry(&self, number: u64) -> Result<(Header, Vec<Batches>)> {
        entry::decode(number, &self.download(number).await?.ok_or(missing(number))?)
    }

    /// Whether the store created the object; false if it claims to have one already.
    async fn put_new(&self, path: &Path, bytes: Bytes) -> Result<bool> {
        let size = bytes.len() as u64;
        let put = async {
            match self.store.put_opts(path, bytes.into(), PutMode::Create.into()).await {
                Err(object_store::Error::AlreadyExists { .. }) => Ok(false),
                put => put.map(|_| true),
            }
        };
        request("write to", size, put).await?.ok_or_else(|| no_bucket("write to"))
    }

    /// Creates an object. Returns false if another object has its name: invariant 1. After an
    /// error, the object may exist or appear later, so retry with the same bytes.
    pub(crate) async fn create(&self, path: &Path, bytes: Bytes) -> Result<bool> {
        if self.put_new(path, bytes.clone()).await? || mutated("archive_believes_already_exists") {
            return Ok(true);
        }
        match self.get_start(path).await? {
            Some(found) => Ok(found == bytes[..bytes.len().min(HEADER_BYTES_MAX)]),
            None => Err(Error::store("write to", "the store refused an object that it lacks")),
        }
    }

    pub(crate) async fn delete(&self, paths: Vec<Path>) -> Result<()> {
        let paths = futures_util::stream::iter(paths).map(Ok).boxed();
        let mut deleted = self.store.delete_stream(paths);
        // An object that is already gone gives `None`.
        while !matches!(request("delete from", 0, deleted.try_next()).await?, Some(None)) {}
        Ok(())
    }

    /// Calls `each` with the number and the size of every object of `folder` after number `after`.
    pub(crate) async fn list(
        &self,
        folder: &str,
        after: u64,
        mut each: impl FnMut(u64, u64),
    ) -> Result<()> {
        let prefix = self.prefix.clone().join(folder);
        let mut listing = self.store.list_with_offset(Some(&prefix), &self.path(folder, after));
        while let Some(meta) = next_listed(&mut listing).await? {
            let number = meta.location.filename().and_then(|name| name.parse().ok());
            let is_ours = |&number: &u64| {
                (after + 1..1 << 63).contains(&number) && meta.location == self.path(folder, number)
            };
            number.filter(is_ours).into_iter().for_each(|number| each(number, meta.size));
        }
        Ok(())
    }

    /// The number of the last object of `folder`, or `after` if there is none after it.
    pub(crate) async fn last_after(&self, folder: &str, after: u64) -> Result<u64> {
        let mut last = after;
        self.list(folder, after, |number, _| last = last.max(number)).await?;
        Ok(last)
    }

    /// The first entry that pruning has not given up.
    pub(crate) async fn floor(&self) -> Result<u64> {
        self.last_after(FLOOR, 1).await
    }

    /// Checks the prefix. Returns false if it is empty.
    pub(crate) async fn exists(&self) -> Result<bool> {
        let mut found = self.get_start(&self.format_path()).await?;
        if found.is_none() {
            let Some(other) = next_listed(&mut self.store.list(Some(&self.prefix))).await? else {
                return Ok(false);
            };
            // Another archiver may have created the archive between the two requests.
            let foreign = Error::Foreign { found: printable(other.location.as_ref()) };
            found = Some(self.get_start(&self.format_path()).await?.ok_or(foreign)?);
        }
        let text = found.as_deref().and_then(|bytes| str::from_utf8(bytes).ok());
        match text.and_then(|text| text.strip_prefix(FORMAT)?.trim_end().parse::<u64>().ok()) {
            Some(found) if found == u64::from(entry::VERSION) => Ok(true),
            Some(found) => Err(Error::Version { found }),
            None => Err(Error::Foreign { found: printable(self.format_path().as_ref()) }),
        }
    }

    /// Fails if the archive was deleted, or its disk unmounted. A write would start a useless one.
    pub(crate) async fn require_format(&self) -> Result<()> {
        let found = request("read from", 0, self.store.head(&self.format_path())).await?;
        found.map(drop).ok_or_else(|| Error::store("write to", "the archive has disappeared"))
    }

    /// Creates `format` unless it `exists`, and checks that the store refuses to create it again.
    pub(crate) async fn prepare_to_write(&self, exists: bool) -> Result<()> {
        let (path, bytes) =
            (self.format_path(), Bytes::from(format!("{FORMAT}{}\n", entry::VERSION)));
        if !exists && !self.create(&path, bytes.clone()).await? {
            return Err(Error::Foreign { found: printable(path.as_ref()) });
        }
        if !self.put_new(&path, bytes).await? || mutated("archive_trusts_any_store") {
            return Ok(());
        }
        if !exists {
            // Best effort: the credentials may not allow it.
            let _deleted = self.delete(vec![path]).await;
        }
        Err(Error::Unconditional)
    }

    /// The floor and the number of the newest entry, which is 0 if there is none. The bisection
    /// only shortens the listing, so a missing entry cannot hide later ones.
    pub(crate) async fn bounds(&self) -> Result<(u64, u64)> {
        let floor = self.floor().await?;
        let has = async |number| {
            let path = self.path(LOG, number);
            Ok::<_, Error>(request("read from", 0, self.store.head(&path)).await?.is_some())
        };
        let (mut low, mut step) = (floor - 1, LISTED_ENTRIES);
        while step < 1 << 56 && has(low + step).await? {
            (low, step) = (low + step, step * 4);
        }
        while step > LISTED_ENTRIES {
            step /= 2;
            low += if has(low + step).await? { step } else { 0 };
        }
        let last = self.last_after(LOG, low).await?;
        // The entry at a floor existed, so an archive with a floor is not empty.
        Ok((floor, if floor > 1 { last.max(floor) } else { last }))
    }

    /// Like [`bounds`](Self::bounds), for an archive that must have an entry.
    pub(crate) async fn open(&self) -> Result<(u64, u64)> {
        let bounds = if self.exists().await? { self.bounds().await? } else { (1, 0) };
        if bounds.1 == 0 { Err(Error::Empty) } else { Ok(bounds) }
    }
}

async fn next_listed(
    listing: &mut futures_util::stream::BoxStream<'static, object_store::Result<ObjectMeta>>,
) -> Result<Option<ObjectMeta>> {
    request("list", 0, listing.try_next()).await?.ok_or_else(|| no_bucket("list"))
}

pub(crate) fn missing(entry: u64) -> Error {
    Error::Damaged { entry, problem: "is missing" }
}

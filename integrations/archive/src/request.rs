//! [`Archive`], and every request that it sends to its store.
//!
//! 1. Every request has a timeout. That of a download limits only the wait for its next bytes.
//! 2. A request that fails for a passing reason is repeated until the archive's time limit. A
//!    download, a listing or a deletion continues where it was.
//! 3. Every write is create-only.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{ErrorKind, Read, Seek, SeekFrom};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryFutureExt, TryStreamExt};
use object_store::path::Path;
use object_store::{
    GetOptions, GetResultPayload, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, PutPayload,
};
use ringwal::cli_support::pauses::Pauses;
use tokio::time::Instant;

use crate::cause::{NO_BUCKET, with_sources};
use crate::error::{Error, Result};
use crate::{memory, pack};

/// The operation in the error of a failed delete.
pub(crate) const DELETE: &str = "delete from";

/// A request may take this long, plus the time for the bytes that it uploads at the rate below.
const TIMEOUT: Duration = Duration::from_secs(30);
const BYTES_PER_SECOND_MIN: u64 = 100_000;
/// A local store reads every name in a directory, and may find nothing to report for this long.
const LOCAL_LIST_TIMEOUT: Duration = Duration::from_mins(10);
const RETRY_FOR_DEFAULT: Duration = Duration::from_mins(10);
/// The pauses between attempts, before a random part is taken off.
const PAUSES: Pauses = Pauses::new(Duration::from_millis(100), Duration::from_secs(5));
/// The shortest time between two notices of retries.
const NOTICE_EVERY: Duration = Duration::from_secs(30);
/// The objects in a page of a listing that is in order, and of one that is not.
const PAGE_OBJECTS: (usize, usize) = (1000, 200_000);

/// The archive of one log: a prefix in an object store.
///
/// Creating the value sends no request. The async methods need a Tokio runtime with timers, except
/// for those of an [`Archiver`](crate::Archiver), which has its own.
#[derive(Clone)]
pub struct Archive {
    store: Arc<dyn ObjectStore>,
    pub(crate) prefix: Path,
    retry_for: Duration,
    notices: Arc<dyn Fn(&str) + Send + Sync>,
    /// [`pack::ENTRIES`], except in tests.
    pub(crate) pack_entries: u64,
    pub(crate) seen: Arc<Seen>,
}

/// What the clones of an [`Archive`] have learnt about it.
#[derive(Debug, Default)]
pub(crate) struct Seen {
    /// The newest pack. It decides only where an entry is looked for first.
    pub(crate) pack: AtomicU64,
    /// Whether the store has refused to delete the originals of packed entries.
    pub(crate) keeps_originals: AtomicBool,
    /// The archive's directory, once the store has answered with a file.
    dir: OnceLock<std::path::PathBuf>,
    retry_notice: Mutex<Option<Instant>>,
}

impl std::fmt::Debug for Archive {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // A store's own `Debug` may show its credentials.
        f.debug_struct("Archive").field("prefix", &self.prefix).finish_non_exhaustive()
    }
}

/// An object or a range of one, and those of its bytes that have arrived.
#[derive(Debug, Default)]
pub(crate) struct Part {
    pub(crate) path: Path,
    /// It ends with the object at the latest.
    pub(crate) range: Range<u64>,
    pub(crate) bytes: Vec<u8>,
    /// When the store received the object, by its own clock.
    pub(crate) stored_nanos: u64,
    /// The object's file, in a local store.
    pub(crate) file: Option<std::path::PathBuf>,
}

impl Part {
    pub(crate) fn size(&self) -> u64 {
        self.range.end.saturating_sub(self.range.start)
    }
}

/// Runs one step of a request. `None` if the object does not exist.
async fn timed<T>(
    op: &'static str,
    timeout: Duration,
    call: impl Future<Output = object_store::Result<T>>,
) -> Result<Option<T>> {
    match tokio::time::timeout(timeout, call).await {
        Ok(Ok(answer)) => Ok(Some(answer)),
        Ok(Err(object_store::Error::NotFound { .. })) => Ok(None),
        Ok(Err(error)) => Err(Error::store(op, with_sources(&error))),
        Err(_) => Err(Error::store(op, format_args!("no answer within {timeout:?}"))),
    }
}

pub(crate) fn stored_nanos(meta: &ObjectMeta) -> u64 {
    meta.last_modified.timestamp_nanos_opt().and_then(|it| it.try_into().ok()).unwrap_or(0)
}

/// The attempts of one request.
pub(crate) struct Attempts<'a> {
    archive: &'a Archive,
    /// The first failure since the request last made progress, and the next pauses.
    failing: Option<(Instant, Pauses)>,
    has_noticed: bool,
}

impl Attempts<'_> {
    /// The answer, or `None` after a pause if the caller is to try again.
    pub(crate) async fn judge<T>(&mut self, result: Result<T>) -> Result<Option<T>> {
        let archive = self.archive;
        let now = Instant::now();
        let error = match result {
            Err(error) if error.is_transient() && !archive.retry_for.is_zero() => error,
            Ok(_) if self.has_noticed => {
                archive.notice("the store works again");
                return result.map(Some);
            }
            result => return result.map(Some),
        };
        let (since, mut pauses) = self.failing.unwrap_or((now, PAUSES));
        let Some(left) = archive.retry_for.checked_sub(now - since).filter(|it| !it.is_zero())
        else {
            archive.notice(format_args!("gave up after retrying for {:?}", archive.retry_for));
            return Err(error);
        };
        let is_due = {
            let mut last = archive.seen.retry_notice.lock().unwrap_or_else(PoisonError::into_inner);
            let is_due = last.is_none_or(|last| now - last >= NOTICE_EVERY);
            *last = is_due.then_some(now).or(*last);
            is_due
        };
        if is_due {
            archive.notice(format_args!("retrying: {error}"));
            self.has_noticed = true;
        }
        let pause = pauses.take();
        self.failing = Some((since, pauses));
        // Requests that a store has throttled together must not all return together.
        let share = 50 + getrandom::u32().unwrap_or(0) % 51;
        tokio::time::sleep((pause * share / 100).min(left)).await;
        Ok(None)
    }
}

impl Archive {
    /// The archive under `prefix` in `store`. Give each log or shard a prefix of its own.
    ///
    /// Build a cloud client with `ClientOptions::with_timeout_disabled`. The archive times its
    /// requests itself, and the client's limit of 30 s would fail every large upload on a slow link.
    /// Build a `LocalFileSystem` with `with_fsync(true)`, or a power cut can lose records.
    ///
    /// - Give a cloud client keys, or it contacts the cloud's instance metadata address, even with
    ///   a custom endpoint.
    /// - With the feature `s3`, `gcs` or `azure`, install a rustls crypto provider first.
    /// - For a bucket with Object Lock, call `with_checksum_algorithm`.
    ///
    /// Warnings go to the callback of [`on_notice`](Self::on_notice).
    pub fn new(store: Arc<dyn ObjectStore>, prefix: impl Into<Path>) -> Archive {
        Archive {
            store,
            prefix: prefix.into(),
            retry_for: RETRY_FOR_DEFAULT,
            notices: Arc::new(|_| ()),
            pack_entries: pack::ENTRIES,
            seen: Arc::default(),
        }
    }

    /// How long a request is repeated while it fails for a [passing reason](Error::is_transient);
    /// 10 minutes by default. The uploads of a started archiver have no limit.
    #[must_use]
    pub fn retry_for(self, retry_for: Duration) -> Archive {
        Archive { retry_for, ..self }
    }

    /// Calls `notices` with what an operator should know although no call has failed: retries, wrong
    /// clocks, lost objects that cost no record, failed packing, and files in the log's directory
    /// that an archiver does not upload. It may run on any thread. The request that causes a notice
    /// waits for the call, so pass the text to a logger or a channel that never blocks.
    #[must_use]
    pub fn on_notice(self, notices: impl Fn(&str) + Send + Sync + 'static) -> Archive {
        Archive { notices: Arc::new(notices), ..self }
    }

    /// The store and the prefix, which distinguish the archives of one process.
    #[cfg(feature = "metrics")]
    pub(crate) fn name(&self) -> String {
        format!("{}/{}", crate::cause::without_secrets(&self.store.to_string()), self.prefix)
    }

    pub(crate) fn notice(&self, text: impl std::fmt::Display) {
        (self.notices)(&text.to_string());
    }

    /// Whether the store has answered with a file, so that its folders are directories.
    pub(crate) fn is_local(&self) -> bool {
        self.seen.dir.get().is_some()
    }

    /// The number of parts of `path` below the prefix.
    fn depth_of(&self, path: &Path) -> usize {
        path.parts().count() - self.prefix.parts().count()
    }

    pub(crate) fn attempts(&self) -> Attempts<'_> {
        Attempts { archive: self, failing: None, has_noticed: false }
    }

    async fn retrying<T, F: Future<Output = Result<T>>>(&self, call: impl Fn() -> F) -> Result<T> {
        let mut attempts = self.attempts();
        loop {
            if let Some(answer) = attempts.judge(call().await).await? {
                return Ok(answer);
            }
        }
    }

    pub(crate) async fn head(&self, path: &Path) -> Result<Option<ObjectMeta>> {
        self.retrying(|| timed("read from", TIMEOUT, self.store.head(path))).await
    }

    /// The first `bytes` of an object; `None` if it does not exist.
    pub(crate) async fn get(&self, path: Path, bytes: u64) -> Result<Option<Part>> {
        self.fill(Part { path, range: 0..u64::MAX, ..Part::default() }, bytes).await
    }

    /// Downloads until the part is complete or has `bytes`; `None` if its object does not exist.
    pub(crate) async fn fill(&self, mut part: Part, bytes: u64) -> Result<Option<Part>> {
        if part.bytes.len() as u64 >= part.size().min(bytes) {
            return Ok(Some(part));
        }
        let mut attempts = self.attempts();
        loop {
            let had = part.bytes.len();
            let result = self.fill_once(&mut part, bytes).await;
            attempts.failing = attempts.failing.filter(|_| part.bytes.len() <= had);
            if let Some(exists) = attempts.judge(result).await? {
                return Ok(exists.then_some(part));
            }
        }
    }

    async fn fill_once(&self, part: &mut Part, bytes: u64) -> Result<bool> {
        const OP: &str = "read from";
        let left = |part: &Part| part.size().min(bytes).saturating_sub(part.bytes.len() as u64);
        let from = part.range.start + part.bytes.len() as u64;
        if left(part) == 0 {
            return Ok(true);
        }
        let get = |range: Option<Range<u64>>| {
            timed(OP, TIMEOUT, self.store.get_opts(&part.path, GetOptions::new().with_range(range)))
        };
        let mut found = get(Some(from..from + left(part))).await;
        // A server may answer with the whole object, which the client rejects after a range.
        let is_whole = found.as_ref().is_err_and(|it| it.to_string().contains("non-partial"));
        if is_whole {
            found = get(None).await;
        }
        let (meta, found) = match found {
            Ok(Some(found)) => (found.meta.clone(), Some(found)),
            Ok(None) => return Ok(false),
            // No range is valid in an empty object, or after the end of a truncated one.
            Err(error) if error.to_string().to_lowercase().contains(" range") => {
                match timed(OP, TIMEOUT, self.store.head(&part.path)).await? {
                    None => return Ok(false),
                    Some(meta) if meta.size <= from => (meta, None),
                    Some(_) => return Err(error),
                }
            }
            Err(error) => return Err(error),
        };
        part.range.end = part.range.end.min(meta.size);
        part.stored_nanos = stored_nanos(&meta);
        let Some(found) = found else { return Ok(true) };
        let wanted = left(part);
        let more = usize::try_from(wanted).unwrap_or(usize::MAX);
        memory::require(more)?;
        part.bytes.try_reserve_exact(more).map_err(|_| Error::Memory { bytes: wanted })?;
        match found.payload {
            GetResultPayload::Stream(mut chunks) => {
                let mut before = if is_whole { from } else { 0 };
                while let Some(Some(chunk)) = timed(OP, TIMEOUT, chunks.try_next()).await? {
                    let skipped = before.min(chunk.len() as u64);
                    let chunk = &chunk[skipped as usize..];
                    before -= skipped;
                    if is_whole && chunk.len() as u64 >= left(part) {
                        part.bytes.extend_from_slice(&chunk[..left(part) as usize]);
                        break;
                    } else if chunk.len() as u64 > left(part) {
                        return Err(Error::store(OP, "the reply is longer than it states"));
                    }
                    part.bytes.extend_from_slice(chunk);
                }
            }
            GetResultPayload::File(mut file, name) => {
                let dir = name.ancestors().nth(self.depth_of(&part.path)).unwrap_or(&name);
                self.seen.dir.get_or_init(|| dir.to_path_buf());
                part.file = Some(name);
                let mut bytes = std::mem::take(&mut part.bytes);
                part.bytes = blocking(OP, timeout_for(wanted), move || {
                    file.seek(SeekFrom::Start(from))?;
                    file.take(wanted).read_to_end(&mut bytes).map(|_| bytes)
                })
                .await?;
            }
        }
        if left(part) == 0 { Ok(true) } else { Err(Error::store(OP, "the reply ended early")) }
    }

    /// Makes the name of a local object durable. An object that this process did not see created
    /// may come from a write whose sync of the directory failed or never ran.
    pub(crate) async fn sync_name(&self, object: &Part) -> Result<()> {
        let Some(file) = object.file.as_ref().filter(|_| cfg!(unix)) else { return Ok(()) };
        let depth = self.depth_of(&object.path);
        let sync = || {
            let dirs: Vec<_> = file.ancestors().skip(1).take(depth).map(Into::into).collect();
            let sync = |dir: &std::path::PathBuf| std::fs::File::open(dir)?.sync_all();
            blocking("write to", TIMEOUT, move || dirs.iter().try_for_each(sync))
        };
        self.retrying(sync).await
    }

    /// Creates an object. Returns the store's reply if it claims to have one already.
    pub(crate) async fn put_new(&self, path: &Path, bytes: &PutPayload) -> Result<Option<String>> {
        let put = || async {
            let put = async {
                conflict(self.store.put_opts(path, bytes.clone(), PutMode::Create.into()).await)
            };
            let put = timed("write to", timeout_for(bytes.content_length() as u64), put).await?;
            put.ok_or_else(|| Error::store("write to", NO_BUCKET))
        };
        self.retrying(put).await
    }

    /// Gives a local object a second name, durably. False if that is taken or the object is gone.
    pub(crate) async fn link(&self, from: &Path, to: &Path) -> Result<bool> {
        let link = || async { conflict(self.store.copy_if_not_exists(from, to).await) };
        self.retrying(|| timed("write to", TIMEOUT, link())).await.map(|it| it == Some(None))
    }

    pub(crate) async fn delete(&self, paths: impl IntoIterator<Item = Path>) -> Result<()> {
        let mut left = BTreeSet::from_iter(paths);
        let mut attempts = self.attempts();
        loop {
            let count = left.len();
            let paths = stream::iter(left.clone()).map(Ok).boxed();
            let mut deleted = self.store.delete_stream(paths);
            let result = loop {
                match timed(DELETE, TIMEOUT, deleted.try_next()).await {
                    Ok(Some(Some(path))) => drop(left.remove(&path)),
                    // The object is already gone.
                    Ok(None) => {}
                    ended => break ended,
                }
            };
            attempts.failing = attempts.failing.filter(|_| left.len() == count);
            if attempts.judge(result).await?.is_some() {
                return Ok(());
            }
        }
    }

    async fn next_listed(
        &self,
        listing: &mut BoxStream<'static, object_store::Result<ObjectMeta>>,
    ) -> Result<Option<ObjectMeta>> {
        let timeout = if self.is_local() { LOCAL_LIST_TIMEOUT } else { TIMEOUT };
        // Only the server's reply tells a missing bucket from a wrong endpoint, so keep it.
        let next = listing.try_next().map_err(|error| match error {
            object_store::Error::NotFound { source, .. } => {
                let source = format!("{NO_BUCKET}: {}", with_sources(&*source)).into();
                object_store::Error::Generic { store: "listing", source }
            }
            error => error,
        });
        let listed = timed("list", timeout, next).await?;
        listed.ok_or_else(|| Error::store("list", NO_BUCKET))
    }

    /// Some object under `prefix` that is `wanted`.
    pub(crate) async fn find_listed(
        &self,
        prefix: &Path,
        wanted: impl Fn(&ObjectMeta) -> bool,
    ) -> Result<Option<ObjectMeta>> {
        let find = || async {
            let mut listing = self.store.list(Some(prefix));
            loop {
                match self.next_listed(&mut listing).await {
                    Ok(Some(meta)) if !wanted(&meta) => {}
                    // Only root can read this directory at the top of a file system.
                    Err(Error::Store { cause, .. }) if cause.contains("/lost+found:") => {}
                    found => return found,
                }
            }
        };
        self.retrying(find).await
    }

    /// The sizes of the first objects of `folder` after `offset`, by the numbers that `number`
    /// gives them, and whether there may be more.
    pub(crate) async fn list_page(
        &self,
        folder: &Path,
        offset: &Path,
        number: impl Fn(&Path) -> Option<u64>,
    ) -> Result<(BTreeMap<u64, u64>, bool)> {
        let list = || async {
            let mut listing = self.store.list_with_offset(Some(folder), offset);
            let mut page = BTreeMap::new();
            let mut has_more = false;
            // No store promises an order. But one that has sent a whole page in order sorts its
            // listings, except for a directory, which may begin with names in order of creation.
            let mut is_sorted = !self.is_local();
            while let Some(meta) = self.next_listed(&mut listing).await? {
                let Some(number) = number(&meta.location) else { continue };
                is_sorted &= page.last_key_value().is_none_or(|(last, _)| *last <= number);
                page.insert(number, meta.size);
                if is_sorted && page.len() == PAGE_OBJECTS.0 {
                    return Ok((page, true));
                }
                has_more |= page.len() > PAGE_OBJECTS.1 && page.pop_last().is_some();
            }
            Ok((page, has_more))
        };
        self.retrying(list).await
    }

    /// The names in the directory of `folder` that are `wanted`; none unless the store is local.
    pub(crate) async fn local_names(
        &self,
        folder: &Path,
        wanted: impl Fn(&str) -> bool + Clone + Send + 'static,
    ) -> Result<Vec<String>> {
        let Some(mut dir) = self.seen.dir.get().cloned() else { return Ok(Vec::new()) };
        for part in folder.parts().skip(self.prefix.parts().count()) {
            dir.push(part.as_ref());
        }
        let read = || {
            let dir = dir.clone();
            let wanted = wanted.clone();
            blocking("list", LOCAL_LIST_TIMEOUT, move || names_in(&dir, wanted))
        };
        self.retrying(read).await
    }
}

fn names_in(dir: &std::path::Path, wanted: impl Fn(&str) -> bool) -> std::io::Result<Vec<String>> {
    let entries = match std::fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut names = Vec::new();
    for entry in entries {
        if let Ok(name) = entry?.file_name().into_string()
            && wanted(&name)
        {
            names.push(name);
        }
    }
    Ok(names)
}

/// The reply that the client has taken for "already exists". It does so with every 409.
fn conflict<T>(created: object_store::Result<T>) -> object_store::Result<Option<String>> {
    match created {
        Err(object_store::Error::AlreadyExists { source, .. }) => Ok(Some(with_sources(&*source))),
        created => created.map(|_| None),
    }
}

fn timeout_for(bytes: u64) -> Duration {
    TIMEOUT + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN)
}

/// Runs a call on a local store's files.
async fn blocking<T: Send + 'static>(
    op: &'static str,
    timeout: Duration,
    call: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> Result<T> {
    let done = tokio::time::timeout(timeout, tokio::task::spawn_blocking(call)).await;
    let done = done.map_err(|error| Error::store(op, error))?;
    done.map_err(|error| Error::store(op, error))?.map_err(|error| Error::store(op, error))
}

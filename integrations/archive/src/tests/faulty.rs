//! A store in memory that can pause, fail, hang or lose its reply at every request.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Poll;
use std::time::Duration;

use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload,
    ObjectMeta, ObjectStore, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult,
    Result,
};
use support::rng::Rng;

use crate::Archive;
use crate::entry::{self, Header};

#[derive(Clone, Debug)]
pub(super) struct Faulty {
    pub(super) memory: Arc<InMemory>,
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
pub(super) struct State {
    rng: Rng,
    pub(super) fault_percent: u64,
    pub(super) ignores_conditions: bool,
    /// Every request for a range gets the whole object, which the client rejects.
    pub(super) ignores_ranges: bool,
    pub(super) is_down: bool,
    /// A listing counts once for each page of 1,000 objects.
    pub(super) requests: u64,
    pub(super) downloaded_bytes: u64,
    /// The values of `requests` at which a request fails with `failure`.
    pub(super) outage: Range<u64>,
    pub(super) failure: &'static str,
    /// Whether every delete fails with `refusal`.
    pub(super) forbids_deletes: bool,
    pub(super) refusal: &'static str,
    /// The value of `requests` at which a download arrives with a wrong byte.
    pub(super) damaged_reply: u64,
    /// A download breaks off after this many bytes.
    pub(super) reply_bytes_max: Option<usize>,
    /// The number of entries for which a pack stands.
    pub(super) pack_entries: u64,
    /// How far the store's clock is ahead of the machine's, and was for each object.
    pub(super) ahead_secs: i64,
    ahead_secs_of: BTreeMap<Path, i64>,
    /// Writes that have failed and may still arrive.
    late: Vec<(Path, PutPayload)>,
    /// The first entry that was ever stored under each number.
    pub(super) entries: BTreeMap<u64, (Header, Vec<ringwal::Position>)>,
}

/// Returns to the executor once, so that the scheduler can pause the caller here.
pub(super) async fn pause() {
    let mut is_paused = false;
    std::future::poll_fn(|context| {
        context.waker().wake_by_ref();
        if std::mem::replace(&mut is_paused, true) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await
}

fn error(text: &'static str) -> Error {
    Error::Generic { store: "faulty", source: text.into() }
}

impl Faulty {
    pub(super) fn new(seed: u64) -> Faulty {
        let (rng, late, entries) = (Rng::new(seed), Vec::new(), BTreeMap::new());
        let state = State {
            rng,
            fault_percent: 0,
            ignores_conditions: false,
            ignores_ranges: false,
            is_down: false,
            requests: 0,
            downloaded_bytes: 0,
            outage: 0..0,
            failure: "injected",
            forbids_deletes: false,
            refusal: "status code: 403 Forbidden",
            damaged_reply: 0,
            reply_bytes_max: None,
            pack_entries: crate::pack::ENTRIES,
            ahead_secs: 0,
            ahead_secs_of: BTreeMap::new(),
            late,
            entries,
        };
        Faulty { memory: Arc::default(), state: Arc::new(Mutex::new(state)) }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// An archive that reports every failure at once.
    pub(super) fn archive(&self) -> Archive {
        self.archive_in(Arc::new(self.clone())).retry_for(Duration::ZERO)
    }

    /// The same archive, without pauses and faults, and with the machine's clock.
    pub(super) fn direct(&self) -> Archive {
        self.archive_in(self.memory.clone())
    }

    fn archive_in(&self, store: Arc<dyn ObjectStore>) -> Archive {
        let mut archive = Archive::new(store, "a");
        archive.pack_entries = self.state().pack_entries;
        archive
    }

    /// Another store with the same objects and settings, and no faults.
    pub(super) fn fork(&self) -> Faulty {
        let fork = Faulty { memory: Arc::new(self.memory.fork()), ..Faulty::new(0) };
        let (old, mut new) = (self.state(), fork.state());
        (new.pack_entries, new.ahead_secs) = (old.pack_entries, old.ahead_secs);
        new.ahead_secs_of = old.ahead_secs_of.clone();
        drop(new);
        fork
    }

    fn failure(&self) -> Error {
        error(self.state().failure)
    }

    /// The kind of fault of the next request, below `kinds`.
    async fn fault(&self, kinds: u64) -> Option<u64> {
        pause().await;
        let state = &mut *self.state();
        state.requests += 1;
        if state.is_down || state.outage.contains(&state.requests) {
            return Some(0);
        }
        state.rng.percent(state.fault_percent).then(|| state.rng.below(kinds))
    }

    async fn may_fail(&self) -> Result<()> {
        match self.fault(4).await {
            Some(1) => std::future::pending().await,
            fault => fault.map_or(Ok(()), |_| Err(self.failure())),
        }
    }

    fn store(&self, path: &Path, payload: PutPayload) -> Result<PutResult> {
        let mode =
            if self.state().ignores_conditions { PutMode::Overwrite } else { PutMode::Create };
        let put =
            self.memory.put_opts(path, payload.clone(), mode.into()).now_or_never().unwrap()?;
        let ahead_secs = self.state().ahead_secs;
        self.state().ahead_secs_of.insert(path.clone(), ahead_secs);
        if let Some(number) = path.as_ref().strip_prefix("a/log/").and_then(|it| it.parse().ok()) {
            let (header, batches) = entry::decode(number, &bytes::Bytes::from(payload)).unwrap();
            let positions = batches.iter().flat_map(|it| it.positions()).collect();
            self.state().entries.entry(number).or_insert((header, positions));
        }
        Ok(put)
    }

    pub(super) fn deliver_late_write(&self) {
        let late = self.state().late.pop();
        let _may_exist = late.map(|(path, payload)| self.store(&path, payload));
    }

    fn listed(
        &self,
        listing: impl FnOnce(&InMemory) -> BoxStream<'static, Result<ObjectMeta>> + Send + 'static,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let this = self.clone();
        let all = async move {
            this.may_fail().await?;
            let mut all: Vec<_> = listing(&this.memory).collect().await;
            let state = &mut *this.state();
            state.requests += all.len() as u64 / 1000;
            (1..all.len()).for_each(|at| all.swap(at, state.rng.below(at as u64 + 1) as usize));
            Ok::<_, Error>(stream::iter(all))
        };
        stream::once(all).try_flatten().boxed()
    }
}

impl fmt::Display for Faulty {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("faulty")
    }
}

#[async_trait::async_trait]
impl ObjectStore for Faulty {
    async fn put_opts(
        &self,
        path: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        assert!(matches!(options.mode, PutMode::Create), "{path} may be overwritten");
        let put = match self.fault(5).await {
            None => self.store(path, payload),
            Some(0) => Err(self.failure()),
            Some(1) => self.store(path, payload).and(Err(self.failure())),
            Some(2) => {
                Err(Error::AlreadyExists { path: path.to_string(), source: "conflict".into() })
            }
            Some(kind) => {
                self.state().late.push((path.clone(), payload));
                if kind == 3 { Err(self.failure()) } else { std::future::pending().await }
            }
        };
        pause().await;
        put
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.may_fail().await?;
        let is_rejected = options.range.is_some() && self.state().ignores_ranges;
        let mut found = self.memory.get_opts(path, options).await?;
        if is_rejected {
            return Err(error("Received non-partial response when range requested"));
        }
        self.state().downloaded_bytes += found.range.end - found.range.start;
        let ahead_secs = self.state().ahead_secs_of.get(path).copied().unwrap_or(0);
        found.meta.last_modified += Duration::from_secs(ahead_secs.max(0).unsigned_abs());
        found.meta.last_modified -= Duration::from_secs(ahead_secs.min(0).unsigned_abs());
        let requests = self.state().requests;
        if self.state().damaged_reply == requests
            && let GetResultPayload::Stream(chunks) = found.payload
        {
            let damaged = chunks.map_ok(|bytes| {
                let mut damaged = bytes.to_vec();
                damaged[0] ^= 1;
                damaged.into()
            });
            found.payload = GetResultPayload::Stream(damaged.boxed());
        }
        let Some(max) = self.state().reply_bytes_max else { return Ok(found) };
        if let GetResultPayload::Stream(chunks) = found.payload {
            let cut = chunks.map_ok(move |bytes| {
                let broken = (bytes.len() > max).then(|| Err(error("connection reset")));
                stream::iter([Ok(bytes.slice(..max.min(bytes.len())))].into_iter().chain(broken))
            });
            found.payload = GetResultPayload::Stream(cut.try_flatten().boxed());
        }
        Ok(found)
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let this = self.clone();
        let allowed = paths.and_then(move |path| {
            let this = this.clone();
            async move {
                this.may_fail().await?;
                let state = this.state();
                if state.forbids_deletes { Err(error(state.refusal)) } else { Ok(path) }
            }
        });
        self.memory.delete_stream(allowed.boxed())
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let prefix = prefix.cloned();
        self.listed(move |memory| memory.list(prefix.as_ref()))
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let (prefix, offset) = (prefix.cloned(), offset.clone());
        self.listed(move |memory| memory.list_with_offset(prefix.as_ref(), &offset))
    }

    async fn put_multipart_opts(
        &self,
        _: &Path,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        panic!("a multipart upload has no condition")
    }

    async fn list_with_delimiter(&self, _: Option<&Path>) -> Result<ListResult> {
        panic!("the archive lists without a delimiter")
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        panic!("the archive copies nothing")
    }
}

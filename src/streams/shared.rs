//! The state that all handles share: the log, the streams by id, and the space accounts.
//!
//! Lock order: `streams`, then individual streams by address, then `accounts`, then the engine's
//! locks. None of them is held during a wait for queue capacity or the disk.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use crate::buf::prefetch;
use crate::compaction::{Retired, Space};
use crate::streams::id::{ById, StreamId};
use crate::streams::live::Accounts;
use crate::streams::replay::Replay;
use crate::streams::state::StreamState;
use crate::sync::CachePadded;
use crate::sync::plain::{Mutex, MutexGuard, RwLock};
use crate::{Builder, Error, Log, RecordRef, Result};

/// Nonexistent streams are not swept from memory while the map has fewer entries than this.
const SWEEP_AT_MIN: usize = 1024;
/// The percentage of garbage at which compaction starts: each copied byte then frees another.
const GARBAGE_PERCENT: u8 = 50;

/// The callback that replay invokes with the position and bytes of each record.
pub(crate) type OnRecord<'a> = &'a mut dyn FnMut(RecordRef, &[u8]) -> Result<()>;

/// The options that streams add to the engine's.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StreamsOptions {
    pub(crate) cache_bytes: usize,
    /// The most bytes that one stream may have in the queue.
    pub(crate) share_bytes: u64,
    pub(crate) segment_bytes: u64,
}

/// An open log of streams.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) log: Log,
    pub(crate) options: StreamsOptions,
    streams: RwLock<ById<Arc<StreamCell>>>,
    /// The map size that triggers the next sweep of nonexistent streams.
    sweep_at: AtomicUsize,
    pub(crate) accounts: CachePadded<Mutex<Accounts>>,
    /// Held by the thread that compacts.
    pub(crate) compacting: Mutex<()>,
    pub(crate) retired: Arc<Retired>,
    pub(crate) space: Space,
    pub(crate) closing: AtomicBool,
}

/// A stream, which exists once something was written to it.
#[derive(Debug)]
pub(crate) struct StreamCell {
    pub(crate) id: StreamId,
    state: Mutex<StreamState>,
}

impl StreamCell {
    fn new(id: StreamId, state: StreamState) -> Arc<StreamCell> {
        Arc::new(StreamCell { id, state: Mutex::new(state) })
    }

    #[inline]
    pub(crate) fn state(&self) -> MutexGuard<'_, StreamState> {
        // The state extends beyond the cache line of its lock.
        prefetch(std::ptr::from_ref(self).wrapping_byte_add(size_of::<Self>() / 2));
        prefetch(std::ptr::from_ref(self).wrapping_byte_add(size_of::<Self>() - 1));
        self.state.lock()
    }

    pub(crate) fn no_stream(&self) -> Error {
        Error::NoStream { stream: self.id.to_string() }
    }
}

impl Shared {
    /// Opens the streams. `open_log` opens the engine's log and replays every record.
    pub(crate) fn open(
        engine: Builder,
        options: StreamsOptions,
        open_log: impl FnOnce(Builder, OnRecord<'_>) -> Result<Log>,
    ) -> Result<Shared> {
        let dir = engine.options.dir.clone();
        let mut replay = Replay::default();
        let log = open_log(engine, &mut |place, bytes| replay.take(&dir, place, bytes))?;
        let found = replay.finish(&dir)?;
        let (mut streams, mut accounts) = (ById::default(), Accounts::default());
        for (id, state) in found {
            state.live().for_each(|(_, slot)| accounts.adopted.add(&slot));
            let cell = StreamCell::new(id, state);
            streams.get_or_insert(cell.id.as_ref(), || Arc::clone(&cell));
        }
        log.keep_recent(options.cache_bytes);
        let retired = Retired::new(log.clone());
        Ok(Shared {
            space: Space::new(&log, &retired, GARBAGE_PERCENT),
            retired,
            log,
            options,
            streams: RwLock::new(streams),
            sweep_at: AtomicUsize::new(0),
            accounts: CachePadded(Mutex::new(accounts)),
            compacting: Mutex::default(),
            closing: AtomicBool::new(false),
        })
    }

    /// Returns the stream with this id, whether or not it exists yet.
    pub(crate) fn stream(&self, id: StreamId) -> Arc<StreamCell> {
        if let Some(found) = self.find(&id) {
            return found;
        }
        let mut streams = self.streams.write();
        if streams.len() >= self.sweep_at.load(Ordering::Relaxed) {
            // Drop the streams that have no handle and were never written to, or were deleted.
            streams.retain(|cell| Arc::strong_count(cell) > 1 || cell.state().bounds().exists());
            self.sweep_at.store((streams.len() * 2).max(SWEEP_AT_MIN), Ordering::Relaxed);
        }
        let new = || StreamCell::new(id.clone(), StreamState::default());
        Arc::clone(streams.get_or_insert(id.as_ref(), new))
    }

    pub(crate) fn find(&self, id: &StreamId) -> Option<Arc<StreamCell>> {
        self.streams.read().get(id.as_ref()).cloned()
    }

    /// The streams that exist, in no order.
    pub(crate) fn all(&self) -> Vec<Arc<StreamCell>> {
        let streams = self.streams.read();
        streams.values().filter(|cell| cell.state().bounds().exists()).cloned().collect()
    }

    /// Fails if the log is closed or poisoned. After a failure it is unknown which of the last
    /// records exist, so call this after reading from memory.
    pub(crate) fn check_usable(&self) -> Result<()> {
        self.log.check()
    }
}

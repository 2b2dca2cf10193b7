//! The state that all handles share: the log, the streams by id, and the space accounts.
//!
//! Lock order: `streams`, then individual streams by address, then `accounts`, then the engine's
//! locks. None of them is held during a wait for queue capacity or the disk.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use crate::compaction::{Retired, Space};
use crate::streams::live::Accounts;
use crate::streams::replay::Replay;
pub(crate) use crate::streams::table::StreamCell;
use crate::streams::table::StreamTable;
use crate::sync::CachePadded;
use crate::sync::plain::Mutex;
use crate::{Builder, Log, Result};

/// The percentage of garbage that the log's size bound allows. Compaction starts before it.
const GARBAGE_PERCENT: u8 = 50;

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
    pub(crate) streams: StreamTable,
    pub(crate) accounts: CachePadded<Mutex<Accounts>>,
    /// Held by the thread that compacts.
    pub(crate) compacting: Mutex<()>,
    pub(crate) retired: Arc<Retired>,
    pub(crate) space: Space,
    pub(crate) closing: AtomicBool,
}

impl Shared {
    /// Opens the engine's log, and replays every record.
    pub(crate) fn open(engine: Builder, options: StreamsOptions) -> Result<Shared> {
        let dir = engine.options.dir.clone();
        let mut replay = Replay::default();
        let log = engine.open_replaying(|place, bytes| replay.take(&dir, place, bytes))?;
        let mut streams = StreamTable::default();
        let mut accounts = Accounts::default();
        accounts.deletions.append(&mut replay.deletions);
        for found in replay.finish(&dir) {
            let (id, state) = found?;
            state.live().for_each(|(_, slot)| accounts.adopted.add(&slot));
            streams.add(id, state);
        }
        log.keep_recent(options.cache_bytes);
        let retired = Retired::new(log.clone());
        Ok(Shared {
            space: Space::new(&log, &retired, GARBAGE_PERCENT),
            retired,
            log,
            options,
            streams,
            accounts: CachePadded::new(Mutex::new(accounts)),
            compacting: Mutex::default(),
            closing: AtomicBool::new(false),
        })
    }

    /// The streams that exist, in no order. Those created or deleted meanwhile may be missing.
    pub(crate) fn all(&self) -> impl Iterator<Item = Arc<StreamCell>> {
        self.streams.all()
    }

    /// Ends a hold on a stream.
    pub(crate) fn release(&self, cell: &Arc<StreamCell>) {
        // In a forked child, a lock may be held forever.
        if self.log.require_own_process().is_ok() {
            self.streams.release(cell);
        }
    }

    /// Fails if the log is closed or poisoned. After a failure it is unknown which of the last
    /// records exist, so call this after reading from memory.
    pub(crate) fn check_usable(&self) -> Result<()> {
        self.log.check()
    }
}

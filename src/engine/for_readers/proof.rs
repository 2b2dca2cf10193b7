//! [`Proof`]: how far the log's files prove that its records are durable.
//!
//! A valid batch in a file may still be unsynced, so a tail in another process returns a record
//! only if something that was written later says that it was durable: the header of a batch, or
//! `state`. Recovery needs the same proof to tell damage from a torn write.
//!
//! If the newest batch has records 8 and 9 and states the watermark 7, nothing proves those two
//! until another batch follows. The committer notes here what its batches state, so that the
//! housekeeping thread writes `state` for the rest.
//!
//! Threading: any thread. There is no lock, so neither of the two waits for the other.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::clock::nanos;
use crate::sync::now;
use crate::sync::thread::Thread;

pub(crate) struct Proof {
    /// A caller waits for another process to read the records up to this one.
    wanted_seq: AtomicU64,
    /// The durable watermark in the header of the newest batch.
    stated_seq: AtomicU64,
    /// The durable watermark in `state`, or a lower one.
    stored_seq: AtomicU64,
    /// When the written watermark last advanced, counted from `opened_at`.
    written_nanos: AtomicU64,
    opened_at: Instant,
    /// The thread that answers requests. A log on a simulated disk has none.
    pub(crate) writer: OnceLock<Thread>,
}

impl Proof {
    pub(crate) fn new() -> Proof {
        Proof {
            wanted_seq: AtomicU64::new(0),
            stated_seq: AtomicU64::new(0),
            stored_seq: AtomicU64::new(0),
            written_nanos: AtomicU64::new(0),
            opened_at: now(),
            writer: OnceLock::new(),
        }
    }

    /// Asks for proof of the appended record `seq`, as soon as it is durable.
    pub(crate) fn request(&self, seq: u64, durable_seq: u64) {
        if seq > self.wanted_seq() {
            // Ask for all durable records, since one write of `state` proves them all. The other
            // appenders of the batch then find their request made, and do not wake the thread
            // again.
            self.wanted_seq.fetch_max(seq.max(durable_seq), Ordering::SeqCst);
            self.writer.get().inspect(|writer| writer.unpark());
        }
    }

    pub(crate) fn wanted_seq(&self) -> u64 {
        self.wanted_seq.load(Ordering::SeqCst)
    }

    pub(crate) fn stated_seq(&self) -> u64 {
        self.stated_seq.load(Ordering::Acquire)
    }

    pub(crate) fn set_stated_seq(&self, seq: u64) {
        self.stated_seq.store(seq, Ordering::Release);
    }

    pub(crate) fn stored_seq(&self) -> u64 {
        self.stored_seq.load(Ordering::Acquire)
    }

    /// The caller holds the `state` lock. Otherwise it could undo a concurrent [`cut`](Self::cut),
    /// and new records would count as proven.
    pub(crate) fn set_stored_seq(&self, seq: u64) {
        self.stored_seq.store(seq, Ordering::Release);
    }

    pub(crate) fn written_at(&self) -> Instant {
        self.opened_at + Duration::from_nanos(self.written_nanos.load(Ordering::Acquire))
    }

    pub(crate) fn set_written_at(&self, at: Instant) {
        let since_open = at.saturating_duration_since(self.opened_at);
        self.written_nanos.store(nanos(since_open), Ordering::Release);
    }

    /// Forgets the records that a cut after `seq` has removed.
    pub(crate) fn cut(&self, seq: u64) {
        self.wanted_seq.fetch_min(seq, Ordering::SeqCst);
        self.stored_seq.fetch_min(seq, Ordering::SeqCst);
        // The batch that stated the watermark may be gone.
        self.set_stated_seq(0);
    }
}

//! [`Proof`]: how far the log's files prove that its records are durable.
//!
//! A valid batch in a file may still be unsynced, so a tail in another process returns a record
//! only if something that was written later says that it was durable: the header of a batch,
//! `state`, or `state.durable`. Recovery takes the first two to tell damage from a torn write.
//!
//! If the newest batch has records 8 and 9 and states the watermark 7, nothing proves those two
//! until another batch follows. The committer notes here what its batches state, so that the
//! housekeeping thread writes one of the two files for the rest.
//!
//! Threading: any thread. There is no lock, so neither of the two waits for the other.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::clock::nanos;
use crate::format::BatchHeader;
use crate::sync::now;
use crate::sync::thread::Thread;

/// The proof that another process can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Needs {
    /// `state.durable` will do, if the log writes it.
    AnyProof,
    /// A batch or `state`.
    StoredProof,
}

pub(crate) struct Proof {
    /// A caller waits for another process to read the records up to this one.
    wanted_seq: AtomicU64,
    /// The same, for a process that is not known to read `state.durable`.
    wanted_stored_seq: AtomicU64,
    /// The salt of the newest batch.
    salt: AtomicU64,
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
            wanted_stored_seq: AtomicU64::new(0),
            salt: AtomicU64::new(0),
            stated_seq: AtomicU64::new(0),
            stored_seq: AtomicU64::new(0),
            written_nanos: AtomicU64::new(0),
            opened_at: now(),
            writer: OnceLock::new(),
        }
    }

    /// Asks for proof of the appended record `seq`, as soon as it is durable.
    pub(crate) fn request(&self, needs: Needs, seq: u64, durable_seq: u64) {
        let wanted = self.wanted(needs);
        if seq > wanted.load(Ordering::SeqCst) {
            // Ask for all durable records, since one write proves them all. The other appenders of
            // the batch then find their request made, and do not wake the thread again.
            wanted.fetch_max(seq.max(durable_seq), Ordering::SeqCst);
            self.writer.get().inspect(|writer| writer.unpark());
        }
    }

    fn wanted(&self, needs: Needs) -> &AtomicU64 {
        match needs {
            Needs::AnyProof => &self.wanted_seq,
            Needs::StoredProof => &self.wanted_stored_seq,
        }
    }

    /// The last record for which such a proof was requested.
    pub(crate) fn wanted_seq(&self, needs: Needs) -> u64 {
        self.wanted(needs).load(Ordering::SeqCst)
    }

    /// The last record that a batch or `state` proves to be durable.
    pub(crate) fn proven_seq(&self) -> u64 {
        self.stated_seq.load(Ordering::Acquire).max(self.stored_seq())
    }

    pub(crate) fn salt(&self) -> u64 {
        self.salt.load(Ordering::Acquire)
    }

    /// Notes the header of a batch that is about to be written.
    pub(crate) fn note_header(&self, header: &BatchHeader) {
        self.salt.store(header.salt, Ordering::Release);
        self.stated_seq.store(header.durable_seq, Ordering::Release);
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
        self.wanted_stored_seq.fetch_min(seq, Ordering::SeqCst);
        self.stored_seq.fetch_min(seq, Ordering::SeqCst);
        // The batch that stated the watermark may be gone.
        self.stated_seq.store(0, Ordering::Release);
    }
}

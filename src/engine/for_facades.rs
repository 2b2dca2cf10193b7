//! What the facades need of a log, beyond its public methods.

use std::sync::Weak;
use std::task::{Context, Poll};

use crate::engine::Log;
use crate::engine::commit::shared_state::RecentWindow;
use crate::engine::consumer::hold::Intent;
use crate::engine::options::Durability;
use crate::engine::read::tail::Span;
use crate::error::{Error, Result};
use crate::segment::name::is_evidence;
use crate::seq::Seq;

impl Log {
    /// The watermark for `durability`.
    pub(crate) fn watermark(&self, durability: Durability) -> Seq {
        match durability {
            Durability::Queued => self.appended_seq(),
            Durability::Written => self.written_seq(),
            Durability::Synced => self.durable_seq(),
        }
    }

    /// Makes truncations keep the records of `window`, and the housekeeping thread sweep it.
    pub(crate) fn set_window(&self, window: Weak<dyn RecentWindow>) {
        assert!(self.shared().window.set(window).is_ok(), "a log has one window");
    }

    /// The first record of the oldest sealed segment from `seq` on that a consumer holds. One that
    /// is over its limit with its whole lag holds none; but if it is open, the records up to
    /// `spared` do not count.
    pub(crate) fn first_held_segment(&self, seq: Seq, spared: Seq) -> Result<Option<Seq>> {
        let end = Seq::new(u64::MAX);
        let mut spans = self.sealed_before(end);
        spans.retain(|span| span.first_seq >= seq);
        let sealed = spans.len();
        let Some(last) = spans.last() else { return Ok(None) };
        spans.push(Span { first_seq: last.last_seq.next(), last_seq: end, bytes: 0 });
        let released = self.consumers().released(&spans, Intent::Compact(spared))?.segments;
        Ok(spans[..sealed].get(released).map(|span| span.first_seq))
    }

    /// Whether the directory has a file with records that only its owner removes.
    pub(crate) fn has_evidence(&self) -> Result<bool> {
        let shard = self.options().shard;
        Ok(self.inner.storage.list()?.iter().any(|name| is_evidence(shard, name)))
    }

    /// Lets [`health`](Self::health) know that a facade returns `error` to its caller.
    #[cold]
    pub(crate) fn report_refusal(&self, error: &Error) {
        if error.is_out_of_space() {
            self.shared().queue().report_refusal();
        }
    }

    /// Whether the log is on a simulated disk, where no other thread can end a wait.
    pub(crate) fn is_simulated(&self) -> bool {
        self.shared().stepper.is_simulated()
    }

    /// Whether a simulation has turned automatic compaction off for this open.
    pub(crate) fn take_hold_of_compaction(&self) -> bool {
        self.shared().stepper.take_hold_of_compaction()
    }

    /// Removes the records of freed segments from the files that were recycled: those in the pool,
    /// the spares, and the active segment, which is trimmed when it is sealed. The log must have no
    /// permits, which rely on spares, and no retention, which could hold back their removal.
    pub(crate) fn remove_recycled(&self) -> Result<()> {
        let shared = self.shared();
        let _no_truncation = self.inner.state();
        shared.check()?;
        // The pool goes first, or it would replace the spares.
        shared.or_poison(self.inner.empty_pool())?;
        shared.queue().supply.clear_spares();
        drop(self.inner.quiesce()?);
        // This also frees their disk space for the next spare.
        shared.or_poison(self.inner.storage.sync_dir())
    }

    /// The number of segments that are not freed.
    pub(crate) fn segment_count(&self) -> u64 {
        self.shared().segments().len() as u64
    }

    /// The largest payload, including record headers, that one more batch in the active segment
    /// could have.
    pub(crate) fn segment_free_bytes(&self) -> u64 {
        self.shared().queue().segment_free_bytes()
    }

    /// The number and the size, including headers, of the records that were appended to a sealed
    /// segment since the log was opened.
    pub(crate) fn appended_to(&self, segment: Seq) -> (u64, u64) {
        let segments = self.shared().segments();
        let at = segments.binary_search_by_key(&segment, |info| info.first_seq).ok();
        let appended = at.map(|at| &segments[at]).and_then(|info| {
            let bytes = info.payload_bytes?;
            Some((info.last_seq.get() - segment.get() + 1, bytes))
        });
        appended.unwrap_or_default()
    }

    /// Ends a poll that must wait for the log. The caller must hold no lock.
    pub(crate) fn pending<T>(&self, context: &Context<'_>) -> Poll<T> {
        self.shared().stepper.pending(context.waker(), None)
    }

    /// Closes the log as dropping its last handle does: in a waker, the ring thread takes over.
    #[cfg(feature = "machine")]
    pub(crate) fn close_on_drop(&self) -> Result<()> {
        self.inner.close()
    }

    /// Blocks on a future that waits for the log. This runs a simulated log even if its disk
    /// holds polls.
    #[cfg(feature = "machine")]
    pub(crate) fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        let mut future = std::pin::pin!(future);
        crate::wakers::block_on(std::future::poll_fn(|context| {
            let polled = future.as_mut().poll(context);
            if polled.is_pending() && self.shared().stepper.step(None) {
                context.waker().wake_by_ref();
            }
            polled
        }))
    }
}

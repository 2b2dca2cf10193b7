//! Releases memory that the log no longer needs.
//!
//! | memory | released after |
//! |---|---|
//! | pooled batch buffers | [`BUFFERS_AFTER`] without a burst, even if light traffic continues |
//! | the batch cache | [`CACHE_AFTER`] without any write |
//!
//! The ring thread runs a timer only while there is something to release.

use std::time::{Duration, Instant};

use crate::engine::commit::shared_state::SharedState;

const BUFFERS_AFTER: Duration = Duration::from_secs(1);

/// Longer than [`BUFFERS_AFTER`], because reads of evicted records go to the disk.
const CACHE_AFTER: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct MemoryTimers {
    /// False if no ring thread polls the timers, as on a simulated disk.
    is_polled: bool,
    buffers: IdleTimer,
    cache: IdleTimer,
}

impl MemoryTimers {
    /// Records the queue's count of `bursts` after a commit. Returns whether the ring thread must
    /// wake up to start a timer.
    pub(super) fn observe(&mut self, shared: &SharedState, bursts: u64) -> bool {
        self.buffers.activity = bursts;
        if shared.batch_cache.get().is_some() {
            self.cache.activity = shared.watermarks.written();
        }
        self.is_polled && (self.buffers.needs_start() || self.cache.needs_start())
    }

    /// Releases the memory whose timer has expired. Returns when to call again, if ever.
    pub(crate) fn release_idle(&mut self, shared: &SharedState, now: Instant) -> Option<Instant> {
        self.is_polled = true;
        if self.buffers.poll(now, BUFFERS_AFTER) {
            release_buffers(shared);
        }
        if self.cache.poll(now, CACHE_AFTER)
            && let Some(cache) = shared.batch_cache.get()
        {
            let blocks = cache.write().evict_all(shared.watermarks.written());
            blocks.into_iter().for_each(crate::buf::free_pages);
        }
        self.buffers.deadline.into_iter().chain(self.cache.deadline).min()
    }
}

/// Fires once when a counter has changed and then stayed the same for a period.
#[derive(Debug, Default)]
struct IdleTimer {
    activity: u64,
    /// The value of `activity` at the last poll.
    seen: u64,
    deadline: Option<Instant>,
}

impl IdleTimer {
    fn needs_start(&self) -> bool {
        self.deadline.is_none() && self.activity != self.seen
    }

    /// Returns whether the timer fires. Inline commits do not wake the ring thread while the timer
    /// runs, so it may fire up to one period late.
    fn poll(&mut self, now: Instant, period: Duration) -> bool {
        if std::mem::replace(&mut self.seen, self.activity) != self.activity {
            self.deadline = Some(now + period);
        }
        self.deadline.take_if(|deadline| *deadline <= now).is_some()
    }
}

/// Frees the queue's unused buffers, outside its lock.
pub(super) fn release_buffers(shared: &SharedState) {
    let (buffers, heads) = shared.queue().take_unused_memory();
    drop(buffers);
    heads.into_iter().for_each(crate::buf::free_pages);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Log;
    use crate::io::SimDisk;

    #[test]
    fn timers_run_only_after_activity_and_evicted_records_stay_readable() {
        let log = Log::builder("sim").open_sim(&SimDisk::new(1)).unwrap();
        let (shared, start) = (log.shared(), Instant::now());
        let poll = |after| shared.committer().memory.release_idle(shared, start + after);
        log.append("small").unwrap();
        assert_eq!(poll(Duration::ZERO), None, "light traffic needs no timer");

        log.keep_recent(1 << 20);
        let large = log.at(log.durability()).append_placed([7; 100_000]).unwrap();
        assert_eq!(poll(Duration::ZERO), Some(start + BUFFERS_AFTER));
        assert_eq!(poll(BUFFERS_AFTER), Some(start + CACHE_AFTER));
        assert!(log.is_recent(large.seq()));
        assert_eq!(poll(CACHE_AFTER), None);
        assert!(!log.is_recent(large.seq()));
        assert_eq!(log.read_appended(large.record_ref()).unwrap().data(), [7; 100_000]);

        let next = log.at(log.durability()).append_placed("next").unwrap();
        assert!(log.is_recent(next.seq()));
        assert_eq!(log.read_appended(next.record_ref()).unwrap().data(), b"next");
        assert_eq!(poll(CACHE_AFTER), Some(start + 2 * CACHE_AFTER));
    }
}

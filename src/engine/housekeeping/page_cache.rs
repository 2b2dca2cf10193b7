//! Lets a log write through the page cache while another process follows it.
//!
//! Direct I/O leaves no copy in memory, so a tail reads each batch back from the disk. On a
//! network volume, those reads take the bandwidth of the appends. A fast disk has plenty, and there
//! the copy into the cache would cost more than the reads. A disk that takes more than
//! [`RATE_MAX`] may have plenty too, and the cost of the cache grows with the rate.
//!
//! A segment is dropped from the cache once every tail has left it, so that the next one gets
//! its pages. Otherwise each segment would take fresh memory, whose first use is slow in a virtual
//! machine. It is not dropped earlier, because a tail that lags can catch up only from memory.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::engine::commit::ring_thread::control::Control;
use crate::engine::commit::shared_state::SharedState;
use crate::engine::options::LogOptions;
use crate::io::{Access, Storage, TailLocks};
use crate::seq::Seq;
use crate::shard::ShardId;

/// The interval of the check while the log is written. An idle log needs no timer of its own.
const INTERVAL: Duration = Duration::from_millis(100);

/// The bandwidth of a basic network volume, in bytes per second.
const RATE_MAX: f64 = (128 << 20) as f64;

/// The most segments that one look drops, because a requested proof waits meanwhile.
const DROPS_MAX: usize = 8;

#[derive(Clone, Debug)]
pub(crate) struct CacheCheck {
    tails: Arc<TailLocks>,
    shard: ShardId,
    looked_at: Instant,
    due_at: Option<Instant>,
    rate: Rate,
    /// The segments from the one with this record on may have been written through the cache.
    cached_from: Option<Seq>,
}

impl CacheCheck {
    pub(crate) fn new(storage: &dyn Storage, options: &LogOptions) -> Option<CacheCheck> {
        let tails = TailLocks::of(storage)?;
        let rate =
            Rate { written_bytes: 0, excess_bytes: 0, burst_bytes: options.queue_bytes as u64 };
        let (shard, looked_at) = (options.shard, Instant::now());
        Some(CacheCheck { tails, shard, looked_at, due_at: None, rate, cached_from: None })
    }

    /// Returns when to call again, if the log's other timers are not enough.
    pub(crate) fn run_if_due(
        &mut self,
        shared: &SharedState,
        storage: &dyn Storage,
        now: Instant,
    ) -> Option<Instant> {
        if self.due_at.is_some_and(|at| now < at) {
            return self.due_at;
        }
        let is_cached = shared.is_cached();
        let is_slow = shared.is_disk_slow();
        if shared.check().is_err() || !is_slow && !is_cached && self.cached_from.is_none() {
            return None;
        }
        let written_bytes = shared.metrics().written_bytes;
        self.due_at = (written_bytes > self.rate.written_bytes).then(|| now + INTERVAL);
        let elapsed = now - std::mem::replace(&mut self.looked_at, now);
        let may_cache = !self.rate.is_exceeded(written_bytes, elapsed) && is_slow;
        // A failed look says nothing of the tails, so the log stays as it is.
        let needed = self.tails.first_needed(self.shard).ok()?.filter(|_| may_cache);
        let wants_cached = needed.is_some();
        if wants_cached != is_cached {
            shared.control(Control::Cache(wants_cached));
        }
        if wants_cached {
            // A cut can take the log back before the first cached record.
            let newest = Seq::new(shared.watermarks.written());
            self.cached_from = Some(self.cached_from.map_or(newest, |from| from.min(newest)));
        }
        // Without tails, wait for the switch: it makes the last pages clean.
        if wants_cached || !is_cached {
            self.drop_segments(shared, storage, needed);
        }
        self.due_at
    }

    /// Drops the cached segments before the one with the record `needed`, or all of them.
    fn drop_segments(&mut self, shared: &SharedState, storage: &dyn Storage, needed: Option<Seq>) {
        let Some(from) = self.cached_from else { return };
        let segments = shared.segments();
        let index_of =
            |seq| segments.partition_point(|segment| segment.first_seq <= seq).saturating_sub(1);
        let start = index_of(from);
        let end = needed.map_or(segments.len(), index_of).clamp(start, start + DROPS_MAX);
        let names: Vec<_> = segments[start..end].iter().map(|it| it.name.clone()).collect();
        if end > start || needed.is_none() {
            self.cached_from = segments.get(end).map(|next| next.first_seq);
        }
        drop(segments);
        // A segment that was freed meanwhile has lost its pages already.
        for file in names.iter().filter_map(|name| storage.open(name, Access::Read).ok()) {
            file.drop_cache();
        }
    }
}

/// Compares a log's writes with [`RATE_MAX`].
#[derive(Clone, Debug)]
struct Rate {
    written_bytes: u64,
    /// How far the writes are ahead of that rate.
    excess_bytes: u64,
    /// A whole queue can complete at once, even on a slower disk.
    burst_bytes: u64,
}

impl Rate {
    /// Takes the log's count of written bytes, and the time since the previous call.
    fn is_exceeded(&mut self, written_bytes: u64, elapsed: Duration) -> bool {
        let new_bytes = written_bytes - std::mem::replace(&mut self.written_bytes, written_bytes);
        let allowed_bytes = (elapsed.as_secs_f64() * RATE_MAX) as u64;
        let excess_bytes = (self.excess_bytes + new_bytes).saturating_sub(allowed_bytes);
        // Remembering more than a burst keeps a short stall from causing two switches.
        self.excess_bytes = excess_bytes.min(self.burst_bytes.saturating_mul(4));
        self.excess_bytes > self.burst_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_exceeded_only_by_more_than_a_burst_and_until_the_writes_have_slowed_down() {
        let mut rate = Rate { written_bytes: 0, excess_bytes: 0, burst_bytes: 16 << 20 };
        let mut look = |mib: u64| rate.is_exceeded(rate.written_bytes + (mib << 20), INTERVAL);
        assert!([0, 24, 0, 24, 12, 12].into_iter().cycle().take(600).all(|mib| !look(mib)));
        look(0);
        assert_eq!((0..100).position(|_| look(15)), Some(7));
        assert!((0..100).all(|_| look(15)));
        assert_eq!((0..100).position(|_| !look(0)), Some(3));
    }
}

//! Lets a log write through the page cache while another process follows it.
//!
//! Direct I/O leaves no copy in memory, so a follower reads each batch back from the disk. On a
//! network volume, those reads take the bandwidth of the appends. A fast disk has plenty, and there
//! the copy into the cache would cost more than the reads.
//!
//! A segment is dropped from the cache once every follower has left it, so that the next one gets
//! its pages. Otherwise each segment would take fresh memory, whose first use is slow in a virtual
//! machine. It is not dropped earlier, because a follower that lags can catch up only from memory.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::engine::commit::ring_thread::control::Control;
use crate::engine::commit::shared_state::SharedState;
use crate::io::{Access, Followers, Storage};
use crate::seq::Seq;
use crate::shard::ShardId;

/// The time between two looks while the log is written. An idle log needs no timer of its own.
const INTERVAL: Duration = Duration::from_millis(100);

/// The most segments that one look drops, because a requested proof waits meanwhile.
const DROPS_MAX: usize = 8;

#[derive(Clone, Debug)]
pub(crate) struct FollowerCheck {
    followers: Arc<Followers>,
    shard: ShardId,
    due_at: Instant,
    /// The last written record at the previous look.
    written_seq: u64,
    /// The segments from the one with this record on may have been written through the cache.
    cached_from: Option<Seq>,
}

impl FollowerCheck {
    pub(crate) fn new(storage: &dyn Storage, shard: ShardId) -> Option<FollowerCheck> {
        let followers = Followers::of(storage)?;
        let due_at = Instant::now();
        Some(FollowerCheck { followers, shard, due_at, written_seq: 0, cached_from: None })
    }

    /// Returns when to call again, if the log's other timers are not enough.
    pub(crate) fn run_if_due(
        &mut self,
        shared: &SharedState,
        storage: &dyn Storage,
        now: Instant,
    ) -> Option<Instant> {
        if now < self.due_at {
            return Some(self.due_at);
        }
        let is_cached = shared.is_cached();
        let may_cache = shared.is_disk_slow();
        if shared.check().is_err() || !may_cache && !is_cached && self.cached_from.is_none() {
            return None;
        }
        // A failed look says nothing of the followers, so the log stays as it is.
        let needed = self.followers.first_needed(self.shard).ok()?.filter(|_| may_cache);
        let written_seq = shared.watermarks.written();
        let wants_cached = needed.is_some();
        if wants_cached != is_cached {
            shared.control(Control::Cache(wants_cached));
        }
        if wants_cached {
            // A cut can take the log back before the first cached record.
            let newest = Seq::new(written_seq);
            self.cached_from = Some(self.cached_from.map_or(newest, |from| from.min(newest)));
        }
        // Without followers, wait for the switch: it makes the last pages clean.
        if wants_cached || !is_cached {
            self.drop_segments(shared, storage, needed);
        }
        if std::mem::replace(&mut self.written_seq, written_seq) == written_seq {
            return None;
        }
        self.due_at = now + INTERVAL;
        Some(self.due_at)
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

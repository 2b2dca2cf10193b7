//! Tracks which segments are compacted, and which of those readers still need.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use crate::sync::plain::Mutex;
use crate::{Log, Result, Seq, Truncated};

/// A segment is *retired* once it has no live record. It is removed when no [`Pin`] and no
/// consumer needs it.
#[derive(Debug)]
pub(crate) struct Retired {
    log: Log,
    segments: Mutex<Segments>,
}

#[derive(Debug, Default)]
struct Segments {
    /// No live record precedes this one.
    before: Seq,
    /// When `before` last moved.
    retired_at: Option<Instant>,
    /// The number of pins, by the value of `before` when they were created.
    pins: BTreeMap<Seq, usize>,
}

impl Retired {
    pub(crate) fn new(log: Log) -> Arc<Retired> {
        Arc::new(Retired { log, segments: Mutex::default() })
    }

    pub(crate) fn before(&self) -> Seq {
        self.segments.lock().before
    }

    /// Retires all records before `seq`. The next [`free`](Self::free) removes their segments.
    pub(crate) fn retire_before(&self, seq: Seq) {
        let mut segments = self.segments.lock();
        assert!(segments.before <= seq, "segments are retired oldest first");
        segments.before = seq;
        segments.retired_at = Some(Instant::now());
    }

    /// When the last segment was retired, if a pin keeps it.
    pub(super) fn pinned_since(&self) -> Option<Instant> {
        let segments = self.segments.lock();
        if segments.needed_from() < segments.before { segments.retired_at } else { None }
    }

    /// Removes the retired segments that are not pinned.
    pub(crate) fn free(&self) -> Result<Truncated> {
        // Unlock first: the removal may wait for a backup, and appends read `before`. A pin created
        // meanwhile cannot need a record before `needed_from`.
        let needed_from = self.segments.lock().needed_from();
        self.log.truncate_before(needed_from)
    }

    /// Gives up the consumers whose whole lag exceeds their limit, because the disk is full.
    /// Returns whether that has freed a segment.
    ///
    /// Garbage can follow live segments. Copying those frees nothing while a consumer holds
    /// them, so the disk can fill before it holds its limit, and no write would succeed again.
    pub(crate) fn unblock(&self) -> bool {
        if !self.has_unpinned() || self.can_free() {
            // No consumer is in the way.
            return false;
        }
        let needed_from = self.segments.lock().needed_from();
        let free = || self.log.truncate_to_unblock(needed_from);
        self.restoring_emergency_segments(free).is_ok_and(|it| it.segments > 0)
    }

    /// Runs `work`, then restores the emergency segments if it freed any space, even if it failed.
    pub(crate) fn restoring_emergency_segments<T>(
        &self,
        work: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        let first_seq = self.log.first_seq();
        let outcome = work();
        if self.log.first_seq() == first_seq {
            return outcome;
        }
        let restored = self.log.restore_emergency_segments();
        outcome.and_then(|done| restored.map(|()| done))
    }

    /// Whether [`free`](Self::free) would remove a segment.
    pub(crate) fn can_free(&self) -> bool {
        let needed_from = self.segments.lock().needed_from();
        self.has_unpinned() && self.log.can_free_before(needed_from)
    }

    /// Whether a retired segment remains that no pin needs. A consumer may need it.
    fn has_unpinned(&self) -> bool {
        let needed_from = self.segments.lock().needed_from();
        self.log
            .segments_from(Seq::NONE, 2)
            .get(1)
            .is_some_and(|second| second.first_seq <= needed_from)
    }

    /// Pins the segments that are not retired yet.
    pub(crate) fn pin(self: &Arc<Retired>) -> Pin {
        let mut segments = self.segments.lock();
        let before = segments.before;
        *segments.pins.entry(before).or_default() += 1;
        Pin { retired: Arc::clone(self), before, must_not_wait: AtomicBool::new(false) }
    }
}

impl Segments {
    /// The first record that is live or may still be read.
    fn needed_from(&self) -> Seq {
        self.pins.keys().next().map_or(self.before, |&pinned| pinned.min(self.before))
    }
}

/// Prevents the removal of the segments that were not retired when it was created. Compaction still
/// copies and retires them.
pub(crate) struct Pin {
    retired: Arc<Retired>,
    before: Seq,
    /// Dropping the pin leaves the removal to the next compaction.
    must_not_wait: AtomicBool,
}

impl Pin {
    pub(crate) fn log(&self) -> &Log {
        &self.retired.log
    }

    /// Whether it pins a retired segment. Dropping it may then block on disk I/O.
    pub(crate) fn keeps_any(&self) -> bool {
        self.retired.before() > self.before
    }

    /// Sets whether dropping the pin must avoid disk I/O, whatever is retired until then.
    pub(crate) fn must_not_wait(&self, must_not: bool) {
        self.must_not_wait.store(must_not, Ordering::Relaxed);
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        if self.retired.log.require_own_process().is_err() {
            // In a forked child, the segments and the locks belong to the parent.
            return;
        }
        let mut segments = self.retired.segments.lock();
        let needed_from = segments.needed_from();
        if let Some(count) = segments.pins.get_mut(&self.before) {
            *count -= 1;
            if *count == 0 {
                segments.pins.remove(&self.before);
            }
        }
        let frees = segments.needed_from() > needed_from;
        drop(segments);
        if frees && !self.must_not_wait.load(Ordering::Relaxed) {
            // The next compaction retries a failed removal.
            let _: Result<_> = self.retired.restoring_emergency_segments(|| self.retired.free());
        }
    }
}

impl fmt::Debug for Pin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pin").field("before", &self.before).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;
    use std::thread;
    use std::time::Duration;

    use super::*;

    /// Only a hang reaches this timeout.
    const PATIENCE: Duration = Duration::from_secs(30);

    #[test]
    fn a_segment_can_be_freed_once_it_is_retired_and_nobody_reads_it() {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::open(dir.path()).unwrap();
        log.append("old").unwrap();
        log.rotate().unwrap();
        let (new, retired) = (log.append("new").unwrap(), Retired::new(log));
        assert!(!retired.can_free());
        let pin = retired.pin();
        retired.retire_before(new);
        assert_eq!(retired.free().unwrap().segments, 0);
        assert!(!retired.can_free());
        pin.must_not_wait(true);
        drop(pin);
        assert!(retired.can_free());
        assert_eq!(retired.free().unwrap().segments, 1);
        assert!(!retired.can_free());
    }

    #[test]
    fn nobody_waits_for_a_removal_who_only_asks_what_is_retired() {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::open(dir.path().join("log")).unwrap();
        let retired = Retired::new(log.clone());
        let pin = retired.pin();
        assert!(!pin.keeps_any());
        // A backup may hold this lock while it copies.
        let state = log.inner.state();
        // This pin frees nothing, so dropping it does not block.
        drop(retired.pin());
        retired.segments.lock().before = Seq::FIRST;
        assert!(pin.keeps_any());
        let dropper = thread::spawn(move || drop(pin));
        let (answer, answered) = channel();
        let asker = thread::spawn(move || {
            spin_until!(retired.segments.lock().pins.is_empty());
            answer.send(retired.before()).unwrap();
        });
        let outcome = answered.recv_timeout(PATIENCE);
        drop(state);
        dropper.join().unwrap();
        asker.join().unwrap();
        assert_eq!(outcome, Ok(Seq::FIRST));
    }
}

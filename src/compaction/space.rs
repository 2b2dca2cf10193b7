//! Disk usage compared with live data: when compaction is worthwhile, and the space limit.
//!
//! With a threshold of 50 % garbage, `L` live bytes and segments of `S` bytes:
//!
//! ```text
//! log size   2 L - L/3          2 L - L/3 + 2.5 S       2 L + 4 S
//!            compaction starts  writers are throttled   the documented bound
//! ```
//!
//! A log frees only its oldest segments, so a compaction may have to copy all live records before
//! it frees anything. Throttled writers add a third of those bytes meanwhile, and the start leaves
//! that much space. With a fixed gap instead, writers would all but stop for a time that grows with
//! the live data.
//!
//! The other 1.5 segments below the bound cover the copies of one segment, which exist next to
//! their originals for a moment (`S`), the writes between two checks (`S/8`), and the credit that
//! writers have saved (`3 S/8`).
//!
//! Sizes are bytes on disk: records, batch headers and padding. Segments that a reader pins or a
//! consumer holds are not counted, because no compaction could free them; nor is a `backlog`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::compaction::backlog::{Backlog, Held};
use crate::compaction::group::GROUP_BYTES;
use crate::compaction::horizon::{Horizon, OpenId};
use crate::compaction::pacing::Pacing;
use crate::compaction::removals::Removals;
use crate::compaction::retired::Retired;
use crate::compaction::throttle::{Pressure, Throttle};
use crate::format::HEADER_SIZE;
use crate::io::paced::Pacer;
use crate::sync::plain::Mutex;
use crate::{Error, Log, Result, Segment, Seq, Slot, Truncated};

/// The minimum number of times that usage is checked while one segment fills.
const CHECKS_PER_SEGMENT: u64 = 8;
/// Throttled writers may write one byte for this many bytes of segments that are compacted.
pub(super) const COMPACTED_PER_CREDIT: u64 = 3;
/// The maximum size of a run in segments.
const RUN_SEGMENTS: u64 = 8;
/// The same in bytes, unless it has one segment. A run of several earns most of its credit only at
/// its end, so it must be quick to read.
const RUN_BYTES: u64 = 8 << 20;
/// The percentage of garbage that justifies a compaction when disk space is short.
const SHORTAGE_PERCENT: u8 = 10;

/// The size of the copies that one compaction wrote.
#[derive(Clone, Copy, Debug, Default)]
struct Copied {
    record_bytes: u64,
    /// Batch headers and padding.
    overhead_bytes: u64,
}

/// Who has started a compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Caller {
    Compactor,
    Program,
}

/// The result of a compaction, which counts the segments that it has removed.
pub(crate) trait Tally {
    fn add_freed(&mut self, freed: Truncated);
}

/// The space accounting of a compacted log.
#[derive(Debug)]
pub(crate) struct Space {
    pub(super) log: Log,
    pub(super) retired: Arc<Retired>,
    pub(super) throttle: Arc<Throttle>,
    pub(super) pacing: Option<Pacing>,
    open: OpenId,
    backlog: Backlog,
    pub(super) segment_bytes: u64,
    /// The percentage of garbage at which compaction starts at the latest.
    garbage_percent: u8,
    /// The base-2 logarithm of the bytes appended between two checks.
    step_log2: u32,
    /// Identifies the segment, and the step within it, of the last append.
    step: AtomicU64,
    needs_check: AtomicBool,
    /// The size of each segment, accurate to one step. The engine does not list a segment that is
    /// still in its queue, and reports no size for one that is being sealed.
    appended: Mutex<BTreeMap<Seq, u64>>,
    copying: Mutex<Copied>,
    last_copied: Mutex<Copied>,
    /// The end of the log after the last call of `compact` that copied anything.
    pub(super) called_through: Mutex<Seq>,
    removals: Mutex<Removals>,
    /// The log was opened above its limit, and no run has been retired since; see `credit`.
    pub(super) may_repeat_a_run: AtomicBool,
}

impl Space {
    pub(crate) fn new(log: &Log, retired: &Arc<Retired>, garbage_percent: u8) -> Space {
        let segment_bytes = log.options().segment_bytes;
        let throttle = Arc::new(Throttle::new(segment_bytes / 8 * 3, log.backend().unit_bytes));
        Space {
            log: log.clone(),
            retired: Arc::clone(retired),
            pacing: Pacing::new(log, &throttle),
            throttle,
            open: OpenId::next(),
            backlog: Backlog::default(),
            segment_bytes,
            garbage_percent,
            step_log2: (segment_bytes / CHECKS_PER_SEGMENT).max(1).ilog2(),
            step: AtomicU64::new(0),
            needs_check: AtomicBool::new(true),
            appended: Mutex::default(),
            copying: Mutex::default(),
            last_copied: Mutex::default(),
            removals: Mutex::default(),
            called_through: Mutex::new(Seq::NONE),
            may_repeat_a_run: AtomicBool::new(false),
        }
    }

    /// Records an append, given its last record. Usually this is two atomic loads.
    #[inline(always)]
    pub(crate) fn record_append(&self, last: &Slot) {
        self.record_growth(last, 0);
    }

    /// Writers pay for the log's growth up to `last`, except for `copies_bytes`.
    #[inline(always)]
    fn record_growth(&self, last: &Slot, copies_bytes: u64) {
        let end = last.place().offset() + last.record_bytes();
        let step = last.segment().get().rotate_left(32) ^ (end >> self.step_log2);
        if self.step.load(Ordering::Relaxed) != step {
            self.record_step(step, last.segment(), end);
        }
        if self.throttle.is_engaged() {
            self.throttle.charge((last.segment(), end), copies_bytes);
        }
    }

    #[cold]
    fn record_step(&self, step: u64, segment: Seq, end: u64) {
        self.step.store(step, Ordering::Relaxed);
        let mut appended = self.appended.lock();
        let bytes = appended.entry(segment).or_default();
        *bytes = end.max(*bytes);
        drop(appended);
        self.request_check();
    }

    /// Records a batch of copies, given its last record, and the number and size of its records.
    /// The caller holds no lock, because writers may wake.
    pub(crate) fn record_copies(&self, last: &Slot, records: u64, bytes: u64) {
        let overhead_bytes = self.padded(HEADER_SIZE as u64 + bytes) - bytes;
        // The bound has space only for the credit that live bytes earn. Padding that the copies
        // need again is neither live nor freed, so its credit is taken back.
        self.record_growth(last, bytes + overhead_bytes - overhead_bytes / COMPACTED_PER_CREDIT);
        if let Some(pacing) = &self.pacing {
            pacing.count_copies(records);
        }
        self.copied(bytes);
        let mut copying = self.copying.lock();
        copying.record_bytes += bytes;
        copying.overhead_bytes += overhead_bytes;
    }

    /// The pacer of this log's compactions.
    pub(crate) fn pacer(&self) -> Option<Arc<Pacer>> {
        self.pacing.as_ref().map(|pacing| Arc::clone(&pacing.pacer))
    }

    /// The horizon of a call that begins when the log has reached `end`.
    pub(crate) fn horizon(&self, end: Seq, erases_through: Seq) -> Horizon {
        Horizon { open: self.open, end, erases_through }
    }

    /// `earlier`, if it belongs to this open of this log.
    pub(crate) fn own_horizon(&self, earlier: Horizon) -> Option<Horizon> {
        (earlier.open == self.open).then_some(earlier)
    }

    /// How far live bytes may fall before the caller should [request a check](Self::request_check).
    pub(crate) fn step_bytes(&self) -> u64 {
        1 << self.step_log2
    }

    /// Makes the next writer compare usage with the limit and wake the compactor.
    pub(crate) fn request_check(&self) {
        self.needs_check.store(true, Ordering::Release);
    }

    #[inline(always)]
    pub(super) fn take_check_request(&self) -> bool {
        self.needs_check.load(Ordering::Relaxed) && self.needs_check.swap(false, Ordering::Acquire)
    }

    /// Rounds up to whole blocks, which is what a batch or a segment file occupies.
    pub(crate) fn padded(&self, bytes: u64) -> u64 {
        bytes.next_multiple_of(self.log.backend().unit_bytes)
    }

    /// The segments that are not retired, oldest first.
    pub(crate) fn segments(&self) -> Vec<Segment> {
        self.log.segments_from(self.retired.before(), usize::MAX)
    }

    /// The sealed segments that are not retired, up to the first unsealed one. Segments can be
    /// sealed out of order, and retiring one retires all before it.
    pub(crate) fn sealed_segments(&self) -> Vec<Segment> {
        let mut segments = self.segments();
        segments.truncate(segments.iter().take_while(|it| it.last_seq.is_some()).count());
        segments
    }

    /// The first record and the bytes on disk of each segment that is not retired, including queued
    /// writes.
    fn sizes(&self) -> Vec<(Seq, u64)> {
        let segments = self.segments();
        let unlisted = segments.last().map_or(self.retired.before(), |it| it.first_seq.next());
        let appended = self.appended.lock();
        let listed = segments.iter().map(|&Segment { first_seq, last_seq, bytes }| {
            let end = if last_seq.is_none() { appended.get(&first_seq).copied() } else { None };
            (first_seq, bytes.max(end.unwrap_or(0)))
        });
        let all = listed.chain(appended.range(unlisted..).map(|(first, end)| (*first, *end)));
        all.map(|(first_seq, bytes)| (first_seq, self.padded(bytes))).collect()
    }

    /// The bytes on disk of all segments that are not retired.
    pub(crate) fn log_bytes(&self) -> u64 {
        self.sizes().iter().map(|(_, bytes)| bytes).sum()
    }

    /// Like [`log_bytes`](Self::log_bytes), without the [held](Self::held) segments.
    pub(crate) fn released_bytes(&self) -> u64 {
        let held = self.backlog.held_from().unwrap_or(Seq::new(u64::MAX));
        self.sizes().iter().filter(|(first_seq, _)| *first_seq < held).map(|it| it.1).sum()
    }

    /// The segments that background compaction must leave alone, as of the last look at the
    /// consumers.
    pub(crate) fn held(&self) -> Held {
        Held(self.backlog.held_from())
    }

    /// Whether any segment [is held](Self::held).
    pub(super) fn has_held(&self) -> bool {
        self.backlog.held_from().is_some()
    }

    /// Looks at the consumers, which can take a listing of the directory. Returns whether one holds
    /// a sealed segment.
    pub(crate) fn find_held(&self) -> bool {
        self.find_held_from(self.retired.before())
    }

    fn find_held_from(&self, seq: Seq) -> bool {
        // If the look fails, the removal still keeps what the consumers hold.
        let held = self.first_held(seq, Caller::Compactor).unwrap_or(None);
        self.backlog.set_held_from(held);
        held.is_some()
    }

    /// Notes whether the consumer that held a segment has moved on. While it has not, this reads
    /// only its cursor.
    pub(super) fn update_held(&self) {
        if let Some(held) = self.backlog.held_from() {
            self.find_held_from(held.max(self.retired.before()));
        }
    }

    /// Spares the writers the throttle for the present garbage, if the log exceeds its bound.
    ///
    /// Below the bound, they may have filled the log themselves. A program that often reopens it
    /// would then never be throttled, and never give a compaction the time to finish.
    pub(crate) fn excuse_garbage(&self, live: u64) {
        let bytes = self.log_bytes();
        if bytes > self.throttled_bytes(live) + live / COMPACTED_PER_CREDIT + 4 * self.segment_bytes
        {
            self.backlog.set(bytes - live, self.log.appended_seq());
        }
    }

    /// Estimates the size of `live` bytes of records after compaction, in a log with `all_live`.
    ///
    /// Copies have padding too, a lot of it in small segments. If that counted as garbage, each
    /// compaction would trigger the next. The overhead is measured, and is never extrapolated
    /// beyond the amount that the last compaction wrote.
    pub(crate) fn compacted_bytes(&self, live: u64, all_live: u64) -> u64 {
        let last = *self.last_copied.lock();
        let total = all_live.max(live).max(last.record_bytes).max(1);
        live + (u128::from(last.overhead_bytes) * u128::from(live) / u128::from(total)) as u64
    }

    /// Whether segments of `bytes`, of which `live` are live, have enough garbage to be compacted.
    pub(crate) fn has_enough_garbage(&self, pressure: Pressure, bytes: u64, live: u64) -> bool {
        let start_bytes = match pressure {
            Pressure::Normal => size_with(self.garbage_percent, live).min(self.latest_start(live)),
            _ => size_with(SHORTAGE_PERCENT, live),
        };
        bytes > live && bytes >= start_bytes
    }

    /// Whether to compact segments of `bytes` that hold `live` of the log's `all_live` bytes.
    pub(crate) fn is_worthwhile(
        &self,
        pressure: Pressure,
        bytes: u64,
        live: u64,
        all_live: u64,
    ) -> bool {
        let compacted = self.compacted_bytes(live, all_live);
        let gain = bytes.saturating_sub(compacted);
        match pressure {
            // Gaining one segment is then worth any amount of copying.
            Pressure::DiskFull | Pressure::DeleteRefused => {
                self.has_enough_garbage(pressure, bytes, compacted) || gain >= self.segment_bytes
            }
            Pressure::Normal | Pressure::LowSpace => {
                self.has_enough_garbage(pressure, bytes, live)
                    && gain >= self.segment_bytes.max(compacted / 16)
            }
        }
    }

    /// Compares the log with its limit, engages or releases the throttle, and returns whether the
    /// limit is exceeded. Compaction [is worthwhile](Self::is_worthwhile) well below the limit.
    pub(super) fn check_limit(&self, live: u64) -> bool {
        let limit = self.throttled_bytes(live) + self.segment_bytes * 5 / 2;
        let is_over = self.backlog.counted_bytes(&self.sizes()) > limit;
        self.throttle.set_over_limit(is_over);
        is_over
    }

    /// The largest size from which a log can copy its `live` bytes and stay within its bound.
    fn latest_start(&self, live: u64) -> u64 {
        size_with(self.garbage_percent.max(50), live) - live / COMPACTED_PER_CREDIT
    }

    /// The size above which writers are throttled, apart from a few segments.
    fn throttled_bytes(&self, live: u64) -> u64 {
        self.latest_start(live).max(self.compacted_bytes(live, live) / 8 * 9)
    }

    /// The length of the *run* that `segments` start with: the segments to compact with one sync.
    ///
    /// Sparse segments share a batch of copies, which would otherwise be mostly padding. The copies
    /// of a run must fit in space that is already allocated. Dead segments at the start form a run
    /// of their own, because the next copy may need their space.
    pub(crate) fn run_len(&self, segments: &[Segment], live: impl Fn(&Segment) -> u64) -> usize {
        let allocated = self.log.segment_free_bytes().max(self.log.emergency_usage().1 / 2);
        let in_segment = self.segment_bytes - HEADER_SIZE as u64;
        let live_max = match segments.first().map_or(0, &live) {
            0 => 0,
            first => GROUP_BYTES.min(in_segment).min(allocated).max(first),
        };
        let mut live_sum = 0;
        let mut bytes = 0;
        let fits = |segment: &&Segment| {
            let is_short = bytes < RUN_SEGMENTS * self.segment_bytes;
            live_sum += live(segment);
            bytes += self.padded(segment.bytes);
            is_short && bytes <= RUN_BYTES && live_sum <= live_max
        };
        segments.iter().take_while(fits).count().max(1)
    }

    /// Runs one compaction, and removes what it has retired. The caller holds the lock that
    /// excludes other compactions.
    pub(crate) fn compaction<T: Tally>(
        &self,
        caller: Caller,
        work: impl Fn() -> Result<T>,
    ) -> Result<T> {
        if let Some(pacing) = &self.pacing {
            // Writes are what makes a background compaction due.
            pacing.begin(caller == Caller::Compactor);
        }
        let attempt = |may_wait| {
            *self.removals.lock() = Removals::new(may_wait);
            self.retired.restoring_emergency_segments(|| {
                let outcome = work();
                let freed = self.retired.free();
                let mut done = outcome?;
                done.add_freed(freed?);
                Ok(done)
            })
        };
        let mut outcome = attempt(true);
        // The disk can fill without a warning, while it has segments that wait for their removal.
        if matches!(outcome, Err(Error::NoSpace { .. })) && self.removals.lock().has_waited() {
            outcome = attempt(false);
        }
        while matches!(outcome, Err(Error::NoSpace { .. })) && self.retired.unblock() {
            outcome = attempt(false);
        }
        self.unblock_writes();
        self.throttle.end_compaction();
        let copied = std::mem::take(&mut *self.copying.lock());
        if copied.record_bytes > 0 {
            *self.last_copied.lock() = copied;
            if caller == Caller::Program {
                *self.called_through.lock() = self.log.appended_seq();
            }
        }
        outcome
    }

    /// Calls [`Retired::unblock`] if the log has not grown since it refused a write. With nothing
    /// left to copy, no compaction finds the disk full, and writes would be refused forever.
    pub(super) fn unblock_writes(&self) {
        if self.throttle.is_refusing(&self.log) {
            self.retired.unblock();
        }
    }

    /// Retires the segments up to `last_seq`, which have `bytes`, and adds the segments that this
    /// removes to `done`.
    pub(super) fn retire_through(
        &self,
        last_seq: Seq,
        bytes: u64,
        done: &mut impl Tally,
    ) -> Result<()> {
        self.retired.retire_before(last_seq.next());
        let is_due = self.removals.lock().is_due_after(bytes, &self.log);
        if is_due {
            done.add_freed(self.retired.free()?);
            // Writers are not throttled for what still counts as held, and a pass can take long.
            self.update_held();
        }
        let mut appended = self.appended.lock();
        *appended = appended.split_off(&last_seq.next());
        drop(appended);
        self.request_check();
        self.throttle.set_stalled(false);
        Ok(())
    }
}

/// The least size at which segments with `live` bytes have `garbage_percent` of garbage.
fn size_with(garbage_percent: u8, live: u64) -> u64 {
    live.saturating_mul(100).div_ceil(u64::from(100 - garbage_percent))
}

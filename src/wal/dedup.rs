//! The deduplication window: the recent events against which an append checks for duplicates.
//!
//! ```text
//! table      event -> stamp, the number of its entry
//! entries    | event, time | event, time | event, time | event, time |   oldest first
//! in flight                              | ticket      | ticket      |   the newest entries
//! ```
//!
//! 1. Exact: the window compares all 21 bytes of an event, so it has no false positives. (A BLAKE3
//!    hash would be longer than the event, and cost six times the append's copy and checksum.)
//! 2. An event is a duplicate if an equal one arrived at most one window earlier. An event's time
//!    is its arrival time, or its batch's time after a reopen; duplicates do not refresh it. Both
//!    are log times, so setting the wall clock does not affect the window.
//! 3. Bounded: by default, a full window refuses new events. With a bound of the user's, and while
//!    a log opens, it evicts its oldest entries early instead, and counts them. Events in flight
//!    are never evicted and may exceed such a bound; the write queue limits them.
//! 4. An event enters the window under the same lock that assigns its sequence number, so an
//!    entry's number follows from its position. The entry keeps its ticket until that is done. A
//!    duplicate waits for the newest ticket, outside the lock.
//! 5. Each call does bounded work: it retires and evicts a few entries, but more than it adds.
//!    The log's housekeeping thread evicts the expired entries that appends leave.
//!
//! Threading: any thread may call. There is one lock, held briefly and never while waiting or
//! calling a waker.

mod table;

use crate::sync::plain::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::ops::Range;
use std::time::Duration;

use crate::clock::Clock;
use crate::collections::{PagedQueue, shrink_queue};
use crate::wal::format::EVENT_SIZE;
use crate::{Commit, Error, RecentWindow, Result, Seq};

use table::{EventTable, Lookup};

/// The number of entries to which a window grows by default: 768 MiB of memory.
pub const ENTRIES_DEFAULT: usize = 1 << 24;

/// The largest number of entries that the builder accepts.
pub const ENTRIES_MAX: usize = 1 << 28;

/// Maximum number of tickets that one call retires, and of entries that it evicts.
const STEPS_MAX: usize = 32;

/// The steps of one sweep, for which appends wait a fraction of a millisecond.
const SWEEP_STEPS: usize = 1024;

/// The queue of tickets is not shrunk while its capacity is at most this.
const TICKETS_KEPT: usize = 4096;

type Event = [u8; EVENT_SIZE];

/// A window of recent events, by their times of arrival.
///
/// ```
/// use std::time::Duration;
/// use ringwal::wal::dedup::DedupWindow;
///
/// let window = DedupWindow::new(Duration::from_nanos(10), 1000);
/// assert!(window.remember(&[1; 21], 100));
/// assert!(!window.remember(&[1; 21], 110)); // a duplicate
/// assert!(window.remember(&[1; 21], 111)); // the window is over
/// ```
#[derive(Debug)]
pub struct DedupWindow {
    state: Mutex<WindowState>,
}

/// The window of an open log, with the clock that shows its log time.
#[derive(Debug)]
pub(super) struct LiveWindow {
    pub(super) events: DedupWindow,
    pub(super) clock: Clock,
}

/// The number of entries of a window, and what it does with a further event.
#[derive(Clone, Copy, Debug)]
pub(super) enum Bound {
    Refusing(usize),
    Forgetting(usize),
}

impl Bound {
    pub(super) fn entries(self) -> usize {
        let (Bound::Refusing(entries) | Bound::Forgetting(entries)) = self;
        entries
    }
}

#[derive(Debug)]
pub(super) struct WindowState {
    window_nanos: u64,
    bound: Bound,
    /// The latest time seen.
    last_nanos: u64,
    hasher: RandomState,
    table: EventTable,
    entries: PagedQueue<WindowEntry>,
    /// The stamp (insertion counter) of the oldest entry.
    first_stamp: u64,
    /// The tickets of the newest entries.
    in_flight: VecDeque<Commit>,
    /// The last event of the log.
    last_seq: u64,
    /// Lower bounds on the numbers of the entries that recovery has restored, by their stamps. It
    /// leaves out expired events, which can lie between the others in an imported log.
    restored: Range<u64>,
    forgotten_early: u64,
}

#[derive(Clone, Copy, Debug)]
struct WindowEntry {
    event: Event,
    time_nanos: u64,
}

/// The result of a lookup.
#[derive(Debug)]
pub(super) enum Found {
    New(Tagged),
    Duplicate,
}

/// An event with its tag in the table.
#[derive(Debug)]
pub(super) struct Tagged {
    event: Event,
    tag: u32,
}

impl DedupWindow {
    /// An empty window that remembers at most `entries_max` events for `window` each.
    pub fn new(window: Duration, entries_max: usize) -> DedupWindow {
        DedupWindow::bounded(window, Bound::Forgetting(entries_max))
    }

    pub(super) fn bounded(window: Duration, bound: Bound) -> DedupWindow {
        let state = WindowState {
            window_nanos: u64::try_from(window.as_nanos()).unwrap_or(u64::MAX),
            bound,
            last_nanos: 0,
            hasher: RandomState::new(),
            table: EventTable::new(bound.entries()),
            entries: PagedQueue::default(),
            first_stamp: 0,
            in_flight: VecDeque::new(),
            last_seq: 0,
            restored: 0..0,
            forgotten_early: 0,
        };
        DedupWindow { state: Mutex::new(state) }
    }

    /// Remembers an event that arrives at `time_nanos`. Returns whether it was new.
    pub fn remember(&self, event: &[u8; EVENT_SIZE], time_nanos: u64) -> bool {
        let mut state = self.lock_at(time_nanos);
        let Found::New(new) = state.look_up(event) else { return false };
        state.insert(&new);
        true
    }

    /// The number of events in the window.
    pub fn len(&self) -> usize {
        self.state().table.len()
    }

    /// Whether the window is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The number of events evicted early because the window was full.
    #[doc(alias = "evictions")]
    pub fn forgotten_early(&self) -> u64 {
        self.state().forgotten_early
    }

    /// Remembers the log's event `seq`, during recovery at `now_nanos`.
    pub(crate) fn restore(&self, seq: Seq, event: &Event, time_nanos: u64, now_nanos: u64) {
        let mut state = self.state();
        // Entries expire in order, so a future timestamp would block all later ones.
        let time_nanos = time_nanos.min(now_nanos);
        if now_nanos - time_nanos <= state.window_nanos {
            state.last_nanos = state.last_nanos.max(time_nanos);
            state.advance(STEPS_MAX);
            let event = state.tagged(event);
            state.insert(&event);
            if state.restored.is_empty() {
                state.restored = seq.get()..seq.get();
            }
            state.restored.end += 1;
        }
    }

    /// Ends recovery at `now_nanos`, after the event `last_seq`. Returns the window's time, which
    /// is not before any of its events.
    pub(super) fn restored(&self, last_seq: Seq, now_nanos: u64) -> u64 {
        let mut state = self.lock_at(now_nanos);
        state.last_seq = last_seq.get();
        state.advance(usize::MAX);
        state.last_nanos
    }

    /// Locks the window for events that arrive at `now_nanos`.
    pub(super) fn lock_at(&self, now_nanos: u64) -> MutexGuard<'_, WindowState> {
        let mut state = self.state();
        state.last_nanos = state.last_nanos.max(now_nanos);
        state
    }

    fn state(&self) -> MutexGuard<'_, WindowState> {
        self.state.lock()
    }
}

impl LiveWindow {
    /// Locks the window for events that arrive now.
    pub(super) fn lock(&self) -> MutexGuard<'_, WindowState> {
        self.events.lock_at(self.clock.now_nanos())
    }
}

impl RecentWindow for LiveWindow {
    fn first_needed(&self) -> Seq {
        self.lock().first_needed()
    }

    fn sweep(&self) -> bool {
        self.lock().advance(SWEEP_STEPS)
    }
}

impl WindowState {
    pub(super) fn look_up(&mut self, event: &Event) -> Found {
        self.advance(STEPS_MAX);
        let event = self.tagged(event);
        let Lookup::Found(_, low) = self.find(&event) else { return Found::New(event) };
        if self.is_over(&self.entries[self.index(low)]) {
            Found::New(event)
        } else {
            Found::Duplicate
        }
    }

    /// The number of the log's last event, and its ticket if it may be in flight.
    pub(super) fn newest(&self) -> (Seq, Option<Commit>) {
        (Seq::new(self.last_seq), self.in_flight.back().cloned())
    }

    /// Fails unless the window can take `count` new events. Their lookups have evicted more expired
    /// entries than that, if there were so many.
    pub(super) fn require_room(&self, count: usize) -> Result<()> {
        match self.bound {
            Bound::Refusing(limit) if self.entries.len() + count > limit => {
                Err(Error::DedupWindowFull { limit: limit as u64 })
            }
            _ => Ok(()),
        }
    }

    /// A lower bound on the numbers of the events that have not expired.
    fn first_needed(&self) -> Seq {
        let expired = self.entries.partition_point(|entry| self.is_over(entry));
        let stamp = self.first_stamp + expired as u64;
        if stamp < self.restored.end - self.restored.start {
            return Seq::new(self.restored.start + stamp);
        }
        Seq::new(self.last_seq.saturating_sub((self.entries.len() - expired) as u64)).next()
    }

    /// Remembers the events of a commit, in their order.
    pub(super) fn appended(&mut self, events: impl IntoIterator<Item = Tagged>, commit: &Commit) {
        for event in events {
            self.insert(&event);
            self.in_flight.push_back(commit.clone());
        }
        self.last_seq = commit.seq().get();
    }

    fn tagged(&self, event: &Event) -> Tagged {
        let mut hasher = self.hasher.build_hasher();
        hasher.write(event);
        Tagged { event: *event, tag: table::tag(hasher.finish()) }
    }

    fn find(&self, Tagged { event, tag }: &Tagged) -> Lookup {
        self.table.find(*tag, |low| self.entries[self.index(low)].event == *event)
    }

    fn insert(&mut self, new: &Tagged) {
        // Evict after the lookup: the oldest entry could have been this event's original.
        for _ in 0..STEPS_MAX {
            if self.entries.len() < self.bound.entries() || !self.forget_oldest() {
                break;
            }
        }
        let stamp = self.first_stamp + self.entries.len() as u64;
        self.table.put(self.find(new), new.tag, stamp as u32);
        self.entries.push_back(WindowEntry { event: new.event, time_nanos: self.last_nanos });
    }

    /// Evicts the oldest entry unless it is in flight. Returns whether it did.
    fn forget_oldest(&mut self) -> bool {
        if self.entries.len() == self.in_flight.len() {
            return false;
        }
        let Some(oldest) = self.entries.front() else { return false };
        let event = oldest.event;
        let is_over = self.is_over(oldest);
        if self.forget(&event, self.first_stamp) {
            self.forgotten_early += u64::from(!is_over);
        }
        self.entries.pop_front();
        self.first_stamp += 1;
        true
    }

    /// Retires completed tickets and evicts expired entries, at most `steps` of each. Returns
    /// whether that limit has stopped it.
    fn advance(&mut self, steps: usize) -> bool {
        let has_tickets =
            (0..steps).all(|_| self.in_flight.pop_front_if(|it| it.is_done()).is_some());
        shrink_queue(&mut self.in_flight, TICKETS_KEPT);
        let has_entries = (0..steps).all(|_| {
            self.entries.front().is_some_and(|entry| self.is_over(entry)) && self.forget_oldest()
        });
        has_tickets || has_entries
    }

    fn is_over(&self, entry: &WindowEntry) -> bool {
        self.last_nanos - entry.time_nanos > self.window_nanos
    }

    /// Removes an event from the table unless a later entry has replaced it.
    fn forget(&mut self, event: &Event, stamp: u64) -> bool {
        let event = self.tagged(event);
        match self.find(&event) {
            Lookup::Found(at, low) if low == stamp as u32 => {
                self.table.remove(event.tag, at);
                true
            }
            _ => false,
        }
    }

    /// The index of the entry whose stamp has these low bits.
    fn index(&self, low: u32) -> usize {
        low.wrapping_sub(self.first_stamp as u32) as usize
    }
}

#[cfg(test)]
mod tests;

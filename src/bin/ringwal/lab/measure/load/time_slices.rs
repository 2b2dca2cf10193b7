//! The shared state that selects the log to append to. The [clock](super::clock) switches the log,
//! and each appender follows once its last append is acknowledged.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use tokio::sync::{RwLock, RwLockWriteGuard};

#[derive(Debug)]
pub(super) struct TimeSlices {
    /// The index of the current subject or [`REST`], combined with the flags below.
    state: AtomicUsize,
    /// The number of appenders that have switched to the current slice.
    arrived: AtomicUsize,
    /// The clock holds this lock during a rest. Both threads and tasks can wait on it.
    rest: RwLock<()>,
    /// For each subject, the times at which its measured parts have begun and ended, in turn.
    edges: Vec<Mutex<Vec<Instant>>>,
}

/// The slice in which no appender runs.
pub(super) const REST: usize = MEASURED - 1;
/// Acknowledgements count towards the measurement.
const MEASURED: usize = 1 << 8;
/// The clock is waiting for an acknowledgement, which clears this flag.
const ASKED: usize = 1 << 9;
const OVER: usize = 1 << 10;

/// The clock's side.
impl TimeSlices {
    /// Starts in the rest state.
    pub(super) fn new(subjects: usize) -> TimeSlices {
        let edges = (0..subjects).map(|_| Mutex::default()).collect();
        TimeSlices { state: REST.into(), arrived: 0.into(), rest: RwLock::new(()), edges }
    }

    pub(super) fn edges(&self, subject: usize) -> MutexGuard<'_, Vec<Instant>> {
        self.edges[subject].lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Appenders that reach a rest block until the guard is dropped.
    pub(super) fn hold(&self) -> RwLockWriteGuard<'_, ()> {
        self.rest.blocking_write()
    }

    pub(super) fn begin(&self, slice: usize) {
        self.arrived.store(0, Ordering::Relaxed);
        let next = |state| Some(state & OVER | slice);
        let _always = self.state.try_update(Ordering::Release, Ordering::Relaxed, next);
    }

    pub(super) fn arrived(&self) -> usize {
        self.arrived.load(Ordering::Acquire)
    }

    pub(super) fn set_measured(&self, subject: usize, is_measured: bool) {
        // The edge comes first, so that an appender that finds the flag cleared also finds the end.
        self.edges(subject).push(Instant::now());
        match is_measured {
            true => self.state.fetch_or(MEASURED, Ordering::Relaxed),
            false => self.state.fetch_and(!MEASURED, Ordering::Release),
        };
    }

    /// Starts waiting for the next acknowledgement; see `is_answered`.
    pub(super) fn ask(&self) {
        self.state.fetch_or(ASKED, Ordering::Relaxed);
    }

    pub(super) fn is_answered(&self) -> bool {
        self.state.load(Ordering::Relaxed) & ASKED == 0
    }

    pub(super) fn end(&self) {
        self.state.fetch_or(OVER, Ordering::Relaxed);
    }

    pub(super) fn is_over(&self) -> bool {
        self.state.load(Ordering::Relaxed) & OVER != 0
    }
}

/// An appender's handle. Dropping it, also on a failure or a panic, ends the measurement.
#[derive(Debug)]
pub(super) struct Follower<'a>(pub(super) &'a TimeSlices);

impl Follower<'_> {
    /// Switches to the current subject, blocking during a rest. Returns `None` at the end.
    pub(super) fn next(&self) -> Option<usize> {
        loop {
            match self.arrive()? {
                REST => drop(self.0.rest.blocking_read()),
                subject => return Some(subject),
            }
        }
    }

    /// The async version of `next`.
    pub(super) async fn next_async(&self) -> Option<usize> {
        loop {
            match self.arrive()? {
                REST => drop(self.0.rest.read().await),
                subject => return Some(subject),
            }
        }
    }

    fn arrive(&self) -> Option<usize> {
        let state = self.0.state.load(Ordering::Acquire);
        self.0.arrived.fetch_add(1, Ordering::Release);
        (state & OVER == 0).then_some(state & REST)
    }

    /// Whether `subject` is still current.
    pub(super) fn is_on(&self, subject: usize) -> bool {
        self.0.state.load(Ordering::Relaxed) & (REST | OVER) == subject
    }

    /// Reports an acknowledgement by `subject`. Returns whether it counts towards the measurement.
    pub(super) fn counts(&self, subject: usize) -> bool {
        let state = self.0.state.load(Ordering::Relaxed);
        if state & (REST | ASKED) == subject | ASKED {
            let (answered, order) = (state & !ASKED, Ordering::Relaxed);
            let _or_another_did = self.0.state.compare_exchange(state, answered, order, order);
        }
        state & (REST | MEASURED) == subject | MEASURED
    }

    /// Whether an append that has just been acknowledged was in flight during the measurement.
    pub(super) fn overlaps(&self, subject: usize, began: Instant) -> bool {
        self.0.state.load(Ordering::Acquire) & (REST | MEASURED) == subject | MEASURED
            || self.0.edges(subject).last().is_some_and(|&edge| began <= edge)
    }
}

impl Drop for Follower<'_> {
    fn drop(&mut self) {
        self.0.end();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_acknowledgement_from_the_previous_slice_is_ignored() {
        let slices = TimeSlices::new(2);
        let follower = Follower(&slices);
        slices.begin(0);
        assert_eq!((follower.next(), slices.arrived(), follower.counts(0)), (Some(0), 1, false));
        slices.begin(1);
        slices.set_measured(1, true);
        slices.ask();
        assert!(!follower.is_on(0) && !follower.counts(0) && !slices.is_answered());
        assert!(follower.is_on(1) && follower.counts(1) && slices.is_answered());
    }

    #[test]
    fn an_append_is_timed_if_any_part_of_it_was_measured() {
        let slices = TimeSlices::new(2);
        let follower = Follower(&slices);
        let before = Instant::now();
        slices.begin(0);
        assert!(!follower.overlaps(0, before));
        slices.set_measured(0, true);
        let during = Instant::now();
        assert!(follower.overlaps(0, before) && follower.overlaps(0, during));
        slices.set_measured(0, false);
        let after = Instant::now() + std::time::Duration::from_millis(1);
        slices.begin(1);
        slices.set_measured(1, true);
        assert!(follower.overlaps(0, before) && follower.overlaps(0, during));
        assert!(!follower.overlaps(0, after) && !follower.counts(0));
    }

    #[test]
    fn a_dropped_follower_ends_the_measurement() {
        let slices = TimeSlices::new(2);
        let follower = Follower(&slices);
        drop(Follower(&slices));
        slices.begin(0);
        assert!(slices.is_over() && !follower.is_on(0) && follower.next().is_none());
    }
}

//! Time slices: which log all threads or tasks append to now. The [clock](super::clock) switches
//! the log, and each appender follows once its last append is acknowledged.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{RwLock, RwLockWriteGuard};

/// What the clock and the appenders share.
#[derive(Debug)]
pub(super) struct TimeSlices {
    /// A subject or [`REST`], and the flags below.
    state: AtomicUsize,
    /// The appenders that have followed to this turn.
    arrived: AtomicUsize,
    /// The clock holds it during a rest. Threads and tasks can both wait for it.
    rest: RwLock<()>,
}

/// The turn in which nobody appends.
pub(super) const REST: usize = MEASURED - 1;
/// What is acknowledged now counts.
const MEASURED: usize = 1 << 8;
/// The clock waits for an acknowledgement, which clears this.
const ASKED: usize = 1 << 9;
const OVER: usize = 1 << 10;

/// The clock's side.
impl TimeSlices {
    /// Begins with a rest.
    pub(super) fn new() -> TimeSlices {
        TimeSlices { state: REST.into(), arrived: 0.into(), rest: RwLock::new(()) }
    }

    /// Whoever comes to a rest waits until this is dropped.
    pub(super) fn hold(&self) -> RwLockWriteGuard<'_, ()> {
        self.rest.blocking_write()
    }

    pub(super) fn begin(&self, turn: usize) {
        self.arrived.store(0, Ordering::Relaxed);
        let next = |state| Some(state & OVER | turn);
        let _always = self.state.fetch_update(Ordering::Release, Ordering::Relaxed, next);
    }

    pub(super) fn arrived(&self) -> usize {
        self.arrived.load(Ordering::Acquire)
    }

    pub(super) fn set_measured(&self, is_measured: bool) {
        match is_measured {
            true => self.state.fetch_or(MEASURED, Ordering::Relaxed),
            false => self.state.fetch_and(!MEASURED, Ordering::Relaxed),
        };
    }

    /// Asks for an acknowledgement from now on.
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

/// An appender's side. If one appender leaves, by a failure or a panic, all turns are over.
#[derive(Debug)]
pub(super) struct Seat<'a>(pub(super) &'a TimeSlices);

impl Seat<'_> {
    /// Follows to the next turn of a subject, after a rest if there is one. `None` at the end.
    pub(super) fn next(&self) -> Option<usize> {
        loop {
            match self.arrive()? {
                REST => drop(self.0.rest.blocking_read()),
                subject => return Some(subject),
            }
        }
    }

    /// The same for a task.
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

    /// Whether it is still the turn of `subject`.
    pub(super) fn is_on(&self, subject: usize) -> bool {
        self.0.state.load(Ordering::Relaxed) & (REST | OVER) == subject
    }

    /// `subject` has acknowledged something. Returns whether that counts.
    pub(super) fn counts(&self, subject: usize) -> bool {
        let state = self.0.state.load(Ordering::Relaxed);
        if state & (REST | ASKED) == subject | ASKED {
            let (answered, order) = (state & !ASKED, Ordering::Relaxed);
            let _or_another_did = self.0.state.compare_exchange(state, answered, order, order);
        }
        state & (REST | MEASURED) == subject | MEASURED
    }
}

impl Drop for Seat<'_> {
    fn drop(&mut self) {
        self.0.end();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_acknowledgement_of_the_turn_before_neither_counts_nor_answers() {
        let turns = TimeSlices::new();
        let seat = Seat(&turns);
        turns.begin(0);
        assert_eq!((seat.next(), turns.arrived(), seat.counts(0)), (Some(0), 1, false));
        turns.begin(1);
        turns.set_measured(true);
        turns.ask();
        assert!(!seat.is_on(0) && !seat.counts(0) && !turns.is_answered());
        assert!(seat.is_on(1) && seat.counts(1) && turns.is_answered());
    }

    #[test]
    fn one_who_leaves_ends_all_turns() {
        let turns = TimeSlices::new();
        let seat = Seat(&turns);
        drop(Seat(&turns));
        turns.begin(0);
        assert!(turns.is_over() && !seat.is_on(0) && seat.next().is_none());
    }
}

//! The wait list: appenders that wait for queue capacity, in FIFO order.
//!
//! ```text
//! capacity ──> first waiter is notified ─┬─ succeeds and leaves ──> wakes the next few ──> ...
//!                                        └─ finds too little and sleeps again
//! ```
//!
//! Each waiter, thread or task, has an id and a waker. No appender may take capacity ahead of an
//! earlier waiter that is asleep or notified, so large records cannot starve.
//!
//! While any waiter sleeps, new appenders that find no open batch join the list. The list can
//! therefore outlive the shortage as a convoy. To dissolve it, a leaving waiter wakes many others
//! if capacity is ample.
//!
//! A woken task may never be polled; [`stall_detector`] handles that.

mod stall_detector;

use std::collections::BTreeMap;
use std::task::Waker;
use std::time::Instant;

use crate::engine::commit::queue::wait_list::stall_detector::StallDetector;
use crate::mutation::mutated;

/// Set in the ids of waiters without a permit, so that they sort last.
const WITHOUT_ROOM: u64 = 1 << 63;

/// How many waiters a leaving waiter wakes. Normally few, because wake-ups that find no capacity
/// are wasted. With ample capacity, more than can join in the meantime.
const WAKES: usize = 2;
const WAKES_IF_AMPLE: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct WaitList {
    asleep: BTreeMap<u64, Waker>,
    /// The first waiter, if it was woken for free capacity and has not retried yet.
    turn: Option<u64>,
    last: u64,
    watch: StallDetector,
    turns_missed: u64,
}

impl WaitList {
    /// Assigns a waiter id. Permit holders go first, because the others may be waiting for the
    /// permit's bytes.
    pub(crate) fn join(&mut self, has_room: bool) -> u64 {
        self.last += 1;
        if has_room { self.last } else { self.last | WITHOUT_ROOM }
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.asleep.len()
    }

    /// Whether another waiter has priority. An appender without an id is last.
    pub(crate) fn is_behind(&self, ticket: Option<u64>) -> bool {
        let first = self.asleep.keys().next().copied().into_iter().chain(self.turn).min();
        first.is_some_and(|first| ticket.is_none_or(|ticket| first < ticket))
    }

    /// Registers a waker. Returns the replaced one, to be dropped outside the lock.
    pub(crate) fn sleep(&mut self, ticket: u64, waker: Waker) -> Option<Waker> {
        self.end_turn(ticket);
        let before = self.asleep.insert(ticket, waker);
        self.came(ticket, before)
    }

    /// Removes a waiter. Returns its waker, to be dropped outside the lock.
    pub(crate) fn leave(&mut self, ticket: u64) -> Option<Waker> {
        self.end_turn(ticket);
        let before = self.asleep.remove(&ticket);
        self.came(ticket, before)
    }

    /// Records progress if the waiter had been woken. A spurious poll of a sleeping waiter is not
    /// progress.
    fn came(&mut self, ticket: u64, before: Option<Waker>) -> Option<Waker> {
        if before.is_none() {
            self.watch.came(ticket);
        }
        before
    }

    fn end_turn(&mut self, ticket: u64) {
        self.turn = self.turn.filter(|turn| *turn != ticket);
    }

    /// Marks the first waiter as notified and returns its waker, to be called outside the lock.
    /// Returns `None` if it is already awake.
    pub(crate) fn first(&mut self) -> Option<Waker> {
        let first = *self.asleep.first_key_value()?.0;
        if self.turn.is_some_and(|turn| turn < first) {
            return None;
        }
        self.turn = Some(first);
        self.next()
    }

    /// The wakers to call, outside the lock, after a waiter has left.
    pub(crate) fn followers(
        &mut self,
        has_ample_room: bool,
    ) -> impl Iterator<Item = Waker> + use<> {
        let count = if has_ample_room { WAKES_IF_AMPLE } else { WAKES };
        let wakers: [_; WAKES_IF_AMPLE] =
            std::array::from_fn(|nth| if nth < count { self.next() } else { None });
        wakers.into_iter().flatten()
    }

    /// Takes the waker of the first sleeping waiter.
    pub(crate) fn next(&mut self) -> Option<Waker> {
        let (ticket, waker) = self.asleep.pop_first()?;
        self.watch.woken = ticket;
        Some(waker)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.asleep.is_empty()
    }

    /// Starts the stall detector if there are waiters. Returns whether the caller must wake the
    /// ring thread to run it.
    pub(crate) fn asks_for_watch(&mut self) -> bool {
        let is_quiet = self.turn.is_none() && self.is_empty();
        // Under a model checker the detector would hide lost wake-ups.
        let is_model = cfg!(any(ringwal_loom, ringwal_shuttle));
        !is_quiet && !is_model && self.watch.begin() && !mutated("wait_for_who_never_comes")
    }

    pub(crate) fn is_watched(&self) -> bool {
        self.watch.is_on()
    }

    pub(crate) fn next_look(&self) -> Option<Instant> {
        self.watch.next_look()
    }

    /// How many notified waiters were skipped.
    pub(crate) fn turns_missed(&self) -> u64 {
        self.turns_missed
    }

    /// Runs the stall detector. Returns the wakers to call, outside the lock, in place of woken
    /// waiters that have not retried.
    pub(crate) fn look(&mut self, now: Instant, rests: bool) -> Vec<Waker> {
        let count = self.watch.look(now, rests, (self.turn, self.is_empty()));
        if count > 0 {
            self.turns_missed += u64::from(self.turn.take().is_some());
        }
        match count {
            // Keep its priority: it may be waiting for a permit's bytes, and must not be overtaken.
            1 => self.first().into_iter().collect(),
            _ => (0..count).map_while(|_| self.next()).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::commit::queue::wait_list::stall_detector::LOOK_EVERY;

    #[test]
    fn nobody_overtakes_a_sleeper_or_the_one_whose_turn_it_is() {
        let mut wait_list = WaitList::default();
        assert!(!wait_list.is_behind(None));
        let [one, two, three] = [(); 3].map(|()| wait_list.join(false));
        let sleep = |wait_list: &mut WaitList, ticket| {
            wait_list.sleep(ticket, Waker::noop().clone()).is_none()
        };
        assert!([one, two, three].into_iter().all(|ticket| sleep(&mut wait_list, ticket)));
        assert!(
            wait_list.is_behind(None)
                && wait_list.is_behind(Some(two))
                && !wait_list.is_behind(Some(one))
        );
        assert!(wait_list.first().is_some() && wait_list.first().is_none(), "it is awake");
        assert!(wait_list.is_behind(Some(two)), "it has its turn");
        assert!(
            sleep(&mut wait_list, one) && wait_list.is_behind(Some(two)),
            "it found too little"
        );
        assert!(wait_list.first().is_some() && wait_list.leave(one).is_none());
        // A leaving waiter wakes two, which do not wait for each other.
        assert_eq!(wait_list.followers(false).count(), 2);
        assert!(
            !wait_list.is_behind(Some(three)) && !wait_list.is_behind(None) && wait_list.is_empty()
        );
        assert!(sleep(&mut wait_list, two) && wait_list.is_behind(Some(three)));
        assert!(wait_list.leave(two).is_some() && !wait_list.is_behind(None));
    }

    /// A list of `count` sleeping waiters, and their ids.
    fn line_of(count: usize) -> (WaitList, Vec<u64>) {
        let mut wait_list = WaitList::default();
        let tickets: Vec<u64> = (0..count).map(|_| wait_list.join(false)).collect();
        tickets.iter().for_each(|ticket| sleep(&mut wait_list, *ticket));
        (wait_list, tickets)
    }

    fn sleep(wait_list: &mut WaitList, ticket: u64) {
        assert!(wait_list.sleep(ticket, Waker::noop().clone()).is_none());
    }

    /// Checks until a waiter is woken. Returns the number of checks and of woken waiters.
    fn looks(wait_list: &mut WaitList, now: &mut Instant, rests: bool) -> Option<(usize, usize)> {
        (1..100).find_map(|count| {
            *now += LOOK_EVERY;
            let woken = wait_list.look(*now, rests).len();
            (woken > 0).then_some((count, woken))
        })
    }

    #[test]
    fn when_nobody_comes_ever_more_are_woken() {
        let (mut wait_list, tickets) = line_of(8);
        let mut now = Instant::now();
        assert!(
            wait_list.first().is_some()
                && wait_list.asks_for_watch()
                && !wait_list.asks_for_watch()
        );
        assert_eq!(looks(&mut wait_list, &mut now, true), Some((2, 1)));
        assert_eq!(looks(&mut wait_list, &mut now, true), Some((1, 2)));
        assert_eq!(looks(&mut wait_list, &mut now, true), Some((1, 4)));
        assert!(!wait_list.is_behind(None), "nobody who comes now waits for them");
        assert_eq!(looks(&mut wait_list, &mut now, true), None);
        tickets.iter().for_each(|ticket| assert!(wait_list.leave(*ticket).is_none()));
        assert_eq!((wait_list.next_look(), wait_list.asks_for_watch()), (None, false));
    }

    #[test]
    fn who_is_polled_in_its_sleep_does_not_make_the_line_move() {
        let (mut wait_list, tickets) = line_of(4);
        let mut now = Instant::now();
        assert!(wait_list.followers(false).count() == 2 && wait_list.first().is_some());
        assert!(wait_list.leave(tickets[0]).is_none() && wait_list.followers(false).count() == 1);
        sleep(&mut wait_list, tickets[3]);
        assert!(wait_list.asks_for_watch());
        let is_mended = (0..50).any(|_| {
            now += LOOK_EVERY;
            drop(wait_list.sleep(tickets[3], Waker::noop().clone()));
            !wait_list.look(now, true).is_empty()
        });
        assert!(is_mended, "nobody takes the turn of the third");
    }

    #[test]
    fn a_line_that_moves_is_left_alone() {
        let (mut wait_list, tickets) = line_of(3);
        let mut now = Instant::now();
        assert!(wait_list.first().is_some() && wait_list.asks_for_watch());
        assert_eq!(looks(&mut wait_list, &mut now, false), None, "the disk is slow");
        for _ in 0..9 {
            // It retries and finds too little capacity.
            sleep(&mut wait_list, tickets[0]);
            now += LOOK_EVERY;
            assert!(wait_list.look(now, true).is_empty() && wait_list.first().is_some());
        }
    }

    #[test]
    fn who_is_slow_gets_more_time_for_the_next_turn() {
        let (mut wait_list, tickets) = line_of(1);
        let mut now = Instant::now();
        let mut before = 0;
        for n in 0..9 {
            let others = [(); 2].map(|()| wait_list.join(false));
            others.iter().for_each(|ticket| sleep(&mut wait_list, *ticket));
            assert!(wait_list.first().is_some());
            wait_list.asks_for_watch();
            let (count, _) = looks(&mut wait_list, &mut now, true).unwrap();
            assert!(count > before || n > 3 && count < 12, "{count}, {before}");
            before = count;
            others.iter().for_each(|ticket| drop(wait_list.leave(*ticket)));
            sleep(&mut wait_list, tickets[0]);
        }
    }
}

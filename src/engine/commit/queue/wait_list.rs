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
//! A woken task may never be polled. A thread then passes it with an [extra](super::extra) buffer,
//! and [`stall_detector`] lets the other tasks continue.

mod stall_detector;

use std::collections::BTreeMap;
use std::task::Waker;
use std::time::Instant;

use crate::engine::commit::queue::batch::WaiterKind;
use crate::engine::commit::queue::wait_list::stall_detector::StallDetector;

/// Set in the ids of waiters without a permit, so that they sort last.
const NO_PERMIT: u64 = 1 << 63;
/// The lowest bits of an id have the waiter's kind.
const KIND_BITS: u32 = 2;

/// How many waiters a leaving waiter wakes. Normally few, because wake-ups that find no capacity
/// are wasted. With ample capacity, more than can join in the meantime.
const WAKES: usize = 2;
const WAKES_IF_AMPLE: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct WaitList {
    /// One for each [`WaiterKind`].
    lanes: [Lane; 3],
    last: u64,
    stall_detector: StallDetector,
    turns_missed: u64,
}

/// The waiters of one kind.
#[derive(Debug, Default)]
struct Lane {
    asleep: BTreeMap<u64, Waker>,
    /// The first waiter, if it was woken for free capacity and has not retried yet.
    notified: Option<u64>,
}

impl Lane {
    fn first_asleep(&self) -> Option<u64> {
        self.asleep.keys().next().copied()
    }

    fn has_ahead(&self, waiter_id: Option<u64>) -> bool {
        let first = self.first_asleep().into_iter().chain(self.notified).min();
        first.is_some_and(|first| waiter_id.is_none_or(|waiter_id| first < waiter_id))
    }
}

impl WaitList {
    /// Assigns a waiter id. Permit holders go first, because the others may be waiting for the
    /// permit's bytes.
    pub(crate) fn join(&mut self, kind: WaiterKind, has_permit: bool) -> u64 {
        self.last += 1;
        let waiter_id = self.last << KIND_BITS | kind as u64;
        if has_permit { waiter_id } else { waiter_id | NO_PERMIT }
    }

    fn lane_of(&mut self, waiter_id: u64) -> &mut Lane {
        &mut self.lanes[(waiter_id % (1 << KIND_BITS)) as usize]
    }

    fn first_asleep(&self) -> Option<u64> {
        self.lanes.iter().filter_map(Lane::first_asleep).min()
    }

    fn first_notified(&self) -> Option<u64> {
        self.lanes.iter().filter_map(|lane| lane.notified).min()
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.lanes.iter().map(|lane| lane.asleep.len()).sum()
    }

    /// Whether another waiter has priority. An appender without an id is last.
    pub(crate) fn has_waiter_ahead(&self, waiter_id: Option<u64>) -> bool {
        self.lanes.iter().any(|lane| lane.has_ahead(waiter_id))
    }

    /// Whether a waiter of this `kind` has priority.
    pub(crate) fn has_ahead(&self, kind: WaiterKind, waiter_id: Option<u64>) -> bool {
        self.lanes[kind as usize].has_ahead(waiter_id)
    }

    /// Registers a waker. Returns the replaced one, to be dropped outside the lock.
    pub(crate) fn sleep(&mut self, waiter_id: u64, waker: Waker) -> Option<Waker> {
        self.clear_notified(waiter_id);
        let before = self.lane_of(waiter_id).asleep.insert(waiter_id, waker);
        // A reservation that keeps failing must not hide a later append that is never polled.
        if self.lanes[WaiterKind::Task as usize].notified.is_some() {
            return before;
        }
        self.record_retry(waiter_id, before)
    }

    /// Removes a waiter. Returns its waker, to be dropped outside the lock.
    pub(crate) fn leave(&mut self, waiter_id: u64) -> Option<Waker> {
        self.clear_notified(waiter_id);
        let before = self.lane_of(waiter_id).asleep.remove(&waiter_id);
        self.record_retry(waiter_id, before)
    }

    /// Records progress if the waiter had been woken. A spurious poll of a sleeping waiter is not
    /// progress.
    fn record_retry(&mut self, waiter_id: u64, before: Option<Waker>) -> Option<Waker> {
        if before.is_none() {
            self.stall_detector.record_retry(waiter_id);
        }
        before
    }

    fn clear_notified(&mut self, waiter_id: u64) {
        self.lane_of(waiter_id).notified.take_if(|notified| *notified == waiter_id);
    }

    /// Marks the first waiter as notified and returns its waker, to be called outside the lock.
    /// Returns `None` if it is already awake.
    pub(crate) fn notify_first(&mut self) -> Option<Waker> {
        let first = self.first_asleep()?;
        if self.first_notified().is_some_and(|notified| notified < first) {
            return None;
        }
        self.lane_of(first).notified = Some(first);
        self.next()
    }

    /// The same for the first waiter of one `kind`. The stall detector does not take its retry for
    /// progress, because it may pass the waiter that has stalled.
    pub(crate) fn notify_first_of(&mut self, kind: WaiterKind) -> Option<Waker> {
        let lane = &mut self.lanes[kind as usize];
        let first = lane.first_asleep()?;
        if lane.has_ahead(Some(first)) {
            return None;
        }
        lane.notified = Some(first);
        lane.asleep.remove(&first)
    }

    /// The wakers to call, outside the lock, after a waiter has left.
    pub(crate) fn take_successors(
        &mut self,
        has_ample_capacity: bool,
    ) -> impl Iterator<Item = Waker> + use<> {
        let count = if has_ample_capacity { WAKES_IF_AMPLE } else { WAKES };
        let wakers: [_; WAKES_IF_AMPLE] =
            std::array::from_fn(|nth| if nth < count { self.next() } else { None });
        wakers.into_iter().flatten()
    }

    /// Takes the waker of the first sleeping waiter.
    pub(crate) fn next(&mut self) -> Option<Waker> {
        let waiter_id = self.first_asleep()?;
        self.stall_detector.woken = waiter_id;
        self.lane_of(waiter_id).asleep.remove(&waiter_id)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lanes.iter().all(|lane| lane.asleep.is_empty())
    }

    /// Starts the stall detector if there are waiters. Returns whether the caller must wake the
    /// ring thread to run it.
    pub(crate) fn start_stall_detector(&mut self) -> bool {
        let is_quiet = self.first_notified().is_none() && self.is_empty();
        // Under a model checker the detector would hide lost wake-ups.
        let is_model = cfg!(any(ringwal_loom, ringwal_shuttle));
        !is_quiet && !is_model && self.stall_detector.begin()
    }

    pub(crate) fn is_stall_detector_on(&self) -> bool {
        self.stall_detector.is_on()
    }

    pub(crate) fn next_check(&self) -> Option<Instant> {
        self.stall_detector.next_check()
    }

    /// How many notified waiters were skipped.
    pub(crate) fn turns_missed(&self) -> u64 {
        self.turns_missed
    }

    /// Runs the stall detector. Returns the wakers to call, outside the lock, in place of woken
    /// waiters that have not retried.
    pub(crate) fn check(&mut self, now: Instant, is_idle: bool) -> Vec<Waker> {
        let notified = self.first_notified();
        let count = self.stall_detector.check(now, is_idle, (notified, self.is_empty()));
        if count > 0
            && let Some(skipped) = notified
        {
            self.clear_notified(skipped);
            self.turns_missed += 1;
        }
        match count {
            // Keep its priority: it may be waiting for a permit's bytes, and must not be overtaken.
            1 => self.notify_first().into_iter().collect(),
            _ => (0..count).map_while(|_| self.next()).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::commit::queue::wait_list::stall_detector::CHECK_INTERVAL;

    #[test]
    fn sleeping_and_notified_waiters_are_not_overtaken() {
        let mut wait_list = WaitList::default();
        assert!(!wait_list.has_waiter_ahead(None));
        let [one, two, three] = [(); 3].map(|()| wait_list.join(WaiterKind::Task, false));
        let sleep = |wait_list: &mut WaitList, waiter_id| {
            wait_list.sleep(waiter_id, Waker::noop().clone()).is_none()
        };
        assert!([one, two, three].into_iter().all(|waiter_id| sleep(&mut wait_list, waiter_id)));
        assert!(
            wait_list.has_waiter_ahead(None)
                && wait_list.has_waiter_ahead(Some(two))
                && !wait_list.has_waiter_ahead(Some(one))
        );
        assert!(
            wait_list.notify_first().is_some() && wait_list.notify_first().is_none(),
            "it is awake"
        );
        assert!(wait_list.has_waiter_ahead(Some(two)), "the first is notified");
        assert!(
            sleep(&mut wait_list, one) && wait_list.has_waiter_ahead(Some(two)),
            "it found too little"
        );
        assert!(wait_list.notify_first().is_some() && wait_list.leave(one).is_none());
        // A leaving waiter wakes two, which do not wait for each other.
        assert_eq!(wait_list.take_successors(false).count(), 2);
        assert!(
            !wait_list.has_waiter_ahead(Some(three))
                && !wait_list.has_waiter_ahead(None)
                && wait_list.is_empty()
        );
        assert!(sleep(&mut wait_list, two) && wait_list.has_waiter_ahead(Some(three)));
        assert!(wait_list.leave(two).is_some() && !wait_list.has_waiter_ahead(None));
    }

    /// A list of `count` sleeping waiters, and their ids.
    fn list_of(count: usize) -> (WaitList, Vec<u64>) {
        let mut wait_list = WaitList::default();
        let ids: Vec<u64> = (0..count).map(|_| wait_list.join(WaiterKind::Task, false)).collect();
        ids.iter().for_each(|waiter_id| sleep(&mut wait_list, *waiter_id));
        (wait_list, ids)
    }

    fn sleep(wait_list: &mut WaitList, waiter_id: u64) {
        assert!(wait_list.sleep(waiter_id, Waker::noop().clone()).is_none());
    }

    /// Checks until a waiter is woken. Returns the number of checks and of woken waiters.
    fn checks(
        wait_list: &mut WaitList,
        now: &mut Instant,
        is_idle: bool,
    ) -> Option<(usize, usize)> {
        (1..100).find_map(|count| {
            *now += CHECK_INTERVAL;
            let woken = wait_list.check(*now, is_idle).len();
            (woken > 0).then_some((count, woken))
        })
    }

    #[test]
    fn each_check_without_progress_wakes_twice_as_many_waiters() {
        let (mut wait_list, ids) = list_of(8);
        let mut now = Instant::now();
        assert!(
            wait_list.notify_first().is_some()
                && wait_list.start_stall_detector()
                && !wait_list.start_stall_detector()
        );
        assert_eq!(checks(&mut wait_list, &mut now, true), Some((2, 1)));
        assert_eq!(checks(&mut wait_list, &mut now, true), Some((1, 2)));
        assert_eq!(checks(&mut wait_list, &mut now, true), Some((1, 4)));
        assert!(!wait_list.has_waiter_ahead(None), "new appenders do not wait for them");
        assert_eq!(checks(&mut wait_list, &mut now, true), None);
        ids.iter().for_each(|waiter_id| assert!(wait_list.leave(*waiter_id).is_none()));
        assert_eq!((wait_list.next_check(), wait_list.start_stall_detector()), (None, false));
    }

    #[test]
    fn a_spurious_poll_is_not_progress() {
        let (mut wait_list, ids) = list_of(4);
        let mut now = Instant::now();
        assert!(
            wait_list.take_successors(false).count() == 2 && wait_list.notify_first().is_some()
        );
        assert!(wait_list.leave(ids[0]).is_none() && wait_list.take_successors(false).count() == 1);
        sleep(&mut wait_list, ids[3]);
        assert!(wait_list.start_stall_detector());
        let is_woken = (0..50).any(|_| {
            now += CHECK_INTERVAL;
            drop(wait_list.sleep(ids[3], Waker::noop().clone()));
            !wait_list.check(now, true).is_empty()
        });
        assert!(is_woken, "the third waiter has stalled");
    }

    #[test]
    fn a_reservation_that_keeps_failing_does_not_hide_an_unpolled_append() {
        let mut wait_list = WaitList::default();
        let kinds = [WaiterKind::Reservation, WaiterKind::Task, WaiterKind::Task];
        let [reservation, unpolled, later] = kinds.map(|kind| wait_list.join(kind, false));
        [reservation, unpolled, later].into_iter().for_each(|id| sleep(&mut wait_list, id));
        assert!(wait_list.notify_first_of(WaiterKind::Task).is_some());
        assert!(wait_list.start_stall_detector());
        let mut now = Instant::now();
        for _ in 0..2 {
            assert!(wait_list.has_ahead(WaiterKind::Task, Some(later)));
            assert!(wait_list.notify_first().is_some());
            sleep(&mut wait_list, reservation);
            now += CHECK_INTERVAL;
            wait_list.check(now, true);
        }
        assert!(!wait_list.has_ahead(WaiterKind::Task, Some(later)));
    }

    #[test]
    fn a_list_that_makes_progress_is_left_alone() {
        let (mut wait_list, ids) = list_of(3);
        let mut now = Instant::now();
        assert!(wait_list.notify_first().is_some() && wait_list.start_stall_detector());
        assert_eq!(checks(&mut wait_list, &mut now, false), None, "the disk is slow");
        for _ in 0..9 {
            // It retries and finds too little capacity.
            sleep(&mut wait_list, ids[0]);
            now += CHECK_INTERVAL;
            assert!(wait_list.check(now, true).is_empty() && wait_list.notify_first().is_some());
        }
    }

    #[test]
    fn a_skipped_waiter_gets_a_longer_grace_period() {
        let (mut wait_list, ids) = list_of(1);
        let mut now = Instant::now();
        let mut before = 0;
        for n in 0..9 {
            let others = [(); 2].map(|()| wait_list.join(WaiterKind::Task, false));
            others.iter().for_each(|waiter_id| sleep(&mut wait_list, *waiter_id));
            assert!(wait_list.notify_first().is_some());
            wait_list.start_stall_detector();
            let (count, _) = checks(&mut wait_list, &mut now, true).unwrap();
            assert!(count > before || n > 3 && count < 12, "{count}, {before}");
            before = count;
            others.iter().for_each(|waiter_id| drop(wait_list.leave(*waiter_id)));
            sleep(&mut wait_list, ids[0]);
        }
    }
}

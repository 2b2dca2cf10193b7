//! Makes async calls that complete at once yield now and then, without the runtime's help.
//!
//! A task that loops over such calls would otherwise keep every other task of its thread from
//! running. Each thread has a budget of calls. Once it is spent, a call wakes its own task and
//! returns `Pending`, and the budget is refilled when that call is polled again.
//!
//! A call yields either before it has any effect or after it has had all of them. So a yield
//! does not change what a cancellation does. A call that yields first can be overtaken, though.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::{Context, Poll};

/// The calls that a thread may make between two yields.
const BUDGET: usize = 128;
/// The most calls that yield on one spent budget. More than one must, because a `select!` polls
/// its other branches before it yields. Not all may, because a caller that polls each future only
/// once never refills the budget.
const YIELDS_MAX: usize = 16;

thread_local! {
    static SPENT: Cell<usize> = const { Cell::new(0) };
}

/// A place at which a future may yield.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct YieldPoint {
    has_yielded: bool,
}

impl YieldPoint {
    /// Charges one call to the budget. Never returns `Pending` twice in a row.
    #[inline]
    pub(crate) fn poll(&mut self, context: &Context<'_>) -> Poll<()> {
        // A model checker runs all its threads and schedules on one thread, with one budget.
        if std::mem::take(&mut self.has_yielded) || cfg!(ringwal_model) {
            SPENT.set(0);
            return Poll::Ready(());
        }
        let spent = SPENT.get();
        SPENT.set((spent + 1) % (BUDGET + YIELDS_MAX));
        if spent < BUDGET {
            return Poll::Ready(());
        }
        self.has_yielded = true;
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

/// Charges one call to the budget, and yields if it is spent.
pub(crate) async fn cooperate() {
    let mut point = YieldPoint::default();
    poll_fn(|context| point.poll(context)).await;
}

/// Charges one call to the budget, for a caller that yields in its own way if this returns true.
#[cfg(feature = "machine")]
pub(crate) fn must_yield() -> bool {
    let is_spent = SPENT.get() >= BUDGET || cfg!(ringwal_model);
    SPENT.set(if is_spent { 0 } else { SPENT.get() + 1 });
    is_spent
}

#[cfg(any(test, feature = "sim"))]
pub(crate) fn refill() {
    SPENT.set(0);
}

/// Charges work that is worth this many calls.
#[inline]
pub(crate) fn spend(calls: usize) {
    let spent = SPENT.get();
    SPENT.set(spent.saturating_add(calls).min(BUDGET).max(spent));
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    fn yields(point: &mut YieldPoint) -> bool {
        point.poll(&Context::from_waker(Waker::noop())).is_pending()
    }

    #[test]
    fn every_branch_of_a_select_yields_until_one_is_polled_again() {
        let mut branches = [YieldPoint::default(); 3];
        spend(usize::MAX);
        assert!(branches.iter_mut().all(yields));
        assert!((0..=BUDGET).all(|_| !yields(&mut branches[0])));
        assert!(yields(&mut branches[0]) && !yields(&mut branches[1]));
    }

    #[test]
    fn a_caller_that_polls_each_future_once_makes_progress() {
        spend(BUDGET);
        let refused = (0..BUDGET).filter(|_| yields(&mut YieldPoint::default()));
        assert_eq!(refused.count(), YIELDS_MAX);
    }
}

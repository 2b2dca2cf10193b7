//! An open load: records arrive at random times, whether or not the earlier ones are acknowledged.
//! One thread submits them, and another waits for each in turn.
//!
//! 1. Latency counts from the time at which a record was due. A log that holds up the submitting
//!    thread therefore pays for every record that is delayed.
//! 2. Each subject has its own copy of one schedule, which stops only between its time slices. The
//!    backlog of a log that cannot keep up is still there in its next slice.
//! 3. At most `window` records are outstanding. The rest of a backlog takes no memory.

use std::time::{Duration, Instant};
use std::{io, thread};

use crossbeam_channel::{bounded, unbounded};

use crate::util::random::exponential;

pub(crate) struct Arrivals {
    mean_gap: Duration,
    window: usize,
    random: u64,
    /// The total time of the previous slices.
    pub(crate) elapsed: Duration,
    /// When the next record is due, on the same scale.
    pub(crate) next: Duration,
    /// The zero of that scale, during a slice.
    origin: Option<Instant>,
}

impl Arrivals {
    pub(crate) fn new(mean_gap: Duration, window: usize, seed: u64) -> Arrivals {
        let zero = Duration::ZERO;
        Arrivals { mean_gap, window, random: seed, elapsed: zero, next: zero, origin: None }
    }

    /// Lets the schedule continue, if it has stopped, and returns the zero of its scale.
    pub(crate) fn resume(&mut self) -> Instant {
        *self.origin.get_or_insert_with(|| Instant::now() - self.elapsed)
    }

    /// Moves on to the next record.
    pub(crate) fn advance(&mut self) {
        self.next += exponential(&mut self.random, self.mean_gap);
    }

    /// Runs one time slice: calls `submit` on schedule while `is_on`, and passes each ticket to
    /// `wait`. `is_on` and `wait` get the time at which the record was due.
    #[expect(clippy::disallowed_methods, reason = "the pause is the load; it waits for no event")]
    pub(crate) fn run<T: Send, E: Send>(
        &mut self,
        is_on: impl Fn(Instant) -> bool,
        mut submit: impl FnMut() -> Result<T, E>,
        mut wait: impl FnMut(T, Instant) -> Result<(), E> + Send,
        no_thread: impl FnOnce(io::Error) -> E,
    ) -> Result<(), E> {
        thread::scope(|scope| {
            let (take_slot, taken_slots) = bounded(self.window);
            let (send_ticket, tickets) = unbounded();
            let wait_for_all = move || {
                for (ticket, due) in tickets {
                    wait(ticket, due)?;
                    taken_slots.recv().expect("each ticket has taken a slot");
                }
                Ok(())
            };
            let waiter = thread::Builder::new().name("wait".to_owned());
            let waiter = waiter.spawn_scoped(scope, wait_for_all).map_err(no_thread)?;

            let origin = self.resume();
            // A send fails only if the waiter has failed, and the join returns its error.
            while take_slot.send(()).is_ok() {
                let due = origin + self.next;
                thread::sleep(due.saturating_duration_since(Instant::now()));
                if !is_on(due) || send_ticket.send((submit()?, due)).is_err() {
                    break;
                }
                self.advance();
            }
            drop(send_ticket);
            let waited = waiter.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            self.elapsed = origin.elapsed();
            self.origin = None;
            waited
        })
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    const GAP: Duration = Duration::from_micros(1);

    /// Keeps a slice on for this many records.
    fn for_records(records: usize) -> impl Fn(Instant) -> bool {
        let asked = Cell::new(0);
        move |_| asked.replace(asked.get() + 1) < records
    }

    #[test]
    fn records_arrive_without_acknowledgements_until_the_window_is_full() {
        let (submitted, submissions) = unbounded();
        let outstanding = AtomicUsize::new(0);
        let submit = || {
            assert!(outstanding.fetch_add(1, Ordering::SeqCst) < 8);
            submitted.send(()).unwrap();
            Ok(())
        };
        let mut first_window = 0..8;
        let wait = |(), _| {
            for _ in &mut first_window {
                submissions.recv_timeout(Duration::from_secs(300)).unwrap();
            }
            outstanding.fetch_sub(1, Ordering::SeqCst);
            Ok(())
        };
        Arrivals::new(GAP, 8, 1).run(for_records(100), submit, wait, drop).unwrap();
        assert_eq!((submissions.len(), outstanding.into_inner()), (92, 0));
    }

    #[test]
    fn a_stall_counts_for_the_records_that_it_delays_even_in_the_next_slice() {
        const STALL: Duration = Duration::from_millis(10);
        let mut arrivals = Arrivals::new(GAP, 1, 1);
        let stall = |(), due: Instant| {
            while due.elapsed() < STALL {}
            Ok(())
        };
        arrivals.run(for_records(1), || Ok(()), stall, drop).unwrap();
        let wait = |submitted: Instant, due| {
            assert!(submitted - due > STALL / 2);
            Ok(())
        };
        arrivals.run(for_records(100), || Ok(Instant::now()), wait, drop).unwrap();
        assert!((70..140).contains(&arrivals.next.as_micros()), "{:?}", arrivals.next);
    }

    #[test]
    fn a_failure_of_either_thread_ends_the_slice() {
        let fail = || Err(());
        let mut arrivals = Arrivals::new(GAP, 1, 1);
        assert!(arrivals.run(for_records(100), fail, |(), _| Ok(()), drop).is_err());
        assert!(arrivals.run(for_records(100), || Ok(()), |(), _| fail(), drop).is_err());
    }
}

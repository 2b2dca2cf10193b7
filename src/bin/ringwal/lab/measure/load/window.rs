//! A closed load without a thread for each record: one thread keeps a window of them in flight.

use std::collections::VecDeque;

/// Takes `tickets`, each of which submits a record, while fewer than `window` are in flight. Passes
/// all of them to `wait`, the oldest first.
pub(crate) fn keep_in_flight<T, E>(
    window: usize,
    tickets: impl Iterator<Item = Result<T, E>>,
    mut wait: impl FnMut(T) -> Result<(), E>,
) -> Result<(), E> {
    let mut in_flight = VecDeque::with_capacity(window);
    for ticket in tickets {
        in_flight.push_back(ticket?);
        if in_flight.len() == window {
            wait(in_flight.pop_front().expect("the window is full"))?;
        }
    }
    in_flight.into_iter().try_for_each(wait)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_oldest_record_is_awaited_before_one_beyond_the_window_is_submitted() {
        let submitted = std::cell::Cell::new(0);
        let tickets = (1..=5).inspect(|&nth| submitted.set(nth)).map(Ok::<_, ()>);
        let mut waits = Vec::new();
        let wait = |nth| {
            waits.push((nth, submitted.get()));
            Ok(())
        };
        super::keep_in_flight(3, tickets, wait).unwrap();
        assert_eq!(waits, [(1, 3), (2, 4), (3, 5), (4, 5), (5, 5)]);
    }
}

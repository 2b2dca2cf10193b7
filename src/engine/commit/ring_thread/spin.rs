//! The ring thread spins briefly after it has woken tasks.
//!
//! A task cannot commit its own batch, so it has to wake the ring thread. On a fast disk that takes
//! a good part of a flush, and more processor time than a short spin. So the thread stays awake for
//! the tasks that it has just acknowledged, as Linux does with `haltpoll` before a processor halts.
//!
//! A spin is in vain if the tasks have other things to do, or if they need this very processor.
//! Then it backs off: a log whose tasks never come back in time spins after one batch in 64.
//!
//! A spin decides nothing. However it ends, the thread goes on to wait as it would have.

use std::time::{Duration, Instant};

use crate::engine::commit::backoff::Backoff;

/// The longest spin. A checker of schedules runs nobody else meanwhile.
const SPIN_MAX: Duration = Duration::from_micros(if cfg!(ringwal_model) { 0 } else { 80 });

#[derive(Debug, Default)]
pub(super) struct Spin(Backoff);

impl Spin {
    /// Spins until `is_woken`, for at most `timeout`. Returns what is left of that.
    pub(super) fn until(
        &mut self,
        is_woken: impl Fn() -> bool,
        timeout: Option<Duration>,
    ) -> Option<Duration> {
        if SPIN_MAX.is_zero() || is_woken() || !self.0.allows() {
            return timeout;
        }
        let (since, limit) = (Instant::now(), timeout.map_or(SPIN_MAX, |left| left.min(SPIN_MAX)));
        loop {
            let spun = since.elapsed();
            if spun >= limit {
                self.0.in_vain();
            } else if is_woken() {
                self.0.paid_off();
            } else {
                std::hint::spin_loop();
                continue;
            }
            return timeout.map(|timeout| timeout.saturating_sub(spun));
        }
    }
}

#[cfg(not(ringwal_model))]
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spins_that_nobody_ends_become_rare_and_count_towards_the_timeout() {
        let (mut spin, timeout) = (Spin::default(), Duration::from_secs(3600));
        let spins = |_: &u32| spin.until(|| false, Some(timeout)).unwrap() <= timeout - SPIN_MAX;
        assert_eq!((0..200).filter(spins).collect::<Vec<_>>(), [0, 2, 6, 14, 30, 62, 126, 190]);
        assert_eq!(Spin::default().until(|| true, Some(timeout)), Some(timeout));
    }
}

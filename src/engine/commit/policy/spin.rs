//! The ring thread spins briefly after it has woken tasks.
//!
//! A task cannot lead, so its next append must wake the ring thread. On a fast disk that wake-up
//! takes a good part of a flush, and more CPU time than a short spin. So the thread stays awake for
//! the tasks that it has just acknowledged, like Linux's `haltpoll`.
//!
//! The spin is wasted if the tasks have other work, or need this CPU. It then backs off, down to
//! one spin in 64 batches.
//!
//! The spin does not affect correctness: the thread always continues with its normal wait.

use std::time::{Duration, Instant};

use crate::engine::commit::policy::backoff::Backoff;

/// The longest spin. Zero under a model checker, which would run no other thread meanwhile.
const SPIN_MAX: Duration = Duration::from_micros(if cfg!(ringwal_model) { 0 } else { 80 });

#[derive(Debug, Default)]
pub(crate) struct Spin(Backoff);

impl Spin {
    /// Spins until `is_woken`, for at most `timeout`. Returns the remaining timeout.
    pub(crate) fn until(
        &mut self,
        is_woken: impl Fn() -> bool,
        timeout: Option<Duration>,
    ) -> Option<Duration> {
        if SPIN_MAX.is_zero() || is_woken() || !self.0.allows() {
            return timeout;
        }
        let since = Instant::now();
        let limit = timeout.map_or(SPIN_MAX, |left| left.min(SPIN_MAX));
        loop {
            let spun = since.elapsed();
            if spun >= limit {
                self.0.failed();
            } else if is_woken() {
                self.0.succeeded();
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
    fn wasted_spins_back_off_and_count_towards_the_timeout() {
        let (mut spin, timeout) = (Spin::default(), Duration::from_secs(3600));
        let spins = |_: &u32| spin.until(|| false, Some(timeout)).unwrap() <= timeout - SPIN_MAX;
        assert_eq!((0..200).filter(spins).collect::<Vec<_>>(), [0, 2, 6, 14, 30, 62, 126, 190]);
        assert_eq!(Spin::default().until(|| true, Some(timeout)), Some(timeout));
    }
}

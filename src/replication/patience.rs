//! [`Patience`]: the timeouts of a connection, and the errors that end one.

use std::time::{Duration, Instant};

use crate::error::{Error, ReplicationError, Result};

pub(super) fn ended(reason: impl Into<String>) -> Error {
    ReplicationError::Connection { reason: reason.into() }.into()
}

pub(super) fn closed() -> Error {
    ended("the peer closed it")
}

/// What is left of a timeout.
pub(super) struct Patience {
    pub(super) left: Duration,
    /// The longest wait, and the most that one wait counts for.
    slice: Duration,
    since: Instant,
}

impl Patience {
    pub(super) fn new(timeout: Duration) -> Patience {
        let slice = (timeout / 8).max(Duration::from_nanos(1));
        Patience { left: timeout, slice, since: Instant::now() }
    }

    /// The longest time to block before the next call of [`spend`](Self::spend).
    pub(super) fn next_wait(&self) -> Duration {
        self.slice.min(self.left)
    }

    /// Counts the time since the last call, and fails once none is left.
    pub(super) fn spend(&mut self) -> Result<()> {
        // The clock runs on while the process is stopped or its virtual machine is paused, and so
        // does the peer. Its reply is then already waiting, for a thread that was stopped as well.
        let waited = std::mem::replace(&mut self.since, Instant::now()).elapsed();
        self.left = self.left.saturating_sub(waited.min(self.slice));
        match self.left {
            Duration::ZERO => Err(ended("the peer did not respond within the timeout")),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_of_any_length_costs_an_eighth_of_the_timeout() {
        let mut patience = Patience::new(Duration::from_millis(8));
        let mut pause = || {
            patience.since -= Duration::from_secs(1);
            patience.spend().is_ok()
        };
        assert_eq!((0..20).take_while(|_| pause()).count(), 7);
    }
}

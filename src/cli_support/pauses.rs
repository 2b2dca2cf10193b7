//! Pauses between attempts.

use std::time::Duration;

/// Pauses that double from a first length up to a limit.
#[derive(Clone, Copy, Debug)]
pub struct Pauses {
    next: Duration,
    max: Duration,
}

impl Pauses {
    /// Pauses from `first` up to `max`.
    pub const fn new(first: Duration, max: Duration) -> Pauses {
        Pauses { next: first, max }
    }

    /// The next pause.
    pub fn take(&mut self) -> Duration {
        let pause = self.next;
        self.next = (2 * pause).min(self.max);
        pause
    }
}

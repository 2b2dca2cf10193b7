//! Exponential backoff for optimizations that may not pay off: overlap, parts, spins and yields.

const SKIPPED_MAX: u32 = 63;

/// Skips one attempt after a failure. Consecutive failures skip three, then seven, up to
/// [`SKIPPED_MAX`].
#[derive(Debug, Default)]
pub(super) struct Backoff {
    /// The number of attempts that the last failure skipped.
    penalty: u32,
    to_skip: u32,
}

impl Backoff {
    /// Whether to try this time.
    pub(super) fn allows(&mut self) -> bool {
        let allows = self.to_skip == 0;
        self.to_skip = self.to_skip.saturating_sub(1);
        allows
    }

    pub(super) fn failed(&mut self) {
        self.penalty = (2 * self.penalty + 1).min(SKIPPED_MAX);
        self.to_skip = self.penalty;
    }

    pub(super) fn succeeded(&mut self) {
        self.penalty = 0;
    }
}

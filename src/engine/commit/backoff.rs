//! Exponential backoff for a wait that may be in vain, counted in batches.

/// So many waits at most are skipped after one in vain.
const SKIPPED_MAX: u32 = 63;

/// After a wait in vain the next one is skipped. If that happens again, the next three, then seven,
/// up to [`SKIPPED_MAX`].
#[derive(Debug, Default)]
pub(super) struct Backoff {
    /// How many were to be skipped after the last wait in vain.
    penalty: u32,
    to_skip: u32,
}

impl Backoff {
    /// Whether to wait this time.
    pub(super) fn allows(&mut self) -> bool {
        let allows = self.to_skip == 0;
        self.to_skip = self.to_skip.saturating_sub(1);
        allows
    }

    pub(super) fn in_vain(&mut self) {
        self.penalty = (2 * self.penalty + 1).min(SKIPPED_MAX);
        self.to_skip = self.penalty;
    }

    pub(super) fn paid_off(&mut self) {
        self.penalty = 0;
    }
}

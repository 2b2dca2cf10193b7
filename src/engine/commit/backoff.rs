//! Exponential backoff for an attempt that may be in vain: a hold, a spin, a trial.

/// So many attempts at most are skipped after one in vain.
const SKIPPED_MAX: u32 = 63;

/// After an attempt in vain the next one is skipped. If that happens again, the next three, then
/// seven, up to [`SKIPPED_MAX`].
#[derive(Debug, Default)]
pub(super) struct Backoff {
    /// How many were to be skipped after the last attempt in vain.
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

    pub(super) fn in_vain(&mut self) {
        self.penalty = (2 * self.penalty + 1).min(SKIPPED_MAX);
        self.to_skip = self.penalty;
    }

    pub(super) fn paid_off(&mut self) {
        self.penalty = 0;
    }
}

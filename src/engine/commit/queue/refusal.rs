//! What the queue remembers of a refused append, for its [health](super::health).

use crate::error::Error;

#[derive(Debug, Default)]
pub(crate) struct Health {
    pub(super) refusal: Option<Refusal>,
    /// A facade may retry a refused append, so it reports those that its callers get.
    pub(crate) awaits_report: bool,
    /// The queue is frozen until the supply has answered the request of `look_for_space`.
    pub(super) has_frozen: bool,
}

#[derive(Debug)]
pub(super) struct Refusal {
    pub(super) error: Error,
    /// The size of an ordinary batch, which did not fit.
    pub(super) bytes: u64,
    pub(super) is_reported: bool,
    /// False while only the spare for an oversize append has been refused.
    pub(super) is_certain: bool,
}

impl Refusal {
    pub(super) fn is_shown(&self) -> bool {
        self.is_reported && self.is_certain
    }
}

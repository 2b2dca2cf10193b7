//! What the committer has to tell others.

use std::sync::Arc;
use std::task::Waker;
use std::time::Instant;

use crate::engine::commit::latch::Latch;
use crate::engine::commit::pipeline::Acknowledgement;
use crate::engine::metrics::trace::Event;
use crate::error::Error;

/// What others are to be told once the committer's lock is released
/// ([`SharedState::notify`](crate::engine::commit::shared_state::SharedState::notify)): whoever is
/// woken may be foreign code.
#[derive(Debug, Default)]
#[must_use = "someone waits to hear of it"]
pub(crate) struct Notifications {
    pub(crate) acknowledged: Vec<Acknowledgement>,
    /// One of its appenders is called to commit the next batch.
    pub(crate) next: Option<Arc<Latch>>,
    /// The watermarks moved because of what completed then.
    pub(crate) completed_at: Option<Instant>,
    pub(crate) room: bool,
    /// Those in the line for room whom nobody else would wake.
    pub(crate) late: Vec<Waker>,
    pub(crate) failure: Option<(Arc<Error>, Vec<Arc<Latch>>)>,
    pub(crate) events: Vec<Event>,
}

impl Notifications {
    /// Notes an event, if anybody can be told.
    pub(crate) fn note(&mut self, event: impl FnOnce() -> Event) {
        if cfg!(feature = "tracing") {
            self.events.push(event());
        }
    }
}

//! The leader's side of a stream: updates that are sent without a request.

use std::time::{Duration, Instant};

use crate::replication::session::{Session, Step};
use crate::sync::park_timeout;

/// No update is sent while this much is unacknowledged. It allows 800 MiB/s with a round trip of
/// 40 ms. The bytes wait in the network and in the follower's inbox, not in the leader's memory.
const WINDOW_BYTES: u64 = 32 << 20;

impl Session {
    pub(in crate::replication) fn bytes_in_flight(&self) -> u64 {
        self.stream.sent_bytes - self.stream.acknowledged_bytes
    }

    /// Whether the last step has left a stream running.
    pub(in crate::replication) fn is_streaming(&self) -> bool {
        self.stream.is_running
    }

    /// Waits for the next message of the stream, until `deadline` or until `has_request`. An update
    /// without batches is sent from `idle_at` on.
    pub(in crate::replication) fn push(
        &mut self,
        idle_at: Instant,
        deadline: Instant,
        has_request: &dyn Fn() -> bool,
    ) -> Option<Step> {
        let in_flight = self.bytes_in_flight();
        // The last acknowledgements must arrive first. They confirm the last records of a log that
        // was closed, and move the cursor that proves a cut (invariant 2).
        if in_flight == 0
            && let Some(error) = self.stream.failure.take()
        {
            let reply = self.explain(error);
            return Some(self.step_for(reply));
        }
        if self.stream.failure.is_some() || in_flight >= WINDOW_BYTES {
            if !has_request() {
                park_timeout(deadline.saturating_duration_since(Instant::now()));
            }
            return None;
        }
        let feed = &mut self.open.as_mut().expect("a running stream has a feed").feed;
        if !feed.wait(deadline.min(idle_at), has_request) && Instant::now() < idle_at {
            return None;
        }
        let update = match self.next_update(Duration::ZERO) {
            Ok(update) => update,
            Err(error) => {
                self.stream.failure = Some(error);
                return None;
            }
        };
        let step = self.step_for(Ok(update));
        if let Step::Reply { bytes, .. } = &step {
            self.stream.sent_bytes += bytes.len() as u64;
        }
        Some(step)
    }
}

//! A replica on a full disk: names the consumer that holds the space, and gives up those that are
//! over their limits.

use super::{Open, Replica};
use crate::engine::consumer::hold::Intent;
use crate::error::{Error, Result};
use crate::kind::Kind;

impl Replica {
    /// If `error` is that of a full disk, names a consumer that keeps what the leader has freed.
    pub(super) fn explain_full_disk(&self, error: Error) -> Error {
        match &self.open {
            Some(open) if error.is_disk_full() && !open.unneeded().is_empty() => {
                self.consumers().explain_full_disk(error, open.unneeded(), !open.gets_cursors)
            }
            _ => error,
        }
    }

    /// If a full disk has failed the replica, gives up the consumers whose whole lag exceeds their
    /// limit, as a leader does.
    ///
    /// That cannot wait for the next open, which does not know what the leader has freed. The
    /// leader's next retention point may be valid only after records that no longer fit.
    pub(super) fn unblock(&mut self) -> Result<()> {
        self.require_own_process()?;
        let (Some(open), Some(failure)) = (&self.open, &self.failure) else { return Ok(()) };
        let compacts = matches!(open.state.current().kind, Some(Kind::Kv | Kind::Streams));
        if !compacts || !failure.is_disk_full() {
            return Ok(());
        }
        if self.consumers().released(open.unneeded(), Intent::Unblock)?.segments == 0 {
            return Ok(());
        }

        // The writer that has failed must not be used again.
        let Open { retained_from, valid_from, gets_cursors, .. } = *open;
        self.load(self.options.skip)?;
        self.failure = None;
        let open = self.open.as_mut().expect("the replica was loaded");
        // The failure may have lost the copies that replace the unneeded segments.
        if open.writer.durable.seq < valid_from {
            return Ok(());
        }
        open.retained_from = retained_from;
        open.valid_from = valid_from;
        open.gets_cursors = gets_cursors;
        let state = open.state.current().clone();
        self.store(state, Intent::Unblock)
    }
}

//! Tells the leader whether the replica has consumers of its own.
//!
//! Those get their records only through the follower, so the leader must keep records for it as it
//! does for a consumer. A follower of this replica counts if its own replica has consumers.

use std::time::{Duration, Instant};

use crate::error::Result;
use crate::replication::follower::Session;

const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// When a session looks for consumers.
pub(super) enum Telling {
    /// The leader is of a release that would refuse the request.
    Never,
    /// The replica is to replace one whose consumers it will keep.
    Always,
    /// It looks again at this time.
    At(Instant),
}

impl Telling {
    pub(super) fn new(is_understood: bool, inherits_consumers: bool) -> Telling {
        if !is_understood {
            Telling::Never
        } else if inherits_consumers {
            Telling::Always
        } else {
            Telling::At(Instant::now() + LOOK_INTERVAL)
        }
    }
}

impl Session<'_> {
    /// Looks before the first fetch, which sets the follower's limits on the leader.
    pub(super) fn look_for_consumers(&mut self) -> Result<()> {
        self.link.has_consumers = match self.telling {
            Telling::Never => false,
            Telling::Always => true,
            Telling::At(_) => self.written.is_some() && self.replica.consumers().have_sink()?,
        };
        Ok(())
    }

    /// Notices a consumer that was created or removed during the session.
    pub(super) fn look_for_consumers_again(&mut self) {
        let Telling::At(due) = &mut self.telling else { return };
        let now = Instant::now();
        if now < *due || !self.replica.has_clock() {
            return;
        }
        *due = now + LOOK_INTERVAL;
        let consumers = self.replica.consumers();
        // A recent listing is cheap, but only an exact one shows that the last consumer is gone.
        let found = match consumers.recent().have_sink() {
            Ok(false) if self.link.has_consumers => consumers.have_sink(),
            found => found,
        };
        // After a failed look, the last answer stands until the next one.
        self.link.has_consumers = found.unwrap_or(self.link.has_consumers);
    }
}

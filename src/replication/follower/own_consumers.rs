//! Reports to the leader whether the replica has consumers of its own.
//!
//! Those get their records only through the follower, so the leader must keep records for it as it
//! does for a consumer. A follower of this replica counts if its own replica has consumers.

use std::time::{Duration, Instant};

use crate::engine::copy::replica::Replica;
use crate::error::Result;

const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// When a session looks for consumers.
pub(super) enum Telling {
    /// The replica is to replace one whose consumers it will keep.
    Always,
    /// It looks again at this time.
    At(Instant),
}

impl Telling {
    pub(super) fn new(inherits_consumers: bool) -> Telling {
        if inherits_consumers {
            Telling::Always
        } else {
            Telling::At(Instant::now() + LOOK_INTERVAL)
        }
    }

    /// What the first fetch reports, which sets the follower's limits on the leader.
    pub(super) fn at_start(&self, replica: &Replica) -> Result<bool> {
        Ok(match self {
            Telling::Always => true,
            Telling::At(_) => replica.position().is_some() && replica.consumers().have_sink()?,
        })
    }

    /// What the requests after those that have `told` this say. A consumer may have been created or
    /// removed meanwhile.
    pub(super) fn after(&mut self, told: bool, replica: &Replica) -> bool {
        let Telling::At(due) = self else { return told };
        let now = Instant::now();
        if now < *due || !replica.has_clock() {
            return told;
        }
        *due = now + LOOK_INTERVAL;
        let consumers = replica.consumers();
        // A recent listing is cheap, but only an exact one shows that the last consumer is gone.
        let found = match consumers.recent().have_sink() {
            Ok(false) if told => consumers.have_sink(),
            found => found,
        };
        // After a failed look, the last answer stands until the next one.
        found.unwrap_or(told)
    }
}

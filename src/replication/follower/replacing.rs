//! A follower whose replica is made beside the one that it is to replace.
//!
//! Until the new replica is in place, a failover would promote the old one. So the follower tells
//! its leader that the replica is incomplete. The leader then keeps its records, and counts none as
//! confirmed.

use std::path::Path;
use std::sync::Arc;

use crate::engine::consumer::registry::Consumers;
use crate::engine::copy::replica::has_followed_as;
use crate::error::{ReplicationError, Result};
use crate::io::StdStorage;
use crate::replication::follower::phase::Next;
use crate::replication::follower::{Follower, Predecessor, Session};

impl Follower {
    /// Declares that the replica is to replace the log in `old`. It confirms nothing, and may take
    /// that log's name on the leader. For `ringwal follow`; not stable.
    #[doc(hidden)]
    pub fn replacing(self, old: &Path) -> Result<Follower> {
        let old = StdStorage::new(old);
        let has_used_name = has_followed_as(&old, self.replica.shard(), &self.name)?;
        let consumers = Consumers::of_files(Arc::new(old), self.replica.shard());
        // The consumers of a former leader move on at the new one.
        let has_consumers = match consumers.is_replica() {
            Err(error) if error.is_missing() => false,
            is_replica => is_replica? && consumers.have_sink()?,
        };
        Ok(Follower { replaces: Some(Predecessor { has_used_name, has_consumers }), ..self })
    }
}

impl Session<'_> {
    /// Whether a record that is durable in the replica would survive a failover.
    pub(super) fn may_confirm(&self) -> bool {
        self.is_in_place && self.replica.is_complete()
    }

    /// Without a stream, each request would confirm the update before it.
    pub(super) fn require_unconfirmed_stream(&self) -> Result<()> {
        if self.is_in_place || self.link.next() != Next::OnRequest {
            return Ok(());
        }
        let reason = "it does not stream its records, which a replica needs in order to replace \
                      another; serve it with `ringwal ship` or `StreamTransport::from_halves`";
        Err(ReplicationError::Refused { reason: reason.to_owned() }.into())
    }
}

//! Decides which machine archives a log that has replicas, so that each can run an archiver.
//!
//! 1. The archiver of a replica writes only to an empty archive or to its own, unless it takes over.
//!    Otherwise it waits until the replica is promoted.
//! 2. A begin entry records whether its log was a replica. The decision and the next begin entry
//!    rest on the same newest entry, so no archiver can start between them.
//! 3. A waiting archiver has no consumer. The leader's holds the records, and a promotion hands it
//!    over.
//! 4. So nothing keeps its replica from being replaced, and it checks for that while it waits.

use ringwal::cli_support::Lineage;
use ringwal::replication::{ArchiveId, EpochReason};
use ringwal::{ConsumerError, Consumers};

use crate::begin::Source;
use crate::entry::Header;
use crate::error::{Error, Result};
use crate::store::Archive;

/// A value that changes whenever a log is promoted or demoted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Role {
    is_replica: bool,
    /// The epoch of the newest promotion.
    promotion: Option<u64>,
}

/// What an archiver does after a refusal that needs no operator.
#[derive(Debug)]
pub(crate) enum Next {
    /// It starts again at once.
    Start,
    /// It starts again when its log is promoted. The archive ends with this entry.
    Wait(Box<Header>),
}

/// Whether `log` is a replica whose consumer `name` does not serve an archive. `is_by_leader` says
/// that the log of the archive's newest begin entry was not a replica.
pub(crate) fn is_bystander(log: &Consumers, name: &str, is_by_leader: bool) -> Result<bool> {
    // An entry of a replica, or of a release that recorded no role, may be another machine's too.
    // Only the one that has been uploading has the consumer.
    Ok(log.is_replica()? && (is_by_leader || log.list()?.iter().all(|it| it.name != name)))
}

impl Source {
    /// Whether the log is still a replica with this `id`: invariant 4. A replica of another log
    /// must be compared with the archive now, and not only at a failover.
    pub(crate) fn keeps_waiting(&self, id: [u8; 16]) -> Result<bool> {
        if self.consumers.has_moved() {
            return Err(Error::Moved);
        }
        Ok(self.consumers.is_replica()? && self.consumers.identity()?.id == id)
    }

    pub(crate) fn role(&self) -> Result<Role> {
        let is_replica = self.consumers.is_replica()?;
        let history = self.consumers.history()?;
        let promotion = history.epochs().iter().rfind(|it| it.reason == EpochReason::Promote);
        Ok(Role { is_replica, promotion: promotion.map(|it| it.id) })
    }

    /// Whether the archive that ends with `head` is left to another machine: invariant 1. With
    /// `is_displaced`, another archiver is known to have begun since this one did.
    pub(crate) async fn must_wait(
        &self,
        archive: &Archive,
        head: &Header,
        is_displaced: bool,
    ) -> Result<bool> {
        let log = &self.consumers;
        let begun = archive.begun(head).await?;
        let theirs = Lineage::new(head.identity.id, begun.history.origin());
        // The archive of an unrelated log is a mistake, which must not stay hidden until a failover.
        Ok(log.lineage()?.is_related_to(theirs)
            && (is_displaced || is_bystander(log, &self.name, begun.is_by_leader)?))
    }

    /// Returns `error` if it ends the archiver, which began in `role` and has closed its consumer.
    pub(crate) async fn next_after(
        &self,
        error: Error,
        archive: &Archive,
        role: Role,
    ) -> Result<Next> {
        use Error::{Copy, Diverged, Fenced, Superseded};
        if !matches!(error, Fenced | Copy | Superseded | Diverged { .. }) {
            return Err(error);
        }
        if self.consumers.is_replica()? {
            let head = archive.within_bounds(|_, last| archive.header(last)).await?;
            let id = archive.id(head.number).await?;
            // Two replicas that both kept their consumers would displace each other for ever.
            let is_displaced = matches!(error, Fenced) && !head.is_fence();
            // The store may have taken long, and a promoted log needs the consumer.
            if self.must_wait(archive, &head, is_displaced).await? && self.consumers.is_replica()? {
                self.remove_consumer(id)?;
                return Ok(Next::Wait(Box::new(head)));
            }
        }
        // An idle archiver learns late that it was displaced, perhaps only after the roles have
        // been swapped back. A new start decides by the histories.
        if self.role()? == role { Err(error) } else { Ok(Next::Start) }
    }

    /// Removes the consumer of a waiting archiver, which would hold records for nothing (invariant
    /// 3). A consumer that is open serves another archive, and stays. One that is known to have
    /// another owner is an error now, and not only at a failover.
    fn remove_consumer(&self, id: ArchiveId) -> Result<()> {
        use ConsumerError::{InUse, NotFound};
        let required = self.consumers.require_own_name(&self.name, id);
        match required.and_then(|()| self.consumers.remove(&self.name)) {
            Err(ringwal::Error::Consumer(NotFound { .. } | InUse { .. })) => Ok(()),
            removed => Ok(removed?),
        }
    }
}

//! Whether a replica that leaves the archive to its leader has diverged from that archive.
//!
//! Either may lag the other, or may have yet to repeat a cut. They have diverged only if each has
//! records that the other lacks, and no cut explains that.

use ringwal::replication::{Comparison, Epoch, EpochReason, History};
use ringwal::{Consumers, Position, Seq};

use crate::error::{Result, record_or_unknown};
use crate::store::Archive;

/// Whether the archive continues with an epoch that a replica with the history `own` lacks.
pub(crate) fn has_other_epoch(archived: &History, own: &History) -> bool {
    let is_lacked = |it: &&Epoch| own.epochs().iter().all(|epoch| epoch.id != it.id);
    let mut lacked = archived.epochs().iter().rev().take_while(is_lacked);
    // A log replaces the epoch of an open that wrote nothing, so such an epoch proves no fork.
    lacked.any(|it| it.reason != EpochReason::Open)
}

/// A replica and an archive, as they were at one moment each.
pub(crate) struct Pair<'a> {
    replica: &'a Consumers,
    own: History,
    /// The replica's last record.
    own_seq: Seq,
    archived: &'a History,
    /// The archive's last record.
    end: Position,
}

impl<'a> Pair<'a> {
    pub(crate) fn read(
        replica: &'a Consumers,
        archived: &'a History,
        end: Position,
    ) -> Result<Pair<'a>> {
        let (own, own_seq) = replica.history_and_end()?;
        Ok(Pair { replica, own, own_seq, archived, end })
    }

    /// How the replica's records relate to those of the archive, by the histories alone.
    fn comparison(&self) -> Comparison {
        self.archived.compare(self.end.seq(), &self.own, self.own_seq, None)
    }

    /// Describes the divergence, if there is one. `sample` is an archived record, which decides if
    /// the histories share no epoch.
    pub(crate) fn divergence(&self, sample: Position) -> Result<Option<String>> {
        let reverse = self.own.compare(self.own_seq, self.archived, self.end.seq(), None);
        let archive_keeps_others = match reverse {
            Comparison::Diverged(_) => true,
            // An archive that follows another leader will never repeat the replica's cut.
            Comparison::Cut(_) => has_other_epoch(self.archived, &self.own),
            Comparison::Prefix | Comparison::Unknown => false,
        };
        let has_records = self.replica.state()?.first_seq <= self.own_seq.get();
        let last_common = match self.comparison() {
            Comparison::Diverged(common) if has_records && archive_keeps_others => Some(common),
            Comparison::Unknown if self.has_other_record(sample)? => None,
            _ => return Ok(None),
        };
        Ok(Some(format!(
            "the replica has diverged from the archive, which has other records after {}; keep \
             this replica or a backup of it, because it may have the only copy of its own; if the \
             archive is right, follow its leader, and do as `ringwal follow` advises; if the \
             replica is right, archive its leader once with --take-over",
            record_or_unknown(last_common)
        )))
    }

    fn has_other_record(&self, archived: Position) -> Result<bool> {
        // The position before a timeline's first record has no time if the log had freed it.
        if archived.time_nanos() == 0 {
            return Ok(false);
        }
        Ok(self.replica.position(archived.seq())?.is_some_and(|own| own != archived))
    }
}

impl Archive {
    /// Describes how `replica` has diverged from the archive, if it has. Unlike
    /// [`Status::lag_of`](crate::Status::lag_of), this can download an earlier record to compare.
    /// Only for the command.
    #[doc(hidden)]
    pub async fn divergence_of(&self, replica: &Consumers) -> Result<Option<String>> {
        self.within_bounds(|floor, last| async move {
            let head = self.header(last).await?;
            let archived = self.log_history(&head).await?;
            let pair = Pair::read(replica, &archived, head.last)?;
            let mut sample = head.last;
            if pair.comparison() == Comparison::Unknown && pair.own_seq < sample.seq() {
                let entries = self.history(head, floor, pair.own_seq.prev()).await?;
                sample = entries.position(pair.own_seq).await?.unwrap_or(sample);
            }
            pair.divergence(sample)
        })
        .await
    }
}

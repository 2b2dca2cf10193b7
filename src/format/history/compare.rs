//! The decision table for copies: how the records that a follower, a standby, a consumer or an
//! archive has relate to those of the log. No I/O.
//!
//! | row | the copy's last record | the two histories | answer |
//! |---|---|---|---|
//! | M1 | is in the log, or there is none | anything | `Prefix` |
//! | M2 | is not known to be in the log | share no epoch | `Unknown` |
//! | M3 | " | part before it, and not only by cuts of the copy's own records | `Diverged` |
//! | M4 | " | part before it, only by such cuts | `Cut` |
//! | M5 | differs from the log's | agree up to it | `Unknown` |
//! | M6 | cannot be read in the log | agree up to it | `Prefix` |
//!
//! The first row that matches applies. M2 to M4 and M6 need no record, so they still work after
//! the log has freed the place where the two parted. M1 does not hold across a salvage, so a caller
//! with another log's copy first asks [`Lineage::excludes`](super::lineage::Lineage::excludes).

use super::{EPOCHS_MAX, Epoch, EpochLink, EpochReason, History};
use crate::seq::Seq;

/// How the records of a copy relate to those of a log; see [`History::compare`].
///
/// A copy continues after `Prefix`. Otherwise:
///
/// - After `Cut`, a follower removes the records too, and an archiver starts a timeline.
/// - After `Diverged`, a follower stops and keeps them, and an archiver stops until `--take-over`.
/// - After `Unknown`, both stop, and keep their records. If the log has freed all archived records,
///   an archiver starts a timeline instead.
///
/// A follower or an archive that has seen a promotion refuses the leader that was replaced.
/// `--rewind-to` overrides that for a replica, and `--take-over` for an archive. The refusal also
/// ends once the old leader has begun 256 new epochs, which is all that a history keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// Every record of the copy is in the log, or was when the log freed it.
    Prefix,
    /// The two agree up to this record, and `truncate_after` removed each later record of the copy
    /// from the log. This is the only answer that allows the copy to remove them too.
    Cut(Seq),
    /// The two agree up to this record. The copy may have the only instance of its later ones.
    Diverged(Seq),
    /// The histories do not tell.
    Unknown,
}

impl Comparison {
    /// The last record that the two have in common, if the copy ends at `copy_seq`.
    pub(crate) fn last_common(self, copy_seq: Seq) -> Option<Seq> {
        match self {
            Comparison::Prefix => Some(copy_seq),
            Comparison::Cut(common) | Comparison::Diverged(common) => Some(common),
            Comparison::Unknown => None,
        }
    }
}

impl History {
    /// Compares a log that has this history and ends at `last_seq` with a copy that has the
    /// history `copy` and ends at `copy_seq`. If the record `copy_seq` can be read in both,
    /// `is_same_record` says whether it has the same [`Position`](crate::Position).
    pub fn compare(
        &self,
        last_seq: Seq,
        copy: &History,
        copy_seq: Seq,
        is_same_record: Option<bool>,
    ) -> Comparison {
        self.compare_links(last_seq, &copy.links(), copy_seq, is_same_record)
    }

    /// [`compare`](Self::compare), given the copy's newest epochs.
    pub(crate) fn compare_links(
        &self,
        last_seq: Seq,
        copy: &[EpochLink],
        copy_seq: Seq,
        is_same_record: Option<bool>,
    ) -> Comparison {
        // Two histories never join again, so one common record proves all earlier ones (M1).
        if is_same_record == Some(true) || copy_seq == Seq::NONE {
            return Comparison::Prefix;
        }
        // One side has no history, or has dropped the epochs that they shared (M2).
        let Some((only_copy, only_log)) = self.after_shared(copy) else {
            return Comparison::Unknown;
        };
        // The log never had the records of an epoch that only the copy knows.
        let shared = only_copy.iter().fold(copy_seq, |seq, it| seq.min(Seq::new(it.after)));
        let mut common = shared;
        let mut is_lost = shared < copy_seq;
        for epoch in only_log {
            if epoch.after < common {
                // The log went on from an earlier record. Unless this is a cut of a log that still
                // had all the records up to `common`, it lost them by accident: a later cut must
                // not excuse that.
                is_lost |= epoch.reason != EpochReason::Cut || epoch.previous_end < common;
                common = epoch.after;
            }
        }
        // A log that was restored and not yet opened, or a replica that lags, simply ends early.
        is_lost |= last_seq < common;
        common = common.min(last_seq);
        match (is_lost, common < copy_seq, is_same_record) {
            // The log has lost records of the copy, or never had them (M3).
            (true, ..) => Comparison::Diverged(common),
            // The log has removed them on purpose (M4).
            (false, true, _) => Comparison::Cut(common),
            // Two writers had one epoch, as when a machine is cloned with its memory (M5).
            (false, false, Some(_)) => Comparison::Unknown,
            // The histories agree, and no record contradicts them (M6).
            (false, false, None) => Comparison::Prefix,
        }
    }

    /// Whether a log that has this history and ends at `last_seq` has only yet to reach the record
    /// `seq` of a reader whose newest epochs are `links`.
    pub(crate) fn leads_to(&self, last_seq: Seq, links: &[EpochLink], seq: Seq) -> bool {
        let Some((only_reader, only_log)) = self.after_shared(links) else {
            return self.epochs.is_empty();
        };
        only_reader.iter().all(|link| link.after >= last_seq.get())
            && only_log.iter().all(|epoch| epoch.after >= seq)
    }

    /// The epochs that follow the newest shared one, in the copy and in this history.
    fn after_shared<'a>(&'a self, copy: &'a [EpochLink]) -> Option<(&'a [EpochLink], &'a [Epoch])> {
        copy.iter().enumerate().rev().find_map(|(theirs, link)| {
            let ours = self.epochs.iter().rposition(|epoch| epoch.id == link.id)?;
            Some((&copy[theirs + 1..], &self.epochs[ours + 1..]))
        })
    }

    /// The record after which another log was promoted in the place of the one with this history,
    /// if the history of a copy that ends at `copy_seq` says so. The copy must then not follow it.
    pub fn superseded_after(&self, copy: &History, copy_seq: Seq) -> Option<Seq> {
        let links = copy.links();
        let only_copy = self.after_shared(&links).map(|(only_copy, _)| only_copy.len());
        if only_copy.is_none() && self.epochs.len() == EPOCHS_MAX {
            // A full history has dropped its oldest epochs, and the promotion may be among them.
            // That is how the promoted log itself looks to a copy that was away for long.
            return None;
        }
        let newest = copy.epochs.iter().rev().take(only_copy.unwrap_or(usize::MAX));
        // Without a shared epoch, this may be the promoted log after the loss of its history. If
        // the copy has a record from after the promotion, comparing that record settles it.
        let mut unsettled = newest.take_while(|it| only_copy.is_some() || it.after >= copy_seq);
        unsettled.find(|it| it.reason == EpochReason::Promote).map(|it| it.after)
    }

    /// Whether a replica that has this history and ends at `last_seq` may only lag behind a copy
    /// that ends at `copy_seq`: as far as can be told, it has no record that the copy never had.
    pub(crate) fn may_lag(&self, last_seq: Seq, copy: &History, copy_seq: Seq) -> bool {
        let is_shorter = last_seq < copy_seq;
        // The roles are reversed: is the replica a copy of the copy?
        match copy.compare(copy_seq, self, last_seq, None) {
            _ if self.origin().zip(copy.origin()).is_some_and(|(own, its)| own != its) => false,
            Comparison::Prefix => is_shorter || self.id() != copy.id(),
            Comparison::Cut(_) => true,
            Comparison::Diverged(_) => false,
            // The copy's last record will tell, once the replica has one of that number.
            Comparison::Unknown => is_shorter,
        }
    }

    /// The links for a record of which only the number and the batch time are known. They are
    /// empty unless exactly one past epoch wrote that number at that time.
    pub(crate) fn links_of_record(&self, seq: Seq, time_nanos: u64) -> Vec<EpochLink> {
        let wrote_it = |(_, pair): &(usize, &[Epoch])| {
            let epoch = pair[0];
            let next = pair[1];
            (epoch.after < seq && seq <= next.previous_end)
                && (epoch.time_nanos..=next.previous_end_nanos).contains(&time_nanos)
        };
        let mut writers = self.epochs.windows(2).enumerate().filter(wrote_it);
        match (writers.next(), writers.next()) {
            (Some((at, _)), None) => self.links()[..=at].to_vec(),
            _ => Vec::new(),
        }
    }
}

//! Decides how a log continues an archive, and writes begin entries.
//!
//! 1. A new archiver creates a begin entry at the next number. That is also the old archiver's next
//!    number, and a begin entry is never deleted, so the old archiver can never write again.
//! 2. The new archiver then lists the later entries. If there are any, it has lost: its number may
//!    have been used and pruned while it was paused.
//! 3. A timeline inherits records only if it keeps the previous timeline's retention point. So it
//!    needs no entry that a concurrent prune may delete.
//!
//! The newest begin entry has the log's history, so [`Consumers::compare`] says how the log relates
//! to the archive. The first row that matches applies. Rows that fail start a timeline instead if
//! the archiver takes over. Not even that admits another shard or kind, or a log that a salvage
//! [excludes](Lineage::excludes).
//!
//! | row | the archiver finds | it does |
//! |---|---|---|
//! | A1 | an empty archive | starts timeline 1 |
//! | A2 | a fence, or [another log](is_same_log) | fails |
//! | A3 | a backup or a restore that only the log or only the archive knows | fails |
//! | A4 | a promotion that the log lacks | fails |
//! | A5 | `Prefix`, and the log has the next record | resumes |
//! | A6 | `Diverged`; or `Unknown`, unless the log has freed all archived records and no history contradicts them or may supersede it | fails |
//! | A7 | that the log has freed the record after the last common one | starts an empty timeline, and records the gap |
//! | A8 | `Cut` | starts a timeline at the last common record |

use std::time::SystemTime;

use bytes::Bytes;
use ringwal::cli_support::Lineage;
use ringwal::replication::{ArchiveId, Comparison, EpochReason, Feed, History, RetentionPoint};
use ringwal::{ConsumerInfo, ConsumerOptions, Consumers, Position, ReplicationError, Seq};

use crate::download::DOWNLOADS_MAX;
use crate::entry::{self, Begun, Header, Reason};
use crate::error::{Error, Result};
use crate::store::{Archive, LOG};

/// The most attempts to write a begin entry while another archiver keeps writing.
pub(crate) const ATTEMPTS_MAX: usize = 200;

/// A log, and the consumer that holds its records for the archive.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    pub(crate) consumers: Consumers,
    pub(crate) name: String,
    pub(crate) limits: ConsumerOptions,
}

/// How a log relates to an archive that it cannot simply resume.
struct Found {
    /// The log's history.
    own: History,
    comparison: Comparison,
    /// Whether the archive has been following this very log.
    is_owner: bool,
    /// Whether the log is the archived one, or was restored from it.
    is_related: bool,
    /// Whether another log has, or may have, written the last archived record, given that the
    /// histories share no epoch.
    may_have_other_writer: bool,
}

/// The index in `one` of the newest epoch that `other` has too.
fn newest_shared(one: &History, other: &History) -> Option<usize> {
    one.epochs().iter().rposition(|epoch| other.epochs().iter().any(|it| it.id == epoch.id))
}

/// Whether `one` has a backup or a restore that `other` lacks. The archive ends at `last_seq`.
fn has_other_copy(one: &History, other: &History, last_seq: Seq) -> bool {
    let shared = newest_shared(one, other);
    one.epochs()[shared.map_or(0, |at| at + 1)..].iter().any(|epoch| {
        // Without a shared epoch, only records from after the copy show that it was followed.
        matches!(epoch.reason, EpochReason::Backup | EpochReason::Restore)
            && (shared.is_some() || epoch.after >= last_seq)
    })
}

/// Refuses a backup or a restore that only one side knows (A3). The original and its copy may both
/// be in use, so only an operator can say which of them the archive follows.
pub(crate) fn refusal_of_copy(own: &History, archived: &History, last_seq: Seq) -> Option<Error> {
    match has_other_copy(own, archived, last_seq) {
        true => Some(Error::Copy),
        false => has_other_copy(archived, own, last_seq).then_some(Error::Fenced),
    }
}

/// Whether a log with the history `own` is the archived one, or a copy that has taken its place.
pub(crate) fn is_same_log(
    has_same_id: bool,
    own: &History,
    archived: &History,
    last_seq: Seq,
) -> bool {
    // A restore of an unmarked log makes a new id, and a replica keeps the one with which it began.
    // So after one restore, the machines of a pair differ for good. The ids say nothing more once
    // both histories have the same restores.
    has_same_id
        || newest_shared(own, archived).is_some()
            && refusal_of_copy(own, archived, last_seq).is_none()
}

/// Whether the timeline of `head` can become whole. Without a retention point, it must have all of
/// the log's records.
fn can_extend(head: &Header, log: &Consumers) -> Result<bool> {
    Ok(head.point.is_some() || log.state()?.first_seq >= head.start_seq.get())
}

pub(crate) fn wall_nanos() -> u64 {
    let since_epoch = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    since_epoch.map_or(0, |time| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX))
}

/// The header of an entry without records that follows `head`.
pub(crate) fn successor(head: &Header, reason: Option<Reason>) -> Header {
    Header {
        reason,
        number: head.number + 1,
        previous_begin: head.newest_begin(),
        written_nanos: head.written_nanos.max(wall_nanos()),
        // Without randomness, the wall clock still distinguishes two archivers.
        nonce: getrandom::u64().unwrap_or_else(|_| wall_nanos()),
        after: head.last,
        previous_digest: head.digest,
        ..head.clone()
    }
}

/// The id of the archive whose first entry is `first`.
pub(crate) fn id_of(first: &Header) -> u64 {
    u64::from_le_bytes(std::array::from_fn(|at| first.digest[at]))
}

impl Source {
    fn feed(
        &self,
        id: ArchiveId,
        after: Option<Position>,
        history: &History,
    ) -> ringwal::Result<Feed> {
        self.consumers.feed_for_archive(id, &self.name, self.limits, after, history)
    }

    /// The archiver's own consumer, if it exists. This reads the log's last segment.
    pub(crate) fn info(&self) -> Result<Option<ConsumerInfo>> {
        Ok(self.consumers.list()?.into_iter().find(|info| info.name == self.name))
    }

    /// Opens the feed that continues the archive after `head`, and returns its begin entry.
    pub(crate) async fn begin(
        &self,
        archive: &Archive,
        head: Option<&Header>,
        take_over: bool,
    ) -> Result<(Feed, Header)> {
        let id = archive.id(head.map_or(0, |head| head.number)).await?;
        let mut attempts = 1..ATTEMPTS_MAX;
        loop {
            let begun = match head {
                Some(head) => self.begin_after(archive, id, head, take_over).await,
                None => self.begin_empty(id, None, Reason::First, None),
            };
            match begun {
                // The log was truncated again while the archive was read.
                Err(Error::Log(error)) if is_break(&error) && attempts.next().is_some() => {}
                begun => return begun,
            }
        }
    }

    /// Begins in an archive that has entries: refuses the log, or resumes its timeline (A2 to A5).
    async fn begin_after(
        &self,
        archive: &Archive,
        id: ArchiveId,
        head: &Header,
        take_over: bool,
    ) -> Result<(Feed, Header)> {
        let identity = self.consumers.identity()?;
        let archived = archive.log_history(head).await?;
        // Read before the comparison, so that it contains every record that is found to be common.
        let own = self.consumers.history()?;
        let last_seq = head.last.seq();
        let is_same_log = is_same_log(head.identity.id == identity.id, &own, &archived, last_seq);
        let is_owner = is_same_log && !head.is_fence();
        let kinds = head.identity.kind.zip(identity.kind);
        let lineage = Lineage::new(identity.id, own.origin());
        let theirs = Lineage::new(head.identity.id, archived.origin());
        if head.identity.shard != identity.shard
            || kinds.is_some_and(|(old, new)| old != new)
            || lineage.excludes(theirs)
        {
            return Err(Error::OtherLog { is_related: false });
        } else if !is_owner && !take_over {
            // The archive is fenced, or belongs to another log (A2).
            return Err(if is_same_log {
                Error::Fenced
            } else {
                Error::OtherLog { is_related: true }
            });
        }
        let copy_refusal = refusal_of_copy(&own, &archived, last_seq);
        let is_owner = is_owner && copy_refusal.is_none();
        if let Some(refusal) = copy_refusal.filter(|_| !take_over) {
            // If the log also lacks archived records, `Diverged` is the more useful error (A3, A6).
            let comparison = self.consumers.compare(&archived, head.last)?;
            if !matches!(comparison, Comparison::Diverged(_)) {
                return Err(refusal);
            }
        }
        let can_extend = can_extend(head, &self.consumers)?;
        let comparison = match self.feed(id, Some(head.last), &archived) {
            // The log continues the archive (A5).
            Ok(feed) if can_extend => {
                let reason = if is_owner { Reason::Resume } else { Reason::TakeOver };
                let header =
                    Header { identity, cuts: feed.cuts(), ..successor(head, Some(reason)) };
                return Ok((feed, header));
            }
            Ok(_) => Comparison::Prefix,
            Err(ringwal::Error::Replication(ReplicationError::Rewound { seq })) => {
                Comparison::Cut(seq)
            }
            // The archive has seen a promotion that this log lacks (A4).
            Err(ringwal::Error::Replication(ReplicationError::Superseded { .. })) if !take_over => {
                return Err(Error::Superseded);
            }
            Err(error) if is_break(&error) => self.consumers.compare(&archived, head.last)?,
            Err(error) => return Err(error.into()),
        };
        let is_related = lineage.is_related_to(theirs);
        let lists_writer =
            |it: &History| it.epochs().first().is_some_and(|first| first.after < last_seq);
        // A log that has lost its history may be the promoted one, or the leader that it replaced.
        // Once it has freed the archived records, nothing tells them apart. The old leader would
        // fence the new one's archiver, and a restore would return its stray records.
        let may_be_superseded = own.superseded_after(&archived, Seq::NONE).is_some();
        let may_have_other_writer =
            may_be_superseded || lists_writer(&own) && lists_writer(&archived);
        let found = Found { own, comparison, is_owner, is_related, may_have_other_writer };
        self.begin_timeline(archive, id, head, found, take_over).await
    }

    /// Begins a timeline for a log that does not simply continue the archive, or refuses the log
    /// (A6 to A8).
    async fn begin_timeline(
        &self,
        archive: &Archive,
        id: ArchiveId,
        head: &Header,
        found: Found,
        take_over: bool,
    ) -> Result<(Feed, Header)> {
        let first_seq = Seq::new(self.consumers.state()?.first_seq);
        let last_seq = head.last.seq();
        let entries =
            archive.history(head.clone(), archive.floor().await?, first_seq.prev()).await?;
        let (last_common, reason) = match found.comparison {
            Comparison::Prefix if last_seq.next() < first_seq => (Some(last_seq), Reason::Gap),
            Comparison::Prefix if take_over => (Some(last_seq), Reason::TakeOver),
            Comparison::Prefix => (Some(last_seq), Reason::Rewind),
            Comparison::Cut(seq) if seq.next() < first_seq => (Some(seq), Reason::Gap),
            Comparison::Cut(seq) => (Some(seq), Reason::Truncation),
            Comparison::Diverged(seq) => (Some(seq), Reason::TakeOver),
            // A restore of this log needs none of the archived records.
            Comparison::Unknown if last_seq < first_seq && !found.may_have_other_writer => {
                (None, Reason::Gap)
            }
            Comparison::Unknown => {
                let common = entries.last_common(&self.consumers).await?;
                (common.map(|it| it.seq()), Reason::TakeOver)
            }
        };
        match reason {
            // A plain restore would no longer return the records that only the archive has (A6).
            Reason::TakeOver if !take_over => {
                return Err(Error::Diverged { seq: last_seq, last_common });
            }
            Reason::TakeOver if last_common.is_none() && !found.is_related => {
                return Err(Error::OtherLog { is_related: false });
            }
            _ => {}
        }
        let reason = if found.is_owner { reason } else { Reason::TakeOver };
        // Records are inherited only together with the previous retention point, or a concurrent
        // prune could delete their entries (invariant 3).
        let is_inherited = |&seq: &Seq| {
            seq.next() >= first_seq && head.point.iter().all(|point| point.valid_from <= seq)
        };
        let inherited = last_common.filter(is_inherited);
        if let Some(seq) = inherited.filter(|_| can_extend(head, &self.consumers).unwrap_or(false))
            && let Some(common) = entries.position(seq).await?
        {
            // The new timeline continues after the last common record (A8).
            let feed = self.feed(id, Some(common), &found.own)?;
            let header = new_timeline(successor(head, Some(reason)), &feed);
            return Ok((feed, Header { identity: self.consumers.identity()?, ..header }));
        }
        // Nothing can be inherited, so the timeline starts empty and records the gap (A7).
        let missing_from = last_common.unwrap_or(last_seq).next().max(head.start_seq);
        self.begin_empty(id, Some(head), reason, Some(missing_from))
    }

    /// Begins a timeline that inherits nothing, at the log's first record. The records from
    /// `missing_from` up to that one, if there are any, are a gap.
    fn begin_empty(
        &self,
        id: ArchiveId,
        head: Option<&Header>,
        reason: Reason,
        missing_from: Option<Seq>,
    ) -> Result<(Feed, Header)> {
        let identity = self.consumers.identity()?;
        let feed = self.feed(id, None, &History::default())?;
        let last = feed.position();
        let start_seq = feed.position().seq().next();
        let nothing = Header {
            reason: None,
            number: 0,
            previous_begin: 0,
            timeline: 0,
            timeline_entry: 0,
            start_seq,
            missing_from: Seq::NONE,
            cuts: 0,
            written_nanos: 0,
            nonce: 0,
            after: last,
            last,
            identity,
            point: None,
            previous_digest: [0; 32],
            digest: [0; 32],
        };
        let header = new_timeline(successor(head.unwrap_or(&nothing), Some(reason)), &feed);
        let missing_from = missing_from.filter(|&from| from < start_seq).unwrap_or(Seq::NONE);
        let mut point = RetentionPoint::START;
        point.first_seq = start_seq;
        point.valid_from = last.seq();
        let point = (start_seq == Seq::FIRST).then_some(point);
        Ok((feed, Header { identity, start_seq, missing_from, point, ..header }))
    }
}

fn new_timeline(header: Header, feed: &Feed) -> Header {
    Header {
        timeline: header.timeline + 1,
        timeline_entry: header.number,
        missing_from: Seq::NONE,
        cuts: feed.cuts(),
        after: feed.position(),
        last: feed.position(),
        ..header
    }
}

/// Whether the error says that the log does not continue a position.
pub(crate) fn is_break(error: &ringwal::Error) -> bool {
    use ReplicationError::{Diverged, Gap, Rewound, Superseded};
    matches!(
        error,
        ringwal::Error::Replication(
            Rewound { .. } | Diverged { .. } | Gap { .. } | Superseded { .. }
        )
    )
}

impl Archive {
    /// The id of this archive, which ends with entry `last`. A URL would not do: two can lead to
    /// one archive, and one to an empty directory in place of a disk. The first entry is a begin
    /// entry, so it has a random number, and is never deleted.
    pub(crate) async fn id(&self, last: u64) -> Result<ArchiveId> {
        if last == 0 {
            return Ok(ArchiveId::Empty);
        }
        let first = self.readable(1).await?;
        Ok(first.map_or(ArchiveId::Unknown, |first| ArchiveId::Known(id_of(&first.header))))
    }

    /// The log's history as of `entry`. It is empty if the begin entry has none or is damaged.
    pub(crate) async fn log_history(&self, entry: &Header) -> Result<History> {
        Ok(self.begun(entry).await?.history)
    }

    /// What the newest begin entry of an archiver says, as of `entry`.
    pub(crate) async fn begun(&self, entry: &Header) -> Result<Begun> {
        let mut number = entry.newest_begin();
        let mut downloads = 1;
        while let Some(bytes) = self.download(number).await? {
            match entry::decode_begin(number, &bytes) {
                // A fence is written without the log.
                Ok((fence, _)) if fence.is_fence() => number = fence.previous_begin,
                Ok((_, begun)) => return Ok(begun),
                Err(Error::Damaged { .. }) if downloads < DOWNLOADS_MAX => downloads += 1,
                Err(Error::Damaged { .. }) => break,
                Err(error) => return Err(error),
            }
        }
        Ok(Begun::default())
    }

    /// Whether no entry follows entry `number`: invariant 2.
    pub(crate) async fn ends_at(&self, number: u64) -> Result<bool> {
        Ok(self.last_after(LOG, number).await? == number)
    }

    /// Stops every archiver of this archive at its next upload, and returns the last archived
    /// record. A restore after this call has every record that `wait_archived` will ever confirm.
    /// Only an archiver that [takes over](crate::ArchiverBuilder::take_over) can start afterwards.
    ///
    /// # Errors
    ///
    /// [`Error::Empty`], [`Error::Unconditional`], [`Error::Store`]; [`Error::Damaged`] if the newest
    /// entry is.
    pub async fn fence(&self) -> Result<Seq> {
        let (_, mut last) = self.open().await?;
        self.prepare_to_write(true).await?;
        for _ in 0..ATTEMPTS_MAX {
            let mut fence = successor(&self.header(last).await?, Some(Reason::Fence));
            let bytes = Bytes::from(entry::encode_header(&mut fence));
            let is_created = self.create(&self.path(LOG, fence.number), bytes).await?;
            if is_created && self.ends_at(fence.number).await? {
                return Ok(fence.last.seq());
            }
            last = self.last_after(LOG, fence.number).await?;
        }
        Err(contended())
    }
}

pub(crate) fn contended() -> Error {
    Error::store("write to", "another archiver keeps taking the next entry; stop it first")
}

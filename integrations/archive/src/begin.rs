//! Decides how a log continues an archive, and writes begin entries.
//!
//! 1. A new archiver creates a begin entry at the next number. That is also the old archiver's next
//!    number, and a begin entry is never deleted, so the old archiver can never write again.
//! 2. The new archiver then lists the later entries. If there are any, it has lost: its number may
//!    have been used and pruned while it was paused.
//! 3. A timeline inherits records only if it keeps the previous timeline's retention point. So it
//!    needs no entry that a concurrent prune may delete.
//!
//! | the archiver finds | it does |
//! |---|---|
//! | an empty archive | starts timeline 1 |
//! | its log's id, and the last archived record in the log | resumes |
//! | its id, and a tail truncation since that record | starts a timeline at the last common record |
//! | its id, and a log that begins after that record | starts an empty timeline, and records the gap |
//! | its id and any other difference, another id, or a fence | fails, unless it takes over |

use std::time::SystemTime;

use bytes::Bytes;
use ringwal::replication::{Feed, RetentionPoint};
use ringwal::{ConsumerOptions, Consumers, Position, ReplicationError, Seq};

use crate::entry::{self, Header, Reason};
use crate::error::{Error, Result};
use crate::mutation::mutated;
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

impl Source {
    fn feed(&self, after: Option<Position>) -> ringwal::Result<Feed> {
        self.consumers.feed(&self.name, self.limits, after)
    }

    pub(crate) fn committed(&self) -> Result<Option<Position>> {
        let listed = self.consumers.list()?.into_iter().find(|info| info.name == self.name);
        Ok(listed.and_then(|info| info.committed))
    }

    /// Opens the feed that continues the archive after `head`, and returns its begin entry.
    pub(crate) async fn begin(
        &self,
        archive: &Archive,
        head: Option<&Header>,
        take_over: bool,
    ) -> Result<(Feed, Header)> {
        let (identity, state) = (self.consumers.identity()?, self.consumers.state()?);
        let Some(head) = head else { return self.begin_empty(None, Reason::First, None) };
        let is_owner = head.identity.id == identity.id && head.reason != Some(Reason::Fence);
        let kinds = head.identity.kind.zip(identity.kind);
        if head.identity.shard != identity.shard || kinds.is_some_and(|(old, new)| old != new) {
            return Err(Error::OtherLog { is_related: false });
        } else if !is_owner && !take_over {
            let is_fenced = head.identity.id == identity.id;
            return Err(if is_fenced {
                Error::Fenced
            } else {
                Error::OtherLog { is_related: true }
            });
        }
        let (first_seq, last_seq) = (Seq::new(state.first_seq), head.last.seq());
        // Without a retention point, the history is whole only if it has all of the log's records.
        let can_extend = head.point.is_some() || first_seq >= head.start_seq;
        let is_comparable =
            last_seq >= first_seq || is_owner && self.committed()? == Some(head.last);
        let mut reason = if is_owner { Reason::Rewind } else { Reason::TakeOver };
        match (can_extend && is_comparable).then(|| self.feed(Some(head.last))) {
            Some(Ok(feed)) => {
                let reason = if is_owner { Reason::Resume } else { reason };
                let header =
                    Header { identity, cuts: feed.cuts(), ..successor(head, Some(reason)) };
                return Ok((feed, header));
            }
            Some(Err(ringwal::Error::Replication(ReplicationError::Rewound { .. })))
                if is_owner =>
            {
                reason = Reason::Truncation;
            }
            Some(Err(error)) if !is_break(&error) => return Err(error.into()),
            _ => {}
        }
        // The log may have freed everything up to the cut without passing it.
        let cut = state.cuts.lowest_since(head.cuts, first_seq.prev().get()).map(Seq::new);
        let cut = cut.filter(|&cut| is_owner && cut < last_seq);
        let missing_from = cut.unwrap_or(last_seq).next().max(head.start_seq);
        if last_seq < first_seq || last_seq < head.start_seq && (take_over || cut.is_some()) {
            let reason = if is_owner { Reason::Gap } else { reason };
            return self.begin_empty(Some(head), reason, Some(missing_from));
        }
        let history = archive.history(head.clone(), archive.floor().await?, first_seq).await?;
        let common = history.last_common(&self.consumers).await?;
        let last_common = common.map(|common| common.seq());
        if cut.is_none() && !take_over && last_common != Some(last_seq) {
            return Err(Error::Diverged { seq: last_seq, last_common });
        }
        let reason = if cut.is_none() { Reason::TakeOver } else { reason };
        let keeps_point =
            |it: &Position| head.point.iter().all(|point| point.valid_from <= it.seq());
        match common {
            Some(common) if can_extend && keeps_point(&common) => {
                let feed = self.feed(Some(common))?;
                let header = new_timeline(successor(head, Some(reason)), &feed);
                Ok((feed, Header { identity, ..header }))
            }
            Some(_) => self.begin_empty(Some(head), reason, None),
            None if cut.is_some() => self.begin_empty(Some(head), reason, Some(missing_from)),
            None => Err(Error::OtherLog { is_related: false }),
        }
    }

    /// Begins a timeline that inherits nothing, at the log's first record. The records from
    /// `missing_from` up to that one, if there are any, are a gap.
    fn begin_empty(
        &self,
        head: Option<&Header>,
        reason: Reason,
        missing_from: Option<Seq>,
    ) -> Result<(Feed, Header)> {
        let (identity, feed) = (self.consumers.identity()?, self.feed(None)?);
        let (last, start_seq) = (feed.position(), feed.position().seq().next());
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
        let missing_from =
            missing_from.filter(|&from| from < start_seq && !mutated("archive_hides_a_gap"));
        let is_whole = start_seq == Seq::FIRST || mutated("archive_point_too_early");
        let mut point = RetentionPoint::START;
        (point.first_seq, point.valid_from) = (start_seq, last.seq());
        let (point, missing_from) = (is_whole.then_some(point), missing_from.unwrap_or(Seq::NONE));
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
    use ReplicationError::{Diverged, Gap, Rewound};
    matches!(error, ringwal::Error::Replication(Rewound { .. } | Diverged { .. } | Gap { .. }))
}

impl Archive {
    /// Whether no entry follows entry `number`: invariant 2.
    pub(crate) async fn ends_at(&self, number: u64) -> Result<bool> {
        Ok(mutated("archive_begins_without_a_list")
            || self.last_after(LOG, number).await? == number)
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
            let bytes = Bytes::from(entry::encode(&mut fence, &[]));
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

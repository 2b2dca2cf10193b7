//! What an archive can restore, and how far it lags its log.

use std::ops::RangeInclusive;
use std::time::Duration;

use ringwal::cli_support::Lineage;
use ringwal::replication::{Batches, Comparison, LogIdentity};
use ringwal::{Consumers, Position, Seq};

use crate::begin::{is_same_log, refusal_of_copy};
use crate::clock::skew;
use crate::divergence::Pair;
use crate::download::Dated;
use crate::entry::{Begun, Header, Reason};
use crate::error::{Error, Result};
use crate::store::Archive;
use crate::turn::is_bystander;

/// The state of an archive; see [`Archive::status`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Status {
    /// The log that wrote the newest entry.
    pub identity: LogIdentity,
    /// The first entry that is not pruned.
    pub first_entry: u64,
    /// The newest entry.
    pub last_entry: u64,
    /// The last record of the newest timeline.
    pub last: Position,
    /// When the newest entry was written, in nanoseconds since the Unix epoch.
    pub written_nanos: u64,
    /// Whether the archive is fenced, so that no archiver writes to it.
    pub is_fenced: bool,
    /// The timelines that are not pruned, oldest first.
    pub timelines: Vec<Timeline>,
    begun: Begun,
}

/// One history of the log. A tail truncation, a gap or a take-over can start a new one.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Timeline {
    /// The number, counted from 1.
    pub number: u64,
    /// Why the timeline began.
    pub reason: Reason,
    /// The record after which its own records begin.
    pub after: Seq,
    /// Its first record that is not pruned, including those that it inherits; the one after
    /// `last_seq` if there is none. An [excerpt](crate::Start) can begin here.
    pub first_seq: Seq,
    /// Its last record.
    pub last_seq: Seq,
    /// The timeline can be restored to this record and to any later one. `None` if the archiver has
    /// not yet uploaded a complete copy of the log.
    pub restorable_from: Option<Seq>,
    /// The records that the log freed before they were archived.
    pub missing: Option<RangeInclusive<Seq>>,
}

/// An archive compared with its log; see [`Status::lag_of`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Lag {
    /// Whether an archiver has the consumer open.
    pub is_running: bool,
    /// The number of written records after the archive's last.
    pub records: u64,
    /// The age of the oldest of them.
    pub age: Duration,
    /// Why the log does not continue the archive.
    pub problem: Option<String>,
}

impl Archive {
    /// Reads the archive's state from a few headers, and at most one entry of each timeline.
    /// Only [`verify`](Self::verify) finds damage in the other entries.
    ///
    /// # Errors
    ///
    /// [`Error::Empty`], [`Error::Foreign`], [`Error::Version`], [`Error::Damaged`],
    /// [`Error::Store`].
    pub async fn status(&self) -> Result<Status> {
        self.within_bounds(|floor, last_entry| self.status_within(floor, last_entry)).await
    }

    /// Whether no archiver has written to the prefix. For `ringwal-archive`; not stable.
    #[doc(hidden)]
    pub async fn is_empty(&self) -> Result<bool> {
        Ok(!self.exists().await?)
    }

    /// The first record of an entry at which its retention point lets a restore end.
    async fn first_end_in(&self, entry: &Header) -> Result<Seq> {
        let (after, last) = (entry.after.seq(), entry.last.seq());
        let Some(point) = &entry.point else { return Ok(last) };
        let mut from = point.valid_from.max(after);
        // A restore ends with a whole batch, so it would stop short of a record inside one.
        if after < from && from < last {
            let batches = match self.entry(entry.number).await {
                Err(Error::Damaged { .. }) => return Ok(last),
                read => read?.1,
            };
            let ends = batches.iter().flat_map(Batches::iter).map(|it| it.header().last_seq());
            from = ends.map(Seq::new).find(|end| *end >= from).unwrap_or(last);
        }
        if point.first_seq > Seq::FIRST {
            from = from.max(point.first_seq);
        }
        Ok(from.min(last))
    }

    async fn status_within(&self, floor: u64, last_entry: u64) -> Result<Status> {
        let Dated { header: head, stored_nanos } = self.dated(last_entry).await?;
        let mut ends = vec![head.clone()];
        while let Some(previous) = self.previous_end(&ends[ends.len() - 1], floor).await? {
            ends.push(previous);
        }
        // The first record that the history still has.
        let mut timelines: Vec<Timeline> = Vec::new();
        let mut oldest = Seq::new(u64::MAX);
        for end in ends.iter().rev() {
            let begin = self.begin_of(end).await?;
            oldest = match begin.number < floor {
                true => self.first_readable(floor..=last_entry).await?.after.seq().next(),
                false if begin.is_linked() => oldest.min(begin.after.seq().next()),
                false => begin.start_seq,
            };
            let is_whole = |it: &Header| Ok(it.point.iter().any(|point| point.first_seq >= oldest));
            let whole = self.first_where(begin.number.max(floor)..=end.number, is_whole).await?;
            let mut restorable_from = match whole {
                Some(whole) => Some(self.first_end_in(&whole).await?),
                None => None,
            };
            // A timeline that continues another can also be restored to the records that it
            // inherits.
            let after = begin.after.seq();
            if begin.is_linked()
                && restorable_from.is_some_and(|from| from <= after)
                && let Some(inherited) = timelines.last().and_then(|it| it.restorable_from)
            {
                restorable_from = restorable_from.min(Some(inherited));
            }
            let has_gap = begin.missing_from != Seq::NONE;
            timelines.push(Timeline {
                number: begin.timeline,
                reason: begin.reason.unwrap_or(Reason::Resume),
                after,
                first_seq: oldest,
                last_seq: end.last.seq(),
                restorable_from,
                missing: has_gap.then(|| begin.missing_from..=begin.start_seq.prev()),
            });
        }
        let Header { identity, last, written_nanos, .. } = head;
        // A clock that was once ahead would make a stopped archiver look alive until that time.
        let written_nanos =
            skew(stored_nanos, written_nanos).map_or(written_nanos, |_| stored_nanos);
        let is_fenced = head.is_fence();
        Ok(Status {
            identity,
            first_entry: floor,
            last_entry,
            last,
            written_nanos,
            is_fenced,
            timelines,
            begun: self.begun(&head).await?,
        })
    }
}

impl Status {
    /// Compares the archive with the log of `consumers`, whose archiver is the consumer `name`.
    /// A replica that leaves the archive to its leader may be behind it or ahead, but must not
    /// have other records under the same numbers. The call blocks.
    ///
    /// # Errors
    ///
    /// [`Error::Log`] if the log cannot be read.
    pub fn lag_of(&self, consumers: &Consumers, name: &str) -> Result<Lag> {
        let is_running = match consumers.activity()?.iter().find(|it| it.name == name) {
            // Where the system cannot show that, only taking the consumer's lock tells.
            Some(consumer) => consumer.is_open.map_or_else(|| consumers.is_open(name), Ok)?,
            None => false,
        };
        let seq = self.last.seq();
        let first_seq = Seq::new(consumers.state()?.first_seq);
        let next = consumers.position(seq.next().max(first_seq))?;
        let info = consumers.list()?.into_iter().find(|info| info.name == name);
        let committed = info.and_then(|info| info.committed).map_or(seq, |it| it.seq());
        let (history, end) = consumers.history_and_end()?;
        let Begun { history: archived, is_by_leader } = &self.begun;
        let id = self.identity.id;
        let lineage = consumers.lineage()?;
        let theirs = Lineage::new(id, archived.origin());
        let is_waiting =
            is_bystander(consumers, name, *is_by_leader)? && lineage.is_related_to(theirs);
        let copy_refusal = refusal_of_copy(&history, archived, seq);
        let problem = match consumers.compare(archived, self.last)? {
            _ if is_waiting => Pair::read(consumers, archived, self.last)?.divergence(self.last)?,
            _ if lineage.excludes(theirs) => {
                Some(Error::OtherLog { is_related: false }.to_string())
            }
            _ if !is_same_log(consumers.identity()?.id == id, &history, archived, seq) => {
                Some(Error::OtherLog { is_related: true }.to_string())
            }
            Comparison::Diverged(common) => {
                Some(Error::Diverged { seq, last_common: Some(common) }.to_string())
            }
            _ if copy_refusal.is_some() => copy_refusal.as_ref().map(Error::to_string),
            // The archiver may have gone on since the archive was read.
            _ if seq.next() < first_seq && committed.next() < first_seq => {
                let first = seq.next();
                let last = first_seq.prev();
                Some(format!("the log has freed records {first} to {last}, which are not archived"))
            }
            Comparison::Prefix => None,
            Comparison::Unknown if seq < first_seq => None,
            Comparison::Cut(_) | Comparison::Unknown => {
                Some(format!("the log lacks the archive's last record, {seq}"))
            }
        };
        let age = next.map_or(Duration::ZERO, |next| history.age_of(next.seq(), next.time_nanos()));
        let records = end.get().saturating_sub(seq.get());
        Ok(Lag { is_running, records, age, problem })
    }
}

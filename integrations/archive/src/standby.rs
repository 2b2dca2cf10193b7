//! [`Standby`]: keeps a replica up to date from the archive.

use std::time::Duration;

use ringwal::cli_support::Lineage;
use ringwal::replication::{Batches, Comparison, Replica};
use ringwal::{Position, ReplicationError, Seq};
use tokio::time::Instant;

use crate::divergence::has_other_epoch;
use crate::entry::{self, Header};
use crate::error::{Error, Result, require_process};
use crate::history::History;
use crate::store::{Archive, LOG};

/// A standby that finds no next entry lists the archive this often, to notice a missing entry.
const LIST_EVERY: Duration = Duration::from_mins(1);

/// A replica that follows the archive's newest timeline; see [`Archive::standby`].
///
/// It removes records only if the archived history proves that `truncate_after` removed them.
/// Any other difference is an error.
///
/// The archived consumers become [its leader's](Replica::take_consumers), so a promotion continues
/// them. Before it applies any records, it notes how far the archive reaches, so that
/// [`Replica::missing_records`] counts the rest if it is stopped.
#[derive(Debug)]
pub struct Standby {
    archive: Archive,
    pub(crate) replica: Replica,
    /// The last entry that the replica has, and when an entry or a listing last arrived.
    head: Option<(Header, Instant)>,
    process_id: u32,
}

/// How the replica's records relate to those of the archive.
#[derive(Clone, Copy)]
enum Overlap {
    /// The replica keeps its records up to this one. A recorded cut removed any later ones.
    KeepsUpTo(Seq),
    /// They agree up to this record. The replica may have the only instance of its later ones.
    DiffersAfter(Seq),
    /// No common record is known.
    Unknown,
}

impl Archive {
    /// Returns a standby that writes `replica`. A new replica starts at the newest retention point,
    /// and is [private](Replica::create_private).
    pub fn standby(&self, replica: Replica) -> Standby {
        Standby { archive: self.clone(), replica, head: None, process_id: std::process::id() }
    }
}

fn apply(replica: &mut Replica, entry: &Header, batches: &[Batches], limit: Seq) -> Result<()> {
    batches.iter().try_for_each(|batches| replica.append(batches))?;
    let mut valid = entry.point.iter().filter(|point| point.valid_from <= limit);
    Ok(valid.try_for_each(|point| replica.retain(point))?)
}

impl Standby {
    /// The replica, for example to promote it.
    pub fn into_replica(self) -> Replica {
        self.replica
    }

    /// Applies every new entry, durably, and returns the replica's last record. If there is none,
    /// this costs one request. Disk writes block the calling task.
    ///
    /// # Errors
    ///
    /// [`Error::Log`] with [`ReplicationError::Diverged`], [`ReplicationError::Gap`],
    /// [`ReplicationError::Superseded`] or [`ReplicationError::LateStart`] if the archive cannot
    /// continue the replica. [`Error::OtherLog`] if it has another log, as after a salvage.
    /// Otherwise as [`Restore::plan`](crate::Restore::plan).
    pub async fn catch_up(&mut self) -> Result<Seq> {
        // Before the first request, which would use the parent's connections.
        require_process(self.process_id)?;
        if !self.poll().await? {
            self.head = None;
            self.search().await?;
        }
        self.replica.publish()?;
        let point = self.head.as_ref().and_then(|(head, _)| head.point.as_ref());
        if let Some(point) = point.filter(|_| !self.replica.is_complete()) {
            // The replica has ignored the point, and would wait for a later one in silence.
            let start_seq = Seq::new(self.replica.consumers().state()?.first_seq);
            let error = ReplicationError::LateStart { start_seq, first_seq: point.first_seq };
            return Err(Error::Log(error.into()));
        }
        Ok(self.replica.sync()?.seq())
    }

    /// Applies the entries that continue the known head. Returns false if it must be searched for.
    async fn poll(&mut self) -> Result<bool> {
        let mut newest = 0;
        while let Some((head, heard)) = &self.head {
            let number = head.number + 1;
            let bytes = self.archive.download(number).await?;
            // After a long silence, the number may have been swept, and used by a replaced writer.
            let is_recent = heard.elapsed() < LIST_EVERY;
            let Some(bytes) = bytes.filter(|_| is_recent) else { return Ok(is_recent) };
            let (entry, batches) = match entry::decode(number, &bytes) {
                // A search finds out whether it had records.
                Err(Error::Damaged { .. }) => break,
                decoded => decoded?,
            };
            if entry.previous_digest != head.digest || entry.reason.is_some() {
                break;
            }
            if number > newest {
                newest = self.note_end_from(&entry).await?;
            }
            if let Some(consumers) = entry::decode_consumers(number, &bytes)? {
                self.replica.take_consumers(&consumers)?;
            }
            apply(&mut self.replica, &entry, &batches, entry.last.seq())?;
            self.head = Some((entry, Instant::now()));
            if number == newest {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Notes the end of the timeline of `entry`, which is about to be applied, and returns the
    /// number of the archive's newest entry. A standby that keeps up needs one request for that.
    async fn note_end_from(&mut self, entry: &Header) -> Result<u64> {
        let archive = &self.archive;
        let mut newest = entry.number;
        let mut end_seq = entry.last.seq();
        if archive.head(&archive.path(LOG, newest + 1)).await?.is_some() {
            newest = archive.last_after(LOG, newest + 1).await?;
            // Another timeline may have given up these records, which only a search can tell.
            if let Some(end) = archive.last_readable(entry.number..=newest).await?
                && end.timeline == entry.timeline
            {
                end_seq = end.last.seq();
            }
        }
        self.replica.note_source_end(end_seq, entry.last.seq());
        Ok(newest)
    }

    /// Finds the replica's place in the newest timeline, and applies the rest.
    async fn search(&mut self) -> Result<()> {
        let archive = &self.archive;
        let newest = |floor, last| async move { Ok((floor, archive.header(last).await?)) };
        let (floor, end) = archive.within_bounds(newest).await?;
        let timeline = end.timeline;
        match self.advance_to(end, floor).await {
            // The only entries read below the floor are begin entries, which no prune deletes.
            Err(error @ Error::Damaged { entry, .. }) if entry >= floor => {
                Err(self.archive.unless_pruned(error, timeline).await)
            }
            advanced => advanced,
        }
    }

    async fn advance_to(&mut self, end: Header, floor: u64) -> Result<()> {
        if self.replica.position().is_none() {
            let first_seq = end.point.as_ref().map_or(end.start_seq, |point| point.first_seq);
            self.replica.create_private(end.identity, first_seq)?;
            self.replica.note_source_end(end.last.seq(), first_seq.prev());
        }
        let position = self.replica.sync()?;
        let oldest = Seq::new(self.replica.consumers().state()?.first_seq).prev();
        let history = self.archive.history(end.clone(), floor, oldest).await?;
        if !self.align(&history, position).await? {
            // The archive lags in records, but may know of a reset that the follower has missed.
            return self.take_consumers(&end, floor).await;
        }
        let next = self.replica.sync()?.seq().next();
        // After the replica has adopted the history, which voids an earlier note.
        self.replica.note_source_end(end.last.seq(), next.prev());
        let runs = history.runs(next, end.last.seq()).await?;
        // Before any point frees records. The newest table is ahead of all of them.
        self.take_consumers(&end, floor).await?;
        let replica = &mut self.replica;
        let mut reached = next.prev();
        let each = |entry: &Header, batches: Vec<Batches>| {
            reached = batches.last().map_or(reached, |it| it.last().seq());
            apply(replica, entry, &batches, reached)
        };
        self.archive.read(&runs, next, each).await?;
        apply(&mut self.replica, &end, &[], end.last.seq())?;
        self.head = Some((end, Instant::now()));
        Ok(())
    }

    async fn take_consumers(&mut self, end: &Header, floor: u64) -> Result<()> {
        if let Some((_, consumers)) = self.archive.newest_consumers(end, floor).await? {
            self.replica.take_consumers(&consumers)?;
        }
        Ok(())
    }

    /// Makes the replica a prefix of the archive's timeline, and gives it the log's history, or
    /// fails. Returns false if the replica is ahead.
    async fn align(&mut self, entries: &History, position: Position) -> Result<bool> {
        use Overlap::{DiffersAfter, KeepsUpTo, Unknown};

        let log = self.replica.consumers();
        let seq = position.seq();
        let end = entries.end.last;
        let archived = self.archive.log_history(&entries.end).await?;
        let own = log.history()?;
        let id = entries.end.identity.id;
        let is_same_log = log.identity()?.id == id;
        let lineage = log.lineage()?;
        let archived_lineage = Lineage::new(id, archived.origin());
        if lineage.excludes(archived_lineage) {
            return Err(Error::OtherLog { is_related: false });
        }
        let is_related = lineage.is_related_to(archived_lineage);
        let is_empty = log.state()?.first_seq > seq.get();
        let oldest = self.archive.first_readable(entries.spans[0].entries.clone()).await?.after;
        let theirs = match seq {
            _ if is_empty => None,
            _ if seq == end.seq() => Some(end),
            _ if seq == oldest.seq() => Some(oldest),
            _ => entries.position(seq).await?,
        };
        // The position before a timeline's first record has no time if the log had freed it.
        let is_same = theirs.filter(|it| it.time_nanos() != 0).map(|it| it == position);
        let overlap = match archived.compare(end.seq(), &own, seq, is_same) {
            Comparison::Prefix => KeepsUpTo(seq),
            Comparison::Cut(cut) => KeepsUpTo(cut),
            Comparison::Diverged(common) => DiffersAfter(common),
            // A replica without records has nothing that could differ.
            Comparison::Unknown if is_empty && is_same_log && seq <= end.seq() => KeepsUpTo(seq),
            // Equal records prove no cut, so they never allow the replica to remove any.
            Comparison::Unknown => {
                entries.last_common(&log).await?.map_or(Unknown, |it| DiffersAfter(it.seq()))
            }
        };
        let gap = |seq: Seq| ReplicationError::Gap {
            next_seq: seq.next(),
            first_seq: oldest.seq().next(),
        };
        // If the archive continues with an epoch that the replica lacks, waiting is useless.
        let has_other_epoch = has_other_epoch(&archived, &own);
        let is_forked = has_other_epoch
            && archived.compare(seq, &own, seq, None) == Comparison::Diverged(end.seq());
        let lacks_cut = matches!(own.compare(seq, &archived, end.seq(), None), Comparison::Cut(_));
        let is_superseded = archived.superseded_after(&own, seq).is_some();
        let error = match overlap {
            // Without a known common record, the arms below refuse the archive as well.
            KeepsUpTo(common) | DiffersAfter(common) if is_superseded => {
                ReplicationError::Superseded { last_common: Some(common) }
            }
            KeepsUpTo(kept) if kept < oldest.seq() => gap(kept),
            KeepsUpTo(kept) => {
                self.replica.adopt_history(&archived, kept)?;
                return Ok(true);
            }
            // A follower has written the replica, and the archive has yet to catch up.
            DiffersAfter(common) if common == end.seq() && !is_forked => return Ok(false),
            // The archive has yet to learn of a cut that the replica has repeated.
            DiffersAfter(_) if lacks_cut && !has_other_epoch => return Ok(false),
            DiffersAfter(common) => ReplicationError::Diverged { seq, last_common: Some(common) },
            Unknown if !is_related => return Err(Error::OtherLog { is_related: false }),
            Unknown if seq <= oldest.seq() => gap(seq),
            Unknown => ReplicationError::Diverged { seq, last_common: None },
        };
        if matches!(error, ReplicationError::Gap { .. }) {
            self.replica.note_source_end(end.seq(), seq);
        }
        Err(Error::Log(error.into()))
    }
}

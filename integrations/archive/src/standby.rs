//! [`Standby`]: keeps a replica up to date from the archive.

use std::time::Duration;

use ringwal::replication::{Batches, Replica};
use ringwal::{Position, ReplicationError, Seq};
use tokio::time::Instant;

use crate::entry::{self, Header, Reason};
use crate::error::{Error, Result};
use crate::history::History;
use crate::store::Archive;

/// A standby that finds no next entry lists the archive this often, to notice a missing entry.
const LIST_EVERY: Duration = Duration::from_mins(1);

/// A replica that follows the archive's newest timeline; see [`Archive::standby`].
///
/// It removes records only to follow a [`Reason::Truncation`]. Any other difference is an error.
#[derive(Debug)]
pub struct Standby {
    archive: Archive,
    pub(crate) replica: Replica,
    /// The last entry that the replica has, and when an entry or a listing last arrived.
    head: Option<(Header, Instant)>,
}

impl Archive {
    /// Returns a standby that writes `replica`. A new replica starts at the newest retention point.
    pub fn standby(&self, replica: Replica) -> Standby {
        Standby { archive: self.clone(), replica, head: None }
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
    /// [`Error::Log`] with [`ReplicationError::Diverged`] or [`ReplicationError::Gap`] if the
    /// archive cannot continue the replica. Otherwise as [`Restore::plan`](crate::Restore::plan).
    pub async fn catch_up(&mut self) -> Result<Seq> {
        if !self.poll().await? {
            self.head = None;
            self.search().await?;
        }
        self.replica.publish()?;
        Ok(self.replica.sync()?.seq())
    }

    /// Applies the entries that continue the known head. Returns false if it must be searched for.
    async fn poll(&mut self) -> Result<bool> {
        while let Some((head, heard)) = &self.head {
            let number = head.number + 1;
            let Some(bytes) = self.archive.download(number).await? else {
                return Ok(heard.elapsed() < LIST_EVERY);
            };
            let (entry, batches) = entry::decode(number, &bytes)?;
            if entry.previous_digest != head.digest || entry.timeline != head.timeline {
                break;
            }
            apply(&mut self.replica, &entry, &batches, entry.last.seq())?;
            self.head = Some((entry, Instant::now()));
        }
        Ok(false)
    }

    /// Finds the replica's place in the newest timeline, and applies the rest.
    async fn search(&mut self) -> Result<()> {
        let (floor, last) = self.archive.open().await?;
        let end = self.archive.header(last).await?;
        if self.replica.position().is_none() {
            let first_seq = end.point.as_ref().map_or(end.start_seq, |point| point.first_seq);
            self.replica.create(end.identity, first_seq)?;
        }
        let position = self.replica.sync()?;
        let oldest = Seq::new(self.replica.consumers().state()?.first_seq).prev();
        let history = self.archive.history(end.clone(), floor, oldest).await?;
        if !self.align(&history, floor, position).await? {
            return Ok(());
        }
        let next = self.replica.sync()?.seq().next();
        let (runs, replica) = (history.runs(next, end.last.seq()).await?, &mut self.replica);
        let mut reached = next.prev();
        let each = |entry: &Header, batches: Vec<Batches>| {
            reached = batches.last().map_or(reached, |it| it.last().seq());
            apply(replica, entry, &batches, reached)
        };
        if let Err(error) = self.archive.read(&runs, next, each).await {
            return Err(self.archive.unless_pruned(error, end.timeline).await);
        }
        apply(&mut self.replica, &end, &[], end.last.seq())?;
        self.head = Some((end, Instant::now()));
        Ok(())
    }

    /// Makes the replica a prefix of `history`, or fails. Returns false if the replica is ahead.
    async fn align(&mut self, history: &History, floor: u64, position: Position) -> Result<bool> {
        let (log, seq, end) = (self.replica.consumers(), position.seq(), &history.end);
        let is_same_log = log.identity()?.id == end.identity.id;
        let oldest = self.archive.header(*history.spans[0].entries.start()).await?.after;
        let is_empty = log.state()?.first_seq > seq.get();
        if is_empty && is_same_log && (oldest.seq()..=end.last.seq()).contains(&seq) {
            return Ok(true);
        }
        let common = history.last_common(&log).await?;
        if common == Some(position) {
            return Ok(true);
        }
        let (mut newer, mut cut) = (end.clone(), seq);
        while let Some(older) = self.archive.previous_end(&newer, floor).await? {
            let begin = self.archive.begin_of(&newer).await?;
            if begin.reason != Some(Reason::Truncation) || !begin.is_linked() {
                break;
            }
            cut = cut.min(begin.after.seq());
            let history = self.archive.history(older.clone(), floor, seq).await?;
            if history.last_common(&log).await? == Some(position) {
                return Ok(self.replica.rewind(cut).map(|()| true)?);
            }
            newer = older;
        }
        let error = match common {
            Some(common) if common == end.last => return Ok(false),
            None if !is_same_log => return Err(Error::OtherLog { is_related: false }),
            None if seq <= oldest.seq() => {
                ReplicationError::Gap { next_seq: seq.next(), first_seq: oldest.seq().next() }
            }
            _ => ReplicationError::Diverged { seq, last_common: common.map(|it| it.seq()) },
        };
        Err(Error::Log(error.into()))
    }
}

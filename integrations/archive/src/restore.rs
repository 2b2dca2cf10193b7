//! Restores a log from the archive. A restore never writes to the archive.

use std::path::Path;

use ringwal::replication::{Batches, LogIdentity, RetentionPoint};
use ringwal::wal::{WalConfig, WalHandle};
use ringwal::{BackupReport, Kind, Log, Rebuild, Seq};

use crate::entry::Header;
use crate::error::{Error, Result};
use crate::history::{History, Run};
use crate::mutation::mutated;
use crate::store::Archive;

/// Where a restored log ends. It always ends with a whole batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Target {
    /// At the last archived record.
    Latest,
    /// At the last batch that ends at or before this record.
    Seq(Seq),
    /// Before the first batch that is later than this time, in nanoseconds since the Unix epoch.
    /// If the log's clock was set back across that time, the restore ends at one of the crossings.
    TimeNanos(u64),
}

/// The options of a restore; see [`Archive::restore`].
#[derive(Clone, Debug)]
#[must_use = "a restore does nothing until it is planned and run"]
pub struct Restore {
    archive: Archive,
    target: Target,
    timeline: Option<u64>,
    last_entry: u64,
}

/// What a restore will write.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Plan {
    /// The archived log. The restored one gets a new id.
    pub identity: LogIdentity,
    /// The timeline.
    pub timeline: u64,
    /// The first record.
    pub first_seq: Seq,
    /// The last record; the one before `first_seq` if there are none.
    pub last_seq: Seq,
    /// The time of the last batch, in nanoseconds since the Unix epoch; 0 if it is unknown.
    pub last_time_nanos: u64,
    /// The number of entries to download.
    pub entries: u64,
    pub(crate) point: RetentionPoint,
    log_history: ringwal::replication::History,
    runs: Vec<Run>,
    archive: Archive,
}

/// The end of a restore: a record, its time, and the retention points to try.
type End = (Seq, u64, Vec<Option<RetentionPoint>>);

impl Archive {
    /// Returns a restore of the newest timeline, up to its last record.
    pub fn restore(&self) -> Restore {
        Restore {
            archive: self.clone(),
            target: Target::Latest,
            timeline: None,
            last_entry: u64::MAX,
        }
    }

    /// Reports an entry that a concurrent prune has deleted as pruned, not as damaged.
    pub(crate) async fn unless_pruned(&self, error: Error, timeline: u64) -> Error {
        match error {
            Error::Damaged { entry, .. } if self.floor().await.is_ok_and(|floor| entry < floor) => {
                Error::NotRestorable { timeline, reason: "was pruned at that point" }
            }
            error => error,
        }
    }
}

impl Restore {
    /// Where the restored log ends.
    pub fn to(self, target: Target) -> Restore {
        Restore { target, ..self }
    }

    /// Restores an earlier timeline.
    pub fn timeline(self, timeline: u64) -> Restore {
        Restore { timeline: Some(timeline), ..self }
    }

    /// Ignores all later entries. This restores the records before a damaged entry.
    pub fn last_entry(self, last_entry: u64) -> Restore {
        Restore { last_entry, ..self }
    }

    /// Finds the end, and the retention point that is valid there. The log begins at that point.
    ///
    /// # Errors
    ///
    /// [`Error::NotRestorable`], [`Error::Empty`], [`Error::Foreign`], [`Error::Version`],
    /// [`Error::Damaged`], [`Error::Store`].
    pub async fn plan(self) -> Result<Plan> {
        let (archive, (floor, last)) = (&self.archive, self.archive.open().await?);
        if self.last_entry < floor {
            return Err(Error::Option {
                name: "last_entry",
                expected: "an entry that is not pruned",
            });
        }
        let mut end = archive.header(last.min(self.last_entry)).await?;
        archive.require_chained(&end).await?;
        let timeline = self.timeline.unwrap_or(end.timeline);
        let plan = async {
            let unknown = Error::NotRestorable { timeline, reason: "does not exist or was pruned" };
            while end.timeline != timeline {
                let previous = archive.previous_end(&end, floor).await?;
                end = previous.filter(|it| it.timeline >= timeline).ok_or(unknown.clone())?;
            }
            let oldest = end.point.as_ref().filter(|_| self.target == Target::Latest);
            let oldest = oldest.map_or(Seq::NONE, |point| point.first_seq);
            plan(&archive.history(end, floor, oldest).await?, self.target).await
        };
        match plan.await {
            Err(error) => Err(archive.unless_pruned(error, timeline).await),
            planned => planned,
        }
    }
}

async fn plan(history: &History, target: Target) -> Result<Plan> {
    let Header { last, identity, timeline, .. } = history.end;
    let (last_seq, last_time_nanos, points) = match target {
        Target::Seq(seq) if seq > last.seq() => {
            return Err(history.not_restorable("ends before that record"));
        }
        Target::TimeNanos(time) if time > last.time_nanos() => {
            let reason = "has no batch as late as that time, so omit the time to restore all of it";
            return Err(history.not_restorable(reason));
        }
        Target::Seq(seq) if seq < last.seq() => {
            let (at, entry) = history.locate(seq.next()).await?;
            end_in(history, at, &entry, |last_seq, _| last_seq <= seq).await?
        }
        Target::TimeNanos(time) if time < last.time_nanos() => end_at_time(history, time).await?,
        _ => (last.seq(), last.time_nanos(), vec![history.end.point.clone()]),
    };
    let mut error = history.not_restorable("has no complete copy of the log at that point");
    let is_valid = |it: &RetentionPoint| it.valid_from <= last_seq || mutated("archive_any_point");
    for point in points.into_iter().flatten().filter(is_valid) {
        let (first_seq, archive) = (point.first_seq, history.archive.clone());
        match history.runs(first_seq, last_seq).await {
            Err(pruned @ Error::NotRestorable { .. }) => error = pruned,
            runs => {
                let runs = runs?;
                let entries = runs.iter().map(|(it, _)| it.end() + 1 - it.start()).sum();
                return Ok(Plan {
                    identity,
                    timeline,
                    first_seq,
                    last_seq,
                    last_time_nanos,
                    entries,
                    point,
                    log_history: archive.log_history(&history.end).await?,
                    runs,
                    archive,
                });
            }
        }
    }
    Err(error)
}

async fn end_at_time(history: &History, time: u64) -> Result<End> {
    for (at, span) in history.spans.iter().enumerate() {
        let is_past = |it: &Header| Ok(it.last.time_nanos() > time || it.last.seq() >= span.limit);
        let found = history.archive.first_where(span.entries.clone(), is_past).await?;
        let Some(entry) = found else { continue };
        if entry.after.time_nanos() > time {
            // The later batch is in an entry that is pruned or unreadable.
            return Err(history
                .locate(entry.after.seq())
                .await
                .err()
                .unwrap_or(history.too_early()));
        }
        let end = end_in(history, at, &entry, |_, time_nanos| time_nanos <= time).await?;
        if end.0 < span.begin.start_seq {
            break;
        } else if end.0 < span.limit {
            return Ok(end);
        }
    }
    Err(history.too_early())
}

/// The end before the first batch of `entry` that is not `wanted`, given its last record and time.
async fn end_in(
    history: &History,
    at: usize,
    entry: &Header,
    wanted: impl Fn(Seq, u64) -> bool,
) -> Result<End> {
    let (archive, span) = (&history.archive, &history.spans[at]);
    let (_, batches) = archive.entry(entry.number).await?;
    let headers = batches.iter().flat_map(Batches::iter).map(|batch| *batch.header());
    let headers = headers.take_while(|it| it.first_seq <= span.limit.get());
    let ends = headers.map(|it| (span.limit.min(Seq::new(it.last_seq())), it.time_nanos));
    let end = ends.take_while(|&(seq, time)| wanted(seq, time)).last();
    let (seq, time) = end.unwrap_or((entry.after.seq(), entry.after.time_nanos()));
    // The previous entry's point is valid at every record of this one.
    let mut points = vec![entry.point.clone()];
    if entry.number > *span.entries.start() {
        points.push(archive.header(entry.number - 1).await?.point);
    }
    if end.is_none() {
        // The log ends before this entry, whose point is from a later moment.
        points.reverse();
    }
    Ok((seq, time, points))
}

impl Plan {
    /// Calls `each` with the records of every entry.
    pub(crate) async fn read(
        &self,
        mut each: impl FnMut(Vec<Batches>) -> Result<()>,
    ) -> Result<()> {
        match self.archive.read(&self.runs, self.first_seq, |_, batches| each(batches)).await {
            Err(error) => Err(self.archive.unless_pruned(error, self.timeline).await),
            read => read,
        }
    }

    /// Writes the log into `dir`, which must be missing or empty. An event log goes into its
    /// subdirectory `wal`. The directory appears once the log is complete, durable and verified; an
    /// error, or dropping the future, leaves none. `progress` receives the number of entries done
    /// and their total. Disk writes block the calling task.
    ///
    /// # Errors
    ///
    /// [`Error::Log`] if `dir` is not empty or cannot be written; [`Error::Damaged`],
    /// [`Error::Store`], and [`Error::NotRestorable`] after a concurrent prune.
    pub async fn run(
        &self,
        dir: impl AsRef<Path>,
        progress: impl FnMut(u64, u64),
    ) -> Result<BackupReport> {
        let (dir, LogIdentity { shard, kind, label, .. }) =
            (dir.as_ref().to_owned(), self.identity);
        let log = if kind == Some(Kind::Events) {
            let builder = WalHandle::builder(WalConfig { dir, ..WalConfig::default() });
            builder.shard(shard).label(label).rebuild(self.first_seq)?
        } else {
            Log::builder(dir).kind(kind).shard(shard).label(label).rebuild(self.first_seq)?
        };
        self.write(log, progress).await
    }

    /// Fills and finishes a new log.
    pub(crate) async fn write(
        &self,
        mut log: Rebuild,
        mut progress: impl FnMut(u64, u64),
    ) -> Result<BackupReport> {
        log.restores(self.identity, self.log_history.clone());
        let mut done = 0;
        self.read(|batches| {
            for batch in batches.iter().flat_map(Batches::iter) {
                log.push(batch.header().time_nanos, batch.records().map(|record| record.bytes))?;
            }
            done += 1;
            progress(done, self.entries);
            Ok(())
        })
        .await?;
        if let Some(checkpoint) = &self.point.checkpoint {
            log.checkpoint(checkpoint.seq, checkpoint.time_nanos, &checkpoint.payload)?;
        }
        Ok(log.finish()?)
    }
}

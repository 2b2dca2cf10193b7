//! Restores a log from the archive. A restore never writes to the archive.

use std::path::{Path, PathBuf};

use ringwal::cli_support::{
    Contents, Lineage, MakeError, Maker, NewLog, Replacement, absolute_word, is_directory,
};
use ringwal::replication::{Batches, ConsumerTable, LogIdentity, RetentionPoint};
use ringwal::wal::{WalConfig, WalHandle};
use ringwal::{BackupReport, Kind, Log, Rebuild, Replaced, Seq};

use crate::begin::wall_nanos;
use crate::bounds::{End, end_at};
use crate::clock::skew;
use crate::download::Dated;
use crate::error::{Error, Result};
use crate::excerpt::{Excerpt, Start, kind_of_excerpt};
use crate::history::{History, Run};
use crate::loader::Loader;
use crate::store::Archive;
use crate::target::Target;

/// The options of a restore; see [`Archive::restore`].
#[derive(Clone, Debug)]
#[must_use = "a restore does nothing until it is planned and run"]
pub struct Restore {
    archive: Archive,
    start: Start,
    target: Target,
    timeline: Option<u64>,
    last_entry: u64,
}

/// What a restore will write.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Plan {
    /// The archived log. The restored one gets a new id, unless a salvage or an import has marked
    /// the archived one. An excerpt always gets a new one, and may get another [kind](Start).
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
    /// The consumers that the log gets, at the newest positions on any timeline. One that has
    /// processed records which the log lacks gets [`ringwal::Error::Diverged`]. `None` for an
    /// excerpt, and if the archive's newest entries have no consumers.
    pub consumers: Option<ConsumerTable>,
    is_excerpt: bool,
    pub(crate) point: RetentionPoint,
    log_history: ringwal::replication::History,
    runs: Vec<Run>,
    archive: Archive,
    command: Option<String>,
}

impl Archive {
    /// Returns a restore of the newest timeline, up to its last record.
    pub fn restore(&self) -> Restore {
        Restore {
            archive: self.clone(),
            start: Start::Retained,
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
    /// Where the restored log begins.
    pub fn from(self, start: Start) -> Restore {
        Restore { start, ..self }
    }

    /// Where the restored log ends.
    pub fn to(self, target: Target) -> Restore {
        Restore { target, ..self }
    }

    /// Restores an earlier timeline.
    pub fn timeline(self, timeline: u64) -> Restore {
        Restore { timeline: Some(timeline), ..self }
    }

    /// Ignores the records of later entries. This restores the records before a damaged entry.
    pub fn last_entry(self, last_entry: u64) -> Restore {
        Restore { last_entry, ..self }
    }

    /// Finds the end, and the retention point that is valid there. The log begins at that point,
    /// unless it has another [start](Self::from).
    ///
    /// # Errors
    ///
    /// [`Error::NotRestorable`], [`Error::Empty`], [`Error::Foreign`], [`Error::Version`],
    /// [`Error::Excerpt`], [`Error::Damaged`], [`Error::Store`].
    pub async fn plan(self) -> Result<Plan> {
        let archive = &self.archive;
        let last_entry = self.last_entry;
        let newest = |floor, last: u64| async move {
            if last_entry < floor {
                let expected = "an entry that is not pruned";
                return Err(Error::Option { name: "last_entry", expected });
            }
            Ok((floor, last, archive.dated(last.min(last_entry)).await?))
        };
        let (floor, last, Dated { header: mut end, stored_nanos }) =
            archive.within_bounds(newest).await?;
        let has_time = matches!(
            (self.start, self.target),
            (Start::TimeNanos(_), _) | (_, Target::TimeNanos(_))
        );
        if has_time && let Some(skew) = skew(wall_nanos(), stored_nanos) {
            archive.notice(format_args!(
                "this machine's clock is at least {skew:?} behind the store's; an age selects a \
                 time that is too early, so give a date or set the clock"
            ));
        }
        archive.require_chained(&end).await?;
        let timeline = self.timeline.unwrap_or(end.timeline);
        let plan = async {
            let unknown = Error::NotRestorable { timeline, reason: "does not exist or was pruned" };
            while end.timeline != timeline {
                let previous = archive.previous_end(&end, floor).await?;
                let lost = previous.as_ref().map_or(floor, |it| it.number + 1);
                if end.timeline - 1 == timeline && lost < end.timeline_entry {
                    // Nothing else shows whether the last entries of a timeline had records.
                    archive.header(lost).await?;
                }
                end = previous.filter(|it| it.timeline >= timeline).ok_or(unknown.clone())?;
            }
            let oldest = match (self.start, self.target, &end.point) {
                (Start::Retained, Target::Latest, Some(point)) => point.first_seq,
                (Start::Seq(seq), Target::Latest | Target::Seq(_), _) => seq,
                _ => Seq::NONE,
            };
            let history = archive.history(end.clone(), floor, oldest).await?;
            let planned = plan(&history, floor, self.start, self.target).await;
            if let (Target::TimeNanos(time), Ok(_) | Err(Error::NotRestorable { .. })) =
                (self.target, &planned)
            {
                let plan = planned.as_ref().ok();
                match archive.name_earlier_timeline(history.end, floor, time, plan).await {
                    // Damage fails only a restore that needs those records.
                    Err(Error::Damaged { .. }) => {}
                    named => named?,
                }
            }
            let planned = planned?;
            if planned.is_excerpt {
                return Ok(planned);
            }
            let consumers = archive.consumers_to_restore(&end, floor, last).await?;
            Ok(Plan { consumers, ..planned })
        };
        match plan.await {
            Err(error) => Err(archive.unless_pruned(error, timeline).await),
            planned => planned,
        }
    }
}

async fn plan(history: &History, floor: u64, start: Start, target: Target) -> Result<Plan> {
    if let Some(excerpt) = Excerpt::find(history, floor, start, target).await? {
        let plan = Plan::of(history, excerpt.point, excerpt.last_seq, excerpt.last_time_nanos);
        return Ok(Plan { is_excerpt: true, ..plan.await? });
    }
    let End { seq: last_seq, time_nanos, points } = end_at(history, floor, target).await?;
    let mut error = history.not_restorable("has no complete copy of the log at that point");
    for point in points.into_iter().flatten().filter(|it| it.valid_from <= last_seq) {
        match Plan::of(history, point, last_seq, time_nanos).await {
            Err(pruned @ Error::NotRestorable { .. }) => error = pruned,
            planned => return planned,
        }
    }
    Err(error)
}

#[doc(hidden)]
impl MakeError for Error {
    fn log_error(&mut self) -> Option<&mut ringwal::Error> {
        match self {
            Error::Log(error) => Some(error),
            _ => None,
        }
    }
}

impl Plan {
    /// The plan for the records from `point` to `last_seq`, whose batch has `time_nanos`.
    async fn of(
        history: &History,
        point: RetentionPoint,
        last_seq: Seq,
        time_nanos: u64,
    ) -> Result<Plan> {
        let runs = history.runs(point.first_seq, last_seq).await?;
        let log_history = history.archive.log_history(&history.end).await?;
        let by_wall = log_history.wall_time_of(last_seq, time_nanos).filter(|_| time_nanos != 0);
        Ok(Plan {
            identity: history.end.identity,
            timeline: history.end.timeline,
            first_seq: point.first_seq,
            last_seq,
            last_time_nanos: by_wall.map_or(time_nanos, |(time, _)| time),
            entries: runs.iter().map(|(it, _)| it.end() + 1 - it.start()).sum(),
            consumers: None,
            is_excerpt: false,
            point,
            log_history,
            runs,
            archive: history.archive.clone(),
            command: None,
        })
    }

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
    /// An archive does not record who may read its log. So on Unix, a new directory gets mode 0700,
    /// and an existing one keeps its owner and mode.
    ///
    /// An empty directory that cannot be replaced, such as a mount point, is filled as by
    /// [`replace`](Self::replace).
    ///
    /// # Errors
    ///
    /// [`Error::Log`] if `dir` is not empty or cannot be written; [`Error::Damaged`],
    /// [`Error::Store`], [`Error::Memory`], and [`Error::NotRestorable`] after a concurrent prune.
    pub async fn run(
        &self,
        dir: impl AsRef<Path>,
        progress: impl FnMut(u64, u64),
    ) -> Result<BackupReport> {
        let dir = dir.as_ref();
        match self.rebuild(dir) {
            Ok(log) => self.write(log, progress).await,
            Err(error) if !is_directory(dir)? => Err(error.into()),
            Err(_) => {
                Replacement::require_vacant(dir)?;
                Ok(self.put_in_place(&self.replacement(dir)?, progress).await?.0)
            }
        }
    }

    /// Like [`run`](Self::run), for a directory that may have a log or other shards. The archived
    /// shard is replaced as [`Log::restore`] describes: its old files move to a subdirectory, and
    /// all else stays. If the call is interrupted, repeat it.
    ///
    /// # Errors
    ///
    /// As [`run`](Self::run), and [`Error::Log`] with the errors of [`Log::restore`].
    /// [`Error::Excerpt`] if the plan has a [start](Restore::from).
    pub async fn replace(
        &self,
        dir: impl AsRef<Path>,
        progress: impl FnMut(u64, u64),
    ) -> Result<Replaced> {
        if self.is_excerpt {
            return Err(Error::Excerpt {
                reason: "it is only for reading, so it cannot replace a log; call `run` with a \
                         new directory, or plan the restore without `from`",
            });
        }
        let dir = dir.as_ref();
        let replacement = self.replacement(dir)?;
        match self.done_by(&replacement)? {
            Some(done) => Ok(done),
            None => Ok(self.put_in_place(&replacement, progress).await?.1),
        }
    }

    /// The result of the interrupted restore that `replacement` has finished, if that has put this
    /// plan's log in place. For `ringwal-archive`; not stable.
    #[doc(hidden)]
    pub fn done_by(&self, replacement: &Replacement) -> Result<Option<Replaced>> {
        let Plan { first_seq, last_seq, last_time_nanos, .. } = *self;
        let identity = self.restored_identity();
        let checkpoint = self.point.checkpoint.clone();
        let wanted = Contents::new(
            identity,
            &self.log_history,
            first_seq,
            last_seq,
            last_time_nanos,
            checkpoint,
        );
        let archived = Lineage::new(identity.id, self.log_history.origin());
        Ok(replacement.done(&identity.into(), |_, log| {
            // An excerpt can have the same contents as a plain restore.
            let is_excerpt = log.clone().consumers().lineage()?.excludes(archived);
            Ok(is_excerpt == self.is_excerpt && wanted.is_restored_in(log)?)
        })?)
    }

    /// Sets the command that finishes an interrupted replacement. For `ringwal-archive`; not stable.
    #[doc(hidden)]
    pub fn set_command(&mut self, command: String) {
        self.command = Some(command);
    }

    fn replacement(&self, dir: &Path) -> Result<Replacement> {
        let Plan { timeline, first_seq, last_seq, identity, .. } = self;
        let mode =
            if self.is_excerpt { format!("--from-seq {first_seq}") } else { "--replace".into() };
        let options = format!("{mode} --timeline {timeline} --to-seq {last_seq}");
        let usual = format!("ringwal-archive restore URL {} {options}", absolute_word(dir));
        let command = self.command.clone().unwrap_or(usual);
        Ok(Replacement::new(dir, Some(identity.shard), Maker::Restore, command)?)
    }

    async fn put_in_place(
        &self,
        replacement: &Replacement,
        progress: impl FnMut(u64, u64),
    ) -> Result<(BackupReport, Replaced)> {
        let mut report = None;
        let written = &mut report;
        let make = |target: PathBuf| async move {
            *written = Some(self.write(self.rebuild(&target)?, progress).await?);
            Ok::<_, Error>(true)
        };
        let replaced = replacement.run(&NewLog::from(self.restored_identity()), make).await?;
        Ok(report.zip(replaced).expect("the log was made"))
    }

    /// The archived log's identity, with the kind that the restored log gets.
    fn restored_identity(&self) -> LogIdentity {
        let mut identity = self.identity;
        if self.is_excerpt {
            identity.kind = kind_of_excerpt(identity.kind);
        }
        identity
    }

    fn rebuild(&self, dir: &Path) -> ringwal::Result<Rebuild> {
        let LogIdentity { shard, kind, label, .. } = self.restored_identity();
        if kind == Some(Kind::Events) {
            let builder = WalHandle::builder(WalConfig { dir: dir.into(), ..WalConfig::default() });
            builder.shard(shard).label(label).rebuild(self.first_seq)
        } else {
            Log::builder(dir).kind(kind).shard(shard).label(label).rebuild(self.first_seq)
        }
    }

    /// Fills and finishes a new log.
    pub(crate) async fn write(
        &self,
        mut log: Rebuild,
        mut progress: impl FnMut(u64, u64),
    ) -> Result<BackupReport> {
        log.make_private();
        if self.is_excerpt {
            log.mark_salvaged();
            // They have the log's clocks, by which a reader finds a time.
            log.keep_epochs(self.log_history.clone());
        } else {
            log.restores(self.identity, self.log_history.clone());
        }
        log.keep_consumers(self.consumers.clone().unwrap_or_default());
        let mut loader = Loader::new(log);
        let mut done = 0;
        self.read(|batches| {
            loader.push(batches)?;
            done += 1;
            progress(done, self.entries);
            Ok(())
        })
        .await?;
        let mut log = loader.into_log()?;
        if let Some(checkpoint) = &self.point.checkpoint {
            log.checkpoint(checkpoint.seq, checkpoint.time_nanos, &checkpoint.payload)?;
        }
        Ok(log.finish()?)
    }
}

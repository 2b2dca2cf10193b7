//! Restores a log from the archive. A restore never writes to the archive.

use std::path::{Path, PathBuf};

use ringwal::cli_support::private::close_unless_in_use;
use ringwal::cli_support::{
    Contents, MakeError, Maker, NewLog, Replacement, absolute_word, is_directory,
};
use ringwal::replication::{Batches, ConsumerTable, LogIdentity, RetentionPoint};
use ringwal::wal::{WalConfig, WalHandle};
use ringwal::{BackupReport, Kind, Log, Rebuild, Replaced, Seq};

use crate::begin::wall_nanos;
use crate::clock::skew;
use crate::dating::Dating;
use crate::download::Dated;
use crate::entry::Header;
use crate::error::{Error, Result};
use crate::history::{History, Run};
use crate::loader::Loader;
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
    /// A batch has its [wall-clock time](ringwal::replication::History::wall_time_of), and a
    /// [notice](Archive::on_notice) says if that is in doubt. If the log's clock was set back across
    /// that time, the restore ends at one of the crossings.
    /// A batch that the store had received a minute before this time is never later than it.
    /// Another notice names an earlier timeline that had other records at this time.
    ///
    /// The times of an import can be in any order, so finding an end among them downloads the
    /// entries before it.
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
    /// The archived log. The restored one gets a new id, unless a salvage or an import has marked
    /// the archived one.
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
    /// processed records which the log lacks gets [`ringwal::Error::Diverged`]. `None` if the
    /// archive has no table of them, because release 0.1.16 or earlier wrote it last.
    pub consumers: Option<ConsumerTable>,
    pub(crate) point: RetentionPoint,
    log_history: ringwal::replication::History,
    runs: Vec<Run>,
    archive: Archive,
    command: Option<String>,
}

/// The last record of a restore.
struct End {
    seq: Seq,
    time_nanos: u64,
    /// The retention points to try, in order.
    points: Vec<Option<RetentionPoint>>,
}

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

    /// Ignores the records of later entries. This restores the records before a damaged entry.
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
        if let (Target::TimeNanos(_), Some(skew)) = (self.target, skew(wall_nanos(), stored_nanos))
        {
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
            let oldest = end.point.as_ref().filter(|_| self.target == Target::Latest);
            let oldest = oldest.map_or(Seq::NONE, |point| point.first_seq);
            let history = archive.history(end.clone(), floor, oldest).await?;
            let planned = plan(&history, floor, self.target).await;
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
            let consumers = archive.consumers_to_restore(&end, floor, last).await?;
            Ok(Plan { consumers, ..planned })
        };
        match plan.await {
            Err(error) => Err(archive.unless_pruned(error, timeline).await),
            planned => planned,
        }
    }
}

async fn plan(history: &History, floor: u64, target: Target) -> Result<Plan> {
    let Header { last, identity, timeline, .. } = history.end;
    let End { seq: last_seq, time_nanos: last_time_nanos, points } = match target {
        Target::Seq(seq) if seq > last.seq() => {
            return Err(history.not_restorable("ends before that record"));
        }
        Target::Seq(seq) if seq < last.seq() => {
            let (at, entry) = history.locate(seq.next()).await?;
            end_in(history, at, &entry, |last_seq, _| last_seq <= seq).await?
        }
        Target::TimeNanos(time) => end_at_time(history, floor, time).await?,
        _ => latest(history, floor).await?,
    };
    let mut error = history.not_restorable("has no complete copy of the log at that point");
    for point in points.into_iter().flatten().filter(|it| it.valid_from <= last_seq) {
        let first_seq = point.first_seq;
        let archive = history.archive.clone();
        match history.runs(first_seq, last_seq).await {
            Err(pruned @ Error::NotRestorable { .. }) => error = pruned,
            runs => {
                let runs = runs?;
                let entries = runs.iter().map(|(it, _)| it.end() + 1 - it.start()).sum();
                let log_history = archive.log_history(&history.end).await?;
                let by_wall = log_history.wall_time_of(last_seq, last_time_nanos);
                let by_wall = by_wall.filter(|_| last_time_nanos != 0);
                return Ok(Plan {
                    identity,
                    timeline,
                    first_seq,
                    last_seq,
                    last_time_nanos: by_wall.map_or(last_time_nanos, |(time, _)| time),
                    entries,
                    consumers: None,
                    point,
                    log_history,
                    runs,
                    archive,
                    command: None,
                });
            }
        }
    }
    Err(error)
}

async fn latest(history: &History, floor: u64) -> Result<End> {
    let end = &history.end;
    let mut points = vec![history.end.point.clone()];
    if floor > 1 {
        // If the next entry is lost, a prune may have kept only what that entry's point needs.
        let next = history.archive.header_in_floor(floor, end.number + 1).await?;
        let follows = |it: &Header| it.previous_digest == end.digest && it.timeline == end.timeline;
        points.extend(next.filter(follows).map(|next| next.point));
    }
    Ok(End { seq: end.last.seq(), time_nanos: end.last.time_nanos(), points })
}

async fn end_at_time(history: &History, floor: u64, time: u64) -> Result<End> {
    // A clock that was ahead makes early batches look later than the target, and the search could
    // stop at one. So it first passes every batch in doubt. If it then ends at a batch that is not
    // in doubt, all earlier ones precede the target, whatever their times say.
    let mut dating = Dating::of(history, time).await?;
    let mut found = search(history, floor, &dating).await;
    let mut is_in_doubt = dating.take_doubt();
    if let Ok((end, _)) = &found {
        dating.time(end.seq, end.time_nanos);
        is_in_doubt = dating.take_doubt();
    }
    dating.is_lenient = false;
    if is_in_doubt {
        found = search(history, floor, &dating).await;
    }
    // So far, the search has passed the batches without a clock, which precede all others. They
    // matter only if it has found no end after them.
    if !found.as_ref().is_ok_and(|(end, _)| dating.has_clock(end.seq))
        && dating.order_undated(history).await?
    {
        found = search(history, floor, &dating).await;
    }
    if is_in_doubt {
        dating.warn(&history.archive);
    }
    let (end, entry) = found?;
    entry.inspect(|entry| warn_of_clock(&history.archive, &dating, entry));
    Ok(end)
}

/// The end at the target, and the entry that decided it.
async fn search(history: &History, floor: u64, dating: &Dating) -> Result<(End, Option<Dated>)> {
    let time = dating.target_nanos;
    let last_time = dating.time_at(history.end.last);
    if time > last_time {
        let reason = "has no batch as late as that time, so omit the time to restore all of it";
        return Err(history.not_restorable(reason));
    } else if time == last_time {
        return Ok((latest(history, floor).await?, None));
    }
    let was_stored = |it: &Dated| dating.was_stored(it);
    let is_later = |it: &Dated| dating.time_at(it.header.last) > time;
    for (at, span) in history.spans.iter().enumerate() {
        let is_past =
            |it: &Dated| Ok(is_later(it) && !was_stored(it) || it.header.last.seq() >= span.limit);
        let (before, found) = history.archive.bisect(span.entries.clone(), is_past).await?;
        let Some(found) = found else { continue };
        let entry = &found.header;
        let is_kept = was_stored(&found);
        let overruled = before.filter(|it| it.header.last == entry.after && is_later(it));
        if dating.time_at(entry.after) > time && overruled.is_none() && !is_kept {
            // The later batch is in an entry that is pruned or unreadable.
            let located = history.locate(entry.after.seq()).await;
            return Err(located.err().unwrap_or(history.too_early()));
        }
        let is_wanted = |seq, nanos| dating.time(seq, nanos) <= time || is_kept;
        let end = end_in(history, at, entry, is_wanted).await?;
        if end.seq < span.begin.start_seq {
            break;
        } else if end.seq < span.limit || at + 1 == history.spans.len() {
            let end = if end.seq < span.limit { end } else { latest(history, floor).await? };
            return Ok((end, overruled.or(Some(found))));
        }
    }
    Err(history.too_early())
}

/// Says so if the store contradicts the times of the entry at which a restore ends.
fn warn_of_clock(archive: &Archive, dating: &Dating, Dated { header, stored_nanos }: &Dated) {
    // A batch may wait long for its upload, but an entry goes to the store when it is written.
    let (skew, effect) = match skew(*stored_nanos, dating.time_at(header.last)) {
        Some(skew) => (Some(skew), "ahead of the store's, so all that the store had then is kept"),
        None => (
            skew(header.written_nanos, *stored_nanos),
            "behind the store's, unless the archive was copied, so later records may be included",
        ),
    };
    if let Some(skew) = skew {
        archive.notice(format_args!(
            "at entry {}, the log's clock was {skew:?} {effect}; --to-seq needs no clock",
            header.number
        ));
    }
}

/// The end before the first batch of `entry` that is not `wanted`, given its last record and time.
async fn end_in(
    history: &History,
    at: usize,
    entry: &Header,
    wanted: impl Fn(Seq, u64) -> bool,
) -> Result<End> {
    let archive = &history.archive;
    let span = &history.spans[at];
    let (_, batches) = archive.entry(entry.number).await?;
    let headers = batches.iter().flat_map(Batches::iter).map(|batch| *batch.header());
    let headers = headers.take_while(|it| it.first_seq <= span.limit.get());
    let ends = headers.map(|it| (span.limit.min(Seq::new(it.last_seq())), it.time_nanos));
    let end = ends.take_while(|&(seq, time)| wanted(seq, time)).last();
    let (seq, time_nanos) = end.unwrap_or((entry.after.seq(), entry.after.time_nanos()));
    // The previous entry's point is valid at every record of this one.
    let mut points = vec![entry.point.clone()];
    let before = archive.last_readable(*span.entries.start()..=entry.number - 1).await?;
    points.extend(before.map(|before| before.point));
    if end.is_none() {
        // The log ends before this entry, whose point is from a later moment.
        points.reverse();
    }
    Ok(End { seq, time_nanos, points })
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
                Ok(self.put_in_place(dir, &self.replacement(dir)?, progress).await?.0)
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
    pub async fn replace(
        &self,
        dir: impl AsRef<Path>,
        progress: impl FnMut(u64, u64),
    ) -> Result<Replaced> {
        let dir = dir.as_ref();
        let replacement = self.replacement(dir)?;
        match self.done_by(&replacement)? {
            Some(done) => Ok(done),
            None => Ok(self.put_in_place(dir, &replacement, progress).await?.1),
        }
    }

    /// The result of the interrupted restore that `replacement` has finished, if that has put this
    /// plan's log in place. For `ringwal-archive`; not stable.
    #[doc(hidden)]
    pub fn done_by(&self, replacement: &Replacement) -> Result<Option<Replaced>> {
        let Plan { identity, first_seq, last_seq, last_time_nanos, .. } = *self;
        let checkpoint = self.point.checkpoint.clone();
        let wanted = Contents::new(identity, first_seq, last_seq, last_time_nanos, checkpoint);
        Ok(replacement.done(&identity.into(), |_, log| Ok(Contents::of(log)? == wanted))?)
    }

    /// Sets the command that finishes an interrupted replacement. For `ringwal-archive`; not stable.
    #[doc(hidden)]
    pub fn set_command(&mut self, command: String) {
        self.command = Some(command);
    }

    fn replacement(&self, dir: &Path) -> Result<Replacement> {
        let Plan { timeline, last_seq, identity, .. } = self;
        let options = format!("--replace --timeline {timeline} --to-seq {last_seq}");
        let usual = format!("ringwal-archive restore URL {} {options}", absolute_word(dir));
        let command = self.command.clone().unwrap_or(usual);
        Ok(Replacement::new(dir, Some(identity.shard), Maker::Restore, command)?)
    }

    async fn put_in_place(
        &self,
        dir: &Path,
        replacement: &Replacement,
        progress: impl FnMut(u64, u64),
    ) -> Result<(BackupReport, Replaced)> {
        let mut report = None;
        let written = &mut report;
        let make = |target: PathBuf| async move {
            // Only now, because a directory that is refused may be anybody's.
            close_unless_in_use(dir)?;
            *written = Some(self.write(self.rebuild(&target)?, progress).await?);
            Ok::<_, Error>(true)
        };
        let replaced = replacement.run(&NewLog::from(self.identity), make).await?;
        Ok(report.zip(replaced).expect("the log was made"))
    }

    fn rebuild(&self, dir: &Path) -> ringwal::Result<Rebuild> {
        let LogIdentity { shard, kind, label, .. } = self.identity;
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
        log.restores(self.identity, self.log_history.clone());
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

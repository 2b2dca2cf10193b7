//! `ringwal truncate`: deletes old segments of a log that is not in use.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, UNIX_EPOCH};

use indicatif::{BinaryBytes, HumanDuration};
use ringwal::cli_support::Disk;
use ringwal::format::dense::BLOCK_BYTES_MAX;
use ringwal::replication::{History, ShardId};
use ringwal::{Error, Log, LogStats, SegmentStats, Seq, Truncated};
use serde_json::json;

use crate::options::log_dir::{
    auxiliary_bytes, knows_what_it_needs, log_dir, require_log, writer_of,
};
use crate::options::old_kind::unstated_kind;
use crate::options::retention::RetentionArgs;
use crate::output::advice::refusal_of_kind;
use crate::output::damage::{hint_if_covered, warn_if_cached};
use crate::output::exit::Failure;
use crate::output::json::exact;
use crate::output::reading::verified;
use crate::output::stdio::{print, say};
use crate::output::view::history_of;
use crate::util::text::count;

const LIMITS: [&str; 2] = ["retain_bytes", "retain_age"];

/// `ringwal truncate`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  # Show what this would delete.
  ringwal truncate /srv/log --before 4711
  # Delete it permanently.
  ringwal truncate /srv/log --before 4711 --execute
  # Show what these limits would delete.
  ringwal truncate /srv/log --retain-age 30d --retain-bytes 100GiB

Only whole segments are deleted, so some records before SEQ may stay. Records after the last
checkpoint are deleted only with --beyond-checkpoint. Records that a consumer needs are kept. A log
that is in use is refused; its service must truncate it (Log::truncate_before, Retention).

Both forms read the whole log. Damage is an error unless it is before SEQ or covered by the
checkpoint. Damage before SEQ is always removed, if necessary by rewriting one segment.

JSON fields: done (false without --execute), segments, bytes, first_seq, held_segments (kept for
consumers), writer_pid.")]
pub(crate) struct TruncateArgs {
    /// The log's directory. For an event log, the directory that contains `wal/`.
    pub(crate) dir: PathBuf,
    /// The first record to keep.
    #[arg(long, value_name = "SEQ", required_unless_present_any = LIMITS,
          conflicts_with_all = LIMITS)]
    pub(crate) before: Option<u64>,
    #[command(flatten)]
    pub(crate) retention: RetentionArgs,
    /// Delete the segments. Without this option, the command is a dry run.
    #[arg(long)]
    pub(crate) execute: bool,
    /// Print one JSON object.
    #[arg(long)]
    pub(crate) json: bool,
    /// The shard; required if the directory holds several.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) shard: u16,
}

pub(crate) fn run(args: &TruncateArgs) -> Result<ExitCode, Failure> {
    let (dir, shard) = (log_dir(&args.dir), ShardId::new(args.shard));
    require_log(&dir, shard)?;
    let stats = Log::builder(&dir).shard(shard).stats()?;
    let kind = stats.kind.or_else(|| unstated_kind(&dir, shard));
    if let Some(kind) = kind.filter(|kind| knows_what_it_needs(*kind)) {
        let reason = ": its oldest records may still be needed, so only its own program can free \
                      them; if it is damaged, use `ringwal repair` or `ringwal salvage`";
        return Err(Failure::Request(refusal_of_kind(&dir, shard, kind, reason)));
    }
    let covered = stats.checkpoint.as_ref().map_or(Seq::NONE, |last| last.seq);
    let max = if args.retention.beyond_checkpoint { Seq::new(u64::MAX) } else { covered.next() };
    let before = match args.before {
        Some(before) => Seq::new(before),
        None => {
            let history = history_of(Log::builder(&dir).shard(shard))?;
            retained_from(&args.retention, (&stats, &history), auxiliary_bytes(&dir, shard)?, max)?
        }
    };
    if before > max {
        return Err(Failure::Request(match &stats.checkpoint {
            Some(_) => format!(
                "the last checkpoint covers the records up to {covered}: name at most {}, or if \
                 nobody needs the others, add --beyond-checkpoint",
                covered.next()
            ),
            None => format!(
                "no checkpoint says that any record is safe elsewhere: if nobody needs those \
                 before {before}, add --beyond-checkpoint"
            ),
        }));
    }
    let writer = writer_of(&dir, shard);
    if !args.execute && writer.is_none() && !stats.is_closed {
        say("ringwal: the log is not closed, and a writer may be running in a container or on \
             another mount; make sure that it has stopped before you use --execute, which can \
             otherwise destroy its acknowledged records")?;
    }
    // Opening verifies the log as well, but takes its sealed segments from the page cache. A
    // truncation copies nothing, and may be refused, so it must not evict the only good copy.
    let disk = Disk::keeping_cache(&dir);
    if writer.is_none() {
        let is_damaged = verified(&disk, &dir, shard)?.corruption.is_some();
        warn_if_cached(!args.execute && disk.has_read_cache());
        if is_damaged {
            return truncate_damaged(args, &disk, &dir, before);
        }
    }
    if before > stats.last_seq.next() {
        let last = stats.last_seq;
        let told = format!("the last record is {last}: name at most {}", last.next());
        return Err(Failure::Request(told));
    }
    if !args.execute {
        return report(args, &stats.freed_before(before), writer);
    }
    let log = match Log::builder(&dir).shard(shard).kind(None).open() {
        Err(Error::Corrupt(_)) => return truncate_damaged(args, &disk, &dir, before),
        opened => opened?,
    };
    let freed = log.truncate_before(before)?;
    log.close()?;
    report(args, &freed, None)
}

/// The first record to keep within the limits, but no later than `max`.
fn retained_from(
    limits: &RetentionArgs,
    (stats, history): (&LogStats, &History),
    other_bytes: u64,
    max: Seq,
) -> Result<Seq, Failure> {
    let bytes_max = limits.retain_bytes.unwrap_or(u64::MAX);
    let newest = stats.segments.iter().rfind(|segment| segment.records > 0);
    if let Some(newest) = newest.filter(|newest| other_bytes + disk_bytes(newest) > bytes_max) {
        return Err(Failure::Request(format!(
            "with only its newest segment the log has {}, so --retain-bytes would delete every \
             record: raise it, or use --before {}",
            BinaryBytes(other_bytes + disk_bytes(newest)),
            stats.last_seq.next()
        )));
    }
    let mut total = other_bytes + stats.segments.iter().map(disk_bytes).sum::<u64>();
    let mut first_kept = stats.first_seq;
    for segment in &stats.segments {
        // Only the times of a clock that the log has recorded are in order; an import's are not.
        let newest_nanos = match history.wall_time_of(segment.last_seq, segment.last_time_nanos) {
            Some(_) => segment.last_time_nanos,
            None => segment.max_time_nanos,
        };
        let age = history.age_of(segment.last_seq, newest_nanos);
        if total <= bytes_max && limits.retain_age.is_none_or(|limit| age < limit) {
            let by_wall = UNIX_EPOCH + Duration::from_nanos(newest_nanos);
            let is_disputed = |wall: Duration| {
                wall > age + Duration::from_secs(2) && limits.retain_age <= Some(wall)
            };
            if limits.retain_age.is_some() && by_wall.elapsed().is_ok_and(is_disputed) {
                say(format_args!(
                    "ringwal: the records from {first_kept} on stay: the wall clock says that some \
                     are older than the limit, but the log can confirm only {}; if nobody needs \
                     them, use --before to delete them",
                    HumanDuration(age)
                ))?;
            }
            break;
        }
        (total, first_kept) = (total - disk_bytes(segment), segment.last_seq.next());
    }
    if stats.segments.iter().any(|it| it.last_seq >= max && it.last_seq < first_kept) {
        say(format_args!(
            "ringwal: no checkpoint covers the records from {max} on, so they stay; if nobody \
             needs them, add --beyond-checkpoint"
        ))?;
    }
    Ok(first_kept.min(max))
}

/// The disk space of a segment, once the open has freed its unused blocks.
fn disk_bytes(segment: &SegmentStats) -> u64 {
    // A trimmed file keeps its whole last block, and only its length shows how large that is.
    let is_trimmed = segment.file_bytes <= segment.bytes.next_multiple_of(BLOCK_BYTES_MAX as u64);
    let bytes = if is_trimmed { segment.file_bytes } else { segment.bytes };
    bytes.next_multiple_of(4096)
}

/// Truncates a log that does not open, if the damage is in records that nobody needs.
fn truncate_damaged(
    args: &TruncateArgs,
    disk: &Disk,
    dir: &Path,
    before: Seq,
) -> Result<ExitCode, Failure> {
    let shard = ShardId::new(args.shard);
    let log = Log::builder(dir).shard(shard);
    if !args.execute {
        return report(args, &log.search_disk(disk)?.freed_before(before)?, None);
    }
    let code = report(args, &log.truncate_damaged(before)?, None)?;
    if let Some(damage) = verified(disk, dir, shard)?.corruption {
        say(format_args!("damage:   remains, so the log does not open: {damage}"))?;
        hint_if_covered(&damage, &args.dir, shard);
    }
    Ok(code)
}

fn report(
    args: &TruncateArgs,
    freed: &Truncated,
    writer: Option<u32>,
) -> Result<ExitCode, Failure> {
    let next = match writer {
        _ if freed.segments == 0 => String::new(),
        Some(pid) => format!("the log is in use by process {pid}, which has to truncate it\n"),
        None => "nothing was changed; --execute deletes them permanently\n".to_owned(),
    };
    print(match (args.json, args.execute) {
        (true, is_done) => to_json(freed, is_done, writer),
        (false, true) => format!("freed {}", show(freed)),
        (false, false) => format!("would free {}{next}", show(freed)),
    })?;
    Ok(ExitCode::SUCCESS)
}

fn show(freed: &Truncated) -> String {
    let held = match freed.held_segments {
        0 if freed.segments == 0 => {
            return "nothing: no whole segment is before the first record to keep\n".to_owned();
        }
        0 => String::new(),
        held => {
            format!("consumers hold {}; see `ringwal consumers`\n", count(held as u64, "segment"))
        }
    };
    if freed.segments == 0 {
        return format!("nothing: {held}");
    }
    let (segments, bytes) = (count(freed.segments as u64, "segment"), BinaryBytes(freed.bytes));
    format!("{segments}, {bytes}; the log then starts at record {}\n{held}", freed.first_seq)
}

fn to_json(freed: &Truncated, is_done: bool, writer: Option<u32>) -> String {
    let value = json!({
        "done": is_done,
        "segments": freed.segments,
        "bytes": freed.bytes,
        "first_seq": freed.first_seq.get(),
        "held_segments": freed.held_segments,
        "writer_pid": writer,
    });
    format!("{}\n", exact(value))
}

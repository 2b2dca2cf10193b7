//! `ringwal repair`: refills a damaged log from a copy, in place.

mod export;

use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use ringwal::cli_support::Disk;
use ringwal::cli_support::parse::parse_bytes;
use ringwal::replication::ShardId;
use ringwal::{Log, Repair, Seq};
use serde_json::{Value, json};

use crate::options::log_dir::{log_dir, require_log};
use crate::output::advice::log_arguments;
use crate::output::damage::{ExportRange, damage_to_json, warn_if_cached};
use crate::output::exit::{FAILED, Failure};
use crate::output::export_file::ExportFile;
use crate::output::json::{Json, exact};
use crate::output::progress::Progress;
use crate::output::stdio::print;
use crate::output::view::warn_of_lost_history;

/// The length at which a list in the report is cut short. A repair can write thousands of segments.
const LINES_MAX: usize = 10;

/// `ringwal repair`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringwal repair /srv/log --from /backup/log-monday --dry-run
  ringwal repair /srv/log --from /backup/log-monday
  ringwal export /backup/log-monday | ringwal repair /srv/log --from -

For a copy on another machine, run the export there, through ssh. `ringwal verify` prints the range
to export.

The copy may be in use, and damaged elsewhere. It is refused unless its records are provably the
lost ones. The log keeps its id, numbers, history and consumers, so its standbys and archives
continue. Each damaged segment is replaced, and its old file is kept as damaged-*.bin.

The command refuses while a writer or a follower runs. If it is interrupted, repeat it.

The exit code is 0 if the log is sound afterwards, or with --dry-run if it would be. Otherwise it is
1, and another copy or `ringwal salvage` can follow.

JSON fields: done (false with --dry-run), sound, repaired, moved and remaining (first_seq,
last_seq), segments, damaged_files, state_slot_cleared, corruption (as in verify; only damage
that loses no known record).")]
pub(crate) struct RepairArgs {
    /// The log's directory. For an event log, the directory that contains `wal/`.
    pub(crate) dir: PathBuf,
    /// The directory of a backup, a replica or a restore from the archive, or a file with an export
    /// of one of them; - is standard input.
    #[arg(long, value_name = "COPY")]
    pub(crate) from: PathBuf,
    /// Print the report and write nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Print the report as one JSON object. Only that has more than 10 items of each list.
    #[arg(long)]
    pub(crate) json: bool,
    /// The shard; required if the directory holds several.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) shard: u16,
    /// The longest line of an export. Base64 takes 4 bytes for every 3 bytes of a record.
    #[arg(long, value_name = "BYTES", value_parser = parse_bytes, default_value = "100MiB")]
    pub(crate) line_bytes_max: u64,
}

pub(crate) fn run(args: &RepairArgs) -> Result<ExitCode, Failure> {
    let shard = ShardId::new(args.shard);
    require_log(&log_dir(&args.dir), shard)?;
    // A wrong path is reported before the search, which reads the whole log.
    let input = open_export(args)?;
    if input.is_none() {
        require_log(&log_dir(&args.from), shard)?;
    }
    warn_of_lost_history(&log_dir(&args.dir), shard);
    let progress = Progress::of_segments();
    let on_search = |searched, total| progress.set(searched as u64, total as u64);
    let disk = Disk::for_run(&log_dir(&args.dir), args.dry_run);
    let log = Log::builder(&args.dir).shard(shard);
    let mut repair = log.begin_repair_on(&disk, args.dry_run, &on_search)?;
    let done = match input {
        Some(mut input) => {
            if repair.lost().is_some() {
                export::offer(&mut input, &mut repair)?;
            }
            repair.finish()?
        }
        None => repair.finish_from_dir(&args.from)?,
    };
    progress.clear();
    warn_if_cached(disk.has_read_cache());
    if args.json {
        print(format_args!("{}\n", to_json(&done, args)))?;
    } else {
        print_report(&done, args)?;
    }
    Ok(if done.is_sound() { ExitCode::SUCCESS } else { ExitCode::from(FAILED) })
}

/// Returns `None` if the copy is a directory.
fn open_export(args: &RepairArgs) -> Result<Option<ExportFile>, Failure> {
    let file = Some(args.from.as_path()).filter(|file| *file != Path::new("-"));
    if let Some(file) = file {
        let found = fs::metadata(file).map_err(|error| Failure::Raw(file.to_path_buf(), error))?;
        if found.is_dir() {
            return Ok(None);
        }
    }
    ExportFile::open(file, args.line_bytes_max).map(Some)
}

fn print_report(done: &Repair, args: &RepairArgs) -> Result<(), Failure> {
    if done.is_sound() && done.segments.is_empty() && !done.state_slot_cleared {
        return print("sound:    the log has no damage, and was left alone\n");
    }
    let print_ranges = |label: &str, ranges: &[RangeInclusive<Seq>], note: &str| {
        print_some(label, ranges, |seqs| {
            format!("records {} to {}{note}", seqs.start(), seqs.end())
        })
    };
    print_ranges(if args.dry_run { "found:" } else { "repaired:" }, &done.repaired, "")?;
    let note = " may have other offsets than they had; discard any stored RecordRef of them";
    print_ranges("moved:", &done.moved, note)?;
    print_some("segment:", &done.segments, |path| path.display().to_string())?;
    let kept = |path: &PathBuf| format!("the damaged file, as {}", path.display());
    print_some("kept:", &done.damaged_files, kept)?;
    if done.state_slot_cleared {
        print("state:    one slot cannot be read; it is cleared, and the other one is used\n")?;
    }
    print_ranges("lost:", &done.remaining, "")?;
    if let Some(damage) = &done.corruption {
        print(format_args!("damage:   {damage}\n"))?;
    }
    if args.dry_run {
        print("dry run:  nothing was written\n")?;
    }
    if let (Some(first), Some(last)) = (done.remaining.first(), done.remaining.last()) {
        let dir = log_arguments(&args.dir);
        let range = ExportRange::around(
            &args.dir,
            ShardId::new(args.shard),
            *first.start(),
            Some(*last.end()),
        );
        print(format_args!(
            "next:     repair the lost records from another copy, or from its export with {range}\n\
             or else:  ringwal salvage {dir} --dry-run\n"
        ))?;
    }
    Ok(())
}

/// Prints a line for each of the first [`LINES_MAX`] items, and counts the others.
fn print_some<T>(label: &str, items: &[T], show: impl Fn(&T) -> String) -> Result<(), Failure> {
    for item in items.iter().take(LINES_MAX) {
        print(format_args!("{label:10}{}\n", show(item)))?;
    }
    if items.len() > LINES_MAX {
        print(format_args!("{label:10}and {} more\n", items.len() - LINES_MAX))?;
    }
    Ok(())
}

fn to_json(done: &Repair, args: &RepairArgs) -> Json {
    let ranges = |all: &[RangeInclusive<Seq>]| Vec::from_iter(all.iter().map(range_to_json));
    let paths = |paths: &[PathBuf]| Vec::from_iter(paths.iter().map(|it| it.display().to_string()));
    exact(json!({
        "done": !args.dry_run,
        "sound": done.is_sound(),
        "repaired": ranges(&done.repaired),
        "moved": ranges(&done.moved),
        "remaining": ranges(&done.remaining),
        "segments": paths(&done.segments),
        "damaged_files": paths(&done.damaged_files),
        "state_slot_cleared": done.state_slot_cleared,
        "corruption": done.corruption.as_ref().map(damage_to_json),
    }))
}

fn range_to_json(seqs: &RangeInclusive<Seq>) -> Value {
    json!({ "first_seq": seqs.start().get(), "last_seq": seqs.end().get() })
}

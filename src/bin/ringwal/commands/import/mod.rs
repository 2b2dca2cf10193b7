//! `ringwal import`: creates a log from JSON lines or from a datawal directory.

mod jsonl;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::ValueEnum;
use ringwal::cli_support::parse::parse_bytes;
use ringwal::cli_support::private::ModeBefore;
use ringwal::datawal::{import, import_up_to_damage};

use crate::output::exit::Failure;
use crate::output::losses::{report_encryption, report_other_files};
use crate::output::new_dir;
use crate::output::stdio::say;
use crate::util::signal::clean_up_on_signals;

/// The formats that `import` reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Source {
    /// A directory of `.dwal` files from the crate datawal 0.1.
    Datawal,
    /// A file of JSON lines, as `ringwal export` writes them; - is standard input.
    Jsonl,
}

/// `ringwal import`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringwal import --from jsonl log.jsonl /srv/copy
  zstdcat log.jsonl.zst | ringwal import --from jsonl - /srv/copy
  ringwal import --from datawal /srv/old /srv/new

The output of `ringwal export` recreates the log with its sequence numbers, times, kind, label,
shard, last checkpoint, vote, consumers and history. An incomplete export, empty input, and a part
of a store, of streams or of a state machine are errors. If the records were changed or came from a
salvage or an excerpt, the old log's standbys and archives refuse the new one.

In your own lines, a record needs data_b64 or text; seq defaults to the next number and time_nanos
to the current time. Such a log takes the kind of the first program that opens it. Nothing shows
whether your own lines are missing at their end.

An imported datawal directory opens with ringwal::datawal. It also opens with ringwal::kv unless it
has records that a key-value log cannot hold. The report counts those, and lists what was left out.

The new log is no more accessible than SOURCE. A log imported from a pipe is private to its owner.
To share it, create NEWDIR first, with a mode such as 0750.

A line has at most 65,536 JSON values.")]
pub(crate) struct ImportArgs {
    /// The format of SOURCE.
    #[arg(long, value_enum)]
    pub(crate) from: Source,
    /// The file or directory to import.
    #[arg(value_name = "SOURCE")]
    pub(crate) dir: PathBuf,
    /// The directory of the new log, which must be missing or empty.
    #[arg(value_name = "NEWDIR")]
    pub(crate) new_dir: PathBuf,
    /// Import the records of an incomplete export, or those before the first damage in a datawal
    /// directory.
    #[arg(long)]
    pub(crate) up_to_damage: bool,
    /// Import a range of a key-value store, of streams or of a state machine, although the new log
    /// may have a wrong state. --up-to-damage allows that too.
    #[arg(long)]
    pub(crate) allow_partial: bool,
    /// The shard of a log imported from JSON lines [default: that of the export, or 0].
    #[arg(long, value_name = "N")]
    pub(crate) shard: Option<u16>,
    /// The longest JSON line. Base64 takes 4 bytes for every 3 bytes of a record.
    #[arg(long, value_name = "BYTES", value_parser = parse_bytes, default_value = "100MiB")]
    pub(crate) line_bytes_max: u64,
}

pub(crate) fn run(args: &ImportArgs) -> Result<ExitCode, Failure> {
    if args.from == Source::Jsonl {
        new_dir::begin(&args.new_dir)?;
        let mode = ModeBefore::of(&args.new_dir);
        let file = Some(args.dir.as_path()).filter(|file| *file != Path::new("-"));
        say(jsonl::import(&jsonl::Options {
            file,
            new_dir: &args.new_dir,
            shard: args.shard,
            line_bytes_max: args.line_bytes_max,
            accepts_incomplete: args.up_to_damage,
            accepts_part: args.allow_partial || args.up_to_damage,
        })?)?;
        if let Some(note) = mode.note() {
            say(format_args!("mode:     {note}"))?;
        }
        report_encryption(file.unwrap_or(Path::new("/dev/stdin")), &args.new_dir)?;
        return Ok(ExitCode::SUCCESS);
    }
    if args.shard.is_some() {
        return Err(Failure::Request("--shard applies only to --from jsonl".to_owned()));
    }
    // A missing or unreadable source is a usage error.
    fs::read_dir(&args.dir).map_err(|error| Failure::Raw(args.dir.clone(), error))?;
    clean_up_on_signals().map_err(|error| Failure::Setup("signals", error))?;
    let import = if args.up_to_damage { import_up_to_damage } else { import };
    say(import(&args.dir, &args.new_dir)?)?;
    let is_own = |name: &str| name == ".lock" || name.ends_with(".dwal");
    report_other_files(&args.dir, |name| !is_own(name))?;
    report_encryption(&args.dir, &args.new_dir)?;
    Ok(ExitCode::SUCCESS)
}

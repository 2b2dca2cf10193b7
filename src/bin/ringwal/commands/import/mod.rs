//! `ringwal import`: copies records from elsewhere into a new log.

mod jsonl;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::ValueEnum;
use ringwal::datawal::{import, import_up_to_damage};

use crate::output::exit::Failure;
use crate::output::new_dir;
use crate::output::stdio::say;
use crate::util::signal::clean_up_on_signals;

/// The formats that `import` reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Source {
    /// The crate datawal, version 0.1: a directory of `.dwal` files.
    Datawal,
    /// A file of JSON lines, as `ringwal export` writes it; - is standard input.
    Jsonl,
}

/// `ringwal import`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringwal import --from jsonl log.jsonl /srv/copy
  zstdcat log.jsonl.zst | ringwal import --from jsonl - /srv/copy
  ringwal import --from datawal /srv/old /srv/new

JSON lines of `ringwal export` make the same log again, with its numbers, times, kind and last
checkpoint. In lines of your own, a record needs data_b64, or text; without seq the numbers go on,
without time_nanos the time is now; and the log takes the kind of the program that opens it first.

A directory of datawal opens with ringwal::datawal, and with ringwal::kv unless it has records that
a key-value log cannot hold. The report names those, and any records left behind.")]
pub(crate) struct ImportArgs {
    /// What the source is.
    #[arg(long, value_enum)]
    pub(crate) from: Source,
    /// The old directory, or the file.
    #[arg(value_name = "SOURCE")]
    pub(crate) dir: PathBuf,
    /// The new directory, which must be missing or empty.
    #[arg(value_name = "NEWDIR")]
    pub(crate) new_dir: PathBuf,
    /// Import the records before the first damage, where datawal itself would refuse to open.
    #[arg(long)]
    pub(crate) up_to_damage: bool,
}

/// Runs the command.
pub(crate) fn run(args: &ImportArgs) -> Result<ExitCode, Failure> {
    if args.from == Source::Jsonl {
        if args.up_to_damage {
            let told = "--up-to-damage is for datawal: lines of JSON are whole or refused";
            return Err(Failure::Request(told.to_owned()));
        }
        new_dir::begin(&args.new_dir)?;
        let file = Some(args.dir.as_path()).filter(|file| *file != Path::new("-"));
        say(jsonl::import(file, &args.new_dir)?)?;
        return Ok(ExitCode::SUCCESS);
    }
    // A missing or unreadable source is a bad request.
    fs::read_dir(&args.dir).map_err(|error| Failure::Raw(args.dir.clone(), error))?;
    clean_up_on_signals().map_err(|error| Failure::Setup("signals", error))?;
    let import = if args.up_to_damage { import_up_to_damage } else { import };
    say(import(&args.dir, &args.new_dir)?)?;
    Ok(ExitCode::SUCCESS)
}

//! `ringwal recover`: opens a log as a service would, reports the recovery, and closes the log.

use std::path::PathBuf;
use std::process::ExitCode;

use ringwal::replication::ShardId;

use crate::options::engine::EngineArgs;
use crate::options::format::{Format, Framing};
use crate::options::log_dir::{is_new, log_dir, require_log};
use crate::output::damage::with_covered_hint;
use crate::output::exit::Failure;
use crate::output::losses::{acknowledge, hint};
use crate::output::records::print_records;
use crate::output::stdio::say;

/// `ringwal recover`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  # Repair the log as its service would.
  ringwal recover /srv/log
  # Stop reporting records that were lost earlier.
  ringwal recover /srv/log --acknowledge-loss

To check a log without changing it, use `ringwal verify`.")]
pub(crate) struct RecoverArgs {
    /// The log's directory; created if missing, as a service would.
    pub(crate) dir: PathBuf,
    /// Fail if the log does not exist, instead of creating it.
    #[arg(long)]
    pub(crate) must_exist: bool,
    /// Also print the recovered records in this format [default: do not print them].
    #[arg(long, value_enum)]
    pub(crate) format: Option<Format>,
    /// How to frame raw records.
    #[arg(long, value_enum, default_value_t = Framing::Lines)]
    pub(crate) framing: Framing,
    /// Acknowledge the reported losses, so that later opens do not report them again. The removed
    /// bytes stay in the log's directory as lost-*.seen.
    #[arg(long)]
    pub(crate) acknowledge_loss: bool,
    #[command(flatten)]
    pub(crate) engine: EngineArgs,
}

pub(crate) fn run(args: &RecoverArgs) -> Result<ExitCode, Failure> {
    let (dir, shard) = (log_dir(&args.dir), ShardId::new(args.engine.shard));
    if args.must_exist {
        require_log(&dir, shard)?;
    }
    // Nothing is appended, so a log of any kind is accepted.
    let log = args.engine.builder(&dir).kind(None).open().map_err(Failure::from);
    let log = with_covered_hint(log, &args.dir, shard)?;
    let said = match is_new(log.recovery()) {
        true => say(format_args!(
            "created:  there was nothing to recover in {}, so this is a new log; if you expected \
             records, check the path, the mount and --shard",
            dir.display()
        )),
        false => say(log.recovery()),
    };
    let printed = match args.format {
        Some(format) => print_records(log.reader()?, &dir, format, args.framing),
        None => Ok(true),
    };
    let acknowledged = match args.acknowledge_loss {
        true => said.and_then(|()| acknowledge(&log)),
        false => said.and_then(|()| hint(log.recovery())),
    };
    log.close()?;
    printed?;
    acknowledged?;
    Ok(ExitCode::SUCCESS)
}

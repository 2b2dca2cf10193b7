//! `ringwal recover`: opens a log as a service would, reports the recovery, and closes the log.

use std::path::PathBuf;
use std::process::ExitCode;

use ringwal::replication::ShardId;

use crate::options::engine::EngineArgs;
use crate::options::format::{Format, Framing};
use crate::options::log_dir::log_dir;
use crate::output::damage::with_covered_hint;
use crate::output::exit::Failure;
use crate::output::losses::{acknowledge, hint, report_other_shards};
use crate::output::records::print_records;
use crate::output::stdio::say;

/// `ringwal recover`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringwal recover /srv/log                          # repair it as its service would
  ringwal recover /srv/log --acknowledge-loss       # stop reporting records that were lost earlier

To check a log without changing it, use `ringwal verify`.")]
pub(crate) struct RecoverArgs {
    /// The log's directory; created if missing, as a service would.
    pub(crate) dir: PathBuf,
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
    let dir = log_dir(&args.dir);
    let is_new = !dir.exists();
    // Nothing is appended, so a log of any kind is accepted.
    let log = args.engine.builder(&dir).kind(None).open().map_err(Failure::from);
    let log = with_covered_hint(log, &args.dir, ShardId::new(args.engine.shard))?;
    let said = say(log.recovery());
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
    if is_new {
        say(format_args!("created:  {} did not exist, so this is a new log", dir.display()))?;
    }
    report_other_shards(&dir, ShardId::new(args.engine.shard), "recover")?;
    Ok(ExitCode::SUCCESS)
}

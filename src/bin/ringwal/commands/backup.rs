//! `ringwal backup`: copies a log that may be in use.
//!
//! The copy has the layout of its source: the copy of an event log is an event log, with its log in
//! `wal/`.

use std::path::PathBuf;
use std::process::ExitCode;

use ringwal::Log;
use ringwal::replication::ShardId;
use ringwal::wal::{WalConfig, WalHandle};

use crate::options::log_dir::{log_dir, require_log};
use crate::output::damage::with_covered_hint;
use crate::output::exit::Failure;
use crate::output::losses::{CopyKind, report_left_out};
use crate::output::new_dir;
use crate::output::stdio::say;

/// `ringwal backup`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Example: a daily backup that is either complete or absent
  ringwal backup /srv/log /backup/log-$(date +%F)

The copy has every record that was acknowledged before the backup began, and the log may stay in
use. The copy is written to NEWDIR.PROCESS-NUMBER.partial, synced, verified and then renamed. If the
process is killed, the next backup to NEWDIR removes that directory.

The copy is no more accessible than the log, or than NEWDIR if that exists. When root runs the
command, the copy belongs to the owner of NEWDIR or, if that is missing or root's, of the log.

Other shards and other files in DIR are not copied; the command lists them. A damaged log is not
copied (exit code 1): use `ringwal salvage`. The manual's page on backups compares other methods.")]
pub(crate) struct BackupArgs {
    /// The log's directory. For an event log, the directory that contains `wal/`.
    pub(crate) dir: PathBuf,
    /// The directory of the copy, which must be missing or empty.
    pub(crate) newdir: PathBuf,
    /// The shard, if the directory holds several logs.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) shard: u16,
}

pub(crate) fn run(args: &BackupArgs) -> Result<ExitCode, Failure> {
    let (dir, shard) = (log_dir(&args.dir), ShardId::new(args.shard));
    require_log(&dir, shard)?;
    new_dir::begin(&args.newdir)?;
    let report = if dir == args.dir {
        Log::builder(&dir).shard(shard).backup_to(&args.newdir)
    } else {
        let config = WalConfig { dir: args.dir.clone(), ..WalConfig::default() };
        WalHandle::builder(config).shard(shard).backup_to(&args.newdir)
    };
    say(with_covered_hint(report.map_err(Failure::from), &args.dir, shard)?)?;
    report_left_out(&args.dir, shard, CopyKind::Backup)?;
    Ok(ExitCode::SUCCESS)
}

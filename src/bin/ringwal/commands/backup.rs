//! `ringwal backup`: copies a log that may be in use.
//!
//! The copy has the layout of its source: the copy of an event log is an event log, with its log in
//! `wal/`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use ringwal::replication::ShardId;
use ringwal::wal::{WalConfig, WalHandle};
use ringwal::{Log, ShardsBackup};

use crate::options::log_dir::{log_dir, require_log};
use crate::output::advice::set_shard;
use crate::output::damage::with_covered_hint;
use crate::output::exit::Failure;
use crate::output::losses::{CopyKind, report_consumers, report_encryption, report_left_out};
use crate::output::new_dir;
use crate::output::shards::AllShards;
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
command, the copy belongs to the owner of NEWDIR or, if that is missing or root's, of the log. On
Linux, it keeps the fscrypt encryption of NEWDIR, but does not take that of the log.

The copy keeps the log's consumers, but a follower only if its replica has consumers. The copy of a
standby has its leader's consumers too.

backup reads the whole log twice, to verify it and to copy it, and then reads the copy once. If the
writer frees a segment that is still needed, the backup starts again. It fails after 100 attempts.

Shards are copied one after the other, not at one instant, and thousands of them take minutes. If
one is missing, the copy has the others, and the exit code is 1.

Other files in DIR are not copied; the command lists them. If a log is damaged, nothing is copied
(exit code 1): use `ringwal repair` or `ringwal salvage`. The manual's page on backups compares
other methods.")]
pub(crate) struct BackupArgs {
    /// The log's directory. For an event log, the directory that contains `wal/`.
    pub(crate) dir: PathBuf,
    /// The directory of the copy, which must be missing or empty.
    pub(crate) newdir: PathBuf,
    /// Copy only this shard [default: every shard].
    #[arg(long, value_name = "N")]
    pub(crate) shard: Option<u16>,
    /// Copy nothing if a shard is missing or has another shard count.
    #[arg(long, conflicts_with = "shard")]
    pub(crate) all_shards: bool,
}

pub(crate) fn run(args: &BackupArgs) -> Result<ExitCode, Failure> {
    let (dir, shard) = (log_dir(&args.dir), ShardId::new(args.shard.unwrap_or(0)));
    let shards = if args.shard.is_none() { Some(AllShards::of(&dir)?) } else { None };
    match &shards {
        Some(shards) if args.all_shards || !shards.is_one_log() => copy_all(args, &dir, shards)?,
        _ => copy_one(args, &dir, shard)?,
    }
    report_left_out(&args.dir, shard, CopyKind::Backup)?;
    report_encryption(&dir, &args.newdir)?;
    if let Some(Err(missing)) = shards.map(|shards| shards.require_all_present()) {
        let newdir = args.newdir.display();
        return Err(Failure::MissingShard(format!("{missing}; {newdir} has the other shards")));
    }
    Ok(ExitCode::SUCCESS)
}

fn copy_one(args: &BackupArgs, dir: &Path, shard: ShardId) -> Result<(), Failure> {
    require_log(dir, shard)?;
    new_dir::begin(&args.newdir)?;
    let report = if dir == args.dir {
        Log::builder(dir).shard(shard).backup_to(&args.newdir)
    } else {
        let config = WalConfig { dir: args.dir.clone(), ..WalConfig::default() };
        WalHandle::builder(config).shard(shard).backup_to(&args.newdir)
    };
    say(with_covered_hint(report.map_err(Failure::from), &args.dir, shard)?)?;
    report_consumers(&args.newdir, &[shard])
}

fn copy_all(args: &BackupArgs, dir: &Path, shards: &AllShards<'_>) -> Result<(), Failure> {
    new_dir::begin(&args.newdir)?;
    if args.all_shards {
        for &shard in &shards.expected {
            let checked =
                shards.require_present(shard).and_then(|()| shards.require_same_count(shard));
            checked.map_err(|failure| failure.in_shard(shard))?;
        }
    }
    let inner = (dir != args.dir).then_some("wal");
    let backup = ShardsBackup::begin(dir, shards.present(), &args.newdir, inner)?;
    let mut reports = Vec::new();
    for &shard in shards.present() {
        set_shard(shard);
        let copied = with_covered_hint(backup.add(shard).map_err(Failure::from), &args.dir, shard);
        reports.push((shard, copied.map_err(|failure| failure.in_shard(shard))?));
    }
    backup.finish()?;
    // Only now, because a later failure would have removed the shards that were reported.
    for (shard, report) in &reports {
        say(format_args!("shard:    {shard}\n{report}"))?;
    }
    if reports.len() > 1 {
        say("note:     the shards were copied one after the other, not at one instant")?;
    }
    report_consumers(&args.newdir, &Vec::from_iter(reports.iter().map(|(shard, _)| *shard)))
}

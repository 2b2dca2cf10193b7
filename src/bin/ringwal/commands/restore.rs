//! `ringwal restore`: puts a copy of a backup in place of a log.

use std::path::PathBuf;
use std::process::ExitCode;

use ringwal::cli_support::ShardSet;
use ringwal::cli_support::kept::omits_consumers;
use ringwal::cli_support::left_out::{CREATE_CONSUMERS, list};
use ringwal::cli_support::replaced::{after_restore, describe};
use ringwal::replication::ShardId;
use ringwal::{Log, Replaced};

use crate::options::log_dir::log_dir;
use crate::output::exit::Failure;
use crate::output::losses::{other_files, report_consumers, report_encryption, report_files};
use crate::output::new_dir;
use crate::output::stdio::say;

/// `ringwal restore`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringwal restore /backup/log-monday /srv/log
  ringwal restore /backup/log-monday /srv/log --shard 2

Stop the service, its archiver, its followers and its consumers first; the command refuses while one
of them runs. It copies the backup into DIR and verifies the copy, so both logs must fit on that
disk. It then moves the old files to a subdirectory, which it names, and deletes nothing.

restore reads the whole backup twice, to verify it and to copy it, and then reads the copy once. It
does not verify the log that it replaces, which may be damaged.

The log gets the consumers of the backup and of the replaced log, each at the position that was
committed or reset last. The command warns if BACKUP is not known to be a copy of that log.

The time of a consumer that was created but never used does not count, nor does that of a
follower or an archiver. A cursor that is damaged in the replaced log stays damaged, until you
reset it. The later position wins even if BACKUP is another log. That consumer then cannot resume
unless BACKUP has its record, and the command prints the position that it had in BACKUP, to which
you can reset it.

DIR itself, other files in it, and the shards that are not restored stay as they are. If the command
is interrupted, repeat it.")]
pub(crate) struct RestoreArgs {
    /// The backup. It is not changed.
    backup: PathBuf,
    /// The log's directory, which may also be missing or empty. For an event log, the directory
    /// that contains `wal/`.
    dir: PathBuf,
    /// Restore only this shard [default: every shard of the backup].
    #[arg(long, value_name = "N")]
    shard: Option<u16>,
}

pub(crate) fn run(args: &RestoreArgs) -> Result<ExitCode, Failure> {
    new_dir::begin_replacing(&args.dir)?;
    let done = match args.shard.map(ShardId::new) {
        Some(shard) => Log::builder(&args.dir).shard(shard).restore_from(&args.backup)?,
        None => Log::restore(&args.backup, &args.dir)?,
    };
    for &shard in &done.shards {
        let state = Log::builder(&done.dir).shard(shard).consumers().state()?;
        let name = if done.shards.len() > 1 { format!("shard {shard}: ") } else { String::new() };
        match state.last_seq.checked_sub(state.first_seq) {
            Some(_) => {
                say(format_args!("records:  {name}{} to {}", state.first_seq, state.last_seq))?
            }
            None => say(format_args!("records:  {name}none, the next one is {}", state.first_seq))?,
        }
    }
    say(describe(&done))?;
    report_other_shards(&done)?;
    report_consumers(&args.dir, &done.shards)?;
    let backup = log_dir(&args.backup);
    if done.shards.iter().any(|shard| omits_consumers(&backup, *shard)) {
        say(format_args!(
            "left out: any consumers of the backup, because an earlier release has made it; \
             {CREATE_CONSUMERS}"
        ))?;
    }
    for (dir, names) in other_files(&args.backup, ShardId::new(args.shard.unwrap_or(0))) {
        report_files(&dir, &names)?;
    }
    report_encryption(&backup, &done.dir)?;
    say(after_restore(&done))?;
    Ok(ExitCode::SUCCESS)
}

/// Names the shards that the call has left as they were, and those that the directory lacks.
fn report_other_shards(done: &Replaced) -> Result<(), Failure> {
    let found = ShardSet::of(&done.dir)?;
    let mut others = found.expected();
    others.retain(|shard| done.shards.binary_search(shard).is_err());
    let (kept, missing): (Vec<_>, Vec<_>) = others.into_iter().partition(|it| found.has(*it));
    if let Some(kept) = list(kept.iter().map(ToString::to_string)) {
        say(format_args!("as is:    shard {kept}"))?;
    }
    if let Some(missing) = list(missing.iter().map(ToString::to_string)) {
        say(format_args!("missing:  shard {missing}; restore each with --shard"))?;
    }
    Ok(())
}

//! `--start-anew`: replaces a replica that cannot continue with a new copy of its leader.

use std::collections::BTreeSet;
use std::path::Path;

use ringwal::ReplicationError::{Diverged, Gap, LateStart, NotReplica, OtherLog, Superseded};
use ringwal::cli_support::kept::kept_consumers;
use ringwal::cli_support::replaced::describe;
use ringwal::cli_support::{Replacement, absolute_word, argument_word};
use ringwal::replication::ShardId;
use ringwal::{Builder, Error, Log, Replaced};

use crate::commands::follow::args::FollowArgs;
use crate::options::log_dir::log_dir;
use crate::output::advice::shard_option;
use crate::output::exit::Failure;
use crate::output::stdio::say_also;

/// The command that finishes an interrupted replacement.
fn command(args: &FollowArgs) -> String {
    let name = args.name.as_deref().unwrap_or_default();
    let once = if args.once { " --once" } else { "" };
    let (dir, shard) = (absolute_word(&args.dir), shard_option());
    let mut command = format!("ringwal follow {dir}{shard} --name {name}{once} --start-anew --");
    for argument in &args.command {
        command += &format!(" {}", argument_word(argument));
    }
    command
}

/// Finishes a replacement that was interrupted.
pub(super) fn resume(args: &FollowArgs) -> Result<(), Failure> {
    if let Some(done) = Replacement::resume(&args.dir, &command(args))? {
        report(args, &done);
    }
    Ok(())
}

fn report(args: &FollowArgs, done: &Replaced) {
    say_also(describe(done));
    if let Some(kept) = kept_consumers(&args.dir, &done.shards) {
        say_also(kept);
    }
}

fn builder(dir: &Path, args: &FollowArgs) -> Builder {
    Log::builder(log_dir(dir)).shard(ShardId::new(args.shard))
}

/// Whether `error` shows that only a new replica can follow this leader.
pub(super) fn is_needed(args: &FollowArgs, error: &Error) -> bool {
    match error.root_cause() {
        Error::Corrupt(_) => true,
        Error::Replication(
            Diverged { .. } | Gap { .. } | LateStart { .. } | OtherLog | Superseded { .. },
        ) => true,
        // An ordinary log may be the leader, so it must be demoted first. A damaged one cannot be.
        Error::Replication(NotReplica { .. }) => {
            builder(&args.dir, args).verify().is_ok_and(|found| found.corruption.is_some())
        }
        _ => false,
    }
}

/// Replaces the replica with the one that `copy` makes in the directory that it is given. Returns
/// false, and changes nothing, if `copy` does.
pub(super) fn replace(
    args: &FollowArgs,
    copy: impl FnOnce(&Path) -> Result<bool, Failure>,
) -> Result<bool, Failure> {
    let shards = BTreeSet::from([ShardId::new(args.shard)]);
    let replacement = Replacement::begin(&args.dir, shards, None, &command(args))?;
    say_also("anew:     the replica cannot continue, so a new one is made beside it");
    if !copy(&replacement.new_dir())? {
        return Ok(false);
    }
    if let Some(damage) = builder(&replacement.new_dir(), args).verify()?.corruption {
        return Err(Error::Corrupt(damage).into());
    }
    report(args, &replacement.finish()?);
    say_also("next:     Start the follower without --start-anew, and the replica's consumers.");
    Ok(true)
}

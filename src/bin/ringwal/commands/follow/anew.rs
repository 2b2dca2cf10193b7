//! `--start-anew`: replaces a replica that cannot continue with a new copy of its leader.

use ringwal::cli_support::anew::Anew;
use ringwal::cli_support::{absolute_word, argument_word};
use ringwal::replication::ShardId;

use crate::commands::follow::args::FollowArgs;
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

/// The permission to replace the replica, if the user has given it.
pub(super) fn permission(args: &FollowArgs) -> Result<Option<Anew>, Failure> {
    if !args.start_anew {
        return Ok(None);
    }
    let say = |line: &str| say_also(line);
    Ok(Some(Anew::new(&args.dir, ShardId::new(args.shard), command(args), say)?))
}

//! Names the log in a command that a message advises. Without the shard, such a command would read
//! or change another log of the directory.

use std::path::Path;
use std::sync::atomic::{AtomicU16, Ordering};

use clap::ArgMatches;
use ringwal::cli_support::shell_word;
use ringwal::replication::ShardId;

/// A process works on one shard at a time. It is kept here because errors give advice too, and most
/// of them do not know it.
static SHARD: AtomicU16 = AtomicU16::new(0);

/// Notes the `--shard` of the command line, if the command has that option.
pub(crate) fn remember_shard(matches: &ArgMatches) {
    if let Some((_, command)) = matches.subcommand()
        && let Ok(Some(&shard)) = command.try_get_one::<u16>("shard")
    {
        set_shard(ShardId::new(shard));
    }
}

/// Makes all further advice name this shard.
pub(crate) fn set_shard(shard: ShardId) {
    SHARD.store(shard.get(), Ordering::Relaxed);
}

/// ` --shard N`, or nothing for the default shard.
pub(crate) fn shard_option() -> String {
    match SHARD.load(Ordering::Relaxed) {
        0 => String::new(),
        shard => format!(" --shard {shard}"),
    }
}

/// The arguments that name the log in `dir`, quoted for a shell.
pub(crate) fn log_arguments(dir: &Path) -> String {
    shell_word(dir) + &shard_option()
}

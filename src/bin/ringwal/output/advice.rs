//! Names the log in a command that a message advises. Without the shard, such a command would read
//! or change another log of the directory.

use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};

use clap::ArgMatches;
use clap::parser::ValueSource;
use ringwal::Kind;
use ringwal::cli_support::shell_word;
use ringwal::replication::ShardId;

use crate::options::old_kind::read_state;

/// A process works on one shard at a time. It is kept here because errors give advice too, and most
/// of them do not know it.
static SHARD: AtomicU32 = AtomicU32::new(UNNAMED);
/// The directory is not known to have several shards.
const UNNAMED: u32 = u32::MAX;

/// Notes the `--shard` of the command line, if there is one.
pub(crate) fn remember_shard(matches: &ArgMatches) {
    if let Some((_, command)) = matches.subcommand()
        && let Ok(Some(&shard)) = command.try_get_one::<u16>("shard")
        && command.value_source("shard") != Some(ValueSource::DefaultValue)
    {
        set_shard(ShardId::new(shard));
    }
}

/// Makes all further advice name this shard.
pub(crate) fn set_shard(shard: ShardId) {
    SHARD.store(shard.get().into(), Ordering::Relaxed);
}

/// ` --shard N`, or nothing for a directory with one log. Beside other shards, some commands need
/// the option even for shard 0.
pub(crate) fn shard_option() -> String {
    match SHARD.load(Ordering::Relaxed) {
        UNNAMED => String::new(),
        shard => format!(" --shard {shard}"),
    }
}

/// The arguments that name the log in `dir`, quoted for a shell.
pub(crate) fn log_arguments(dir: &Path) -> String {
    shell_word(dir) + &shard_option()
}

/// Refuses a log for its `kind`, which is a guess unless `state` has it. `reason` follows the kind.
pub(crate) fn refusal_of_kind(dir: &Path, shard: ShardId, kind: Kind, reason: &str) -> String {
    let state = read_state(dir, shard);
    if state.as_ref().is_some_and(|state| state.kind.is_some()) {
        return format!("{} is {kind}{reason}", dir.display());
    }
    format!(
        "{} does not state its kind; a guess from the form of its records is that it is \
         {kind}{reason}\n\
         next: if so, open it with its own program; if it is a raw log, append to it once, even \
         nothing, with: ringwal append {} --assume-raw{}",
        dir.display(),
        log_arguments(dir),
        if state.is_none() { " --recovery tolerate-tail" } else { "" }
    )
}

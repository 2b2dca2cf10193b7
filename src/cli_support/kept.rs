//! Words which consumers a copy has kept.

use std::path::Path;

use crate::cli_support::log_dir;
use crate::engine::copy::backup::GENERATION;
use crate::engine::dir::shard_files::ShardReaders;
use crate::format::{Cursor, EpochReason, Owner};
use crate::shard::ShardId;
use crate::shell::shell_word;
use crate::{Consumers, Log};

/// The lines that list the consumers of these shards of the new log in `dir`, and say how to remove
/// one; `None` if it has none. Followers, and those that cannot resume, get a line each.
pub fn kept_consumers(dir: &Path, shards: &[ShardId]) -> Option<String> {
    let (mut lines, mut followers, mut warnings) = (Vec::new(), Vec::new(), Vec::new());
    // The copy is complete, so a failure here must not make the command fail.
    let readers = match ShardReaders::of(&log_dir(dir), shards.iter().copied()) {
        Ok(readers) => readers,
        Err(error) => return Some(format!("warning:  cannot list the consumers: {error}")),
    };
    for &shard in shards {
        let consumers = Consumers::of_files(readers.storage(shard), shard);
        let of_shard = if shard.get() == 0 { String::new() } else { format!(" of shard {shard}") };
        let listed = match consumers.list() {
            Ok(listed) => listed,
            Err(error) => {
                warnings.push(format!("warning:  cannot list the consumers{of_shard}: {error}"));
                continue;
            }
        };
        let names: Vec<_> = listed.iter().map(|info| info.name.as_str()).collect();
        if !names.is_empty() {
            lines.push(format!("kept:     consumers{of_shard}: {}", names.join(", ")));
        }
        let option = if shard.get() == 0 { String::new() } else { format!(" --shard {shard}") };
        for name in names {
            if let Ok(Some(Cursor { owner: Owner::Follower { .. }, .. })) = consumers.cursor(name) {
                followers.push(format!(
                    "          follower {name} holds every record for its replica's consumers; if \
                     it will not follow this log: ringwal consumers {} --remove {name}{option}",
                    shell_word(dir)
                ));
            }
        }
        let errors = listed.iter().filter_map(|info| info.error.as_ref());
        warnings.extend(errors.map(|error| format!("warning:  {error}")));
    }
    let option = if shards.iter().all(|shard| shard.get() == 0) { "" } else { " --shard N" };
    let removal = format!("ringwal consumers {} --remove NAME{option}", shell_word(dir));
    if !lines.is_empty() {
        lines.push(format!("          each holds records; to remove one: {removal}"));
    }
    lines.extend(followers);
    lines.extend(warnings);
    (!lines.is_empty()).then(|| lines.join("\n"))
}

/// Whether the log's directory `backup` is of a generation that has no consumers, even if its log
/// had some.
pub fn omits_consumers(backup: &Path, shard: ShardId) -> bool {
    let consumers = Log::builder(backup).shard(shard).consumers();
    let (Ok(state), Ok(history)) = (consumers.state(), consumers.history()) else { return false };
    let is_backup = history.epochs().last().is_none_or(|it| it.reason == EpochReason::Backup);
    is_backup && state.generation < GENERATION
}

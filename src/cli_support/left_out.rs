//! Words the lists of what a command leaves out.

use std::path::Path;

use crate::engine::copy::shard_set::ShardSet;
use crate::shard::ShardId;

/// The most files or shards that a message lists.
const LISTED_MAX: usize = 8;

/// What to do with a copy that lacks its log's consumers. Its retention would free records that no
/// consumer has had yet.
pub const CREATE_CONSUMERS: &str = "create each with its limits (`ringwal consumers NEWDIR --set \
    NAME`) before the service, an archiver or a follower starts";

/// The message of a command that works on `shard` alone although the user has named none; `None` if
/// there is no other shard.
pub fn other_shards_note(shards: &ShardSet<'_>, shard: ShardId, next_step: &str) -> Option<String> {
    let others: Vec<_> = shards.logs().iter().filter(|other| **other != shard).collect();
    let others = list(others.iter().map(ToString::to_string))?;
    Some(format!("left out: shard {others}; {next_step}"))
}

/// For a command that copies a log or changes its role, if the user has named no shard. Taking
/// shard 0 alone would go unnoticed until a restore or a failover needs the others.
///
/// # Errors
///
/// The message with which to refuse the command, if the log's directory `dir` has several shards.
pub fn require_one_shard(dir: &Path) -> Result<(), String> {
    // The command lists the directory too, and then reports why that fails.
    let Ok(shards) = ShardSet::of(dir) else { return Ok(()) };
    match list(shards.logs().iter().map(ShardId::to_string)) {
        Some(listed) if shards.logs().len() > 1 => Err(format!(
            "{} has shards {listed}, and this command takes only one; run it for each, with \
             --shard N",
            dir.display()
        )),
        _ => Ok(()),
    }
}

/// Joins the first items with commas; `None` if there are none.
pub fn list(items: impl ExactSizeIterator<Item = String>) -> Option<String> {
    let more = items.len().saturating_sub(LISTED_MAX);
    let listed = items.take(LISTED_MAX).reduce(|list, item| format!("{list}, {item}"))?;
    Some(if more == 0 { listed } else { format!("{listed} and {more} more") })
}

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

/// For a command that works on one shard, if the user has named none. Taking shard 0 alone would go
/// unnoticed until somebody needs the others.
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

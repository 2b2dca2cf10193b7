//! Reports damage in the same way from every command.

use std::path::Path;

use ringwal::replication::ShardId;
use ringwal::{Checkpoint, Corruption, Error, Log, LostRecords, Recovery};
use serde_json::{Value, json};

use crate::options::log_dir::log_dir;
use crate::output::advice::log_arguments;
use crate::output::exit::Failure;
use crate::output::stdio::say_also;

/// The first damage of a log.
pub(crate) fn damage_to_json(damage: &Corruption) -> Value {
    json!({
        "path": damage.path.display().to_string(),
        "offset": damage.offset,
        "first_seq": damage.first_seq.get(),
        "last_seq": damage.last_seq.get(),
        "message": damage.to_string(),
    })
}

/// Whether the first damage is that two writers have used the same sequence numbers.
pub(crate) fn has_two_writers(recovery: &Recovery) -> bool {
    recovery.rule == "R-C8"
}

/// A range of missing records.
pub(crate) fn lost_to_json(lost: &LostRecords) -> Value {
    json!({
        "first_seq": lost.first_seq.get(),
        "last_seq": lost.last_seq.get(),
        "after_nanos": lost.after_nanos,
        "before_nanos": lost.before_nanos,
    })
}

/// Returns `result`. If it is a corruption error, calls [`hint_if_covered`] first.
pub(crate) fn with_covered_hint<T>(
    result: Result<T, Failure>,
    dir: &Path,
    shard: ShardId,
) -> Result<T, Failure> {
    if let Err(Failure::Log(Error::Corrupt(damage))) = &result {
        hint_if_covered(damage, dir, shard);
    }
    result
}

/// If the checkpoint covers all damage in the log, prints the command that removes the damage.
pub(crate) fn hint_if_covered(first: &Corruption, dir: &Path, shard: ShardId) {
    let log = log_dir(dir);
    let Ok(Some(Checkpoint { seq, .. })) = Checkpoint::read_shard(&log, shard) else { return };
    // Searching reads the whole log, so the cheap test comes first.
    let search = || Log::builder(&log).shard(shard).salvage()?.freed_before(seq.next());
    if first.first_seq <= seq && search().is_ok() {
        say_also(format_args!(
            "covered:  the checkpoint at record {seq} covers the damage, so nothing is lost. To \
             remove it:\n          ringwal truncate {} --before {} --execute",
            log_arguments(dir),
            seq.next()
        ));
    }
}

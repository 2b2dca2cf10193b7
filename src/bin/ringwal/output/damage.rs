//! Reports damage in the same way from every command.

use std::fmt;
use std::path::Path;

use ringwal::cli_support::Disk;
use ringwal::replication::ShardId;
use ringwal::{Checkpoint, Corruption, CorruptionKind, Error, Log, LostRecords, Recovery, Seq};
use serde_json::{Value, json};

use crate::options::log_dir::{knows_what_it_needs, log_dir};
use crate::options::old_kind::{read_state, unstated_kind};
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

/// Whether no copy can mend the first damage.
pub(crate) fn is_beyond_repair(recovery: &Recovery) -> bool {
    let is_of_state = recovery.corruption.as_ref().is_some_and(|damage| {
        matches!(damage.kind, CorruptionKind::StateUnreadable | CorruptionKind::OlderState)
    });
    is_of_state || has_two_writers(recovery)
}

/// Says so if a command that evicts nothing could not read the disk.
pub(crate) fn warn_if_cached(has_read_cache: bool) {
    if has_read_cache {
        say_also(
            "ringwal: this has read the page cache, which may hide damage on the disk; on this \
             file system `ringwal verify` reads the disk, but evicts what may be the only good \
             copy, so first copy the log with `ringwal salvage DIR --to NEWDIR`",
        );
    }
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

/// The records to export from a copy, for a repair.
pub(crate) struct ExportRange {
    from: Seq,
    /// `None` for all later records.
    to: Option<Seq>,
}

impl ExportRange {
    /// These lost records of the log in `dir`, and one on each side for the comparison.
    pub(crate) fn around(dir: &Path, shard: ShardId, first: Seq, last: Option<Seq>) -> ExportRange {
        // An export fails if its first record is freed, as it is in a replica of this log.
        let live = read_state(&log_dir(dir), shard).map_or(1, |state| state.first_seq);
        ExportRange { from: first.prev().max(first.min(Seq::new(live))), to: last.map(Seq::next) }
    }

    pub(crate) fn to_json(&self) -> Value {
        json!({ "from": self.from.get(), "to": self.to.map(Seq::get) })
    }
}

/// The options of `ringwal export`.
impl fmt::Display for ExportRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "--from {}", self.from)?;
        self.to.iter().try_for_each(|to| write!(f, " --to {to}"))
    }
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

/// If the checkpoint covers all damage in the log, or every consumer has committed the damaged
/// records, prints the command that removes the damage.
pub(crate) fn hint_if_covered(first: &Corruption, dir: &Path, shard: ShardId) {
    let log = log_dir(dir);
    let checkpoint = Checkpoint::read_shard(&log, shard).ok().flatten();
    let covered = checkpoint.map_or(Seq::NONE, |it| it.seq);
    let committed = committed_by_all(&log, shard).unwrap_or(Seq::NONE);
    // Searching reads the whole log, so the cheap test comes first.
    if first.first_seq > covered.max(committed) {
        return;
    }
    let kind = read_state(&log, shard).and_then(|state| state.kind);
    if kind.or_else(|| unstated_kind(&log, shard)).is_some_and(knows_what_it_needs) {
        return;
    }
    let Ok(found) = Log::builder(&log).shard(shard).search_disk(&Disk::keeping_cache(&log)) else {
        return;
    };
    let missing = found.covered.iter().chain(&found.lost).map(|it| it.last_seq);
    let last_damaged = missing.fold(first.first_seq, Seq::max);
    let repairs = |last: &Seq| last_damaged <= *last && found.freed_before(last.next()).is_ok();
    // The checkpoint comes first, because it says that the program needs none of its records.
    let Some(last) = [covered, committed].into_iter().find(repairs) else { return };
    let truncate = format!("ringwal truncate {} --before {}", log_arguments(dir), last.next());
    if last <= covered {
        say_also(format_args!(
            "covered:  the checkpoint at record {covered} covers the damage, so nothing is lost. \
             To remove it, with the records up to {last}:\n          {truncate} --execute"
        ));
    } else {
        say_also(format_args!(
            "covered:  every consumer has committed the records up to {last}, which include the \
             damage. If only consumers need them, and your program does not replay them, delete \
             them:\n          {truncate} --beyond-checkpoint --execute"
        ));
    }
}

/// The last record that every consumer has committed; `None` if a position is unknown, or if the
/// log has no sink. A follower alone has delivered the records to nobody.
fn committed_by_all(log: &Path, shard: ShardId) -> Option<Seq> {
    let consumers = Log::builder(log).shard(shard).consumers();
    if !consumers.have_sink().ok()? {
        return None;
    }
    consumers.list().ok()?.iter().map(|it| Some(it.committed?.seq())).min()?
}

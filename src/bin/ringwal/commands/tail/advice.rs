//! The next step for a sink that cannot continue. No step loses rows that the log cannot supply
//! again.

use std::path::Path;

use ringwal::{Builder, ConsumerError, Error, Kind, Seq, TailFrom};

use crate::output::advice::log_arguments;
use crate::output::exit::Failure;

/// Whether the log may be a store or streams, whose retained records restore a whole mirror.
fn may_compact(log: &Builder) -> bool {
    let kind = log.clone().tail(TailFrom::First).ok().and_then(|tail| tail.kind());
    matches!(kind, None | Some(Kind::Kv | Kind::Streams))
}

/// Replaces the advice of an error that the next run deals with. The library advises a reset, which
/// has no effect on a sink with a bookmark.
pub(super) fn interrupted(error: Error) -> Failure {
    let cause = match error {
        Error::Diverged { .. } | Error::Unmatched { .. } => "the log was cut while it was read",
        Error::Consumer(ConsumerError::Lost { .. }) => "the log has freed the next record",
        error => return error.into(),
    };
    Failure::Advised(format!("{cause}; start the sink again with the bookmark that it has stored"))
}

/// The failure for a sink that stands after record `seq`, with the options that continue.
pub(super) fn cannot_resume(error: Error, seq: Seq, log: &Builder, dir: &Path) -> Failure {
    match error {
        Error::Consumer(ConsumerError::Lost { first_seq, last_seq, .. }) => {
            if first_seq > seq {
                return freed(first_seq, last_seq, "", log);
            }
            // No record is known to be common, as if the log was created anew.
            if first_seq == Seq::FIRST {
                return unmatched(&format!("has freed records 1 to {last_seq}"), dir);
            }
            // The log was also restored or cut.
            let undo = format!("undo the sink's records {first_seq} to {seq}; ");
            freed(first_seq, last_seq, &undo, log)
        }
        Error::Unmatched { .. } => unmatched(&format!("lacks record {seq} of this bookmark"), dir),
        error => error.into(),
    }
}

/// A bookmark has no id of its log, so the advice must be safe for every cause.
fn unmatched(cause: &str, dir: &Path) -> Failure {
    Failure::Advised(format!(
        "the log {cause}, and cannot tell which of its records the sink has; the bookmark may be \
         another log's or shard's, or the log may have been created anew\n\
         next: keep the sink's rows, which may be the only copy. For another log, and for a \
         mirror, load this log into a new table with --bookmark none --from first. After a salvage \
         or a restore, find the first record that the sink lacks with `ringwal dump {}`, and move \
         its rows from that number on to another table; then run once with --bookmark none --from \
         SEQ",
        log_arguments(dir)
    ))
}

pub(super) fn freed(first: Seq, last: Seq, first_step: &str, log: &Builder) -> Failure {
    let mirror = if may_compact(log) {
        "if the sink is a mirror, empty it first, or it keeps what was deleted since; otherwise "
    } else {
        ""
    };
    Failure::Advised(format!(
        "the sink needs records {first} to {last}, which the log has freed\n\
         next: {mirror}{first_step}load the freed records from an archive or a backup, or do \
         without them; then run once with --bookmark none --from {}, or --from first to skip all \
         that are freed by then",
        last.next()
    ))
}

//! The message of each error.

use std::fmt;

use crate::error::shortage::{self, Resource};
use crate::error::{Error, calls};
use crate::kind::{Kind, ShowLabel};

/// The advice for [`Error::RecordTooLarge`]. Only its limit tells what was too large, and that of
/// a record can equal the fixed one of a checkpoint or a vote.
fn if_too_large(limit: u64) -> &'static str {
    match limit {
        3072 => {
            "if they are a checkpoint's payload, whose limit is fixed, store them in a file and \
             its name in the payload; otherwise split them"
        }
        128 => {
            "if they are a vote, whose limit is fixed, store only a term and a node's id; \
             otherwise split them"
        }
        _ => "split them, or if they are a record, raise record_bytes_max or a spool's limit",
    }
}

impl fmt::Display for Error {
    #[warn(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::CheckpointGap { path, first_seq, last_seq } => write!(
                f,
                "{} lacks records {first_seq} to {last_seq}, which no checkpoint covers, so the \
                 restored state would be wrong; use a backup or a replica that has them, or to \
                 continue without them, open with retention(Retention::new()\
                 .beyond_checkpoint(true)); nothing was changed",
                path.display()
            ),
            Error::Closed => write!(f, "the log is closed; reopen it to continue"),
            Error::Corrupt(corruption) => corruption.fmt(f),
            Error::Consumer(error) => error.fmt(f),
            Error::Replication(error) => error.fmt(f),
            Error::Machine(error) => error.fmt(f),
            Error::DedupWindowFull { limit } => write!(
                f,
                "an append was refused, because more than {limit} events would be within \
                 dedup_window; retry when older ones have expired, shorten dedup_window, or set \
                 dedup_entries, beyond which the oldest events are forgotten early"
            ),
            Error::Diverged { consumer, seq, last_common } => write!(
                f,
                "the log was rewound or restored after record {seq} was read, and the histories \
                 differ from record {next} on; undo the effects of records {next} to {seq}, then \
                 {} record {next}",
                consumer
                    .as_ref()
                    .map_or("resume at".into(), |it| format!("reset consumer {it} to")),
                next = last_common.next(),
            ),
            Error::Unmatched { consumer, seq } => write!(
                f,
                "the log was rewound, restored or salvaged after record {seq} was read, and \
                 cannot tell which of its records were processed; find the first one that was not \
                 by its content (`ringwal dump`), then {}",
                match consumer {
                    Some(name) => format!("reset consumer {name} to it"),
                    None => "resume there (a sink stores `Consumers::bookmark_before`)".into(),
                }
            ),
            Error::Io { op, path, source } => {
                let advice = calls::advice(op, source);
                let path = path.display();
                match op.rsplit(' ').next() {
                    // The path completes the phrase.
                    Some("above" | "at" | "for" | "in" | "of" | "to" | "watch") => {
                        write!(f, "failed to {op} {path}: {source}{advice}")
                    }
                    _ => write!(f, "{op} failed on {path}: {source}{advice}"),
                }
            }
            Error::Forked { path } if path.as_os_str().is_empty() => f.write_str(
                "the handle was created before this process was forked; create another one here",
            ),
            Error::Forked { path } => write!(
                f,
                "the log in {} was opened before this process was forked; open it again here (a \
                 writer only after the parent has closed it), or fork before opening a log",
                path.display()
            ),
            Error::InWaker => write!(
                f,
                "a waker must not block; let the task that it wakes make the call, or use \
                 try_submit"
            ),
            Error::Import { path, offset, reason } => {
                write!(f, "byte {offset} of {}: {reason}; nothing was imported", path.display())
            }
            Error::Line { path, line, reason } => {
                write!(f, "line {line} of {}: {reason}; nothing was imported", path.display())
            }
            Error::Locked { path, pid: Some(pid) } => {
                write!(
                    f,
                    "the log is in use by process {pid} of its own container or host (lock file \
                     {}); close it there first",
                    path.display()
                )?;
                // The id proves nothing, because the first process of every container has id 1.
                if *pid == std::process::id() {
                    f.write_str(
                        "; this process has the same id, so look for a writer in another \
                         container; if there is none, close the log in this program, where any \
                         handle, clone, `Stream`, view or iterator keeps the lock until it is \
                         dropped, as does a `Consumers`, `WalShipper`, `Feed` or `Archiver` unless \
                         its log is a state machine",
                    )?;
                }
                Ok(())
            }
            Error::Locked { path, pid: None } => write!(
                f,
                "the log is in use by another writer ({} is locked); close it there first",
                path.display()
            ),
            Error::LogFull { path, limit, reason } => write!(
                f,
                "an append was refused, because {} would exceed its limit of {limit} bytes: \
                 {reason}",
                path.display()
            ),
            Error::NoSpace { path, bytes, source } => write!(
                f,
                "not enough {} for {}{}: {source}; nothing is lost, so {} and retry{}",
                Resource::of(source),
                path.display(),
                if *bytes == 0 { String::new() } else { format!(", {bytes} bytes") },
                Resource::of(source).next_step(),
                shortage::holder_advice(source)
            ),
            Error::NotALog { path, reason } => {
                write!(f, "{} is not a log: {reason}; nothing was changed", path.display())
            }
            Error::PermitTooSmall { bytes, reserved } => write!(
                f,
                "the records need a permit for {bytes} bytes, but theirs is for {reserved}; pass \
                 a larger size to reserve"
            ),
            Error::Poisoned(cause) => {
                write!(f, "the log has failed and must be closed, then reopened: {cause}")
            }
            Error::Replacing { path, command } => write!(
                f,
                "the log in {} is being replaced; if that was interrupted, nothing is lost: \
                 repeat this command, with the paths that its directories have now: {command}",
                path.display()
            ),
            Error::ReadOnly => write!(f, "the log was opened read-only"),
            Error::UnsupportedVersion { path, version, newest } => {
                let advice = match version > newest {
                    true => "upgrade ringwal",
                    false => "open it with the ringwal that wrote it",
                };
                let path = path.display();
                write!(
                    f,
                    "{path} has format version {version}, and this ringwal reads {newest}; {advice}"
                )
            }
            Error::BackendRefused { reason } => write!(f, "{reason}"),
            Error::NotThere { seq, path, offset } => write!(
                f,
                "record {seq} is not at byte {offset} of {}; use the offset that the log returned",
                path.display()
            ),
            Error::Truncated { seq, first_seq } if seq >= first_seq => {
                write!(f, "record {seq} was truncated; its number may belong to a newer record")
            }
            Error::Truncated { seq, first_seq } => {
                write!(f, "record {seq} was truncated; the first record is now {first_seq}")
            }
            Error::NoStream { stream } => {
                write!(f, "there is no stream {stream}; a stream begins with its first record")
            }
            Error::IndexTruncated { stream, index, first_index } => write!(
                f,
                "record {index} of stream {stream} was truncated; its first index is now \
                 {first_index}"
            ),
            Error::IndexAhead { stream, index, next_index } => write!(
                f,
                "stream {stream} has no record {index} yet; its next index is {next_index}"
            ),
            Error::BatchEmpty => write!(f, "an atomic batch needs at least one record"),
            Error::BatchTooLarge { bytes, limit } => {
                write!(f, "an atomic batch of {bytes} bytes is over the limit of {limit}; split it")
            }
            Error::KeyLength { bytes, limit } => {
                write!(f, "a key of {bytes} bytes: expected 1 to {limit}")
            }
            Error::NotEmpty { path, found } => write!(
                f,
                "{} is not empty, it contains {found:?}; name a new or an empty directory",
                path.display()
            ),
            Error::Option { name, value, expected } => {
                write!(f, "option {name} is {value}, expected {expected}")
            }
            Error::OtherKind { path, found, wanted } => {
                write!(
                    f,
                    "{} is {found}, not {wanted}; open it with {}, or name another directory; \
                     nothing was changed",
                    path.display(),
                    found.opener()
                )?;
                if let (Kind::Raw, Kind::Kv | Kind::Streams) = (found, wanted) {
                    f.write_str(
                        "; an excerpt of an archive is a raw log, because it would open as an \
                         incomplete state; to get a whole one, restore without --from-seq and \
                         --from-time",
                    )?;
                }
                Ok(())
            }
            Error::OtherLabel { path, found, wanted } => write!(
                f,
                "{} has the label {}, not {}; use its label, or name another \
                 directory; nothing was changed",
                path.display(),
                ShowLabel(found),
                ShowLabel(wanted)
            ),
            Error::OutOfRange { op: op @ ("get" | "read"), seq, max, .. } if seq > max => write!(
                f,
                "{op} of sequence number {seq}: records can be read up to {max}; wait until it is \
                 written, and use a reader that was opened after that"
            ),
            Error::OutOfRange { op: "rewind", seq, min, max } if seq.min(max) < min => write!(
                f,
                "the replica cannot be rewound to record {seq}, because its checkpoint, a \
                 truncation, a snapshot or a compaction depends on later records; start a new \
                 replica in an empty directory"
            ),
            Error::OutOfRange { op: "rewind", seq, max, .. } => write!(
                f,
                "the replica cannot be rewound to record {seq}, which is after its last record or \
                 inside a batch; rewind it to record {max}"
            ),
            Error::OutOfRange { op: "checkpoint", seq, min, max } if seq > max => write!(
                f,
                "checkpoint of sequence number {seq}: expected {min} to {max}, because it covers \
                 only durable records; if the record was appended, flush the log first"
            ),
            Error::OutOfRange { op, seq, min, max } => {
                write!(f, "{op} of sequence number {seq}: expected {min} to {max}")
            }
            Error::QueueFull => {
                write!(f, "the queue is full; wait for an earlier append or raise queue_bytes")
            }
            Error::RecordTooLarge { bytes, limit } => {
                write!(f, "{bytes} bytes are over the limit of {limit}; {}", if_too_large(*limit))
            }
            Error::SeqsUsedUp { last_seq } => write!(
                f,
                "no sequence numbers are left after record {last_seq}; start another log in a new \
                 directory"
            ),
            Error::StatesUsedUp => f.write_str(
                "the state file's generation counter is exhausted; copy the records into another \
                 log in a new directory",
            ),
            Error::StreamName { bytes, limit } => {
                write!(f, "a stream name of {bytes} bytes: expected 1 to {limit}")
            }
            Error::WrongCopy { path, reason } => write!(
                f,
                "{} cannot repair the log: {reason}; nothing was changed: use another copy, or \
                 salvage the log",
                path.display()
            ),
            Error::ValueTooLarge { bytes, limit } => {
                write!(f, "a value of {bytes} bytes is over the limit of {limit}; split it")
            }
        }
    }
}

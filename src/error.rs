//! The error type.
//!
//! Each variant has the operation, the path or the option, and the cause. Messages are in lower
//! case, and name the cause and the next step.

pub(crate) mod calls;
mod consumer;
mod conversions;
mod corruption;
mod machine;
mod predicates;
mod replication;
pub(crate) mod shortage;

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

pub(crate) use consumer::CONSUMER_NAME_BYTES_MAX;
pub use consumer::ConsumerError;
pub use corruption::{Corruption, CorruptionKind, Witness};
pub use machine::MachineError;
pub use replication::ReplicationError;

use crate::error::shortage::Resource;
use crate::kind::{Kind, LABEL_BYTES, ShowLabel};
use crate::seq::Seq;

/// The result of an operation on a log.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why an operation on a log failed.
///
/// ```
/// use ringwal::{Error, Log};
///
/// let dir = tempfile::tempdir()?;
/// let log = Log::builder(dir.path().join("log")).record_bytes_max(1024).open()?;
/// match log.append([0; 2000]) {
///     Err(Error::RecordTooLarge { bytes: 2000, limit: 1024 }) => {}
///     other => panic!("{other:?}"),
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Error {
    /// An atomic batch had no records.
    BatchEmpty,
    /// An atomic batch is too large. For a raw log the limit is the larger of `batch_bytes` and one
    /// record of `record_bytes_max`; for other logs it is their maximum record size.
    BatchTooLarge {
        /// The size of its records, including their 8-byte headers.
        bytes: u64,
        /// The maximum size of a batch.
        limit: u64,
    },
    /// [`open_restoring`](crate::Builder::open_restoring) cannot restore the state, because records
    /// that no checkpoint covers are no longer in the log. Nothing was changed.
    CheckpointGap {
        /// The log's directory.
        path: PathBuf,
        /// The first missing record; 1 if the log has no checkpoint.
        first_seq: Seq,
        /// The last missing record.
        last_seq: Seq,
    },
    /// The log was closed.
    Closed,
    /// Acknowledged data is damaged or missing.
    Corrupt(Corruption),
    /// A named consumer cannot be used, or prevents the operation.
    Consumer(ConsumerError),
    /// The deduplication window of an event log is full. Nothing was written, and the same call
    /// succeeds once enough events have expired.
    DedupWindowFull {
        /// The number of events that the window holds.
        limit: u64,
    },
    /// The log no longer has the record of a [`Position`](crate::Position), because the log was
    /// rewound or restored from a backup.
    Diverged {
        /// The consumer that has the position, if any.
        consumer: Option<String>,
        /// The sequence number of the position.
        seq: Seq,
        /// The last record that both histories share. If the histories differ before the first
        /// retained record, this may be the record before that one.
        last_common: Seq,
    },
    /// The file to import is damaged. Nothing was imported.
    Import {
        /// The file.
        path: PathBuf,
        /// The byte at which the damage begins.
        offset: u64,
        /// What is wrong there, and how much before it is intact.
        reason: String,
    },
    /// A waker or a callback made a blocking call on the thread that acknowledges batches. The call
    /// had no effect.
    InWaker,
    /// A system call failed.
    Io {
        /// The operation as a verb: `write`, `sync`, `rename`.
        op: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: Arc<io::Error>,
    },
    /// A key is empty or too long.
    KeyLength {
        /// The key's length.
        bytes: u64,
        /// The maximum key length. The minimum is 1.
        limit: u64,
    },
    /// The process that opened the handle forked, and this is the child. Only the parent may use
    /// the handle; every call in the child fails and does nothing.
    Forked {
        /// The log's directory; empty for a handle that has none, such as a transport.
        path: PathBuf,
    },
    /// A line of the file to import is invalid. Nothing was imported.
    Line {
        /// The file.
        path: PathBuf,
        /// The line, counted from 1.
        line: u64,
        /// What is wrong with it.
        reason: String,
    },
    /// Another writer has the log open.
    Locked {
        /// The locked file: `lock`, or `state` if `lock` was deleted.
        path: PathBuf,
        /// The process that holds the lock, if the file names it. This is its id in its own PID
        /// namespace, and can mean another process in yours.
        pid: Option<u32>,
    },
    /// The log has reached the byte limit of a retention with
    /// [`refuse_when_full`](crate::Retention::refuse_when_full). Nothing was written and the log is
    /// intact. The same call succeeds once the oldest records are no longer needed, unless its own
    /// records are too large for the limit. The reason then says so; set
    /// [`record_bytes_max`](crate::Builder::record_bytes_max) to get another error for those.
    LogFull {
        /// The log's directory.
        path: PathBuf,
        /// The byte limit.
        limit: u64,
        /// What prevents freeing space, and the next step.
        reason: String,
    },
    /// There is not enough disk space for another segment, or for a new log. Nothing was written
    /// and the log is intact. The same call succeeds once
    /// [enough space is free](crate::manual::full_disks#freeing-space). A lack of descriptors or
    /// memory for a segment gives this error too, and its message says so. If a
    /// [`Consumer`](crate::Consumer) holds the oldest records, the message names it.
    NoSpace {
        /// The segment, the `state` file or the directory that could not be created.
        path: PathBuf,
        /// The size that it needs.
        bytes: u64,
        /// The operating system's error. Test its `kind`, because it may have no error number.
        source: Arc<io::Error>,
    },
    /// The path is not a log, and nothing was created there.
    NotALog {
        /// The path.
        path: PathBuf,
        /// What is there instead.
        reason: String,
    },
    /// No stream has this name: nothing was written to it, or it was deleted.
    NoStream {
        /// The stream.
        stream: String,
    },
    /// The name of a stream is empty or too long.
    StreamName {
        /// The name's length.
        bytes: u64,
        /// The maximum name length.
        limit: u64,
    },
    /// The requested record of a stream was truncated.
    IndexTruncated {
        /// The stream.
        stream: String,
        /// The index that was asked for.
        index: u64,
        /// The first index that the stream still has, or will have.
        first_index: u64,
    },
    /// The requested index is past the end of the stream.
    IndexAhead {
        /// The stream.
        stream: String,
        /// The index that was asked for.
        index: u64,
        /// The index of the next record.
        next_index: u64,
    },
    /// A directory that must be new or empty is neither. Nothing was changed.
    NotEmpty {
        /// The directory.
        path: PathBuf,
        /// An entry of the directory.
        found: String,
    },
    /// An option is out of range.
    Option {
        /// The name of the builder method.
        name: &'static str,
        /// The value that was given.
        value: String,
        /// The values that are allowed.
        expected: String,
    },
    /// The log was opened as the wrong kind. Nothing was changed, because a single record of
    /// another kind would make the log unreadable for its owner.
    OtherKind {
        /// The log's directory.
        path: PathBuf,
        /// The kind in its `state` file.
        found: Kind,
        /// The kind that was asked for ([`Builder::kind`](crate::Builder::kind)).
        wanted: Kind,
    },
    /// The log has a different label. Nothing was changed.
    OtherLabel {
        /// The log's directory.
        path: PathBuf,
        /// The label in its `state` file.
        found: [u8; LABEL_BYTES],
        /// The label that was given ([`Builder::label`](crate::Builder::label)).
        wanted: [u8; LABEL_BYTES],
    },
    /// A sequence number is outside of the range that the operation accepts.
    OutOfRange {
        /// The name of the method.
        op: &'static str,
        /// The sequence number that was given.
        seq: Seq,
        /// The lowest number that the operation accepts now.
        min: Seq,
        /// The highest number that the operation accepts now.
        max: Seq,
    },
    /// An earlier write or sync failed, or another program has deleted, moved or shortened the
    /// log's files. The content of the disk is unknown until the log is opened again. Nothing was
    /// retried, and nothing after the failure was acknowledged.
    ///
    /// The failed log keeps its lock. [Close](crate::Log::close) it, or drop all its handles,
    /// before you open it again; otherwise opening fails with [`Error::Locked`].
    Poisoned(
        /// The first failure.
        Arc<Error>,
    ),
    /// The queue is full: the disk is slower than the appenders.
    QueueFull,
    /// The log was opened read-only.
    ReadOnly,
    /// A record or a checkpoint payload exceeds its size limit.
    RecordTooLarge {
        /// Its length.
        bytes: u64,
        /// The option `record_bytes_max`, or
        /// [`PAYLOAD_BYTES_MAX`](crate::Checkpoint::PAYLOAD_BYTES_MAX).
        limit: u64,
    },
    /// A record reference has the wrong offset: the record is elsewhere in its segment. Nothing is
    /// damaged.
    NotThere {
        /// The record.
        seq: Seq,
        /// Its segment.
        path: PathBuf,
        /// The byte at which the record was expected.
        offset: u64,
    },
    /// The log is being replaced, as by [`Log::restore`](crate::Log::restore), or that was
    /// interrupted. Repeat the call or the command, which finishes the work.
    Replacing {
        /// The log's directory.
        path: PathBuf,
        /// The command that does the same as the call.
        command: String,
    },
    /// The requested record was truncated.
    Truncated {
        /// The sequence number that was asked for.
        seq: Seq,
        /// The first sequence number that is still in the log.
        first_seq: Seq,
    },
    /// No sequence numbers are left for the records. Nothing was written, and the log is intact.
    SeqsUsedUp {
        /// The last sequence number that was used.
        last_seq: Seq,
    },
    /// The generation counter of the `state` file is exhausted. Nothing was changed. The log can
    /// still be read and appended to, but not truncated.
    StatesUsedUp,
    /// A value is larger than a key-value log accepts.
    ValueTooLarge {
        /// The value's length.
        bytes: u64,
        /// The maximum value length.
        limit: u64,
    },
    /// The file has a format version that this version of the crate does not read.
    UnsupportedVersion {
        /// The file.
        path: PathBuf,
        /// The format version of the file.
        version: u8,
        /// The format version that this crate reads.
        newest: u8,
    },
    /// The backend that was asked for cannot run here.
    BackendRefused {
        /// What was refused, with the errno and advice.
        reason: String,
    },
    /// A copy of a log cannot be read, written or continued.
    Replication(ReplicationError),
    /// A state machine cannot be opened, or cannot execute a command.
    Machine(MachineError),
}

impl Error {
    /// An [`Error::Io`].
    pub fn io(op: &'static str, path: impl Into<PathBuf>, source: io::Error) -> Error {
        Error::Io { op, path: path.into(), source: Arc::new(source) }
    }

    /// The cause of an [`Error::Poisoned`]; any other error is its own cause.
    pub fn root_cause(&self) -> &Error {
        match self {
            Error::Poisoned(cause) => cause.root_cause(),
            other => other,
        }
    }

    /// Converts a full-disk error from the creation of `path` to [`Error::NoSpace`].
    pub(crate) fn or_no_space(self, path: PathBuf, bytes: u64) -> Error {
        use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
        match self {
            Error::Io { source, .. }
                if matches!(source.kind(), StorageFull | QuotaExceeded | FileTooLarge) =>
            {
                Error::NoSpace { path, bytes, source }
            }
            other => other,
        }
    }
}

impl fmt::Display for Error {
    #[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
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
            Error::Poisoned(cause) => {
                write!(f, "the log has failed and must be closed, then reopened: {cause}")
            }
            Error::Replacing { path, command } => write!(
                f,
                "the log in {} is being replaced; if that was interrupted, nothing is lost, and \
                 this command finishes it: {command}",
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
            Error::OtherKind { path, found, wanted } => write!(
                f,
                "{} is {found}, not {wanted}; open it with {}, or name another directory; nothing \
                 was changed",
                path.display(),
                found.opener()
            ),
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
            Error::RecordTooLarge { bytes, limit } => write!(
                f,
                "{bytes} bytes are over the limit of {limit}; split them, or if they are a record, \
                 raise record_bytes_max"
            ),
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
            Error::ValueTooLarge { bytes, limit } => {
                write!(f, "a value of {bytes} bytes is over the limit of {limit}; split it")
            }
        }
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        // The message quotes the direct cause, so a report that walks the sources would repeat it.
        match self {
            Error::Io { source, .. } | Error::NoSpace { source, .. } => source.as_ref().source(),
            Error::Poisoned(cause) => cause.as_ref().source(),
            _ => None,
        }
    }
}

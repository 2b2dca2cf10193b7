//! The error type.
//!
//! Each variant has the operation, the path or the option, and the cause. Messages are in lower
//! case, and name the cause and the next step.

pub(crate) mod calls;
mod consumer;
mod conversions;
mod corruption;
mod machine;
mod message;
mod predicates;
mod replication;
pub(crate) mod retry;
pub(crate) mod shortage;
pub(crate) mod warnings;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

pub(crate) use consumer::CONSUMER_NAME_BYTES_MAX;
pub use consumer::ConsumerError;
pub use corruption::{Corruption, CorruptionKind, Witness};
pub use machine::MachineError;
pub use replication::ReplicationError;

use crate::kind::{Kind, LABEL_BYTES};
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
    /// rewound or restored, or a replica took its place. It has every record after `last_common`.
    Diverged {
        /// The consumer whose cursor has the position; `None` if the caller has given it.
        consumer: Option<String>,
        /// The sequence number of the position.
        seq: Seq,
        /// The last record that both histories share.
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
    /// the handle; every call in the child fails and does nothing, and dropping it does no I/O. The
    /// child holds none of its parent's locks, and may open handles of its own.
    ///
    /// This protection has limits:
    ///
    /// - Methods that cannot fail, such as `first_seq` or a store's `stats`, return outdated values
    ///   in the child, and may block if another thread was using the log at the fork. `metrics`
    ///   returns zeros.
    /// - Sockets and object store clients that you gave to the library stay open in the child.
    /// - macOS does not support threads in the child of a process that has threads. Call `exec`
    ///   there.
    /// - A fork through a raw system call, which bypasses the C library, is not detected. Such a
    ///   child shares its parent's locks, and so can one that is forked while another thread is
    ///   taking a lock. If `Error::Locked` names a process that has ended, stop that process's
    ///   children.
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
    /// intact. The same call succeeds once the oldest records are no longer needed. Records that
    /// can never fit get [`Error::RecordTooLarge`] instead.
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
    /// The records are larger than their [`Permit`](crate::Permit). Nothing was written.
    PermitTooSmall {
        /// The size that they need, as [`Log::reserve`](crate::Log::reserve) counts it.
        bytes: u64,
        /// The size of the permit.
        reserved: u64,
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
    /// A record, a checkpoint's payload or a vote exceeds its size limit.
    RecordTooLarge {
        /// Its length.
        bytes: u64,
        /// The option `record_bytes_max`, the most that a [spool](crate::manual::spools) can hold,
        /// [`PAYLOAD_BYTES_MAX`](crate::Checkpoint::PAYLOAD_BYTES_MAX) or
        /// [`VOTE_BYTES_MAX`](crate::Log::VOTE_BYTES_MAX).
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
    /// A [repair](crate::manual::recovery#repairing-from-a-copy) cannot prove that the records of
    /// a copy are the lost ones. Nothing was changed.
    WrongCopy {
        /// The copy.
        path: PathBuf,
        /// Why the copy is refused.
        reason: String,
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
    /// The log cannot tell which of its records a reader has processed. It lacks the record of the
    /// reader's [`Position`](crate::Position) and shares no epoch with it, or a salvage has lost
    /// that record or saved several that are identical. If an older backup replaces the log in its
    /// directory, the consumer's cursor supplies the epochs that a bookmark lacks. See [the next
    /// step](crate::manual::consumers#when-a-consumer-cannot-resume).
    Unmatched {
        /// The consumer whose cursor has the position; `None` if the caller has given it.
        consumer: Option<String>,
        /// The sequence number of the position.
        seq: Seq,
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

    /// Whether this is [`Error::LogFull`] or [`Error::NoSpace`]: nothing was written, and the same
    /// call succeeds once there is space. No call waits for that, so
    /// [pause and retry](crate::manual::spools#refusing-appends). It is false for a full disk that
    /// has [poisoned](Error::Poisoned) the log.
    #[doc(alias("is_full", "is_retryable"))]
    pub fn is_out_of_space(&self) -> bool {
        matches!(self, Error::LogFull { .. } | Error::NoSpace { .. })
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

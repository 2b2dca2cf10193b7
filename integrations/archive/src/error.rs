//! The error type. Each message names the cause and the next step.

use std::fmt;
use std::io::ErrorKind;

use ringwal::{ReplicationError, Seq};

use crate::cause::{RAISE_FILES, classify, without_secrets};
use crate::pack;

const RAISE_MEMORY: &str =
    "raise the process's limit to 256 MiB plus three times the largest record";
const RAISE_THREADS: &str = "raise the limit on processes and threads, as with `ulimit -u`";
/// A rewind would download less, but a replica refuses one to before its checkpoint or snapshot.
const NEW_REPLICA: &str = "run `restore --follow` once with --start-anew, which makes a new \
    replica and keeps the old files";
/// The consumer stays with the archive that it has served, so any advice of a new prefix has this.
const REMOVE_FIRST: &str = "(if the log's consumer has served another prefix, first run \
    `ringwal consumers DIR --remove NAME`)";

/// The result of an operation on an archive.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why an operation on an archive failed.
#[derive(Clone, Debug)]
#[non_exhaustive]
#[allow(missing_docs, reason = "each variant explains its fields")]
pub enum Error {
    /// A request to the store failed or timed out. `cause` omits the queries and the user names of
    /// URLs, and all of an XML response but its code and message, because these can hold secrets.
    Store { op: &'static str, cause: String },
    /// The store overwrote an object although the request forbade it.
    Unconditional,
    /// The prefix has no archive, or an archive without entries.
    Empty,
    /// The prefix has objects, such as `found`, and is not an archive.
    Foreign { found: String },
    /// The archive has a format version that this crate does not read.
    Version { found: u64 },
    /// An entry is missing or damaged.
    Damaged { entry: u64, problem: &'static str },
    /// The archive belongs to another log. With `is_related`, a take-over may be possible.
    /// A salvaged log or an excerpt counts as another, and cannot take over.
    OtherLog { is_related: bool },
    /// The archive was fenced, or another archiver has taken it over.
    Fenced,
    /// The log is a backup or a restore of the one that the archive follows.
    Copy,
    /// The archive follows a replica that was promoted in this log's place.
    Superseded,
    /// The archive ends at `seq` with records that the log lacks, and no truncation explains that.
    Diverged { seq: Seq, last_common: Option<Seq> },
    /// The record is before the start of the archiver's timeline, for example in a gap.
    NotArchived { seq: Seq },
    /// The timeline cannot be restored to the requested point.
    NotRestorable { timeline: u64, reason: &'static str },
    /// The requested [excerpt](crate::Start) cannot be made.
    Excerpt { reason: &'static str },
    /// An option is out of range.
    Option { name: &'static str, expected: &'static str },
    /// The archiver was closed or dropped.
    Stopped,
    /// The log, the restored log or the standby returned an error.
    Log(ringwal::Error),
    /// A limit on the process's memory prevents the allocation of `bytes` more.
    Memory { bytes: u64 },
    /// The directory of a replica was moved or deleted while its archiver waited.
    Moved,
}

/// Fails in a forked child of the process `id`, which has none of that process's threads.
pub(crate) fn require_process(id: u32) -> Result<()> {
    if id != std::process::id() {
        return Err(Error::Log(ringwal::Error::Forked { path: std::path::PathBuf::new() }));
    }
    Ok(())
}

impl Error {
    /// Whether the store failed for a passing reason, so that the same call may succeed later.
    /// Wrong credentials or a missing bucket are not such a reason.
    pub fn is_transient(&self) -> bool {
        matches!(self, Error::Store { cause, .. } if !classify(cause).0)
    }

    /// Whether the request itself was invalid. Nothing was changed.
    pub fn is_request(&self) -> bool {
        use ringwal::{ConsumerError, Error as Log};
        matches!(
            self,
            Error::Unconditional
                | Error::Empty
                | Error::Foreign { .. }
                | Error::Version { .. }
                | Error::OtherLog { .. }
                | Error::Copy
                | Error::NotRestorable { .. }
                | Error::Excerpt { .. }
                | Error::Option { .. }
                | Error::Log(
                    Log::NotALog { .. }
                        | Log::NotEmpty { .. }
                        | Log::UnsupportedVersion { .. }
                        | Log::Consumer(
                            ConsumerError::InvalidName { .. } | ConsumerError::Taken { .. }
                        )
                        | Log::Replication(ReplicationError::NotReplica { .. })
                )
        )
    }

    /// Whether the cause can go away while an archiver runs: any failure of the store, a shortage
    /// of memory, disk space, descriptors or threads, or the replacement of its replica.
    pub(crate) fn may_pass(&self) -> bool {
        match self {
            Error::Store { .. } | Error::Memory { .. } => true,
            Error::Log(ringwal::Error::NoSpace { .. } | ringwal::Error::Replacing { .. }) => true,
            Error::Log(error) => advice_for_shortage(error).is_some(),
            _ => false,
        }
    }

    pub(crate) fn store(op: &'static str, cause: impl fmt::Display) -> Error {
        Error::Store { op, cause: without_secrets(&cause.to_string()) }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Store { op, cause } => {
                write!(f, "cannot {op} the store: {cause}; {}", classify(cause).1)
            }
            Error::Unconditional => f.write_str(
                "the store ignores conditional writes (If-None-Match), so two archivers could \
                 overwrite each other; use a store that supports them",
            ),
            Error::Empty => f.write_str("nothing is archived under this prefix; check the URL"),
            Error::Foreign { found } => write!(
                f,
                "the prefix is not an archive, and has objects such as \"{found}\"; check the \
                 URL, or choose an empty prefix"
            ),
            Error::Version { found } => write!(
                f,
                "the archive has format version {found}, which this program does not read; \
                 upgrade ringwal-archive"
            ),
            Error::Damaged { entry, problem } => describe_damage(f, *entry, problem),
            Error::OtherLog { is_related: true } => write!(
                f,
                "the archive belongs to another log; choose another prefix, or start once with \
                 --take-over if this log was restored from the archive {REMOVE_FIRST}",
            ),
            Error::OtherLog { is_related: false } => write!(
                f,
                "the archive and the directory have different logs; check the URL and the \
                 directory; a salvaged log or an excerpt counts as another, even if it has records \
                 in common with the old one; to archive the log, use a new prefix {REMOVE_FIRST}; \
                 to follow the archive, run `restore --follow` once with --start-anew; keep the \
                 old archive or the old replica's files, which may have the lost records",
            ),
            Error::Fenced => f.write_str(
                "the archive was fenced or taken over, so this log is no longer archived; stop \
                 its service, or start once with --take-over if it is the right log",
            ),
            Error::Copy => write!(
                f,
                "this log is a backup or a restore of the one that the archive follows; choose \
                 another prefix, or start once with --take-over if it replaces the original \
                 {REMOVE_FIRST}",
            ),
            Error::Superseded => f.write_str(
                "the archive follows a replica that was promoted in this log's place; stop this \
                 log's service and demote it, or start once with --take-over to go back to it",
            ),
            Error::Diverged { seq, last_common } => write!(
                f,
                "the archive ends at record {seq}, and the log lacks its records after {}; \
                 start once with --take-over to continue from the log on a new timeline, or run \
                 `restore --replace`, which keeps the log's files, as they may have newer records, \
                 and take over with the restored log",
                record_or_unknown(*last_common)
            ),
            Error::NotArchived { seq } => write!(
                f,
                "record {seq} is before the start of the archive's timeline; check the archive's \
                 status for a gap"
            ),
            Error::NotRestorable { timeline, reason } => write!(
                f,
                "timeline {timeline} {reason}; the archive's status lists what can be restored, \
                 and --timeline selects an earlier timeline"
            ),
            Error::Excerpt { reason } => write!(f, "cannot restore this excerpt: {reason}"),
            Error::Option { name, expected } => write!(f, "option {name} must be {expected}"),
            Error::Stopped => f.write_str("the archiver has stopped; start another one"),
            Error::Moved => f.write_str(
                "the replica's directory was moved or deleted while the archiver waited for its \
                 promotion; start the archiver again, so that it finds the replica that is there now",
            ),
            Error::Log(error) => describe_log(f, error),
            Error::Memory { bytes } => {
                let mib = bytes.div_ceil(1 << 20);
                write!(f, "out of memory: {mib} MiB more are needed; {RAISE_MEMORY}")
            }
        }
    }
}

/// The next step if the log has run out of memory, descriptors or threads.
fn advice_for_shortage(error: &ringwal::Error) -> Option<&'static str> {
    let ringwal::Error::Io { source, .. } = error.root_cause() else { return None };
    match source.raw_os_error() {
        // `ErrorKind` has no names for ENFILE and EMFILE.
        Some(23 | 24) if cfg!(unix) => Some(RAISE_FILES),
        _ if source.kind() == ErrorKind::OutOfMemory => Some(RAISE_MEMORY),
        // A thread that cannot start fails with EAGAIN.
        _ if source.kind() == ErrorKind::WouldBlock => Some(RAISE_THREADS),
        _ => None,
    }
}

fn describe_log(f: &mut fmt::Formatter<'_>, error: &ringwal::Error) -> fmt::Result {
    use ReplicationError::{Diverged, Gap, LateStart, Superseded};
    // The log's own texts for a replica assume a leader and a consumer, and an archive has neither.
    match error {
        ringwal::Error::Replication(Diverged { seq, last_common }) => write!(
            f,
            "the replica has diverged from the archive: it ends at record {seq}, and the newest \
             timeline lacks its records after {}; {NEW_REPLICA}; or, to continue from the \
             replica's records, stop the leader, promote the replica, and archive it once with \
             --take-over",
            record_or_unknown(*last_common)
        ),
        ringwal::Error::Replication(Superseded { last_common }) => write!(
            f,
            "the archive's leader is superseded: the replica knows of a promotion that the archive \
             lacks, and they agree up to {}; run the archiver on the new leader, and follow again; \
             or, to go back to the old leader, {NEW_REPLICA}",
            record_or_unknown(*last_common)
        ),
        ringwal::Error::Replication(Gap { next_seq, first_seq }) => write!(
            f,
            "the replica needs record {next_seq} and the one before it, but after a gap or a prune \
             the archive continues at record {first_seq}; {NEW_REPLICA}"
        ),
        ringwal::Error::Replication(LateStart { start_seq, first_seq }) => write!(
            f,
            "the replica cannot become complete: it begins at record {start_seq}, and the archive \
             at record {first_seq}; {NEW_REPLICA}"
        ),
        ringwal::Error::Consumer(ringwal::ConsumerError::Taken { name, owner }) => write!(
            f,
            "consumer {name} belongs to {owner}, whose records this archiver would release; check \
             the URL, and give each archive its own --name; or, if that owner is retired, first \
             run `ringwal consumers DIR --remove {name}`, with this log's --shard if it has one"
        ),
        ringwal::Error::OutOfRange { op: "rewind", seq, .. } => write!(
            f,
            "the archive was truncated after record {seq}, and the replica's checkpoint, snapshot \
             or compaction depends on later records; {NEW_REPLICA}"
        ),
        _ => match advice_for_shortage(error) {
            Some(advice) => write!(f, "{error}; {advice}"),
            None => write!(f, "{error}"),
        },
    }
}

pub(crate) fn record_or_unknown(seq: Option<Seq>) -> String {
    match seq {
        Some(seq) => format!("record {seq}"),
        None => "an unknown point".to_owned(),
    }
}

fn describe_damage(f: &mut fmt::Formatter<'_>, entry: u64, problem: &str) -> fmt::Result {
    let pack = entry.div_ceil(pack::ENTRIES);
    let before = entry.saturating_sub(1);
    write!(f, "entry {entry} (object log/{entry:020}, or once packed ")?;
    write!(f, "pack/{pack:020} or in large/) {problem}; ")?;
    write!(
        f,
        "put the object back from a copy, or archive the log to a new prefix {REMOVE_FIRST}"
    )?;
    // Most restores need only some entries, and would lose records with this option.
    if before > 0 {
        write!(f, "; if a restore fails on this entry, --last-entry {before} selects ")?;
        f.write_str("what the archive still has before it")?;
    }
    Ok(())
}

impl From<ringwal::Error> for Error {
    fn from(error: ringwal::Error) -> Error {
        Error::Log(error)
    }
}

impl std::error::Error for Error {}

//! Error messages and exit codes.
//!
//! 1. Code 1 is a failure of the data or the machine: damage, a failing or full disk, an
//!    unavailable backend, a log in use, or a failing standard stream.
//! 2. Code 2 is a bad request: an unknown option, a value out of range, or a path that is not a
//!    log, is unreadable, is occupied, or holds a log of a newer version or another kind. clap also
//!    uses 2. Once the command has begun to write, a failed system call is never a bad request.
//! 3. These rules are the same for every command. The help ([`crate::cli`]) lists the codes.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::process::ExitCode;

use ringwal::cli_support::has_made_change;
use ringwal::replication::ShardId;
use ringwal::{ConsumerError, Error, ReplicationError};

use crate::output::advice::shard_option;
use crate::util::system::{Limit, errno, has_errno, soft_limit};

/// Exit code of a failure of the data or the machine.
pub(crate) const FAILED: u8 = 1;
/// Exit code of a bad request.
pub(crate) const USAGE: u8 = 2;

const ANEW: &str = "ringwal follow --start-anew makes the new replica in place, and keeps this one";

/// Why the command fails.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The log returned an error.
    Log(Error),
    /// Standard input could not be read or does not have the stated framing.
    Input(io::Error),
    /// Standard output could not be written.
    Output(io::Error),
    /// The file of `tail --output` could not be written or examined.
    OutputFile(PathBuf, io::Error),
    /// Standard error could not be written.
    Messages(io::Error),
    /// A resource of the command itself could not be set up.
    Setup(&'static str, io::Error),
    /// A file could not be read or written.
    Raw(PathBuf, io::Error),
    /// A log returned something other than it acknowledged.
    Mismatch(String),
    /// An invariant was violated.
    Invariant(String),
    /// A signal ended the command before it had a result.
    Stopped(&'static str),
    /// The options contradict each other.
    Request(String),
    /// More records are lost than the user accepts.
    Loss(String),
    /// An error of the log, with a next step that only this command knows.
    Advised(String),
    /// A directory lacks one of its shards.
    MissingShard(String),
    /// A child process or one of several shards failed with this message.
    Passed { code: u8, is_evidence: bool, message: String },
}

impl Failure {
    /// A writer has removed records that the command had yet to read.
    pub(crate) fn overtaken(error: &Error, advice: &str) -> Failure {
        Failure::Advised(format!("{error}; the writer has overtaken this command, so {advice}"))
    }

    /// The same failure, with a message that names the shard.
    pub(crate) fn in_shard(self, shard: ShardId) -> Failure {
        let message = format!("shard {shard}: {self}");
        Failure::Passed { code: self.code(), is_evidence: self.is_evidence(), message }
    }

    /// Whether the failure indicates a damaged log, whose files should be kept for inspection.
    pub(crate) fn is_evidence(&self) -> bool {
        match self {
            Failure::Log(error) => matches!(error.root_cause(), Error::Corrupt(_)),
            Failure::Mismatch(_) => true,
            Failure::Passed { is_evidence, .. } => *is_evidence,
            _ => false,
        }
    }

    pub(crate) fn code(&self) -> u8 {
        match self {
            Failure::Log(error) => code_of(error),
            Failure::Raw(_, error) => code_of_path(error),
            Failure::Request(_) => USAGE,
            Failure::Passed { code, .. } => *code,
            _ => FAILED,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Log(error) => fmt_error(error.root_cause(), f),
            Failure::Input(error) => write!(f, "standard input: {error}{}", LimitHint(error)),
            Failure::Output(error) => write!(f, "standard output: {error}{}", LimitHint(error)),
            Failure::OutputFile(path, error) => write!(
                f,
                "{}: {error}{}; the next run prints the records that are not committed",
                path.display(),
                LimitHint(error)
            ),
            Failure::Messages(error) => write!(f, "standard error: {error}{}", LimitHint(error)),
            Failure::Setup(what, error) => write!(f, "{what}: {error}{}", LimitHint(error)),
            Failure::Raw(path, error) => {
                write!(f, "{}: {error}{}", path.display(), LimitHint(error))
            }
            Failure::Mismatch(what) => {
                write!(f, "the log does not hold what it acknowledged: {what}")
            }
            Failure::Invariant(what) => write!(f, "an invariant failed: {what}"),
            Failure::Stopped(reason) => write!(f, "stopped by {reason}"),
            Failure::Request(what)
            | Failure::Loss(what)
            | Failure::Advised(what)
            | Failure::MissingShard(what) => f.write_str(what),
            Failure::Passed { message, .. } => f.write_str(message),
        }
    }
}

/// The exit code of a command that gives a verdict.
pub(crate) fn exit_code(has_passed: bool) -> ExitCode {
    if has_passed { ExitCode::SUCCESS } else { ExitCode::from(FAILED) }
}

pub(crate) fn code_of(error: &Error) -> u8 {
    match error.root_cause() {
        Error::Option { .. }
        | Error::Consumer(
            ConsumerError::InvalidName { .. }
            | ConsumerError::NotFound { .. }
            | ConsumerError::OnLeader { .. }
            | ConsumerError::Taken { .. }
            | ConsumerError::TooMany { .. },
        )
        | Error::Replication(
            ReplicationError::IsReplica { .. }
            | ReplicationError::NotReplica { .. }
            | ReplicationError::OtherLog
            | ReplicationError::ShardCount { .. }
            | ReplicationError::Version { .. },
        )
        | Error::NotALog { .. }
        | Error::NotEmpty { .. }
        | Error::OtherKind { .. }
        | Error::OtherLabel { .. }
        | Error::OutOfRange { .. }
        | Error::UnsupportedVersion { .. } => USAGE,
        Error::Io { source, .. } => code_of_io(source),
        _ => FAILED,
    }
}

/// Returns 2 for operating-system errors that a different request could avoid, and otherwise 1.
fn code_of_io(error: &io::Error) -> u8 {
    use io::ErrorKind::{
        InvalidFilename, IsADirectory, NotADirectory, PermissionDenied, ResourceBusy,
    };
    match error.kind() {
        _ if has_made_change() => FAILED,
        // Replacing a mount point fails with `ResourceBusy`.
        PermissionDenied | NotADirectory | IsADirectory | InvalidFilename | ResourceBusy => USAGE,
        _ if has_errno(error, errno::SYMLINK_LOOP) => USAGE,
        _ => FAILED,
    }
}

/// Like [`code_of_io`], for a path that the user supplied.
fn code_of_path(error: &io::Error) -> u8 {
    match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::AlreadyExists if !has_made_change() => USAGE,
        _ => code_of_io(error),
    }
}

/// Formats a log error with command-line flags in place of builder option names.
fn fmt_error(error: &Error, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    match error {
        Error::Option { name, .. } => write!(f, "{error} ({})", flag(name)),
        Error::Consumer(ConsumerError::Lost { name, .. } | ConsumerError::Damaged { name, .. })
        | Error::Diverged { consumer: Some(name), .. }
        | Error::Unmatched { consumer: Some(name), .. } => {
            let shard = shard_option();
            write!(f, "{error} (ringwal consumers DIR{shard} --reset {name} --from SEQ|first)")
        }
        Error::Replication(ReplicationError::IsReplica { .. }) => {
            write!(f, "{error} (ringwal promote DIR{})", shard_option())
        }
        Error::Replication(ReplicationError::MissingRecords { missing, .. }) => {
            write!(f, "{error} (ringwal promote DIR{} --max-loss {missing})", shard_option())
        }
        Error::Replication(ReplicationError::Gap { .. }) => {
            write!(f, "{error} (--lag-bytes-max and --idle-max of ringwal ship); {ANEW}")
        }
        Error::Replication(ReplicationError::LateStart { .. } | ReplicationError::OtherLog) => {
            write!(f, "{error}; {ANEW}")
        }
        Error::Consumer(ConsumerError::OnLeader { name }) => {
            let shard = shard_option();
            write!(f, "{error} (ringwal consumers DIR{shard} --set {name} --from SEQ|first)")
        }
        Error::Consumer(ConsumerError::Taken { name, .. }) => {
            write!(f, "{error} (ringwal consumers DIR{} --remove {name})", shard_option())
        }
        Error::Import { .. } => write!(f, "{error} (--up-to-damage imports the records before it)"),
        Error::RecordTooLarge { .. } => {
            let option = "record_bytes_max";
            f.write_str(&error.to_string().replace(option, &flag(option)))
        }
        Error::LogFull { path, limit, reason } => {
            let option = "beyond_checkpoint";
            let reason = reason.replace(option, &flag(option));
            write!(f, "{}", Error::LogFull { path: path.clone(), limit: *limit, reason })
        }
        Error::Io { source, .. } => write!(f, "{error}{}", LimitHint(source)),
        Error::NoSpace { source, .. } => write!(f, "{error}{}", LimitHint(source)),
        other => write!(f, "{other}"),
    }
}

/// Names the process limit that caused an operating-system error, if there is one.
struct LimitHint<'a>(&'a io::Error);

impl fmt::Display for LimitHint<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The kernel shortens a write that crosses the limit, and rejects the next one.
        let is_cut = self.0.kind() == io::ErrorKind::WriteZero;
        if (is_cut || self.0.kind() == io::ErrorKind::FileTooLarge)
            && let Some(most) = soft_limit(Limit::FileBytes)
        {
            return write!(
                f,
                "; the file-size limit of this process is {most} bytes: raise it (ulimit -f, \
                 LimitFSIZE=)"
            );
        }
        if has_errno(self.0, errno::NO_DESCRIPTOR)
            && let Some(most) = soft_limit(Limit::Descriptors)
        {
            return write!(
                f,
                "; this process may have {most} files open: raise it (ulimit -n, LimitNOFILE=)"
            );
        }
        Ok(())
    }
}

/// The flag of an engine option.
fn flag(option: &str) -> String {
    match option {
        "batch_delay" => "--batch-delay-us".to_owned(),
        "queue_depth" => "--depth".to_owned(),
        other => format!("--{}", other.replace('_', "-")),
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::Log(error)
    }
}

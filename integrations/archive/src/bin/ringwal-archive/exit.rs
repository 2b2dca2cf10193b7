//! Failures and their exit codes, which mean the same as those of the `ringwal` command.

use std::io::{self, ErrorKind};
use std::path::Path;

use ringwal::ConsumerError;
use ringwal::cli_support::has_made_change;
use ringwal_archive::Error;

/// Exit code of a failure of the store, the data or the machine.
pub(crate) const FAILED: u8 = 1;
/// Exit code of a bad request.
pub(crate) const USAGE: u8 = 2;

/// Why the command fails.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) code: u8,
    pub(crate) message: String,
}

impl Failure {
    pub(crate) fn failed(message: impl Into<String>) -> Failure {
        Failure { code: FAILED, message: message.into() }
    }

    pub(crate) fn request(message: impl Into<String>) -> Failure {
        Failure { code: USAGE, message: message.into() }
    }

    /// An error of a path that the user named.
    pub(crate) fn of_path(action: &str, path: &Path, error: &io::Error) -> Failure {
        let is_request = error.kind() == ErrorKind::NotFound || is_bad_path(error);
        let message = format!("cannot {action} {}: {error}", path.display());
        Failure { code: if is_request { USAGE } else { FAILED }, message }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        let is_request =
            error.is_request() || matches!(&error, Error::Log(error) if is_bad_request(error));
        Failure { code: if is_request { USAGE } else { FAILED }, message: error.to_string() }
    }
}

impl From<ringwal::Error> for Failure {
    fn from(error: ringwal::Error) -> Failure {
        Error::Log(error).into()
    }
}

fn is_bad_request(error: &ringwal::Error) -> bool {
    use ringwal::Error as Log;
    match error.root_cause() {
        Log::Option { .. }
        | Log::Consumer(ConsumerError::InvalidName { .. } | ConsumerError::TooMany { .. })
        | Log::Replication(ringwal::ReplicationError::NotReplica { .. })
        | Log::NotALog { .. }
        | Log::NotEmpty { .. }
        | Log::OtherKind { .. }
        | Log::OtherLabel { .. }
        | Log::UnsupportedVersion { .. } => true,
        // Exit code 2 promises that nothing was changed.
        Log::Io { source, .. } => is_bad_path(source) && !has_made_change(),
        _ => false,
    }
}

fn is_bad_path(error: &io::Error) -> bool {
    use ErrorKind::{InvalidFilename, IsADirectory, NotADirectory, PermissionDenied};
    matches!(error.kind(), PermissionDenied | NotADirectory | IsADirectory | InvalidFilename)
}

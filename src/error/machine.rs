//! The errors of state machines.

use std::fmt;

use crate::seq::Seq;

/// Why an operation on a state machine failed; see [`Error::Machine`](crate::Error::Machine).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MachineError {
    /// A command or the state cannot be encoded, or comes back in another shape. The command was
    /// not applied; the snapshot was not completed.
    Encode {
        /// The codec's message, with a path such as `$.users[*].name`.
        reason: String,
    },
    /// A stored command or snapshot does not fit this program's types, has a field that they would
    /// lose, or made `apply` panic.
    Decode {
        /// The command's record, or the first record of the snapshot.
        seq: Seq,
        /// The codec's message, or the panic's.
        reason: String,
    },
    /// `apply` panicked. Its command was not logged, and every later call fails with this error.
    Panicked {
        /// The panic's message.
        message: String,
    },
    /// The log has a command of another version after its last snapshot, or a snapshot of a newer
    /// version.
    Version {
        /// The command's record, or the last record of the snapshot.
        seq: Seq,
        /// The version that wrote it.
        found: u32,
        /// This program's version.
        wanted: u32,
    },
    /// The log lacks a command, and has no complete snapshot that covers it.
    Missing {
        /// The first missing command. Commands are numbered from 1.
        command: u64,
    },
    /// The follower has not confirmed a command in time. The command is applied and durable here,
    /// but a failover may undo it.
    Unconfirmed {
        /// The follower's name.
        follower: String,
    },
    /// The option `check_replay` has found that a restart would give another state. The snapshot
    /// was not completed.
    Nondeterministic {
        /// Where the states differ, or why the replay failed.
        reason: String,
    },
    /// The state machine was called from inside its own `read` or `apply`. Nothing has changed.
    Reentrant,
}

impl fmt::Display for MachineError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MachineError::Encode { reason } => write!(
                f,
                "a value cannot be stored and read back: {reason:?}; correct its Serialize and \
                 Deserialize"
            ),
            MachineError::Decode { seq, reason } => write!(
                f,
                "record {seq} cannot be replayed: {reason:?}; open the log with the program that \
                 wrote it; to change the types, give new fields a #[serde(default)], and to \
                 remove one, close the log with that program and then raise VERSION"
            ),
            MachineError::Panicked { message } => write!(
                f,
                "apply panicked: {message:?}; its command was not logged, so close the state \
                 machine and open it again"
            ),
            MachineError::Version { seq, found, wanted } if found > wanted => write!(
                f,
                "record {seq} was written by version {found} of the state machine, and this is \
                 version {wanted}; run version {found} or a later one"
            ),
            MachineError::Version { seq, found, wanted } => write!(
                f,
                "record {seq} is a command of version {found} of the state machine, and this is \
                 version {wanted}; open the log with version {found} and close it, which takes a \
                 snapshot"
            ),
            MachineError::Missing { command } => write!(
                f,
                "the log lacks command {command}, and no complete snapshot covers it; repair the \
                 log from a copy or restore that, or run `ringwal salvage` to see what state is \
                 left"
            ),
            MachineError::Unconfirmed { follower } => write!(
                f,
                "follower {follower} has not confirmed the last change in time, so a failover may \
                 undo it; start the follower, or stop waiting for it with set_follower(None)"
            ),
            MachineError::Nondeterministic { reason } => write!(
                f,
                "replaying the commands gives another state: {reason:?}; apply must not depend on \
                 hash order, clocks, random numbers or fields that serde skips; a Clone that \
                 shares data, or a type that serializes equal values in several ways, can also be \
                 the cause"
            ),
            MachineError::Reentrant => write!(
                f,
                "a state machine was called from inside its own read or apply; make the call after \
                 that has returned"
            ),
        }
    }
}

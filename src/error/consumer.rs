//! The errors of named consumers.

use std::fmt;
use std::path::PathBuf;

use crate::seq::Seq;

/// The longest name of a consumer, in bytes.
pub(crate) const CONSUMER_NAME_BYTES_MAX: usize = 64;

/// Why an operation on a [`Consumer`](crate::Consumer) failed; see
/// [`Error::Consumer`](crate::Error::Consumer). None of these errors changes anything.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConsumerError {
    /// Records were freed before the consumer committed them. The consumer must be
    /// [reset](crate::Consumers::reset), or its sink must store a
    /// [later bookmark](crate::Consumers::bookmark_past).
    Lost {
        /// The consumer.
        name: String,
        /// The first missed record. If the log was also rewound, this is the first record in which
        /// the histories differ, or if the log no longer knows that, the first that it ever had.
        first_seq: Seq,
        /// The last missed record.
        last_seq: Seq,
    },
    /// The consumer is open, in this process or in another one.
    InUse {
        /// The consumer.
        name: String,
        /// The process that has it open, if that is known, as numbered in its own PID namespace.
        pid: Option<u32>,
    },
    /// The consumer's cursor file has vanished, or both its slots are damaged. The consumer must
    /// be [reset](crate::Consumers::reset) or removed.
    Damaged {
        /// The consumer.
        name: String,
        /// The cursor file.
        path: PathBuf,
    },
    /// The operation would remove records that the consumer still needs.
    Behind {
        /// The consumer.
        name: String,
    },
    /// No consumer has this name.
    NotFound {
        /// The name that was given.
        name: String,
    },
    /// The name is not allowed; see [`Consumers::open`](crate::Consumers::open).
    InvalidName {
        /// The name that was given, shortened if it is long.
        name: String,
    },
    /// The bytes are not those of a [`Bookmark`](crate::Bookmark) that this version reads.
    InvalidBookmark {
        /// The cause and the next step.
        reason: String,
    },
    /// The log already has the maximum number of consumers.
    TooMany {
        /// That number.
        limit: usize,
    },
    /// The log is a replica, and the name is that of a consumer of its leader. A new consumer would
    /// repeat what that one has committed, so it is created only with an explicit
    /// [`start`](crate::ConsumerOptions::start).
    OnLeader {
        /// The consumer.
        name: String,
    },
    /// The consumer is a follower whose replica the log could not continue when it last connected.
    /// Only [`Consumers::list`](crate::Consumers::list) reports this, until a follower of that name
    /// connects.
    Refused {
        /// The consumer.
        name: String,
    },
    /// The name is in use by another kind of consumer, or by another archive. Moving its cursor
    /// would release the records that this owner still needs.
    Taken {
        /// The consumer.
        name: String,
        /// Who uses it, in words, such as "a follower".
        owner: &'static str,
    },
    /// A new position is after a record that this process cannot prove durable, even after a short
    /// wait. Power loss could keep the position, and give that record's number to another.
    NotDurable {
        /// The record before the position.
        seq: Seq,
        /// The last record that is known to be durable.
        durable_seq: Seq,
    },
}

impl ConsumerError {
    /// The part of the message of `InUse` that is also true if another process prints it.
    pub(crate) fn in_use_by(name: &str, pid: u32) -> String {
        format!(
            "consumer {name} is in use by process {pid} of its own container or host; close it \
             there first"
        )
    }
}

impl fmt::Display for ConsumerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ConsumerError::Lost { name, first_seq, last_seq } => write!(
                f,
                "consumer {name} missed records {first_seq} to {last_seq}, which are no longer in \
                 the log; reset the consumer to continue without them, or if its sink stores a \
                 bookmark, replace that; empty a mirror of a store or streams first"
            ),
            ConsumerError::InUse { name, pid: Some(pid) } => {
                f.write_str(&ConsumerError::in_use_by(name, *pid))?;
                if *pid == std::process::id() {
                    f.write_str(
                        "; this process has the same id, so look for its user in another \
                         container; if there is none, close it in this program, where a \
                         `Consumer`, a `Feed` or an `Archiver` keeps the lock until it is dropped, \
                         and a `WalShipper` while that follower is connected",
                    )?;
                }
                Ok(())
            }
            ConsumerError::InUse { name, pid: None } => {
                write!(f, "consumer {name} is in use; close it first")
            }
            ConsumerError::Damaged { name, path } => write!(
                f,
                "the cursor file {} is damaged or has vanished; reset consumer {name} to the \
                 record at which it should continue, or if nothing uses it, remove the consumer",
                path.display()
            ),
            ConsumerError::Behind { name } => write!(
                f,
                "consumer {name} still needs records that this would remove; wait until it has \
                 committed them, or if it can do without them, reset or remove it"
            ),
            ConsumerError::NotFound { name } => {
                write!(f, "there is no consumer {name}; list the consumers to see their names")
            }
            ConsumerError::InvalidName { name } => write!(
                f,
                "{name:?} is not a consumer name; use 1 to {CONSUMER_NAME_BYTES_MAX} of the \
                 characters a-z, 0-9, '-', '_' and '.', starting with a letter or a digit"
            ),
            ConsumerError::InvalidBookmark { reason } => {
                write!(f, "the bookmark cannot be read: {reason}")
            }
            ConsumerError::TooMany { limit } => write!(
                f,
                "the log has {limit} consumers, which is the limit; find one that nothing uses any \
                 more, and remove it first"
            ),
            ConsumerError::Refused { name } => write!(
                f,
                "follower {name} has stopped, because this log cannot continue its replica; see \
                 its own message for the next step, such as `ringwal follow --start-anew`"
            ),
            ConsumerError::Taken { name, owner } => write!(
                f,
                "consumer {name} belongs to {owner}, whose records this would release; use another \
                 name, or if that is retired, remove the consumer first"
            ),
            ConsumerError::NotDurable { seq, durable_seq } => write!(
                f,
                "record {seq} is not known to be durable, so no consumer can begin after it; begin \
                 at record {} or earlier, or try again once the writer has synced it, or if that \
                 was killed, once the log has been opened (`ringwal recover`)",
                durable_seq.next()
            ),
            ConsumerError::OnLeader { name } => write!(
                f,
                "this log is a replica, and consumer {name} belongs to its leader; run it there, \
                 or, to read here as well, use another name or create it with an explicit start"
            ),
        }
    }
}

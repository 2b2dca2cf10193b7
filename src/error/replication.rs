//! The errors of feeds, replicas and log shipping.

use std::fmt;
use std::path::PathBuf;

use crate::seq::Seq;

/// Why a copy of a log cannot be read, written or continued; see
/// [`Error::Replication`](crate::Error::Replication). None of these errors removes a record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReplicationError {
    /// The log is a replica, so it cannot be opened for writing until it is promoted.
    IsReplica {
        /// The log's directory.
        path: PathBuf,
    },
    /// The directory holds no replica.
    NotReplica {
        /// The directory.
        path: PathBuf,
    },
    /// The replica started after its leader's first record, and has not yet reached a point at
    /// which its content is whole.
    Incomplete {
        /// The replica's directory.
        path: PathBuf,
    },
    /// The replica was not promoted, because it is known to lack more records of its leader than
    /// the caller allows.
    MissingRecords {
        /// The replica's last record.
        last_seq: Seq,
        /// How many records the leader is known to have had after it.
        missing: u64,
    },
    /// An incomplete replica began under another leader, after the first record of this one. It
    /// lacks records that this leader still needs, and cannot fetch them.
    LateStart {
        /// The replica's first record.
        start_seq: Seq,
        /// The log's first record.
        first_seq: Seq,
    },
    /// `truncate_after` has removed records that the copy has.
    Rewound {
        /// The last record that the truncation kept.
        seq: Seq,
    },
    /// The log has freed records that the copy needs, or the record with which the two could be
    /// compared.
    Gap {
        /// The copy's next record.
        next_seq: Seq,
        /// The log's first record.
        first_seq: Seq,
    },
    /// The copy has records that the log lacks, and no truncation is known to have removed them.
    Diverged {
        /// The copy's last record.
        seq: Seq,
        /// The last record that both have, if one is known.
        last_common: Option<Seq>,
    },
    /// The copy knows that a replica was promoted in this log's place.
    Superseded {
        /// The last record that the copy and the log both have. The log's side may not know it.
        last_common: Option<Seq>,
    },
    /// The leader serves another log or shard than the one that the replica copies. A
    /// [salvaged](crate::manual::recovery#after-a-salvage) log or an excerpt counts as another.
    OtherLog,
    /// The peer uses another version of the protocol.
    Version {
        /// The peer's version.
        found: u8,
        /// This crate's version.
        supported: u8,
    },
    /// The peer sent bytes that are not a valid message.
    Protocol {
        /// What was wrong with them.
        reason: String,
    },
    /// The connection was closed, failed or timed out, or the leader is not ready. A new connection
    /// may succeed.
    Connection {
        /// What happened.
        reason: String,
    },
    /// The leader cannot serve this follower.
    Refused {
        /// The leader's error, with control characters escaped.
        reason: String,
    },
    /// The directory was created with another number of shards.
    ShardCount {
        /// The directory.
        path: PathBuf,
        /// The number of shards that it was created with.
        found: u16,
        /// The number that was asked for.
        wanted: u16,
    },
}

impl fmt::Display for ReplicationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ReplicationError::IsReplica { path } => write!(
                f,
                "{} is a replica, which only its follower may write; use its leader; or, to \
                 replace that leader, stop it and the follower, and promote the replica",
                path.display()
            ),
            ReplicationError::NotReplica { path } => write!(
                f,
                "{} is not a replica, or was already promoted; a new replica needs a new or an \
                 empty directory, and a former leader must be demoted before it can follow",
                path.display()
            ),
            ReplicationError::Incomplete { path } => write!(
                f,
                "the replica {} is incomplete; let its follower catch up with the leader first; \
                 if the leader is lost, use another replica, a backup or the archive",
                path.display()
            ),
            ReplicationError::MissingRecords { last_seq, missing } => write!(
                f,
                "the replica lacks at least {missing} record{} of its leader ({} to {}), so it was \
                 not promoted; if the old leader or an archive still has them, fetch them and \
                 promote again (see \"Failing over\" in the manual); otherwise give them up by \
                 allowing that loss",
                if *missing == 1 { "" } else { "s" },
                last_seq.next(),
                last_seq.get().saturating_add(*missing)
            ),
            ReplicationError::LateStart { start_seq, first_seq } => write!(
                f,
                "the replica cannot become complete: it begins at record {start_seq}, and the log \
                 that it now follows begins at record {first_seq}; start a new replica in an empty \
                 directory"
            ),
            ReplicationError::Rewound { seq } => {
                write!(f, "the log was truncated after record {seq}; rewind the copy to it")
            }
            ReplicationError::Gap { next_seq, first_seq } => write!(
                f,
                "the replica needs record {next_seq} and the one before it, but the leader now \
                 begins at record {first_seq}; keep this replica elsewhere, and start a new \
                 replica in an empty directory; if this one had a consumer on the leader, raise \
                 the limits in the shipper's options"
            ),
            ReplicationError::Diverged { seq, last_common: Some(common) } => write!(
                f,
                "the replica has diverged from its leader: the last common record is {common}, \
                 and the leader lacks the replica's records {} to {seq}; to follow this leader, \
                 back the replica up and rewind it to record {common}; if it has a later \
                 checkpoint, snapshot or compaction, follow into an empty directory instead; to \
                 keep its records in place of the leader's later ones, stop the leader, and \
                 promote the replica",
                common.next()
            ),
            ReplicationError::Diverged { seq, last_common: None } => write!(
                f,
                "the replica has diverged from its leader: it ends at record {seq}, and the two \
                 have no record in common; to follow this leader, start a new replica in an empty \
                 directory; or stop the leader, and promote the replica to keep its records in \
                 place of the leader's"
            ),
            ReplicationError::Superseded { last_common: Some(common) } => write!(
                f,
                "the leader is superseded: the replica knows of a promotion that the leader's \
                 history lacks, and their last common record is {common}; if another log leads \
                 now, follow that one, and stop and demote this leader; if not, back the replica \
                 up and rewind it to record {common}; if it has a later checkpoint, snapshot or \
                 compaction, follow into an empty directory instead"
            ),
            ReplicationError::Superseded { last_common: None } => f.write_str(
                "this log is superseded: a copy of it knows that a replica was promoted in its \
                 place; stop writing to this log, and demote it",
            ),
            ReplicationError::OtherLog => f.write_str(
                "the leader serves another log than the one that this replica copies; check the \
                 leader's directory and the shard, and whether one of the two was salvaged or \
                 edited, or is an excerpt of an archive; to copy that other log, follow into an \
                 empty directory, and keep this replica, which may have records that the leader \
                 lacks",
            ),
            ReplicationError::Version { found, supported } => write!(
                f,
                "the peer uses version {found} of the shipping protocol, and this ringwal uses \
                 {supported}; upgrade the older of the two"
            ),
            ReplicationError::Protocol { reason } => write!(
                f,
                "the peer does not follow the shipping protocol: {reason}; check that nothing \
                 else, such as a login script, writes to the connection"
            ),
            ReplicationError::Connection { reason } => {
                write!(f, "the connection ended: {reason}; connect again")
            }
            ReplicationError::Refused { reason } => write!(f, "the leader refused: {reason}"),
            ReplicationError::ShardCount { path, found, wanted } => write!(
                f,
                "the shard count of {} is {found}, not {wanted}; open it with {found}, because \
                 another count would send keys to other shards",
                path.display()
            ),
        }
    }
}

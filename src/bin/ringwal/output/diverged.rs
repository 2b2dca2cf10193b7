//! The advice for a replica that has diverged from its leader, refuses a superseded one, or comes
//! to a new one too late.
//!
//! The library's message must cover every replica. This one names only commands that work for the
//! replica at hand.

use ringwal::ReplicationError::{Diverged, Gap, Superseded};
use ringwal::replication::Replica;
use ringwal::{Error, Seq};

use crate::output::advice::shard_option;
use crate::output::exit::Failure;

const REPLACE: &str = "start a new replica with --start-anew, which keeps this one";

/// The failure for `error`, if it is one of these three. `name` is the follower's.
pub(crate) fn explain(error: &Error, replica: &Replica, name: &str) -> Option<Failure> {
    let shard = shard_option();
    let message = match *error.root_cause() {
        Error::Replication(Diverged { seq, last_common }) => {
            let cause = match last_common {
                Some(common) => format!(
                    "the last common record is {common}, and the leader lacks the replica's \
                     records {} to {seq}",
                    common.next()
                ),
                None => format!("it ends at record {seq}, and the two have no record in common"),
            };
            let mut message = format!(
                "the replica has diverged from its leader: {cause}; to follow this leader, {}",
                way_back(replica, last_common)
            );
            if replica.is_complete() {
                message += &format!(
                    "; to keep the replica's records in place of the leader's, stop the leader, \
                     and promote the replica (ringwal promote DIR{shard})"
                );
            }
            message
        }
        Error::Replication(Superseded { last_common: Some(common) }) => format!(
            "the leader is superseded: the replica knows that another log was promoted in its \
             place, and their last common record is {common}; if that log leads now, follow it, \
             and stop and demote this leader (ringwal demote LEADER{shard}); to follow this leader \
             anyway, {}",
            way_back(replica, Some(common))
        ),
        // No limit has caused this gap, as when a former leader follows for the first time.
        Error::Replication(Gap { next_seq, first_seq })
            if matches!(replica.is_named(name), Ok(false)) =>
        {
            format!(
                "the replica needs record {next_seq} and the one before it, but the leader now \
                 begins at record {first_seq}; a leader keeps records only for its consumers, and \
                 this replica has not been following as {name}; {REPLACE}"
            )
        }
        _ => return None,
    };
    Some(Failure::Loss(message))
}

/// How the replica can follow its leader again, without destroying the records that only it has.
fn way_back(replica: &Replica, last_common: Option<Seq>) -> String {
    let Some(common) = last_common else { return REPLACE.to_owned() };
    let shard = shard_option();
    match replica.rewind_target(common) {
        // An incomplete replica cannot be backed up.
        Ok(Some(seq)) if replica.is_complete() => format!(
            "back the replica up and rewind it (ringwal backup DIR COPY{shard}, then ringwal \
             follow DIR{shard} --rewind-to {seq})"
        ),
        Ok(None) => format!(
            "{REPLACE}, because a later checkpoint, snapshot, compaction or truncation rules out a \
             rewind"
        ),
        _ => REPLACE.to_owned(),
    }
}

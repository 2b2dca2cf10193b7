//! The damage that [`RecoveryPolicy::TolerateTail`] refuses in a log that compacts.
//!
//! That policy gives up the newest changes, and leaves an earlier state of the log. But a
//! compaction or a snapshot repeats the oldest data at the end of the log, and frees the originals.
//! Cutting such a batch for one bad byte can cost every key of a store, where a salvage loses one.

use std::sync::Arc;

use super::report::RecoveryPolicy;
use crate::error::Corruption;
use crate::format::State;
use crate::kind::Kind;

/// The policy for the end of a log from record `first_missing` on. `opened_as` stands in for a kind
/// that `state` does not have.
pub(super) fn policy_for(
    asked: RecoveryPolicy,
    state: &State,
    opened_as: Option<Kind>,
    first_missing: u64,
) -> RecoveryPolicy {
    let compacts = state.kind.or(opened_as).is_some_and(Kind::compacts);
    match compacts && first_missing <= state.last_copy() {
        true => RecoveryPolicy::Strict,
        false => asked,
    }
}

/// Explains why the policy that was asked for has not applied to `damage`.
pub(super) fn not_tolerated(damage: Corruption) -> Corruption {
    let remedy = format!(
        "the damage is not tolerated, because records {} to {} may be the only copy of older data; \
         nothing was changed: take the records from a copy with `ringwal repair`, or salvage the \
         rest into a new log",
        damage.first_seq, damage.last_seq
    );
    Corruption { remedy: Some(Arc::new(remedy)), ..damage }
}

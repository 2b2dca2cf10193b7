//! What becomes of a cursor when it moves: to another position, or into a copy of the log.

use crate::clock::Clock;
use crate::engine::read::position::Position;
use crate::format::{
    Branch, Confirmation, CopyState, Cursor, EpochLink, Exempt, KnownCuts, Owner, Standing, State,
    Trail,
};
use crate::seq::Seq;

pub(super) fn position_of(cursor: &Cursor) -> Position {
    let seq = Seq::new(cursor.seq);
    match cursor.standing() {
        Standing::Parted { .. } => Position::unmatched(seq, cursor.crc),
        _ => Position { seq, time_nanos: cursor.time_nanos, crc: cursor.crc },
    }
}

/// Returns `cursor` committed now at `position`, which has survived `cuts`, and which a history
/// with this trail contained.
pub(super) fn cursor_at(
    cursor: Cursor,
    position: Position,
    cuts: KnownCuts,
    trail: Trail,
) -> Cursor {
    let Position { seq, time_nanos, crc } = position;
    let committed_nanos = Clock::start().now_nanos();
    let exempt = match cursor.exempt {
        // Otherwise a cut or a reset would exempt records from the limits a second time.
        Exempt::UpTo(end) if seq >= end => Exempt::None,
        exempt => exempt,
    };
    let cursor = Cursor { exempt, is_carried_over: false, ..cursor };
    Cursor { seq: seq.get(), time_nanos, crc, cuts, trail, committed_nanos, ..cursor }
        .with_copy(|copy| copy.is_refused = false)
}

/// Returns a copied `cursor` as it begins in a log that has `state` and ends at `last_seq`.
pub(super) fn begun_in(cursor: &Cursor, state: &State, last_seq: Seq) -> Cursor {
    let cuts = KnownCuts::of(&state.cuts);
    let exempt = Exempt::up_to(last_seq);
    if !cursor.is_of_copy() {
        let trail = attached(cursor.trail, state);
        // A higher count would hide the copy's own cuts.
        return Cursor { cuts: cursor.cuts.min(cuts), trail, exempt, ..*cursor };
    }
    // A copy of unknown kind may be a follower that never connects, so it keeps its limits.
    let is_awaited = !matches!(cursor.owner, Owner::Unknown { .. });
    Cursor {
        seq: state.first_seq - 1,
        cuts,
        committed_nanos: Clock::start().now_nanos(),
        exempt: if is_awaited { Exempt::UntilConnected } else { exempt },
        ..cursor.for_copy()
    }
}

/// Gives the epoch of `state` to a `trail` that was made before the log had a history. Without an
/// epoch, a cut before the next commit would leave no record known to be common.
fn attached(trail: Trail, state: &State) -> Trail {
    // An empty history has the id 0.
    let epoch = (state.epoch() != 0).then_some(EpochLink { id: state.epoch(), after: 0 });
    match (trail.branch(), trail.links()) {
        (Branch::New, _) => Trail::of(epoch.as_slice()),
        (parted @ Branch::Parted { .. }, []) => Trail::on(parted, epoch.as_slice()),
        _ => trail,
    }
}

impl Cursor {
    /// The part of the cursor that means something in a copy of the log.
    pub(crate) fn for_copy(&self) -> Cursor {
        if !self.is_of_copy() {
            return Cursor { generation: 0, exempt: Exempt::None, is_carried_over: true, ..*self };
        }
        // An archive knows its own position, and may be behind the cursor or a new one.
        let copy = CopyState { confirmation: Confirmation::Unconfirmed, ..CopyState::default() };
        Cursor {
            owner: match self.owner {
                Owner::Archiver { .. } => Owner::Archiver { copy, archive: None },
                Owner::Follower { has_consumers, .. } => Owner::Follower { copy, has_consumers },
                _ => Owner::Unknown { copy, is_copy: true },
            },
            lag_bytes_max: self.lag_bytes_max,
            idle_nanos_max: self.idle_nanos_max,
            is_lag_chosen: self.is_lag_chosen,
            is_idle_chosen: self.is_idle_chosen,
            is_carried_over: true,
            ..Cursor::default()
        }
    }

    /// This cursor for a new log that has its records only up to `after`, and none of its epochs.
    pub(crate) fn parted_after(&self, after: Seq) -> Cursor {
        Cursor {
            seq: self.seq.max(after.next().get()),
            time_nanos: 0,
            trail: Trail::on(Branch::Parted { after }, &[]),
            ..*self
        }
    }
}

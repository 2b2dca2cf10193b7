//! [`CursorFilter`]: decides which moves of the leader's cursors a replica stores.
//!
//! A consumer continues from its cursor after a promotion, so each of its moves is stored. Another
//! follower or an archiver knows its own position, and its cursor only holds records for it. An
//! earlier position holds those too. Storing each move would cost every follower a sync for every
//! other one, so the replica keeps the earlier position until:
//!
//! 1. anything but a move forward happens to the cursor;
//! 2. the leader's first record reaches it, because a lost cursor holds nothing;
//! 3. it wastes a noticeable part of a limit, because a cursor over its limit holds nothing; or
//! 4. the session ends.
//!
//! Threading: one owner.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::engine::consumer::cursor_file::Cursors;
use crate::engine::consumer::limits::bytes_after;
use crate::engine::copy::replica::Replica;
use crate::engine::manifest::summary::RetentionPoint;
use crate::engine::read::tail::Span;
use crate::format::Cursor;
use crate::seq::Seq;

/// An earlier position may waste one part in this many of each limit.
const LIMIT_PARTS: u64 = 16;
/// The most bytes that it may hold needlessly, whatever the limit.
const WASTED_BYTES_MAX: u64 = 64 << 20;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct CursorFilter {
    /// The cursors as they last arrived, and as they were last passed on to be stored.
    newest: Option<Cursors>,
    stored: Option<Cursors>,
    stored_at: BTreeMap<String, Instant>,
    leader_first_seq: Seq,
    /// When to look again without news; `None` while everything is stored.
    check_at: Option<Instant>,
}

impl CursorFilter {
    /// Takes the cursors and the point of an update. Returns the cursors to store before the point
    /// is applied, unless those that were last returned will do.
    pub(super) fn select(
        &mut self,
        replica: &Replica,
        cursors: Option<Cursors>,
        point: Option<&RetentionPoint>,
    ) -> Option<Cursors> {
        let is_due = self.check_at.is_some_and(|at| at <= Instant::now());
        if cursors.is_some() {
            self.newest = cursors;
        } else if point.is_none() && !is_due {
            return None;
        }
        if let Some(point) = point {
            self.leader_first_seq = point.first_seq;
        }
        let mut selected = self.newest.clone()?;
        self.stored_at.retain(|name, _| selected.contains_key(name));
        self.check_at = None;
        for (name, cursor) in &mut selected {
            let stored = self.stored.as_ref().and_then(|stored| *stored.get(name)?);
            if stored == *cursor {
                continue;
            }
            let age = match self.stored_at.get(name) {
                Some(at) if replica.has_clock() => at.elapsed(),
                _ => Duration::ZERO,
            };
            if let (Some(old), Some(new)) = (&stored, &*cursor)
                && self.may_keep(old, new, age, replica.segments())
            {
                *cursor = stored;
                // Time passes, and a replica that lags learns only later how far a cursor moved.
                if replica.has_clock() {
                    self.check_at = Some(Instant::now() + CHECK_INTERVAL);
                }
            } else {
                self.stored_at.insert(name.clone(), Instant::now());
            }
        }
        self.pass_on(selected)
    }

    /// The newest cursors, if any of their moves was left out.
    pub(super) fn rest(&mut self) -> Option<Cursors> {
        self.pass_on(self.newest.clone()?)
    }

    fn pass_on(&mut self, cursors: Cursors) -> Option<Cursors> {
        if self.stored.as_ref() == Some(&cursors) {
            return None;
        }
        self.stored = Some(cursors.clone());
        Some(cursors)
    }

    /// Whether `old`, which was stored `age` ago, can stand in for `new`.
    fn may_keep(&self, old: &Cursor, new: &Cursor, age: Duration, segments: &[Span]) -> bool {
        let Cursor { generation, seq, time_nanos, crc, committed_nanos, .. } = *new;
        let moved = Cursor { generation, seq, time_nanos, crc, committed_nanos, ..*old };
        if !new.is_of_copy() || moved != *new || new.seq < old.seq {
            return false;
        }
        // A cursor just before the first record is not lost yet, but any replica may take its name.
        if old.seq < self.leader_first_seq.get() {
            return false;
        }
        let held_by = |cursor: &Cursor| bytes_after(Seq::new(cursor.seq), segments);
        let wasted_bytes = held_by(old) - held_by(new);
        // The age counts too: a copy that has caught up is never idle, but its earlier position is.
        let between = Duration::from_nanos(new.committed_nanos.saturating_sub(old.committed_nanos));
        wasted_bytes < WASTED_BYTES_MAX.min(new.lag_bytes_max / LIMIT_PARTS)
            && age.max(between) < Duration::from_nanos(new.idle_nanos_max / LIMIT_PARTS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::{Confirmation, CopyState, KnownCuts, Owner};

    #[test]
    fn an_earlier_position_stands_in_only_while_it_holds_the_records_of_a_copy() {
        let segments = [Span { first_seq: Seq::FIRST, last_seq: Seq::new(1000), bytes: 1000 }];
        let may_keep = |old, new, age_nanos, first_seq| {
            let filter =
                CursorFilter { leader_first_seq: Seq::new(first_seq), ..Default::default() };
            filter.may_keep(&old, &new, Duration::from_nanos(age_nanos), &segments)
        };
        let limited = Cursor { lag_bytes_max: 1600, idle_nanos_max: 1600, ..Cursor::default() };
        let owner = Owner::Follower { copy: CopyState::default(), has_consumers: false };
        let old = Cursor { owner, seq: 10, ..limited };
        let new = Cursor { seq: 109, committed_nanos: 99, generation: 7, crc: 7, ..old };
        assert!(may_keep(old, new, 99, 10));
        assert!(!may_keep(old, new, 100, 10));
        assert!(!may_keep(old, new, 99, 11));
        for changed in [
            Cursor { seq: 9, ..new },
            Cursor { seq: 110, ..new },
            Cursor { committed_nanos: 100, ..new },
            new.with_copy(|copy| copy.confirmation = Confirmation::Unconfirmed),
            Cursor { lag_bytes_max: 3200, ..new },
            Cursor { cuts: KnownCuts::First(1), ..new },
        ] {
            assert!(!may_keep(old, changed, 0, 1), "{changed:?}");
        }
        for owner in [Owner::Application { placed_after: None }, Owner::default()] {
            assert!(!may_keep(Cursor { owner, ..old }, Cursor { owner, ..new }, 0, 1));
        }
    }
}

//! The stall detector: the ring thread checks that the wait list makes progress.
//!
//! A future that was woken and is not polled would stop the log: all others wait behind it, and it
//! may wait for one of them, as in a loop over `select!`. So while somebody waits, the ring thread
//! looks ten times a second. If the log has had nothing to do since the last look, and nobody has
//! come who was woken, the turn is over: the next one is woken, then two more, then four.
//!
//! A task that is only slow is not passed over for ever: whose turn was ended gets twice the time
//! for the next one.

use std::time::{Duration, Instant};

/// How often the ring thread looks.
pub(super) const LOOK_EVERY: Duration = Duration::from_millis(100);
/// The time for one turn doubles so often: all others wait for it.
const DOUBLINGS_MAX: u32 = 3;

#[derive(Debug, Default)]
pub(super) struct StallDetector {
    is_on: bool,
    next_look: Option<Instant>,
    /// The ticket of the last one who was woken.
    pub(super) woken: u64,
    /// Somebody has come who was woken.
    has_come: bool,
    /// At how many looks in a row nothing had happened.
    idle_looks: u32,
    /// How many were woken at the last of them.
    nudged: usize,
    /// Whose turn was ended last, and how often in a row.
    late: Option<(u64, u32)>,
}

impl StallDetector {
    /// The one with this ticket tries again, or leaves.
    pub(super) fn came(&mut self, ticket: u64) {
        self.has_come |= ticket <= self.woken;
    }

    /// Begins to look, and returns whether that is new.
    pub(super) fn begin(&mut self) -> bool {
        !std::mem::replace(&mut self.is_on, true)
    }

    pub(super) fn is_on(&self) -> bool {
        self.is_on
    }

    /// When to look again.
    pub(super) fn next_look(&self) -> Option<Instant> {
        self.next_look
    }

    /// Looks at a line with this turn, in which somebody waits or not. The log `rests` if it has
    /// nothing to do. Returns how many to wake because those who were woken before them do not
    /// come; then the turn is over.
    pub(super) fn look(
        &mut self,
        now: Instant,
        rests: bool,
        (turn, is_empty): (Option<u64>, bool),
    ) -> usize {
        if self.next_look.is_some_and(|at| now < at) {
            return 0;
        }
        if turn.is_none() && is_empty {
            *self =
                StallDetector { woken: self.woken, late: self.late, ..StallDetector::default() };
            return 0;
        }
        self.next_look = Some(now + LOOK_EVERY);
        if !rests || std::mem::take(&mut self.has_come) {
            (self.idle_looks, self.nudged) = (0, 0);
            return 0;
        }
        self.idle_looks += 1;
        let ended = self.late.filter(|(ticket, _)| turn == Some(*ticket));
        let times = ended.map_or(0, |(_, times)| times);
        if self.idle_looks <= 1 << times {
            return 0;
        }
        if let Some(turn) = turn {
            self.late = Some((turn, (times + 1).min(DOUBLINGS_MAX)));
        }
        self.nudged = self.nudged.saturating_mul(2).max(1);
        self.nudged
    }
}

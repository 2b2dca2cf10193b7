//! The state of the ring thread, as appenders see it.
//!
//! ```text
//!             nothing is due             a batch is due later
//!   Asleep <─────────────────── Awake ───────────────────> Timed
//!      │                        ^   ^                        │
//!      │ an appender wakes it   │   │ checks the queue       │ an appender wakes it
//!      └────────────────────────┘   └──────── Woken <────────┘
//! ```
//!
//! It also counts as awake while the pipeline is full, because each completion makes it check the
//! queue.

/// The ring thread sets its state under the queue lock, in the same critical section in which it
/// checks the queue. So no wake-up is lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum RingState {
    /// It will check the queue without being woken.
    #[default]
    Awake,
    /// It must be woken for a due batch.
    Asleep,
    /// Like `Asleep`, but with a timer for the end of the commit delay.
    Timed,
    /// It was woken before its timer expired. No other timer is needed.
    Woken,
}

impl RingState {
    /// Whether an appender must wake it for a due batch.
    pub(super) fn is_asleep(self) -> bool {
        matches!(self, RingState::Asleep | RingState::Timed)
    }

    /// Whether it will check the open batch when the delay ends.
    pub(super) fn has_timer(self) -> bool {
        matches!(self, RingState::Timed | RingState::Woken)
    }

    /// Records a wake-up. Returns whether the caller must deliver it.
    pub(super) fn wake(&mut self) -> bool {
        let (next, is_needed) = match *self {
            RingState::Asleep => (RingState::Awake, true),
            RingState::Timed => (RingState::Woken, true),
            awake => (awake, false),
        };
        *self = next;
        is_needed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_appender_wakes_the_ring_thread_and_its_timer_remains() {
        for (ring, is_asleep, has_timer, woken) in [
            (RingState::Awake, false, false, RingState::Awake),
            (RingState::Asleep, true, false, RingState::Awake),
            (RingState::Timed, true, true, RingState::Woken),
            (RingState::Woken, false, true, RingState::Woken),
        ] {
            assert_eq!((ring.is_asleep(), ring.has_timer()), (is_asleep, has_timer), "{ring:?}");
            let mut next = ring;
            assert_eq!(next.wake(), is_asleep, "{ring:?}");
            assert_eq!(next, woken, "{ring:?}");
            assert!(!next.wake(), "{ring:?}: once is enough");
            assert_eq!(next.has_timer(), has_timer, "{ring:?}");
        }
    }
}

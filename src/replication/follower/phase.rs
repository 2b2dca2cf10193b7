//! The phase of a connected follower, and why it always confirms what it has.
//!
//! To *confirm* is to sync, and to send the leader the durable position. A follower that has caught
//! up confirms each update. One that is behind lets several share a sync, until their *deadline*.
//! The [`Phase`] names the follower's next step, which `Session::run` takes:
//!
//! | phase | next step |
//! |---|---|
//! | `Confirmed` | waits for an update, and writes it |
//! | `Lagging` | the same, but in a stream it waits only until the deadline |
//! | `Gathering` | writes an update that has already arrived, so that it shares the next sync |
//! | `Written` | reports progress, and opens the stream's window, without a sync |
//! | `Prefetched` | reports progress; the next update was requested before this one was written |
//! | `Due` | syncs, reports progress, and confirms |
//! | `Draining` | waits for the update that it has requested, and writes it |
//! | `Closing` | syncs, and confirms with the last message of the session |
//!
//! An update is a *backlog* if the leader has more, and neither the deadline nor the limit of
//! unsynced bytes is reached. Any other is *urgent*. The first phase is `Confirmed`:
//!
//! | from | event | the next update | to |
//! |---|---|---|---|
//! | `Confirmed`, `Lagging` | backlog | has arrived | `Lagging` |
//! | | | will be streamed | `Written` |
//! | | | needs a request | `Prefetched` |
//! | | urgent | has arrived | `Gathering` |
//! | | | has not | `Due` |
//! | `Gathering` | backlog, urgent | has arrived | `Gathering` |
//! | | | has not | `Due` |
//! | `Confirmed`, `Lagging`, `Gathering` | rewound | | `Confirmed` |
//! | `Lagging` | deadline | | `Due` |
//! | `Written`, `Prefetched` | continue | | `Lagging` |
//! | `Due` | continue | | `Confirmed` |
//! | `Written`, `Due` | stop | | `Closing` |
//! | `Prefetched` | stop | | `Draining` |
//! | `Draining` | backlog, urgent | | `Closing` |
//! | | rewound | | `Draining` |
//!
//! A connected follower always confirms what it has, because:
//!
//! - F1 Only `Confirmed` waits for a leader that may have nothing to send. It follows `Due`, or a
//!   rewind, which syncs and sends the new position. A session also begins with those two steps.
//! - F2 The oldest unsynced update sets the deadline, and only a sync clears it. From then on, each
//!   update is urgent, and `Lagging` no longer waits for a stream.
//! - F3 `Gathering` ends, because "has arrived" covers only the messages that were there with the
//!   first update of their group. The leader cannot add to them.
//! - F4 Without a stream, the follower cannot send while a request is open. But it prefetches only
//!   what the leader already has, and the time for a transfer counts toward the deadline. So on a
//!   slow link, it confirms each update before it requests the next.
//! - F5 A session succeeds only through `Closing`. After an error, the next session confirms (F1).

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Confirmed,
    Lagging,
    Gathering,
    Written,
    Prefetched,
    Due,
    Draining,
    Closing,
}

/// The outcome of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    Backlog(Next),
    Urgent(Next),
    /// The replica has followed a `truncate_after`, and has asked to continue from there.
    Rewound,
    Deadline,
    /// The caller's answers to a report of progress.
    Continue,
    Stop,
}

/// How the follower gets the next update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    Arrived,
    Streamed,
    OnRequest,
}

impl Phase {
    pub(super) fn after(self, event: Event) -> Phase {
        self.transition(event).expect("a step has only the outcomes that the table lists")
    }

    fn transition(self, event: Event) -> Option<Phase> {
        use Event::{Backlog, Continue, Deadline, Rewound, Stop, Urgent};
        use Phase::{Closing, Confirmed, Draining, Due, Gathering, Lagging, Prefetched, Written};
        Some(match (self, event) {
            (Confirmed | Lagging, Backlog(Next::Arrived)) => Lagging,
            (Confirmed | Lagging, Backlog(Next::Streamed)) => Written,
            (Confirmed | Lagging, Backlog(Next::OnRequest)) => Prefetched,
            (Confirmed | Lagging, Urgent(Next::Arrived)) => Gathering,
            (Confirmed | Lagging, Urgent(_)) => Due,
            (Gathering, Backlog(Next::Arrived) | Urgent(Next::Arrived)) => Gathering,
            (Gathering, Backlog(_) | Urgent(_)) => Due,
            (Confirmed | Lagging | Gathering, Rewound) => Confirmed,
            (Lagging, Deadline) => Due,
            (Written | Prefetched, Continue) => Lagging,
            (Due, Continue) => Confirmed,
            (Written | Due, Stop) => Closing,
            (Prefetched, Stop) => Draining,
            (Draining, Backlog(_) | Urgent(_)) => Closing,
            (Draining, Rewound) => Draining,
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Event::*;
    use super::Next::*;
    use super::Phase::*;
    use super::*;

    const PHASES: [Phase; 8] =
        [Confirmed, Lagging, Gathering, Written, Prefetched, Due, Draining, Closing];

    /// Each event that a phase accepts, and where it leads.
    fn moves(from: Phase) -> Vec<(Event, Phase)> {
        let updates = [Arrived, Streamed, OnRequest].map(|next| [Backlog(next), Urgent(next)]);
        let events = updates.into_iter().flatten().chain([Rewound, Deadline, Continue, Stop]);
        events.filter_map(|event| Some((event, from.transition(event)?))).collect()
    }

    #[test]
    fn the_documented_table_has_exactly_the_transitions_of_the_code() {
        let lines = include_str!("phase.rs").lines();
        let rows = lines.skip_while(|line| !line.starts_with("//! | from |")).skip(2);
        let named = |cell: &str| -> Vec<Phase> {
            PHASES.into_iter().filter(|phase| cell.contains(&format!("`{phase:?}`"))).collect()
        };
        let mut left: Vec<_> = PHASES.map(moves).into();
        let mut from = "";
        let mut events = "";
        for row in rows.take_while(|line| line.starts_with("//! |")) {
            let cells: Vec<_> = row.split('|').map(str::trim).collect();
            if !cells[1].is_empty() {
                from = cells[1];
            }
            if !cells[2].is_empty() {
                events = cells[2];
            }
            let nexts: &[Next] = match cells[3] {
                "has arrived" => &[Arrived],
                "will be streamed" => &[Streamed],
                "needs a request" => &[OnRequest],
                "has not" => &[Streamed, OnRequest],
                _ => &[Arrived, Streamed, OnRequest],
            };
            let parse = |name| match name {
                "backlog" => nexts.iter().copied().map(Backlog).collect(),
                "urgent" => nexts.iter().copied().map(Urgent).collect(),
                "rewound" => vec![Rewound],
                "deadline" => vec![Deadline],
                "continue" => vec![Continue],
                "stop" => vec![Stop],
                _ => panic!("{row}"),
            };
            for event in events.split(", ").flat_map(parse) {
                for phase in named(from) {
                    assert_eq!(named(cells[4]), [phase.after(event)], "{row}");
                    left[phase as usize].retain(|(other, _)| *other != event);
                }
            }
        }
        assert!(left.iter().all(Vec::is_empty), "{left:?}");
    }

    #[test]
    fn a_follower_waits_for_an_idle_leader_only_after_it_has_confirmed() {
        for from in PHASES {
            for (event, to) in moves(from) {
                assert!(to != Confirmed || from == Due || event == Rewound, "{from:?}, {event:?}");
            }
        }
    }

    #[test]
    fn after_the_deadline_every_path_confirms_within_three_steps_and_one_group() {
        fn confirms(from: Phase, steps: u32) -> bool {
            if matches!(from, Due | Closing) {
                return true;
            }
            let mut moves = moves(from);
            // A rewind confirms by itself. An overdue update waits for no backlog (F2), and a group
            // cannot grow for ever (F3).
            moves.retain(|(event, _)| !matches!(event, Rewound | Backlog(_)));
            moves.retain(|&(event, _)| (from, event) != (Gathering, Urgent(Arrived)));
            steps > 0 && !moves.is_empty() && moves.iter().all(|&(_, to)| confirms(to, steps - 1))
        }
        for phase in PHASES {
            assert!(confirms(phase, 3), "{phase:?}");
        }
    }
}

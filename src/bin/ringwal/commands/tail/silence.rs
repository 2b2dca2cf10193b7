//! Explains on standard error why `ringwal tail` withholds records, or why there are none.

use std::time::Duration;

use ringwal::Seq;

use crate::commands::tail::args::TailArgs;
use crate::output::stdio::say_also;

/// How long `--follow` waits before it explains why. An idle writer confirms its last sync within
/// a second.
pub(super) const EXPLAIN_AFTER: Duration = Duration::from_secs(2);

/// Gives each reason once, so that a long run does not fill standard error.
pub(super) struct Explainer {
    /// The first requested record.
    start: Seq,
    given: Option<Silence>,
}

impl Explainer {
    pub(super) fn new(start: Seq) -> Explainer {
        Explainer { start, given: None }
    }

    /// Says why record `next` is not printed, in a log that is `written` up to there.
    pub(super) fn explain(&mut self, args: &TailArgs, next: Seq, written: Seq) {
        if let Some(reason) = Silence::of(self.start, next, written)
            && Some(reason) > self.given
        {
            say_also(format_args!("ringwal: {}", reason.explain(args, next, written)));
            self.given = Some(reason);
        }
    }
}

/// Why nothing is printed, in the order in which the reasons can arise.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Silence {
    /// The log ends before the first requested record.
    NoRecords,
    /// The next record is written, but not known to be durable.
    NotDurable,
}

impl Silence {
    fn of(start: Seq, next: Seq, written: Seq) -> Option<Silence> {
        if next <= written {
            return Some(Silence::NotDurable);
        }
        (next == start).then_some(Silence::NoRecords)
    }

    fn explain(self, args: &TailArgs, next: Seq, last: Seq) -> String {
        if self == Silence::NotDurable {
            let records = match next == last {
                true => format!("record {next} is"),
                false => format!("records {next} to {last} are"),
            };
            return format!(
                "{records} written but not known to be durable yet; `ringwal dump` prints such \
                 records, tail waits until the writer confirms a sync, by default within about a \
                 second. If the writer has crashed, open the log again"
            );
        }
        let action = if args.follow { "waiting for" } else { "nothing to print from" };
        match last == Seq::NONE || args.starts_at_last() && args.last > 0 {
            true => format!("{action} record {next}: the log has no records"),
            false => format!("{action} record {next}: the log ends at record {last}"),
        }
    }
}

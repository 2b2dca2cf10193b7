//! `--bookmark none`: starts a sink at the first record, or at `--from`.
//!
//! A sink that has also passed its own bookmark undoes the records that it would get twice. Its
//! rows may be their last copy, so it is told to only once the log is known to deliver them again.

use std::time::Duration;

use ringwal::{
    Bookmark, Builder, Consumer, ConsumerError, ConsumerOptions, Consumers, Error, Position, Seq,
    TailFrom,
};

use crate::commands::tail::advice::{freed, interrupted};
use crate::commands::tail::args::TailArgs;
use crate::output::advice::log_arguments;
use crate::output::exit::Failure;
use crate::output::stdio::say;
use crate::output::view::RESTARTS_MAX;

/// Opens the consumer, and returns whether the sink must undo the records after its position.
pub(super) fn open_anew(
    args: &TailArgs,
    log: &Builder,
    name: &str,
) -> Result<(Consumer, bool), Failure> {
    let consumers = log.clone().consumers();
    // Before the first attempt, which may move the consumer.
    let needs_all = args.from.is_none() && consumers.has_committed(name)?;
    let anew = Anew { args, log, name, consumers, needs_all };
    let mut opened = anew.open();
    // Nothing holds the start until the consumer is there.
    for _ in 0..RESTARTS_MAX {
        match opened {
            Err(Failure::Log(
                Error::Consumer(ConsumerError::Lost { .. })
                | Error::Truncated { .. }
                | Error::Diverged { .. }
                | Error::Unmatched { .. },
            )) => opened = anew.open(),
            _ => break,
        }
    }
    opened.map_err(|failure| match failure {
        Failure::Log(Error::Truncated { seq, first_seq }) => freed(seq, first_seq.prev(), "", log),
        Failure::Log(error) => interrupted(error),
        failure => failure,
    })
}

struct Anew<'a> {
    args: &'a TailArgs,
    log: &'a Builder,
    name: &'a str,
    consumers: Consumers,
    /// The sink has lost its data, and must not look like one that has missed nothing.
    needs_all: bool,
}

impl Anew<'_> {
    fn open(&self) -> Result<(Consumer, bool), Failure> {
        let Anew { args, name, consumers, .. } = self;
        let start = consumers.bookmark_before(args.from.unwrap_or(TailFrom::First))?;
        let after = start.position().seq();
        let next = after.next();
        if self.needs_all && after > Seq::NONE {
            return Err(Failure::Advised(format!(
                "the sink has no bookmark, but consumer {name} has been used before, and the log \
                 no longer has records 1 to {after}\n\
                 next: restore the sink's data, load those records from an archive or a backup, \
                 or do without them; then run once with --bookmark none --from first"
            )));
        }
        let own = args.own_bookmark();
        let last = own.map_or(Seq::NONE, |own| own.position().seq());
        let (common, is_in_log) = self.common_with(own)?;
        let undoes = args.from.is_some() && is_in_log && last > after;
        if undoes && let Some(own) = own {
            self.require_safe_undo(own, start.position())?;
        }
        let consumer = consumers.open_after(name, start, ConsumerOptions::new())?;
        if undoes {
            // Only now, because the consumer keeps what this finds.
            self.require_readable(next, last)?;
        } else if last.max(common) > after {
            say(format_args!(
                "ringwal: warning: the sink's bookmark is at record {last}, but nothing is undone, \
                 so it may already have rows with the numbers from {next} on"
            ))?;
        }
        if args.from.is_none() && after > Seq::NONE {
            say(format_args!(
                "ringwal: the sink has no bookmark; the log begins at record {next}"
            ))?;
        } else if common < after {
            say(format_args!("ringwal: --from skips records {} to {after}", common.next()))?;
        }
        Ok((consumer, undoes))
    }

    /// The last record of this log that the sink is known to have, and whether that is the record
    /// of its bookmark, under the same number.
    fn common_with(&self, own: Option<&Bookmark>) -> Result<(Seq, bool), Failure> {
        let Some(own) = own else { return Ok((Seq::NONE, false)) };
        let common = match self.consumers.find(self.name, own) {
            Ok(found) => return Ok((found.seq(), found.seq() == own.position().seq())),
            // A new bookmark would replace the only sign that the sink has rows to undo.
            Err(Error::Diverged { seq, last_common, .. }) if self.args.from.is_some() => {
                return Err(Failure::Advised(format!(
                    "the log has lost the sink's records {} to {seq}, so the sink was not moved\n\
                     next: run it once with only its own bookmark, which undoes those rows, and \
                     then move it; to keep them, load this log into a new table that has no \
                     bookmark",
                    last_common.next()
                )));
            }
            Err(Error::Diverged { last_common, .. }) => last_common,
            Err(Error::Consumer(ConsumerError::Lost { first_seq, .. })) => first_seq.prev(),
            // `--from` is also the way past damage.
            Err(Error::Unmatched { .. } | Error::Corrupt(_)) => Seq::NONE,
            Err(error) => return Err(error.into()),
        };
        Ok((common, false))
    }

    fn require_safe_undo(&self, own: &Bookmark, start: Position) -> Result<(), Failure> {
        let Anew { args, name, consumers, .. } = self;
        let next = start.seq().next();
        if !consumers.may_undo_after(own, start.seq())? {
            return Err(Failure::Advised(format!(
                "a salvage may have lost or renumbered records from {next} on, so the sink is not \
                 told to undo them\n\
                 next: keep the sink's rows, which may be the only copy, and load this log into a \
                 new table with --bookmark none --from {next}"
            )));
        }
        if consumers.exceeds_limit_at(name, start)? {
            return Err(Failure::Advised(format!(
                "consumer {name} would exceed a limit at record {next}, so the log could free the \
                 records that the sink undoes\n\
                 next: choose a later --from, or lift the limits with `ringwal consumers {} --set \
                 {name} --lag-bytes-max none --idle-max none`",
                log_arguments(&args.dir)
            )));
        }
        Ok(())
    }

    fn require_readable(&self, first: Seq, last: Seq) -> Result<(), Failure> {
        let mut tail = self.log.clone().tail(first)?;
        while tail.next_seq() <= last {
            match tail.next_timeout(Duration::ZERO) {
                Ok(Some(_)) => {}
                // The rest is written, and waits for the proof of its sync.
                Ok(None) => break,
                Err(Error::Corrupt(damage)) => {
                    return Err(Failure::Advised(format!(
                        "{damage}\n\
                         next: the sink's rows may be the only copy of those records, so it is not \
                         told to undo them; repair the log, or choose a later --from"
                    )));
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}

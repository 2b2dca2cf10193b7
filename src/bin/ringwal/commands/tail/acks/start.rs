//! Opens the consumer where the sink continues, after the sink has undone what the log has lost.

use std::path::Path;

use ringwal::{
    Bookmark, Builder, Consumer, ConsumerError, ConsumerOptions, Consumers, Error, Seq, TailFrom,
};

use crate::commands::tail::acks::input::{Acks, refused};
use crate::commands::tail::args::TailArgs;
use crate::commands::tail::bookmark::{Stored, line_of};
use crate::commands::tail::source::{is_lost, open_or_create};
use crate::output::advice::log_arguments;
use crate::output::exit::Failure;
use crate::output::json::Integer;
use crate::output::stdio::{print_to_reader, say};
use crate::output::view::RESTARTS_MAX;

/// Opens the consumer `name`. Also returns the bookmark of its start, as the sink has or gets it.
pub(super) fn open(
    args: &TailArgs,
    log: &Builder,
    name: &str,
    acks: &Acks,
) -> Result<(Consumer, Bookmark), Failure> {
    let consumers = log.clone().consumers();
    let consumer = match &args.bookmark {
        None => open_or_create(log, name, Ok)?,
        Some(Stored::None) => open_at(&consumers, name, args.from)?,
        Some(Stored::Bookmark(stored)) => {
            return open_after(&consumers, name, Bookmark::clone(stored), acks, &args.dir);
        }
    };
    let start = consumer.bookmark(consumer.committed());
    Ok((consumer, start))
}

/// Opens the consumer of a sink that has no bookmark.
fn open_at(consumers: &Consumers, name: &str, from: Option<TailFrom>) -> Result<Consumer, Failure> {
    let open = || {
        let start = consumers.bookmark_before(from.unwrap_or(TailFrom::First))?;
        consumers.open_after(name, start, ConsumerOptions::new())
    };
    let mut opened = open();
    // Nothing holds the start between those two calls.
    for _ in 0..RESTARTS_MAX {
        if is_lost(&opened) {
            opened = open();
        }
    }
    let consumer = opened.map_err(|error| match error {
        Error::Truncated { seq, first_seq } => freed(seq, first_seq.prev(), ""),
        error => error.into(),
    })?;
    // A sink that has lost its data must not look like one that has missed nothing.
    let next = consumer.next_seq();
    if from.is_none() && next > Seq::FIRST {
        say(format_args!("ringwal: the sink has no bookmark; the log begins at record {next}"))?;
    }
    Ok(consumer)
}

fn open_after(
    consumers: &Consumers,
    name: &str,
    mut stored: Bookmark,
    acks: &Acks,
    dir: &Path,
) -> Result<(Consumer, Bookmark), Failure> {
    // Each round moves the bookmark back, and another follows only if the log was cut meanwhile.
    loop {
        match consumers.open_after(name, &stored, ConsumerOptions::new()) {
            Ok(consumer) => return Ok((consumer, stored)),
            Err(error @ Error::Diverged { .. }) => {
                stored = consumers.bookmark_past(&stored, &error).map_err(interrupted)?;
                await_undo(&stored, acks)?;
            }
            Err(error) => return Err(cannot_resume(error, stored.position().seq(), dir)),
        }
    }
}

/// Asks the sink to undo the records after `common`, and waits until it has.
fn await_undo(common: &Bookmark, acks: &Acks) -> Result<(), Failure> {
    let seq = common.position().seq();
    let lines = format!("{{\"undo_after\":{}}}\n{}", Integer(seq.get()), line_of(common));
    if print_to_reader(lines)?
        && let Ok(ack) = acks.recv()
    {
        let ack = ack?;
        if ack.bookmark != *common {
            return Err(refused(ack.line, "is not the bookmark that followed undo_after"));
        }
        return Ok(());
    }
    Err(Failure::Advised(format!(
        "the sink went away before it had acknowledged the undo of the records after {seq}, so \
         nothing was committed; start it again"
    )))
}

/// Replaces the advice of an error that the next run deals with. The library advises a reset, which
/// has no effect on a sink with a bookmark.
pub(super) fn interrupted(error: Error) -> Failure {
    let cause = match error {
        Error::Diverged { .. } | Error::Unmatched { .. } => "the log was cut while it was read",
        Error::Consumer(ConsumerError::Lost { .. }) => "the log has freed the next record",
        error => return error.into(),
    };
    Failure::Advised(format!("{cause}; start the sink again with the bookmark that it has stored"))
}

/// The failure for a sink that stands after record `seq`, with the options that continue.
fn cannot_resume(error: Error, seq: Seq, dir: &Path) -> Failure {
    match error {
        // The log was also restored or cut.
        Error::Consumer(ConsumerError::Lost { first_seq, last_seq, .. }) if first_seq <= seq => {
            freed(first_seq, last_seq, &format!("undo the sink's records {first_seq} to {seq}; "))
        }
        Error::Consumer(ConsumerError::Lost { first_seq, last_seq, .. }) => {
            freed(first_seq, last_seq, "")
        }
        Error::Unmatched { .. } => Failure::Advised(format!(
            "the log lacks record {seq} of this bookmark, and cannot tell which of its records the \
             sink has; the bookmark may be another log's or shard's\n\
             next: find the first record that the sink lacks with `ringwal dump {}`, and delete \
             any that it has from that number on; then run once with --bookmark none --from SEQ",
            log_arguments(dir)
        )),
        error => error.into(),
    }
}

fn freed(first: Seq, last: Seq, first_step: &str) -> Failure {
    Failure::Advised(format!(
        "the sink needs records {first} to {last}, which the log has freed\n\
         next: {first_step}load the freed records from an archive or a backup, or do without them; \
         then run once with --bookmark none --from {}, or --from first to skip all that are \
         freed by then",
        last.next()
    ))
}

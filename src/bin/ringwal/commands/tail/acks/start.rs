//! Opens the consumer where the sink continues, after the sink has undone what the log has lost.

use crossbeam_channel::RecvTimeoutError;
use ringwal::{Bookmark, Builder, Consumer, ConsumerOptions, Consumers, Error};

use crate::commands::tail::acks::anew::open_anew;
use crate::commands::tail::acks::input::{Acks, refused};
use crate::commands::tail::acks::signals::{begin_output, is_signalled, is_wait_over};
use crate::commands::tail::advice::{cannot_resume, interrupted};
use crate::commands::tail::args::TailArgs;
use crate::commands::tail::bookmark::{Stored, line_of, undo_lines};
use crate::commands::tail::source::open_or_create;
use crate::output::exit::Failure;
use crate::output::stdio::{print_to_reader, say};
use crate::util::signal::STOP_TICK;

/// How often a start begins again because a writer has opened or cut the log. One that a script
/// runs for each record can win many races in a row.
const ATTEMPTS_MAX: u32 = 1000;

pub(super) struct Start {
    pub(super) consumer: Consumer,
    /// The bookmark before the first record, as the sink has or gets it.
    pub(super) bookmark: Bookmark,
    /// What precedes the records. Unless it is empty, it ends with that bookmark.
    pub(super) lines: String,
}

pub(super) fn open(
    args: &TailArgs,
    log: &Builder,
    name: &str,
    acks: &Acks,
) -> Result<Start, Failure> {
    match args.bookmark.last() {
        None => {
            let consumer = open_or_create(log, name, Ok)?;
            let bookmark = consumer.bookmark(consumer.committed());
            Ok(Start { consumer, bookmark, lines: String::new() })
        }
        Some(Stored::None) => {
            let (consumer, undoes) = open_anew(args, log, name)?;
            let bookmark = consumer.bookmark(consumer.committed());
            let lines = if undoes { undo_lines(&bookmark) } else { line_of(&bookmark) };
            Ok(Start { consumer, bookmark, lines })
        }
        Some(Stored::Bookmark(stored)) => {
            let consumers = log.clone().consumers();
            let mut bookmark = Bookmark::clone(stored);
            let placed = consumers.placed_at(name)?;
            let consumer = open_after(&consumers, name, &mut bookmark, acks)?
                .map_err(|it| cannot_resume(it, bookmark.position().seq(), log, &args.dir))?;
            let next = consumer.next_seq();
            if let Some(placed) = placed
                && placed != next
            {
                say(format_args!(
                    "ringwal: consumer {name} was created at or reset to record {placed}, but the \
                     sink's bookmark decides, so it continues at record {next}; to move a sink, \
                     run it once with --bookmark none --from SEQ"
                ))?;
            }
            Ok(Start { consumer, bookmark, lines: String::new() })
        }
    }
}

/// Opens the consumer after the sink's bookmark, `stored`. If that bookmark has diverged, the sink
/// is asked to undo, and `stored` becomes the bookmark of the last common record.
///
/// The inner error says why the log has refused the bookmark. The outer one is a failed undo.
fn open_after(
    consumers: &Consumers,
    name: &str,
    stored: &mut Bookmark,
    acks: &Acks,
) -> Result<ringwal::Result<Consumer>, Failure> {
    let mut attempts = 0;
    loop {
        let diverged = match consumers.open_after(name, &*stored, ConsumerOptions::new()) {
            Err(error @ Error::Diverged { .. }) => error,
            opened => return Ok(opened),
        };
        attempts += 1;
        match consumers.bookmark_past(&*stored, &diverged) {
            Ok(common) => {
                await_undo(&common, acks)?;
                *stored = common;
            }
            Err(Error::Diverged { .. }) if attempts < ATTEMPTS_MAX => {}
            Err(error) => return Err(interrupted(error)),
        }
    }
}

/// Asks the sink to undo the records after `common`, and waits until it has.
fn await_undo(common: &Bookmark, acks: &Acks) -> Result<(), Failure> {
    begin_output();
    let has_reader = print_to_reader(undo_lines(common))?;
    while has_reader && !is_wait_over() {
        let ack = match acks.recv_timeout(STOP_TICK) {
            Ok(ack) => ack?,
            Err(RecvTimeoutError::Timeout) => continue,
            Err(RecvTimeoutError::Disconnected) => break,
        };
        if ack.bookmark != *common {
            return Err(refused(ack.line, "is not the bookmark that followed undo_after"));
        }
        return Ok(());
    }
    if is_signalled() {
        return Err(Failure::Stopped("a signal during an undo, so nothing was committed"));
    }
    Err(Failure::Advised(format!(
        "the sink went away before it had acknowledged the undo of the records after {}, so \
         nothing was committed; start it again",
        common.position().seq()
    )))
}

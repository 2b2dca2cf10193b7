//! `tail --acks` and `--bookmark`: commits only the bookmarks that the sink writes back.
//!
//! One thread prints ([`printer`]), one reads standard input ([`input`]), and the caller's commits.
//! So a sink may block either stream without stopping the other, or the commits.
//!
//! 1. Printed bookmarks are not remembered, because a sink may acknowledge none of them. Each one
//!    that comes back is compared with the log instead.
//! 2. Whatever ends the run, the bookmarks that were accepted before are committed.
//! 3. Only an output that ends with a bookmark makes the command wait for the sink without a limit.
//! 4. After a signal, the output ends with a bookmark ([`output`]), and the consumer stays open
//!    until the sink has answered it ([`signals`]).

mod anew;
mod input;
mod output;
mod printer;
mod shared;
mod signals;
mod start;

use std::io::ErrorKind;
use std::path::Path;
use std::thread::Thread;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, bounded, never, select, tick};
use ringwal::{Bookmark, Builder, Position, Seq};

use crate::commands::tail::acks::input::{Ack, Acks, read_acks, refused};
use crate::commands::tail::acks::printer::{Printed, Printer};
use crate::commands::tail::acks::shared::Shared;
use crate::commands::tail::acks::signals::{is_signalled, is_wait_over};
use crate::commands::tail::acks::start::Start;
use crate::commands::tail::advice::interrupted;
use crate::commands::tail::args::TailArgs;
use crate::commands::tail::delivery::{has_reader_gone, wait_until_read};
use crate::output::exit::Failure;
use crate::output::stdio::{close_stdout, say_also};
use crate::util::signal::{STOP_TICK, STOP_TICKS_MAX};

/// The least time between two commits, but for the last. A sync for each bookmark would hold up the
/// printer, and compete with the log's writer.
const COMMIT_INTERVAL: Duration = Duration::from_millis(100);

/// How long acknowledgements are awaited after the output has broken off: one second.
const LAST_ACKS_TICKS: u64 = STOP_TICKS_MAX as u64 / 2;

/// The result of [`Printer::print`].
type Outcome = Result<Printed, Failure>;

/// How a run has ended.
struct Ending {
    /// Whether the sink stayed to the end.
    result: Result<bool, Failure>,
    /// Names the last committed record.
    commit: String,
}

/// Serves the sink at the other end of the standard streams.
pub(super) fn serve(args: &TailArgs, dir: &Path, log: &Builder, name: &str) -> Result<(), Failure> {
    // Ctrl-C also ends the sink, and only after this call is it certain to have been noticed.
    match signals::defer(|| run(args, dir, log, name)) {
        Ok(Ending { result, commit }) => {
            if is_signalled() {
                say_also(format_args!("ringwal: stopped by a signal; {commit}"));
            }
            let has_stayed = result.map_err(|failure| match failure {
                Failure::Advised(told) => Failure::Advised(format!("{told}; {commit}")),
                Failure::Log(error) if !args.bookmark.is_empty() => interrupted(error),
                failure => failure,
            })?;
            if !has_stayed && !is_signalled() {
                return Err(Failure::Advised(format!(
                    "the sink went away before the end, and {commit}; start it again to continue"
                )));
            }
        }
        Err(stopped @ Failure::Stopped(_)) => say_also(format_args!("ringwal: {stopped}")),
        Err(failure) => return Err(failure),
    }
    signals::die_if_repeated();
    Ok(())
}

/// Fails if the consumer cannot be opened.
fn run(args: &TailArgs, dir: &Path, log: &Builder, name: &str) -> Result<Ending, Failure> {
    let acks = read_acks()?;
    let Start { consumer, bookmark, lines } = start::open(args, log, name, &acks)?;
    let acked = lines.is_empty().then(|| consumer.committed());
    let consumer = Shared::new(consumer);
    let printer = Printer {
        args: args.clone(),
        dir: dir.to_owned(),
        consumer: consumer.clone(),
        first_lines: lines,
    };
    let mut session = Session { consumer, start: bookmark, acked, committed_at: None };

    signals::begin_output();
    let served = spawn(printer)
        .and_then(|(thread, printed)| session.exchange(acks, &thread, printed, args.follow));
    let result = session.commit().and(served);
    Ok(Ending { result, commit: session.describe_commit() })
}

/// Starts the printer's thread. It is never joined, because the sink may keep it blocked.
fn spawn(printer: Printer) -> Result<(Thread, Receiver<Outcome>), Failure> {
    let (sender, printed) = bounded(1);
    let started = std::thread::Builder::new().name("printer".into()).spawn(move || {
        // First, or a sink that leaves at the end of the output would be taken for its cause.
        let _ended = sender.send(printer.print());
        // A closed output no longer shows a stop that a slow sink is still reading.
        wait_until_read();
        if let Err(failure) = close_stdout() {
            say_also(format_args!("ringwal: {failure}"));
        }
    });
    let started = started.map_err(|error| Failure::Setup("the thread that prints", error))?;
    Ok((started.thread().clone(), printed))
}

struct Session {
    consumer: Shared,
    /// The bookmark before the first printed record.
    start: Bookmark,
    /// The last record that the sink has; `None` while it owes the bookmark of the start.
    acked: Option<Position>,
    committed_at: Option<Instant>,
}

impl Session {
    /// Takes acknowledgements until the run is over. Returns whether the sink stayed to the end.
    fn exchange(
        &mut self,
        mut acks: Acks,
        printer: &Thread,
        mut printed: Receiver<Outcome>,
        follows: bool,
    ) -> Result<bool, Failure> {
        let mut output: Option<Outcome> = None;
        let mut has_input = true;
        let mut has_heard = false;
        let ticker = tick(STOP_TICK);
        // The ticks since the output ended.
        let mut ticks = 0_u64;
        let is_whole = loop {
            select! {
                recv(acks) -> ack => match ack {
                    Ok(ack) => {
                        self.accept(&ack?)?;
                        has_heard = true;
                    }
                    Err(_) => {
                        has_input = false;
                        acks = never();
                    }
                },
                recv(printed) -> result => {
                    let panicked = |_| Failure::Invariant("the printer has panicked".to_owned());
                    output = Some(result.map_err(panicked)?);
                    printed = never();
                },
                recv(ticker) -> _ => {
                    if output.is_some() {
                        ticks += 1;
                    } else if is_signalled() {
                        printer.unpark();
                    } else if follows && has_reader_gone() {
                        // An idle log causes no write that would show it.
                        output = Some(Err(Failure::Output(ErrorKind::BrokenPipe.into())));
                    }
                    if ticks == u64::from(STOP_TICKS_MAX) && !has_heard {
                        say_also(
                            "ringwal: waiting for the sink to write the last bookmark back, as a \
                             line, and to flush it",
                        );
                    }
                },
            }
            let owes_none = self.owes_none(output.as_ref());
            if output.is_some() && owes_none {
                break true;
            }
            // A sink that has all records may leave before the printer has found their end.
            if !has_input && (follows || !owes_none) {
                break false;
            }
            let has_broken_off = matches!(output, Some(Err(_))) && ticks >= LAST_ACKS_TICKS;
            if has_broken_off || is_wait_over() && acks.is_empty() {
                break false;
            }
            if self.committed_at.is_none_or(|at| at.elapsed() >= COMMIT_INTERVAL) {
                self.commit()?;
            }
        };
        match output.or_else(|| printed.try_recv().ok()) {
            Some(Err(Failure::Output(error))) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
            Some(printed) => match printed?.error {
                Some(error) => Err(error.into()),
                None => Ok(is_whole),
            },
            None => Ok(false),
        }
    }

    fn accept(&mut self, ack: &Ack) -> Result<(), Failure> {
        let consumer = self.consumer.lock();
        // After a salvage, the start has another number in the log than in the sink's bookmark.
        let position = if ack.bookmark == self.start {
            consumer.committed()
        } else if consumer.has_passed(&ack.bookmark)? {
            ack.bookmark.position()
        } else {
            let cause = "is the bookmark of another log, or of a record that was not printed";
            return Err(refused(ack.line, cause));
        };
        if position.seq() >= self.acked.unwrap_or(consumer.committed()).seq() {
            self.acked = Some(position);
        }
        Ok(())
    }

    /// Whether the sink has acknowledged all that was printed, or until that is known, all that the
    /// printer has read.
    fn owes_none(&self, output: Option<&Outcome>) -> bool {
        let last = match output {
            Some(Ok(printed)) => printed.last,
            _ => self.consumer.lock().next_seq().prev(),
        };
        self.acked.is_some_and(|acked| acked.seq() >= last)
    }

    fn commit(&mut self) -> Result<(), Failure> {
        let mut consumer = self.consumer.lock();
        if let Some(acked) = self.acked
            && acked.seq() > consumer.committed().seq()
        {
            consumer.commit(acked)?;
            self.committed_at = Some(Instant::now());
        }
        Ok(())
    }

    fn describe_commit(&self) -> String {
        match self.consumer.lock().committed().seq() {
            Seq::NONE => "no record is committed".to_owned(),
            seq => format!("the last committed record is {seq}"),
        }
    }
}

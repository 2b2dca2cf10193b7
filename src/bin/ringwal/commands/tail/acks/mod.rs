//! `tail --acks` and `--bookmark`: commits only the bookmarks that the sink writes back.
//!
//! One thread prints ([`printer`]), one reads standard input ([`input`]), and the caller's commits.
//! So a sink may block either stream without stopping the other, or the commits.
//!
//! 1. Printed bookmarks are not remembered, because a sink may acknowledge none of them. Each one
//!    that comes back is compared with the log instead.
//! 2. Whatever ends the run, the bookmarks that were accepted before are committed.
//! 3. Only an output that ends with a bookmark makes the command wait for the sink without a limit.

mod input;
mod printer;
mod start;

use std::io::ErrorKind;
use std::path::Path;
use std::thread::Thread;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, bounded, never, select, tick};
use ringwal::{Bookmark, Builder, Position, Seq};

use crate::commands::tail::acks::input::{Ack, Acks, read_acks, refused};
use crate::commands::tail::acks::printer::{Printer, Shared};
use crate::commands::tail::args::TailArgs;
use crate::commands::tail::bookmark::Stored;
use crate::commands::tail::delivery::has_reader_gone;
use crate::output::exit::Failure;
use crate::output::stdio::{close_stdout, say_also};
use crate::output::stopping::{delay_signals, is_signalled};
use crate::util::signal::{STOP_TICK, STOP_TICKS_MAX};
use crate::util::system::interruptible;

/// The least time between two commits, but for the last. A sync for each bookmark would hold up the
/// printer, and compete with the log's writer.
const COMMIT_INTERVAL: Duration = Duration::from_millis(100);

/// How long acknowledgements are awaited after the output has broken off. A signal leaves twice as
/// long, so the commit fits too.
const LAST_ACKS_TICKS: u64 = STOP_TICKS_MAX as u64 / 2;

/// The result of [`Printer::print`].
type Printed = Result<ringwal::Result<()>, Failure>;

/// Serves the sink at the other end of the standard streams.
pub(super) fn serve(args: &TailArgs, dir: &Path, log: &Builder, name: &str) -> Result<(), Failure> {
    let acks = read_acks()?;
    let (consumer, start) = start::open(args, log, name, &acks)?;
    let is_start_printed = args.bookmark == Some(Stored::None);
    let acked = (!is_start_printed).then(|| consumer.committed());
    let consumer = Shared::new(consumer);
    let printer = Printer {
        args: args.clone(),
        dir: dir.to_owned(),
        consumer: consumer.clone(),
        start: is_start_printed.then(|| start.clone()),
    };
    let mut session = Session { consumer, start, acked, committed_at: None };

    delay_signals(true);
    let served = spawn(printer)
        .and_then(|(thread, printed)| session.exchange(acks, &thread, printed, args.follow));
    let ended = session.commit().and(served);
    delay_signals(false);
    match ended {
        Ok(true) => Ok(()),
        Ok(false) => Err(Failure::Advised(format!(
            "the sink went away before the end, and {}; start it again to continue",
            session.describe_commit()
        ))),
        Err(Failure::Advised(told)) => {
            Err(Failure::Advised(format!("{told}; {}", session.describe_commit())))
        }
        Err(Failure::Log(error)) if args.bookmark.is_some() => Err(start::interrupted(error)),
        Err(failure) => Err(failure),
    }
}

/// Starts the printer's thread. It is never joined, because the sink may keep it blocked.
fn spawn(printer: Printer) -> Result<(Thread, Receiver<Printed>), Failure> {
    let (sender, printed) = bounded(1);
    let started = std::thread::Builder::new().name("printer".into()).spawn(move || {
        // First, or a sink that leaves at the end of the output would be taken for its cause.
        let _ended = sender.send(interruptible(|| printer.print()));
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
        mut printed: Receiver<Printed>,
        follows: bool,
    ) -> Result<bool, Failure> {
        let mut output: Option<Printed> = None;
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
            let owes_none = self.owes_none();
            if output.is_some() && owes_none {
                break true;
            }
            // A sink that has all records may leave before the printer has found their end.
            if !has_input && (follows || !owes_none) {
                break false;
            }
            let has_broken_off = matches!(output, Some(Err(_))) || is_signalled();
            if has_broken_off && ticks >= LAST_ACKS_TICKS {
                break false;
            }
            if self.committed_at.is_none_or(|at| at.elapsed() >= COMMIT_INTERVAL) {
                self.commit()?;
            }
        };
        match output.or_else(|| printed.try_recv().ok()) {
            Some(Err(Failure::Output(error))) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
            Some(printed) => Ok(printed?.map(|()| is_whole)?),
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

    /// Whether the sink has acknowledged all that the printer has read.
    fn owes_none(&self) -> bool {
        self.acked.is_some_and(|acked| acked.seq().next() == self.consumer.lock().next_seq())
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

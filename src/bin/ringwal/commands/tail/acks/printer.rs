//! Prints the records and the bookmarks, on a thread of their own, which may block.
//!
//! It locks the consumer only to read a record, and never while it waits for the log or the sink.

use std::path::PathBuf;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use ringwal::cli_support::thread_waker;
use ringwal::{Consumer, Record, Seq};

use crate::commands::tail::acks::output::Output;
use crate::commands::tail::acks::shared::Shared;
use crate::commands::tail::args::TailArgs;
use crate::commands::tail::silence::{EXPLAIN_AFTER, Explainer};
use crate::options::format::{Format, Style};
use crate::output::exit::Failure;
use crate::output::records::write_formatted;

pub(super) struct Printer {
    pub(super) args: TailArgs,
    pub(super) dir: PathBuf,
    pub(super) consumer: Shared,
    pub(super) first_lines: String,
}

/// An output that ends with a bookmark.
pub(super) struct Printed {
    /// The record of that bookmark.
    pub(super) last: Seq,
    /// Why the next record could not be read.
    pub(super) error: Option<ringwal::Error>,
}

impl Printer {
    /// Prints up to the end of the log, a signal, or a record that cannot be read.
    pub(super) fn print(&self) -> Result<Printed, Failure> {
        let consumer = self.consumer.lock();
        let mut style = self.args.style.of(consumer.kind());
        if !style.format.is_json() {
            style.format = Format::Jsonl;
        }
        // Without `--follow`, a busy writer must not keep the command running.
        let end = if self.args.follow { Seq::new(u64::MAX) } else { consumer.written_seq() };
        let mut explainer = Explainer::new(consumer.next_seq());
        let start = consumer.committed();
        drop(consumer);

        let every = self.args.bookmark_every;
        let out = Output::begin(&self.consumer, start, &self.first_lines, every);
        let mut out = out.map_err(Failure::Output)?;
        let waker = thread_waker();
        let mut explain_at = Instant::now() + EXPLAIN_AFTER;
        loop {
            let offset = out.writer.offset();
            let read = self.print_part(&mut out, style, end, &waker)?;
            let is_stopped = out.flush().map_err(Failure::Output)?;
            let last = out.covered_seq();
            if out.writer.offset() > offset {
                explain_at = Instant::now() + EXPLAIN_AFTER;
            }
            match read {
                _ if is_stopped => return Ok(Printed { last, error: None }),
                Ok(Poll::Ready(())) => continue,
                Ok(Poll::Pending) => {}
                Err(error) => return Ok(Printed { last, error: Some(error) }),
            }
            if !self.args.follow || Instant::now() >= explain_at {
                let consumer = self.consumer.lock();
                let (next, written) = (consumer.next_seq(), consumer.written_seq());
                drop(consumer);
                explainer.explain(&self.args, next, written.min(end));
                explain_at = Instant::now() + EXPLAIN_AFTER;
            }
            if !self.args.follow {
                return Ok(Printed { last, error: None });
            }
            std::thread::park_timeout(explain_at.saturating_duration_since(Instant::now()));
        }
    }

    /// Fills the buffer. `Pending` means that no more records are ready. Then, as after the inner
    /// error, the buffer ends with a bookmark.
    fn print_part(
        &self,
        out: &mut Output<'_>,
        style: Style,
        end: Seq,
        waker: &Waker,
    ) -> Result<ringwal::Result<Poll<()>>, Failure> {
        let read = loop {
            if out.needs_flush() {
                return Ok(Ok(Poll::Ready(())));
            }
            let mut consumer = self.consumer.lock();
            let record = match self.next_ready(&mut consumer, end, waker) {
                Ok(Some(record)) => record,
                Ok(None) => break Ok(Poll::Pending),
                Err(error) => break Err(error),
            };
            let ends_batch = !consumer.is_inside_batch();
            drop(consumer);
            out.writer.pass(&record);
            let written = write_formatted(&mut out.writer, &record, &self.dir, style)?;
            written.and_then(|()| out.end_record(record, ends_batch)).map_err(Failure::Output)?;
        };
        out.cover().map_err(Failure::Output)?;
        Ok(read)
    }

    /// The next record, if one is ready. If not, `--follow` has the log call `waker` for it.
    fn next_ready(
        &self,
        consumer: &mut Consumer,
        end: Seq,
        waker: &Waker,
    ) -> ringwal::Result<Option<Record>> {
        if consumer.next_seq() > end {
            return Ok(None);
        }
        let ready = consumer.next_timeout(Duration::ZERO)?;
        if ready.is_some() || !self.args.follow {
            return Ok(ready);
        }
        // The blocking call would keep the lock while it waits, and so keep out the commits.
        match pin!(consumer.next_async()).poll(&mut Context::from_waker(waker)) {
            Poll::Ready(read) => read,
            Poll::Pending => Ok(None),
        }
    }
}

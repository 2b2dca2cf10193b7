//! Prints the records and the bookmarks, on a thread of their own, which may block.
//!
//! It locks the consumer only to read a record, and never while it waits for the log or the sink.

use std::io::{self, Write};
use std::path::PathBuf;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use ringwal::cli_support::thread_waker;
use ringwal::{Bookmark, Consumer, Record, Seq};

use crate::commands::tail::args::TailArgs;
use crate::commands::tail::bookmark::line_of;
use crate::commands::tail::silence::{EXPLAIN_AFTER, Explainer};
use crate::options::format::{Format, Style};
use crate::output::exit::Failure;
use crate::output::records::write_formatted;
use crate::output::whole_records::RecordWriter;

/// In a backlog, a bookmark follows the first batch that ends after this much output.
const BOOKMARK_BYTES: u64 = 1 << 20;

/// The consumer, which one thread reads and another commits.
#[derive(Clone)]
pub(super) struct Shared(Arc<Mutex<Consumer>>);

impl Shared {
    pub(super) fn new(consumer: Consumer) -> Shared {
        Shared(Arc::new(Mutex::new(consumer)))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Consumer> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) struct Printer {
    pub(super) args: TailArgs,
    pub(super) dir: PathBuf,
    pub(super) consumer: Shared,
    /// The first line, for a sink that has no bookmark.
    pub(super) start: Option<Bookmark>,
}

impl Printer {
    /// Prints up to the end of the log, or until the inner error. A bookmark follows the last
    /// record, unless the outer error breaks the output off. A signal does so as a closed pipe.
    pub(super) fn print(&self) -> Result<ringwal::Result<()>, Failure> {
        let consumer = self.consumer.lock();
        let mut style = self.args.style.of(consumer.kind());
        if !style.format.is_json() {
            style.format = Format::Jsonl;
        }
        // Without `--follow`, a busy writer must not keep the command running.
        let end = if self.args.follow { Seq::new(u64::MAX) } else { consumer.written_seq() };
        let mut explainer = Explainer::new(consumer.next_seq());
        drop(consumer);

        let mut out = RecordWriter::new();
        if let Some(start) = &self.start {
            write_bookmark(&mut out, start).map_err(Failure::Output)?;
        }
        let waker = thread_waker();
        let mut explain_at = Instant::now() + EXPLAIN_AFTER;
        loop {
            let offset = out.offset();
            let read = self.print_part(&mut out, style, end, &waker)?;
            if out.offset() > offset {
                explain_at = Instant::now() + EXPLAIN_AFTER;
            }
            match read {
                Ok(Poll::Ready(())) => continue,
                Ok(Poll::Pending) => {}
                Err(error) => return Ok(Err(error)),
            }
            if !self.args.follow || Instant::now() >= explain_at {
                let consumer = self.consumer.lock();
                let (next, written) = (consumer.next_seq(), consumer.written_seq());
                drop(consumer);
                explainer.explain(&self.args, next, written.min(end));
                explain_at = Instant::now() + EXPLAIN_AFTER;
            }
            if !self.args.follow {
                return Ok(Ok(()));
            }
            std::thread::park_timeout(explain_at.saturating_duration_since(Instant::now()));
        }
    }

    /// Prints records and then their bookmark. `Pending` means that no more are ready.
    fn print_part(
        &self,
        out: &mut RecordWriter,
        style: Style,
        end: Seq,
        waker: &Waker,
    ) -> Result<ringwal::Result<Poll<()>>, Failure> {
        let due = out.offset() + BOOKMARK_BYTES;
        let mut last = None;
        let read = loop {
            let mut consumer = self.consumer.lock();
            if out.offset() >= due && !consumer.is_inside_batch() {
                break Ok(Poll::Ready(()));
            }
            let record = match self.next_ready(&mut consumer, end, waker) {
                Ok(Some(record)) => record,
                Ok(None) => break Ok(Poll::Pending),
                Err(error) => break Err(error),
            };
            drop(consumer);
            let written = write_formatted(out, &record, &self.dir, style)?;
            written.and_then(|()| out.end_record()).map_err(Failure::Output)?;
            last = Some(record);
        };
        if let Some(last) = last {
            let bookmark = self.consumer.lock().bookmark(last.position());
            write_bookmark(out, &bookmark).map_err(Failure::Output)?;
        }
        out.flush().map_err(Failure::Output)?;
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

fn write_bookmark(out: &mut RecordWriter, bookmark: &Bookmark) -> io::Result<()> {
    out.write_all(line_of(bookmark).as_bytes())?;
    out.end_record()
}

//! Opens and reads the tail or the consumer that `ringwal tail` prints.

use std::io;
use std::iter::from_fn;
use std::time::Duration;

use ringwal::format::RECORD_HEAD_SIZE;
use ringwal::{
    Builder, Consumer, ConsumerError, Error, Kind, Position, Record, Seq, Tail, TailFrom,
};

use crate::commands::tail::delivery::{Delivery, pauses, secure_file};
use crate::commands::tail::file::OutputFile;
use crate::output::exit::Failure;
use crate::output::records::print_through;
use crate::output::shortage::lacks_threads_or_descriptors;
use crate::output::stdio::say;
use crate::output::stopping::is_signalled;
use crate::output::view::RESTARTS_MAX;
use crate::output::whole_records::RecordWriter;

/// A consumer that is catching up commits after this many bytes of records.
const COMMIT_BYTES: usize = 16 << 20;

/// What has been printed. It outlives a source that must be opened again.
#[derive(Default)]
pub(super) struct Printed {
    /// The last record that was flushed.
    pub(super) last: Option<Position>,
    /// Empty without a consumer.
    pub(super) delivery: Delivery,
    /// The last record that this run has committed.
    pub(super) committed: Option<Seq>,
    /// The file of `--output`.
    pub(super) file: Option<OutputFile>,
    /// That file may lack the uncommitted records, so the consumer must be opened again.
    pub(super) must_repeat: bool,
}

enum Handle {
    Tail(Box<Tail>),
    Consumer(Box<Consumer>),
}

/// Calls a method that both handles have.
macro_rules! either {
    ($handle:expr, $($call:tt)*) => {
        match $handle {
            Handle::Tail(tail) => tail.$($call)*,
            Handle::Consumer(consumer) => consumer.$($call)*,
        }
    };
}

/// A tail or a consumer.
pub(super) struct Source {
    handle: Handle,
    /// The last record that was written when the source was opened.
    pub(super) written_at_open: Seq,
    /// What was read, but not printed yet.
    ahead: Option<ringwal::Result<Record>>,
}

impl Source {
    fn new(handle: Handle) -> Source {
        let written_at_open = either!(&handle, written_seq());
        let mut source = Source { handle, written_at_open, ahead: None };
        source.wait(Duration::ZERO);
        source
    }

    pub(super) fn of_tail(tail: Tail) -> Source {
        Source::new(Handle::Tail(Box::new(tail)))
    }

    /// Opens a tail, and again if a writer removes its first record before it is read.
    pub(super) fn open_tail(log: &Builder, from: TailFrom) -> ringwal::Result<Source> {
        let mut source = Source::of_tail(log.clone().tail(from)?);
        for _ in 0..RESTARTS_MAX {
            if !matches!(source.ahead, Some(Err(Error::Truncated { .. }))) {
                break;
            }
            source = Source::of_tail(log.clone().tail(from)?);
        }
        Ok(source)
    }

    pub(super) fn open_consumer(log: &Builder, name: &str) -> Result<Source, Failure> {
        open_or_create(log, name, |consumer| {
            let mut source = Source::new(Handle::Consumer(Box::new(consumer)));
            source.ahead.take_if(|read| is_lost(read)).transpose()?;
            Ok(source)
        })
    }

    /// The next record to print.
    pub(super) fn next_seq(&self) -> Seq {
        match &self.ahead {
            Some(Ok(record)) => record.seq(),
            _ => either!(&self.handle, next_seq()),
        }
    }

    pub(super) fn written_seq(&self) -> Seq {
        either!(&self.handle, written_seq())
    }

    pub(super) fn kind(&self) -> Option<Kind> {
        either!(&self.handle, kind())
    }

    pub(super) fn is_over(&self) -> bool {
        either!(&self.handle, is_over())
    }

    pub(super) fn next_within(&mut self, timeout: Duration) -> Option<ringwal::Result<Record>> {
        if self.ahead.is_some() {
            return self.ahead.take();
        }
        either!(&mut self.handle, next_timeout(timeout)).transpose()
    }

    /// Waits for a record or an error, and returns whether one has come.
    pub(super) fn wait(&mut self, timeout: Duration) -> bool {
        self.ahead = self.next_within(timeout);
        self.ahead.is_some()
    }

    /// Commits the records that have reached their reader.
    fn commit(&mut self, printed: &mut Printed) -> Result<(), Failure> {
        let Handle::Consumer(consumer) = &mut self.handle else { return Ok(()) };
        printed.delivery.commit(|read| {
            match &mut printed.file {
                Some(file) => printed.must_repeat = !file.secure()?,
                None => secure_file().map_err(Failure::Output)?,
            }
            if printed.must_repeat {
                printed.last = None;
                return Ok(());
            }
            consumer.commit(read)?;
            printed.committed = Some(read.seq());
            Ok(())
        })
    }

    /// Waits until the reader has taken every record or has gone, and commits what it has taken.
    pub(super) fn finish(&mut self, printed: &mut Printed) -> Result<(), Failure> {
        for pause in pauses() {
            self.commit(printed)?;
            if !printed.delivery.is_awaited() {
                break;
            }
            std::thread::park_timeout(pause);
        }
        Ok(())
    }

    /// Prints the available records up to `end` with `show`. A consumer commits those that have
    /// been read. Returns whether this source can print more.
    pub(super) fn print_available(
        &mut self,
        end: Seq,
        printed: &mut Printed,
        show: impl Fn(&mut RecordWriter, &Record) -> Result<io::Result<()>, Failure>,
    ) -> Result<bool, Failure> {
        if let Some(Err(error)) = self.ahead.take_if(|read| read.is_err()) {
            return Err(error.into());
        }
        let is_consumer = matches!(self.handle, Handle::Consumer(_));
        loop {
            let out = match &mut printed.file {
                Some(file) => {
                    if self.next_seq() > end || !self.wait(Duration::ZERO) {
                        return Ok(true);
                    }
                    file.prepare(self.next_seq())?;
                    RecordWriter::to(file.destination())
                }
                None => RecordWriter::new(),
            };
            let (mut last, mut bytes) = (None, 0);
            let mut shortage = None;
            let chunk = from_fn(|| {
                // Before the read, so that a freed record beyond the end fails no complete output.
                if bytes >= COMMIT_BYTES || self.next_seq() > end || is_signalled() {
                    return None;
                }
                let next = self.next_within(Duration::ZERO)?;
                if next.as_ref().is_err_and(lacks_threads_or_descriptors) {
                    // End the chunk in the usual way, to learn whether its records are written.
                    shortage = next.err();
                    return None;
                }
                last = next.as_ref().ok().cloned();
                bytes += last.as_ref().map_or(0, |it| RECORD_HEAD_SIZE + it.data().len());
                Some(next)
            });
            let has_reader = print_through(out, chunk, |out, record| {
                let written = show(out, record)?;
                if is_consumer && written.is_ok() {
                    printed.delivery.add(record, out.offset());
                }
                Ok(written)
            })?;
            if !has_reader {
                printed.delivery.end();
                return Ok(false);
            }
            printed.last = last.map(|it| it.position()).or(printed.last);
            self.commit(printed)?;
            if printed.delivery.is_over() || printed.must_repeat {
                return Ok(false);
            }
            if let Some(error) = shortage {
                return Err(error.into());
            }
            if bytes < COMMIT_BYTES {
                return Ok(true);
            }
        }
    }
}

/// Opens a consumer, and passes it to `begin`.
pub(super) fn open_or_create<T>(
    log: &Builder,
    name: &str,
    begin: impl Fn(Consumer) -> ringwal::Result<T>,
) -> Result<T, Failure> {
    let consumers = log.clone().consumers();
    let is_new = is_new(log, name)?;
    let open = || {
        let consumer = consumers.open(name)?;
        Ok((consumer.next_seq(), begin(consumer)?))
    };
    let mut opened = open();
    // In a log that exceeds its lag limit, a new consumer holds nothing. It has missed no record
    // yet, so it can begin later. Any other consumer must learn of its loss.
    for _ in 0..RESTARTS_MAX {
        if !is_new || !is_lost(&opened) {
            break;
        }
        consumers.reset(name, TailFrom::First)?;
        opened = open();
    }
    let (next, begun) = opened?;
    // A mistyped name or a removed consumer must not look like a consumer that missed nothing.
    if is_new && next > Seq::FIRST {
        say(format_args!("ringwal: created consumer {name}; the log begins at record {next}"))?;
    }
    Ok(begun)
}

pub(super) fn is_new(log: &Builder, name: &str) -> ringwal::Result<bool> {
    Ok(log.clone().consumers().list()?.iter().all(|info| info.name != name))
}

fn is_lost<T>(result: &ringwal::Result<T>) -> bool {
    matches!(result, Err(Error::Consumer(ConsumerError::Lost { .. })))
}

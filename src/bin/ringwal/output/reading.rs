//! Reads a log in order to print its records.
//!
//! Records before any damage are printed. Damage is reported even if it is outside the requested
//! range, so that an incomplete copy never looks complete.

use std::io::{self, Write};
use std::iter::from_fn;
use std::path::Path;
use std::process::ExitCode;

use ringwal::replication::ShardId;
use ringwal::{Error, Log, Record, Recovery, Seq};

use crate::options::log_dir::segment_bytes;
use crate::options::range::{RangeArgs, Selection};
use crate::output::exit::Failure;
use crate::output::losses::report_losses;
use crate::output::progress::Progress;
use crate::output::records::print_each;
use crate::output::stdio::say_also;
use crate::output::view::View;

/// The selected records of a view that no longer changes.
pub(crate) struct Reading<'a, F> {
    view: View,
    range: &'a RangeArgs,
    selection: Selection,
    chooses: F,
    first: Option<ringwal::Result<Record>>,
}

impl<'a, F: Fn(&Record) -> bool> Reading<'a, F> {
    /// Finds the first record in `range` that passes the filter `chooses`, in a new view if a
    /// writer overtakes this one until then.
    pub(crate) fn begin(view: View, range: &'a RangeArgs, chooses: F) -> ringwal::Result<Self> {
        let selection = range.select(view.log())?;
        let mut reading = Reading { view, range, selection, chooses, first: None };
        // The scan for a time range leaves out freed segments, so no read would notice them. The
        // output would then have the new start and the old end.
        let from = Seq::new(range.from.unwrap_or(0));
        reading.restart_if_overtaken(reading.view.reader.next_seq().max(from))?;
        if range.limit == Some(0) {
            return Ok(reading);
        }
        loop {
            reading.selection.begin(&mut reading.view.reader);
            reading.first = reading.read();
            let seq = match &reading.first {
                Some(Ok(record)) => record.seq(),
                Some(Err(Error::Truncated { seq, .. })) => *seq,
                _ => return Ok(reading),
            };
            if !reading.restart_if_overtaken(seq)? {
                return Ok(reading);
            }
        }
    }

    fn restart_if_overtaken(&mut self, seq: Seq) -> ringwal::Result<bool> {
        if self.selection.has_fixed_start() {
            // Only a cut counts. No new view has a freed start, but this one may still read it.
            return self.view.restart_if_overtaken(Seq::new(u64::MAX));
        }
        self.view.restart_if_overtaken(seq)
    }

    pub(crate) fn recovery(&self) -> &Recovery {
        self.view.recovery()
    }

    #[inline]
    fn read(&mut self) -> Option<ringwal::Result<Record>> {
        let scanned = self.view.verified_seq();
        loop {
            match self.selection.read(&mut self.view.reader, scanned)? {
                Ok(record) if !(self.chooses)(&record) => {}
                read => return Some(read),
            }
        }
    }

    /// Prints the records, and reports damage and losses.
    pub(crate) fn print(
        mut self,
        show: impl FnMut(&mut dyn Write, &Record) -> Result<io::Result<()>, Failure>,
    ) -> Result<ExitCode, Failure> {
        let reported = report_losses(self.recovery());
        let limit = usize::try_from(self.range.limit.unwrap_or(u64::MAX)).unwrap_or(usize::MAX);
        let records = self.first.take().into_iter().chain(from_fn(|| self.read()));
        let printed = match print_each(records.take(limit), show) {
            // A backup would not have the record that `--from` names either.
            Err(Failure::Log(error @ Error::Truncated { seq, .. }))
                if self.range.from != Some(seq.get()) =>
            {
                Err(self.view.overtaken(error))
            }
            printed => printed,
        };
        if let Some(doubt) = self.selection.doubt() {
            say_also(format_args!("ringwal: {doubt}"));
        }
        // Report damage even if the reader stopped before it, or its output failed.
        match (printed, self.view.finish().map_err(Failure::Log)) {
            (Ok(_), Ok(())) => reported.map(|()| ExitCode::SUCCESS),
            (Ok(_), Err(damage)) => Err(damage),
            (Err(failure), Err(damage)) if !failure.is_evidence() => {
                say_also(format_args!("ringwal: {damage}"));
                Err(failure)
            }
            (Err(failure), _) => Err(failure),
        }
    }
}

/// Verifies the log, with a progress bar on a terminal.
pub(crate) fn verified(dir: &Path, shard: ShardId) -> ringwal::Result<Recovery> {
    verified_at(dir, shard, None)
}

/// Like [`verified`]. With a rate in bytes per second, it scrubs the log.
pub(crate) fn verified_at(
    dir: &Path,
    shard: ShardId,
    rate: Option<u64>,
) -> ringwal::Result<Recovery> {
    let progress = Progress::of_bytes(segment_bytes(dir, shard));
    let (log, on_bytes) = (Log::builder(dir).shard(shard), |bytes| progress.add(bytes));
    let report = match rate {
        Some(rate) => log.scrub(rate, on_bytes),
        None => log.verify_telling(on_bytes),
    };
    progress.clear();
    report
}

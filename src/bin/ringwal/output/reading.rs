//! Reads a log in order to print its records.
//!
//! The output ends where it meets damage. Damage that opening the log has found is reported even if
//! it is outside the requested range, because the view ends there.

use std::io::{self, Write};
use std::iter::from_fn;
use std::path::Path;
use std::process::ExitCode;

use ringwal::cli_support::Disk;
use ringwal::replication::ShardId;
use ringwal::{Builder, Error, Record, Recovery, Seq};

use crate::options::log_dir::{listed_log, segment_bytes};
use crate::options::range::RangeArgs;
use crate::output::exit::Failure;
use crate::output::losses::report_losses;
use crate::output::progress::Progress;
use crate::output::records::print_each;
use crate::output::selection::{Order, Selection};
use crate::output::stdio::say_also;
use crate::output::times::{report_doubt, report_freed};
use crate::output::view::{View, warn_of_lost_history};

/// Leaves out some records of the range.
type Filter<'a> = Option<&'a dyn Fn(&Record) -> bool>;

/// The selected records of a view that no longer changes.
pub(crate) struct Reading<'a> {
    view: View,
    range: &'a RangeArgs,
    selection: Selection,
    chooses: Filter<'a>,
    first: Option<ringwal::Result<Record>>,
}

impl<'a> Reading<'a> {
    /// Finds the first record in `range` that passes the filter `chooses`, in a new view if a
    /// writer overtakes this one until then.
    pub(crate) fn begin(
        mut view: View,
        range: &'a RangeArgs,
        order: Order,
        chooses: Filter<'a>,
    ) -> ringwal::Result<Self> {
        let count = range.limit.filter(|_| chooses.is_none());
        loop {
            let start = view.reader.next_seq().max(*range.seqs().start());
            // The search for `--until` looks at later records too, and a cut of those must not fail
            // an output that has used up its restarts.
            let end = if range.until.is_some() { view.last_kept() } else { Seq::new(u64::MAX) };
            let mut selection = Selection::new(range, order, &mut view.reader, end, count)?;
            let first = match range.limit {
                Some(0) => None,
                _ => read(&mut selection, &mut view, chooses),
            };
            let needed = match &first {
                // The search for a time skips freed records, so no read would notice them. The
                // output would then have the new start and the old end.
                _ if range.has_times() => start,
                // Only a cut counts. No new view has a freed start, but this one may still read it.
                _ if range.has_fixed_start() => Seq::new(u64::MAX),
                Some(Ok(record)) => record.seq(),
                _ => view.reader.next_seq(),
            };
            if !view.restart_if_overtaken(needed)? {
                return Ok(Reading { view, range, selection, chooses, first });
            }
        }
    }

    pub(crate) fn view(&self) -> &View {
        &self.view
    }

    pub(crate) fn recovery(&self) -> &Recovery {
        self.view.recovery()
    }

    /// Prints the records, and reports damage and losses.
    pub(crate) fn print(
        mut self,
        show: impl FnMut(&mut dyn Write, &Record) -> Result<io::Result<()>, Failure>,
    ) -> Result<ExitCode, Failure> {
        let reported = report_losses(self.recovery());
        let limit = usize::try_from(self.range.limit.unwrap_or(u64::MAX)).unwrap_or(usize::MAX);
        self.explain_missing();
        let bounds = [self.range.since, self.range.until];
        report_doubt(&self.view, self.selection.searched.clone(), bounds);
        let later = from_fn(|| read(&mut self.selection, &mut self.view, self.chooses));
        let records = self.first.take().into_iter().chain(later);
        let printed = match print_each(records.take(limit), show) {
            // A backup would not have the record that `--from` names either.
            Err(Failure::Log(error @ Error::Truncated { seq, .. }))
                if self.range.from != Some(seq.get()) =>
            {
                Err(self.view.overtaken(error))
            }
            printed => printed,
        };
        // Report damage even if the reader stopped before it, or its output failed.
        let damage = self.view.damage().map(|it| Failure::Log(Error::Corrupt(it.clone())));
        match (printed, damage) {
            (Ok(_), None) => reported.map(|()| ExitCode::SUCCESS),
            (Ok(_), Some(damage)) => Err(damage),
            (Err(failure), Some(damage)) if !failure.is_evidence() => {
                say_also(format_args!("ringwal: {damage}"));
                Err(failure)
            }
            (Err(failure), _) => Err(failure),
        }
    }

    /// Says so if the output may lack records because they were freed. A freed `--from` is an error
    /// instead. A range without a start begins with the log, so it needs a notice only if that
    /// leaves nothing: it would look like a range that never had records.
    fn explain_missing(&self) {
        let (from, to) = self.range.seqs().into_inner();
        let first = self.recovery().first_seq;
        let is_empty = self.first.is_none() && self.range.limit != Some(0);
        if let Some(since) = self.range.since {
            report_freed(&self.view, since, from);
        } else if is_empty && (from.max(Seq::FIRST)..first).contains(&to) {
            say_also(format_args!(
                "ringwal: the log begins at record {first}, after the end of that range; a backup \
                 or an archive may still have its records"
            ));
        } else if is_empty && let Some(until) = self.range.until {
            report_freed(&self.view, until, from);
        }
    }
}

/// Reads the next record of `selection` that passes the filter `chooses`.
#[inline]
fn read(
    selection: &mut Selection,
    view: &mut View,
    chooses: Filter<'_>,
) -> Option<ringwal::Result<Record>> {
    let is_chosen = |record: &Record| chooses.is_none_or(|chooses| chooses(record));
    from_fn(|| selection.read(&mut view.reader)).find(|read| read.as_ref().map_or(true, is_chosen))
}

/// Verifies the log on `disk`, with a progress bar on a terminal.
pub(crate) fn verified(disk: &Disk, dir: &Path, shard: ShardId) -> ringwal::Result<Recovery> {
    with_progress(dir, shard, |log, on_bytes| log.verify_disk(disk, on_bytes))
}

/// Verifies the log, or scrubs it at a rate in bytes per second.
pub(crate) fn verified_at(
    dir: &Path,
    shard: ShardId,
    rate: Option<u64>,
) -> ringwal::Result<Recovery> {
    with_progress(dir, shard, |log, on_bytes| match rate {
        Some(rate) => log.scrub(rate, on_bytes),
        None => log.verify_telling(on_bytes),
    })
}

fn with_progress(
    dir: &Path,
    shard: ShardId,
    verify: impl FnOnce(Builder, &dyn Fn(u64)) -> ringwal::Result<Recovery>,
) -> ringwal::Result<Recovery> {
    warn_of_lost_history(dir, shard);
    let progress = Progress::of_bytes(segment_bytes(dir, shard));
    let report = verify(listed_log(dir, shard)?, &|bytes| progress.add(bytes));
    progress.clear();
    report
}

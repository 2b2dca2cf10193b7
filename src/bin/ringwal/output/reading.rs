//! Reads a log in order to print its records.
//!
//! Records before any damage are printed. Damage is reported even if it is outside the requested
//! range, so that an incomplete copy never looks complete.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use ringwal::replication::ShardId;
use ringwal::{Error, Log, Reader, Record, Recovery, Verdict};

use crate::options::log_dir::{log_dir, require_log, segment_bytes};
use crate::options::range::RangeArgs;
use crate::output::exit::Failure;
use crate::output::losses::report_losses;
use crate::output::progress::Progress;
use crate::output::records::print_each;
use crate::output::stdio::{print, say_also};

/// A log opened read-only for printing.
#[derive(Debug)]
pub(crate) struct Reading {
    /// The directory that contains the segments.
    pub(crate) dir: PathBuf,
    shard: ShardId,
    reader: Reader,
}

impl Reading {
    pub(crate) fn open(dir: &Path, shard: u16) -> Result<Reading, Failure> {
        let (dir, shard) = (log_dir(dir), ShardId::new(shard));
        require_log(&dir, shard)?;
        let reader = Log::builder(&dir).shard(shard).read_only()?;
        Ok(Reading { dir, shard, reader })
    }

    pub(crate) fn recovery(&self) -> Option<&Recovery> {
        self.reader.recovery()
    }

    /// Prints `heading` and the selected records, and reports damage and losses.
    pub(crate) fn print(
        self,
        heading: &str,
        range: &RangeArgs,
        chooses: impl Fn(&Record) -> bool,
        show: impl FnMut(&mut dyn Write, &Record) -> Result<io::Result<()>, Failure>,
    ) -> Result<ExitCode, Failure> {
        let found = self.reader.recovery();
        let reported = found.map_or(Ok(()), report_losses);
        let damage = found.filter(|found| found.verdict == Verdict::Corrupt);
        let damage = damage.and_then(|found| found.corruption.clone());
        let log = Log::builder(&self.dir).shard(self.shard);
        let (records, doubt) = range.records(log, self.reader, chooses)?;
        let printed = print(heading).and_then(|()| print_each(records, show));
        doubt.inspect(|doubt| say_also(format_args!("ringwal: {doubt}")));
        // Report damage even if the reader stopped before it, or its output failed.
        match (printed, damage.map(|damage| Failure::Log(Error::Corrupt(damage)))) {
            (Ok(_), None) => reported.map(|()| ExitCode::SUCCESS),
            (Ok(_), Some(damage)) => Err(damage),
            (Err(failure), Some(damage)) if !failure.is_evidence() => {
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

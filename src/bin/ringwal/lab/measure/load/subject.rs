//! The subject of a measurement, a log or the baseline WAL: opens it, and verifies it afterwards.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use ringwal::{Backend, BackendKind, Log, Metrics};

use crate::lab::measure::baseline::wal::channel::Channel;
use crate::lab::measure::baseline::wal::file::{WalFile, Written, read};
use crate::lab::measure::baseline::wal::group::Group;
use crate::lab::measure::case::{Case, Mode};
use crate::lab::measure::load::prepare::prepare;
use crate::lab::measure::records::acked::Acked;
use crate::lab::measure::records::check::{Checker, check};
use crate::lab::measure::records::content::Content;
use crate::lab::measure::sample::{Counts, Latencies, Sample};
use crate::lab::measure::setting::Setting;
use crate::output::exit::Failure;

/// One of the logs in an interleaved measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Variant {
    pub(crate) kind: Kind,
    /// Whether nothing is prepared before the measurement.
    pub(crate) grow: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The log, with the given engine options.
    Log,
    /// The same on the std backend.
    OnStd,
    /// The baseline WAL. Its file is zero-filled to the size of the log's prepared segments.
    BaselineWal,
}

/// One measurement of a variant.
pub(crate) struct LoadResult {
    pub(crate) sample: Sample,
    /// Records verified after reopening, which is every acknowledged record.
    pub(crate) compared: u64,
    /// The bytes that the subject wrote, if they are more than was prepared.
    pub(crate) outgrown_to: Option<u64>,
    /// `None` for the baseline WAL.
    pub(crate) engine: Option<Engine>,
}

/// The log's own report.
pub(crate) struct Engine {
    /// The backend, and why it was chosen.
    pub(crate) backend: Backend,
    /// The metrics from open to close.
    pub(crate) metrics: Metrics,
    /// How long the first append to the new log took.
    pub(crate) first_append: Duration,
}

/// An open variant.
pub(super) struct Subject {
    pub(super) target: Target,
    /// The sequence number of record 0 of thread 0, if that was appended before the threads start.
    pub(super) first: Option<u64>,
    variant: Variant,
    path: PathBuf,
    run: u64,
    size: usize,
}

/// What appenders call.
pub(super) enum Target {
    /// The log, and the latency of its first append.
    Log(Log, Duration),
    /// The baseline WAL for blocking threads.
    Group(Box<Group>, Arc<Written>),
    /// The baseline WAL for tickets and tasks.
    Channel(Channel, Arc<Written>),
}

/// The combined statistics of all appenders for one subject.
pub(super) struct Tally {
    /// Records acknowledged during the measurement.
    pub(super) measured: u64,
    pub(super) latencies: Latencies,
    /// The sequence numbers acknowledged to each appender.
    pub(super) acked: Vec<Acked>,
}

impl Tally {
    pub(super) fn new() -> Tally {
        Tally { measured: 0, latencies: Latencies::new(), acked: Vec::new() }
    }
}

impl Subject {
    /// Creates a log at `path`, and prepares it unless it grows.
    pub(super) fn open(
        setting: &Setting<'_>,
        case: &Case,
        variant: Variant,
        (path, run): (PathBuf, u64),
    ) -> Result<Subject, Failure> {
        let (target, first) = match variant.kind {
            Kind::BaselineWal => {
                (open_baseline_wal(setting, case.mode, variant.grow, &path)?, None)
            }
            Kind::Log | Kind::OnStd => {
                let log = open_log(setting, variant, &path)?;
                let mut content = Content::new(run, 0, case.size);
                let since = Instant::now();
                let first = log.append(content.record(0))?.get();
                let took = since.elapsed();
                if !variant.grow {
                    prepare(setting, (&log, &path))?;
                }
                (Target::Log(log, took), Some(first))
            }
        };
        Ok(Subject { target, first, variant, path, run, size: case.size })
    }

    /// The subject's write counters since it was opened.
    pub(super) fn counts(&self) -> Counts {
        match &self.target {
            Target::Log(log, _) => {
                let metrics = log.metrics();
                Counts {
                    bytes: metrics.written_bytes,
                    padding: metrics.padding_bytes,
                    records: metrics.records,
                    batches: metrics.batches,
                    rotations: metrics.rotations,
                }
            }
            Target::Group(_, written) | Target::Channel(_, written) => Counts {
                bytes: written.bytes.load(Ordering::Relaxed),
                records: written.records.load(Ordering::Relaxed),
                batches: written.batches.load(Ordering::Relaxed),
                ..Counts::default()
            },
        }
    }

    /// Closes and reopens the subject, and verifies its records against the acknowledgements.
    pub(super) fn finish(
        &self,
        setting: &Setting<'_>,
        Tally { measured, latencies, acked }: Tally,
        sample: Sample,
    ) -> Result<LoadResult, Failure> {
        let sample = Sample { records: measured, latencies, ..sample };
        let bytes = self.counts().bytes;
        let outgrown_to = (!self.variant.grow && bytes > setting.prepared_bytes()).then_some(bytes);
        let Target::Log(log, first_append) = &self.target else {
            let compared = verify_baseline_wal(&self.path, self.run, self.size, &acked)?;
            return Ok(LoadResult { sample, compared, outgrown_to, engine: None });
        };
        log.close()?;
        let (backend, metrics) = (log.backend().clone(), log.metrics());
        let log = open_log(setting, self.variant, &self.path)?;
        let compared = check(&log, self.run, self.size, &acked)?;
        log.close()?;
        let engine = Some(Engine { backend, metrics, first_append: *first_append });
        Ok(LoadResult { sample, compared, outgrown_to, engine })
    }
}

fn open_log(setting: &Setting<'_>, variant: Variant, dir: &Path) -> ringwal::Result<Log> {
    let builder = match variant.grow {
        true => setting.engine.builder(dir),
        false => setting.engine.prepared(dir, setting.prepared_segments()),
    };
    match variant.kind {
        Kind::OnStd => builder.backend(BackendKind::Std).open(),
        _ => builder.open(),
    }
}

fn open_baseline_wal(
    setting: &Setting<'_>,
    mode: Mode,
    grow: bool,
    path: &Path,
) -> Result<Target, Failure> {
    let prepared = if grow { 0 } else { setting.prepared_bytes() };
    let file = WalFile::create(path, prepared, setting.engine.is_synced())?;
    let written = file.written();
    Ok(match mode {
        Mode::Blocking | Mode::Batch => Target::Group(Box::new(Group::new(file)), written),
        Mode::Async | Mode::Tasks | Mode::Arrivals { .. } => {
            Target::Channel(Channel::start(file)?, written)
        }
    })
}

fn verify_baseline_wal(
    path: &Path,
    run: u64,
    size: usize,
    acked: &[Acked],
) -> Result<u64, Failure> {
    let mut checker = Checker::new(run, size, acked)?;
    let mut seq = 0;
    let compared = read(path, |record| {
        seq += 1;
        checker.record(seq, record)
    });
    compared.and_then(|()| checker.finish()).map_err(|failure| match failure {
        Failure::Mismatch(what) => Failure::Mismatch(format!("baseline WAL: {what}")),
        other => other,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_that_was_acknowledged_and_is_not_in_the_file_is_a_mismatch() {
        const SIZE: usize = 40;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("hand");
        let group = Group::new(WalFile::create(&path, 200, true).unwrap());
        let mut content = Content::new(7, 0, SIZE);
        let mut acked: Vec<u64> =
            (0..3).map(|number| group.append(content.record(number)).unwrap()).collect();
        let compared = |run, acked: &[u64]| {
            verify_baseline_wal(&path, run, SIZE, &[acked.iter().copied().collect::<Acked>()])
        };
        assert_eq!(compared(7, &acked).unwrap(), 3);
        assert!(compared(8, &acked).is_err(), "other bytes");
        acked.push(4);
        match compared(7, &acked) {
            Err(Failure::Mismatch(what)) => {
                assert!(what.starts_with("baseline WAL: 1 acknowledged records after 3"), "{what}")
            }
            other => panic!("{other:?}"),
        }
    }
}

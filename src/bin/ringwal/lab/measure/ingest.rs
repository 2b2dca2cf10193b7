//! Measures sustained ingest: one thread keeps a window of records in flight, while another
//! truncates the log to its newest bytes. The baseline is a loop of large direct writes and syncs.
//!
//! ```text
//! warm up until segments are recycled │ log ═══ verify │ raw ═══ │ log ═══ verify │ raw ═══ ...
//! ```
//!
//! A time slice appends half of the retained bytes. So every record is still in the log when the
//! slice ends, and is verified then, outside the measured time.

use std::path::Path;
use std::time::{Duration, Instant};

use crossbeam_channel::Sender;
use ringwal::{Log, Metrics, Seq};

use crate::lab::measure::baseline::raw::{Baseline, RawFiles};
use crate::lab::measure::load::window::keep_in_flight;
use crate::lab::measure::machine::Mark;
use crate::lab::measure::machine::cache_drop::CacheDrop;
use crate::lab::measure::records::check::mismatch;
use crate::lab::measure::records::content::Content;
use crate::lab::measure::sample::{Figure, Sample, timed_every};
use crate::lab::measure::setting::{Setting, check_stop};
use crate::output::exit::Failure;

/// The bytes in flight of a load whose window should rarely be the limit.
pub(crate) const WIDE_WINDOW_BYTES: usize = 16 << 20;
const RAW_WRITE: Baseline = Baseline::BatchBound { records: 1, size: 4 << 20 };
/// The log is truncated this many times per slice.
const TRUNCATIONS: u64 = 8;
const WARM_UP_SLICES: u32 = 4;
const MIB: f64 = 1048576.0;

/// The load of one case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IngestCase {
    pub(crate) size: usize,
    /// The number of unacknowledged records.
    pub(crate) window: usize,
    /// The log is truncated to this many bytes of records.
    pub(crate) retained_bytes: u64,
}

/// One round of a case.
pub(crate) struct Ingested {
    size: usize,
    pub(crate) log: Sample,
    raw: Sample,
    /// The log's metrics, including the warm-up. All of its records were verified.
    pub(crate) metrics: Metrics,
    /// Why the raw writes were not direct.
    pub(crate) not_direct: Option<String>,
}

pub(crate) type IngestFigure = fn(&Ingested) -> Option<f64>;

/// All figures, with their names in JSON and in the table, and their decimal places.
pub(crate) const INGEST_FIGURES: [(IngestFigure, &str, &str, usize); 7] = [
    (|it| it.log.figure(Figure::PerSecond), "acked_per_second", "acked/s", 0),
    (Ingested::mib_per_second, "mib_per_second", "MiB/s", 0),
    (|it| it.raw.figure(Figure::MibPerSecond), "raw_mib_per_second", "raw-MiB/s", 0),
    (Ingested::ratio, "ratio_to_raw_write", "x-raw", 3),
    (|it| it.log.figure(Figure::P99), "p99_micros", "p99", 0),
    (Ingested::cpu_seconds_per_gib, "cpu_seconds_per_gib", "cpu-s/GiB", 3),
    (
        |it| Some(it.metrics.linked_batches as f64 / it.metrics.batches as f64),
        "linked_share",
        "linked",
        2,
    ),
];

impl Ingested {
    /// The throughput in bytes of records, without headers and padding.
    pub(crate) fn mib_per_second(&self) -> Option<f64> {
        mib_per_second(&self.log, self.size)
    }

    pub(crate) fn ratio(&self) -> Option<f64> {
        Some(self.mib_per_second()? / self.raw.figure(Figure::MibPerSecond)?)
    }

    fn cpu_seconds_per_gib(&self) -> Option<f64> {
        Some(self.log.figure(Figure::CpuMicros)? / 1e6 * 1024.0 * MIB / self.size as f64)
    }
}

/// The throughput of a sample whose records have `size` bytes.
pub(crate) fn mib_per_second(sample: &Sample, size: usize) -> Option<f64> {
    Some(sample.figure(Figure::PerSecond)? * size as f64 / MIB)
}

/// Measures one round in the new directory `dir`.
pub(crate) fn measure(
    setting: &Setting<'_>,
    (dir, run): (&Path, u64),
    case: IngestCase,
) -> Result<Ingested, Failure> {
    std::fs::create_dir(dir).map_err(|error| Failure::Raw(dir.to_path_buf(), error))?;
    let raw_bytes = case.retained_bytes.max(RAW_WRITE.size() as u64);
    let files = RawFiles::recycled(setting, dir, raw_bytes)?;
    let (dir, content) = (dir.join("log"), Content::new(run, 0, case.size));
    let log = setting.engine.builder(&dir).open()?;
    let mut ingest = Ingest { setting, case, dir: &dir, log: &log, content, appended: 0 };
    for _ in 0..WARM_UP_SLICES {
        ingest.slice(Duration::MAX)?;
    }
    files.measure(&setting.warm_up(), &RAW_WRITE)?;
    let (mut sample, mut raw) = (Sample::empty(), Sample::empty());
    while sample.spent.elapsed < setting.duration {
        let slice = ingest.slice(Duration::MAX)?;
        let duration = slice.spent.elapsed;
        raw.add(files.measure(&Setting { duration, ..*setting }, &RAW_WRITE)?);
        sample.add(slice);
    }
    log.close()?;
    let (metrics, not_direct) = (log.metrics(), files.not_direct);
    Ok(Ingested { size: case.size, log: sample, raw, metrics, not_direct })
}

/// Measures a new log in `dir`, without a baseline or a warm-up. A slice ends with the time,
/// because a whole one can take a slow disk many seconds.
pub(crate) fn measure_briefly(
    setting: &Setting<'_>,
    dir: &Path,
    case: IngestCase,
) -> Result<Sample, Failure> {
    let content = Content::new(0, 0, case.size);
    let log = setting.engine.builder(dir).open()?;
    let mut ingest = Ingest { setting, case, dir, log: &log, content, appended: 0 };
    let mut sample = Sample::empty();
    while sample.spent.elapsed < setting.duration {
        sample.add(ingest.slice(setting.duration - sample.spent.elapsed)?);
    }
    log.close()?;
    Ok(sample)
}

struct Ingest<'a> {
    setting: &'a Setting<'a>,
    case: IngestCase,
    dir: &'a Path,
    log: &'a Log,
    content: Content,
    appended: u64,
}

impl Ingest<'_> {
    /// Runs one time slice, which submits no further record after `time_max`, and verifies it.
    fn slice(&mut self, time_max: Duration) -> Result<Sample, Failure> {
        check_stop(self.setting.stop)?;
        let (log, before) = (self.log, self.appended);
        let retained = self.case.retained_bytes / self.case.size as u64;
        let (ask, asked) = crossbeam_channel::unbounded();
        let sample = std::thread::scope(|scope| {
            let truncator = std::thread::Builder::new().spawn_scoped(scope, move || {
                asked.iter().try_for_each(|()| {
                    let first = log.durable_seq().get().saturating_sub(retained) + 1;
                    log.truncate_before(Seq::new(first)).map(drop)
                })
            });
            let truncator = truncator.map_err(|error| Failure::Setup("a thread", error))?;
            let sample = self.append(retained / 2, time_max, ask);
            truncator.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
            sample
        })?;
        self.verify_after(before)?;
        Ok(sample)
    }

    fn append(
        &mut self,
        records: u64,
        time_max: Duration,
        truncate: Sender<()>,
    ) -> Result<Sample, Failure> {
        let mut sample = Sample::empty();
        let before = self.appended;
        let window = self.case.window;
        let mark = Mark::now(self.setting.device);
        let parts = (0..TRUNCATIONS).flat_map(|part| {
            // If the truncator has failed, joining it returns the error.
            let _failed = truncate.send(());
            records * part / TRUNCATIONS..records * (part + 1) / TRUNCATIONS
        });
        // Only a limited slice reads the clock for each record, which would slow small ones down.
        let is_due =
            |nth: &u64| *nth == 0 || time_max == Duration::MAX || mark.elapsed() < time_max;
        let tickets = parts.take_while(is_due).map(|_| {
            let since = self.appended.is_multiple_of(timed_every(window)).then(Instant::now);
            let commit = self.log.submit(self.content.record(self.appended))?;
            self.appended += 1;
            Ok((commit, since))
        });
        keep_in_flight(window, tickets, |(commit, since)| {
            commit.wait().map(|_| since.into_iter().for_each(|at| sample.latencies.note(at)))
        })?;
        // At a lower durability the tickets do not wait for the sync, but the baseline does.
        self.log.flush()?;
        sample.records = self.appended - before;
        sample.spent = mark.spent(self.setting.device, mark.elapsed());
        Ok(sample)
    }

    /// Reads back the records after `seq`, and drops them from the page cache again.
    fn verify_after(&mut self, mut seq: u64) -> Result<(), Failure> {
        for record in self.log.reader_from(Seq::new(seq + 1))? {
            let record = record?;
            if record.seq().get() != seq + 1 || record.data() != self.content.record(seq) {
                return mismatch(format!("record {} differs from what was appended", seq + 1));
            }
            seq += 1;
        }
        if seq != self.appended {
            return mismatch(format!("the log ends at record {seq}, not {}", self.appended));
        }
        CacheDrop::Advised.drop_segments(self.dir).map(drop)
    }
}

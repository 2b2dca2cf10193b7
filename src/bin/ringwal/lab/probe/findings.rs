//! The raw results of a probe: facts from the kernel, and measurements.

use std::time::{Duration, SystemTime};

use ringwal::Backend;

use crate::lab::measure::machine::cpu_steal::CpuSteal;
use crate::lab::measure::machine::disk::{Disk, Fact};
use crate::lab::measure::machine::host::Host;
use crate::lab::measure::rough::{is_rough, mark};
use crate::lab::measure::sample::{Distribution, Figure, Latencies, Sample};
use crate::lab::report::quantity::appenders;
use crate::util::mount::Mount;

#[derive(Clone, Debug)]
pub(crate) struct Findings {
    /// The directory, as the user named it.
    pub(crate) dir: String,
    pub(crate) at: SystemTime,
    pub(crate) host: Host,
    pub(crate) disk: Disk,
    pub(crate) mount: Result<Mount, String>,
    pub(crate) io: Io,
    /// Thread wake-up latency.
    pub(crate) wake_up: Times,
    pub(crate) writes: Vec<DurableWrites>,
    /// Methods that this machine refuses, and why.
    pub(crate) left_out: Vec<(String, String)>,
    pub(crate) logs: Vec<LogLoad>,
    pub(crate) bandwidth: Bandwidth,
    pub(crate) steal: CpuSteal,
}

impl Findings {
    /// The row of etcd's job, and the time of its syncs alone.
    pub(crate) fn raft(&self) -> Option<(&DurableWrites, Times)> {
        self.writes.iter().find_map(|row| Some((row, row.sync?)))
    }
}

/// The I/O configuration that a log gets in this directory.
#[derive(Clone, Debug)]
pub(crate) struct Io {
    /// The kind of backend that runs.
    pub(crate) backend: String,
    /// The file system, as the backend names it.
    pub(crate) filesystem: String,
    pub(crate) direct_io: bool,
    /// The alignment of direct writes, found by trial.
    pub(crate) direct_unit_bytes: Fact,
    /// Whether io_uring can be used, or why not.
    pub(crate) uring: Fact,
    /// The CPU on which the log commits and why, or why there is none.
    pub(crate) pinning: String,
    /// Everything that was refused, with advice.
    pub(crate) refused: Vec<String>,
    /// The backend's reasons why syncs on this mount are not durable.
    pub(crate) warnings: Vec<String>,
}

impl Io {
    pub(crate) fn new(backend: &Backend, direct_unit_bytes: Fact) -> Io {
        let refused: Vec<String> = backend.refused.iter().map(ToString::to_string).collect();
        let uring = match backend.kind {
            ringwal::BackendKind::Uring => Ok(format!("available ({})", backend.ring_flags)),
            // io_uring is tried last, and an earlier refusal of direct I/O does not rule it out.
            _ => Err(refused.last().cloned().unwrap_or_else(|| "refused".to_owned())),
        };
        Io {
            backend: backend.kind.to_string(),
            filesystem: backend.filesystem.clone(),
            direct_io: backend.direct_io,
            direct_unit_bytes,
            uring,
            pinning: backend.pinning.clone(),
            refused,
            warnings: backend.warnings.clone(),
        }
    }
}

/// A latency summary, in microseconds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Times {
    pub(crate) count: u64,
    pub(crate) mean: f64,
    pub(crate) p50: f64,
    pub(crate) p99: f64,
    pub(crate) max: f64,
    pub(crate) distribution: Distribution,
}

impl Times {
    /// The p99 as `show` formats it, with a mark if it is rough.
    pub(crate) fn p99_cell(&self, show: fn(f64) -> String) -> String {
        format!("{}{}", mark(Figure::P99, self.count), show(self.p99))
    }

    pub(crate) fn has_few_samples(&self) -> bool {
        is_rough(Figure::P99, self.count)
    }

    /// Returns `None` for an empty histogram.
    pub(crate) fn of(latencies: &Latencies) -> Option<Times> {
        Some(Times {
            count: latencies.count(),
            mean: latencies.mean_micros()?,
            p50: latencies.micros_at(0.5)?,
            p99: latencies.micros_at(0.99)?,
            max: latencies.micros_at(1.0)?,
            distribution: latencies.distribution(),
        })
    }
}

/// The files that durable writes go to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Files {
    /// All blocks were written in advance.
    Prepared,
    /// Each write extends the file.
    Growing,
    /// The blocks were allocated in advance, but not written.
    Preallocated,
}

impl Files {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Files::Prepared => "prepared",
            Files::Growing => "growing",
            Files::Preallocated => "preallocated",
        }
    }
}

/// A way to make a write durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Method {
    /// `pwrite` through the page cache, then `fdatasync`.
    Cached,
    /// A direct write, then `fdatasync`.
    Direct,
    /// One direct write with `RWF_DSYNC`, through io_uring.
    Dsync,
    /// A direct write linked to an `fdatasync`, through io_uring.
    Linked,
}

impl Method {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Method::Cached => "write+fdatasync",
            Method::Direct => "direct+fdatasync",
            Method::Dsync => "rwf-dsync",
            Method::Linked => "linked-fsync",
        }
    }
}

/// A kind of durable write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Job {
    pub(crate) files: Files,
    pub(crate) method: Method,
    pub(crate) size: usize,
    /// The writes in flight.
    pub(crate) depth: usize,
}

/// The measurement of one job.
#[derive(Clone, Debug)]
pub(crate) struct DurableWrites {
    pub(crate) job: Job,
    /// The time of a write and its sync.
    pub(crate) times: Times,
    /// The time of `fdatasync` alone, which is measured only for Raft.
    pub(crate) sync: Option<Times>,
    pub(crate) per_second: f64,
    /// See [`late_share`].
    pub(crate) late_share: f64,
    /// Whether the device flushed too rarely for this throughput. `None` if it cannot be judged.
    pub(crate) unexplained: Option<bool>,
    /// The share of the writes that the kernel merged into another one, if it is known.
    pub(crate) merged_share: Option<f64>,
}

impl DurableWrites {
    /// Whether `per_second` is clearly more than the requests that the device served.
    pub(crate) fn is_merged(&self) -> bool {
        self.merged_share.is_some_and(|share| share >= 0.1)
    }
}

/// The log under one load.
#[derive(Clone, Debug)]
pub(crate) struct LogLoad {
    pub(crate) appenders: usize,
    /// Whether the appenders are tasks or threads.
    pub(crate) tasks: bool,
    pub(crate) times: Times,
    pub(crate) per_second: f64,
    /// Write bandwidth, including padding.
    pub(crate) mib_per_second: f64,
    pub(crate) records_per_batch: f64,
    pub(crate) late_share: f64,
    pub(crate) strategy: String,
    /// Records that were read back and verified.
    pub(crate) compared: u64,
}

impl LogLoad {
    /// For example, `16 threads`.
    pub(crate) fn describe_appenders(&self) -> String {
        appenders(self.appenders, self.tasks)
    }
}

/// The log under a sustained load of large records.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bandwidth {
    /// The durable bytes of records, without headers and padding.
    pub(crate) mib_per_second: f64,
    /// Records that were read back and verified.
    pub(crate) compared: u64,
}

/// A slower write counts as late. This is also the p99 limit for a Raft log.
pub(crate) const LATE: Duration = Duration::from_millis(10);

/// The share of time that each of `callers` concurrent callers spent waiting beyond [`LATE`].
pub(crate) fn late_share(sample: &Sample, callers: usize) -> f64 {
    let time = sample.spent.elapsed.as_secs_f64().max(f64::MIN_POSITIVE) * callers as f64;
    (sample.latencies.beyond(LATE).as_secs_f64() / time).min(1.0)
}

/// A figure of a sample that has at least one record.
pub(crate) fn figure(sample: &Sample, figure: Figure) -> f64 {
    sample.figure(figure).unwrap_or_default()
}

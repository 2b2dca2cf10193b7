//! The loads, their names, and their size on a given disk.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use crate::records::RECORD_BYTES;

/// The time slices of each log in a round. The first is a warm-up.
pub(super) const SLICES: usize = 6;
pub(super) const BLOCK_BYTES: usize = 4096;

/// A slice of small records ends early after this many, so that the files stay small.
const SLICE_RECORDS_MAX: usize = 100_000;

#[derive(Clone, Copy)]
pub(super) enum Load {
    /// Each thread appends, waits, and pauses for a random time with this mean.
    Threads { count: usize, pause_syncs: f64 },
    /// Records arrive at random, whether or not the earlier ones are durable.
    Arrivals { per_sync: f64 },
    /// One thread keeps these records in flight, as that many tasks would.
    Window { records: usize },
    /// Each task of a tokio runtime appends and waits, and never pauses.
    Tasks { count: usize },
    /// One thread keeps `INGEST_WINDOW_BYTES` in flight, while another truncates the log.
    Ingest { record_bytes: usize },
}

impl Load {
    pub(super) fn is_ingest(self) -> bool {
        matches!(self, Load::Ingest { .. })
    }

    pub(super) fn record_bytes(self) -> usize {
        match self {
            Load::Ingest { record_bytes } => record_bytes,
            _ => RECORD_BYTES,
        }
    }
}

impl FromStr for Load {
    type Err = String;

    fn from_str(name: &str) -> Result<Load, String> {
        match name.split(':').collect::<Vec<_>>()[..] {
            ["threads", count, pause] => Ok(Load::Threads {
                count: number(count, 1..=1024, "threads")?,
                pause_syncs: number(pause, 0.0..=1000.0, "syncs per pause")?,
            }),
            ["arrivals", rate] => {
                Ok(Load::Arrivals { per_sync: number(rate, 0.05..=1000.0, "arrivals per sync")? })
            }
            ["window", records] => {
                Ok(Load::Window { records: number(records, 1..=10_000, "records in flight")? })
            }
            ["tasks", count] => Ok(Load::Tasks { count: number(count, 1..=10_000, "tasks")? }),
            ["ingest", bytes] => Ok(Load::Ingest {
                record_bytes: number(bytes, 64..=256 << 10, "bytes per record")?,
            }),
            _ => Err(format!(
                "there is no load {name}; choose from threads:COUNT:PAUSE, arrivals:RATE, \
                 window:RECORDS, tasks:COUNT and ingest:BYTES"
            )),
        }
    }
}

fn number<T>(text: &str, range: RangeInclusive<T>, unit: &str) -> Result<T, String>
where
    T: FromStr + PartialOrd + fmt::Display,
{
    match text.parse() {
        Ok(number) if range.contains(&number) => Ok(number),
        _ => Err(format!("expected {} to {} {unit}, not '{text}'", range.start(), range.end())),
    }
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Load::Threads { count, pause_syncs: 0.0 } => write!(f, "{count} threads, no pause"),
            Load::Threads { count, pause_syncs } => {
                write!(f, "{count} threads, {pause_syncs}-sync pauses")
            }
            Load::Arrivals { per_sync } => write!(f, "{per_sync} arrivals per sync"),
            Load::Window { records } => write!(f, "{records} records in flight"),
            Load::Tasks { count } => write!(f, "{count} tasks"),
            Load::Ingest { record_bytes } => write!(f, "ingest of {record_bytes}-byte records"),
        }
    }
}

/// A load on a disk whose sync takes `sync`.
#[derive(Clone, Copy)]
pub(super) struct Plan {
    pub(super) load: Load,
    pub(super) sync: Duration,
}

impl Plan {
    /// Long enough that the start and the end of a slice matter little.
    pub(super) fn slice_time(self) -> Duration {
        let millis_min = if self.load.is_ingest() { 100 } else { 50 };
        (self.sync * 64).max(Duration::from_millis(millis_min))
    }

    fn slice_syncs(self) -> f64 {
        self.slice_time().div_duration_f64(self.sync)
    }

    /// The most records in a slice: what the load offers if each takes one sync, and a margin.
    pub(super) fn slice_records(self) -> usize {
        let per_sync = match self.load {
            Load::Threads { count, pause_syncs } => count as f64 / (1.0 + pause_syncs),
            Load::Arrivals { per_sync } => per_sync,
            Load::Window { records } | Load::Tasks { count: records } => records as f64,
            Load::Ingest { .. } => return usize::MAX,
        };
        ((per_sync * self.slice_syncs()) as usize + 100).min(SLICE_RECORDS_MAX)
    }

    /// The size of a file that lasts for one round of small records.
    pub(super) fn file_bytes(self) -> usize {
        const FRAMED_BYTES: usize = RECORD_BYTES + 16;
        const BATCHES_PER_SYNC: f64 = 4.0;
        let records = self.slice_records();
        let batches = records.min((BATCHES_PER_SYNC * self.slice_syncs()) as usize);
        (SLICES * (records * FRAMED_BYTES + batches * BLOCK_BYTES)).next_multiple_of(1 << 20)
    }
}

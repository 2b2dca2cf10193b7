//! [`ArchiverStatus`]: what an archiver reports about itself.

use std::time::Duration;

use ringwal::Seq;

use crate::error::Error;

/// The state of an [`Archiver`](crate::Archiver).
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ArchiverStatus {
    /// The last record in the store.
    pub archived_seq: Seq,
    /// The number of written records after it. Only durable ones can be uploaded.
    pub lag_records: u64,
    /// The age of the oldest of those records.
    pub lag: Duration,
    /// How many of them cannot be uploaded yet, because the log has not shown them to be durable.
    pub unsynced_records: u64,
    /// The current timeline.
    pub timeline: u64,
    /// The number of entries that this archiver has uploaded since it started.
    pub entries: u64,
    /// Their total size.
    pub bytes: u64,
    /// The number of its failed attempts to upload.
    pub failures: u64,
    /// The number of gaps that it has recorded.
    pub gaps: u64,
    /// The error of the upload that is being retried.
    pub failure: Option<Error>,
    /// Whether the log is a replica that leaves the archive to another machine until it is
    /// promoted. `archived_seq` and `timeline` are then those from when the wait began, and the lag
    /// is 0.
    pub is_waiting: bool,
    /// Why the archiver has stopped for good.
    pub stopped: Option<Error>,
    /// Its first 1,000 messages about waits, new timelines, gaps, lost entries and settings that
    /// risk a gap, oldest first.
    pub notices: Vec<String>,
}

impl ArchiverStatus {
    /// The status as Prometheus metrics. The feature `metrics` exports them once a second.
    pub fn gauges(&self) -> Vec<(&'static str, f64)> {
        vec![
            ("ringwal_archive_running", f64::from(u8::from(self.stopped.is_none()))),
            ("ringwal_archive_failing", f64::from(u8::from(self.failure.is_some()))),
            ("ringwal_archive_archived_seq", self.archived_seq.get() as f64),
            ("ringwal_archive_lag_records", self.lag_records as f64),
            ("ringwal_archive_lag_seconds", self.lag.as_secs_f64()),
            ("ringwal_archive_timeline", self.timeline as f64),
            ("ringwal_archive_entries_total", self.entries as f64),
            ("ringwal_archive_bytes_total", self.bytes as f64),
            ("ringwal_archive_failures_total", self.failures as f64),
            ("ringwal_archive_gaps_total", self.gaps as f64),
        ]
    }
}

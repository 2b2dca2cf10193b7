//! Events for the `tracing` crate. Without that feature they compile to nothing.
//!
//! A subscriber is user code, so events that occur under a lock are queued in [`Notifications`] and
//! emitted later.
//!
//! [`Notifications`]: crate::engine::commit::notifications::Notifications

use std::path::Path;
use std::time::Duration;

use crate::engine::metrics::SlowCommit;
use crate::engine::recovery::Recovery;
use crate::error::Error;
use crate::io::Backend;

#[derive(Debug)]
#[cfg_attr(not(feature = "tracing"), allow(dead_code, reason = "only `tracing` reads the fields"))]
pub(crate) enum Event {
    /// A segment was installed.
    Rotated {
        first_seq: u64,
    },
    SparePrepared {
        bytes: u64,
        recycled: bool,
    },
    /// Another program deleted a spare or a recycled segment.
    SpareDeleted,
    Slow(SlowCommit),
    /// A spare could not be prepared, so appends that need one are rejected.
    Full {
        why: String,
    },
    /// A spare was prepared after such a failure.
    SpaceAvailable,
}

#[cfg(feature = "tracing")]
mod events {
    use tracing::{debug, error, info, warn};

    use super::{Backend, Duration, Error, Event, Path, Recovery, SlowCommit};
    use crate::engine::recovery::Verdict;
    use crate::filesystem::mount_warnings;

    /// A healthy disk has shorter slow commits every second. As warnings, they would bury those of
    /// stalls and lost records.
    const SLOW_WARNING_MIN: Duration = Duration::from_millis(100);

    impl Event {
        pub(crate) fn emit(self, dir: &Path) {
            let log = dir.display();
            match self {
                Event::Rotated { first_seq } => debug!(%log, first_seq, "started a segment"),
                Event::SparePrepared { bytes, recycled } => {
                    debug!(%log, bytes, recycled, "prepared a spare segment");
                }
                Event::SpareDeleted => {
                    warn!(%log, "a spare segment was deleted; preparing another")
                }
                Event::Slow(slow) => trace_slow_commit(dir, &slow),
                Event::Full { why } => {
                    error!(%log, why, "no new segment: the disk is full or a limit is reached")
                }
                Event::SpaceAvailable => {
                    info!(%log, "a new segment is ready: appends can continue")
                }
            }
        }
    }

    fn trace_slow_commit(dir: &Path, slow: &SlowCommit) {
        let log = dir.display();
        let first_seq = slow.first_seq.get();
        let last_seq = slow.last_seq.get();
        let queued_micros = slow.queued.as_micros() as u64;
        let committed_micros = slow.committed.as_micros() as u64;
        let message = format_args!("slow commit: {slow}");
        if slow.queued + slow.committed >= SLOW_WARNING_MIN {
            warn!(%log, first_seq, last_seq, queued_micros, committed_micros, "{message}");
        } else {
            debug!(%log, first_seq, last_seq, queued_micros, committed_micros, "{message}");
        }
    }

    pub(crate) fn trace_opened(dir: &Path, recovery: &Recovery, backend: &Backend) {
        let log = dir.display();
        let verdict = recovery.verdict;
        let first_seq = recovery.first_seq.get();
        let last_seq = recovery.last_seq.get();
        if verdict == Verdict::Corrupt || !recovery.losses.is_empty() || recovery.history_lost {
            warn!(%log, first_seq, last_seq, ?verdict, "opened, with losses: {recovery}");
        } else {
            info!(%log, first_seq, last_seq, ?verdict, "opened: {recovery}");
        }
        let kind = backend.kind;
        let strategy = backend.strategy;
        let reason = &backend.reason;
        info!(%log, backend = %kind, %strategy, reason, "chose a backend");
        for refused in &backend.refused {
            warn!(%log, "refused: {refused}");
        }
        for warning in backend.warnings.iter().chain(&backend.lock_warning) {
            warn!(%log, "{warning}");
        }
    }

    /// For a replica, which has no [`Backend`].
    pub(crate) fn trace_mount(dir: &Path) {
        for warning in mount_warnings(dir) {
            warn!(log = %dir.display(), "{warning}");
        }
    }

    pub(crate) fn trace_failure(dir: &Path, cause: &Error) {
        error!(log = %dir.display(), %cause, "the log has failed; close and reopen it to append");
    }

    pub(crate) fn trace_retention_obstacle(dir: &Path, cause: &str) {
        warn!(log = %dir.display(), cause, "the log may exceed its retention limits");
    }

    #[cfg(feature = "machine")]
    pub(crate) fn trace_snapshot_failure(dir: &Path, cause: &Error) {
        error!(log = %dir.display(), %cause, "a snapshot has failed, so the log keeps growing");
    }

    pub(crate) fn trace_stall(dir: &Path, operation: &str, duration: Duration, cause: &str) {
        let log = dir.display();
        let stalled_millis = duration.as_millis() as u64;
        warn!(%log, operation, stalled_millis, "{cause}");
    }

    pub(crate) fn trace_stall_end(dir: &Path, duration: Duration) {
        let log = dir.display();
        let stalled_millis = duration.as_millis() as u64;
        info!(%log, stalled_millis, "the stall has ended");
    }
}

#[cfg(not(feature = "tracing"))]
mod events {
    use super::{Backend, Duration, Error, Event, Path, Recovery};

    impl Event {
        pub(crate) fn emit(self, _dir: &Path) {}
    }

    pub(crate) fn trace_opened(_dir: &Path, _recovery: &Recovery, _backend: &Backend) {}

    pub(crate) fn trace_mount(_dir: &Path) {}

    pub(crate) fn trace_failure(_dir: &Path, _cause: &Error) {}

    pub(crate) fn trace_retention_obstacle(_dir: &Path, _cause: &str) {}

    #[cfg(feature = "machine")]
    pub(crate) fn trace_snapshot_failure(_dir: &Path, _cause: &Error) {}

    pub(crate) fn trace_stall(_dir: &Path, _operation: &str, _took: Duration, _cause: &str) {}

    pub(crate) fn trace_stall_end(_dir: &Path, _duration: Duration) {}
}

#[cfg(feature = "machine")]
pub(crate) use events::trace_snapshot_failure;
pub(crate) use events::{
    trace_failure, trace_mount, trace_opened, trace_retention_obstacle, trace_stall,
    trace_stall_end,
};

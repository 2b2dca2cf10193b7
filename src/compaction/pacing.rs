//! Decides whether a compaction is paced, like any other bulk read or copy of a live log.
//!
//! Pacing shortens the wait of each commit, but it slows the compaction down, and with it the
//! writers' credit. So a compaction runs at full speed while any of these holds:
//!
//! - Writers are short of credit. They would wait far longer for that than for the disk.
//! - The disk is full, so that writes wait for the compaction or fail.
//! - Nobody else appends. The log is busy with the copies, but no commit needs protection.
//!
//! Threading: the thread that compacts.

use std::sync::Arc;
use std::time::Instant;

use crate::compaction::throttle::Throttle;
use crate::io::paced::{Pacer, Progress, Writer};
use crate::sync::plain::Mutex;
use crate::{IDLE_AFTER, Log};

/// The pacer of a log's compactions.
///
/// It times only the reads, and the copies use the same size of piece. The time of a copy says
/// little about the disk: it includes the writers' commits before it, and an original batch that
/// cannot be divided makes it many times larger than a piece.
#[derive(Debug)]
pub(super) struct Pacing {
    pub(super) pacer: Arc<Pacer>,
    writers: Arc<Writers>,
}

/// The log as that pacer sees it: without the copies.
struct Writers {
    log: Log,
    with_copies: Arc<dyn Writer>,
    throttle: Arc<Throttle>,
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    /// The log's last sequence number, if nothing but copies has been appended since the last look.
    appended_seq: u64,
    /// When a look last found other records.
    appended_at: Option<Instant>,
}

impl Pacing {
    /// `None` if the readers of this log are never paced, as on a simulated disk.
    pub(super) fn new(log: &Log, throttle: &Arc<Throttle>) -> Option<Pacing> {
        let writers = Arc::new(Writers {
            log: log.clone(),
            with_copies: log.as_writer()?,
            throttle: Arc::clone(throttle),
            seen: Mutex::default(),
        });
        Some(Pacing { pacer: Pacer::of_compaction(Arc::clone(&writers) as _), writers })
    }

    /// Begins a compaction. Unless it `expects_writers`, it is paced only from their first append.
    pub(super) fn begin(&self, expects_writers: bool) {
        let appended_seq = self.writers.log.appended_seq().get();
        let appended_at = expects_writers.then(Instant::now);
        *self.writers.seen.lock() = Seen { appended_seq, appended_at };
    }

    /// Notes that the compaction has appended `records` itself.
    pub(super) fn count_copies(&self, records: u64) {
        self.writers.seen.lock().appended_seq += records;
    }
}

// A log can be used after a panic, which at most leaves a piece unread.
impl std::panic::UnwindSafe for Pacing {}
impl std::panic::RefUnwindSafe for Pacing {}

impl Writers {
    fn are_appending(&self) -> bool {
        let appended_seq = self.log.appended_seq().get();
        let mut seen = self.seen.lock();
        if appended_seq != seen.appended_seq {
            *seen = Seen { appended_seq, appended_at: Some(Instant::now()) };
        }
        seen.appended_at.is_some_and(|at| at.elapsed() < IDLE_AFTER)
    }
}

impl Writer for Writers {
    fn is_active(&self) -> bool {
        self.are_appending()
            && !self.throttle.is_short_of_credit()
            && !self.throttle.is_disk_full(&self.log)
    }

    fn progress(&self) -> Progress {
        self.with_copies.progress()
    }
}

impl std::fmt::Debug for Writers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Writers").finish_non_exhaustive()
    }
}

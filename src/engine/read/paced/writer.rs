//! What a pacer learns of a log's writer.
//!
//! Another process looks at the files. That takes no lock and needs only read access, and unlike a
//! tail's announcement, it does not make the writer use the page cache.
//!
//! | fact | source |
//! |---|---|
//! | a writer runs, on a local file system | the [`Beacon`] of `state` |
//! | the time of a commit | the number that this beacon shows |
//! | it takes appends | the modification time of the newest segment |
//! | the bytes that it has written | the lengths of the segments that it has sealed |
//!
//! A failed look only leaves the reader unpaced, so it is no error.
//!
//! Threading: any thread.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::engine::commit::committer::Shared;
use crate::io::paced::{Progress, Writer};
use crate::io::{Beacon, StdStorage, Storage};
use crate::segment::name::{segments_among, state_name};
use crate::shard::ShardId;
use crate::sync::plain::Mutex;

/// Pacing ends if no batch has been written for this long, because it then protects no append.
pub(crate) const IDLE_AFTER: Duration = Duration::from_secs(1);

/// The time between two looks. Each makes the writer's next write update its inode.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);

/// The looks take at most one part in this many of the time, however large the directory is.
const LOOK_PART: u32 = 50;

impl Writer for Shared {
    fn is_active(&self) -> bool {
        self.proof.written_at().elapsed() < IDLE_AFTER
    }

    fn progress(&self) -> Progress {
        let metrics = self.metrics();
        // It comes from a histogram, so it may be up to twice the real time. Like the beacon's,
        // it is the minimum since the open, because recent commits may have waited behind pieces.
        let commit_time = Duration::from_micros(metrics.commit_micros.quantile(0.0));
        Progress { written_bytes: metrics.written_bytes, commit_time }
    }
}

/// The writer of a log or of a replica, in any process.
pub(super) struct WriterElsewhere {
    dir: PathBuf,
    shard: ShardId,
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    due_at: Option<Instant>,
    is_active: bool,
    progress: Progress,
    /// The first record of the newest segment.
    newest: Option<u64>,
}

impl WriterElsewhere {
    pub(super) fn new(dir: &Path, shard: ShardId) -> WriterElsewhere {
        WriterElsewhere { dir: dir.to_path_buf(), shard, seen: Mutex::default() }
    }

    /// Updates `seen`, and returns whether the log takes appends.
    fn look(&self, seen: &mut Seen) -> Option<bool> {
        let storage = StdStorage::new(&self.dir);
        let Beacon::Lit(micros) = Beacon::of(&storage, &state_name(self.shard)).ok()? else {
            return Some(false);
        };
        // A piece that waits behind the fastest commit needs some time of its own too.
        seen.progress.commit_time = 2 * Duration::from_micros(micros);
        let mut segments = segments_among(self.shard, storage.list().ok()?);
        let (newest, newest_name) = segments.pop()?;
        let uncounted = seen.newest.replace(newest).unwrap_or(newest);
        for (_, name) in segments.iter().filter(|(first_seq, _)| *first_seq >= uncounted) {
            let bytes = fs::metadata(self.dir.join(name)).map_or(0, |sealed| sealed.len());
            seen.progress.written_bytes += bytes;
        }
        let written_at = fs::metadata(self.dir.join(newest_name)).ok()?.modified().ok()?;
        Some(written_at.elapsed().unwrap_or_default() < IDLE_AFTER)
    }
}

impl Writer for WriterElsewhere {
    fn is_active(&self) -> bool {
        let mut seen = self.seen.lock();
        let now = Instant::now();
        if seen.due_at.is_none_or(|at| at <= now) {
            seen.is_active = self.look(&mut seen).unwrap_or(false);
            seen.due_at = Some(now + LOOK_INTERVAL.max(now.elapsed() * LOOK_PART));
        }
        seen.is_active
    }

    fn progress(&self) -> Progress {
        self.seen.lock().progress
    }
}

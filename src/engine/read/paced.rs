//! [`Pacer`] limits how much a tail that reads a backlog delays the appends of its process.
//!
//! The kernel's read-ahead keeps megabytes in the disk's queue, and each write of a commit waits
//! behind them: at 125 MB/s, 4 MiB take 34 ms. So while the log takes appends, a tail fetches one
//! *piece* at a time into the page cache. Behind a piece of 256 KiB, that commit waits 2 ms.
//!
//! 1. A piece is only a hint to the kernel, so pacing cannot change what the tail returns. The
//!    bytes and the errors come from the same read as without it.
//! 2. A tail that is paced below the log's rate would never catch up. So while the log grows about
//!    as fast as the tail reads, the pieces double, and above 4 MiB the tail is not paced at all.
//! 3. No piece passes the segment's last batch. Later blocks are yet to be written, and each direct
//!    write would first have to evict them from the page cache.
//!
//! Threading: one tail uses a pacer and its files.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::engine::commit::committer::Shared;
use crate::engine::recovery::SegmentInfo;
use crate::error::Result;
use crate::io::{FileView, Storage, StorageFile};
use crate::sync::plain::Mutex;
#[cfg(target_os = "linux")]
use crate::sys::prefetch;

const PIECE_BYTES_MIN: u64 = 64 << 10;
const PIECE_BYTES_MAX: u64 = 4 << 20;
/// A piece may take this long, however fast the disk is. Shorter ones would slow the tail down to
/// save each commit less than a millisecond.
const PIECE_TIME_MIN: Duration = Duration::from_millis(1);
/// A read that returns sooner has not waited for the disk.
const WAIT_MIN: Duration = Duration::from_micros(50);
/// The bytes per second that a tail aims for even if another program saturates the disk. Every
/// piece is slow then, and the smallest size would starve the tail: 64 KiB in 20 ms is 3 MB/s.
const RATE_MIN: f64 = 16e6;
/// Each time that the tail has read this much, a *round* ends, and its progress is compared with
/// the log's. Rounds must be long because large pieces make the commits complete in bursts. In a
/// short round, one burst would look like a tail that falls behind, and enlarge the pieces again.
const ROUND_BYTES: u64 = 16 << 20;
/// Pacing ends if no batch has been written for this long, because it then protects no append.
const IDLE_AFTER: Duration = Duration::from_secs(1);

#[cfg(test)]
thread_local! {
    /// How many pieces this thread has requested.
    static PIECES: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// Paces one tail, across its segments.
pub(super) struct Pacer {
    shared: Arc<Shared>,
    storage: Arc<dyn Storage>,
    pace: Mutex<Pace>,
}

impl Pacer {
    pub(super) fn new(shared: &Arc<Shared>, storage: &Arc<dyn Storage>) -> Arc<Pacer> {
        let pace = Mutex::new(Pace::new());
        Arc::new(Pacer { shared: Arc::clone(shared), storage: Arc::clone(storage), pace })
    }

    /// Paces the reads of the batches that `segment` has now.
    pub(super) fn wrap(
        self: &Arc<Pacer>,
        file: Arc<dyn StorageFile>,
        segment: &SegmentInfo,
    ) -> Arc<dyn StorageFile> {
        let end = match self.shared.queue().active() {
            Some((first_seq, bytes)) if first_seq == segment.first_seq.get() => bytes,
            _ => segment.bytes,
        };
        let name = segment.name.clone();
        Arc::new(PacedFile { file, name, end, pacer: Arc::clone(self), fetch: Mutex::default() })
    }
}

/// Chooses the size of the pieces.
struct Pace {
    /// The size that delays commits little, and the size that the tail needs to catch up. The
    /// larger one is used.
    fitting_bytes: u64,
    required_bytes: u64,
    fastest_piece: Duration,
    /// It comes from a histogram, so it may be up to twice the real time.
    fastest_commit: Duration,
    /// What the tail has read in this round, and what the log had written before it.
    read_bytes: u64,
    written_bytes: u64,
}

impl Pace {
    fn new() -> Pace {
        Pace {
            fitting_bytes: PIECE_BYTES_MIN,
            required_bytes: PIECE_BYTES_MIN,
            fastest_piece: Duration::MAX,
            fastest_commit: Duration::ZERO,
            read_bytes: 0,
            written_bytes: 0,
        }
    }

    /// `None` if the tail must not be paced.
    fn piece_bytes(&self) -> Option<u64> {
        let bytes = self.fitting_bytes.max(self.required_bytes);
        if bytes <= PIECE_BYTES_MAX { Some(bytes) } else { None }
    }

    /// Adapts the size to a piece that was found in the cache `took` after its request.
    /// `was_awaited` says that the tail had to wait for it.
    fn count_piece(&mut self, took: Duration, was_awaited: bool) {
        let mut target = PIECE_TIME_MIN;
        if was_awaited {
            self.fastest_piece = self.fastest_piece.min(took);
            // A small piece is mostly latency: at 1 ms per request, pieces of 64 KiB cannot exceed
            // 65 MB/s. A piece that takes 2.5 times as long as the fastest one spends most of its
            // time on bytes. Where commits are slower still, a piece may take as long as one of
            // them.
            target = target.max(self.fastest_piece * 5 / 2).max(self.fastest_commit);
        } else if took > target {
            // The piece arrived while the tail's owner did something else, perhaps for an hour.
            // That time says nothing about the disk.
            return;
        }
        // One piece may be slow only because it met a commit. With the square root, a piece that
        // takes four times the target halves the size instead of quartering it.
        let scaled = self.fitting_bytes as f64 * target.div_duration_f64(took).sqrt();
        let wanted = scaled.max(RATE_MIN * took.as_secs_f64()) as u64;
        let bytes = wanted.min(2 * self.fitting_bytes);
        self.fitting_bytes = bytes.clamp(PIECE_BYTES_MIN, PIECE_BYTES_MAX);
    }

    /// Enlarges the pieces unless the tail has gained on the log in this round (invariant 2). The
    /// log has now written `written_bytes` since it was opened.
    fn end_round(&mut self, written_bytes: u64) {
        // The size only doubles, however far the tail has fallen behind. If its sink is down for an
        // hour, the log may write gigabytes in one round. A step in proportion to that would end
        // the pacing just when the tail starts on its largest backlog.
        let is_gaining = written_bytes - self.written_bytes < self.read_bytes / 10 * 9;
        let bytes = if is_gaining { self.required_bytes / 4 * 3 } else { self.required_bytes * 2 };
        self.required_bytes = bytes.clamp(PIECE_BYTES_MIN, 2 * PIECE_BYTES_MAX);
        self.written_bytes = written_bytes;
        self.read_bytes = 0;
    }
}

struct PacedFile {
    file: Arc<dyn StorageFile>,
    name: String,
    /// The end of the segment's batches, which no piece may pass (invariant 3).
    end: u64,
    pacer: Arc<Pacer>,
    fetch: Mutex<Fetch>,
}

#[derive(Default)]
struct Fetch {
    /// The end of the pieces that have arrived.
    arrived: u64,
    /// The end of the piece after them, and the time of its request.
    requested: Option<(u64, Instant)>,
}

impl PacedFile {
    /// Waits for the pieces up to `to`, and requests one more. The disk reads that one while the
    /// tail verifies the others.
    fn fetch(&self, from: u64, to: u64) {
        let Pacer { shared, storage, pace } = &*self.pacer;
        // A simulated disk has no page cache.
        let Some(dir) = storage.dir_file() else { return };
        if shared.proof.written_at().elapsed() >= IDLE_AFTER {
            return;
        }
        let mut pace = pace.lock();
        pace.read_bytes += to - from;
        if pace.read_bytes >= ROUND_BYTES {
            let metrics = shared.metrics();
            pace.fastest_commit = Duration::from_micros(metrics.commit_micros.quantile(0.0));
            pace.end_round(metrics.written_bytes);
        }
        let mut fetch = self.fetch.lock();
        if fetch.arrived < from {
            *fetch = Fetch { arrived: from, requested: None };
        }
        while fetch.arrived < to {
            if let Some((end, requested_at)) = fetch.requested.take() {
                let waiting_since = Instant::now();
                // Reading the piece's last byte waits for it. The caller's read reports any error.
                let _repeated_by_caller = self.file.read_at(&mut [0], end - 1);
                pace.count_piece(requested_at.elapsed(), waiting_since.elapsed() >= WAIT_MIN);
                fetch.arrived = end;
            }
            let Some(bytes) = pace.piece_bytes() else { return };
            let piece = fetch.arrived..self.end.min(fetch.arrived + bytes);
            let requested = (piece.end, Instant::now());
            if piece.is_empty() || !prefetch(dir, &self.name, piece) {
                return;
            }
            fetch.requested = Some(requested);
            #[cfg(test)]
            PIECES.set(PIECES.get() + 1);
        }
    }
}

/// Other systems get no hints.
#[cfg(not(target_os = "linux"))]
fn prefetch(_dir: &std::fs::File, _name: &str, _range: std::ops::Range<u64>) -> bool {
    false
}

impl FileView for PacedFile {
    fn inner(&self) -> &dyn StorageFile {
        &*self.file
    }

    fn read(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        if offset < self.end {
            self.fetch(offset, self.end.min(offset + buf.len() as u64));
        }
        self.file.read_at(buf, offset)
    }
}

impl fmt::Debug for PacedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.file.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads 10,000 pieces from a disk with `latency` and a bandwidth of `disk_rate`, while the log
    /// grows at `log_rate`. Returns the tail's rate.
    fn read(pace: &mut Pace, latency: f64, disk_rate: f64, log_rate: f64) -> f64 {
        let (mut seconds, mut total) = (0.0, 0);
        let before = pace.written_bytes;
        for _ in 0..10_000 {
            let bytes = pace.piece_bytes().unwrap_or(4 * PIECE_BYTES_MAX);
            let took = latency + bytes as f64 / disk_rate;
            pace.count_piece(Duration::from_secs_f64(took), true);
            seconds += took;
            total += bytes;
            pace.read_bytes += bytes;
            if pace.read_bytes >= ROUND_BYTES {
                pace.end_round(before + (seconds * log_rate) as u64);
            }
        }
        total as f64 / seconds
    }

    #[test]
    #[cfg(all(target_os = "linux", not(ringwal_model)))]
    fn a_tail_of_the_writer_fetches_a_backlog_in_pieces() {
        let dir = tempfile::tempdir().unwrap();
        let log = crate::Log::open(dir.path()).unwrap();
        log.append(vec![7; 1 << 20]).unwrap();
        log.rotate().unwrap();
        // The appends count as running however slow this machine is.
        log.shared().proof.set_written_at(Instant::now() + Duration::from_secs(3600));
        PIECES.set(0);
        let record = log.tail(crate::TailFrom::First).unwrap().next().unwrap().unwrap();
        assert_eq!(record.seq(), crate::Seq::FIRST);
        assert!(PIECES.get() > 1);
    }

    #[test]
    fn pieces_are_small_on_a_limited_volume_and_large_on_a_fast_disk() {
        let mut pace = Pace::new();
        read(&mut pace, 1e-4, 3e9, 6e6);
        assert!(pace.piece_bytes().unwrap() > 2 << 20);
        read(&mut pace, 1e-3, 125e6, 6e6);
        assert!(pace.piece_bytes().unwrap() < 512 << 10);
    }

    #[test]
    fn a_tail_gains_on_the_log_if_the_disk_allows_it() {
        for latency in [1e-4, 1e-3, 1e-2] {
            for log_rate in [1e6, 50e6, 80e6, 90e6] {
                let rate = read(&mut Pace::new(), latency, 100e6, log_rate);
                assert!(rate > log_rate, "{latency} s: {rate} against {log_rate}");
            }
        }
    }

    #[test]
    fn a_tail_is_not_paced_while_it_falls_behind() {
        let mut pace = Pace::new();
        read(&mut pace, 1e-3, 100e6, 110e6);
        assert_eq!(pace.piece_bytes(), None);
        read(&mut pace, 1e-3, 100e6, 6e6);
        assert!(pace.piece_bytes().unwrap() < 512 << 10);
    }

    #[test]
    fn an_outage_of_the_sink_leaves_the_pieces_small() {
        for was_awaited in [false, true] {
            let mut pace = Pace::new();
            read(&mut pace, 1e-3, 125e6, 6e6);
            pace.count_piece(Duration::from_secs(3600), was_awaited);
            pace.end_round(1 << 40);
            assert!(pace.piece_bytes().unwrap() < 1 << 20);
        }
    }
}

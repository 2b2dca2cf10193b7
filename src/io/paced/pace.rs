//! [`Pace`] chooses the size of the pieces. It does no I/O, and reads no clock.
//!
//! A piece may take as long as the disk's fastest piece and fastest commit suggest. These minima
//! never rise. Pieces lengthen the commits and each other, so a minimum that was learned again from
//! them would allow longer pieces, and so on up to the largest size.
//!
//! But a disk can become slower, as a volume does once its burst is used up. So from time to time,
//! a few smallest pieces *measure* it, and a piece may also take a millisecond longer than those.
//! The delay that they find may be that of another job's pieces, and then two jobs would outbid
//! each other. So a measurement also limits the size to about what takes that millisecond.

use std::time::Duration;

use crate::io::BUF_ALIGN;

const PIECE_BYTES_MIN: u64 = 64 << 10;
const PIECE_BYTES_MAX: u64 = 4 << 20;
/// A piece that arrives before it is needed grows only up to this size. It may have been cached,
/// and the next one may not be.
const UNAWAITED_BYTES_MAX: u64 = 1 << 20;
/// A piece may take this long, however fast the disk is. Shorter ones would slow the reader down to
/// save each commit less than a millisecond.
const PIECE_TIME_MIN: Duration = Duration::from_millis(1);
/// The bytes per second that a reader aims for even if another program saturates the disk. Every
/// piece is slow then, and the smallest size would starve the reader: 64 KiB in 20 ms is 3 MB/s.
const RATE_MIN: f64 = 16e6;
/// A compaction's piece is at most this large, or what this rate moves during a commit. Its time
/// does not show its cost: it is read while a copy is written, and a commit waits for both. On a
/// cloud volume, pieces that are sized by their time alone make the commits 2.5 times as slow.
const COMPACTION_BYTES: f64 = (128 << 10) as f64;
const COMPACTION_RATE: f64 = 60e6;
/// Each time that a tail has read this much, a *round* ends, and its progress is compared with the
/// log's. Rounds must be long because large pieces make the commits complete in bursts. In a short
/// round, one burst would look like a tail that falls behind, and enlarge the pieces again.
const ROUND_BYTES: u64 = 16 << 20;
/// The writer's progress is read each time that a job has transferred this much. Once a round would
/// be too rare. A log that has only taken a bulk load knows no fast commit, so for a whole round,
/// each piece would take as long as a commit of that load.
const LOOK_BYTES: u64 = 1 << 20;

/// A measurement takes the median of this many pieces. One of them may meet a commit that a larger
/// piece has delayed, and another may slip in between two flushes.
const MEASURING_PIECES: usize = 5;
/// The most pieces between two measurements, which then take about 2% of the time.
const MEASURE_AFTER: u32 = 128;

/// A piece that is too slow at the least allowed size counts as this many, because the disk may
/// have changed.
const SLOW_PIECE_WEIGHT: u32 = 4;
/// A measurement always allows this size, which cloud volumes count as one request.
const REQUEST_BYTES: u64 = 256 << 10;

/// What a pacer knows of the log's writer.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Progress {
    /// The bytes that it has written since some fixed time. The count may advance in large steps.
    pub(crate) written_bytes: u64,
    /// One to two times its fastest commit, or zero if that is not known.
    pub(crate) commit_time: Duration,
}

#[derive(Debug)]
pub(super) struct Pace {
    /// The size that delays commits little, and the size that a tail needs to catch up. The larger
    /// one is used.
    fitting_bytes: u64,
    required_bytes: u64,
    fastest_piece: Duration,
    commit_time: Duration,
    /// The time and the size that the last measurement allows a piece.
    allowed_time: Duration,
    allowed_bytes: u64,
    /// The time of the last awaited piece, unless that has measured.
    last_piece: Duration,
    /// The pieces before the next measurement, and the times of those of a running one.
    pieces_left: u32,
    measured: Vec<Duration>,
    /// What the writer had written at the start of this round; `None` before the first.
    written_bytes: Option<u64>,
    /// What has been read or written since then.
    round_bytes: u64,
    is_tail: bool,
    is_compaction: bool,
    /// The part of the usual time that a piece may take.
    time_share: f64,
}

impl Pace {
    pub(super) fn new(is_tail: bool) -> Pace {
        Pace {
            fitting_bytes: PIECE_BYTES_MIN,
            required_bytes: PIECE_BYTES_MIN,
            fastest_piece: Duration::MAX,
            commit_time: Duration::ZERO,
            allowed_time: Duration::ZERO,
            allowed_bytes: 0,
            last_piece: Duration::ZERO,
            pieces_left: MEASURE_AFTER,
            measured: Vec::new(),
            written_bytes: None,
            round_bytes: 0,
            is_tail,
            is_compaction: false,
            time_share: 1.0,
        }
    }

    pub(super) fn of_compaction() -> Pace {
        Pace { is_compaction: true, ..Pace::new(false) }
    }

    fn fitting_bytes_max(&self) -> u64 {
        if !self.is_compaction {
            return PIECE_BYTES_MAX;
        }
        let bytes = COMPACTION_BYTES.max(COMPACTION_RATE * self.commit_time.as_secs_f64());
        PIECE_BYTES_MAX.min(bytes as u64)
    }

    /// For the output of a reader. Its pieces are shorter, because a commit may also wait behind
    /// the piece that the reader has prefetched.
    #[cfg(feature = "cli-support")]
    pub(super) fn of_output(is_tail: bool) -> Pace {
        Pace { time_share: 0.6, ..Pace::new(is_tail) }
    }

    /// Whole blocks; `None` if a tail must not be paced.
    pub(super) fn piece_bytes(&self) -> Option<u64> {
        self.usual_bytes().map(|bytes| if self.pieces_left == 0 { PIECE_BYTES_MIN } else { bytes })
    }

    /// The size between two measurements.
    fn usual_bytes(&self) -> Option<u64> {
        let bytes = self.fitting_bytes.max(self.required_bytes).next_multiple_of(BUF_ALIGN as u64);
        if bytes <= PIECE_BYTES_MAX { Some(bytes) } else { None }
    }

    /// Adapts the size to a piece that was found complete `took` after its request. `was_awaited`
    /// says that the caller had to wait for it.
    pub(super) fn count_piece(&mut self, took: Duration, was_awaited: bool) {
        if self.pieces_left == 0 {
            return self.measure(took, was_awaited);
        }
        let mut target = PIECE_TIME_MIN;
        if was_awaited {
            self.last_piece = took;
            self.fastest_piece = self.fastest_piece.min(took);
            // A small piece is mostly latency: at 1 ms per request, pieces of 64 KiB cannot exceed
            // 65 MB/s. A piece that takes 2.5 times as long as the fastest one spends most of its
            // time on bytes. Where commits are slower still, a piece may take as long as one of
            // them: it waits behind a flush however small it is.
            target = target.max(self.fastest_piece * 5 / 2).max(self.commit_time);
        } else if took > target || self.fitting_bytes >= UNAWAITED_BYTES_MAX {
            // The piece arrived while the reader's owner did something else, perhaps for an hour.
            // That time says nothing about the disk.
            return;
        }
        // One piece may be slow only because it met a commit. With the square root, a piece that
        // takes four times the target halves the size instead of quartering it.
        let size_for =
            |time: Duration| self.fitting_bytes as f64 * time.div_duration_f64(took).sqrt();
        let allowed = size_for(self.allowed_time).min(self.allowed_bytes as f64);
        let wanted = size_for(target.mul_f64(self.time_share)).max(allowed);
        let least = (RATE_MIN * took.as_secs_f64()).max(PIECE_BYTES_MIN as f64);
        let bytes = (wanted.max(least) as u64).min(2 * self.fitting_bytes);
        self.fitting_bytes = bytes.min(self.fitting_bytes_max());
        if was_awaited {
            let weight = if wanted < least { SLOW_PIECE_WEIGHT } else { 1 };
            self.pieces_left = self.pieces_left.saturating_sub(weight);
        }
    }

    fn measure(&mut self, took: Duration, was_awaited: bool) {
        // The time of any other piece may be that of the reader's owner.
        self.measured.push(if was_awaited { took } else { Duration::ZERO });
        if self.measured.len() < MEASURING_PIECES {
            return;
        }
        self.measured.sort_unstable();
        let smallest_piece = self.measured[MEASURING_PIECES / 2];
        self.allowed_time = smallest_piece + PIECE_TIME_MIN;
        // What the last usual piece has spent on its bytes. That is one sample, so it at most
        // doubles the size.
        let bytes_time = self.last_piece.saturating_sub(smallest_piece).max(PIECE_TIME_MIN / 2);
        let bytes = self.fitting_bytes as f64 * PIECE_TIME_MIN.div_duration_f64(bytes_time);
        self.allowed_bytes = REQUEST_BYTES.max(bytes as u64);
        self.measured.clear();
        self.pieces_left = MEASURE_AFTER;
    }

    /// Counts `bytes` of the log that were read or copied. At the end of a round, it enlarges
    /// the pieces of a tail that has not gained on the log.
    pub(super) fn count_bytes(&mut self, bytes: u64, writer: impl FnOnce() -> Progress) {
        let looks = self.round_bytes / LOOK_BYTES;
        self.round_bytes += bytes;
        if self.written_bytes.is_some() && self.round_bytes / LOOK_BYTES == looks {
            return;
        }
        let writer = writer();
        self.commit_time = writer.commit_time;
        let before = *self.written_bytes.get_or_insert(writer.written_bytes);
        let written_bytes = writer.written_bytes - before;
        if self.round_bytes < ROUND_BYTES || written_bytes == 0 {
            // A round lasts until the writer's count takes a step. Otherwise most rounds would show
            // a gain, however fast the log grows.
            return;
        }
        // The size only doubles, however far the tail has fallen behind. If its sink is down for an
        // hour, the log may write gigabytes in one round. A step in proportion to that would end
        // the pacing just when the tail starts on its largest backlog.
        let is_behind = self.is_tail && written_bytes >= self.round_bytes / 10 * 9;
        let bytes = if is_behind { self.required_bytes * 2 } else { self.required_bytes / 4 * 3 };
        self.required_bytes = bytes.clamp(PIECE_BYTES_MIN, 2 * PIECE_BYTES_MAX);
        self.written_bytes = Some(writer.written_bytes);
        self.round_bytes = 0;
    }
}

#[cfg(test)]
mod tests;

//! [`Pace`] chooses the size of the pieces. It does no I/O, and reads no clock.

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
/// cloud volume, pieces that were sized by their time alone made the commits 2.5 times as slow.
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
    /// What the writer had written at the start of this round; `None` before the first.
    written_bytes: Option<u64>,
    /// What has been read or written since then.
    round_bytes: u64,
    is_tail: bool,
    is_compaction: bool,
}

impl Pace {
    pub(super) fn new(is_tail: bool) -> Pace {
        Pace {
            fitting_bytes: PIECE_BYTES_MIN,
            required_bytes: PIECE_BYTES_MIN,
            fastest_piece: Duration::MAX,
            commit_time: Duration::ZERO,
            written_bytes: None,
            round_bytes: 0,
            is_tail,
            is_compaction: false,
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

    /// Whole blocks; `None` if a tail must not be paced.
    pub(super) fn piece_bytes(&self) -> Option<u64> {
        let bytes = self.fitting_bytes.max(self.required_bytes).next_multiple_of(BUF_ALIGN as u64);
        if bytes <= PIECE_BYTES_MAX { Some(bytes) } else { None }
    }

    /// Adapts the size to a piece that was found complete `took` after its request. `was_awaited`
    /// says that the caller had to wait for it.
    pub(super) fn count_piece(&mut self, took: Duration, was_awaited: bool) {
        let mut target = PIECE_TIME_MIN;
        if was_awaited {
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
        let scaled = self.fitting_bytes as f64 * target.div_duration_f64(took).sqrt();
        let wanted = scaled.max(RATE_MIN * took.as_secs_f64()) as u64;
        let bytes = wanted.min(2 * self.fitting_bytes);
        self.fitting_bytes = bytes.clamp(PIECE_BYTES_MIN, self.fitting_bytes_max());
    }

    /// Counts `bytes` that were read or written. At the end of a round, it enlarges the pieces of a
    /// tail that has not gained on the log.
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
mod tests {
    use super::*;

    /// Reads 10,000 pieces from a disk with `latency` and a bandwidth of `disk_rate`, while the log
    /// grows at `log_rate`. Returns the reader's rate.
    fn read(pace: &mut Pace, latency: f64, disk_rate: f64, log_rate: f64) -> f64 {
        read_seeing_steps(pace, latency, disk_rate, log_rate, 1)
    }

    /// Like [`read`], if the log's growth shows only in multiples of `step_bytes`.
    fn read_seeing_steps(
        pace: &mut Pace,
        latency: f64,
        disk_rate: f64,
        log_rate: f64,
        step_bytes: u64,
    ) -> f64 {
        let (mut seconds, mut total) = (0.0, 0);
        let (before, commit_time) = (pace.written_bytes.unwrap_or(0), pace.commit_time);
        for _ in 0..10_000 {
            let bytes = pace.piece_bytes().unwrap_or(4 * PIECE_BYTES_MAX);
            let took = latency + bytes as f64 / disk_rate;
            pace.count_piece(Duration::from_secs_f64(took), true);
            seconds += took;
            total += bytes;
            let grown = (seconds * log_rate) as u64 / step_bytes * step_bytes;
            pace.count_bytes(bytes, || Progress { written_bytes: before + grown, commit_time });
        }
        total as f64 / seconds
    }

    #[test]
    fn pieces_are_small_on_a_limited_volume_and_large_on_a_fast_disk() {
        let mut pace = Pace::new(true);
        read(&mut pace, 1e-4, 3e9, 6e6);
        assert!(pace.piece_bytes().unwrap() > 2 << 20);
        read(&mut pace, 1e-3, 125e6, 6e6);
        assert!(pace.piece_bytes().unwrap() < 512 << 10);
    }

    #[test]
    fn pieces_are_large_if_each_waits_behind_a_flush() {
        let commit_time = Duration::from_millis(8);
        let mut pace = Pace::new(false);
        pace.count_bytes(0, || Progress { written_bytes: 0, commit_time });
        // This one has slipped in between two flushes.
        pace.count_piece(Duration::from_micros(100), true);
        read(&mut pace, 4e-3, 2e9, 6e6);
        assert_eq!(pace.piece_bytes(), Some(PIECE_BYTES_MAX));
    }

    #[test]
    fn pieces_stay_small_if_a_fast_commit_follows_a_bulk_load() {
        let mut pace = Pace::new(true);
        let mut commit_time = Duration::from_millis(60);
        let mut total = 0;
        while total < ROUND_BYTES {
            let bytes = pace.piece_bytes().unwrap();
            assert!(bytes <= LOOK_BYTES, "after {total} bytes");
            pace.count_bytes(bytes, || Progress { written_bytes: 0, commit_time });
            pace.count_piece(Duration::from_secs_f64(1e-3 + bytes as f64 / 125e6), true);
            commit_time = Duration::from_millis(2);
            total += bytes;
        }
    }

    #[test]
    fn a_tail_gains_on_the_log_if_the_disk_allows_it() {
        for latency in [1e-4, 1e-3, 1e-2] {
            for log_rate in [1e6, 50e6, 80e6, 90e6] {
                for step_bytes in [1, 64 << 20] {
                    let rate = read_seeing_steps(
                        &mut Pace::new(true),
                        latency,
                        100e6,
                        log_rate,
                        step_bytes,
                    );
                    assert!(rate > log_rate, "{latency} s, {step_bytes}: {rate}, not {log_rate}");
                }
            }
        }
    }

    #[test]
    fn a_tail_is_not_paced_while_it_falls_behind() {
        let mut pace = Pace::new(true);
        read(&mut pace, 1e-3, 100e6, 110e6);
        assert_eq!(pace.piece_bytes(), None);
        read(&mut pace, 1e-3, 100e6, 6e6);
        assert!(pace.piece_bytes().unwrap() < 512 << 10);
    }

    #[test]
    fn a_reader_with_a_fixed_end_stays_paced_while_the_log_outgrows_it() {
        let mut pace = Pace::new(false);
        read(&mut pace, 1e-3, 100e6, 110e6);
        assert!(pace.piece_bytes().unwrap() < 512 << 10);
    }

    #[test]
    fn an_outage_of_the_sink_leaves_the_pieces_small() {
        for was_awaited in [false, true] {
            let mut pace = Pace::new(true);
            read(&mut pace, 1e-3, 125e6, 6e6);
            pace.count_piece(Duration::from_secs(3600), was_awaited);
            let writer = Progress { written_bytes: 1 << 40, ..Progress::default() };
            pace.count_bytes(ROUND_BYTES, || writer);
            assert!(pace.piece_bytes().unwrap() < 1 << 20);
        }
    }
}

//! Detects commits that are much slower than the recent average.
//!
//! The average adapts. If the disk becomes permanently slower, only the first few commits are
//! reported, so the list and the trace are not flooded.

use std::fmt;
use std::time::Duration;

use crate::io::Strategy;
use crate::seq::Seq;

/// The number of slow commits that are kept.
const KEPT: usize = 32;

/// A slow commit takes at least this multiple of the average latency.
const SLOW_FACTOR: u64 = 10;

/// A slow commit takes at least this long.
const MICROS_MIN: u64 = 1000;

/// The inverse EWMA weight for commit latency.
const SMOOTHING: u64 = 16;

/// The moving average of commit latency in microseconds, scaled by [`SMOOTHING`].
#[derive(Debug, Default)]
pub(crate) struct TypicalLatency(u64);

impl TypicalLatency {
    /// Adds a sample, and returns whether it is slow.
    pub(crate) fn is_exceeded(&mut self, took: Duration) -> bool {
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX / SMOOTHING).max(1);
        if self.0 == 0 {
            self.0 = micros * SMOOTHING;
        }
        let typical = self.0 / SMOOTHING;
        // Cap the sample, so that one outlier does not mask the next.
        self.0 += micros.min(typical.saturating_mul(SLOW_FACTOR));
        self.0 = (self.0 - typical).max(SMOOTHING);
        micros >= MICROS_MIN && micros >= typical.saturating_mul(SLOW_FACTOR)
    }
}

/// A batch that took much longer to commit than usual; see
/// [`Metrics::slow_commits`](crate::Metrics::slow_commits).
///
/// In a `Written` log, it can also be a sync, with the records and bytes of the batches it covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SlowCommit {
    /// When the batch was submitted, in nanoseconds since the Unix epoch.
    pub time_nanos: u64,
    /// Its first record.
    pub first_seq: Seq,
    /// Its last record.
    pub last_seq: Seq,
    /// The bytes written, including headers and padding.
    pub written_bytes: u64,
    /// The time from its first record to its submission.
    pub queued: Duration,
    /// The time from its submission to its completion, including the sync if there was one.
    pub committed: Duration,
    /// The part of `committed` spent in the sync, if that was a separate call.
    pub synced_in: Option<Duration>,
    /// How it was synced; `None` if it was only written.
    pub strategy: Option<Strategy>,
    /// Whether a segment was installed or sealed during the commit.
    #[doc(alias = "during_rotation")]
    pub beside_rotation: bool,
    /// Whether a spare segment was being prepared during the commit.
    #[doc(alias = "during_preallocation")]
    pub beside_spare: bool,
    /// Whether it used another strategy as a trial. This version runs no trials after open.
    pub is_trial: bool,
}

impl fmt::Display for SlowCommit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let millis = |time: Duration| time.as_secs_f64() * 1e3;
        let queued = millis(self.queued);
        let committed = millis(self.committed);
        write!(f, "records {} to {}: {queued:.1} ms queued, ", self.first_seq, self.last_seq)?;
        let what = if self.strategy.is_some() { "write and sync" } else { "write" };
        write!(f, "{committed:.1} ms to {what} {} bytes", self.written_bytes)?;
        if let Some(strategy) = self.strategy {
            write!(f, " ({strategy})")?;
        }
        if let Some(synced_in) = self.synced_in {
            write!(f, ", {:.1} ms of it to sync", millis(synced_in))?;
        }
        let context = [
            (self.beside_rotation, "during a rotation"),
            (self.beside_spare, "while a segment was prepared"),
            (self.is_trial, "as a trial of that strategy"),
        ];
        context.iter().filter(|(is_so, _)| *is_so).try_for_each(|(_, what)| write!(f, ", {what}"))
    }
}

/// Adds a slow commit to a list that keeps the last [`KEPT`].
pub(crate) fn keep(slow_commits: &mut Vec<SlowCommit>, slow: SlowCommit) {
    if slow_commits.len() >= KEPT {
        slow_commits.remove(0);
    }
    slow_commits.push(slow);
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn slow(seq: u64) -> SlowCommit {
        SlowCommit {
            time_nanos: 0,
            first_seq: Seq::new(seq),
            last_seq: Seq::new(seq + 1),
            written_bytes: 4096,
            queued: Duration::from_micros(200),
            committed: Duration::from_millis(31),
            synced_in: Some(Duration::from_micros(30_600)),
            strategy: Some(Strategy::WriteThenSync),
            beside_rotation: true,
            beside_spare: false,
            is_trial: false,
        }
    }

    #[test]
    fn a_commit_is_slow_relative_to_a_moving_average() {
        let mut typical = TypicalLatency::default();
        let mut is_slow = |micros: u64| typical.is_exceeded(Duration::from_micros(micros));
        assert!(!is_slow(50_000), "the first one is usual");
        assert!((0..1000).all(|_| !is_slow(100)));
        assert!(!is_slow(900), "that is no time");
        assert!((0..1000).all(|n| is_slow(if n % 50 == 0 { 5000 } else { 100 }) == (n % 50 == 0)));
        let noted = (0..1000).filter(|_| is_slow(10_000)).count();
        assert!((3..20).contains(&noted), "{noted}: from now on the disk is slow");
    }

    #[test]
    fn the_last_slow_commits_are_kept() {
        let mut commits = Vec::new();
        (1..=100).for_each(|seq| keep(&mut commits, slow(seq)));
        let kept: Vec<_> = commits.iter().map(|it| it.first_seq.get()).collect();
        assert_eq!(kept, (69..=100).collect::<Vec<_>>());
    }

    #[test]
    fn a_slow_commit_displays_its_latencies_and_context() {
        let expected = "records 7 to 8: 0.2 ms queued, 31.0 ms to write and sync 4096 bytes \
                    (write-then-sync), 30.6 ms of it to sync, during a rotation";
        assert_eq!(slow(7).to_string(), expected);
    }
}

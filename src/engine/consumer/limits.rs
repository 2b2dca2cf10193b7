//! Measures how much of its lag limit and its idle limit a cursor has used.

use std::sync::Arc;

use crate::clock::nanos;
use crate::engine::consumer::options::UNLIMITED;
use crate::engine::consumer::view::View;
use crate::engine::manifest::log_clock::LogClock;
use crate::engine::read::tail::Span;
use crate::error::Result;
use crate::format::{Cursor, Exempt};
use crate::kind::Kind;
use crate::segment::end::Measure;
use crate::seq::Seq;

/// The record after which the limits of `cursor` count, if it needs those after `kept`.
pub(super) fn counted_after(cursor: &Cursor, kept: Seq) -> Seq {
    match cursor.exempt {
        Exempt::None => kept,
        Exempt::UpTo(end) => kept.max(end),
        Exempt::UntilConnected => Seq::new(u64::MAX),
    }
}

/// The bytes of the log after record `seq`. Inside a segment, this assumes records of equal size.
pub(crate) fn bytes_after(seq: Seq, spans: &[Span]) -> u64 {
    let part = |span: &Span| {
        let records = span.last_seq.next().get().saturating_sub(span.first_seq.get());
        let after = span.last_seq.get().saturating_sub(seq.get()).min(records);
        (u128::from(span.bytes) * u128::from(after) / u128::from(records.max(1))) as u64
    };
    spans.iter().map(part).sum()
}

fn share(used: u64, limit: u64) -> f64 {
    match limit {
        UNLIMITED => 0.0,
        0 => 2.0 * used as f64,
        _ => used as f64 / limit as f64,
    }
}

/// The share of the disk that a lag takes, not counting other files.
pub(super) fn disk_share(lag_bytes: u64, free_bytes: u64) -> f64 {
    lag_bytes as f64 / lag_bytes.saturating_add(free_bytes).max(1) as f64
}

impl View {
    /// The larger of the shares of its two limits that `cursor` uses. It needs the records after
    /// `kept`.
    pub(super) fn limit_used(&self, cursor: &Cursor, kept: Seq, spans: &[Span]) -> f64 {
        let kept = counted_after(cursor, kept);
        let lag_used = share(bytes_after(kept, spans), cursor.lag_bytes_max);
        self.idle_used(cursor, kept, spans, lag_used, |seq| self.tail.time_at(seq).ok()?)
    }

    /// Whether `cursor`, which needs the records after `kept`, is over a limit. In a store or in
    /// streams, only the bytes up to the record `counted` count.
    pub(super) fn is_over_limit(&self, cursor: &Cursor, kept: Seq, counted: Seq) -> Result<bool> {
        let kept = counted_after(cursor, kept);
        // One compaction can copy more than any limit, so it would lose even a consumer that was
        // caught up. The copies stay with or without that consumer, so they do not count.
        let compacts = matches!(self.state.kind, Some(Kind::Kv | Kind::Streams));
        let exceeds = |spans: &[Span]| {
            let exempt = if compacts { bytes_after(kept.max(counted), spans) } else { 0 };
            bytes_after(kept, spans) - exempt > cursor.lag_bytes_max
        };
        // Appends may be waiting for this truncation, and a replica asks at every heartbeat, so
        // the lengths of the files decide if they can. They can only keep a consumer: they count
        // padding, with which a command or a fast open would give up one that the writer keeps.
        let lengths = self.tail.spans_after(kept, Measure::Length)?;
        if exceeds(&lengths) && exceeds(&self.tail.spans_after(kept, Measure::Batches)?) {
            return Ok(true);
        }
        // A damaged time must not cost the consumer its records.
        let verified_time = |seq| Some(self.tail.record_at(seq).ok()??.time_nanos());
        Ok(self.idle_used(cursor, kept, &lengths, 1.0, verified_time) > 1.0)
    }

    /// The share of its idle limit that `cursor` uses, or `floor` if that is larger.
    fn idle_used(
        &self,
        cursor: &Cursor,
        kept: Seq,
        spans: &[Span],
        floor: f64,
        time_at: impl Fn(Seq) -> Option<u64>,
    ) -> f64 {
        if cursor.idle_nanos_max == UNLIMITED || kept >= self.tail.written_seq() {
            return floor;
        }
        let clock = self.clock.clone().unwrap_or_else(|| {
            let last_seq = self.tail.written_seq();
            Arc::new(LogClock::start(&self.history, last_seq, time_at(last_seq), None))
        });
        let since_commit = clock.since(cursor.committed_nanos);
        if share(since_commit, cursor.idle_nanos_max) <= floor {
            return floor;
        }
        // A record that cannot be read is at least as old as a later one.
        let later = spans.iter().map(|span| span.first_seq).filter(|&first| first > kept.next());
        let next =
            std::iter::once(kept.next()).chain(later).find_map(|it| Some((it, time_at(it)?)));
        let waited = next.map_or(0, |(seq, time_nanos)| nanos(clock.age(seq, time_nanos)));
        share(waited.min(since_commit), cursor.idle_nanos_max).max(floor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lag_of_three_times_the_free_space_uses_three_quarters_of_the_disk() {
        let shares = [(0, 0), (0, 9), (1, 3), (3, 1), (9, 0)].map(|it| disk_share(it.0, it.1));
        assert_eq!(shares, [0.0, 0.0, 0.25, 0.75, 1.0]);
    }
}

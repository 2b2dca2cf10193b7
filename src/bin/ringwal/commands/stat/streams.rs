//! `stat --streams`: the live bytes of each stream, as text and as JSON.

use std::fmt;

use indicatif::{BinaryBytes, HumanCount};
use ringwal::streams::{StreamStats, StreamsStats};
use serde_json::{Value, json};

use crate::output::json::{exact, stream_to_json};
use crate::util::text::count;

/// The text report.
pub(super) struct Page<'a>(pub(super) &'a StreamsStats);

fn largest_first(stats: &StreamsStats) -> Vec<&StreamStats> {
    let mut streams: Vec<&StreamStats> = stats.streams.iter().collect();
    streams.sort_by_key(|stream| std::cmp::Reverse(stream.live_bytes));
    streams
}

impl fmt::Display for Page<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Page(stats) = self;
        writeln!(
            f,
            "{}: {} live, {} in segments",
            count(stats.streams.len() as u64, "stream"),
            BinaryBytes(stats.live_bytes),
            BinaryBytes(stats.log_bytes)
        )?;
        if stats.streams.is_empty() {
            return Ok(());
        }
        writeln!(
            f,
            "\n{:>12} {:>12} {:>14} {:>14} {:>20}  stream",
            "live bytes", "records", "first index", "next index", "oldest segment"
        )?;
        largest_first(stats).into_iter().try_for_each(|stream| {
            let records = stream.next_index - stream.first_index;
            let oldest = stream.oldest_segment.map_or_else(String::new, |seq| seq.to_string());
            writeln!(
                f,
                "{:>12} {:>12} {:>14} {:>14} {oldest:>20}  {}",
                BinaryBytes(stream.live_bytes).to_string(),
                HumanCount(records).to_string(),
                stream.first_index,
                stream.next_index,
                stream.id
            )
        })
    }
}

/// The statistics as a line of JSON.
pub(super) fn to_json(stats: &StreamsStats) -> String {
    let show = |stream: &StreamStats| -> Value {
        json!({
            "stream": stream_to_json(&stream.id),
            "live_bytes": stream.live_bytes,
            "first_index": stream.first_index,
            "next_index": stream.next_index,
            "oldest_segment": stream.oldest_segment.map(|seq| seq.get()),
        })
    };
    let value = json!({
        "live_bytes": stats.live_bytes,
        "log_bytes": stats.log_bytes,
        "streams": largest_first(stats).into_iter().map(show).collect::<Vec<_>>(),
    });
    format!("{}\n", exact(value))
}

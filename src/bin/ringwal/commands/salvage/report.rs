//! The report of a salvage, as text and as JSON.

use std::fmt;
use std::ops::Range;
use std::path::Path;

use ringwal::Replaced;
use ringwal::cli_support::left_out::list;
use ringwal::cli_support::replaced::{AFTER_SALVAGE, describe, old_dir};
use ringwal::cli_support::shell_word;
use ringwal::cli_support::time;
use ringwal::replication::ShardId;
use ringwal::streams::{CutStream, StreamId};
use ringwal::{CorruptionKind, Island, Kind, LostRecords, Salvage, Verdict};
use serde_json::json;

use crate::commands::salvage::effects::{Effects, LISTED_MAX, fmt_more};
use crate::commands::salvage::machine::StateLeft;
use crate::output::damage::{damage_to_json, has_two_writers, lost_to_json};
use crate::output::json::{cut_stream_to_json, exact, stream_to_json};
use crate::util::text::{count, span};

/// What the new log contains and what it lacks.
pub(super) struct Outcome {
    pub(super) found: Salvage,
    /// The shard, if its directory has others or should have some.
    pub(super) shard: Option<ShardId>,
    pub(super) kind: Option<Kind>,
    /// The indexes of streams that get an empty record.
    pub(super) filled: Vec<(StreamId, Range<u64>)>,
    pub(super) cut: Vec<CutStream>,
    pub(super) effects: Effects,
    pub(super) machine: Option<StateLeft>,
}

impl Outcome {
    /// Whether the new log would differ from the old one.
    pub(super) fn has_repair(&self) -> bool {
        let is_mended = !self.cut.is_empty() || !self.filled.is_empty() || self.discarded() > 0;
        self.found.recovery.corruption.is_some() || self.found.is_unreadable || is_mended
    }

    /// Whether the log looks sound, but perhaps only in the page cache.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.found.has_read_cache() && !self.has_repair()
    }

    /// The number of intact records that streams lose because they follow a gap.
    fn after_gaps(&self) -> u64 {
        self.cut.iter().map(|stream| stream.records_lost).sum()
    }

    pub(super) fn records_lost(&self) -> u64 {
        self.found.records_lost().saturating_add(self.after_gaps() + self.discarded())
    }

    /// Says why records that the checkpoint covers count as lost, if any do.
    pub(super) fn needed_note(&self) -> Option<String> {
        let names = list(self.found.needed_by.iter().cloned())?;
        Some(format!(
            "records that the checkpoint covers count too, because a consumer needs them: {names}"
        ))
    }

    /// The number of intact commands that a state machine loses because they follow a gap.
    fn discarded(&self) -> u64 {
        self.machine.as_ref().map_or(0, |left| left.discarded)
    }

    /// The number of saved records from damaged batches.
    fn rescued(&self) -> u64 {
        let rescued = self.found.islands.iter().filter(|island| island.is_in_damaged_batch);
        rescued.map(|island| island.last_seq.get() - island.first_seq.get() + 1).sum()
    }

    /// The next sequence number. Cutting a stream appends two records.
    pub(super) fn next_seq(&self) -> u64 {
        let filled: u64 = self.filled.iter().map(|(_, range)| range.end - range.start).sum();
        self.found.next_seq.get().saturating_add(filled + 2 * self.cut.len() as u64)
    }
}

/// The text report.
pub(super) struct Report<'a> {
    pub(super) outcome: &'a Outcome,
    pub(super) dir: &'a Path,
}

impl fmt::Display for Report<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report { outcome, dir } = self;
        let found = &outcome.found;
        fmt_damage(outcome, dir, f)?;
        if let Some(bad) = found.bad_blocks.first() {
            let end = if found.is_end_hidden { "Records may be missing at the end. " } else { "" };
            writeln!(
                f,
                "disk:    cannot read {}, the first is at byte {} of {}.\n         {end}Copy the \
                 files to another disk soon.",
                count(found.bad_blocks.len() as u64, "block"),
                bad.offset,
                bad.path.display()
            )?;
        }
        if found.records_only_cached() > 0 {
            writeln!(
                f,
                "cache:   the page cache has supplied {} that the disk has lost.\n         \
                 After a reboot or an eviction, no salvage finds them.",
                count(found.records_only_cached(), "record")
            )?;
        }
        if found.is_state_lost {
            writeln!(
                f,
                "state:   the state file is lost, and with it the checkpoint, vote, kind and label.\
                 \n         Records may be missing at the end, and truncated records may be back."
            )?;
        }
        fmt_saved(outcome, f)?;
        if !found.covered.is_empty() {
            writeln!(f, "covered: left out, but not lost, because the checkpoint covers them")?;
            fmt_ranges(&found.covered, f)?;
        }
        writeln!(f, "lost:    {}", count(outcome.records_lost(), "record"))?;
        fmt_ranges(&found.lost, f)?;
        if let Some(note) = outcome.needed_note() {
            writeln!(f, "needed:  {note}")?;
        }
        outcome.effects.fmt(f)?;
        fmt_streams(outcome, f)?;
        outcome.machine.iter().try_for_each(|left| left.fmt(f))?;
        writeln!(f, "resumes: at record {}", outcome.next_seq())?;
        match found.lost.last().filter(|lost| lost.last_seq >= found.next_seq) {
            Some(lost) => writeln!(
                f,
                "         Numbers up to {} will be reused. Consumers that saved one must resync.",
                lost.last_seq
            ),
            None => Ok(()),
        }
    }
}

fn fmt_damage(outcome: &Outcome, dir: &Path, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    let Outcome { found, shard, cut, .. } = outcome;
    write!(f, "damage:  ")?;
    if let Some(shard) = shard {
        write!(f, "shard {shard}: ")?;
    }
    let Some(damage) = &found.recovery.corruption else {
        return match found.recovery.verdict {
            _ if found.is_unreadable => writeln!(f, "a block that an open needs cannot be read"),
            _ if !cut.is_empty() => {
                writeln!(f, "the files are intact, but streams lack records")
            }
            _ if outcome.machine.as_ref().is_some_and(|left| left.may_lack_commands) => {
                writeln!(f, "the files are intact, but commands are missing")
            }
            Verdict::TornTail => {
                writeln!(f, "none; an unfinished write at the end is left out")
            }
            _ if found.has_read_cache() => writeln!(f, "none in the page cache"),
            _ if shard.is_some() => writeln!(f, "none; the other shards are not checked"),
            _ => writeln!(f, "none: {} opens as it is", dir.display()),
        };
    };
    let (path, first_seq) = (damage.path.display(), damage.first_seq);
    match damage.kind {
        _ if has_two_writers(&found.recovery) => writeln!(
            f,
            "two writers have used the numbers from {first_seq} on\n         \
             The first writer's records count as lost, and are in {path}"
        ),
        CorruptionKind::StateUnreadable => writeln!(f, "{path} cannot be read"),
        CorruptionKind::OlderState => writeln!(
            f,
            "{path} is older than the segments; its checkpoint and vote may be outdated"
        ),
        CorruptionKind::SegmentMissing => {
            writeln!(f, "the segment with record {first_seq} is missing")
        }
        _ => writeln!(
            f,
            "starts in the batch of record {first_seq}, at byte {} of {path}",
            damage.offset
        ),
    }
}

fn fmt_saved(outcome: &Outcome, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    let found = &outcome.found;
    writeln!(f, "saved:   {}", count(found.records(), "record"))?;
    for (first, last, new_first) in spans(&found.islands) {
        let new = match new_first == first {
            true => "with the same numbers".to_owned(),
            false => format!("as {}", span(new_first, new_first + (last - first))),
        };
        writeln!(f, "           {:<24} {new}", span(first, last))?;
    }
    if let (Some(old), Some(new)) = (&found.recovery.checkpoint, found.new_checkpoint_seq())
        && old.seq != new
    {
        writeln!(f, "         The checkpoint moves from record {} to record {new}.", old.seq)?;
    }
    if outcome.rescued() > 0 && !found.lost.is_empty() {
        writeln!(
            f,
            "         Damaged batches supplied {}. An atomic write that contained a lost \
             record\n         is incomplete.",
            count(outcome.rescued(), "intact record")
        )?;
    }
    Ok(())
}

fn fmt_ranges(ranges: &[LostRecords], f: &mut fmt::Formatter<'_>) -> fmt::Result {
    for lost in ranges {
        let span = span(lost.first_seq.get(), lost.last_seq.get());
        let when = match (lost.after_nanos, lost.before_nanos) {
            (Some(after), Some(before)) => {
                format!("written between {} and {}", time::show(after), time::show(before))
            }
            (Some(after), None) => format!("written since {}", time::show(after)),
            (None, Some(before)) => format!("written before {}", time::show(before)),
            (None, None) => String::new(),
        };
        writeln!(f, "{}", format!("           {span:<24} {when}").trim_end())?;
    }
    Ok(())
}

fn fmt_streams(outcome: &Outcome, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    let Outcome { cut, filled, found, kind, .. } = outcome;
    for (id, range) in filled.iter().take(LISTED_MAX) {
        let indexes = span(range.start, range.end - 1);
        writeln!(f, "filled:  index {indexes} of stream {id}, with empty records")?;
    }
    fmt_more(filled.len(), f)?;
    if !cut.is_empty() {
        let later = count(outcome.after_gaps(), "later record");
        let streams = count(cut.len() as u64, "stream");
        writeln!(
            f,
            "streams: a stream ends before its first gap, and loses the records after it:"
        )?;
        writeln!(f, "         {later} of {streams}")?;
    }
    for stream in cut.iter().take(LISTED_MAX) {
        let (id, later) = (stream.id.to_string(), count(stream.records_lost, "later record"));
        writeln!(f, "           {id:<24} resumes at {}, without {later}", stream.next_index)?;
        let front = &stream.missing_at_front;
        if !front.is_empty() {
            writeln!(f, "           {:<24} begins at {}, not at {}", "", front.end, front.start)?;
        }
    }
    fmt_more(cut.len(), f)?;
    if outcome.after_gaps() > 0 && filled.is_empty() && !found.lost.is_empty() {
        writeln!(
            f,
            "         To keep them, add --fill-gaps: each missing index gets an empty record."
        )?;
    }
    if *kind == Some(Kind::Streams) && !(found.lost.is_empty() && cut.is_empty()) {
        writeln!(f, "raft:    do not restart a Raft node from this log; replace the node")?;
    }
    Ok(())
}

/// The last line of the text report.
pub(super) struct NextStep<'a> {
    pub(super) outcome: &'a Outcome,
    pub(super) dir: &'a Path,
    pub(super) target: Option<&'a Path>,
    pub(super) replaced: Option<&'a Replaced>,
    /// The command that writes what the report describes.
    pub(super) command: String,
}

impl fmt::Display for NextStep<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let NextStep { outcome, dir, target, replaced, command } = self;
        let Outcome { found, shard, machine, .. } = outcome;
        // Records move up to close a gap, so a replay would continue past it.
        let closes_gap = spans(&found.islands).into_iter().any(|(first, _, new)| new != first);
        if closes_gap && outcome.kind == Some(Kind::Raw) && replaced.is_none() {
            writeln!(
                f,
                "replay:  if the service needs every record in order, salvage with --up-to-damage"
            )?;
        }
        match target {
            Some(_) if let Some(done) = replaced => {
                writeln!(f, "{}\n{AFTER_SALVAGE}", describe(done))
            }
            Some(target) => writeln!(
                f,
                "install:  ringwal restore {} {}\n{AFTER_SALVAGE}",
                shell_word(target),
                shell_word(dir) + &shard.map_or(String::new(), |it| format!(" --shard {it}"))
            ),
            None if machine.as_ref().is_some_and(StateLeft::is_gone) => Ok(()),
            None if !outcome.has_repair() => Ok(()),
            None if found.records_only_cached() > 0 => {
                writeln!(f, "next:    before a reboot empties the page cache, run: {command}")
            }
            None => {
                writeln!(f, "next:    restore a backup, or run: {command}")
            }
        }
    }
}

/// Merges adjacent islands. Returns their first and last sequence numbers and their new first one.
fn spans(islands: &[Island]) -> Vec<(u64, u64, u64)> {
    let mut spans: Vec<(u64, u64, u64)> = Vec::new();
    for island in islands {
        let (first, last) = (island.first_seq.get(), island.last_seq.get());
        match spans.last_mut().filter(|span| span.1 == first - 1) {
            Some(span) => span.1 = last,
            None => spans.push((first, last, island.new_first_seq.get())),
        }
    }
    spans
}

pub(super) fn to_json(
    outcome: &Outcome,
    target: Option<&Path>,
    replaced: Option<&Replaced>,
) -> String {
    let Outcome { found, cut, effects, .. } = outcome;
    let saved: Vec<_> = spans(&found.islands)
        .into_iter()
        .map(|(first_seq, last_seq, new_first_seq)| {
            json!({
                "first_seq": first_seq,
                "last_seq": last_seq,
                "new_first_seq": new_first_seq,
            })
        })
        .collect();
    let filled = outcome.filled.iter().map(|(id, range)| {
        json!({ "stream": stream_to_json(id), "first_index": range.start, "next_index": range.end })
    });
    let filled: Vec<_> = filled.collect();
    let value = json!({
        "corruption": found.recovery.corruption.as_ref().map(damage_to_json),
        "state_lost": found.is_state_lost,
        "bad_blocks": found.bad_blocks.len(),
        "records_saved": found.records(),
        "records_rescued": outcome.rescued(),
        "records_lost": outcome.records_lost(),
        "records_unidentified": effects.unidentified,
        "saved": saved,
        "lost": found.lost.iter().map(lost_to_json).collect::<Vec<_>>(),
        "covered": found.covered.iter().map(lost_to_json).collect::<Vec<_>>(),
        "checkpoint_seq": found.new_checkpoint_seq().map(ringwal::Seq::get),
        "next_seq": outcome.next_seq(),
        "keys": effects.keys_to_json(),
        "stream_steps_lost": effects.steps_to_json(),
        "streams_filled": filled,
        "streams_cut": cut.iter().map(cut_stream_to_json).collect::<Vec<_>>(),
        "machine": outcome.machine.as_ref().map(StateLeft::to_json),
        "written_to": target.map(|target| target.display().to_string()),
        "old_dir": old_dir(replaced),
    });
    format!("{}\n", exact(value))
}

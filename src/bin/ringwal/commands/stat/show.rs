//! Formats the statistics as text and as JSON.

use std::fmt;
use std::path::Path;

use indicatif::{BinaryBytes, HumanCount};
use ringwal::cli_support::{OldLog, log_dir, old_logs, time};
use ringwal::{LogStats, SegmentStats};
use serde_json::{Value, json};

use crate::options::log_dir::knows_what_it_needs;
use crate::output::advice::log_arguments;
use crate::output::health::{Consumer, Health};
use crate::output::json::kind_name;
use crate::output::machine::MachineStats;
use crate::util::text::span;

/// With more segments than this, only the first and last ones are listed.
const LISTED_MAX: usize = 12;

/// The text report.
pub(super) struct Page<'a> {
    pub(super) stats: &'a LogStats,
    pub(super) machine: Option<ringwal::Result<MachineStats>>,
    pub(super) writer: Option<u32>,
    /// The consumer that needs the oldest segment, and the bytes that it holds.
    pub(super) holder: Option<(String, u64)>,
    pub(super) health: Health,
    /// The directory as the user named it.
    pub(super) dir: &'a Path,
    /// Whether every segment is listed.
    pub(super) all: bool,
}

impl fmt::Display for Page<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Page { stats, writer, dir, .. } = self;
        let kind = stats.kind.map_or_else(|| "a log".to_owned(), |kind| kind.to_string());
        let open = writer.map_or_else(String::new, |pid| format!(", open in process {pid}"));
        let replica = match (stats.is_replica, stats.is_incomplete) {
            (_, true) => "an incomplete replica of ",
            (true, false) => "a replica of ",
            (false, false) => "",
        };
        writeln!(f, "{}: {replica}{kind}{open}", dir.display())?;
        self.fmt_records(f)?;
        self.fmt_state(f)?;
        self.fmt_health(f)?;
        for OldLog { dir, bytes } in old_logs(&log_dir(dir)) {
            let (dir, bytes) = (dir.display(), BinaryBytes(bytes));
            writeln!(f, "replaced:   {bytes} in {dir}; delete it once you have checked the data")?;
        }
        self.fmt_segments(f)
    }
}

impl Page<'_> {
    fn fmt_records(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (stats, missing) = (self.stats, self.stats.missing());
        let (first, last) = (stats.first_seq, stats.last_seq);
        match stats.records() {
            0 if missing.is_empty() => writeln!(f, "records:    none, the next one is {first}")?,
            0 => writeln!(f, "records:    none")?,
            records => writeln!(f, "records:    {} ({first} to {last})", HumanCount(records))?,
        }
        for missing in missing {
            let span = span(missing.start().get(), missing.end().get());
            let dir = log_arguments(self.dir);
            writeln!(f, "missing:    {span}, no batch header found; run: ringwal verify {dir}")?;
        }
        if stats.records() == 0 {
            return Ok(());
        }
        // These are no range, because the times of an import can be in any order.
        let (first, last) = times(stats);
        let (first, last) = (time::show(first), time::show(last));
        writeln!(f, "times:      first batch {first}, last batch {last}")?;
        let sum = |of: fn(&SegmentStats) -> u64| stats.segments.iter().map(of).sum::<u64>();
        let (files, used) = (sum(|it| it.file_bytes), sum(|it| it.bytes));
        writeln!(
            f,
            "bytes:      {} in files: used {}, unused {}",
            BinaryBytes(files),
            BinaryBytes(used),
            BinaryBytes(files.saturating_sub(used))
        )
    }

    fn fmt_state(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (stats, dir) = (self.stats, log_arguments(self.dir));
        match &self.machine {
            Some(Ok(machine)) => writeln!(f, "snapshot:   {machine}")?,
            Some(Err(error)) => writeln!(f, "snapshot:   unknown: {error}")?,
            None => {}
        }
        match &stats.checkpoint {
            None if self.machine.is_some() => {}
            Some(last) => {
                let after = stats.last_seq.get().saturating_sub(last.seq.get());
                let (made, after) = (time::show(last.time_nanos), HumanCount(after));
                writeln!(f, "checkpoint: {}, created {made}, {after} records since", last.seq)?;
            }
            None if stats.is_state_lost => writeln!(f, "checkpoint: unknown")?,
            None => writeln!(f, "checkpoint: none")?,
        }
        match (stats.is_state_lost, stats.is_closed, self.writer) {
            (true, ..) => writeln!(
                f,
                "closed:     unknown, the state file is missing or damaged: ringwal verify {dir}"
            )?,
            _ if stats.is_replica => {}
            (_, true, _) => writeln!(f, "closed:     cleanly")?,
            (_, _, Some(_)) => writeln!(f, "closed:     no, it is in use")?,
            _ => writeln!(
                f,
                "closed:     no; it is in use elsewhere, as in another container, or the next open \
                 will recover it"
            )?,
        }
        for loss in &stats.losses {
            writeln!(f, "lost:       loss not acknowledged: {loss}")?;
        }
        if let Some((name, bytes)) = &self.holder {
            let bytes = BinaryBytes(*bytes);
            writeln!(f, "held:       {bytes} for consumer {name}; see: ringwal consumers {dir}")?;
        }
        if stats.is_replica {
            return writeln!(f, "to free:    nothing; a replica frees what its leader frees");
        }
        if stats.kind.is_some_and(knows_what_it_needs) {
            return writeln!(f, "to free:    unknown; only the owning program knows what is live");
        }
        if stats.is_state_lost || !stats.missing().is_empty() {
            return writeln!(f, "to free:    nothing, as long as something is missing");
        }
        let space = &self.health.disk;
        match self.health.show_freeable(self.dir) {
            Some(freeable) => writeln!(f, "to free:    {freeable}"),
            None if space.freeable.is_none() => writeln!(f, "to free:    unknown"),
            None if space.spool.is_some() => {
                writeln!(
                    f,
                    "to free:    nothing; a spool frees a segment once every consumer has \
                     committed it, or without a consumer, once a checkpoint covers it"
                )
            }
            None => writeln!(
                f,
                "to free:    nothing; no segment is covered by a checkpoint and released by every \
                 consumer"
            ),
        }
    }

    fn fmt_health(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let health = &self.health;
        if let Some(spool) = health.show_spool() {
            writeln!(f, "spool:      {spool}")?;
        }
        writeln!(f, "disk:       {}", health.show_disk())?;
        for (consumers, is_of_leader) in [(&health.consumers, false), (&health.of_leader, true)] {
            let whose = if is_of_leader { " (of the leader)" } else { "" };
            let Some(consumers) = consumers else {
                writeln!(f, "consumers:  unknown{whose}")?;
                continue;
            };
            for it in consumers {
                let name = &it.activity.name;
                let lag = it.show_lag(is_of_leader).unwrap_or_else(|| {
                    let cause = match it.status(is_of_leader) {
                        Some("lost" | "diverged" | "ahead") => "lost or diverged",
                        _ => "its cursor or its next record cannot be read",
                    };
                    format!("{cause}; see `ringwal consumers {}`", log_arguments(self.dir))
                });
                writeln!(f, "consumer:   {name}{whose}: {}, {lag}", it.show_owner())?;
            }
        }
        Ok(())
    }

    fn fmt_segments(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let segments = &self.stats.segments;
        let (spares, bytes) = self.stats.spares;
        writeln!(f, "segments:   {}, and {spares} spare ({})", segments.len(), BinaryBytes(bytes))?;
        if segments.is_empty() {
            return Ok(());
        }
        writeln!(f, "\n{:>20} {:>12} {:>12}  last batch", "first record", "records", "bytes")?;
        let is_long = segments.len() > LISTED_MAX && !self.all;
        let shown = if is_long { LISTED_MAX / 2 } else { segments.len() };
        segments[..shown].iter().try_for_each(|segment| fmt_segment(f, segment))?;
        if is_long {
            let hidden = segments.len() - 2 * shown;
            writeln!(f, "{:>20}", format!("{hidden} more (--segments)"))?;
            segments[segments.len() - shown..].iter().try_for_each(|it| fmt_segment(f, it))?;
        }
        Ok(())
    }
}

fn fmt_segment(f: &mut fmt::Formatter<'_>, segment: &SegmentStats) -> fmt::Result {
    let last_batch = match segment.records {
        0 => "nothing yet".to_owned(),
        _ => time::show(segment.last_time_nanos),
    };
    writeln!(
        f,
        "{:>20} {:>12} {:>12}  {last_batch}",
        segment.first_seq,
        segment.records,
        BinaryBytes(segment.bytes).to_string(),
    )
}

/// The times of the first and of the last batch.
fn times(stats: &LogStats) -> (u64, u64) {
    let mut written = stats.segments.iter().filter(|segment| segment.records > 0);
    let first = written.clone().next().map_or(0, |segment| segment.first_time_nanos);
    (first, written.next_back().map_or(0, |segment| segment.last_time_nanos))
}

/// The statistics as a JSON object.
pub(super) fn to_json(
    dir: &Path,
    stats: &LogStats,
    writer: Option<u32>,
    machine: Option<MachineStats>,
    holder: Option<(String, u64)>,
    health: &Health,
) -> Value {
    let checkpoint = stats.checkpoint.as_ref();
    let (first_nanos, last_nanos) = times(stats);
    let list = |all: &[Consumer], is_of_leader| {
        Vec::from_iter(all.iter().map(|it| consumer_to_json(it, is_of_leader)))
    };
    let mut value = json!({
        "kind": stats.kind.and_then(kind_name),
        "writer_pid": writer,
        "records": stats.records(),
        "missing": stats.missing().iter().map(|missing| {
            json!({ "first_seq": missing.start().get(), "last_seq": missing.end().get() })
        }).collect::<Vec<_>>(),
        "first_seq": stats.first_seq.get(),
        "last_seq": stats.last_seq.get(),
        "first_time_nanos": first_nanos,
        "last_time_nanos": last_nanos,
        "checkpoint": checkpoint.map(|last| {
            json!({ "seq": last.seq.get(), "time_nanos": last.time_nanos })
        }),
        "machine": machine.map(|machine| machine.to_json()),
        "held_by": holder.map(|(name, _)| name),
        "consumers": health.consumers.as_ref().map(|all| list(all, false)),
        "leader_consumers": health.of_leader.as_ref().map(|all| list(all, true)),
        "closed": stats.is_closed,
        "replica": stats.is_replica,
        "incomplete": stats.is_incomplete,
        "state_lost": stats.is_state_lost,
        "losses": stats.losses.len(),
        "spares": stats.spares.0,
        "spare_bytes": stats.spares.1,
        "replaced": old_logs(dir).iter().map(|old| {
            json!({ "path": old.dir.display().to_string(), "bytes": old.bytes })
        }).collect::<Vec<_>>(),
        "segments": stats.segments.iter().map(segment_to_json).collect::<Vec<_>>(),
    });
    health.add_disk_to(&mut value);
    value
}

fn consumer_to_json(consumer: &Consumer, is_of_leader: bool) -> Value {
    let status = consumer.status(is_of_leader);
    let mut object = json!({ "name": consumer.activity.name, "status": status });
    consumer.add_to(&mut object);
    object
}

fn segment_to_json(segment: &SegmentStats) -> Value {
    json!({
        "path": segment.path.display().to_string(),
        "first_seq": segment.first_seq.get(),
        "last_seq": segment.last_seq.get(),
        "records": segment.records,
        "bytes": segment.bytes,
        "file_bytes": segment.file_bytes,
        "first_time_nanos": segment.first_time_nanos,
        "last_time_nanos": segment.last_time_nanos,
    })
}

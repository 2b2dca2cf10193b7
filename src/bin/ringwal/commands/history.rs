//! `ringwal history`: prints the epochs of a log, or compares two logs.

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use ringwal::cli_support::time;
use ringwal::replication::{Comparison, Epoch, EpochReason, History, ShardId};
use ringwal::{Consumers, Log, Position, Seq, TailFrom};
use serde_json::{Value, json};

use crate::options::log_dir::{log_dir, require_log};
use crate::output::exit::Failure;
use crate::output::shards::{json_line, judge_shards};
use crate::output::stdio::print;
use crate::util::text::count;

/// `ringwal history`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  # Show when the log was opened, cut, restored or promoted.
  ringwal history /srv/log
  # Show whether one log is a prefix of the other, or where they differ.
  ringwal history /srv/log /srv/standby

The logs may be in use, and may be replicas. With OTHER, the exit code is 1 unless one log is a \
prefix of the other.

JSON fields: last_seq, epochs (id, reason, time_nanos, after_seq, previous_end_seq, end_seq).
With OTHER: relation (same, prefix, other-prefix, diverged or unknown), last_common, last_seq,
other_last_seq. In a directory with several shards, each object also has shard.")]
pub(crate) struct HistoryArgs {
    /// The log's directory, or the base directory of an event log.
    dir: PathBuf,
    /// Another log to compare it with.
    other: Option<PathBuf>,
    /// Print one JSON object for each shard.
    #[arg(long)]
    json: bool,
    /// Take only this shard [default: every shard].
    #[arg(long, value_name = "N")]
    shard: Option<u16>,
}

/// A log as it was when the command read it.
struct Side {
    consumers: Consumers,
    history: History,
    first_seq: Seq,
    last: Position,
}

impl Side {
    fn read(dir: &Path, shard: ShardId) -> ringwal::Result<Side> {
        let dir = log_dir(dir);
        require_log(&dir, shard)?;
        let builder = || Log::builder(&dir).shard(shard);
        let (last_seq, consumers) =
            (builder().tail(TailFrom::END)?.written_seq(), builder().consumers());
        // A record that is freed or damaged has only its number, and the histories decide.
        let mut numbered = [0; Position::BYTES];
        numbered[..8].copy_from_slice(&last_seq.get().to_le_bytes());
        let last = match consumers.position(last_seq) {
            Err(ringwal::Error::Corrupt(_)) => None,
            read => read?,
        };
        let (history, first_seq) = (consumers.history()?, Seq::new(consumers.state()?.first_seq));
        Ok(Side {
            consumers,
            history,
            first_seq,
            last: last.unwrap_or(Position::from_bytes(numbered)),
        })
    }
}

pub(crate) fn run(args: &HistoryArgs) -> Result<ExitCode, Failure> {
    let dirs = Vec::from_iter([&args.dir].into_iter().chain(&args.other).map(PathBuf::as_path));
    judge_shards(&dirs, args.shard, args.json, |shard, named| report(args, shard, named))
}

/// Prints the epochs of one shard, or compares it. Returns false if neither side is a prefix.
fn report(args: &HistoryArgs, shard: ShardId, named: Option<ShardId>) -> Result<bool, Failure> {
    let log = Side::read(&args.dir, shard)?;
    let Some(other_dir) = &args.other else {
        print(if args.json { json_line(epochs_json(&log), named) } else { show(&log) })?;
        return Ok(true);
    };
    let other = Side::read(other_dir, shard)?;
    let (seq, other_seq) = (log.last.seq(), other.last.seq());
    let is_excluded = log.consumers.lineage()?.excludes(other.consumers.lineage()?);
    let common = if is_excluded { None } else { last_common(&log, &other)? };
    let (name, other_name) = (args.dir.display(), other_dir.display());
    let (relation, verdict) = match common {
        Some(common) if common == seq && common == other_seq => {
            ("same", format!("{name} and {other_name} agree, and both end at record {seq}"))
        }
        Some(common) if common == seq => ("prefix", format!("{name} is a prefix of {other_name}")),
        Some(common) if common == other_seq => {
            ("other-prefix", format!("{other_name} is a prefix of {name}"))
        }
        Some(common) => {
            ("diverged", format!("{name} and {other_name} differ after record {common}"))
        }
        None if is_excluded => (
            "unknown",
            format!(
                "{name} and {other_name} are different logs, because one of them comes from a \
                 salvage, an edited import or an excerpt of an archive; keep the original, which \
                 may have more records; an excerpt is only for reading, but if one of the others \
                 replaces the original, a standby must start anew (ringwal follow --start-anew), \
                 and an archive under a new prefix"
            ),
        ),
        None => ("unknown", format!("{name} and {other_name} share no epoch and no record")),
    };
    let mut text = verdict + "\n";
    for (name, side, other) in [(&name, &log, &other), (&other_name, &other, &log)] {
        text.extend(
            common
                .and_then(|common| surplus(side, other, common))
                .map(|it| format!("{name} {it}\n")),
        );
    }
    let (last_common, last_seq, other_last_seq) =
        (common.map(Seq::get), seq.get(), other_seq.get());
    let value = json!({
        "relation": relation,
        "last_common": last_common,
        "last_seq": last_seq,
        "other_last_seq": other_last_seq,
    });
    print(if args.json { json_line(value, named) } else { text })?;
    Ok(common.is_some_and(|common| common == seq.min(other_seq)))
}

/// The last record that both logs have or had; `None` if nothing shows that there is one.
fn last_common(log: &Side, other: &Side) -> ringwal::Result<Option<Seq>> {
    let (short, long) =
        if log.last.seq() <= other.last.seq() { (log, other) } else { (other, log) };
    match long.consumers.compare(&short.history, short.last)? {
        Comparison::Prefix => return Ok(Some(short.last.seq())),
        Comparison::Cut(common) | Comparison::Diverged(common) => return Ok(Some(common)),
        Comparison::Unknown => {}
    }
    // Two logs that have parted never agree again, so the records can be bisected.
    let (mut low, mut high) = (log.first_seq.max(other.first_seq).get(), short.last.seq().get());
    let mut common = None;
    while low <= high {
        let seq = Seq::new(low + (high - low) / 2);
        let found = log.consumers.position(seq)?;
        match found.is_some() && found == other.consumers.position(seq)? {
            true => (low, common) = (seq.get() + 1, Some(seq)),
            false => high = seq.get() - 1,
        }
    }
    Ok(common)
}

/// Describes the records of `side` after the common one, if it has any.
fn surplus(side: &Side, other: &Side, common: Seq) -> Option<String> {
    let (first, last) = (common.next(), side.last.seq());
    let records = count(last.get().checked_sub(first.get())? + 1, "record");
    let fate = match other.history.compare(other.last.seq(), &side.history, last, None) {
        Comparison::Cut(_) => "truncate_after removed from the other",
        _ => "the other lacks",
    };
    Some(format!("has {records} ({first} to {last}) that {fate}"))
}

/// Each epoch, with the last record that it wrote.
fn with_ends(log: &Side) -> impl Iterator<Item = (&Epoch, Seq)> {
    let epochs = log.history.epochs();
    epochs.iter().zip(epochs.iter().skip(1).map(|next| next.previous_end).chain([log.last.seq()]))
}

fn show(log: &Side) -> String {
    if log.history.epochs().is_empty() {
        return "the log has no history: its file is missing, damaged or unreadable, or an earlier \
                release wrote the log; a new one begins when the log is next opened for writing, \
                or when its follower next reaches a leader that has one\n"
            .to_owned();
    }
    let mut text = format!("{:<24}  {:<7}  {:<16}  records\n", "time", "reason", "epoch");
    for (epoch, end) in with_ends(log) {
        let (time, reason, first) =
            (time::show(epoch.time_nanos), epoch.reason.name(), epoch.after.next());
        let removed = match epoch.reason {
            EpochReason::Cut => format!("removed {first} to {}, ", epoch.previous_end),
            _ => String::new(),
        };
        let wrote = match end >= first {
            true => format!("wrote {first} to {end}"),
            false => format!("wrote none after {}", epoch.after),
        };
        let _infallible =
            writeln!(text, "{time:<24}  {reason:<7}  {:016x}  {removed}{wrote}", epoch.id);
    }
    text
}

fn epochs_json(log: &Side) -> Value {
    let epoch = |(epoch, end): (&Epoch, Seq)| {
        json!({
            "id": format!("{:016x}", epoch.id),
            "reason": epoch.reason.name(),
            "time_nanos": epoch.time_nanos,
            "after_seq": epoch.after.get(),
            "previous_end_seq": epoch.previous_end.get(),
            "end_seq": end.max(epoch.after).get(),
        })
    };
    let epochs: Vec<_> = with_ends(log).map(epoch).collect();
    json!({ "last_seq": log.last.seq().get(), "epochs": epochs })
}

//! `ringwal salvage`: everything in a damaged log that can be proven good, into a new log.

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::ArgGroup;
use ringwal::replication::ShardId;
use ringwal::streams::{CutStream, Streams};
use ringwal::wal::{WalConfig, WalHandle};
use ringwal::{CorruptionKind, Error, Island, Kind, Log, Salvage, Verdict};
use serde_json::json;

use crate::options::log_dir::{knows_what_it_needs, log_dir, require_log};
use crate::output::damage::{damage_to_json, lost_to_json};
use crate::output::exit::{FAILED, Failure};
use crate::output::json::{cut_stream_to_json, exact};
use crate::output::new_dir;
use crate::output::stdio::print;
use crate::util::text::{count, span};
use crate::util::time;

/// Of more streams that were cut only the first ones are listed.
const STREAMS_SHOWN: usize = 20;

/// At least one of these options says what to do.
const WHAT: [&str; 2] = ["to", "dry_run"];

/// `ringwal salvage`.
#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("what").required(true).multiple(true).args(WHAT)), after_help = "\
Examples:
  ringwal salvage /srv/log --dry-run                 # what can be saved, and what is lost
  ringwal salvage /srv/log --to /srv/log.saved       # make a new log of it
  ringwal salvage /srv/log --to /srv/log.saved --max-loss 0   # only if nothing is lost

The damaged log is never changed. Keep it until you have compared: it is the only evidence.
A backup that has the lost records is better than a salvage.

A log has no gaps in its numbers, so records before a gap get higher ones, and the report says
which. No number is given again. A consumer that goes on behind a number that it has noted sees some
records again, and misses none.

Exit code 0 if nothing is lost, 1 if anything is, also if the new log was made.")]
pub(crate) struct SalvageArgs {
    /// The log's directory, or that of an event log, which keeps its log in `wal/`, as does the new
    /// one.
    pub(crate) dir: PathBuf,
    /// The directory of the new log: missing or empty.
    #[arg(long, value_name = "NEWDIR")]
    pub(crate) to: Option<PathBuf>,
    /// Only report; write nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Leave out everything behind the first lost record: for a service that must not miss a change
    /// in between, such as one that replays the log into its state. The records keep their numbers.
    #[arg(long)]
    pub(crate) up_to_damage: bool,
    /// Write nothing if more records than this are lost.
    #[arg(long, value_name = "N")]
    pub(crate) max_loss: Option<u64>,
    /// Print the report as one JSON object on standard output.
    #[arg(long)]
    pub(crate) json: bool,
    /// Which log in the directory.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) shard: u16,
}

/// Runs the command.
pub(crate) fn run(args: &SalvageArgs) -> Result<ExitCode, Failure> {
    let (dir, shard) = (log_dir(&args.dir), ShardId::new(args.shard));
    require_log(&dir, shard)?;
    match &args.to {
        Some(target) if args.dry_run => new_dir::require_new(target)?,
        Some(target) => new_dir::begin(target)?,
        None => {}
    }
    let found = if dir == args.dir {
        Log::builder(&dir).shard(shard).salvage()?
    } else {
        let config = WalConfig { dir: args.dir.clone(), ..WalConfig::default() };
        WalHandle::builder(config).shard(shard).salvage()?
    };
    if args.up_to_damage
        && let Some(kind) = found.recovery.kind.filter(|kind| knows_what_it_needs(*kind))
        && let (Some(lost), Some(last)) = (found.lost.first(), found.islands.last())
        && lost.first_seq < last.first_seq
    {
        return Err(Failure::Request(format!(
            "{} is {kind}, which copies old records to its end: up to the damage, some would be \
             missing. Leave out --up-to-damage",
            dir.display()
        )));
    }
    let found = if args.up_to_damage { found.up_to_first_loss() } else { found };
    let outcome = Outcome { cut: cut_streams(&found)?, found };
    let lost = outcome.records_lost();
    let is_refused = args.max_loss.is_some_and(|most| lost > most);
    let target = args.to.as_deref().filter(|_| !args.dry_run && !is_refused);
    if !args.json {
        print(Page { outcome: &outcome, dir: &args.dir })?;
    }
    if let Some(target) = target {
        outcome.found.write_to(target)?;
        if !outcome.cut.is_empty() {
            Streams::builder(target).shard(shard).mend()?;
        }
    }
    match args.json {
        true => print(to_json(&outcome, target))?,
        false => print(Next { outcome: &outcome, dir: &args.dir, target })?,
    }
    if is_refused {
        let most = args.max_loss.unwrap_or_default();
        return Err(Failure::Loss(format!(
            "{} lost, more than --max-loss {most}: nothing was written",
            count(lost, "record")
        )));
    }
    let found = &outcome.found;
    let is_whole = lost == 0 && !found.is_state_lost && found.bad_blocks.is_empty();
    Ok(if is_whole && outcome.cut.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(FAILED) })
}

/// The streams that will lack a record. Without its state file, a log does not tell its kind.
fn cut_streams(found: &Salvage) -> Result<Vec<CutStream>, Failure> {
    match found.recovery.kind {
        // Also if nothing is lost now: an earlier salvage may have ended before it mended them.
        Some(Kind::Streams) => Ok(found.cut_streams()?),
        _ if found.lost.is_empty() => Ok(Vec::new()),
        Some(_) => Ok(Vec::new()),
        None => match found.cut_streams() {
            Err(Error::NotALog { .. }) => Ok(Vec::new()),
            cut => Ok(cut?),
        },
    }
}

/// What the new log will have, and what it will lack.
struct Outcome {
    found: Salvage,
    cut: Vec<CutStream>,
}

impl Outcome {
    /// How many records streams lose because they lie behind a lost one.
    fn behind(&self) -> u64 {
        self.cut.iter().map(|stream| stream.records_lost).sum()
    }

    fn records_lost(&self) -> u64 {
        self.found.records_lost().saturating_add(self.behind())
    }

    /// The number of the next record. Both ends of each cut stream are records, too.
    fn next_seq(&self) -> u64 {
        self.found.next_seq.get().saturating_add(2 * self.cut.len() as u64)
    }
}

/// What was found, for people.
struct Page<'a> {
    outcome: &'a Outcome,
    dir: &'a Path,
}

impl fmt::Display for Page<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Page { outcome, dir } = self;
        let found = &outcome.found;
        fmt_damage(outcome, dir, f)?;
        if let Some(bad) = found.bad_blocks.first() {
            writeln!(
                f,
                "disk:    cannot read {}, the first is at byte {} of {}.\n         Records may be \
                 missing at the end. Copy the files to another disk soon.",
                count(found.bad_blocks.len() as u64, "block"),
                bad.offset,
                bad.path.display()
            )?;
        }
        if found.is_state_lost {
            writeln!(
                f,
                "state:   the state file is lost, and with it the checkpoint and the kind of the \
                 log.\n         Records may be missing at the end, and truncated ones be back."
            )?;
        }
        writeln!(f, "saved:   {}", count(found.records(), "record"))?;
        for (first, last, new_first) in spans(&found.islands) {
            let new = match new_first == first {
                true => "with the same numbers".to_owned(),
                false => format!("as {}", span(new_first, new_first + (last - first))),
            };
            writeln!(f, "           {:<24} {new}", span(first, last))?;
        }
        writeln!(f, "lost:    {}", count(outcome.records_lost(), "record"))?;
        for lost in &found.lost {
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
        fmt_streams(outcome, f)?;
        writeln!(f, "goes on: with record {}", outcome.next_seq())?;
        match found.lost.last().filter(|lost| lost.last_seq >= found.next_seq) {
            Some(lost) => writeln!(
                f,
                "         Numbers up to {} were given before. Whoever has noted one has to begin \
                 anew.",
                lost.last_seq
            ),
            None => Ok(()),
        }
    }
}

/// The first damage.
fn fmt_damage(outcome: &Outcome, dir: &Path, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    let Outcome { found, cut } = outcome;
    let Some(damage) = &found.recovery.corruption else {
        return match found.recovery.verdict {
            _ if !cut.is_empty() => {
                writeln!(f, "damage:  the files are whole, but streams lack records")
            }
            Verdict::TornTail => {
                writeln!(f, "damage:  none; an unfinished write at the end is left out")
            }
            _ => writeln!(f, "damage:  none: {} opens as it is", dir.display()),
        };
    };
    let (path, first_seq) = (damage.path.display(), damage.first_seq);
    match damage.kind {
        CorruptionKind::StateUnreadable => writeln!(f, "damage:  {path} cannot be read"),
        CorruptionKind::SegmentMissing => {
            writeln!(f, "damage:  the segment that had record {first_seq} is missing")
        }
        _ => writeln!(
            f,
            "damage:  begins with record {first_seq}, at byte {} of {path}",
            damage.offset
        ),
    }
}

/// The streams that end before a lost record.
fn fmt_streams(outcome: &Outcome, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    let Outcome { cut, found } = outcome;
    if !cut.is_empty() {
        let behind = count(outcome.behind(), "later record");
        let streams = count(cut.len() as u64, "stream");
        writeln!(f, "streams: one with a gap ends before it, and its later ones go as well:")?;
        writeln!(f, "         {behind} of {streams}")?;
    }
    for stream in cut.iter().take(STREAMS_SHOWN) {
        let (id, behind) = (stream.id.to_string(), count(stream.records_lost, "later record"));
        writeln!(f, "           {id:<24} goes on at {}, without {behind}", stream.next_index)?;
        let front = &stream.missing_at_front;
        if !front.is_empty() {
            writeln!(f, "           {:<24} begins at {}, not at {}", "", front.end, front.start)?;
        }
    }
    if cut.len() > STREAMS_SHOWN {
        writeln!(f, "           and {} more (--json)", cut.len() - STREAMS_SHOWN)?;
    }
    match found.recovery.kind {
        Some(Kind::Streams) if !found.lost.is_empty() || !cut.is_empty() => {
            writeln!(f, "raft:    no node must go on with this log: replace it by a new one")
        }
        _ => Ok(()),
    }
}

/// What to do next.
struct Next<'a> {
    outcome: &'a Outcome,
    dir: &'a Path,
    target: Option<&'a Path>,
}

impl fmt::Display for Next<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Next { outcome: Outcome { found, cut }, dir, target } = self;
        let dir = dir.display();
        if found.recovery.kind == Some(Kind::Kv) && !found.lost.is_empty() {
            writeln!(
                f,
                "keys:    a key whose last change is lost has its value from before, or is back"
            )?;
        }
        match target {
            Some(target) => writeln!(
                f,
                "next:    the new log is in {}; let the service open it, and keep {dir} until you \
                 have compared",
                target.display()
            ),
            None if found.recovery.corruption.is_none() && cut.is_empty() => Ok(()),
            None => {
                writeln!(f, "next:    look for a backup, or: ringwal salvage {dir} --to NEWDIR")
            }
        }
    }
}

/// The saved records as few spans: first and last number, and the new first one.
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

fn to_json(outcome: &Outcome, target: Option<&Path>) -> String {
    let found = &outcome.found;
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
    let lost: Vec<_> = found.lost.iter().map(lost_to_json).collect();
    let cut = outcome.cut.iter().map(cut_stream_to_json);
    let value = json!({
        "corruption": found.recovery.corruption.as_ref().map(damage_to_json),
        "state_lost": found.is_state_lost,
        "bad_blocks": found.bad_blocks.len(),
        "records_saved": found.records(),
        "records_lost": outcome.records_lost(),
        "saved": saved,
        "lost": lost,
        "next_seq": outcome.next_seq(),
        "streams_cut": cut.collect::<Vec<_>>(),
        "written_to": target.map(|target| target.display().to_string()),
    });
    format!("{}\n", exact(value))
}

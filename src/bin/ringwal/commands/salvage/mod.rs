//! `ringwal salvage`: copies the intact records of a damaged log to a new log.

mod effects;
mod machine;
mod report;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::ArgGroup;
use ringwal::cli_support::ShardSet;
use ringwal::replication::ShardId;
use ringwal::wal::{WalConfig, WalHandle};
use ringwal::{Kind, Log, Salvage};

use crate::commands::salvage::effects::Effects;
use crate::commands::salvage::machine::{StateLeft, has_machine_records};
use crate::commands::salvage::report::{NextStep, Outcome, Report, to_json};
use crate::options::log_dir::{knows_what_it_needs, log_dir, require_log};
use crate::options::old_kind::old_kind;
use crate::output::advice::log_arguments;
use crate::output::exit::{FAILED, Failure};
use crate::output::losses::{CopyKind, report_encryption, report_left_out, report_losses};
use crate::output::new_dir;
use crate::output::stdio::{print, say};
use crate::util::text::count;

/// At least one of these options is required.
const WHAT: [&str; 2] = ["to", "dry_run"];

/// `ringwal salvage`.
#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("what").required(true).multiple(true).args(WHAT)), after_help = "\
Examples:
  ringwal salvage /srv/log --dry-run                 # report what can be saved and what is lost
  ringwal salvage /srv/log --to /srv/log.saved       # write the intact records to a new log
  ringwal salvage /srv/log --to /srv/log.saved --max-loss 0   # only if nothing is lost

The damaged log is never changed. Keep it until you have checked the new one. If a backup has the
lost records, restore that instead.

Sequence numbers have no gaps, so records before a gap get higher numbers, which the report lists.
No number is reused: a consumer that resumes from a saved number may see some records twice, but
misses none. Damaged records that the last checkpoint covers count as lost only if a consumer still
needs them.

The new log has no consumers. Each standby must start anew in an empty directory, and each archive
under a new prefix. Keep the old ones, which may have the lost records.

The exit code is 0 if nothing is lost. Otherwise it is 1, even if the new log was written.")]
pub(crate) struct SalvageArgs {
    /// The log's directory. For an event log, the directory that contains `wal/`.
    pub(crate) dir: PathBuf,
    /// The directory of the new log, which must be missing or empty.
    #[arg(long, value_name = "NEWDIR")]
    pub(crate) to: Option<PathBuf>,
    /// Print the report and write nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Stop before the batch with the first lost record, and keep all sequence numbers. Use this if
    /// the service replays the log into its state and must not skip a change.
    #[arg(long)]
    pub(crate) up_to_damage: bool,
    /// In a log of streams, write an empty record at each missing index. This keeps the intact
    /// records after a gap; by default a stream ends before its first gap.
    #[arg(long, conflicts_with = "up_to_damage")]
    pub(crate) fill_gaps: bool,
    /// Write nothing if more than N records are lost [default: no limit].
    #[arg(long, value_name = "N")]
    pub(crate) max_loss: Option<u64>,
    /// Print the report as one JSON object.
    #[arg(long)]
    pub(crate) json: bool,
    /// The shard, if the directory holds several logs.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) shard: u16,
}

pub(crate) fn run(args: &SalvageArgs) -> Result<ExitCode, Failure> {
    let (dir, shard) = (log_dir(&args.dir), ShardId::new(args.shard));
    require_log(&dir, shard)?;
    match &args.to {
        Some(target) if args.dry_run => new_dir::require_new(target)?,
        Some(target) => new_dir::begin(target)?,
        None => {}
    }
    let mut found = if dir == args.dir {
        Log::builder(&dir).shard(shard).salvage()?
    } else {
        let config = WalConfig { dir: args.dir.clone(), ..WalConfig::default() };
        WalHandle::builder(config).shard(shard).salvage()?
    };
    found.recovery.kind = found.recovery.kind.or_else(|| old_kind(&dir, shard));
    if found.recovery.kind.is_none() && found.is_state_lost && has_machine_records(&found)? {
        found.recovery.kind = Some(Kind::Machine);
    }
    let kind = kind_of(&found)?;
    if args.up_to_damage
        && let Some(kind) = found.recovery.kind
        && knows_what_it_needs(kind)
        && let (Some(lost), Some(last)) = (found.lost.first(), found.islands.last())
        && lost.first_seq <= last.first_seq
    {
        return Err(Failure::Request(format!(
            "{} is {kind}, which copies old data to its end, so --up-to-damage would \
             lose old data as well; omit that option",
            dir.display()
        )));
    }
    let found = if args.up_to_damage { found.up_to_first_loss() } else { found };
    // Streams may have gaps even if nothing is lost now, if the log is an unmended salvage.
    let has_streams = kind == Some(Kind::Streams);
    let filled = if has_streams && args.fill_gaps { found.stream_gaps()? } else { Vec::new() };
    let cut = if has_streams { found.cut_streams_filling(&filled)? } else { Vec::new() };
    let machine = (kind == Some(Kind::Machine)).then(|| StateLeft::of(&found)).transpose()?;
    let effects = Effects::of(&found, kind)?;
    let has_others = ShardSet::of(&dir)?.expected().iter().any(|other| *other != shard);
    let shard = has_others.then_some(shard);
    conclude(args, &Outcome { found, shard, kind, filled, cut, effects, machine })
}

/// Writes the new log if it is wanted and acceptable, and reports.
fn conclude(args: &SalvageArgs, outcome: &Outcome) -> Result<ExitCode, Failure> {
    let Outcome { found, kind, filled, machine, .. } = outcome;
    let lost = outcome.records_lost();
    let is_gone = machine.as_ref().is_some_and(StateLeft::is_gone);
    let is_refused = args.max_loss.is_some_and(|most| lost > most);
    let target = args.to.as_deref().filter(|_| !args.dry_run && !is_refused && !is_gone);
    if !args.json {
        print(Report { outcome, dir: &args.dir })?;
    }
    if let Some(target) = target {
        match (kind, machine) {
            (Some(Kind::Streams), _) => found.write_mended_to(target, filled)?,
            (_, Some(left)) => found.write_replacing_to(target, &|record| left.discard(record))?,
            _ => found.write_to(target)?,
        };
    }
    match args.json {
        true => print(to_json(outcome, target))?,
        false => {
            print(NextStep { outcome, dir: &args.dir, target, command: to_write(args, lost) })?
        }
    }
    if args.json
        && let Some(note) = outcome.needed_note()
    {
        say(format_args!("lost:     {note}"))?;
    }
    report_losses(&found.recovery)?;
    report_left_out(&args.dir, ShardId::new(args.shard), CopyKind::Salvage)?;
    if let Some(target) = target {
        report_encryption(&log_dir(&args.dir), target)?;
    }
    if is_refused {
        let most = args.max_loss.unwrap_or_default();
        return Err(Failure::Loss(format!(
            "{} lost, more than --max-loss {most}: nothing was written",
            count(lost, "record")
        )));
    }
    if is_gone {
        let message = "no state is left, so nothing was written; restore a copy of the log";
        return Err(Failure::Loss(message.to_owned()));
    }
    let is_whole = lost == 0 && !found.is_state_lost && found.bad_blocks.is_empty();
    Ok(if is_whole && outcome.cut.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(FAILED) })
}

/// The command that writes the new log with the options of this one.
fn to_write(args: &SalvageArgs, lost: u64) -> String {
    let mut command = format!("ringwal salvage {}", log_arguments(&args.dir));
    command.extend(args.up_to_damage.then_some(" --up-to-damage"));
    command.extend(args.fill_gaps.then_some(" --fill-gaps"));
    // A limit that the loss exceeds would only refuse again.
    let limit = args.max_loss.filter(|most| lost <= *most);
    command.extend(limit.map(|most| format!(" --max-loss {most}")));
    command + " --to NEWDIR"
}

/// The log's kind. If records and the `state` file are lost, the saved records decide.
fn kind_of(found: &Salvage) -> Result<Option<Kind>, Failure> {
    if found.recovery.kind.is_some() || found.lost.is_empty() || found.records() == 0 {
        return Ok(found.recovery.kind);
    }
    let (mut is_kv, mut is_streams) = (true, true);
    found.for_each_record(&mut |_, bytes| {
        is_kv = is_kv && ringwal::kv::KvRecord::parse(bytes).is_some();
        is_streams = is_streams && ringwal::streams::Step::of(bytes).is_some();
        Ok(())
    })?;
    Ok(is_streams.then_some(Kind::Streams).or(is_kv.then_some(Kind::Kv)))
}

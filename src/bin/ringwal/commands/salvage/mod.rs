//! `ringwal salvage`: copies the intact records of a damaged log to a new log.

mod effects;
mod machine;
mod report;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::ArgGroup;
use ringwal::cli_support::replaced::{AFTER_SALVAGE, describe, old_dir};
use ringwal::cli_support::{Replacement, ShardSet, absolute_word};
use ringwal::replication::ShardId;
use ringwal::wal::{WalConfig, WalHandle};
use ringwal::{Kind, Log, Replaced, Salvage};
use serde_json::json;

use crate::commands::salvage::effects::Effects;
use crate::commands::salvage::machine::{StateLeft, has_machine_records};
use crate::commands::salvage::report::{NextStep, Outcome, Report, to_json};
use crate::options::log_dir::{knows_what_it_needs, log_dir, require_log};
use crate::options::old_kind::old_kind;
use crate::output::advice::{log_arguments, shard_option};
use crate::output::exit::{FAILED, Failure};
use crate::output::losses::{
    CopyKind, report_consumers, report_encryption, report_left_out, report_losses,
};
use crate::output::new_dir;
use crate::output::stdio::{print, say};
use crate::util::text::count;

/// At least one of these options is required.
const WHAT: [&str; 3] = ["replace", "to", "dry_run"];

/// `ringwal salvage`.
#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("what").required(true).multiple(true).args(WHAT)), after_help = "\
Examples:
  ringwal salvage /srv/log --dry-run
  ringwal salvage /srv/log --replace --up-to-damage --max-loss 100
  ringwal salvage /srv/log --to /srv/log.saved

If a backup has the lost records, restore that instead.

--replace makes the new log inside DIR, and then moves the damaged one to a subdirectory, which it
names. It deletes nothing, and leaves other files and shards as they are. It refuses while a writer,
a follower or a consumer runs. If it is interrupted, repeat it. The other forms never change DIR.

Sequence numbers have no gaps, so records before a gap get higher numbers, which the report lists.
The consumers are kept, and move with their records. Damaged records that the last checkpoint covers
count as lost only if a consumer still needs them.

Each standby must then start anew, and each archive needs a new prefix. Keep the old ones, which may
have the lost records.

The exit code is 0 if nothing is lost, or if --replace has lost no more than a given --max-loss.
Otherwise it is 1, even if the new log was written.")]
pub(crate) struct SalvageArgs {
    /// The log's directory. For an event log, the directory that contains `wal/`.
    pub(crate) dir: PathBuf,
    /// Put the new log in place of the damaged one.
    #[arg(long, conflicts_with = "to")]
    pub(crate) replace: bool,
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
    /// Keep the records on both sides of a gap. A raw log that has lost records needs this or
    /// --up-to-damage with --replace.
    #[arg(long, conflicts_with = "up_to_damage")]
    pub(crate) skip_damage: bool,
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
    let mut replacement = None;
    if args.replace && !args.dry_run {
        new_dir::begin_replacing(&args.dir)?;
        let command = format!(
            "ringwal salvage {}{} --replace{}",
            absolute_word(&args.dir),
            shard_option(),
            options(args, args.max_loss)
        );
        Replacement::require_no_other(&args.dir, shard, &command)?;
        if let Some(done) = Replacement::resume(&args.dir, &command)? {
            return report_resumed(args, &done);
        }
        require_log(&dir, shard)?;
        // Before the search, so that no writer changes the log after it.
        replacement = Some(Replacement::begin(&args.dir, BTreeSet::from([shard]), None, &command)?);
    }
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
    conclude(args, &Outcome { found, shard, kind, filled, cut, effects, machine }, replacement)
}

/// Reports a replacement that an earlier run had begun. That run has printed the report.
fn report_resumed(args: &SalvageArgs, done: &Replaced) -> Result<ExitCode, Failure> {
    if args.json {
        print(format_args!("{}\n", json!({ "old_dir": old_dir(Some(done)) })))?;
    }
    say(describe(done))?;
    report_consumers(&args.dir, &done.shards)?;
    say(AFTER_SALVAGE)?;
    Ok(ExitCode::SUCCESS)
}

/// Writes the new log if it is wanted and acceptable, and reports.
fn conclude(
    args: &SalvageArgs,
    outcome: &Outcome,
    replacement: Option<Replacement>,
) -> Result<ExitCode, Failure> {
    let Outcome { found, kind, filled, machine, .. } = outcome;
    let lost = outcome.records_lost();
    let refusal = refusal(args, outcome);
    // An undamaged log stays, so that the command is safe to repeat.
    let replacement = replacement.filter(|_| refusal.is_none() && outcome.has_repair());
    let target = match &replacement {
        Some(replacement) => Some(replacement.new_dir()),
        None => args.to.clone().filter(|_| !args.dry_run && refusal.is_none()),
    };
    if !args.json {
        print(Report { outcome, dir: &args.dir })?;
    }
    if let Some(target) = &target {
        match (kind, machine) {
            (Some(Kind::Streams), _) => found.write_mended_to(target, filled)?,
            (_, Some(left)) => found.write_replacing_to(target, &|record| left.discard(record))?,
            _ => found.write_to(target)?,
        };
    }
    let replaced = replacement.map(Replacement::finish).transpose()?;
    let target = if replaced.is_some() { Some(&*args.dir) } else { target.as_deref() };
    match args.json {
        true => print(to_json(outcome, target, replaced.as_ref()))?,
        false => print(NextStep {
            outcome,
            dir: &args.dir,
            target,
            replaced: replaced.as_ref(),
            command: to_write(args, outcome),
        })?,
    }
    if args.json
        && let Some(note) = outcome.needed_note()
    {
        say(format_args!("lost:     {note}"))?;
    }
    report_losses(&found.recovery)?;
    if !args.replace {
        report_left_out(&args.dir, ShardId::new(args.shard), CopyKind::Salvage)?;
    }
    if let Some(target) = target {
        report_consumers(target, &[ShardId::new(args.shard)])?;
        report_encryption(&log_dir(&args.dir), target)?;
    }
    if let Some(refusal) = refusal {
        return Err(refusal);
    }
    // Without `state`, or behind a bad block, nobody can count the loss.
    let is_counted = !found.is_state_lost && found.bad_blocks.is_empty();
    let is_accepted = args.replace && args.max_loss.is_some();
    let is_whole = lost == 0 && outcome.cut.is_empty();
    Ok(if is_counted && (is_whole || is_accepted) {
        ExitCode::SUCCESS
    } else {
        ExitCode::from(FAILED)
    })
}

/// Why nothing may be written, if so.
fn refusal(args: &SalvageArgs, outcome: &Outcome) -> Option<Failure> {
    let lost = outcome.records_lost();
    if let Some(most) = args.max_loss.filter(|most| lost > *most) {
        let lost = count(lost, "record");
        let message = format!("{lost} lost, more than --max-loss {most}: nothing was written");
        return Some(Failure::Loss(message));
    }
    if outcome.machine.as_ref().is_some_and(StateLeft::is_gone) {
        let message = "no state is left, so nothing was written; restore a copy of the log";
        return Some(Failure::Loss(message.to_owned()));
    }
    if args.replace && needs_choice(args, outcome) {
        return Some(Failure::Request(
            "records are missing, and nothing was changed; add --up-to-damage if the service \
             replays the log and must not skip a change, or --skip-damage to keep the later records"
                .to_owned(),
        ));
    }
    None
}

/// Whether the user has yet to say what a gap means. Only a raw log does not tell.
fn needs_choice(args: &SalvageArgs, outcome: &Outcome) -> bool {
    let is_raw = matches!(outcome.kind, None | Some(Kind::Raw));
    is_raw && !outcome.found.lost.is_empty() && !args.up_to_damage && !args.skip_damage
}

/// The options that decide what the new log has.
fn options(args: &SalvageArgs, max_loss: Option<u64>) -> String {
    let mut options = String::new();
    options.extend(args.up_to_damage.then_some(" --up-to-damage"));
    options.extend(args.skip_damage.then_some(" --skip-damage"));
    options.extend(args.fill_gaps.then_some(" --fill-gaps"));
    options.extend(max_loss.map(|most| format!(" --max-loss {most}")));
    options
}

/// The command that replaces the log with the one that the report describes.
fn to_write(args: &SalvageArgs, outcome: &Outcome) -> String {
    // A limit that the loss exceeds would only refuse again.
    let limit = args.max_loss.filter(|most| outcome.records_lost() <= *most);
    let choice = if needs_choice(args, outcome) { " --skip-damage" } else { "" };
    let dir = log_arguments(&args.dir);
    format!("ringwal salvage {dir}{}{choice} --replace", options(args, limit))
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

//! The steps of every salvage: the search, the new log, the report and the exit code.

use std::path::Path;
use std::process::ExitCode;

use ringwal::cli_support::ShardSet;
use ringwal::replication::ShardId;
use ringwal::wal::{WalConfig, WalHandle};
use ringwal::{Kind, Log, Replaced, Salvage};

use crate::commands::salvage::args::SalvageArgs;
use crate::commands::salvage::effects::Effects;
use crate::commands::salvage::machine::{StateLeft, has_machine_records};
use crate::commands::salvage::report::{NextStep, Outcome, Report, to_json};
use crate::options::log_dir::{knows_what_it_needs, log_dir};
use crate::options::old_kind::old_kind;
use crate::output::advice::log_arguments;
use crate::output::damage::warn_if_cached;
use crate::output::exit::{FAILED, Failure};
use crate::output::losses::{
    CopyKind, report_consumers, report_encryption, report_left_out, report_losses,
};
use crate::output::stdio::{print, say};
use crate::output::view::warn_of_lost_history;
use crate::util::text::count;

/// Finds what can be saved of the log in `given`.
pub(super) fn search(args: &SalvageArgs, given: &Path) -> Result<Outcome, Failure> {
    let (dir, shard) = (log_dir(given), ShardId::new(args.shard));
    warn_of_lost_history(&dir, shard);
    let mut found = if dir == given {
        Log::builder(&dir).shard(shard).salvage()?
    } else {
        let config = WalConfig { dir: given.to_path_buf(), ..WalConfig::default() };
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
    Ok(Outcome { found, shard, kind, filled, cut, effects, machine })
}

/// Prints the text report, and writes the new log to `target`.
pub(super) fn report_and_write(
    args: &SalvageArgs,
    outcome: &mut Outcome,
    target: &Path,
) -> Result<(), Failure> {
    if !outcome.is_in_doubt() {
        // The report comes first, because writing can take long.
        print_report(args, outcome)?;
        return write(outcome, target);
    }
    // Here the disk can only be judged by evicting the log, and with it any good copy of what the
    // disk has lost. So the records are copied first.
    write(outcome, target)?;
    outcome.found.judge_disk()?;
    print_report(args, outcome)
}

pub(super) fn print_report(args: &SalvageArgs, outcome: &Outcome) -> Result<(), Failure> {
    if args.json { Ok(()) } else { print(Report { outcome, dir: &args.dir }) }
}

fn write(outcome: &Outcome, target: &Path) -> Result<(), Failure> {
    let Outcome { found, kind, filled, machine, .. } = outcome;
    match (kind, machine) {
        (Some(Kind::Streams), _) => found.write_mended_to(target, filled)?,
        (_, Some(left)) => found.write_replacing_to(target, &|record| left.discard(record))?,
        _ => found.write_to(target)?,
    };
    Ok(())
}

/// Prints the rest of the report, and chooses the exit code. `target` has the new log, if any.
pub(super) fn conclude(
    args: &SalvageArgs,
    outcome: &Outcome,
    target: Option<&Path>,
    replaced: Option<&Replaced>,
) -> Result<ExitCode, Failure> {
    let found = &outcome.found;
    match args.json {
        true => print(to_json(outcome, target, replaced))?,
        false => print(NextStep {
            outcome,
            dir: &args.dir,
            target,
            replaced,
            command: to_write(args, outcome),
        })?,
    }
    if args.json
        && let Some(note) = outcome.needed_note()
    {
        say(format_args!("lost:     {note}"))?;
    }
    warn_if_cached(target.is_none() && found.has_read_cache());
    report_losses(&found.recovery)?;
    if !args.replace {
        report_left_out(&args.dir, ShardId::new(args.shard), CopyKind::Salvage)?;
    }
    if let Some(target) = target {
        report_consumers(target, &[ShardId::new(args.shard)])?;
        report_encryption(&log_dir(&args.dir), target)?;
    }
    // An interrupted run may have had a higher limit than this one.
    let is_within_limit = match refusal(args, outcome) {
        Some(refusal) if target.is_none() => return Err(refusal),
        refusal => refusal.is_none(),
    };
    // Without `state`, or with a bad block at the end, the loss cannot be counted.
    let is_counted = !found.is_state_lost && !found.is_end_hidden;
    let is_accepted = args.replace && args.max_loss.is_some() && is_within_limit;
    let is_whole = outcome.records_lost() == 0 && outcome.cut.is_empty();
    Ok(if is_counted && (is_whole || is_accepted) {
        ExitCode::SUCCESS
    } else {
        ExitCode::from(FAILED)
    })
}

/// Why nothing may be written, if so.
pub(super) fn refusal(args: &SalvageArgs, outcome: &Outcome) -> Option<Failure> {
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

/// Whether the user has yet to say what a gap means. Only a raw log leaves that open.
fn needs_choice(args: &SalvageArgs, outcome: &Outcome) -> bool {
    let is_raw = matches!(outcome.kind, None | Some(Kind::Raw));
    is_raw && !outcome.found.lost.is_empty() && !args.up_to_damage && !args.skip_damage
}

/// The options that decide what the new log has.
pub(super) fn options(args: &SalvageArgs, max_loss: Option<u64>) -> String {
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
    let place = if matches!(is_replica(args), Ok(true)) { "--to NEWDIR" } else { "--replace" };
    format!("ringwal salvage {dir}{}{choice} {place}", options(args, limit))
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

pub(super) fn is_replica(args: &SalvageArgs) -> ringwal::Result<bool> {
    Log::builder(log_dir(&args.dir)).shard(ShardId::new(args.shard)).consumers().is_replica()
}

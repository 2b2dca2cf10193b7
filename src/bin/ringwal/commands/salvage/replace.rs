//! `salvage --replace`: puts the salvaged log in place of the damaged one.

use std::process::ExitCode;

use ringwal::cli_support::replaced::{AFTER_SALVAGE, describe};
use ringwal::cli_support::{Maker, NewLog, Replacement, absolute_word};
use ringwal::replication::ShardId;
use ringwal::streams::Step;
use ringwal::{Builder, Error, Log};

use crate::commands::salvage::args::SalvageArgs;
use crate::commands::salvage::report::Outcome;
use crate::commands::salvage::steps::{
    conclude, is_replica, options, print_report, refusal, report_and_write, search,
};
use crate::options::log_dir::{log_dir, require_log};
use crate::output::advice::{log_arguments, shard_option};
use crate::output::exit::Failure;
use crate::output::new_dir;
use crate::output::stdio::say;

pub(super) fn run(args: &SalvageArgs) -> Result<ExitCode, Failure> {
    let shard = ShardId::new(args.shard);
    new_dir::begin_replacing(&args.dir)?;
    let command = format!(
        "ringwal salvage {}{} --replace{}",
        absolute_word(&args.dir),
        shard_option(),
        options(args, args.max_loss)
    );
    let replacement = Replacement::new(&args.dir, Some(shard), Maker::Salvage, command)?;
    let new = NewLog::from(shard);
    if let Some(code) = report_interrupted(args, &replacement, &new)? {
        return Ok(code);
    }
    require_log(&log_dir(&args.dir), shard)?;
    // Also before the locks, so that a running follower does not hide the real obstacle.
    refuse_replica(args)?;
    let mut searched = None;
    // The search runs under the locks, so that no writer changes the log after it.
    let replaced = replacement.run_blocking(&new, |target| {
        refuse_replica(args)?;
        let outcome = searched.insert(search(args, &args.dir)?);
        // An undamaged log stays, so that the command is safe to repeat.
        if refusal(args, outcome).is_some() || !outcome.has_repair() && !outcome.is_in_doubt() {
            return print_report(args, outcome).map(|()| false);
        }
        report_and_write(args, outcome, target).map(|()| outcome.has_repair())
    })?;
    let outcome = searched.expect("the log was searched");
    let target = replaced.is_some().then_some(&*args.dir);
    conclude(args, &outcome, target, replaced.as_ref())
}

/// If an interrupted salvage has put its log in place, reports and exits as that run would have.
/// Nobody may have seen its report, and the new log does not show what is lost. So this searches
/// the old log again.
fn report_interrupted(
    args: &SalvageArgs,
    replacement: &Replacement,
    new: &NewLog,
) -> Result<Option<ExitCode>, Failure> {
    let shard = ShardId::new(args.shard);
    let mut next_seq = 0;
    let done = replacement.done(new, |_, log| {
        next_seq = log.consumers().state()?.last_seq + 1;
        Ok(true)
    })?;
    let Some(done) = done else { return Ok(None) };
    if let Some(old_dir) = &done.old_dir
        && let Ok(outcome) =
            require_log(old_dir, shard).map_err(Failure::from).and_then(|()| search(args, old_dir))
        && outcome.has_repair()
        && outcome.next_seq() == next_seq
        && is_mended_alike(&outcome, Log::builder(&done.dir).shard(shard))?
    {
        print_report(args, &outcome)?;
        return conclude(args, &outcome, Some(&args.dir), Some(&done)).map(Some);
    }
    if replacement.finished().iter().all(|finished| !finished.shards.contains(&shard)) {
        // It was only not tidied up, and may have been any command's.
        return Ok(None);
    }
    say(format_args!("{}\n{AFTER_SALVAGE}", describe(&done)))?;
    let old = log_arguments(done.old_dir.as_deref().unwrap_or(&done.dir));
    Err(Failure::Loss(format!(
        "the interrupted salvage is finished, but these options do not give its result, so its \
         loss is unknown; to see it, run `ringwal salvage {old} --dry-run` with that run's options"
    )))
}

/// Whether `log` has filled the gaps of its streams if `outcome` does, and cut them if it does not.
/// Both can take the same number of records, and those that fill a gap come first.
fn is_mended_alike(outcome: &Outcome, log: Builder) -> Result<bool, Error> {
    if outcome.filled.is_empty() && outcome.cut.is_empty() {
        return Ok(true);
    }
    let mut reader = log.kind(None).read_only()?;
    reader.seek(outcome.found.next_seq);
    let Some(first) = reader.next().transpose()? else { return Ok(false) };
    let is_filled = matches!(Step::of(first.data()), Some((_, Step::Record { .. })));
    Ok(is_filled != outcome.filled.is_empty())
}

/// Fails for a replica. Its salvage is an ordinary log, which would be a second leader.
pub(super) fn refuse_replica(args: &SalvageArgs) -> Result<(), Failure> {
    if !is_replica(args)? {
        return Ok(());
    }
    let log = Log::builder(log_dir(&args.dir)).shard(ShardId::new(args.shard));
    if let Err(replacing @ Error::Replacing { .. }) = log.consumers().state() {
        return Err(replacing.into());
    }
    let dir = log_arguments(&args.dir);
    Err(Failure::Request(format!(
        "{} is a replica, and --replace would make it writable without a promotion, so nothing was \
         changed; if its leader or an archive has the log, run its follower once with \
         --start-anew; if the leader is gone for good, run `ringwal salvage {dir} --to NEWDIR`, \
         and then `ringwal restore NEWDIR {dir}`, which makes it the leader",
        args.dir.display()
    )))
}

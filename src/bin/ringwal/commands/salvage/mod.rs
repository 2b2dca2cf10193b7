//! `ringwal salvage`: copies the intact records of a damaged log to a new log.

mod args;
mod effects;
mod machine;
mod replace;
mod report;
mod steps;

use std::process::ExitCode;

use ringwal::replication::ShardId;

use crate::commands::salvage::steps::{conclude, print_report, refusal, report_and_write, search};
use crate::options::log_dir::{log_dir, require_log};
use crate::output::exit::Failure;
use crate::output::new_dir;

pub(crate) use args::SalvageArgs;

pub(crate) fn run(args: &SalvageArgs) -> Result<ExitCode, Failure> {
    if args.replace && !args.dry_run {
        return replace::run(args);
    }
    require_log(&log_dir(&args.dir), ShardId::new(args.shard))?;
    if args.replace {
        replace::refuse_replica(args)?;
    }
    match &args.to {
        Some(target) if args.dry_run => new_dir::require_new(target)?,
        Some(target) => new_dir::begin(target)?,
        None => {}
    }
    let mut outcome = search(args, &args.dir)?;
    let target = args.to.as_deref().filter(|_| !args.dry_run && refusal(args, &outcome).is_none());
    match target {
        Some(target) => report_and_write(args, &mut outcome, target)?,
        None => print_report(args, &outcome)?,
    }
    conclude(args, &outcome, target, None)
}

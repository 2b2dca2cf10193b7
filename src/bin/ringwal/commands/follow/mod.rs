//! `ringwal follow`: keeps a replica up to date from a command that runs `ringwal ship`.
//!
//! A lost connection, a full disk and a lack of threads or descriptors are retried. Every child
//! process is ended and reaped before the next one starts. Other threads print the progress and the
//! messages, so a stalled reader holds up neither replication nor a stop.
//!
//! | file | job |
//! |---|---|
//! | `retry` | runs one session after another, and decides which errors are worth that |
//! | `attempt` | how a session went, and the delay before the next |
//! | `child` | starts and reaps the command of a session |
//! | `goal` | when `--once` is done |
//! | `report` | prints the progress, and the warnings about the mount |
//! | `anew` | `--start-anew` |
//! | `rewind` | `--rewind-to` |

mod anew;
mod args;
mod attempt;
mod child;
mod goal;
mod report;
mod retry;
mod rewind;

use std::process::ExitCode;

use ringwal::Seq;
use ringwal::cli_support::anew::Anew;
use ringwal::replication::ShardId;

use crate::commands::follow::child::TICK;
use crate::commands::follow::report::Report;
use crate::commands::follow::retry::{Ended, Stage, advise_on_space, follow_with_retries};
use crate::commands::follow::rewind::rewind;
use crate::options::log_dir::{log_dir, require_log};
use crate::output::exit::Failure;
use crate::output::stdio::LAST_LINES_WAIT;
use crate::util::signal::{Stop, stop_on_signals};

pub(crate) use args::FollowArgs;

pub(crate) fn run(args: &FollowArgs) -> Result<ExitCode, Failure> {
    if let Some(seq) = args.rewind_to {
        return rewind(args, Seq::new(seq));
    }
    let anew = anew::permission(args)?;
    if args.must_exist {
        require_log(&log_dir(&args.dir), ShardId::new(args.shard))?;
    }
    let stop = Stop::new();
    stop_on_signals(&stop).map_err(|error| Failure::Setup("signals", error))?;
    let mut report = Report::new(args.json)?;
    let followed = follow_or_replace(args, anew, &stop, &mut report).map_err(advise_on_space);
    let mut printed = report.printer.flush(LAST_LINES_WAIT);
    // The report of `--once` is its result, so only a signal ends the wait for its reader.
    while args.once && matches!(printed, Ok(false)) && !stop.is_stopped() {
        printed = report.printer.flush(TICK);
    }
    followed?;
    printed?;
    Ok(ExitCode::SUCCESS)
}

fn follow_or_replace(
    args: &FollowArgs,
    anew: Option<Anew>,
    stop: &Stop,
    report: &mut Report,
) -> Result<(), Failure> {
    let mut follow = |stage: Stage<'_>| follow_with_retries(args, stage, stop, report);
    if let Some(anew) = anew {
        let is_needed =
            anew.is_damaged() || follow(Stage::OnTrial(&anew))? == Ended::NeedsNewReplica;
        let is_replaced = is_needed
            && anew.replace_blocking(|dir| {
                follow(Stage::Beside(dir)).map(|ended| ended == Ended::CaughtUp)
            })?;
        if !is_replaced {
            return Ok(());
        }
    }
    follow(Stage::InPlace).map(drop)
}

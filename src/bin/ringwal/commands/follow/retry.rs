//! Runs one session after another, until the follower is done or an error is final.

use std::ops::ControlFlow;
use std::path::Path;
use std::time::{Duration, Instant};

use ringwal::cli_support::anew::Anew;
use ringwal::replication::{Follower, ShardId};
use ringwal::{Error, Log, ReplicationError};

use crate::commands::follow::args::FollowArgs;
use crate::commands::follow::attempt::{Attempt, SSH_FAILED};
use crate::commands::follow::child::{connected, wait_between_sessions};
use crate::commands::follow::goal::Goal;
use crate::commands::follow::report::Report;
use crate::options::log_dir::log_dir;
use crate::output::diverged;
use crate::output::exit::{Failure, USAGE};
use crate::output::relay::Relay;
use crate::output::shortage::lacks_threads_or_descriptors;
use crate::output::stdio::say_also;
use crate::util::signal::Stop;

const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The exit codes of a bad request, and of a shell that cannot run or find the command.
const HOPELESS: [i32; 3] = [USAGE as i32, 126, 127];

/// Which replica follows.
#[derive(Clone, Copy)]
pub(super) enum Stage<'a> {
    InPlace,
    /// The same, but it is to be replaced if its first contact shows that it cannot continue.
    OnTrial(&'a Anew),
    /// Its replacement in this directory, until that has caught up.
    Beside(&'a Path),
}

/// Why a follower has ended without an error.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ended {
    CaughtUp,
    Stopped,
    NeedsNewReplica,
}

pub(super) fn follow_with_retries(
    args: &FollowArgs,
    stage: Stage<'_>,
    stop: &Stop,
    report: &mut Report,
) -> Result<Ended, Failure> {
    let name = args.name.as_deref().unwrap_or_default();
    let open_in = |dir: &Path| {
        let log = Log::builder(dir).shard(ShardId::new(args.shard));
        // `--start-anew` must find the damage for which it replaces a replica.
        let replica =
            log.fast_open(args.fast_open && !matches!(stage, Stage::OnTrial(_))).replica()?;
        Follower::new(replica, name).map(|follower| follower.timeout(args.timeout))
    };
    let open = || match stage {
        Stage::Beside(dir) => open_in(dir)?.replacing(&log_dir(&args.dir)),
        Stage::InPlace | Stage::OnTrial(_) => open_in(&args.dir),
    };
    let mut delay = Duration::ZERO;
    let mut has_worked = false;
    let relay = Relay::default();
    let mut opened = open();
    loop {
        let (error, attempt) = match &mut opened {
            Err(error) => (error.clone(), Attempt::default()),
            Ok(follower) => match follow(args, stage, follower, stop, &relay, report)? {
                ControlFlow::Break(ended) => return Ok(ended),
                ControlFlow::Continue(failed) => failed,
            },
        };
        has_worked |= attempt.worked.is_some();
        match stage {
            Stage::OnTrial(anew) if !has_worked && anew.is_needed(&error) => {
                return Ok(Ended::NeedsNewReplica);
            }
            // Waiting would keep the disk full.
            Stage::Beside(_) if matches!(error.root_cause(), Error::NoSpace { .. }) => {
                return Err(error.into());
            }
            _ => {}
        }
        if let Ok(follower) = &opened
            && let Some(failure) = diverged::explain(&error, follower.replica(), name)
        {
            return Err(failure);
        }
        let Some(cause) = passing_cause(args, stop, error.clone(), &attempt, has_worked)? else {
            return Ok(Ended::Stopped);
        };
        if lacks_resources(&error) {
            // A replica accepts nothing after a failed write, until it is reopened. That also
            // frees the space that the failed write took.
            drop(opened);
            opened = open();
        }
        delay = attempt.next_delay(delay);
        say_also(format_args!("ringwal: {cause}; next try in {delay:?}"));
        if wait_between_sessions(stop, delay) {
            return Ok(Ended::Stopped);
        }
        opened = opened.or_else(|_| open());
    }
}

/// Whether the replica has run out of disk space, threads or descriptors.
fn lacks_resources(error: &Error) -> bool {
    matches!(error.root_cause(), Error::NoSpace { .. }) || lacks_threads_or_descriptors(error)
}

/// Adds the manual's page to a lack of space, because a replica may have nothing that it can free.
pub(super) fn advise_on_space(cause: Failure) -> Failure {
    if !matches!(&cause, Failure::Log(it) if matches!(it.root_cause(), Error::NoSpace { .. })) {
        return cause;
    }
    Failure::Advised(format!("{cause}, or see \"Full disks\" in the manual (docs/full-disks.md)"))
}

/// Runs one session. Breaks if the follower is done.
fn follow(
    args: &FollowArgs,
    stage: Stage<'_>,
    follower: &mut Follower,
    stop: &Stop,
    relay: &Relay,
    report: &mut Report,
) -> Result<ControlFlow<Ended, (Error, Attempt)>, Failure> {
    let mut goal = Goal::default();
    let mut first = None;
    let mut worked = None;
    let mut reported = None;
    let is_beside = matches!(stage, Stage::Beside(_));
    let was_missing = follower.position().is_none();
    if !was_missing {
        report.warn_of_mount(&args.dir);
    }
    let ended = connected(&args.command, stop, relay, |transport| {
        follower.follow(transport, |progress| {
            if was_missing && !is_beside && first.is_none() {
                say_also(format_args!("created:  a new replica in {}", args.dir.display()));
                report.warn_of_mount(&args.dir);
            }
            worked = Some(first.get_or_insert_with(Instant::now).elapsed());
            let is_reached = goal.is_over(progress);
            if !args.once {
                report.show(progress, REPORT_INTERVAL);
                reported = Some(progress);
            }
            let is_over = stop.is_stopped() || (args.once || is_beside) && is_reached;
            if is_over { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })
    });
    let (result, attempt) = match ended {
        Err(failure) if failure.lacks_threads_or_descriptors() && !args.once => {
            let reason = format!("no thread or descriptor is left to start {failure}");
            (Err(ReplicationError::Connection { reason }.into()), Attempt::default())
        }
        ended => ended?,
    };
    match result {
        Ok(progress) => {
            report.show(progress, Duration::ZERO);
            // Records that the leader withholds are no reason to keep the old replica.
            if is_beside && progress.is_complete && !stop.is_stopped() {
                return Ok(ControlFlow::Break(Ended::CaughtUp));
            }
            if !args.once && stop.is_stopped() {
                return Ok(ControlFlow::Break(Ended::Stopped));
            }
            goal.check(progress, stop)?;
            match stop.reason() {
                Some(signal) if is_beside => Err(Failure::Stopped(signal)),
                _ => Ok(ControlFlow::Break(Ended::CaughtUp)),
            }
        }
        Err(error) => {
            if let Some(progress) = reported {
                report.show_interrupted(progress);
            }
            Ok(ControlFlow::Continue((error, Attempt { worked, ..attempt })))
        }
    }
}

/// What ended a session, if another is worth trying; `None` if a signal has stopped the follower.
fn passing_cause(
    args: &FollowArgs,
    stop: &Stop,
    error: Error,
    attempt: &Attempt,
    has_worked: bool,
) -> Result<Option<String>, Failure> {
    let reason = match error.root_cause() {
        Error::Replication(ReplicationError::Connection { reason }) => reason.clone(),
        // A wrapper may print an error in place of the greeting while its target restarts.
        Error::Replication(text @ ReplicationError::Protocol { .. })
            if has_worked && attempt.worked.is_none() =>
        {
            text.to_string()
        }
        cause if lacks_resources(cause) && !args.once => {
            return Ok(Some(advise_on_space(error.into()).to_string()));
        }
        _ => return Err(error.into()),
    };
    let program = args.command[0].display();
    let reason = match (stop.reason(), attempt.code, attempt.pause) {
        (Some(signal), ..) if args.once => return Err(Failure::Stopped(signal)),
        (Some(_), ..) => return Ok(None),
        // A command that has worked is not mistyped. A shell that cannot fork, and a program that
        // has no descriptor for its libraries, exit with the same codes.
        (_, Some(code), _) if HOPELESS.contains(&code) && !has_worked => {
            let text = format!("{program} exited with code {code}; check the command after --");
            return Err(Failure::Request(text));
        }
        _ if attempt.is_login_failure() => {
            format!("{program} exited with code {SSH_FAILED}, as after a failed login")
        }
        (.., Some(pause)) => format!("{reason}, after this process did not run for {pause:.1?}"),
        _ => reason,
    };
    match args.once {
        true => Err(Error::from(ReplicationError::Connection { reason }).into()),
        false => Ok(Some(format!("connection lost: {reason}"))),
    }
}

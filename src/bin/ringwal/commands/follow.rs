//! `ringwal follow`: keeps a replica up to date from a command that runs `ringwal ship`.
//!
//! A lost connection, a full disk and a lack of threads or descriptors are retried. Every child
//! process is ended and reaped before the next one starts. Other threads print the progress and the
//! messages, so a stalled reader holds up neither replication nor a stop.

use std::ffi::OsString;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, select};
use ringwal::replication::{Follower, Progress, ShardId, StreamTransport};
use ringwal::{Error, Log, ReplicationError, Seq};
use serde_json::json;

use crate::options::log_dir::{log_dir, require_log};
use crate::options::parse::parse_timeout;
use crate::output::diverged;
use crate::output::exit::{Failure, USAGE};
use crate::output::json::exact;
use crate::output::printer::{LAST_LINES_WAIT, Printer};
use crate::output::relay::Relay;
use crate::output::shortage::is_shortage;
use crate::output::stdio::{print, say_also, say_in_background};
use crate::util::signal::{Stop, stop_on_signals};
use crate::util::text::count;

const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// A session that has worked for this long resets the backoff.
const WORKED_MIN: Duration = Duration::from_secs(1);
/// The interval at which the process checks that it is running. Three are shorter than any timeout.
const TICK: Duration = Duration::from_millis(250);
/// A pause explains a lost connection for this many ticks.
const PAUSE_TICKS_MAX: u32 = 20;
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The time that a session gets to end after a signal, and a child to exit after its session.
const GRACE: Duration = Duration::from_secs(2);
/// The exit codes of a bad request, and of a shell that cannot run or find the command.
const HOPELESS: [i32; 3] = [USAGE as i32, 126, 127];
/// The exit code of ssh for its own errors, such as a refused login.
const SSH_FAILED: i32 = 255;
/// `--once` gives up on records that are not durable after this many replies without one. An idle
/// leader replies once a second, and syncs sooner than that by default.
const IDLE_REPLIES_MAX: u32 = 4;

/// `ringwal follow`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringwal follow /srv/standby --name standby -- ssh -o BatchMode=yes db1 ringwal ship /srv/log
  ringwal follow /backup/copy --name copy --once -- ringwal ship /srv/log
  ringwal follow /srv/standby --rewind-to 4711    # discard records after a divergence

COMMAND runs without a shell. If the connection is lost, the disk is full, or threads or \
descriptors run out, it runs again after 0.1 to 10 seconds. \
The position and the lag are printed when they change, at most once a second. SIGINT and SIGTERM \
stop the follower with exit code 0.

The replica can be read like any log. It can be written after `ringwal promote`.")]
pub(crate) struct FollowArgs {
    /// The replica's directory. For a new replica, it must be missing or empty.
    dir: PathBuf,
    /// The follower's consumer on the leader. Each follower needs its own.
    #[arg(long, value_name = "NAME", required_unless_present = "rewind_to")]
    name: Option<String>,
    /// Exit after catching up, and do not reconnect. Fails if the leader withholds records.
    #[arg(long)]
    once: bool,
    /// Remove the replica's records after SEQ, which must end a batch, and exit.
    #[arg(long, value_name = "SEQ", conflicts_with_all = ["command", "once"])]
    rewind_to: Option<u64>,
    /// The longest time for one message, 1s to 24h. A bare number is in seconds.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_timeout)]
    timeout: Duration,
    /// Print one JSON object per report.
    #[arg(long)]
    json: bool,
    /// The shard, if the directory holds several logs. Give `ship` the same one.
    #[arg(long, value_name = "N", default_value_t = 0)]
    shard: u16,
    /// Fail if the replica does not exist, instead of creating it.
    #[arg(long)]
    must_exist: bool,
    /// The command that runs `ringwal ship`, and its arguments.
    #[arg(last = true, required_unless_present = "rewind_to")]
    command: Vec<OsString>,
}

pub(crate) fn run(args: &FollowArgs) -> Result<ExitCode, Failure> {
    if let Some(seq) = args.rewind_to {
        return rewind(args, Seq::new(seq));
    }
    if args.must_exist {
        require_log(&log_dir(&args.dir), ShardId::new(args.shard))?;
    }
    say_in_background();
    let stop = Stop::new();
    stop_on_signals(&stop).map_err(|error| Failure::Setup("signals", error))?;
    let mut report = Report::new(args.json)?;
    let followed = follow_with_retries(args, &stop, &mut report);
    let mut printed = report.printer.flush(LAST_LINES_WAIT);
    // The report of `--once` is its result, so only a signal ends the wait for its reader.
    while args.once && matches!(printed, Ok(false)) && !stop.is_stopped() {
        printed = report.printer.flush(TICK);
    }
    let code = followed?;
    printed?;
    Ok(code)
}

fn follow_with_retries(
    args: &FollowArgs,
    stop: &Stop,
    report: &mut Report,
) -> Result<ExitCode, Failure> {
    let open = || {
        let replica = Log::builder(&args.dir).shard(ShardId::new(args.shard)).replica()?;
        Follower::new(replica, args.name.as_deref().unwrap_or_default())
            .map(|follower| follower.timeout(args.timeout))
    };
    let mut delay = Duration::ZERO;
    let mut has_worked = false;
    let relay = Relay::default();
    let mut opened = open();
    loop {
        let (error, attempt) = match &mut opened {
            Err(error) => (error.clone(), Attempt::default()),
            Ok(follower) => match follow(args, follower, stop, &relay, report)? {
                ControlFlow::Break(code) => return Ok(code),
                ControlFlow::Continue(failed) => failed,
            },
        };
        if let Ok(follower) = &opened
            && let Some(failure) = diverged::explain(&error, follower.replica())
        {
            return Err(failure);
        }
        has_worked |= attempt.worked.is_some();
        let Some(cause) = passing_cause(args, stop, error.clone(), &attempt, has_worked)? else {
            return Ok(ExitCode::SUCCESS);
        };
        if lacks_resources(&error) {
            // A replica accepts nothing after a failed write, until it is reopened. That also
            // frees the space that the failed write took.
            drop(opened);
            opened = open();
        }
        delay = attempt.next_delay(delay);
        say_also(format_args!("ringwal: {cause}; next try in {delay:?}"));
        if stop.receiver().recv_timeout(delay) == Err(RecvTimeoutError::Disconnected) {
            return Ok(ExitCode::SUCCESS);
        }
        opened = opened.or_else(|_| open());
    }
}

/// Whether the replica has run out of disk space, threads or descriptors.
fn lacks_resources(error: &Error) -> bool {
    matches!(error.root_cause(), Error::NoSpace { .. }) || is_shortage(error)
}

/// How a session went, apart from its error.
#[derive(Default)]
struct Attempt {
    /// The time for which the session worked; `None` if no update arrived.
    worked: Option<Duration>,
    /// The exit code of the command.
    code: Option<i32>,
    /// The length of a pause of this process, shortly before the end.
    pause: Option<Duration>,
}

impl Attempt {
    fn is_login_failure(&self) -> bool {
        self.code == Some(SSH_FAILED) && self.worked.is_none()
    }

    /// The time until the next attempt, if `last` was waited before this one.
    fn next_delay(&self, last: Duration) -> Duration {
        match self.worked {
            // sshd blocks an address after a few failed logins in quick succession.
            _ if self.is_login_failure() => BACKOFF_MAX,
            // An update alone is not enough: the same fault may follow the first one each time.
            Some(worked) if worked >= WORKED_MIN => BACKOFF_MIN,
            _ => (2 * last).clamp(BACKOFF_MIN, BACKOFF_MAX),
        }
    }
}

/// Runs one session. Returns the exit code if the follower is done.
fn follow(
    args: &FollowArgs,
    follower: &mut Follower,
    stop: &Stop,
    relay: &Relay,
    report: &mut Report,
) -> Result<ControlFlow<ExitCode, (Error, Attempt)>, Failure> {
    let mut goal = Goal::default();
    let mut first = None;
    let mut worked = None;
    let was_missing = follower.position().is_none();
    let ended = connected(&args.command, stop, relay, |transport| {
        follower.follow(transport, |progress| {
            if was_missing && first.is_none() {
                say_also(format_args!("created:  a new replica in {}", args.dir.display()));
            }
            worked = Some(first.get_or_insert_with(Instant::now).elapsed());
            let is_reached = goal.is_over(progress);
            if !args.once {
                report.show(progress, REPORT_INTERVAL);
            }
            let is_over = stop.is_stopped() || args.once && is_reached;
            if is_over { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })
    });
    let (result, attempt) = match ended {
        Err(failure) if failure.is_shortage() && !args.once => {
            let reason = format!("no thread or descriptor is left to start {failure}");
            (Err(ReplicationError::Connection { reason }.into()), Attempt::default())
        }
        ended => ended?,
    };
    match result {
        Ok(progress) => {
            report.show(progress, Duration::ZERO);
            let code = if args.once { goal.check(progress, stop)? } else { ExitCode::SUCCESS };
            Ok(ControlFlow::Break(code))
        }
        Err(error) => Ok(ControlFlow::Continue((error, Attempt { worked, ..attempt }))),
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
        Error::Replication(ReplicationError::Connection { reason }) => reason,
        cause if lacks_resources(cause) && !args.once => {
            return Ok(Some(Failure::from(error).to_string()));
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
        _ => reason.clone(),
    };
    match args.once {
        true => Err(Error::from(ReplicationError::Connection { reason }).into()),
        false => Ok(Some(format!("connection lost: {reason}"))),
    }
}

/// What `--once` must fetch: every record that the leader had written when it first replied.
#[derive(Default)]
struct Goal {
    seq: Option<Seq>,
    /// The last progress, and the number of replies that have not changed it.
    last: Progress,
    idle_replies: u32,
}

impl Goal {
    fn is_reached(&self, progress: Progress) -> bool {
        // A cut lowers the goal.
        let end = self.seq.map(|seq| seq.min(progress.leader_written_seq));
        end.is_some_and(|end| progress.durable_seq >= end) && progress.is_complete
    }

    fn is_over(&mut self, progress: Progress) -> bool {
        self.seq.get_or_insert(progress.leader_written_seq);
        let is_idle = progress.leader_seq == self.last.leader_seq
            && progress.leader_seq == progress.durable_seq;
        (self.last, self.idle_replies) =
            (progress, if is_idle { self.idle_replies + 1 } else { 0 });
        self.is_reached(progress) || self.idle_replies >= IDLE_REPLIES_MAX
    }

    fn check(&self, progress: Progress, stop: &Stop) -> Result<ExitCode, Failure> {
        let (first, last) = (progress.durable_seq.next(), progress.leader_written_seq);
        match stop.reason() {
            _ if self.is_reached(progress) => Ok(ExitCode::SUCCESS),
            Some(signal) => Err(Failure::Stopped(signal)),
            None if first > last => Err(Failure::Loss(
                "the replica has caught up and is still incomplete, because its leader now begins \
                 at an earlier record; start a new replica in an empty directory"
                    .to_owned(),
            )),
            None => Err(Failure::Loss(format!(
                "the replica lacks records {first} to {last}, which the leader has written and not \
                 shown to be durable; flush the leader's log, or run `ringwal recover` on it if \
                 its writer is gone (`ringwal follow` if it is a replica), and follow once more"
            ))),
        }
    }
}

fn rewind(args: &FollowArgs, seq: Seq) -> Result<ExitCode, Failure> {
    let (dir, shard) = (log_dir(&args.dir), ShardId::new(args.shard));
    require_log(&dir, shard)?;
    let mut replica = Log::builder(&dir).shard(shard).replica()?;
    let last_seq = replica.sync()?.seq();
    let removed = last_seq.get().saturating_sub(seq.get());
    replica.rewind(seq).map_err(|error| match error {
        Error::OutOfRange { .. } if seq > last_seq => Failure::Request(format!(
            "the replica ends at record {last_seq}, before {seq}; give the last record to keep"
        )),
        Error::OutOfRange { min, max, .. } if (min..seq).contains(&max) => {
            Failure::Request(format!(
                "records {} to {} are in one batch, which may be atomic; give --rewind-to {max} to \
                 remove the whole batch, and `follow` fetches what its leader has of it",
                max.next(),
                seq.next()
            ))
        }
        Error::OutOfRange { min, .. } => Failure::Request(format!(
            "the replica cannot be rewound to before record {min} or the end of its batch, because \
             a checkpoint, a truncation or a compaction depends on the records up to there; start \
             a new replica in an empty directory"
        )),
        error => error.into(),
    })?;
    print(match args.json {
        true => format!("{}\n", exact(json!({ "durable_seq": seq.get(), "removed": removed }))),
        false => format!("removed {}; the replica ends at {seq}\n", count(removed, "record")),
    })?;
    Ok(ExitCode::SUCCESS)
}

/// Runs `session` on the streams of a new child process. Returns its result and how it ended.
fn connected(
    command: &[OsString],
    stop: &Stop,
    relay: &Relay,
    session: impl FnOnce(StreamTransport) -> ringwal::Result<Progress>,
) -> Result<(ringwal::Result<Progress>, Attempt), Failure> {
    let (messages, writer) = std::io::pipe().map_err(|error| Failure::Setup("a pipe", error))?;
    let relayed = relay.start(messages).map_err(|error| Failure::Setup("a thread", error))?;
    let spawned = Command::new(&command[0])
        .args(&command[1..])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(writer)
        .spawn();
    let mut child = spawned.map_err(|error| Failure::Raw(command[0].clone().into(), error))?;
    let pipes = child.stdout.take().zip(child.stdin.take()).expect("both streams are piped");
    let (running, ended) = crossbeam_channel::bounded::<()>(0);
    let watched = std::thread::scope(|scope| {
        let watcher = std::thread::Builder::new().name("child".to_owned());
        let watcher = watcher.spawn_scoped(scope, || reap(&mut child, stop, &ended));
        let watcher = watcher.map_err(|error| Failure::Setup("a thread", error))?;
        let result = StreamTransport::from_halves(pipes.0, pipes.1).and_then(session);
        drop(running);
        let attempt = watcher.join().unwrap_or_default();
        // The child's last message may explain the result. A process that it has left behind, such
        // as a shared ssh connection, can keep the pipe open.
        let _ended = relayed.recv_timeout(GRACE);
        Ok((result, attempt))
    });
    if watched.is_err() {
        // No thread has reaped the child, which would count against the limit on processes.
        let _killed = child.kill();
        let _reaped = child.wait();
    }
    watched
}

/// Waits for the end of the session or a signal, and then ends the child. Killing the child also
/// ends a session that is waiting for it.
fn reap(child: &mut Child, stop: &Stop, ended: &Receiver<()>) -> Attempt {
    let (mut pause, mut ticks_since, mut is_over) = (None, 0, false);
    while !is_over {
        let started = Instant::now();
        is_over = select! {
            recv(ended) -> _ => true,
            recv(stop.receiver()) -> _ => true,
            default(TICK) => false,
        };
        // The leader gives up on a follower that is stopped, which then finds only a closed pipe.
        match started.elapsed() {
            waited if waited >= 3 * TICK => (pause, ticks_since) = (Some(waited), 0),
            _ if ticks_since < PAUSE_TICKS_MAX => ticks_since += 1,
            _ => pause = None,
        }
    }
    // The standard library cannot wait for a child with a timeout. Counting the polls leaves out
    // the time during which neither process ran.
    let poll = Duration::from_millis(2);
    for _ in 0..GRACE.as_millis() / poll.as_millis() {
        let Ok(None) = child.try_wait() else { break };
        std::thread::park_timeout(poll);
    }
    // This fails only if the child is gone.
    let _killed = child.kill();
    Attempt { code: child.wait().ok().and_then(|status| status.code()), pause, worked: None }
}

/// Prints the follower's progress.
struct Report {
    json: bool,
    last: Option<(Progress, Instant)>,
    printer: Arc<Printer>,
}

impl Report {
    fn new(json: bool) -> Result<Report, Failure> {
        // Each report supersedes the earlier ones, so only the newest waits for a stalled reader.
        let printer = Printer::start(1, |line, _dropped| print(line));
        let printer = printer.map_err(|error| Failure::Setup("a thread", error))?;
        Ok(Report { json, last: None, printer })
    }

    /// Prints `progress` if it is new, and the last report is at least `interval` old.
    fn show(&mut self, progress: Progress, interval: Duration) {
        if self.last.is_some_and(|(last, at)| last == progress || at.elapsed() < interval) {
            return;
        }
        self.last = Some((progress, Instant::now()));
        let (durable, leader) = (progress.durable_seq.get(), progress.leader_seq.get());
        let (lag, written) = (progress.lag_records(), progress.leader_written_seq.get());
        self.printer.add(if self.json {
            let value = json!({
                "durable_seq": durable,
                "leader_seq": leader,
                "leader_written_seq": written,
                "lag_records": lag,
                "complete": progress.is_complete,
            });
            format!("{}\n", exact(value))
        } else {
            let (lag, note) =
                (count(lag, "record"), if progress.is_complete { "" } else { ", incomplete" });
            format!("durable up to {durable}, leader at {written}, lag {lag}{note}\n")
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_until_a_session_has_worked_for_a_while() {
        let delays = |code, worked| {
            let attempt = Attempt { code: Some(code), worked, pause: None };
            [0, 100, 6400].map(|last| attempt.next_delay(Duration::from_millis(last)).as_millis())
        };
        assert_eq!(delays(1, None), [100, 200, 10_000]);
        assert_eq!(delays(SSH_FAILED, Some(Duration::ZERO)), [100, 200, 10_000]);
        assert_eq!(delays(SSH_FAILED, Some(WORKED_MIN)), [100; 3]);
        assert_eq!(delays(SSH_FAILED, None), [10_000; 3]);
    }
}

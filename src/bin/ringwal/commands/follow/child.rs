//! Starts the command of a session, and ends and reaps it afterwards.
//!
//! As PID 1, the process also inherits what its commands leave behind, such as the proxy of ssh.
//! Their zombies would use up the container's tasks, so every wait here reaps all that has ended.
//! Only one thread waits at a time, so none takes the exit status that another needs.
//!
//! The command stays in this process group, or ssh could not ask for a password.

use std::ffi::OsString;
use std::io;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, select};
use ringwal::replication::{Progress, StreamTransport};

use crate::commands::follow::attempt::Attempt;
use crate::output::exit::Failure;
use crate::output::relay::Relay;
use crate::util::signal::Stop;
use crate::util::system::reap_children;

/// The interval at which the process checks that it is running. Three are shorter than any timeout.
pub(super) const TICK: Duration = Duration::from_millis(250);
/// A pause explains a lost connection for this many ticks.
const PAUSE_TICKS_MAX: u32 = 20;
/// The time that a session gets to end after a signal, and a child to exit after its session.
const GRACE: Duration = Duration::from_secs(2);

/// Runs `session` on the streams of a new child process. Returns its result and how it ended.
pub(super) fn connected(
    command: &[OsString],
    stop: &Stop,
    relay: &Relay,
    session: impl FnOnce(StreamTransport) -> ringwal::Result<Progress>,
) -> Result<(ringwal::Result<Progress>, Attempt), Failure> {
    let (messages, writer) = io::pipe().map_err(|error| Failure::Setup("a pipe", error))?;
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
    let mut status = None;
    while !is_over {
        reap_all(child, &mut status);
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
        reap_all(child, &mut status);
        if status.is_some() {
            break;
        }
        std::thread::park_timeout(poll);
    }
    // Once the child is reaped, its id may belong to another process.
    let status = status.unwrap_or_else(|| {
        // This fails only if the child is gone.
        let _killed = child.kill();
        child.wait()
    });
    Attempt { code: status.ok().and_then(|status| status.code()), pause, worked: None }
}

/// Reaps the processes that have ended, and sets `status` if `child` is one of them.
fn reap_all(child: &mut Child, status: &mut Option<io::Result<ExitStatus>>) {
    let reaped = reap_children(Some(child.id()));
    if status.is_none() {
        *status = match reaped {
            Some(reaped) => Some(Ok(reaped)),
            None => child.try_wait().transpose(),
        };
    }
}

/// Waits between two sessions. Returns whether a signal has ended the wait.
pub(super) fn wait_between_sessions(stop: &Stop, delay: Duration) -> bool {
    let end = Instant::now() + delay;
    loop {
        let left = end.saturating_duration_since(Instant::now());
        if stop.receiver().recv_timeout(left.min(TICK)) == Err(RecvTimeoutError::Disconnected) {
            return true;
        }
        reap_children(None);
        if left <= TICK {
            return false;
        }
    }
}

//! `ringwal append`: one thread reads records, and worker threads append them.
//!
//! 1. The log is always closed, and the first failure decides the exit code.
//! 2. No input is read before the log is open, so a rejected option consumes none.

mod acks;
mod args;
mod generate;
mod input;
mod summary;
mod worker;

use std::collections::BTreeSet;
use std::path::Path;
use std::process::ExitCode;
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, bounded, select};
use ringwal::replication::ShardId;
use ringwal::{Error, Log, Verdict};

use crate::commands::append::generate::generate_records;
use crate::commands::append::input::{CHUNKS_PER_WORKER, Message, read_records};
use crate::commands::append::summary::Summary;
use crate::commands::append::worker::{AppendRun, Tally};
use crate::options::log_dir::{existing_or, is_new};
use crate::options::old_kind::{read_state, unstated_kind};
use crate::output::advice::refusal_of_kind;
use crate::output::consumers::warn_of_consumers;
use crate::output::damage::with_covered_hint;
use crate::output::exit::Failure;
use crate::output::losses::report_losses;
use crate::output::progress::Progress;
use crate::output::stdio::{raw_stdin, say, say_also};
use crate::util::signal::{STOP_TICK, Stop, stop_on_signals};
use crate::util::system::{enlarge_stdout_pipe, interrupt, interruptible};

pub(crate) use args::AppendArgs;

const WATCH_EVERY: Duration = Duration::from_secs(5);

pub(crate) fn run(args: &AppendArgs) -> Result<ExitCode, Failure> {
    if args.acks && !args.engine.is_written() {
        say_also(format_args!(
            "ringwal: warning: with --durability queued, --acks prints a record before it is \
             written, and any crash may lose it; use --durability written or synced"
        ));
    }
    let stop = Stop::new();
    stop_on_signals(&stop).map_err(|error| Failure::Setup("signal handlers", error))?;
    let path = existing_or(&args.dir);
    if !args.assume_raw {
        require_raw(&path, args)?;
    }
    let retention = args.retention.retention().refuse_when_full(args.refuse_when_full);
    let opened = args.engine.builder(&path).retention(retention).open().map_err(Failure::from);
    let log = with_covered_hint(opened, &args.dir, ShardId::new(args.engine.shard))?;
    if is_new(log.recovery()) {
        say_also(format_args!("created:  a new log in {}", path.display()));
    }
    // Not in the summary, which comes too late to act on, and never if the writer is killed.
    let mut backend = log.backend().clone();
    for warning in backend.warnings.drain(..).chain(backend.lock_warning.take()) {
        say_also(format_args!("warning: {warning}"));
    }
    let needs_checkpoint = args.retention.has_limit() && !args.retention.beyond_checkpoint;
    if needs_checkpoint && log.last_checkpoint().is_none() {
        say_also(
            "ringwal: the log has no checkpoint, so retention deletes nothing; if nobody needs \
             the old records, add --beyond-checkpoint",
        );
    }
    // Report what recovery and retention discarded before appending anything.
    let found = log.recovery();
    if log.first_seq() > found.first_seq {
        let (first, last) = (found.first_seq, log.first_seq().prev());
        say_also(format_args!("ringwal: retention deleted records {first} to {last} at open"));
    }
    let reported = match found.verdict {
        Verdict::Clean | Verdict::Stale => report_losses(found),
        _ => say(found),
    };
    let progress = Progress::new(args.generate, args.acks);
    // Generated records are not lost if a signal leaves them out.
    let abort = if args.generate.is_some() { stop.clone() } else { Stop::new() };
    let dropped_bytes = Arc::new(OnceLock::new());
    let run_state = AppendRun {
        log: &log,
        chunks: start_input(args, &stop, &dropped_bytes)?,
        stop: &stop,
        abort: &abort,
        progress: &progress,
        window: args.window,
        acks: args.acks,
        ack_failure: OnceLock::new(),
    };
    let start = Instant::now();
    let (tally, appended) = match args.retention.has_limit() {
        true => watching_consumers(&log, || append_all(&run_state, args.threads.get()))?,
        false => append_all(&run_state, args.threads.get()),
    };
    let flushed = log.flush();
    let elapsed = start.elapsed();
    let closed = log.close();
    progress.clear();
    if let Some(&bytes @ 1..) = dropped_bytes.get() {
        say_also(format_args!(
            "ringwal: dropped {bytes} bytes of a record whose end did not come; if the input goes \
             on, it starts inside that record"
        ));
    }
    let (metrics, backend) = (&log.metrics(), &backend);
    let (stopped, is_written) = (stop.reason(), args.engine.is_written());
    let summary = Summary { tally: &tally, metrics, backend, elapsed, stopped, is_written };
    let said = say(summary);
    appended?;
    flushed?;
    closed?;
    // It comes after the log's failures, because it implies that the records are stored.
    if let Some(error) = run_state.ack_failure.into_inner() {
        return Err(Failure::Output(error));
    }
    reported?;
    said?;
    Ok(ExitCode::SUCCESS)
}

/// Fails for a log of another kind that does not state it. Opening would make it a raw log.
fn require_raw(path: &Path, args: &AppendArgs) -> Result<(), Failure> {
    let shard = ShardId::new(args.engine.shard);
    // A strict open reports a lost `state` itself.
    let opens = args.engine.tolerates_damage() || read_state(path, shard).is_some();
    match opens.then(|| unstated_kind(path, shard)).flatten() {
        Some(kind) => Err(Failure::Request(refusal_of_kind(path, shard, kind, ", not a raw log"))),
        None => Ok(()),
    }
}

/// Runs `work`, and warns of the log's consumers before, during and after it.
fn watching_consumers<T>(log: &Log, work: impl FnOnce() -> T) -> Result<T, Failure> {
    let (running, ended) = bounded::<()>(0);
    let watch = move || {
        let mut said = BTreeSet::new();
        warn_of_consumers(log, &mut said);
        while ended.recv_timeout(WATCH_EVERY).is_err_and(|error| error.is_timeout()) {
            warn_of_consumers(log, &mut said);
        }
        warn_of_consumers(log, &mut said);
    };
    thread::scope(move |scope| {
        let _running = running;
        let watcher = thread::Builder::new().name("consumers".into()).spawn_scoped(scope, watch);
        watcher.map_err(|error| Failure::Setup("cannot start a thread", error))?;
        Ok(work())
    })
}

/// Starts the input thread. It sets `dropped_bytes` before the channel disconnects.
fn start_input(
    args: &AppendArgs,
    stop: &Stop,
    dropped_bytes: &Arc<OnceLock<usize>>,
) -> Result<Receiver<Message>, Failure> {
    let (sender, receiver) = bounded(CHUNKS_PER_WORKER * args.threads.get());
    let input = thread::Builder::new().name("input".into());
    let limit = args.engine.record_bytes_max();
    let started = match args.generate {
        Some(1..) if args.size > limit => {
            let (bytes, limit) = (args.size as u64, limit as u64);
            return Err(Error::RecordTooLarge { bytes, limit }.into());
        }
        Some(count) => {
            let size = args.size;
            input.spawn(move || generate_records(count, size, &sender))
        }
        None => {
            let framing = args.framing;
            let stop = stop.clone();
            let dropped_bytes = Arc::clone(dropped_bytes);
            input.spawn(move || {
                let read = || read_records(raw_stdin(), framing, limit, &stop, &sender);
                dropped_bytes.get_or_init(|| interruptible(read));
            })
        }
    };
    started.map_err(|error| Failure::Setup("cannot start the input thread", error))?;
    Ok(receiver)
}

/// Runs `threads` workers to completion. Returns their combined tally and the first failure.
fn append_all(run_state: &AppendRun<'_>, threads: usize) -> (Tally, Result<(), Failure>) {
    thread::scope(|scope| {
        let mut result = Ok(());
        let mut workers = Vec::with_capacity(threads);
        let (running, ended) = bounded::<()>(0);
        for number in 0..threads {
            let running = running.clone();
            let work = move || {
                let _running = running;
                worker::run(run_state)
            };
            let worker = thread::Builder::new().name(format!("append-{number}"));
            match worker.spawn_scoped(scope, work) {
                Ok(worker) => workers.push(worker),
                Err(error) => {
                    run_state.fail();
                    result = Err(Failure::Setup("cannot start an appending thread", error));
                    break;
                }
            }
        }
        drop(running);
        interrupt_after_stop(run_state, &ended);
        let mut tally = Tally::new();
        for worker in workers {
            match worker.join() {
                Ok((part, ended)) => {
                    tally.add(&part);
                    result = result.and(ended);
                }
                Err(panic) => std::panic::resume_unwind(panic),
            }
        }
        (tally, result)
    })
}

/// Waits until `ended` disconnects. After a stop, it interrupts the input thread once per tick.
fn interrupt_after_stop(run_state: &AppendRun<'_>, ended: &Receiver<()>) {
    select! {
        recv(ended) -> _ => return,
        recv(run_state.stop.receiver()) -> _ => interrupt(),
    }
    // A parent may wait for the exit without reading. Giving up after some time instead would cost
    // a slow reader its acknowledgements.
    if run_state.acks {
        enlarge_stdout_pipe(acks::STOPPING_BYTES);
    }
    while ended.recv_timeout(STOP_TICK).is_err_and(|error| error.is_timeout()) {
        interrupt();
    }
}

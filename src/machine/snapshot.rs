//! Takes snapshots, and frees the records that they make obsolete.
//!
//! 1. One snapshot is written at a time, so the chunks of two never mix.
//! 2. The end record is appended only after the chunks have been read back and compared.
//! 3. The log is truncated only up to a snapshot whose end record is durable. The truncation stores
//!    that record's number, so a copy frees nothing before it has the record too.
//!
//! Threading: the background thread takes every snapshot, except that of an open, sometimes that of
//! a close, and those on a simulated disk. `progress` is locked before the machine.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::format::machine::{Body, Encoding, Entry, Snapshot, Unfinished};
use crate::machine::codec::{Codec, Depth, Fault, catching, is_deep, with_stack};
use crate::machine::state::{Caller, Executed, Machine};
use crate::machine::{StateMachine, chunks, verify};
use crate::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use crate::sync::channel::{Receiver, Sender};
use crate::sync::thread::{self, Thread};
use crate::sync::{Mutex, now, park_timeout};
use crate::wakers::budget::cooperate;
use crate::wakers::run_callback;
use crate::{
    Error, FailureGauge, MachineError, Result, SNAPSHOT_GAUGE, Seq, trace_snapshot_failure,
};

/// The time between two rounds of the background thread.
const INTERVAL: Duration = Duration::from_secs(1);

/// After a failed round, the thread pauses for this many times as long as the round took.
const PAUSE_FACTOR: u32 = 4;

/// Asks the background thread for a snapshot, and receives the outcome.
pub(super) type Request = Sender<Result<()>>;

#[derive(Clone, Copy)]
pub(super) struct SnapshotOptions {
    pub(super) after_bytes: u64,
    pub(super) checks_replay: bool,
    /// False on a simulated disk.
    pub(super) has_threads: bool,
}

/// A machine and its snapshots.
pub(super) struct Snapshots<S> {
    /// `None` once the machine is closed, because the next open uses the same series. It is dropped
    /// before the machine, which releases the log.
    gauge: Mutex<Option<FailureGauge>>,
    pub(super) machine: Machine<S>,
    progress: Mutex<Progress<S>>,
    options: SnapshotOptions,
    /// The growth of the log at which the next snapshot is due.
    due_bytes: AtomicU64,
    failure: Mutex<Option<Arc<Error>>>,
    thread: OnceLock<Thread>,
    is_stopped: AtomicBool,
}

struct Progress<S> {
    /// The newest complete snapshot.
    complete: Option<Snapshot>,
    /// The snapshot that is being written, or that a full disk has stopped.
    partial: Option<Partial<S>>,
    /// The state depends on a default that no snapshot has.
    is_made_up: bool,
    /// Commands are refused, so each round tries to complete a snapshot.
    refuses_commands: bool,
    /// Records that a restart would read are damaged.
    is_damaged: bool,
    /// The encoding to try first.
    encoding: Encoding,
    /// The background thread has written `complete`.
    is_from_background: bool,
}

struct Partial<S> {
    snapshot: Snapshot,
    encoding: Encoding,
    /// `None` once all chunks are durable.
    state: Option<S>,
}

impl<S: StateMachine> Snapshots<S> {
    pub(super) fn new(
        machine: Machine<S>,
        complete: Option<Snapshot>,
        encoding: Encoding,
        options: SnapshotOptions,
    ) -> Self {
        let progress = Progress {
            complete,
            partial: None,
            is_made_up: false,
            refuses_commands: false,
            is_damaged: false,
            encoding,
            is_from_background: false,
        };
        let gauge =
            FailureGauge::new(SNAPSHOT_GAUGE, machine.log.dir(), machine.log.options().shard);
        Snapshots {
            gauge: Mutex::new(Some(gauge)),
            machine,
            progress: Mutex::new(progress),
            options,
            due_bytes: AtomicU64::new(options.after_bytes.max(complete.map_or(0, |it| it.bytes))),
            failure: Mutex::default(),
            thread: OnceLock::new(),
            is_stopped: AtomicBool::new(false),
        }
    }

    /// Stores a state that depends on a default, while the log is opened. No follower can be
    /// served yet, so with one the truncation comes later.
    pub(super) fn store_made_up(&self, has_follower: bool) -> Result<()> {
        let progress = &mut *self.progress.lock();
        progress.is_made_up = true;
        match self.write(progress, !has_follower) {
            // The log must still open. On a full disk, commands are refused until the snapshot is
            // complete. A state that cannot be encoded can only be corrected by a command.
            Err(Error::NoSpace { .. } | Error::Machine(MachineError::Encode { .. })) => Ok(()),
            outcome => outcome,
        }
    }

    /// Treats the snapshots that earlier processes did not finish like one that has just failed.
    /// They may be what ended those processes, and a follower may have them, so they cannot be cut.
    pub(super) fn postpone_after(&self, unfinished: Unfinished) {
        self.due_bytes.fetch_max(unfinished.bytes, Ordering::Relaxed);
        let cause = io::Error::other(format!(
            "the last {} attempts did not finish, perhaps for lack of memory; call snapshot() to \
             try again now",
            unfinished.snapshots
        ));
        self.report(Some(&Error::io("take a snapshot of", self.machine.log.dir(), cause)));
    }

    /// Makes an intact snapshot of this version cover every command so far, and truncates the log.
    pub(super) fn take(&self) -> Result<()> {
        let commands = self.machine.commands();
        let progress = &mut *self.progress.lock();
        let current = |progress: &Progress<S>| {
            progress.complete.filter(|it| it.covers >= commands && it.version == S::VERSION)
        };
        let kept_from = current(progress).map(|snapshot| snapshot.needed_from);
        let read = self.read_segments(kept_from.unwrap_or(self.machine.log.appended_seq().next()));
        // Whatever else is wrong with the log stops the next step too.
        if read.as_ref().is_err_and(is_damage) {
            progress.is_damaged = true;
        }
        // The first turn may only finish a snapshot of an earlier state.
        while current(progress).is_none() || progress.is_made_up || progress.is_damaged {
            let was_damaged = progress.is_damaged;
            let written = self.write(progress, true);
            // An attempt that has only just found damage is repeated in a new segment.
            if was_damaged || !progress.is_damaged {
                written?;
            }
        }
        self.truncate_if_confirmed(progress)?;
        if progress.partial.is_none() {
            self.report(None);
        }
        Ok(())
    }

    /// Reads the segments that a truncation before `seq` would keep, as the next start will.
    fn read_segments(&self, seq: Seq) -> Result<()> {
        let log = &self.machine.log;
        let kept = log.segments().into_iter().find(|it| it.last_seq.is_none_or(|last| last >= seq));
        let Some(kept) = kept else { return Ok(()) };
        log.reader_from(kept.first_seq)?.try_for_each(|record| record.map(drop))
    }

    /// Completes the partial snapshot or a new one, truncates the log, and records the outcome.
    fn write(&self, progress: &mut Progress<S>, truncates: bool) -> Result<()> {
        let is_background = self.thread.get().is_some_and(|it| it.id() == thread::current().id());
        // Measuring the depth would pause writers, but only an open or a close gets that far.
        let may_be_deep = self.options.has_threads && !is_background && self.may_be_deep(progress);
        let dir = self.machine.log.dir();
        let written = with_stack(may_be_deep, dir, || self.complete_in_any_encoding(progress));
        progress.is_damaged |= written.as_ref().is_err_and(is_damage);
        let outcome = written.and_then(|snapshot| {
            progress.complete = Some(snapshot);
            progress.is_from_background = is_background;
            progress.is_made_up = false;
            progress.is_damaged = false;
            chunks::set_aside(&self.machine.log, snapshot.bytes);
            // The truncation measures lag from a follower's stored cursor, which trails its
            // acknowledgements. With a small limit, it could free the commands that are in transit.
            // And if the follower took over without the end record, this log could not be rewound
            // to their last common record: it would have neither the commands nor the snapshot.
            self.machine.confirmer.lets_follower_reach(snapshot.last_seq);
            if truncates { self.truncate(progress) } else { Ok(()) }
        });
        // Only a complete snapshot shrinks the log. Once a full disk has stopped one, commands
        // would take the space that the operator frees for it, and fill the disk again.
        let is_stopped = progress.partial.is_some();
        // Commands also wait for a made-up state, whatever has failed, unless only a command can
        // correct it.
        progress.refuses_commands = is_stopped || progress.is_made_up && !is_refused(&outcome);
        let refusal = if progress.refuses_commands { outcome.clone().err() } else { None };
        self.machine.refuse_commands(refusal);
        self.report(outcome.as_ref().err());
        outcome
    }

    fn may_be_deep(&self, progress: &Progress<S>) -> bool {
        // A replay passes through earlier states, whose depth is unknown.
        let replays = self.options.checks_replay && !progress.is_made_up;
        replays
            || progress.partial.as_ref().is_some_and(|partial| is_deep(&partial.state))
            || self.machine.is_deep()
    }

    /// Whether the background thread has written the newest snapshot.
    pub(super) fn is_from_background(&self) -> bool {
        self.progress.lock().is_from_background
    }

    fn complete_in_any_encoding(&self, progress: &mut Progress<S>) -> Result<Snapshot> {
        let mut tried = Vec::new();
        let mut encoding = progress.partial.as_ref().map_or(progress.encoding, |it| it.encoding);
        let mut bytes = 0;
        loop {
            let is_continued = progress.partial.is_some();
            let mut codec = Codec::new(Depth::STATE, encoding, self.machine.checks_shapes);
            // Dropping a copy of the state runs the user's code too.
            let written = catching(|| self.complete_partial(progress, &mut codec));
            let written = written.map_err(Fault::refused).flatten();
            if matches!(written, Err(Error::NoSpace { .. })) {
                return written;
            }
            if let Some(Partial { snapshot, state, .. }) = progress.partial.take() {
                bytes += snapshot.bytes;
                // If snapshots keep failing until the disk is full, the next one must still fit.
                let last_bytes = progress.complete.unwrap_or_default().bytes;
                chunks::set_aside(&self.machine.log, snapshot.bytes.max(last_bytes));
                let is_unwritten = state.is_some();
                let _has_failed_anyway = catching(|| drop(state));
                // A state with other bytes each time, as with a nonce, must be written in one go.
                if is_continued && is_unwritten && is_refused(&written) {
                    continue;
                }
            }
            tried.push(encoding);
            let is_new = |next: &Encoding| {
                tried.iter().all(|it| it.and(codec.relevant) != next.and(codec.relevant))
            };
            if written.is_ok() {
                // A state that no longer needs a choice returns to plain MessagePack.
                progress.encoding = encoding.and(codec.relevant);
            } else if is_refused(&written)
                && let Some(next) = Encoding::ALL.into_iter().find(is_new)
            {
                encoding = next;
                continue;
            }
            // Commands then add at least as many bytes as snapshots do, however large the state is.
            // That also spaces out the attempts to write a state that cannot be encoded.
            self.due_bytes.store(self.options.after_bytes.max(bytes), Ordering::Relaxed);
            self.machine.reset_growth();
            return written;
        }
    }

    fn complete_partial(
        &self,
        progress: &mut Progress<S>,
        codec: &mut Codec<S>,
    ) -> Result<Snapshot> {
        let log = &self.machine.log;
        let partial = match &mut progress.partial {
            Some(partial) => partial,
            none => {
                if progress.is_damaged {
                    // The damaged segment can be freed only if the snapshot begins after it.
                    log.rotate()?;
                } else if self.machine.is_disk_full() {
                    // Otherwise the commands in the active segment would outlive the snapshot.
                    log.seal_for_space()?;
                }
                let (state, snapshot) = self.machine.clone_state()?;
                none.insert(Partial { snapshot, encoding: codec.encoding, state: Some(state) })
            }
        };
        let can_replay = !progress.is_made_up && !progress.is_damaged;
        let base = if self.options.checks_replay && can_replay { progress.complete } else { None };
        verify::write(&self.machine, codec, &mut partial.state, &mut partial.snapshot, base)?;
        let Snapshot { covers, version, bytes, crc, .. } = partial.snapshot;
        let mut end = Vec::new();
        Entry { number: covers, body: Body::End { version, bytes, crc } }.encode(&mut end);
        let last_seq = log.submit_copy(&end)?.wait()?;
        Ok(Snapshot { last_seq, ..partial.snapshot })
    }

    /// Like the truncation in [`write`](Self::write), but leaves it for later instead of waiting.
    fn truncate_if_confirmed(&self, progress: &Progress<S>) -> Result<()> {
        let seq = progress.complete.unwrap_or_default().last_seq;
        let is_confirmed = self.machine.confirmer.wait_for_follower(seq, Duration::ZERO).is_ok();
        if is_confirmed || self.machine.is_disk_full() { self.truncate(progress) } else { Ok(()) }
    }

    fn truncate(&self, progress: &Progress<S>) -> Result<()> {
        let Some(snapshot) = progress.complete else { return Ok(()) };
        let log = &self.machine.log;
        let freed = log.truncate_replaced(snapshot.needed_from, snapshot.last_seq)?;
        if freed.segments > 0 || self.machine.is_disk_full() {
            log.restore_emergency_segments()
        } else {
            Ok(())
        }
    }

    fn report(&self, failure: Option<&Error>) {
        if let Some(gauge) = &*self.gauge.lock() {
            gauge.set(failure.is_some());
        }
        let before = std::mem::replace(&mut *self.failure.lock(), failure.cloned().map(Arc::new));
        if before.is_none()
            && let Some(cause) = failure
        {
            run_callback(|| trace_snapshot_failure(self.machine.log.dir(), cause));
        }
    }

    pub(super) fn clear_gauge(&self) {
        *self.gauge.lock() = None;
    }

    pub(super) fn failure(&self) -> Option<Arc<Error>> {
        self.failure.lock().clone()
    }

    /// Submits a command, and wakes the background thread if the log needs a snapshot.
    pub(super) async fn submit(
        &self,
        command: &S::Command,
        caller: Caller,
    ) -> Result<Executed<S::Reply>> {
        let executed = self.machine.submit(command, caller).await;
        let is_due = match &executed {
            Ok(executed) => executed.grown_bytes >= self.due_bytes.load(Ordering::Relaxed),
            Err(error) => {
                self.machine.log.report_refusal(error);
                matches!(error, Error::NoSpace { .. })
            }
        };
        if is_due && let Some(thread) = self.thread.get() {
            thread.unpark();
        }
        match executed {
            Err(error) if caller != Caller::Thread => {
                // A task that retries in a loop never reaches a commit, where it would yield.
                cooperate().await;
                Err(error)
            }
            executed => executed,
        }
    }

    /// The background thread. It makes one more round after [`stop`](Self::stop), so that a program
    /// that never runs for long, and never calls `close`, still gets its snapshots.
    pub(super) fn run(&self, requests: &Receiver<Request>) {
        self.thread.get_or_init(thread::current);
        let mut not_before = now();
        loop {
            let is_stopped = self.is_stopped.load(Ordering::Acquire);
            let started = now();
            if let Ok(request) = requests.try_recv() {
                request.send(self.take()).expect("the caller waits for the outcome");
            } else if started >= not_before && self.round().is_err() {
                not_before = now() + INTERVAL.max(now().duration_since(started) * PAUSE_FACTOR);
            }
            if is_stopped {
                return;
            }
            // A wait inside the round may have consumed the wake-up.
            if !self.is_stopped.load(Ordering::Acquire) && requests.is_empty() {
                park_timeout(INTERVAL);
            }
        }
    }

    fn round(&self) -> Result<()> {
        self.machine.check()?;
        let mut progress = self.progress.lock();
        let grown_bytes = self.machine.grown_bytes();
        let is_due = grown_bytes >= self.due_bytes.load(Ordering::Relaxed)
            || self.machine.is_disk_full() && (grown_bytes > 0 || self.shares_segment(&progress));
        if is_due || progress.refuses_commands {
            return self.write(&mut progress, true);
        }
        // Consumers may have held segments, or a crash may have prevented the last truncation.
        self.truncate_if_confirmed(&progress).inspect_err(|error| self.report(Some(error)))
    }

    /// Whether obsolete records remain only because the snapshot begins in their segment.
    fn shares_segment(&self, progress: &Progress<S>) -> bool {
        let begins_segment = |snapshot: Snapshot| {
            let next = self.machine.log.segments_from(snapshot.needed_from, 1);
            next.first().is_some_and(|segment| segment.first_seq == snapshot.needed_from)
        };
        progress.complete.is_some_and(|snapshot| !begins_segment(snapshot))
    }

    /// Ends [`run`](Self::run). The caller wakes its thread.
    pub(super) fn stop(&self) {
        self.is_stopped.store(true, Ordering::Release);
    }
}

fn is_refused<T>(outcome: &Result<T>) -> bool {
    matches!(outcome, Err(Error::Machine(MachineError::Encode { .. })))
}

fn is_damage(error: &Error) -> bool {
    matches!(error, Error::Corrupt { .. } | Error::Io { op: crate::error::calls::READ, .. })
}

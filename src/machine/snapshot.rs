//! Takes snapshots, and frees the records that they make obsolete.
//!
//! 1. One snapshot is written at a time, so the chunks of two never mix.
//! 2. The end record is appended only after the chunks have been read back and decoded.
//! 3. The log is truncated only up to a snapshot whose end record is durable. The truncation stores
//!    that record's number, so a copy frees nothing before it has the record too.
//!
//! Threading: any thread. `progress` is locked before the machine.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use crate::format::machine::{Body, Entry, Snapshot};
use crate::machine::state::{Executed, Machine};
use crate::machine::{StateMachine, chunks};
use crate::sync::plain::Mutex;
use crate::wakers::run_callback;
use crate::{Error, MachineError, Result, trace_snapshot_failure};

/// The time between two rounds of the background thread.
const INTERVAL: Duration = Duration::from_secs(1);

/// After a failed round, the thread pauses for this many times as long as the round took.
const PAUSE_FACTOR: u32 = 4;

/// A machine and its snapshots.
pub(super) struct Snapshots<S> {
    pub(super) machine: Machine<S>,
    progress: Mutex<Progress<S>>,
    after_bytes: u64,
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
}

struct Partial<S> {
    snapshot: Snapshot,
    /// `None` once all chunks are durable.
    state: Option<S>,
}

impl<S: StateMachine> Snapshots<S> {
    pub(super) fn new(machine: Machine<S>, complete: Option<Snapshot>, after_bytes: u64) -> Self {
        Snapshots {
            machine,
            progress: Mutex::new(Progress { complete, partial: None }),
            after_bytes,
            due_bytes: AtomicU64::new(after_bytes.max(complete.map_or(0, |it| it.bytes))),
            failure: Mutex::default(),
            thread: OnceLock::new(),
            is_stopped: AtomicBool::new(false),
        }
    }

    /// Makes a snapshot cover every command so far, and truncates the log.
    pub(super) fn take(&self) -> Result<()> {
        let commands = self.machine.commands();
        let mut progress = self.progress.lock();
        // The first turn may only finish a snapshot of an earlier state.
        while progress.complete.map_or(0, |it| it.covers) < commands {
            self.write(&mut progress)?;
        }
        self.truncate(&progress)
    }

    /// Completes the partial snapshot or a new one, truncates the log, and records the outcome.
    fn write(&self, progress: &mut Progress<S>) -> Result<()> {
        let written = self.complete_partial(progress);
        if !matches!(written, Err(Error::NoSpace { .. })) {
            // Commands then add at least as many bytes as snapshots do, however large the state is.
            // That also spaces out the attempts to write a state that cannot be encoded.
            let bytes = progress.partial.take().map_or(0, |it| it.snapshot.bytes);
            self.due_bytes.store(self.after_bytes.max(bytes), Ordering::Relaxed);
            self.machine.reset_growth();
        }
        let outcome = written.and_then(|snapshot| {
            progress.complete = Some(snapshot);
            chunks::reserve_like(&self.machine.log, &snapshot);
            // The truncation measures lag from a follower's stored cursor, which trails its
            // acknowledgements. With a small limit, it could free the commands that are in transit.
            // And if the follower took over without the end record, this log could not be rewound
            // to their last common record: it would have neither the commands nor the snapshot.
            self.machine.lets_follower_reach(snapshot.last_seq);
            self.truncate(progress)
        });
        // Only a complete snapshot shrinks the log. Once a full disk has stopped one, commands
        // would take the space that the operator frees for it, and fill the disk again.
        self.machine.refuse_commands(outcome.clone().err().filter(|_| progress.partial.is_some()));
        self.report(outcome.as_ref().err());
        outcome
    }

    fn complete_partial(&self, progress: &mut Progress<S>) -> Result<Snapshot> {
        let partial = match &mut progress.partial {
            Some(partial) => partial,
            none => {
                if self.machine.is_disk_full() {
                    // Otherwise the commands in the active segment would outlive the snapshot.
                    self.machine.log.seal_for_space()?;
                }
                let cloned = self.machine.clone_state()?;
                let snapshot = Snapshot {
                    covers: cloned.commands,
                    version: S::VERSION,
                    needed_from: cloned.needed_from,
                    ..Snapshot::default()
                };
                none.insert(Partial { snapshot, state: Some(cloned.state) })
            }
        };
        let log = &self.machine.log;
        if let Some(state) = &partial.state {
            chunks::write(&self.machine, state, &mut partial.snapshot)?;
            // The clone goes first, so that at most two copies of the state exist.
            partial.state = None;
            // The snapshot is about to become the only source of the state. A type that serde can
            // write but not read would lose everything, and only the next start would show it.
            let decoded = chunks::read::<S>(log, &partial.snapshot)?;
            decoded.map_err(|reason| MachineError::Encode { reason })?;
        }
        let Snapshot { covers, version, bytes, crc, .. } = partial.snapshot;
        let mut end = Vec::new();
        Entry { number: covers, body: Body::End { version, bytes, crc } }.encode(&mut end);
        let last_seq = log.wait_for(&log.submit_copy(&end)?)?;
        Ok(Snapshot { last_seq, ..partial.snapshot })
    }

    fn truncate(&self, progress: &Progress<S>) -> Result<()> {
        let Some(snapshot) = progress.complete else { return Ok(()) };
        let log = &self.machine.log;
        let freed = log.truncate_replaced(snapshot.needed_from, snapshot.last_seq)?;
        if freed.segments > 0 || self.machine.is_disk_full() {
            log.restore_reserve()
        } else {
            Ok(())
        }
    }

    fn report(&self, failure: Option<&Error>) {
        let before = std::mem::replace(&mut *self.failure.lock(), failure.cloned().map(Arc::new));
        if let Some(cause) = failure.filter(|_| before.is_none()) {
            run_callback(|| trace_snapshot_failure(self.machine.log.dir(), cause));
        }
    }

    pub(super) fn failure(&self) -> Option<Arc<Error>> {
        self.failure.lock().clone()
    }

    /// Submits a command, and wakes the background thread if the log needs a snapshot.
    pub(super) async fn submit(&self, command: &S::Command) -> Result<Executed<S::Reply>> {
        let executed = self.machine.submit(command).await;
        let is_due = match &executed {
            Ok(executed) => executed.grown_bytes >= self.due_bytes.load(Ordering::Relaxed),
            Err(error) => matches!(error, Error::NoSpace { .. }),
        };
        if is_due {
            self.thread.get().into_iter().for_each(Thread::unpark);
        }
        executed
    }

    /// The background thread. It makes one more round after [`stop`](Self::stop), so that a program
    /// that never runs for long, and never calls `close`, still gets its snapshots.
    pub(super) fn run(&self) {
        self.thread.get_or_init(thread::current);
        let mut not_before = Instant::now();
        loop {
            let is_stopped = self.is_stopped.load(Ordering::Acquire);
            let started = Instant::now();
            if started >= not_before && self.round().is_err() {
                not_before = Instant::now() + INTERVAL.max(started.elapsed() * PAUSE_FACTOR);
            }
            if is_stopped {
                return;
            }
            // A wait inside the round may have consumed the wake-up.
            if !self.is_stopped.load(Ordering::Acquire) {
                thread::park_timeout(INTERVAL);
            }
        }
    }

    fn round(&self) -> Result<()> {
        self.machine.check()?;
        let mut progress = self.progress.lock();
        let grown_bytes = self.machine.grown_bytes();
        let is_due = grown_bytes >= self.due_bytes.load(Ordering::Relaxed)
            || self.machine.is_disk_full() && (grown_bytes > 0 || self.shares_segment(&progress));
        if is_due || progress.partial.is_some() {
            return self.write(&mut progress);
        }
        // Consumers may have held segments, or a crash may have prevented the last truncation.
        self.truncate(&progress).inspect_err(|error| self.report(Some(error)))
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

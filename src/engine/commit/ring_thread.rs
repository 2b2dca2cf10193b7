//! The ring thread: the event loop that runs the committer on the I/O queue.
//!
//! ```text
//!   controls -> [serve] -> committer.dispatch -> io.submit -> io.wait
//!                                                                   |
//!                notify <- committer.conclude <- committer.complete <┘
//! ```
//!
//! Threading: one thread owns the [`RingThread`] and its I/O queue. It holds the committer's lock
//! except while it waits for I/O or wakes other threads.

pub(crate) mod control;
pub(crate) mod file_check;
mod quiesce;
pub(crate) mod step_writer;
pub(crate) mod watermark_writer;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::engine::commit::committer::{Committer, Shared};
use crate::engine::commit::policy::spin::Spin;
use crate::engine::commit::ring_thread::control::Control;
use crate::engine::commit::ring_thread::file_check::FileCheck;
use crate::engine::commit::ring_thread::step_writer::StepWriter;
use crate::engine::commit::ring_thread::watermark_writer::{
    BUSY_RETRY, REQUESTED_RETRY, WatermarkWriter,
};
use crate::error::{Error, Result};
use crate::io::{Completion, IoQueue, LockGuard, Storage};
use crate::sync::channel::{Receiver, Sender, bounded};
use crate::sync::now;

pub(crate) struct RingThread<Q> {
    shared: Arc<Shared>,
    io: Q,
    controls: Receiver<Control>,
    watermark_writer: WatermarkWriter,
    /// Set by [`run`](Self::run).
    file_check: Option<FileCheck>,
    step_writer: StepWriter,
    /// False on a simulated disk, where callers run the rounds and nothing may block.
    has_thread: bool,
    /// The last round woke tasks, which may append again at once.
    expects_tasks: bool,
    /// `None` if spinning is disabled.
    spin: Option<Spin>,
    quiescing: Vec<Sender<Result<()>>>,
    /// The I/O queue itself has failed, and cannot be waited on.
    queue_lost: bool,
    done: Vec<Completion>,
    /// The directory lock of an abandoned log. Declared last, so that it is dropped after the I/O
    /// queue.
    abandoned: Option<Box<dyn LockGuard>>,
}

impl<Q: IoQueue> RingThread<Q> {
    pub(crate) fn new(
        shared: Arc<Shared>,
        io: Q,
        controls: Receiver<Control>,
        (watermark_writer, step_writer): (WatermarkWriter, StepWriter),
        has_thread: bool,
    ) -> RingThread<Q> {
        let spins = has_thread && shared.queue().gathers();
        RingThread {
            shared,
            io,
            controls,
            watermark_writer,
            file_check: None,
            step_writer,
            has_thread,
            expects_tasks: false,
            spin: spins.then(Spin::default),
            quiescing: Vec::new(),
            queue_lost: false,
            done: Vec::new(),
            abandoned: None,
        }
    }

    /// Prepares the first segment, so that the first append does not wait for it. On a full disk
    /// the log still opens, and appends report the error.
    ///
    /// # Errors
    ///
    /// The failure that poisoned the log in the meantime.
    pub(crate) fn prepare_first(&mut self) -> Result<()> {
        if !self.shared.queue().supply.gate.allows(0) {
            // The log is at its byte limit, and retention has not run yet.
            return Ok(());
        }
        self.shared.queue().supply.request_first_segment();
        while self.shared.check().is_ok()
            && self.shared.queue().supply.is_pending()
            && self.run_once(None)
        {}
        self.shared.queue().supply.take_refusal();
        self.shared.check().map_err(|error| error.root_cause().clone())
    }

    /// Runs until [`Control::Stop`]. A panic poisons the log like a failed write, so that no waiter
    /// hangs.
    pub(crate) fn run(mut self, storage: Arc<dyn Storage>) {
        // Under a model checker a timer could hide a lost wake-up.
        self.file_check = (!cfg!(ringwal_model)).then(|| FileCheck::new(storage));
        let shared = Arc::clone(&self.shared);
        let outcome = catch_unwind(AssertUnwindSafe(|| while self.run_once(None) {}));
        if outcome.is_err() {
            shared.panicked("the ring thread");
        }
    }

    /// Runs one round: starts pending work, waits up to `timeout` for completions, and handles
    /// them. Returns false once the thread should exit.
    pub(crate) fn run_once(&mut self, timeout: Option<Duration>) -> bool {
        let wakes = self.shared.ring_wakes();
        if let Some(check) = &mut self.file_check {
            check.run_if_due(&self.shared);
        }
        let Some(pause) = self.start() else { return false };
        if self.queue_lost {
            return self.wait_for_control();
        }
        let step_due_at = self.step_writer.write(&self.shared).filter(|_| self.has_thread);
        let mut timeout = match pause {
            Pause::WriteWatermark => {
                self.watermark_writer.write(&self.shared);
                return true;
            }
            Pause::Until(at) => {
                let at = earlier(at, step_due_at);
                earlier(timeout, at.map(|at| at.saturating_duration_since(now())))
            }
        };
        if std::mem::take(&mut self.expects_tasks)
            && self.io.in_flight() == 0
            && let Some(spin) = &mut self.spin
        {
            timeout = spin.until(|| self.shared.ring_wakes() != wakes, timeout);
        }
        let mut done = std::mem::take(&mut self.done);
        let waited = self.io.wait(timeout, &mut done);
        if done.is_empty() && waited.is_ok() {
            self.done = done;
            return true;
        }
        self.finish(done, waited);
        true
    }

    /// Handles control messages and submits I/O. Returns `None` once the thread should exit.
    fn start(&mut self) -> Option<Pause> {
        let shared = Arc::clone(&self.shared);
        let mut committer = shared.committer();
        while let Ok(control) = self.controls.try_recv() {
            self.serve(&mut committer, control);
        }
        let not_before = earlier(committer.dispatch(&shared), committer.sync_due_at());
        let watermark_due_at = self.watermark_due_at(&mut committer);
        // Under a model checker a timer could hide a lost wake-up.
        let has_timers = self.has_thread && !cfg!(ringwal_model);
        let release_at =
            has_timers.then(|| committer.memory.release_idle(&shared, now())).flatten();
        committer.check_due_at = self.file_check.as_ref().and_then(|check| check.due_at);
        let timer_at = earlier(release_at, committer.check_due_at);
        let pause = match watermark_due_at {
            Some(at) if at <= now() => Pause::WriteWatermark,
            _ => Pause::Until(earlier(not_before, earlier(watermark_due_at, timer_at))),
        };
        self.answer_quiesced(&mut committer);
        committer.submit_outbox(&mut self.io);
        let has_ended = committer.has_ended();
        if has_ended {
            committer.close_files();
        }
        let notifications = committer.take_notifications();
        drop(committer);
        shared.notify(notifications);
        if has_ended {
            // If the log was abandoned rather than closed, its followers are still waiting.
            shared.watermarks.fail(&Arc::new(Error::Closed));
        }
        (!has_ended).then_some(pause)
    }

    /// Handles completions and delivers the notifications.
    fn finish(&mut self, mut done: Vec<Completion>, waited: Result<()>) {
        let shared = Arc::clone(&self.shared);
        let completed_at = now();
        let mut committer = shared.committer();
        for completion in done.drain(..) {
            committer.complete(&shared, completion, completed_at, &self.io);
        }
        self.done = done;
        committer.conclude(&shared, completed_at);
        // Start the next write before the wake-ups, so that the disk works meanwhile.
        if waited.is_ok() && self.io.starts_writes() {
            committer.dispatch(&shared);
            committer.submit_outbox(&mut self.io);
        }
        let notifications = committer.take_notifications();
        drop(committer);
        self.expects_tasks = !notifications.acknowledged.is_empty();
        let started = waited.and_then(|()| self.io.start());
        shared.notify(notifications);
        if let Err(error) = started {
            self.lose_queue(error);
        }
    }

    /// When to write the durable watermark to `state`, if at all.
    fn watermark_due_at(&mut self, committer: &mut Committer) -> Option<Instant> {
        if !self.has_thread || committer.is_stopping() || self.queue_lost {
            return None;
        }
        let durable = committer.durable_seq();
        let wanted = self.shared.proof_wanted();
        let at = self.watermark_writer.due_at(durable, committer.written_at);
        committer.wake_for_watermark =
            wanted > durable || at.is_none() && self.watermark_writer.is_on();
        let idle_at =
            at.map(|at| if committer.is_busy() { at.max(now() + BUSY_RETRY) } else { at });
        // The header of a later batch is proof too, so a busy log needs no write of `state`. That
        // write would also delay the batches in flight, whose completion starts another round.
        let seq = wanted.min(durable);
        if seq <= committer.stated_seq || committer.has_segment_io() {
            return idle_at;
        }
        let Some(at) = self.watermark_writer.proof_due_at(seq) else { return idle_at };
        // A queued batch will be proof as well, but a commit delay may hold it back for long.
        let patience =
            if self.shared.queue().is_empty() { Duration::ZERO } else { REQUESTED_RETRY };
        earlier(idle_at, Some(at.max(committer.written_at + patience)))
    }

    /// Handles a failure of the I/O queue itself: operations in flight will never complete.
    fn lose_queue(&mut self, error: Error) {
        self.queue_lost = true;
        self.shared.give_up(error);
    }

    /// Whether the next round would only wait for a control message.
    #[cfg(any(test, feature = "sim"))]
    pub(crate) fn waits_for_control(&self) -> bool {
        let ends = self.shared.committer().has_ended();
        self.queue_lost && self.controls.is_empty() && self.quiescing.is_empty() && !ends
    }

    /// Waits for a control message, the only event left after the I/O queue has failed.
    fn wait_for_control(&mut self) -> bool {
        if !self.has_thread {
            return true;
        }
        match self.controls.recv() {
            Ok(control) => {
                let shared = Arc::clone(&self.shared);
                self.serve(&mut shared.committer(), control);
                true
            }
            Err(_) => false,
        }
    }

    fn serve(&mut self, committer: &mut Committer, control: Control) {
        match control {
            Control::WantDurable(seq) => {
                let mut queue = self.shared.queue();
                if seq <= queue.appended_seq() {
                    queue.expedite(seq);
                    committer.want_durable(seq);
                }
            }
            Control::Quiesce(reply) => {
                committer.want_durable(self.shared.queue().appended_seq());
                self.quiescing.push(reply);
            }
            Control::Reset(seq, cuts, reply) => {
                committer.reset(&self.shared, seq, cuts);
                // The batch that stated the watermark may be gone.
                committer.stated_seq = 0;
                self.shared.limit_proof_wanted(seq);
                let _ = reply.send(());
            }
            Control::Stop => committer.stop(&self.shared),
            Control::Abandon(lock) => {
                let (reply, _nobody) = bounded(1);
                self.serve(committer, Control::Quiesce(reply));
                self.abandoned = Some(lock);
            }
        }
    }
}

/// What the thread does after it has submitted all work.
enum Pause {
    WriteWatermark,
    /// Wait for a completion or a wake-up, at most until this time.
    Until(Option<Instant>),
}

fn earlier<T: Ord>(one: Option<T>, other: Option<T>) -> Option<T> {
    match (one, other) {
        (Some(one), Some(other)) => Some(one.min(other)),
        (one, other) => one.or(other),
    }
}

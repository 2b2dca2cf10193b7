//! Applies and logs commands.
//!
//! 1. A command is applied and numbered under one lock, so the log has the order of `apply`.
//! 2. Whatever can refuse a command comes before `apply`: its encoding, its size, and a permit for
//!    its space on the disk. If the append fails anyway, the state is ahead of the log for good,
//!    and every later call fails.
//! 3. The state in memory includes commands that are not durable yet. So each reply and each read
//!    carries a [`Mark`], and is returned only once the log has reached it.
//!
//! Threading: any thread. `applied` is locked before any lock of the log, and never during a wait.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Poll, Waker};

use crate::format::machine::{Body, Entry, set_number};
use crate::machine::StateMachine;
use crate::machine::codec::{self, Fault};
use crate::machine::confirm::{Confirmer, Mark, NamedFollower};
use crate::machine::fifo::Fifo;
use crate::machine::lock::StateLock;
use crate::sync::Mutex;
use crate::wakers::budget::cooperate;
use crate::wakers::run_callback;
use crate::{Error, Log, MachineError, RecordRef, Result, Seq};

/// The state and its log.
pub(super) struct Machine<S> {
    pub(super) log: Log,
    pub(super) confirmer: Arc<Confirmer>,
    applied: StateLock<Applied<S>>,
    /// Orders the commands of tasks. A thread's commands are in order because each call blocks.
    order: Fifo,
    /// While a snapshot clones the state, the writers that wait for that.
    paused: Mutex<Option<Vec<Waker>>>,
}

/// Who submits a command.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Caller {
    Thread,
    /// A task that awaits the commit next, and yields there.
    Task,
    /// A task that may submit in a loop, and must yield now and then.
    PipeliningTask,
}

struct Applied<S> {
    /// Shared only while a snapshot clones it. The lock is free meanwhile, so reads continue, and a
    /// task waits without blocking its executor.
    state: Arc<S>,
    /// The number of the last command.
    commands: u64,
    last: Mark,
    growth: Growth,
    /// Why the state no longer matches the log.
    failure: Option<Error>,
    /// Why commands are refused until further notice.
    refusal: Option<Error>,
    is_closed: bool,
}

/// How much the log has grown since the last snapshot, including the padding of batches.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Growth {
    bytes: u64,
    last: Option<RecordRef>,
    /// The disk had no space for the last command.
    is_refused: bool,
}

impl Growth {
    pub(super) fn add(&mut self, record: RecordRef) {
        /// A new segment takes at least a block.
        const BLOCK_BYTES: u32 = 4096;
        self.bytes += match self.last.replace(record) {
            Some(last) if last.segment() == record.segment() => record.offset() - last.offset(),
            _ => record.bytes().max(BLOCK_BYTES).into(),
        };
    }
}

/// A clone of the state.
pub(super) struct Cloned<S> {
    pub(super) state: S,
    /// The last command that it includes.
    pub(super) commands: u64,
    /// The first record that it does not make obsolete.
    pub(super) needed_from: Seq,
}

/// A command that has been applied and submitted.
pub(super) struct Executed<R> {
    pub(super) reply: R,
    pub(super) mark: Mark,
    /// As [`Machine::grown_bytes`].
    pub(super) grown_bytes: u64,
}

impl<S> Applied<S> {
    fn check(&self) -> Result<()> {
        // `Closed` takes precedence, because it is how a second `close` knows to do nothing.
        if self.is_closed {
            return Err(Error::Closed);
        }
        match &self.failure {
            Some(failure) => Err(failure.clone()),
            None => Ok(()),
        }
    }
}

impl<S: StateMachine> Machine<S> {
    /// `state` is the result of all `commands` in the log.
    pub(super) fn new(
        log: Log,
        state: S,
        commands: u64,
        growth: Growth,
        has_threads: bool,
    ) -> Machine<S> {
        let applied = Applied {
            state: Arc::new(state),
            commands,
            last: Mark::Recovered(Seq::NONE),
            growth,
            failure: None,
            refusal: None,
            is_closed: false,
        };
        Machine {
            confirmer: Arc::new(Confirmer::new(&log)),
            log,
            applied: StateLock::new(applied, has_threads),
            order: Fifo::new(has_threads),
            paused: Mutex::default(),
        }
    }

    /// The last step of opening. Nothing waits for the follower before it, because the program
    /// cannot serve one yet.
    pub(super) fn finish_opening(&self, follower: Option<NamedFollower>) {
        self.confirmer.set_follower(follower);
        // The follower may lack what was recovered, so even the first read waits for it.
        self.applied.write().last = Mark::Recovered(self.log.durable_seq());
    }

    /// Applies a command and submits its record. Nothing changes before the poll that completes.
    pub(super) async fn submit(
        &self,
        command: &S::Command,
        caller: Caller,
    ) -> Result<Executed<S::Reply>> {
        self.log.require_own_process()?;
        self.require_outside()?;
        let mut record = Vec::with_capacity(128);
        let body = Body::Command { version: S::VERSION, bytes: &[] };
        Entry { number: 0, body }.encode(&mut record);
        let limit = self.log.options().record_bytes_max;
        let command = codec::store_command(command, &mut record, limit)?;
        let work = pin!(self.apply(&command, &mut record, caller));
        if caller == Caller::Thread { work.await } else { self.order.run(work).await }
    }

    async fn apply(
        &self,
        command: &S::Command,
        record: &mut [u8],
        caller: Caller,
    ) -> Result<Executed<S::Reply>> {
        if caller == Caller::PipeliningTask {
            cooperate().await;
        }
        let bytes = record.len();
        let reserve = || self.log.at(self.log.durability()).reserve_in_order(bytes);
        loop {
            // The permit is released after the lock, because that runs wakers. It is not kept
            // during a clone: the snapshot needs the queue next, and this task may be stalled.
            {
                let (permit, mut guard) = if caller == Caller::Thread {
                    self.applied.write_blocking(reserve()).await
                } else {
                    self.applied.write_async(reserve).await?
                };
                let applied = &mut *guard;
                // A failed machine must report its failure, not whatever else the log refuses.
                applied.check()?;
                // The log's own error takes precedence over that of a stopped snapshot.
                if permit.is_ok()
                    && let Some(refusal) = &applied.refusal
                {
                    return Err(refusal.clone());
                }
                if let Some(state) = Arc::get_mut(&mut applied.state) {
                    applied.growth.is_refused = matches!(permit, Err(Error::NoSpace { .. }));
                    let permit = permit?;
                    let reply =
                        match self.applied.enter(|| codec::catching(|| state.apply(command))) {
                            Ok(reply) => reply,
                            Err(panic) => {
                                let message = panic.to_string();
                                let panicked = Error::from(MachineError::Panicked { message });
                                applied.failure = Some(panicked.clone());
                                drop(guard);
                                return Err(panicked);
                            }
                        };
                    applied.commands += 1;
                    set_number(record, applied.commands);
                    let commit = match permit.submit(&*record) {
                        Ok(commit) => commit,
                        Err(error) => {
                            applied.failure = Some(error.clone());
                            return Err(error);
                        }
                    };
                    applied.growth.add(commit.record_ref());
                    applied.last = Mark::Submitted(commit.clone());
                    let mark = Mark::Submitted(commit);
                    return Ok(Executed { reply, mark, grown_bytes: applied.growth.bytes });
                }
            }
            self.wait_for_clone().await;
        }
    }

    async fn wait_for_clone(&self) {
        poll_fn(|context| {
            // Cloning a waker runs user code, so do it before taking the lock.
            let waker = context.waker().clone();
            let mut paused = self.paused.lock();
            let Some(wakers) = &mut *paused else { return Poll::Ready(()) };
            wakers.push(waker);
            Poll::Pending
        })
        .await;
    }

    /// Fails inside this machine's `read` or `apply`.
    pub(super) fn require_outside(&self) -> Result<()> {
        self.applied.require_outside()
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&S) -> T) -> Result<(T, Mark)> {
        self.log.check()?;
        self.require_outside()?;
        self.read_locked(&self.applied.read(), read)
    }

    pub(super) async fn read_async<T>(&self, read: impl FnOnce(&S) -> T) -> Result<(T, Mark)> {
        self.require_outside()?;
        cooperate().await;
        self.log.check()?;
        self.read_locked(&*self.applied.read_async().await?, read)
    }

    fn read_locked<T>(
        &self,
        applied: &Applied<S>,
        read: impl FnOnce(&S) -> T,
    ) -> Result<(T, Mark)> {
        applied.check()?;
        Ok((self.applied.enter(|| read(&applied.state)), applied.last.clone()))
    }

    /// Clones the state, while writers wait. Only one thread may call this at a time.
    pub(super) fn clone_state(&self) -> Result<Cloned<S>> {
        let applied = self.applied.read();
        if let Some(failure) = &applied.failure {
            return Err(failure.clone());
        }
        // The list exists for as long as the state is shared, so a writer always has a way to wait.
        *self.paused.lock() = Some(Vec::new());
        let shared = Arc::clone(&applied.state);
        let commands = applied.commands;
        let needed_from = self.log.appended_seq().next();
        drop(applied);
        let state = codec::catching(|| S::clone(&shared));
        drop(shared);
        let paused = self.paused.lock().take().unwrap_or_default();
        for waker in paused {
            run_callback(|| waker.wake());
        }
        let state = state.map_err(Fault::refused)?;
        Ok(Cloned { state, commands, needed_from })
    }

    /// The number of the last command.
    pub(super) fn commands(&self) -> u64 {
        self.applied.read().commands
    }

    /// The bytes that commands have added to the log since [`reset_growth`](Self::reset_growth).
    pub(super) fn grown_bytes(&self) -> u64 {
        self.applied.read().growth.bytes
    }

    /// Whether the last command since then has found the disk full.
    pub(super) fn is_disk_full(&self) -> bool {
        self.applied.read().growth.is_refused
    }

    pub(super) fn reset_growth(&self) {
        self.applied.write().growth = Growth::default();
    }

    /// Makes commands fail with `refusal`, or accepts them again.
    pub(super) fn refuse_commands(&self, refusal: Option<Error>) {
        self.applied.write().refusal = refusal;
    }

    /// Fails if the machine or its log has failed or is closed.
    pub(super) fn check(&self) -> Result<()> {
        self.read(|_| ()).map(drop)
    }

    /// Refuses all further commands and reads. Returns what [`check`](Self::check) did until now.
    pub(super) fn refuse_calls(&self) -> Result<()> {
        let mut applied = self.applied.write();
        let before = applied.check();
        applied.is_closed = true;
        before
    }
}

impl<S> Drop for Machine<S> {
    fn drop(&mut self) {
        // A shipper or a consumer may outlive the machine, and would keep the log locked. Only an
        // explicit `close` reports the error.
        let _closed = self.log.close();
    }
}

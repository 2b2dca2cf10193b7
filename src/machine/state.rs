//! Applies and logs commands, and waits until their effects may be shown.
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
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Poll, Waker};
use std::time::Duration;

use crate::format::machine::{Body, COMMAND_HEAD_BYTES, Entry, set_number};
use crate::machine::{StateMachine, codec};
use crate::replication::WalShipper;
use crate::sync::plain::RwLock;
use crate::wakers::run_callback;
use crate::{Commit, Error, Log, MachineError, RecordRef, Result, Seq};

/// The longest that a snapshot waits for the follower at a time.
const SNAPSHOT_WAIT_MAX: Duration = Duration::from_secs(5);

/// The state and its log.
pub(super) struct Machine<S> {
    pub(super) log: Log,
    pub(super) shipper: WalShipper,
    follower: Option<NamedFollower>,
    /// The highest record that the follower is known to have.
    confirmed_seq: AtomicU64,
    applied: RwLock<Applied<S>>,
}

/// The follower that must confirm each change.
#[derive(Clone, Debug)]
pub(super) struct NamedFollower {
    pub(super) name: String,
    pub(super) timeout: Duration,
}

struct Applied<S> {
    /// Shared only while a snapshot clones it. The lock is free meanwhile, so reads continue, and a
    /// task waits without blocking its executor.
    state: Arc<S>,
    /// The writers that wait for that clone.
    paused: Vec<Waker>,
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

/// The last record that a reply or a read depends on.
#[derive(Clone)]
pub(super) enum Mark {
    Recovered(Seq),
    Submitted(Commit),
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
        match &self.failure {
            _ if self.is_closed => Err(Error::Closed),
            Some(failure) => Err(failure.clone()),
            None => Ok(()),
        }
    }
}

impl<S: StateMachine> Machine<S> {
    /// `state` is the result of all `commands` in the log.
    pub(super) fn new(
        log: Log,
        follower: Option<NamedFollower>,
        state: S,
        commands: u64,
        growth: Growth,
    ) -> Machine<S> {
        let applied = Applied {
            state: Arc::new(state),
            paused: Vec::new(),
            commands,
            // The follower may lack what was recovered, so even the first read waits for it.
            last: Mark::Recovered(log.durable_seq()),
            growth,
            failure: None,
            refusal: None,
            is_closed: false,
        };
        Machine {
            shipper: WalShipper::new(log.consumers()),
            log,
            follower,
            confirmed_seq: AtomicU64::new(0),
            applied: RwLock::new(applied),
        }
    }

    /// Applies a command and submits its record. Nothing changes before the poll that completes.
    pub(super) async fn submit(&self, command: &S::Command) -> Result<Executed<S::Reply>> {
        self.log.require_own_process()?;
        let (mut record, command) = self.encode(command)?;
        loop {
            // A failed machine must report its failure, not whatever else keeps the log waiting.
            let permit = self.log.reserve(record.len()).await;
            {
                let mut guard = self.applied.write();
                let applied = &mut *guard;
                applied.check()?;
                applied.refusal.clone().filter(|_| permit.is_ok()).map_or(Ok(()), Err)?;
                if let Some(state) = Arc::get_mut(&mut applied.state) {
                    applied.growth.is_refused = matches!(permit, Err(Error::NoSpace { .. }));
                    let permit = permit?;
                    let reply = match codec::catching(|| state.apply(&command)) {
                        Ok(reply) => reply,
                        Err(message) => {
                            let panicked = Error::from(MachineError::Panicked { message });
                            applied.failure = Some(panicked.clone());
                            // Releasing the permit runs wakers.
                            drop(guard);
                            return Err(panicked);
                        }
                    };
                    applied.commands += 1;
                    set_number(&mut record, applied.commands);
                    let commit = permit.submit(&record);
                    let commit = commit.inspect_err(|it| applied.failure = Some(it.clone()))?;
                    applied.growth.add(commit.record_ref());
                    applied.last = Mark::Submitted(commit.clone());
                    let mark = Mark::Submitted(commit);
                    return Ok(Executed { reply, mark, grown_bytes: applied.growth.bytes });
                }
            }
            // The snapshot needs the queue's capacity next, and this task may not be polled again.
            drop(permit);
            self.wait_for_clone().await;
        }
    }

    /// Returns the command's record, without its number, and the command as replay will see it.
    fn encode(&self, command: &S::Command) -> Result<(Vec<u8>, S::Command)> {
        let unencodable = |reason| MachineError::Encode { reason };
        let mut record = Vec::with_capacity(128);
        let body = Body::Command { version: S::VERSION, bytes: &[] };
        Entry { number: 0, body }.encode(&mut record);
        codec::encode(command, &mut record).map_err(unencodable)?;
        let limit = self.log.options().record_bytes_max;
        if record.len() > limit {
            return Err(Error::RecordTooLarge { bytes: record.len() as u64, limit: limit as u64 });
        }
        // Serde does not promise that a value comes back, or comes back equal. A command that did
        // not decode would be acknowledged and then keep the log from opening, and one that lost a
        // skipped field would be replayed differently. So `apply` gets the decoded command.
        let decoded = codec::decode_command(&record[COMMAND_HEAD_BYTES..]).map_err(unencodable)?;
        Ok((record, decoded))
    }

    async fn wait_for_clone(&self) {
        poll_fn(|context| {
            // Cloning a waker runs user code, so do it before taking the lock.
            let waker = context.waker().clone();
            let mut applied = self.applied.write();
            if Arc::strong_count(&applied.state) == 1 {
                return Poll::Ready(());
            }
            applied.paused.push(waker);
            Poll::Pending
        })
        .await;
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&S) -> T) -> Result<(T, Mark)> {
        self.log.check()?;
        let applied = self.applied.read();
        applied.check()?;
        Ok((read(&applied.state), applied.last.clone()))
    }

    /// Blocks until neither a crash nor, with a follower, a failover can undo `mark`.
    pub(super) fn wait(&self, mark: &Mark) -> Result<()> {
        let seq = match mark {
            Mark::Recovered(seq) => *seq,
            Mark::Submitted(commit) => self.log.wait_for(commit)?,
        };
        self.wait_for_follower(seq, Duration::MAX)
    }

    /// The async form of [`wait`](Self::wait).
    pub(super) async fn wait_async(&self, mark: Mark) -> Result<()> {
        let seq = match mark {
            Mark::Recovered(seq) => seq,
            Mark::Submitted(commit) => commit.await?,
        };
        let Some(follower) = self.follower_to_ask(seq) else { return Ok(()) };
        // Boxed, so that the future of a machine without a follower stays small.
        let wait = Box::pin(self.shipper.wait_until(&follower.name, seq, Some(follower.timeout)));
        self.confirm(follower, seq, wait.await)
    }

    /// Gives the follower some time to reach `seq`, and returns whether it did. A follower that is
    /// down must not keep a snapshot from freeing disk space, or `close` from returning.
    pub(super) fn lets_follower_reach(&self, seq: Seq) -> bool {
        self.wait_for_follower(seq, SNAPSHOT_WAIT_MAX).is_ok()
    }

    fn wait_for_follower(&self, seq: Seq, timeout_max: Duration) -> Result<()> {
        let Some(follower) = self.follower_to_ask(seq) else { return Ok(()) };
        let timeout = follower.timeout.min(timeout_max);
        self.confirm(follower, seq, self.shipper.wait_for(&follower.name, seq, timeout))
    }

    fn follower_to_ask(&self, seq: Seq) -> Option<&NamedFollower> {
        self.follower.as_ref().filter(|_| seq.get() > self.confirmed_seq.load(Ordering::Relaxed))
    }

    fn confirm(&self, follower: &NamedFollower, seq: Seq, waited: Result<bool>) -> Result<()> {
        match waited {
            Ok(true) => {
                self.confirmed_seq.fetch_max(seq.get(), Ordering::Relaxed);
                Ok(())
            }
            // `Closed` would tell the caller that its command was not applied.
            Ok(false) | Err(Error::Closed) => {
                Err(MachineError::Unconfirmed { follower: follower.name.clone() }.into())
            }
            Err(error) => Err(error),
        }
    }

    /// Clones the state, while writers wait. Only one thread may call this at a time.
    pub(super) fn clone_state(&self) -> Result<Cloned<S>> {
        let applied = self.applied.read();
        applied.failure.clone().map_or(Ok(()), Err)?;
        let shared = Arc::clone(&applied.state);
        let commands = applied.commands;
        let needed_from = self.log.appended_seq().next();
        drop(applied);
        let state = codec::catching(|| S::clone(&shared));
        drop(shared);
        let paused = std::mem::take(&mut self.applied.write().paused);
        for waker in paused {
            run_callback(|| waker.wake());
        }
        let state = state.map_err(|reason| MachineError::Encode { reason })?;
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

//! [`Durable`], the handle of an open state machine.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::machine::codec::STACK_BYTES;
use crate::machine::confirm::NamedFollower;
use crate::machine::snapshot::{Request, Snapshots};
use crate::machine::state::{Caller, Executed, Machine};
use crate::machine::ticket::CommandCommit;
use crate::machine::{DurableBuilder, StateMachine};
use crate::replication::{WalShipper, check_name};
use crate::sync::Mutex;
use crate::sync::channel::{Sender, bounded};
use crate::sync::thread::{self, JoinHandle};
use crate::wakers::may_block;
use crate::{Backend, BackupReport, Consumers, Error, Log, Metrics, Recovery, Result};
#[cfg(doc)]
use crate::{Builder, MachineError};

/// A [`StateMachine`] whose state survives a crash. The [module](crate::machine) has an example.
///
/// The handle is cheap to clone, and any number of threads and tasks may use it. Concurrent
/// commands share a sync. Dropping the last handle waits for a snapshot that is due, and closes the
/// log, which releases its lock even if a [`shipper`](Self::shipper) is left. Only
/// [`close`](Self::close) takes a final snapshot.
pub struct Durable<S: StateMachine> {
    open: Arc<Open<S>>,
}

struct Open<S: StateMachine> {
    snapshots: Arc<Snapshots<S>>,
    /// This lock also serializes closing and the calls of `snapshot`.
    thread: Mutex<Option<SnapshotThread>>,
}

struct SnapshotThread {
    handle: JoinHandle<()>,
    requests: Sender<Request>,
}

impl<S: StateMachine> Durable<S> {
    /// Opens the state machine in `dir` with default options: loads its newest snapshot, and
    /// applies the commands after it. If there is no log, creates one for the default state. A
    /// state that depends on [`Default`] or on the default of a new field is stored in a snapshot
    /// before this returns.
    ///
    /// # Errors
    ///
    /// [`MachineError::Decode`], [`MachineError::Version`] or [`MachineError::Missing`] if this
    /// program cannot rebuild the state; no record is changed. Otherwise as [`Builder::open`].
    pub fn open(dir: impl AsRef<Path>) -> Result<Durable<S>> {
        Durable::builder(dir).open()
    }

    /// Returns a builder to open the state machine in `dir` with other options.
    pub fn builder(dir: impl AsRef<Path>) -> DurableBuilder<S> {
        DurableBuilder::new(dir.as_ref())
    }

    pub(super) fn new(snapshots: Snapshots<S>) -> Durable<S> {
        let open = Open { snapshots: Arc::new(snapshots), thread: Mutex::default() };
        Durable { open: Arc::new(open) }
    }

    /// Like [`new`](Self::new), with a thread that takes snapshots.
    pub(super) fn start(snapshots: Snapshots<S>) -> Result<Durable<S>> {
        let durable = Durable::new(snapshots);
        let snapshots = Arc::clone(&durable.open.snapshots);
        let (requests, received) = bounded(1);
        let thread = thread::Builder::new().name("ringwal-snapshot".to_owned());
        let handle = thread.stack_size(STACK_BYTES).spawn(move || snapshots.run(&received));
        let handle = handle.map_err(|it| Error::io("start a thread for", durable.dir(), it))?;
        *durable.open.thread.lock() = Some(SnapshotThread { handle, requests });
        Ok(durable)
    }

    fn machine(&self) -> &Machine<S> {
        &self.open.snapshots.machine
    }

    fn log(&self) -> &Log {
        &self.machine().log
    }

    /// Applies and logs a command, and returns its reply once the command is durable, and confirmed
    /// by the [follower](DurableBuilder::follower) if there is one. A command that `apply` refuses
    /// is logged too, because the refusal depends on the commands before it.
    ///
    /// # Errors
    ///
    /// - [`MachineError::Encode`], [`MachineError::Reentrant`], [`Error::RecordTooLarge`],
    ///   [`Error::NoSpace`] and [`Error::Closed`] change nothing.
    /// - After [`MachineError::Panicked`] or [`Error::Poisoned`], every call fails. Close the state
    ///   machine and open it again. A command that panicked is not in the log; one that was
    ///   poisoned may be.
    /// - [`MachineError::Unconfirmed`], and the errors of [`WalShipper::wait_for`]: the command is
    ///   applied and durable here, but a failover may undo it.
    pub fn execute(&self, command: &S::Command) -> Result<S::Reply> {
        may_block()?;
        let Executed { reply, mark, .. } =
            self.log().block_on(self.open.snapshots.submit(command, Caller::Thread))?;
        self.machine().confirmer.wait(&mark)?;
        Ok(reply)
    }

    /// The async form of [`execute`](Self::execute). `apply` runs on the thread that polls the
    /// future.
    ///
    /// Pending calls in one `join!`, `join_all`, `buffered` or `FuturesUnordered` are applied in
    /// the order of their first polls. **They can be reordered if you nest those**, or if a timer
    /// also wakes one of their futures. In such code, write `submit(&command)?.await`;
    /// [`submit`](Self::submit) blocks the thread while the state is in use or the queue is full.
    ///
    /// While the state is in use, a poll retries the lock for 1 ms, or for up to 100 ms if
    /// thousands of commands are waiting.
    ///
    /// If the future is dropped, the command is either both applied and logged, or neither.
    ///
    /// # Errors
    ///
    /// As [`execute`](Self::execute).
    pub async fn execute_async(&self, command: &S::Command) -> Result<S::Reply> {
        let Executed { reply, mark, .. } =
            self.open.snapshots.submit(command, Caller::Task).await?;
        self.machine().confirmer.wait_async(mark).await?;
        Ok(reply)
    }

    /// Applies and logs a command, and returns a ticket for its reply without waiting for the sync.
    /// Blocks while the state is in use or the queue is full, or until a new segment is ready.
    ///
    /// A command's place is fixed once you have its ticket, so `submit(&command)?.await` keeps the
    /// [order](crate::manual::tasks#order) of a task's commands in any combinator.
    ///
    /// # Errors
    ///
    /// As [`execute`](Self::execute). The ticket reports the failures of the sync and the follower.
    pub fn submit(&self, command: &S::Command) -> Result<CommandCommit<S::Reply>> {
        may_block()?;
        Ok(self.ticket(self.log().block_on(self.open.snapshots.submit(command, Caller::Thread))?))
    }

    /// The async form of [`submit`](Self::submit), in the same order as
    /// [`execute_async`](Self::execute_async). A future that is dropped before it resolves changes
    /// nothing.
    ///
    /// # Errors
    ///
    /// As [`submit`](Self::submit).
    pub async fn submit_async(&self, command: &S::Command) -> Result<CommandCommit<S::Reply>> {
        Ok(self.ticket(self.open.snapshots.submit(command, Caller::PipeliningTask).await?))
    }

    fn ticket(&self, executed: Executed<S::Reply>) -> CommandCommit<S::Reply> {
        CommandCommit::new(executed.reply, executed.mark, Arc::clone(&self.machine().confirmer))
    }

    /// Calls `read` with the state, and returns its result once every command in that state is
    /// durable, and confirmed by the [follower](DurableBuilder::follower) if there is one.
    ///
    /// `read` itself runs before that wait, so it must not pass on what it sees in any other way.
    /// Commands wait while it runs. Inside it, a command, a read, a snapshot or a close of this
    /// state machine fails with [`MachineError::Reentrant`].
    ///
    /// # Errors
    ///
    /// As [`execute`](Self::execute), except for the errors that concern a command.
    pub fn read<T>(&self, read: impl FnOnce(&S) -> T) -> Result<T> {
        may_block()?;
        let (value, mark) = self.machine().read(read)?;
        self.machine().confirmer.wait(&mark)?;
        Ok(value)
    }

    /// The async form of [`read`](Self::read). Dropping the future cancels only the wait.
    ///
    /// # Errors
    ///
    /// As [`read`](Self::read).
    pub async fn read_async<T>(&self, read: impl FnOnce(&S) -> T) -> Result<T> {
        let (value, mark) = self.machine().read_async(read).await?;
        self.machine().confirmer.wait_async(mark).await?;
        Ok(value)
    }

    /// Blocks until a durable snapshot covers every command so far, and frees the segments that it
    /// makes obsolete. Snapshots are [automatic](DurableBuilder::snapshot_after_bytes), so this
    /// call is optional. It also replaces a snapshot that is damaged or of an earlier version.
    ///
    /// # Errors
    ///
    /// [`MachineError::Encode`], [`MachineError::Nondeterministic`] and [`Error::NoSpace`] leave
    /// the previous snapshot valid. After `NoSpace`, commands fail with it too until the snapshot
    /// is complete; it is retried in the background. Otherwise as [`read`](Self::read).
    pub fn snapshot(&self) -> Result<()> {
        may_block()?;
        self.machine().check()?;
        let thread = self.open.thread.lock();
        // Another handle may have closed the log meanwhile.
        self.machine().check()?;
        take_snapshot(&self.open.snapshots, thread.as_ref())
    }

    /// Why the last snapshot failed, if it did. The log grows until one succeeds.
    pub fn snapshot_failure(&self) -> Option<Arc<Error>> {
        self.open.snapshots.failure()
    }

    /// Takes a [snapshot](Self::snapshot) if one is needed, and releases the log, for all handles.
    /// Closing again does nothing.
    ///
    /// # Errors
    ///
    /// As [`snapshot`](Self::snapshot). The log is released anyway, and has every command whose
    /// reply was returned.
    pub fn close(&self) -> Result<()> {
        self.log().may_close()?;
        self.machine().require_outside()?;
        let mut thread = self.open.thread.lock();
        // Commands are refused first, so that the last snapshot covers them all.
        let usable = self.machine().refuse_calls();
        if matches!(usable, Err(Error::Closed)) {
            return Ok(());
        }
        let snapshots = &self.open.snapshots;
        let taken = usable.and_then(|()| {
            // The user's code may need this thread's runtime, unless it has just run without it.
            if snapshots.is_from_background() {
                take_snapshot(snapshots, thread.as_ref())
            } else {
                snapshots.take()
            }
        });
        stop(snapshots, thread.take());
        snapshots.clear_gauge();
        let closed = self.log().close();
        taken.and(closed)
    }

    /// Names, replaces or, with `None`, drops the [follower](DurableBuilder::follower) for all
    /// handles. The arguments are its name and the timeout, as in the builder. This call does not
    /// block, and the setting is not stored: after a restart, that of the builder applies.
    ///
    /// Calls and tickets that are waiting continue under the new setting. Without a follower, they
    /// return once their commands are durable here. With one, they wait for it, and their time so
    /// far counts towards its timeout. A dropped follower is still served, and its consumer still
    /// holds records.
    ///
    /// # When a failover is safe
    ///
    /// From this call on, the previous follower may lack commands that callers have seen. The new
    /// one has them all **once a read or a command that began after this call has succeeded**. From
    /// then until the next change, promoting its replica undoes nothing that a caller has seen.
    ///
    /// The leader cannot see that a follower has lost its disk. So if a new replica takes the name
    /// of a lost one, [remove](Consumers::remove) the old consumer before this call. Otherwise the
    /// read may succeed on what the lost replica had confirmed.
    ///
    /// ```
    /// use std::time::Duration;
    /// use ringwal::machine::{Durable, StateMachine};
    ///
    /// /// Once this has succeeded, the service can fail over to `name`.
    /// fn rely_on<S: StateMachine>(state: &Durable<S>, name: &str) -> ringwal::Result<()> {
    ///     state.set_follower(Some((name, Duration::from_secs(5))))?;
    ///     state.read(|_| ())
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// [`ConsumerError::InvalidName`](crate::ConsumerError::InvalidName) if no follower can have
    /// this name, and [`Error::Forked`]. Neither changes the setting.
    pub fn set_follower(&self, follower: Option<(&str, Duration)>) -> Result<()> {
        self.log().require_own_process()?;
        let mut named = None;
        if let Some((name, timeout)) = follower {
            check_name(name)?;
            named = Some(NamedFollower { name: name.to_owned(), timeout });
        }
        self.machine().confirmer.set_follower(named);
        Ok(())
    }

    /// The shipper that serves this log to followers. Call [`WalShipper::serve`] on it, or on a
    /// clone, for each connection.
    pub fn shipper(&self) -> WalShipper {
        self.machine().confirmer.shipper.clone()
    }

    /// The named consumers of the underlying log, which include its followers and archivers.
    pub fn consumers(&self) -> Consumers {
        self.log().consumers()
    }

    /// Backs up the log, with its snapshot, into the new directory `target`; see
    /// [`Log::backup_to`].
    ///
    /// # Errors
    ///
    /// As [`Log::backup_to`].
    pub fn backup_to(&self, target: impl AsRef<Path>) -> Result<BackupReport> {
        self.log().backup_to(target)
    }

    /// Acknowledges the losses in [`Recovery::losses`]; see [`Log::acknowledge_loss`].
    ///
    /// # Errors
    ///
    /// As [`Log::acknowledge_loss`].
    pub fn acknowledge_loss(&self) -> Result<usize> {
        self.log().acknowledge_loss()
    }

    /// The metrics of the engine since the log was opened.
    pub fn metrics(&self) -> Metrics {
        self.log().metrics()
    }

    /// Whether commands are accepted. Like [`Log::health`], this never waits, not even for the
    /// state. It says nothing about a follower.
    ///
    /// # Errors
    ///
    /// As [`Log::health`]; [`MachineError::Panicked`]; or the error of a snapshot for which
    /// commands are refused until it is complete.
    pub fn health(&self) -> Result<()> {
        self.machine().health()
    }

    /// Why every call fails, if it does: [`MachineError::Panicked`], or the error that has poisoned
    /// the log. Like [`Log::failure`], this never waits, not even for the state.
    pub fn failure(&self) -> Option<Arc<Error>> {
        self.machine().failure()
    }

    /// The age of the oldest unfinished disk operation or callback; see [`Log::stalled_for`].
    pub fn stalled_for(&self) -> Duration {
        self.log().stalled_for()
    }

    /// The I/O backend in use, and why it was chosen.
    pub fn backend(&self) -> &Backend {
        self.log().backend()
    }

    /// The report of the recovery at open.
    pub fn recovery(&self) -> &Recovery {
        self.log().recovery()
    }

    /// The log's directory.
    pub fn dir(&self) -> &Path {
        self.log().dir()
    }

    /// Runs one step of a log on a simulated disk; see [`Log::step`].
    #[cfg(feature = "sim")]
    pub fn step(&self) -> bool {
        self.log().step()
    }
}

fn take_snapshot<S: StateMachine>(
    snapshots: &Snapshots<S>,
    thread: Option<&SnapshotThread>,
) -> Result<()> {
    let Some(thread) = thread else { return snapshots.take() };
    // An allocator keeps freed memory for the thread that has used it. So one thread takes the
    // snapshots, or each could leave another copy of the state resident.
    let (request, outcome) = bounded(1);
    thread.requests.send(request).expect("the thread runs until it is stopped");
    thread.handle.thread().unpark();
    outcome.recv().expect("the thread catches the panics of the user's code")
}

/// Stops the thread that takes snapshots, and waits for it if this thread may block.
fn stop<S: StateMachine>(snapshots: &Snapshots<S>, thread: Option<SnapshotThread>) {
    let Some(SnapshotThread { handle, .. }) = thread else { return };
    snapshots.stop();
    handle.thread().unpark();
    // A waker may drop the last handle on a thread that the snapshot waits for, or on the
    // snapshot's own. Whichever of them drops the machine last then closes the log.
    if may_block().is_ok() {
        // The thread catches the panics of the user's code.
        let _panicked = handle.join();
    }
}

impl<S: StateMachine> Drop for Open<S> {
    fn drop(&mut self) {
        let thread = self.thread.get_mut().take();
        match self.snapshots.machine.log.require_own_process() {
            Ok(()) => stop(&self.snapshots, thread),
            // The thread belongs to the parent.
            Err(_) => std::mem::forget(thread),
        }
    }
}

impl<S: StateMachine> Clone for Durable<S> {
    fn clone(&self) -> Durable<S> {
        Durable { open: Arc::clone(&self.open) }
    }
}

impl<S: StateMachine> fmt::Debug for Durable<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Durable")
            .field("log", self.log())
            .field("failure", &self.failure())
            .finish_non_exhaustive()
    }
}

#[cfg(not(ringwal_model))]
#[cfg(test)]
mod tests {
    use super::*;
    use crate::wakers::run_callback;

    #[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
    struct Sum(u64);

    impl StateMachine for Sum {
        type Command = u64;
        type Reply = ();

        fn apply(&mut self, add: &u64) {
            self.0 += add;
        }
    }

    #[test]
    fn a_callback_that_drops_the_last_handle_closes_the_log_after_the_snapshot_thread_has_ended() {
        let dir = tempfile::tempdir().unwrap();
        let machine = Durable::<Sum>::open(dir.path()).unwrap();
        machine.execute(&7).unwrap();
        // As a shipper has one.
        let log = machine.log().clone();
        stop(&machine.open.snapshots, machine.open.thread.lock().take());
        run_callback(|| drop(machine));
        assert!(matches!(log.append("too late"), Err(Error::Closed)));
        spin_until!(!matches!(Durable::<Sum>::open(dir.path()), Err(Error::Locked { .. })));
        assert_eq!(Durable::<Sum>::open(dir.path()).unwrap().read(|sum| sum.0).unwrap(), 7);
    }
}

//! [`Archiver`]: uploads a log's batches on a thread of its own.
//!
//! The thread has its own runtime, so the application needs none.

mod shared;
mod status;
mod uploads;
mod worker;

use std::mem::DropGuard;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::Duration;

use futures_util::FutureExt;
use ringwal::{ConsumerOptions, Consumers, Seq};

use crate::archiver::shared::Shared;
pub use crate::archiver::status::ArchiverStatus;
use crate::archiver::worker::Worker;
use crate::begin::Source;
use crate::error::{Error, Result, require_process};
use crate::store::Archive;
use crate::writer::REPORTED_AS;

/// The default name of an archiver's consumer.
pub const DEFAULT_NAME: &str = "archive";

const INTERVAL_MAX: Duration = Duration::from_hours(1);

/// The options of an [`Archiver`]; see [`Archive::archiver`].
#[derive(Debug)]
#[must_use = "a builder does nothing until it is started"]
pub struct ArchiverBuilder {
    worker: Worker,
}

/// A running archiver. Dropping it stops it without a last upload.
///
/// An archiver of a log in this process keeps that log open until the log is closed explicitly.
#[derive(Debug)]
pub struct Archiver {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
    process_id: u32,
}

impl Archive {
    /// Returns a builder for an archiver of the log that `consumers` belongs to.
    pub fn archiver(&self, consumers: Consumers) -> ArchiverBuilder {
        let limits = ConsumerOptions::new();
        let source = Source { consumers, name: DEFAULT_NAME.to_owned(), limits };
        let archive = self.clone();
        let interval = Duration::from_secs(1);
        ArchiverBuilder { worker: Worker { archive, source, interval, take_over: false } }
    }
}

impl ArchiverBuilder {
    /// The consumer that holds records until they are archived; [`DEFAULT_NAME`] by default. Each
    /// archive of a log needs its own: a name that is in use is
    /// [refused](ringwal::ConsumerError::Taken).
    pub fn name(mut self, name: &str) -> ArchiverBuilder {
        name.clone_into(&mut self.worker.source.name);
        self
    }

    /// How long a record may wait for its upload, 0 to 1 hour; 1 second by default.
    pub fn interval(mut self, interval: Duration) -> ArchiverBuilder {
        self.worker.interval = interval;
        self
    }

    /// The consumer's limits. A new one has none, and a limit that is not set keeps its stored
    /// value. Beyond a limit, the log may free records that are not archived, which leaves a gap.
    pub fn limits(mut self, limits: ConsumerOptions) -> ArchiverBuilder {
        self.worker.source.limits = limits;
        self
    }

    /// Continues an archive that is fenced, that another log wrote, or that has records which this
    /// log lacks. Use it for one start, after a restore.
    pub fn take_over(mut self, take_over: bool) -> ArchiverBuilder {
        self.worker.take_over = take_over;
        self
    }

    /// Checks the store, fences any earlier archiver, and starts uploading. From then on, the
    /// archiver retries failed requests without limit, and [packs](Archive::pack) its entries.
    ///
    /// On a replica, an archiver that does not take over leaves another machine's archive alone. It
    /// [waits](ArchiverStatus::is_waiting), and starts when the replica is promoted.
    ///
    /// # Errors
    ///
    /// [`Error::Store`], [`Error::Unconditional`], [`Error::Foreign`], [`Error::Version`],
    /// [`Error::OtherLog`], [`Error::Fenced`], [`Error::Copy`], [`Error::Superseded`],
    /// [`Error::Diverged`], [`Error::Damaged`], [`Error::Option`] and [`Error::Log`].
    pub async fn start(self) -> Result<Archiver> {
        let worker = self.worker;
        if worker.interval > INTERVAL_MAX {
            return Err(Error::Option { name: "interval", expected: "at most 1 hour" });
        }
        let no_thread = |error| ringwal::Error::io("start a thread", "ringwal-archive", error);
        let shared = Arc::new(Shared::new(worker.source.consumers.clone()));
        // Wakes the waiters when the thread ends, even by a panic.
        let ended = DropGuard::new(Arc::clone(&shared), |shared| shared.end(Error::Stopped));
        let run = move || match crate::runtime::start() {
            Ok(runtime) => runtime.block_on(worker.run(&ended)),
            Err(error) => ended.end(no_thread(error).into()),
        };
        let thread = std::thread::Builder::new().name("ringwal-archive".to_owned()).spawn(run);
        let thread = Some(thread.map_err(no_thread)?);
        let archiver = Archiver { shared, thread, process_id: std::process::id() };
        archiver.shared.started().await?;
        Ok(archiver)
    }
}

impl Archiver {
    /// Waits until record `seq` is in the store, and a restore would include it. The record is
    /// uploaded as soon as it is durable, without waiting for the interval. The call has no
    /// timeout, and its future may be dropped at any time.
    ///
    /// As in [`WalShipper::wait_for`](ringwal::replication::WalShipper::wait_for), [`Seq::NONE`]
    /// stands for every record appended so far, and the call makes a log of this process sync the
    /// record. While the archiver of a replica [waits](ArchiverStatus::is_waiting), so does the
    /// call, even if the leader archives the record.
    ///
    /// # Errors
    ///
    /// [`Error::NotArchived`] for a record before the current timeline's first, such as one in a
    /// gap. [`Error::Log`] with [`ringwal::Error::Truncated`] if `truncate_after` removes the
    /// record, or with [`ringwal::Error::Poisoned`] if the log fails. Otherwise the reason why the
    /// archiver has stopped; it outlives a close of the log until its last upload.
    pub async fn wait_archived(&self, seq: Seq) -> Result<()> {
        require_process(self.process_id)?;
        let mut wait = pin!(self.shared.waits.wait_for_async(REPORTED_AS, seq));
        let stopped = async {
            self.shared.requested.notify_one();
            self.stopped().await
        };
        // The first branch registers the wait before the second notifies the thread of it.
        let mut waited = tokio::select! {
            biased;
            waited = &mut wait => waited,
            // The last upload may have ended the wait since it was polled.
            cause = stopped => wait.now_or_never().ok_or(cause)?,
        };
        if matches!(waited, Err(ringwal::Error::Closed)) {
            // The archiver still uploads the last records of a closed log.
            self.stopped().await;
            waited = self.shared.waits.wait_for_async(REPORTED_AS, seq).await;
        }
        let start_seq = self.shared.progress.borrow().confirmed.start_seq;
        match waited {
            Err(ringwal::Error::Truncated { seq, .. }) if seq < start_seq => {
                Err(Error::NotArchived { seq })
            }
            Err(ringwal::Error::Closed) => Err(self.stopped().await),
            waited => Ok(waited?),
        }
    }

    /// The current status. This sends no request and never waits for one.
    pub fn status(&self) -> ArchiverStatus {
        if let Err(forked) = require_process(self.process_id) {
            return ArchiverStatus { stopped: Some(forked), ..ArchiverStatus::default() };
        }
        self.shared.status()
    }

    /// Waits until the archiver stops for good, and returns the reason. That is
    /// [`Error::Stopped`] if its log was closed and every record is archived.
    pub async fn stopped(&self) -> Error {
        if let Err(forked) = require_process(self.process_id) {
            return forked;
        }
        let _stopped = self.shared.has_stopped.subscribe().wait_for(|&it| it).await.map(drop);
        self.shared.progress.borrow().status.stopped.clone().unwrap_or(Error::Stopped)
    }

    /// Uploads every record that is durable now and the consumers' positions, and stops. The call
    /// waits for as long as the store is unavailable; dropping its future stops the archiver at
    /// once. The returned status counts the records that are left.
    ///
    /// # Errors
    ///
    /// The error that stopped the archiver, if any did.
    pub async fn close(self) -> Result<ArchiverStatus> {
        require_process(self.process_id)?;
        self.shared.is_closing.store(true, Ordering::Release);
        self.shared.requested.notify_one();
        match self.stopped().await {
            Error::Stopped => Ok(self.status()),
            error => Err(error),
        }
    }
}

impl Drop for Archiver {
    fn drop(&mut self) {
        if require_process(self.process_id).is_err() {
            // The thread and its runtime belong to the parent.
            return std::mem::forget(self.thread.take());
        }
        self.shared.stop.notify_one();
        // Wait until the consumer is released. The status already shows a panic as a stop.
        let _joined = self.thread.take().map(JoinHandle::join);
    }
}

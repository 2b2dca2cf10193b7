//! [`Archiver`]: uploads a log's batches on a thread of its own.
//!
//! The thread has its own runtime, so the application needs none. The lag is computed when it is
//! asked for, so it keeps growing if an upload hangs.

use std::mem::DropGuard;
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use ringwal::cli_support::pauses::Pauses;
use ringwal::replication::WalShipper;
use ringwal::{ConsumerError, ConsumerInfo, ConsumerOptions, Consumers, Seq};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use crate::begin::Source;
use crate::entry::Header;
use crate::error::{Error, Result, require_process};
use crate::other_files::watch_other_files;
use crate::packer::keep_packing;
use crate::store::Archive;
use crate::turn::Next;
use crate::writer::{Confirmed, REPORTED_AS, Writer};

/// The default name of an archiver's consumer.
pub const DEFAULT_NAME: &str = "archive";

const INTERVAL_MAX: Duration = Duration::from_hours(1);
/// The thread reads the log and checks for a stop at least this often.
const POLL: Duration = Duration::from_millis(100);
/// How often an idle archiver checks whether the log's consumers have changed.
const CONSUMERS_POLL: Duration = Duration::from_secs(1);
/// How often a waiting archiver checks whether its replica was promoted.
const ROLE_POLL: Duration = Duration::from_millis(500);
/// The pauses between attempts.
const PAUSES: Pauses = Pauses::new(Duration::from_millis(50), Duration::from_secs(10));
/// A status check, or a process that was just killed, may have the consumer for a moment.
const LOCK_TRIES: u32 = 10;
/// The most notices that an archiver keeps. It drops later ones.
const NOTICES_MAX: usize = 1000;
const WAITING: &str = "this log is a replica, and its archive is another machine's; uploads begin \
                       when it is promoted";

/// The options of an [`Archiver`]; see [`Archive::archiver`].
#[derive(Debug)]
#[must_use = "a builder does nothing until it is started"]
pub struct ArchiverBuilder {
    archive: Archive,
    source: Source,
    interval: Duration,
    take_over: bool,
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

/// The state of an [`Archiver`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ArchiverStatus {
    /// The last record in the store.
    pub archived_seq: Seq,
    /// The number of written records after it. Only durable ones can be uploaded.
    pub lag_records: u64,
    /// The age of the oldest of those records.
    pub lag: Duration,
    /// How many of them cannot be uploaded yet, because the log has not shown them to be durable.
    pub unsynced_records: u64,
    /// The current timeline.
    pub timeline: u64,
    /// The number of entries that this archiver has uploaded since it started.
    pub entries: u64,
    /// Their total size.
    pub bytes: u64,
    /// The number of its failed attempts to upload.
    pub failures: u64,
    /// The number of gaps that it has recorded.
    pub gaps: u64,
    /// The error of the upload that is being retried.
    pub failure: Option<Error>,
    /// Whether the log is a replica that leaves the archive to another machine until it is
    /// promoted. `archived_seq` and `timeline` are then those from when the wait began, and the lag
    /// is 0.
    pub is_waiting: bool,
    /// Why the archiver has stopped for good.
    pub stopped: Option<Error>,
    /// Its first 1,000 messages about waits, new timelines, gaps, lost entries and settings that
    /// risk a gap, oldest first.
    pub notices: Vec<String>,
}

impl ArchiverStatus {
    /// The status as Prometheus metrics. The feature `metrics` exports them once a second.
    pub fn gauges(&self) -> Vec<(&'static str, f64)> {
        vec![
            ("ringwal_archive_running", f64::from(u8::from(self.stopped.is_none()))),
            ("ringwal_archive_failing", f64::from(u8::from(self.failure.is_some()))),
            ("ringwal_archive_archived_seq", self.archived_seq.get() as f64),
            ("ringwal_archive_lag_records", self.lag_records as f64),
            ("ringwal_archive_lag_seconds", self.lag.as_secs_f64()),
            ("ringwal_archive_timeline", self.timeline as f64),
            ("ringwal_archive_entries_total", self.entries as f64),
            ("ringwal_archive_bytes_total", self.bytes as f64),
            ("ringwal_archive_failures_total", self.failures as f64),
            ("ringwal_archive_gaps_total", self.gaps as f64),
        ]
    }
}

#[derive(Debug)]
struct Shared {
    progress: watch::Sender<Progress>,
    /// Keeps the waits for records. The archive is its only copy.
    waits: WalShipper,
    is_closing: AtomicBool,
    /// Signals a new wait, or `is_closing`.
    requested: Notify,
    /// Separate from `progress`, each change of which would wake every waiter.
    has_stopped: watch::Sender<bool>,
    stop: Notify,
    /// The number of packs that the uploaded entries complete.
    packs: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct Progress {
    is_started: bool,
    /// Whether the last notice about a wait has announced its beginning.
    has_waited: bool,
    status: ArchiverStatus,
    confirmed: Confirmed,
    /// The age of the oldest record that is not archived, and when that was measured.
    oldest: Option<(Duration, Instant)>,
}

impl Progress {
    /// Shows that the archive, which ends with `head`, is left to another machine.
    fn wait_at(&mut self, head: &Header) {
        let status = &mut self.status;
        status.archived_seq = head.last.seq();
        status.timeline = head.timeline;
        status.lag_records = 0;
        status.unsynced_records = 0;
        status.failure = None;
        status.notices.push(WAITING.to_owned());
        status.notices.truncate(NOTICES_MAX);
        status.is_waiting = true;
        self.is_started = true;
        self.has_waited = true;
        self.oldest = None;
    }

    /// Shows that uploads have begun, which the operator of a failover is waiting for.
    fn begin(&mut self) {
        self.is_started = true;
        if std::mem::take(&mut self.has_waited) {
            let ArchiverStatus { timeline, archived_seq, notices, .. } = &mut self.status;
            notices.push(format!(
                "uploads have begun: archiving on timeline {timeline}, after record {archived_seq}"
            ));
            notices.truncate(NOTICES_MAX);
        }
    }
}

impl Archive {
    /// Returns a builder for an archiver of the log that `consumers` belongs to.
    pub fn archiver(&self, consumers: Consumers) -> ArchiverBuilder {
        let limits = ConsumerOptions::new();
        let source = Source { consumers, name: DEFAULT_NAME.to_owned(), limits };
        let archive = self.clone();
        let interval = Duration::from_secs(1);
        ArchiverBuilder { archive, source, interval, take_over: false }
    }
}

impl ArchiverBuilder {
    /// The consumer that holds records until they are archived; [`DEFAULT_NAME`] by default. Each
    /// archive of a log needs its own: a name that is in use is [refused](ConsumerError::Taken).
    pub fn name(mut self, name: &str) -> ArchiverBuilder {
        name.clone_into(&mut self.source.name);
        self
    }

    /// How long a record may wait for its upload, 0 to 1 hour; 1 second by default.
    pub fn interval(self, interval: Duration) -> ArchiverBuilder {
        ArchiverBuilder { interval, ..self }
    }

    /// The consumer's limits. A new one has none, and a limit that is not set keeps its stored
    /// value. Beyond a limit, the log may free records that are not archived, which leaves a gap.
    pub fn limits(mut self, limits: ConsumerOptions) -> ArchiverBuilder {
        self.source.limits = limits;
        self
    }

    /// Continues an archive that is fenced, that another log wrote, or that has records which this
    /// log lacks. Use it for one start, after a restore.
    pub fn take_over(self, take_over: bool) -> ArchiverBuilder {
        ArchiverBuilder { take_over, ..self }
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
        if self.interval > INTERVAL_MAX {
            return Err(Error::Option { name: "interval", expected: "at most 1 hour" });
        }
        let no_thread = |error| ringwal::Error::io("start a thread", "ringwal-archive", error);
        let shared = Arc::new(Shared::new(self.source.consumers.clone()));
        // Wakes the waiters when the thread ends, even by a panic.
        let ended = DropGuard::new(Arc::clone(&shared), |shared| shared.end(Error::Stopped));
        let run = move || match crate::runtime::start() {
            Ok(runtime) => runtime.block_on(self.run(&ended)),
            Err(error) => ended.end(no_thread(error).into()),
        };
        let thread = std::thread::Builder::new().name("ringwal-archive".to_owned()).spawn(run);
        let thread = Some(thread.map_err(no_thread)?);
        let archiver = Archiver { shared, thread, process_id: std::process::id() };
        archiver.shared.started().await?;
        Ok(archiver)
    }

    async fn run(self, shared: &Arc<Shared>) {
        #[cfg(feature = "metrics")]
        let export = {
            let shared = Arc::clone(shared);
            let name = self.source.name.clone();
            let labels = [("consumer", name), ("archive", self.archive.name())];
            move || {
                for (metric, value) in shared.status().gauges() {
                    metrics::gauge!(metric, &labels).set(value);
                }
            }
        };
        #[cfg(feature = "metrics")]
        tokio::spawn({
            let export = export.clone();
            async move {
                loop {
                    export();
                    sleep(Duration::from_secs(1)).await;
                }
            }
        });
        let packer = tokio::spawn(keep_packing(self.archive.clone(), shared.packs.subscribe()));
        shared.end(tokio::select! {
            biased;
            () = shared.stop.notified() => Error::Stopped,
            worked = self.work(shared) => worked.err().unwrap_or(Error::Stopped),
        });
        // The runtime's shutdown cancels file operations before it stops every task, and the packer
        // would report that as a failure of the store.
        packer.abort();
        let _cancelled = packer.await;
        #[cfg(feature = "metrics")]
        export();
    }

    /// Uploads, waits while it is another machine's turn, and starts again after a shortage.
    async fn work(mut self, shared: &Shared) -> Result<()> {
        let mut pauses = PAUSES;
        let mut is_watching = false;
        loop {
            match self.take_turn(shared, &mut is_watching).await {
                Ok(ControlFlow::Break(())) => return Ok(()),
                Ok(ControlFlow::Continue(())) => pauses = PAUSES,
                Err(error) if error.may_pass() && shared.progress.borrow().is_started => {
                    shared.progress.send_modify(|Progress { status, .. }| {
                        status.failure = Some(error);
                        status.failures += 1;
                        status.is_waiting = false;
                    });
                    sleep(pauses.take()).await;
                }
                Err(error) => return Err(error),
            }
            // From now on, the status shows each failure of the store.
            self.archive = self.archive.retry_for(Duration::ZERO);
            self.take_over = false;
        }
    }

    /// Uploads until the archiver is closed or refused. Continues if the log has been promoted or
    /// replaced.
    async fn take_turn(&self, shared: &Shared, is_watching: &mut bool) -> Result<ControlFlow<()>> {
        let role = self.source.role()?;
        let id = self.source.consumers.identity()?.id;
        let uploads = async {
            let mut writer = self.start_writer().await?;
            writer.notices.extend(writer.at_start.iter().flat_map(|own| self.risks(own)));
            if !std::mem::replace(is_watching, true) {
                let progress = shared.progress.subscribe();
                let entries = move || progress.borrow().status.entries;
                watch_other_files(self.archive.clone(), self.source.consumers.clone(), entries);
            }
            // `Uploads` repeats requests itself, so that the status shows each failure.
            writer.archive = writer.archive.retry_for(Duration::ZERO);
            Uploads { writer, shared }.run(self.interval).await
        };
        let Err(error) = uploads.await else { return Ok(ControlFlow::Break(())) };
        let Next::Wait(head) = self.source.next_after(error, &self.archive, role).await? else {
            return Ok(ControlFlow::Continue(()));
        };
        // Before the first report, a wait for a record would rely on a consumer's cursor.
        let confirmed = shared.progress.borrow().confirmed;
        confirmed.report(&shared.waits);
        shared.progress.send_modify(|progress| progress.wait_at(&head));
        while self.source.keeps_waiting(id)? {
            if shared.is_closing.load(Ordering::Acquire) {
                return Ok(ControlFlow::Break(()));
            }
            let _woken = timeout(ROLE_POLL, shared.requested.notified()).await;
        }
        shared.progress.send_modify(|progress| progress.status.is_waiting = false);
        Ok(ControlFlow::Continue(()))
    }

    /// The limits of the consumer that would let the log free records before they are archived.
    fn risks(&self, own: &ConsumerInfo) -> Vec<String> {
        let lag = own.lag_bytes_max.filter(|&max| own.lag_bytes > max).map(|max| {
            format!("the backlog of {} bytes exceeds --lag-bytes-max {max}", own.lag_bytes)
        });
        let idle = own.idle_max.filter(|&max| max <= self.interval);
        let idle = idle.map(|max| format!("--idle-max {max:?} is not longer than the interval"));
        let explained = |risk| format!("{risk}, so the log may leave a gap; raise that limit");
        lag.into_iter().chain(idle).map(explained).collect()
    }

    async fn start_writer(&self) -> Result<Writer> {
        let mut tries = 1..LOCK_TRIES;
        loop {
            match Writer::start(self.archive.clone(), self.source.clone(), self.take_over).await {
                Err(Error::Log(ringwal::Error::Consumer(ConsumerError::InUse { .. })))
                    if tries.next().is_some() =>
                {
                    sleep(POLL).await
                }
                started => return started,
            }
        }
    }
}

impl Shared {
    fn new(consumers: Consumers) -> Shared {
        Shared {
            progress: watch::Sender::default(),
            waits: WalShipper::new(consumers),
            is_closing: AtomicBool::new(false),
            requested: Notify::new(),
            has_stopped: watch::Sender::default(),
            stop: Notify::new(),
            packs: watch::Sender::default(),
        }
    }

    fn end(&self, cause: Error) {
        self.progress
            .send_modify(|it| it.status.stopped = it.status.stopped.take().or(Some(cause)));
        self.has_stopped.send_replace(true);
    }

    fn status(&self) -> ArchiverStatus {
        let progress = self.progress.borrow();
        let lag = progress.oldest.map_or(Duration::ZERO, |(age, at)| age + at.elapsed());
        ArchiverStatus { lag, ..progress.status.clone() }
    }

    /// Waits until the archiver has started, or fails with the reason why it has stopped.
    async fn started(&self) -> Result<()> {
        let mut progress = self.progress.subscribe();
        let seen = progress.wait_for(|it| it.is_started || it.status.stopped.is_some()).await;
        let seen = seen.map_err(|_| Error::Stopped)?;
        seen.status.stopped.clone().filter(|_| !seen.is_started).map_or(Ok(()), Err)
    }
}

/// The loop of an archiver's thread.
struct Uploads<'a> {
    writer: Writer,
    shared: &'a Shared,
}

impl Uploads<'_> {
    async fn run(mut self, interval: Duration) -> Result<()> {
        let mut due = Instant::now();
        let mut consumers_due = due;
        let mut last_to_upload = None;
        self.publish(|it| it.status.failure = None);
        // Only now: before the first report, a wait would rely on the consumer's cursor.
        self.shared.progress.send_modify(Progress::begin);
        loop {
            // Let a stop interrupt the loop.
            tokio::task::yield_now().await;
            let is_closing = self.shared.is_closing.load(Ordering::Acquire);
            let is_idle = !self.writer.has_work() && !is_closing;
            let mut read = self.writer.read(if is_idle { POLL } else { Duration::ZERO });
            while let Ok(true) = read {
                read = self.writer.read(Duration::ZERO);
            }
            let now = Instant::now();
            if now >= consumers_due || is_closing || read.is_err() {
                consumers_due = now + CONSUMERS_POLL;
                self.writer.check_consumers(is_closing || read.is_err());
            }
            let is_blocked = self.writer.is_blocked();
            let is_wanted = self.publish(|_| ()).is_some_and(|seq| seq <= self.writer.read_seq());
            if now >= due || is_blocked || is_wanted || is_closing || read.is_err() {
                while self.writer.has_work() {
                    due = now + interval;
                    self.upload().await?;
                }
            } else if self.writer.has_work() {
                // Sleeping costs the log less than being woken for every batch.
                let _woken = timeout(POLL.min(due - now), self.shared.requested.notified()).await;
            }
            match read {
                Err(Error::Log(ringwal::Error::Closed)) => return Ok(()),
                read => read?,
            };
            if is_closing {
                let last = *last_to_upload.get_or_insert(self.writer.end_seq);
                let is_caught_up = self.writer.read_seq() >= self.writer.end_seq;
                if !is_blocked || self.writer.read_seq() >= last && !is_caught_up {
                    return Ok(());
                }
            }
        }
    }

    /// Uploads one entry, with as many attempts as the store needs.
    async fn upload(&mut self) -> Result<()> {
        let mut pauses = PAUSES;
        let bytes = loop {
            let error = match self.writer.upload().await {
                // An operator can grant a permission or free memory while the service keeps
                // running.
                Err(error @ (Error::Store { .. } | Error::Memory { .. })) => error,
                uploaded => break uploaded?,
            };
            let lag_records =
                self.writer.source.info().ok().flatten().map_or(0, |it| it.lag_records);
            self.publish(|it| {
                it.status.lag_records = it.status.lag_records.max(lag_records);
                it.status.failure = Some(error);
                it.status.failures += 1;
            });
            sleep(pauses.take()).await;
        };
        self.publish(|Progress { status, oldest, .. }| {
            status.entries += 1;
            status.bytes += bytes as u64;
            status.failure = None;
            // With a backlog, the next read replaces this.
            *oldest = oldest.filter(|_| status.lag_records > 0);
        });
        Ok(())
    }

    /// Returns the lowest record that a caller is still waiting for.
    fn publish(&mut self, change: impl FnOnce(&mut Progress)) -> Option<Seq> {
        let writer = &mut self.writer;
        let complete = writer.archive.pack_of(writer.head.number) - 1;
        self.shared.packs.send_if_modified(|packs| std::mem::replace(packs, complete) != complete);
        self.shared.progress.send_modify(|progress| {
            let status = &mut progress.status;
            let head = &writer.head;
            let begins = head.timeline != status.timeline && head.number == head.timeline_entry;
            status.gaps += u64::from(begins && head.missing_from != Seq::NONE);
            status.archived_seq = head.last.seq();
            status.timeline = head.timeline;
            status.lag_records = writer.written_seq.get().saturating_sub(head.last.seq().get());
            status.unsynced_records = writer.unsynced_records;
            status.notices.append(&mut writer.notices);
            status.notices.truncate(NOTICES_MAX);
            let oldest = writer.oldest_age().map(|age| (age, Instant::now())).or(progress.oldest);
            progress.oldest = oldest.filter(|_| status.lag_records > 0);
            progress.confirmed = writer.confirmed();
            change(progress);
        });
        // After the status, so that a caller whose wait has ended finds its record there.
        writer.confirmed().report(&self.shared.waits)
    }
}

impl Archiver {
    /// Waits until record `seq` is in the store, and a restore would include it. The record is
    /// uploaded as soon as it is durable, without waiting for the interval. The call has no
    /// timeout, and its future may be dropped at any time.
    ///
    /// As in [`WalShipper::wait_for`], [`Seq::NONE`] stands for every record appended so far, and
    /// the call makes a log of this process sync the record. While the archiver of a replica
    /// [waits](ArchiverStatus::is_waiting), so does the call, even if the leader archives the
    /// record.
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

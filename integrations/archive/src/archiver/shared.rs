//! [`Shared`]: the state that an archiver's thread shares with its handle.
//!
//! The lag is computed when it is asked for, so it keeps growing if an upload hangs.

use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use ringwal::Consumers;
use ringwal::replication::WalShipper;
use tokio::sync::{Notify, watch};

use crate::archiver::status::ArchiverStatus;
use crate::entry::Header;
use crate::error::{Error, Result};
use crate::writer::Confirmed;

/// The most notices that an archiver keeps. It drops later ones.
pub(super) const NOTICES_MAX: usize = 1000;
const WAITING: &str = "this log is a replica, and its archive is another machine's; uploads begin \
                       when it is promoted";

#[derive(Debug)]
pub(super) struct Shared {
    pub(super) progress: watch::Sender<Progress>,
    /// Keeps the waits for records. The archive is its only copy.
    pub(super) waits: WalShipper,
    pub(super) is_closing: AtomicBool,
    /// Signals a new wait, or `is_closing`.
    pub(super) requested: Notify,
    /// Separate from `progress`, each change of which would wake every waiter.
    pub(super) has_stopped: watch::Sender<bool>,
    pub(super) stop: Notify,
    /// The number of packs that the uploaded entries complete.
    pub(super) packs: watch::Sender<u64>,
}

impl Shared {
    pub(super) fn new(consumers: Consumers) -> Shared {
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

    pub(super) fn end(&self, cause: Error) {
        self.progress
            .send_modify(|it| it.status.stopped = it.status.stopped.take().or(Some(cause)));
        self.has_stopped.send_replace(true);
    }

    pub(super) fn status(&self) -> ArchiverStatus {
        let progress = self.progress.borrow();
        let lag = progress.oldest.map_or(Duration::ZERO, |(age, at)| age + at.elapsed());
        ArchiverStatus { lag, ..progress.status.clone() }
    }

    /// Waits until the archiver has started, or fails with the reason why it has stopped.
    pub(super) async fn started(&self) -> Result<()> {
        let mut progress = self.progress.subscribe();
        let seen = progress.wait_for(|it| it.is_started || it.status.stopped.is_some()).await;
        let seen = seen.map_err(|_| Error::Stopped)?;
        seen.status.stopped.clone().filter(|_| !seen.is_started).map_or(Ok(()), Err)
    }
}

#[derive(Debug, Default)]
pub(super) struct Progress {
    pub(super) is_started: bool,
    /// Whether the last notice about a wait has announced its beginning.
    has_waited: bool,
    pub(super) status: ArchiverStatus,
    pub(super) confirmed: Confirmed,
    /// The age of the oldest record that is not archived, and when that was measured.
    pub(super) oldest: Option<(Duration, Instant)>,
}

impl Progress {
    /// Shows that the archive, which ends with `head`, is left to another machine.
    pub(super) fn wait_at(&mut self, head: &Header) {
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
    pub(super) fn begin(&mut self) {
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

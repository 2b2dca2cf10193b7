//! [`Worker`]: an archiver's thread. It starts a writer, and another when that one cannot continue.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ringwal::{ConsumerError, ConsumerInfo};
use tokio::time::{sleep, timeout};

use crate::archiver::shared::{Progress, Shared};
use crate::archiver::uploads::{PAUSES, POLL, Uploads};
use crate::begin::Source;
use crate::error::{Error, Result};
use crate::other_files::watch_other_files;
use crate::packer::keep_packing;
use crate::store::Archive;
use crate::turn::Next;
use crate::writer::Writer;

/// How often a waiting archiver checks whether its replica was promoted.
const ROLE_POLL: Duration = Duration::from_millis(500);
/// A status check, or a process that was just killed, may have the consumer for a moment.
const LOCK_TRIES: u32 = 10;

#[derive(Debug)]
pub(super) struct Worker {
    pub(super) archive: Archive,
    pub(super) source: Source,
    pub(super) interval: Duration,
    pub(super) take_over: bool,
}

impl Worker {
    pub(super) async fn run(self, shared: &Arc<Shared>) {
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

//! [`Uploads`]: decides when the records that a writer has read are uploaded, and reports that.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use ringwal::Seq;
use ringwal::cli_support::pauses::Pauses;
use tokio::time::{sleep, timeout};

use crate::archiver::shared::{NOTICES_MAX, Progress, Shared};
use crate::error::{Error, Result};
use crate::writer::Writer;

/// The thread reads the log and checks for a stop at least this often.
pub(super) const POLL: Duration = Duration::from_millis(100);
/// How often an idle archiver checks whether the log's consumers have changed.
const CONSUMERS_POLL: Duration = Duration::from_secs(1);
/// The pauses between attempts.
pub(super) const PAUSES: Pauses = Pauses::new(Duration::from_millis(50), Duration::from_secs(10));

/// The loop of an archiver's thread.
pub(super) struct Uploads<'a> {
    pub(super) writer: Writer,
    pub(super) shared: &'a Shared,
}

impl Uploads<'_> {
    pub(super) async fn run(mut self, interval: Duration) -> Result<()> {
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

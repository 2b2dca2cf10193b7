//! An open log of streams and its compactor, shared by the handles.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::compaction::{Compactor, is_disk_full};
use crate::streams::shared::{Shared, StreamCell};
use crate::streams::write::{Request, Write};
use crate::wakers::may_block;
use crate::{Commit, Durability, Error, Purpose, Result};

/// Dropping this stops the compactor.
#[derive(Debug)]
pub(crate) struct OpenStreams {
    shared: Arc<Shared>,
    compactor: Compactor,
}

impl OpenStreams {
    pub(crate) fn new(shared: Shared) -> Result<OpenStreams> {
        let shared = Arc::new(shared);
        let compactor = Compactor::start(&shared, true)?;
        Ok(OpenStreams { shared, compactor })
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// As [`Shared::write`].
    pub(crate) fn write(&self, writes: &[Write<'_>], durability: Durability) -> Result<u64> {
        self.with_last_resort(Request::new(writes, durability), Shared::write)
    }

    /// As [`Shared::submit`].
    pub(crate) fn submit(
        &self,
        writes: &[Write<'_>],
        durability: Durability,
    ) -> Result<(u64, Commit)> {
        self.with_last_resort(Request::new(writes, durability), Shared::submit)
    }

    /// As [`Shared::try_append`]. Also returns `None` if the append must wait for compaction.
    pub(crate) fn try_append(
        &self,
        stream: &Arc<StreamCell>,
        data: &[u8],
        durability: Durability,
    ) -> Result<Option<(u64, Commit)>> {
        if self.compactor.is_throttled(&*self.shared) {
            return Ok(None);
        }
        let written = self.shared.try_append(stream, data, durability);
        self.compactor.check(&*self.shared);
        if is_disk_full(&written) { Ok(None) } else { written }
    }

    /// As [`Shared::submit_async`].
    pub(crate) async fn submit_async(
        &self,
        writes: &[Write<'_>],
        durability: Durability,
    ) -> Result<(u64, Commit)> {
        let request = Request::new(writes, durability);
        let attempt = || self.shared.submit_async(request);
        let written = self
            .compactor
            .write_async(&*self.shared, request.purpose, || request.bytes(), attempt)
            .await;
        let Some(again) = self.last_resort(request, &written) else { return self.finish(written) };
        let written = self.shared.submit_async(again).await;
        self.compactor.report_disk_full(&*self.shared);
        self.finish(written)
    }

    fn with_last_resort<T>(
        &self,
        request: Request<'_>,
        write: impl Fn(&Shared, Request<'_>) -> Result<T>,
    ) -> Result<T> {
        let attempt = || write(&self.shared, request);
        let written = self.compactor.write(
            &*self.shared,
            request.purpose,
            || request.bytes(),
            may_block,
            attempt,
        );
        let Some(again) = self.last_resort(request, &written) else { return self.finish(written) };
        let written = write(&self.shared, again);
        self.compactor.report_disk_full(&*self.shared);
        self.finish(written)
    }

    /// Follows every write, with its final outcome.
    #[inline(always)]
    fn finish<T>(&self, written: Result<T>) -> Result<T> {
        written.inspect_err(|error| self.log.report_refusal(error))
    }

    /// Compaction normally restores the emergency segment for truncations. If a record stops
    /// it, the truncation of that record may use the one for compaction.
    fn last_resort<'w, T>(&self, request: Request<'w>, written: &Result<T>) -> Option<Request<'w>> {
        let helps = is_disk_full(written)
            && request.purpose == Purpose::Delete
            && self.removes_obstacle(request.writes);
        helps.then_some(Request { purpose: Purpose::Compact, ..request })
    }

    /// The error of the last background compaction, if it failed.
    pub(crate) fn compaction_failure(&self) -> Option<Arc<Error>> {
        self.compactor.failure()
    }

    pub(crate) fn close(&self) -> Result<()> {
        self.log.may_close()?;
        self.closing.store(true, Ordering::Relaxed);
        self.compactor.stop();
        self.log.close()
    }
}

impl Deref for OpenStreams {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.shared
    }
}

impl Drop for OpenStreams {
    fn drop(&mut self) {
        self.closing.store(true, Ordering::Relaxed);
        self.compactor.stop_on_drop(&self.shared.log);
    }
}

//! An open log of streams with its compactor, as the handles hold it.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::compaction::Compactor;
use crate::mutation::mutated;
use crate::streams::shared::{Shared, StreamCell};
use crate::streams::write::{Request, Write};
use crate::{Commit, Durability, Error, Purpose, Result};

/// Dropped, it stops the compactor.
#[derive(Debug)]
pub(crate) struct OpenStreams {
    shared: Arc<Shared>,
    compactor: Option<Compactor>,
}

impl OpenStreams {
    pub(crate) fn new(shared: Shared, compacts: bool) -> Result<OpenStreams> {
        let shared = Arc::new(shared);
        let compactor = compacts.then(|| Compactor::start(&shared)).transpose()?;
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

    /// As [`Shared::append_if_room`].
    pub(crate) fn append_if_room(
        &self,
        stream: &Arc<StreamCell>,
        data: &[u8],
        durability: Durability,
    ) -> Result<Option<(u64, Commit)>> {
        self.then_compact(self.shared.append_if_room(stream, data, durability))
    }

    /// As [`Shared::submit_async`].
    pub(crate) async fn submit_async(
        &self,
        writes: &[Write<'_>],
        durability: Durability,
    ) -> Result<(u64, Commit)> {
        let request = Request::new(writes, durability);
        let written = self.then_compact(self.shared.submit_async(request).await);
        match self.last_resort(request, &written) {
            Some(again) => self.then_make_room(self.shared.submit_async(again).await),
            None => written,
        }
    }

    fn with_last_resort<T>(
        &self,
        request: Request<'_>,
        write: impl Fn(&Shared, Request<'_>) -> Result<T>,
    ) -> Result<T> {
        let written = self.then_compact(write(&self.shared, request));
        match self.last_resort(request, &written) {
            Some(again) => self.then_make_room(write(&self.shared, again)),
            None => written,
        }
    }

    /// A small truncation takes more room than it frees, so these can use up their part of the
    /// reserve. The log would then be full for ever. So one that was refused may use the room of
    /// compaction, if that cannot go on without it.
    fn last_resort<'w, T>(&self, request: Request<'w>, written: &Result<T>) -> Option<Request<'w>> {
        let helps = matches!(written, Err(Error::NoSpace { .. }))
            && request.purpose == Purpose::Delete
            && self.lets_compaction_go_further(request.writes)
            && !mutated("streams_without_last_resort");
        helps.then_some(Request { purpose: Purpose::Compact, ..request })
    }

    fn then_make_room<T>(&self, written: Result<T>) -> Result<T> {
        self.note_shortage();
        self.then_compact(written)
    }

    fn note_shortage(&self) {
        self.needs_room.store(true, Ordering::Relaxed);
        self.may_have_space.store(true, Ordering::Release);
    }

    /// After a write: wakes the compactor if a compaction is due.
    #[inline(always)]
    fn then_compact<T>(&self, written: Result<T>) -> Result<T> {
        let is_full = matches!(written, Err(Error::NoSpace { .. }));
        if is_full {
            self.note_shortage();
        }
        let may_be_due = is_full || self.may_have_space.load(Ordering::Relaxed);
        if let Some(compactor) = self.compactor.as_ref().filter(|_| may_be_due) {
            compactor.wake_if_due(&*self.shared, written.as_ref().err());
        }
        written
    }

    /// The error of the last background compaction, if it failed.
    pub(crate) fn compaction_failure(&self) -> Option<Arc<Error>> {
        self.compactor.as_ref().and_then(Compactor::failure)
    }

    pub(crate) fn close(&self) -> Result<()> {
        self.log.may_close()?;
        self.closing.store(true, Ordering::Relaxed);
        if let Some(compactor) = &self.compactor {
            compactor.stop();
        }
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
        Compactor::end(&mut self.compactor, &self.shared.log);
    }
}

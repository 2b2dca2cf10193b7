//! An open log of streams with its compactor, as the handles hold it.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::compaction::Compactor;
use crate::streams::shared::Shared;
use crate::streams::write::Write;
use crate::{Commit, Durability, Error, Result};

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
        self.then_compact(self.shared.write(writes, durability))
    }

    /// As [`Shared::submit`].
    pub(crate) fn submit(
        &self,
        writes: &[Write<'_>],
        durability: Durability,
    ) -> Result<(u64, Commit)> {
        self.then_compact(self.shared.submit(writes, durability))
    }

    /// As [`Shared::submit_if_room`].
    pub(crate) fn submit_if_room(
        &self,
        writes: &[Write<'_>],
        durability: Durability,
    ) -> Result<Option<(u64, Commit)>> {
        self.then_compact(self.shared.submit_if_room(writes, durability))
    }

    /// As [`Shared::submit_async`].
    pub(crate) async fn submit_async(
        &self,
        writes: &[Write<'_>],
        durability: Durability,
    ) -> Result<(u64, Commit)> {
        self.then_compact(self.shared.submit_async(writes, durability).await)
    }

    /// After a write: wakes the compactor if a compaction is due.
    #[inline(always)]
    fn then_compact<T>(&self, written: Result<T>) -> Result<T> {
        if let Err(Error::NoSpace { .. }) = &written {
            self.needs_room.store(true, Ordering::Relaxed);
            self.may_have_space.store(true, Ordering::Release);
        }
        if let Some(compactor) = &self.compactor {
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

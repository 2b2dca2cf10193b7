//! Methods of the first release that were renamed since. Each is hidden, deprecated, and forwards
//! to its replacement. `CHANGELOG.md` lists the changes that have no such wrapper.
//!
//! Items that must be members of another module are declared there: `kv::Copied`,
//! `wal::segment::list_shard_segments`, and the variants `NewerVersion` in `format`.

#![allow(deprecated, reason = "the wrappers call each other")]

use std::cell::Cell;
use std::fmt;
use std::ops::RangeInclusive;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use crate::kv::{DataWal, WriteBatch};
use crate::wakers::may_block;
use crate::wal::{SignalEvent, WalHandle};
use crate::{Batch, Commit, Durability, Error, Log, Records, Result, Seq};

/// Marks each method as hidden and deprecated. The string is the deprecation note.
macro_rules! deprecated {
    ($($note:literal $method:item)*) => {$(
        #[doc(hidden)]
        #[deprecated(note = $note)]
        $method
    )*};
}

thread_local! {
    /// The size of the last record that `try_append` rejected on this thread. `ready` has no
    /// argument, but must wait until that record fits, or its caller would spin.
    static REJECTED_BYTES: Cell<usize> = const { Cell::new(0) };
}

impl Log {
    deprecated! {
        "use `at(durability).append(record)`"
        pub fn append_with(&self, record: impl AsRef<[u8]>, durability: Durability) -> Result<Seq> {
            self.at(durability).append(record)
        }

        "use `submit(record)`, then `Commit::wait`"
        pub fn append_commit(&self, record: impl AsRef<[u8]>) -> Result<Commit> {
            self.append_commit_with(record, self.durability())
        }

        "use `at(durability).submit(record)`, then `Commit::wait`"
        pub fn append_commit_with(
            &self,
            record: impl AsRef<[u8]>,
            durability: Durability,
        ) -> Result<Commit> {
            self.at(durability).append_placed(record)
        }

        "use `submit(record)`, then `Commit::wait`"
        pub fn append_then(
            &self,
            record: impl AsRef<[u8]>,
            admitted: impl FnOnce(&Commit),
        ) -> Result<Commit> {
            append_then(self, record, self.durability(), admitted)
        }

        "use `at(durability).submit(record)`, then `Commit::wait`"
        pub fn append_then_with(
            &self,
            record: impl AsRef<[u8]>,
            durability: Durability,
            admitted: impl FnOnce(&Commit),
        ) -> Result<Commit> {
            append_then(self, record, durability, admitted)
        }

        "use `at(durability).submit(record)`"
        pub fn append_async_with(
            &self,
            record: impl AsRef<[u8]>,
            durability: Durability,
        ) -> Result<Commit> {
            self.at(durability).submit(record)
        }

        "use `try_submit(record)`"
        pub fn try_append(&self, record: impl AsRef<[u8]>) -> Result<Commit> {
            self.try_append_with(record, self.durability())
        }

        "use `at(durability).try_submit(record)`"
        pub fn try_append_with(
            &self,
            record: impl AsRef<[u8]>,
            durability: Durability,
        ) -> Result<Commit> {
            // `ready` gives up its place on the wait list before the caller retries. If the retry
            // yielded to other waiters, two such callers would displace each other forever.
            let submitted = self.at(durability).try_submit_ahead(record.as_ref());
            let is_full = matches!(submitted, Err(Error::QueueFull));
            REJECTED_BYTES.set(if is_full { record.as_ref().len() } else { 0 });
            submitted
        }

        "use `reserve(bytes).await`, then `Permit::submit`"
        pub fn ready(&self) -> Ready<'_> {
            let bytes = REJECTED_BYTES.take();
            // The next `try_append` reports any error.
            let wait = Box::pin(async move { drop(self.reserve(bytes).await) });
            Ready { wait: Some(wait), must_yield: bytes > 0 }
        }

        "use `append(&batch)`, or `submit(&batch)` and `Commit::seqs`"
        pub fn append_batch(&self, batch: &Batch) -> Result<RangeInclusive<Seq>> {
            self.append_batch_with(batch, self.durability())
        }

        "use `at(durability).append(&batch)`"
        pub fn append_batch_with(
            &self,
            batch: &Batch,
            durability: Durability,
        ) -> Result<RangeInclusive<Seq>> {
            Ok(self.at(durability).append_placed(batch)?.seqs())
        }

        "use `submit(&batch)`"
        pub fn append_batch_async(&self, batch: &Batch) -> Result<Commit> {
            self.submit(batch)
        }

        "use `at(durability).submit(&batch)`"
        pub fn append_batch_async_with(
            &self,
            batch: &Batch,
            durability: Durability,
        ) -> Result<Commit> {
            self.at(durability).submit(batch)
        }

        "use `submit(&batch)`, then `Commit::wait`"
        pub fn append_batch_then(
            &self,
            batch: &Batch,
            admitted: impl FnOnce(&Commit),
        ) -> Result<Commit> {
            append_then(self, batch, self.durability(), admitted)
        }

        "use `at(durability).submit(&batch)`, then `Commit::wait`"
        pub fn append_batch_then_with(
            &self,
            batch: &Batch,
            durability: Durability,
            admitted: impl FnOnce(&Commit),
        ) -> Result<Commit> {
            append_then(self, batch, durability, admitted)
        }
    }
}

/// Appends, and shows the ticket to `on_admitted` before waiting. Unlike `submit` and `wait`, this
/// works on a simulated disk.
fn append_then(
    log: &Log,
    records: impl Records,
    durability: Durability,
    on_admitted: impl FnOnce(&Commit),
) -> Result<Commit> {
    may_block()?;
    // This thread must not lead: the callback may wait for the batch, or for a later one.
    let commit = log.at(durability).submit(records)?;
    on_admitted(&commit);
    log.wait_for(&commit)?;
    Ok(commit)
}

/// The future of `Log::ready`. It completes when `try_append` is worth another try.
#[doc(hidden)]
#[deprecated(note = "use `Log::reserve`")]
#[must_use = "a future does nothing until it is polled"]
pub struct Ready<'a> {
    /// `None` once it has completed.
    wait: Option<Pin<Box<dyn Future<Output = ()> + Send + Sync + 'a>>>,
    /// A permit can be available while `try_append` still fails, so a retry loop must let other
    /// tasks run.
    must_yield: bool,
}

impl Future for Ready<'_> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if std::mem::take(&mut self.must_yield) {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        if let Some(wait) = &mut self.wait {
            ready!(wait.as_mut().poll(context));
            self.wait = None;
        }
        Poll::Ready(())
    }
}

// It holds only a reference to the log and a place on its wait list.
impl UnwindSafe for Ready<'_> {}
impl RefUnwindSafe for Ready<'_> {}

impl fmt::Debug for Ready<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ready").finish_non_exhaustive()
    }
}

impl WalHandle {
    deprecated! {
        "use `append(events)`"
        pub fn append_batch(&self, events: &[SignalEvent]) -> Result<Vec<u64>> {
            self.append(events)
        }
    }
}

impl DataWal {
    deprecated! {
        "use `at(durability).put(key, value)`"
        pub fn put_with(
            &self,
            key: impl AsRef<[u8]>,
            value: impl AsRef<[u8]>,
            durability: Durability,
        ) -> Result<()> {
            self.at(durability).put(key, value)
        }

        "use `at(durability).delete(key)`"
        pub fn delete_with(&self, key: impl AsRef<[u8]>, durability: Durability) -> Result<bool> {
            self.at(durability).delete(key)
        }

        "use `at(durability).write(batch)`"
        pub fn write_with(&self, batch: &WriteBatch, durability: Durability) -> Result<()> {
            self.at(durability).write(batch)
        }
    }
}

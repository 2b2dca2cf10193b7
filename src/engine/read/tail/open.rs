//! Opens a tail of a log in this process, or of one in a directory.

use std::sync::Arc;

use super::source::Source;
use super::start::begin;
use super::{Tail, TailFrom};
use crate::engine::Log;
use crate::engine::catalog::segments::Segments;
use crate::engine::options::Builder;
#[cfg(doc)]
use crate::error::Error;
use crate::error::Result;

impl Log {
    /// Follows the log, starting at `from`. `next` blocks until the next record is durable. See
    /// [`Tail`].
    ///
    /// # Errors
    ///
    /// [`Error::Truncated`] if that record was truncated, [`Error::Closed`], [`Error::Poisoned`],
    /// [`Error::Forked`].
    pub fn tail(&self, from: impl Into<TailFrom>) -> Result<Tail> {
        self.shared().check()?;
        let from = from.into();
        loop {
            let mark = self.shared().truncations.mark();
            let left = Segments::Live(Arc::clone(&self.inner.shared)).left_since(mark);
            let durable = self.durable_seq().min(left);
            // In this order, or a `checkpoint_and_truncate` in between would look like a gap.
            let first = self.first_seq();
            let checkpoint = self.last_checkpoint().map(|last| last.seq);
            let next = begin(from, first, checkpoint, durable)?;
            let shared = Arc::clone(&self.inner.shared);
            let files = Arc::clone(&self.inner.files);
            let is_paced = self.as_writer().is_some();
            let source = Source::InProcess { shared, files, shard: self.options().shard, is_paced };
            let tail = Tail::new(source, next, self.recovery().kind)?;
            // Retry after a concurrent cut: new records could reuse numbers below `next`.
            if self.shared().truncations.mark() == mark {
                return Ok(tail);
            }
        }
    }
}

impl Builder {
    /// Follows a log that another process may be writing, including across restarts of the writer.
    /// It never blocks the writer, and changes no file. Of the builder's options, only the shard
    /// applies.
    ///
    /// The tail returns a record once the log's files prove that it is durable.
    /// [`Tail::written_seq`] shows whether records are waiting for that proof.
    ///
    /// The writer notices the tail within a second, and from then on shows it each durable record
    /// at once, in the file `state.durable`. That needs 64-bit Linux, both processes on one
    /// machine, and a free block. Otherwise the last batch appears with the next one, after an idle
    /// second, or when the log is closed. If the writer is killed, its last records can wait until
    /// the log is opened again.
    ///
    /// If the log is deleted, moved, replaced or restored from a backup, the tail ends with
    /// [`Error::Io`].
    ///
    /// On Linux, a waiting tail is woken by inotify and also polls once a second. On other systems,
    /// on network file systems, and when the inotify limit is reached, it polls ten times a second.
    /// All tails of a process share one inotify instance.
    ///
    /// A rollback of the log ends the tail with an error. It can go unnoticed only if it reuses the
    /// same inodes and, between two polls, the restored log overtakes the old one and truncates the
    /// tail's last batch.
    ///
    /// ```
    /// use ringwal::{Log, TailFrom};
    ///
    /// let dir = tempfile::tempdir()?;
    /// let dir = dir.path().join("log");
    /// let log = Log::open(&dir)?; // as a rule, in another process
    /// log.append("one")?;
    /// let mut tail = Log::builder(&dir).tail(TailFrom::First)?;
    /// log.append("two")?; // proves that the one before it is durable
    /// assert_eq!(tail.next().expect("a record")?.data(), b"one");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::NotALog`], [`Error::Truncated`], [`Error::Io`].
    pub fn tail(self, from: impl Into<TailFrom>) -> Result<Tail> {
        let storage = self.options.storage();
        Tail::of_files(storage, self.options.shard, from.into())
    }
}

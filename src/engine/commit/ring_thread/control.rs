//! Messages from the handles of a log to its ring thread.

use crate::error::Result;
use crate::io::LockGuard;
use crate::sync::channel::Sender;

#[derive(Debug)]
pub(crate) enum Control {
    /// Sync the records up to this sequence number, if it has been appended. The waiters on the
    /// watermark take care of later ones.
    WantDurable(u64),
    /// Write the records up to this sequence number without a delay.
    WantWritten(u64),
    /// Make all records durable, seal the active segment, and reply. The sender has frozen the
    /// queue.
    Quiesce(Sender<Result<()>>),
    /// Continue after this sequence number, with this count of tail truncations. The log is
    /// quiesced.
    Reset(u64, u64, Sender<()>),
    /// Write through the page cache, or with direct I/O again.
    Cache(bool),
    /// Remove the spares and exit. The log is quiesced and the queue has ended.
    Stop,
    /// Quiesce, stop, and then release the lock. Sent when the last handle is dropped on a thread
    /// that must not wait, such as the ring thread itself. The sender has frozen the queue.
    Abandon(Box<dyn LockGuard>),
}

//! A batch of the queue, and the records that go into it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::buf::AlignedBuf;
use crate::engine::commit::latch::Latch;
use crate::engine::commit::queue::capacity::{PermitBytes, Purpose};
use crate::error::Error;
use crate::io::FileId;

/// A batch that takes or took records.
#[derive(Debug)]
pub(crate) struct QueuedBatch {
    pub(crate) buf: AlignedBuf,
    /// The heads of its records, for the digest.
    pub(crate) heads: Vec<u8>,
    /// Header and payload so far.
    pub(crate) end: usize,
    pub(crate) records: u32,
    /// Appends that brought them.
    pub(crate) appends: u32,
    /// Of those, the ones whose threads wait.
    pub(crate) waiters: u32,
    pub(crate) first_seq: u64,
    /// Some record of it asked for stable storage.
    pub(crate) sync: bool,
    pub(crate) opened: Instant,
    pub(crate) latch: Arc<Latch>,
    /// The segment, by file and by first sequence number.
    pub(crate) file: FileId,
    pub(crate) segment: u64,
    /// Where the batch begins in the segment.
    pub(crate) offset: u64,
    pub(super) limit: usize,
    pub(crate) is_closed: bool,
    /// One of its appenders was called to commit it.
    pub(crate) is_called: bool,
}

impl QueuedBatch {
    pub(crate) fn last_seq(&self) -> u64 {
        self.first_seq + u64::from(self.records) - 1
    }
}

/// A batch that came back from the disk, written or not.
#[derive(Debug)]
pub(crate) struct Finished {
    pub(crate) appends: u32,
    pub(crate) waiters: u32,
    pub(crate) took: Duration,
    /// `None` if the io has lost it.
    pub(crate) buf: Option<AlignedBuf>,
    pub(crate) heads: Vec<u8>,
}

/// An arrival as the queue sees it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival<'a> {
    pub(crate) records: u32,
    /// The heads of the records, which the payload has as well.
    pub(crate) heads: &'a [u8],
    /// Payload, with the heads of the records.
    pub(crate) bytes: usize,
    /// It asks for stable storage.
    pub(crate) sync: bool,
    /// Its thread waits for the acknowledgement, so it may just as well work for it.
    pub(crate) waits: bool,
    /// Its ticket in the line of those who wait for room.
    pub(crate) ticket: Option<u64>,
    /// The room that a permit holds for it.
    pub(crate) room: Option<PermitBytes>,
    /// What it is for.
    pub(crate) purpose: Purpose,
}

/// Why records were not taken.
#[derive(Debug)]
pub(crate) enum Blocked {
    /// Memory is used up, or the log stands still for a moment.
    Capacity,
    /// No prepared segment has room; one has been asked for, and the driver must be woken.
    Segment,
    /// There are no sequence numbers left for them, and there never will be.
    Numbers,
    /// For good.
    Ended(Ended),
}

/// Why the queue takes nothing any more.
#[derive(Clone, Debug)]
pub(crate) enum Ended {
    Closed,
    Poisoned(Arc<Error>),
}

impl From<Ended> for Error {
    fn from(ended: Ended) -> Error {
        match ended {
            Ended::Closed => Error::Closed,
            Ended::Poisoned(cause) => Error::Poisoned(cause),
        }
    }
}

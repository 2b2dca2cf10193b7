//! The operations of an [`IoQueue`](crate::io::IoQueue), their completions, and the strategies.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use crate::buf::AlignedBuf;
use crate::error::Result;
use crate::io::emergency::{Cover, EmergencyFiles};

/// The engine's id for an open file of an `IoQueue`.
pub type FileId = u64;

/// The preallocation mode: how a segment's blocks are allocated before its first write.
///
/// In every mode new blocks read as zeros, and a recycled file keeps its blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[doc(alias = "preallocation")]
pub enum Blocks {
    /// Prefill: write zeros and sync them, so that commits only overwrite and need no metadata
    /// sync. This suits a log that is idle before its first burst. It applies to the first segment
    /// and the initial spares; later segments are [`Reserved`](Self::Reserved), because writing
    /// zeros would slow down concurrent commits.
    #[doc(alias = "prefill")]
    Written,
    /// Preallocate with `fallocate`, which is fast. The first write to such a block also needs a
    /// metadata sync, so a small batch appends zeros to initialize blocks for the next batches.
    /// Falls back to [`Written`](Self::Written) if the file system has no `fallocate`.
    #[doc(alias = "fallocate")]
    Reserved,
    /// No preallocation: the file grows with each write. Stores, streams and state machines still
    /// reserve the space of a segment, unless the disk is known to have plenty.
    #[doc(alias = "no_preallocation")]
    AsTheyCome,
}

/// An operation for an `IoQueue`.
#[derive(Debug)]
pub enum Op {
    /// Writes `buf[..len]` at `offset`. With direct I/O, both `len` and `offset` are multiples of
    /// the backend's unit. With `sync`, it completes once the bytes are durable.
    Write {
        /// An open file.
        file: FileId,
        /// The offset in the file, in bytes.
        offset: u64,
        /// The bytes; the completion returns the buffer.
        buf: AlignedBuf,
        /// How many bytes of the buffer to write.
        len: usize,
        /// How to make the bytes durable; `None` leaves that to a later [`Op::Sync`].
        sync: Option<Strategy>,
    },
    /// Makes every completed write to the file durable.
    Sync {
        /// An open file.
        file: FileId,
    },
    /// Creates, renames, seals or removes a file, concurrently with writes.
    File(FileOp),
}

/// An operation on a file off the commit path.
#[derive(Clone, Debug)]
pub enum FileOp {
    /// Prepares a spare segment called `name`, recycling the file `reuse` if given, and opens it as
    /// `file`. A failure leaves no file called `name`.
    Prepare {
        /// The id of the file in later operations.
        file: FileId,
        /// The name of the spare.
        name: String,
        /// A retired file to rename instead of creating a new one.
        reuse: Option<String>,
        /// Its length.
        bytes: u64,
        /// How its blocks are allocated.
        blocks: Blocks,
    },
    /// Gives an open spare its segment name, durably.
    Install {
        /// The open file.
        file: FileId,
        /// Its current name.
        from: String,
        /// Its new name.
        to: String,
    },
    /// Shortens an open segment to `bytes` and closes it.
    Seal {
        /// The open file.
        file: FileId,
        /// Its name.
        name: String,
        /// Its final length.
        bytes: u64,
        /// Whether that length must be durable when the operation completes.
        sync: bool,
    },
    /// Closes and removes a spare that is no longer needed.
    Discard {
        /// The open file.
        file: FileId,
        /// Its name.
        name: String,
    },
    /// Sizes a log's emergency files. Fails if the disk is too full for `next`.
    Fill {
        /// The files.
        files: Arc<EmergencyFiles>,
        /// What they must cover at least.
        now: Cover,
        /// What they must cover with the next spare.
        next: Cover,
        /// Spares to remove first.
        remove: Vec<String>,
    },
    /// Renames a closed file, durably.
    Rename {
        /// Its current name.
        from: String,
        /// Its new name.
        to: String,
    },
}

impl FileOp {
    /// The file that the operation closes.
    pub(crate) fn closes(&self) -> Option<FileId> {
        match self {
            FileOp::Seal { file, .. } | FileOp::Discard { file, .. } => Some(*file),
            FileOp::Prepare { .. }
            | FileOp::Install { .. }
            | FileOp::Fill { .. }
            | FileOp::Rename { .. } => None,
        }
    }
}

impl From<FileOp> for Op {
    fn from(op: FileOp) -> Op {
        Op::File(op)
    }
}

/// The result of an operation.
#[derive(Debug)]
pub struct Completion {
    /// The token that the operation was submitted with.
    pub token: u64,
    /// Success, or the root cause of the failure rather than a resulting cancellation.
    pub result: Result<()>,
    /// The buffer of a write.
    pub buf: Option<AlignedBuf>,
    /// The duration of the sync, if it was a separate call after the write.
    pub synced_in: Option<Duration>,
    /// The range of a prepared spare that is allocated but unwritten.
    pub never_written: Option<Range<u64>>,
}

impl Completion {
    /// A completion without the optional details.
    pub(crate) fn new(token: u64, result: Result<()>, buf: Option<AlignedBuf>) -> Completion {
        Completion { token, result, buf, synced_in: None, never_written: None }
    }
}

/// The sync method: how a batch becomes durable.
///
/// The fastest one depends on the drive, the file system, the number of appenders and the load on
/// the machine.
///
/// - `linked` is the default. The ring thread does not block, and up to `queue_depth` writes are in
///   flight.
/// - `write-then-sync` needs no kernel worker for the sync, and has one write in flight.
/// - `dsync` is fastest without a volatile drive cache, but slow when all CPUs are in use. Up to
///   `queue_depth` writes are in flight. It is available only where it is known to be safe: ext4
///   with preallocation, XFS, f2fs, tmpfs and ramfs.
///
/// The log chooses once, at open: `linked`, unless it measures that `write-then-sync` is clearly
/// faster. It uses `dsync` only on request, or if the kernel refuses the other two, because a
/// measurement at open cannot foresee its slowdown under CPU load.
///
/// Without direct I/O, only one sync is in flight, whatever the strategy. A log with dense segments
/// uses none of these: it writes to the page cache, and syncs separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
#[doc(alias = "sync_method")]
pub enum Strategy {
    /// An io_uring write linked to an fdatasync, in one submission.
    LinkedFsync,
    /// One write with `RWF_DSYNC`. Cheap if the drive has no volatile cache or supports FUA.
    Dsync,
    /// A write, followed by a blocking fdatasync on the thread that owns the queue. The only
    /// strategy of the std backend.
    WriteThenSync,
}

impl Strategy {
    /// All strategies.
    pub const ALL: [Strategy; 3] =
        [Strategy::LinkedFsync, Strategy::Dsync, Strategy::WriteThenSync];

    /// Whether the sync covers all completed writes of the file, not only its own.
    pub fn syncs_file(self) -> bool {
        self != Strategy::Dsync
    }

    /// The name in command-line options and messages.
    pub fn name(self) -> &'static str {
        match self {
            Strategy::LinkedFsync => "linked",
            Strategy::Dsync => "dsync",
            Strategy::WriteThenSync => "write-then-sync",
        }
    }
}

impl fmt::Display for Strategy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

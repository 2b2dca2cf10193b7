//! [`SimFault`]: the faults of a simulated disk, and their scheduling.

use std::fmt;
use std::io;

use crate::sys::NO_DESCRIPTOR;

/// An injected fault. Schedule it with [`SimDisk::fail_at`](super::SimDisk::fail_at) or
/// [`SimDisk::fail_from`](super::SimDisk::fail_from).
///
/// No fault loses an acknowledged record. The last three corrupt reads, which a log detects where
/// that is possible; see the [module](super). Short and cancelled requests poison a simulated log,
/// whereas the io_uring backend first redoes them.
///
/// ```
/// use ringwal::{Error, Log, SimDisk, SimFault};
///
/// let disk = SimDisk::new(1);
/// let log = Log::builder("sim").segment_bytes(65_536).disk(&disk).open()?;
/// disk.fail_at(0, SimFault::CutChain);
/// let error = log.append("written, and its sync never ran").unwrap_err();
/// assert!(matches!(error, Error::Poisoned(_)));
/// assert_eq!(disk.struck().len(), 1);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum SimFault {
    /// Any call fails with this errno. After a failed write or sync, the affected bytes are as
    /// after a power cut, although later syncs succeed. A blocking write that fails for lack of
    /// space writes nothing.
    Errno(i32),
    /// A call that needs a descriptor fails with "too many open files". Once a log is open, no step
    /// towards an acknowledgement may need one.
    NoDescriptor,
    /// The power goes out in the middle of any call.
    PowerCut,
    /// A short write: only a prefix is written.
    ShortWrite,
    /// A write or a sync of the commit path is cancelled before it begins.
    Cancelled,
    /// A write completes, and the sync that is linked to it is cancelled.
    CutChain,
    /// `io_uring_enter` returns this errno. `EAGAIN`, `EBUSY` and `EINTR` are harmless unless they
    /// persist; any other error fails the queue.
    Enter(i32),
    /// Bit rot: a read returns one sector with a bit, a part or all of it corrupted. If this fault
    /// or one of the next two is permanent, it lasts until the sector is rewritten.
    RottenRead,
    /// A read returns one sector as it was before its last write.
    StaleRead,
    /// A read returns one sector from another offset or file.
    MisdirectedRead,
}

impl SimFault {
    /// Whether the fault is a read that returns wrong bytes.
    pub fn is_of_read(self) -> bool {
        matches!(self, SimFault::RottenRead | SimFault::StaleRead | SimFault::MisdirectedRead)
    }

    /// Whether the fault applies to such a call.
    fn hits(self, call: Call) -> bool {
        match self {
            SimFault::Errno(_) | SimFault::PowerCut => call != Call::Enter,
            SimFault::NoDescriptor => call == Call::Open,
            SimFault::ShortWrite => matches!(call, Call::Write | Call::QueueWrite),
            SimFault::Cancelled => matches!(call, Call::QueueWrite | Call::QueueSync),
            SimFault::CutChain => call == Call::LinkedSync,
            SimFault::Enter(_) => call == Call::Enter,
            SimFault::RottenRead | SimFault::StaleRead | SimFault::MisdirectedRead => {
                call == Call::Read
            }
        }
    }

    /// The error of the call.
    pub(super) fn error(self) -> io::Error {
        match self {
            SimFault::Errno(errno) | SimFault::Enter(errno) => io::Error::from_raw_os_error(errno),
            SimFault::NoDescriptor => io::Error::from_raw_os_error(NO_DESCRIPTOR),
            SimFault::PowerCut => io::Error::other("the power went out"),
            SimFault::ShortWrite => {
                io::Error::new(io::ErrorKind::WriteZero, "only a part of the bytes was written")
            }
            SimFault::Cancelled => io::Error::other("the operation was cancelled"),
            SimFault::CutChain => io::Error::other("the sync after the write was cancelled"),
            read => io::Error::other(read.to_string()),
        }
    }
}

impl fmt::Display for SimFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SimFault::Errno(errno) => write!(f, "errno {errno}"),
            SimFault::NoDescriptor => f.write_str("no descriptor"),
            SimFault::PowerCut => f.write_str("power cut"),
            SimFault::ShortWrite => f.write_str("short write"),
            SimFault::Cancelled => f.write_str("cancelled"),
            SimFault::CutChain => f.write_str("cut chain"),
            SimFault::Enter(errno) => write!(f, "errno {errno} from enter"),
            SimFault::RottenRead => f.write_str("rotten read"),
            SimFault::StaleRead => f.write_str("stale read"),
            SimFault::MisdirectedRead => f.write_str("misdirected read"),
        }
    }
}

/// The classes of calls that faults distinguish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Call {
    /// A call that takes a descriptor.
    Open,
    /// A read that returns bytes.
    Read,
    /// A blocking write.
    Write,
    QueueWrite,
    QueueSync,
    /// The sync that is linked to a write.
    LinkedSync,
    Enter,
    Other,
}

/// A scheduled fault.
#[derive(Clone, Copy, Debug)]
pub(super) struct PlannedFault {
    fault: SimFault,
    /// The number of applicable calls still to skip.
    left: u64,
    for_good: bool,
}

/// A fault that triggered.
#[derive(Clone, Copy, Debug)]
pub(super) struct Struck {
    pub(super) fault: SimFault,
    pub(super) for_good: bool,
}

/// The scheduled faults, and one line for each that triggered.
#[derive(Clone, Debug, Default)]
pub(super) struct PlannedFaults {
    plans: Vec<PlannedFault>,
    pub(super) struck: Vec<String>,
}

impl PlannedFaults {
    pub(super) fn add(&mut self, left: u64, fault: SimFault, for_good: bool) {
        self.plans.push(PlannedFault { fault, left, for_good });
    }

    pub(super) fn clear(&mut self) {
        self.plans.clear();
    }

    /// The fault that triggers on this call. If several do, the oldest wins.
    pub(super) fn strike(&mut self, call: Call, what: impl Fn() -> String) -> Option<Struck> {
        let mut struck = None;
        self.plans.retain_mut(|plan| {
            if !plan.fault.hits(call) {
                return true;
            }
            if plan.left > 0 {
                plan.left -= 1;
                return true;
            }
            if struck.is_some() {
                // Defer this fault to the next call.
                return true;
            }
            struck = Some(Struck { fault: plan.fault, for_good: plan.for_good });
            // A permanent read fault is stored in the file, for that sector only.
            plan.for_good && !plan.fault.is_of_read()
        });
        let struck = struck?;
        self.struck.push(format!("{}: {}", what(), struck.fault));
        Some(struck)
    }
}

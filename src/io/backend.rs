//! Backend options, and the report on the chosen backend.

use std::fmt;
use std::fs::File;
use std::io;
use std::time::Duration;

use crate::filesystem::Filesystem;
use crate::io::{Blocks, Strategy};

/// The I/O backend of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum BackendKind {
    /// io_uring if it works in the log's directory, otherwise std.
    #[default]
    Auto,
    /// io_uring. Opening the log fails if it is unavailable.
    Uring,
    /// Blocking system calls, on every platform.
    Std,
}

impl fmt::Display for BackendKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            BackendKind::Auto => "auto",
            BackendKind::Uring => "io_uring",
            BackendKind::Std => "std",
        })
    }
}

/// The options of `open_queue`.
#[derive(Clone, Debug)]
pub struct QueueOptions {
    /// The backend to use.
    pub kind: BackendKind,
    /// How batches become durable; `None` chooses by measurement.
    pub strategy: Option<Strategy>,
    /// Whether to use direct I/O where it works.
    pub direct_io: bool,
    /// The maximum number of writes in flight.
    pub depth: usize,
    /// How the blocks of spares are allocated. `None` is [`Blocks::Reserved`], or
    /// [`Blocks::AsTheyCome`] if the file system copies on write.
    pub blocks: Option<Blocks>,
    /// The CPU of the kernel's workers. The process must be allowed to use it.
    pub ring_cpu: Option<usize>,
    /// Whether to look for the disk's CPU, if `ring_cpu` is `None`.
    pub auto_pin: bool,
}

impl Default for QueueOptions {
    fn default() -> QueueOptions {
        QueueOptions {
            kind: BackendKind::Auto,
            strategy: None,
            direct_io: true,
            depth: 4,
            blocks: None,
            ring_cpu: None,
            auto_pin: true,
        }
    }
}

impl QueueOptions {
    /// The preallocation mode to use, given whether the file system is copy-on-write.
    pub(crate) fn blocks_on(&self, copy_on_write: bool) -> Blocks {
        let best = if copy_on_write { Blocks::AsTheyCome } else { Blocks::Reserved };
        self.blocks.unwrap_or(best)
    }
}

/// Whether segments are preallocated.
pub(crate) fn fills(blocks: Blocks) -> bool {
    blocks != Blocks::AsTheyCome
}

/// The backend that a log uses, and why it was chosen.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Backend {
    /// The backend in use; never [`BackendKind::Auto`].
    pub kind: BackendKind,
    /// How batches become durable. With dense segments, syncs are separate from writes instead.
    pub strategy: Strategy,
    /// Whether writes bypass the page cache. That can change
    /// [while another process follows the log](crate::manual::tuning#readers-in-another-process).
    ///
    /// The log does not switch to the page cache in these cases:
    ///
    /// - You have set `direct_io`.
    /// - The system is not 64-bit Linux.
    /// - The log writes more than 128 MiB/s, the file system is not ext4 or XFS, or its blocks or
    ///   the system's pages are larger than the unit of direct I/O. If the reader's reads then fill
    ///   the volume's bandwidth, open the log with `direct_io(false)`, on the standby's machine
    ///   too.
    /// - On XFS with Linux 5.18 to 6.5, buffered writes could rewrite durable blocks.
    ///
    /// A tail from a `Builder` in the writer's own process reads from the disk, and causes no
    /// switch.
    pub direct_io: bool,
    /// Whether its direct writes could go through the page cache without touching other blocks.
    pub(crate) may_cache: bool,
    /// The size of a block, in bytes. No write touches a block that has a durable record, and only
    /// the batches of a `Written` log share one.
    pub unit_bytes: u64,
    /// How segments are preallocated.
    pub blocks: Blocks,
    /// Whether segments are preallocated at all: false only for [`Blocks::AsTheyCome`].
    #[doc(alias = "preallocate")]
    pub fill: bool,
    /// Whether the file system is copy-on-write, so that even an overwrite needs free space.
    pub copy_on_write: bool,
    /// The file system's name.
    pub filesystem: String,
    /// Whether a server stores the files, as with NFS or FUSE.
    pub(crate) is_remote: bool,
    /// A description of the io_uring setup flags; empty for the std backend.
    pub ring_flags: String,
    /// The features that were tried and are unavailable.
    pub refused: Vec<Refusal>,
    /// Known reasons why syncs do not make records durable in this directory: a file system in
    /// memory, or one of the mount options `volatile`, `fsync=volatile`, `nobarrier`, `barrier=0`,
    /// `barrier=none`, `fsync_mode=nobarrier`, `checkpoint=disable`, `journal_flush_disabled` and
    /// `nostrictsync`. An overlay is reported if it appears to be in memory, and ext4 if it has
    /// `fast_commit` or `journal_async_commit`, or has no journal and the kernel is not known to
    /// sync it correctly. Detected only on Linux, with `/proc` mounted; the
    /// [manual](crate::manual::file_systems#mounts-that-ignore-syncs) lists what goes unnoticed.
    pub warnings: Vec<String>,
    /// Why the log's lock may not keep out a second writer: a bind mount of Docker Desktop, gVisor,
    /// BeeGFS, 9p, FUSE, SMB before Linux 5.5, or one of the mount options `nolock`,
    /// `local_lock=all`, `local_lock=flock`, `nobrl`, `localflock` and `localflocks`. Detected only
    /// on Linux, with `/proc` mounted.
    ///
    /// BeeGFS keeps locks local by default, 9p if its server is QEMU, and FUSE unless its server
    /// implements locks.
    pub lock_warning: Option<String>,
    /// The median latency of a small durable write, for each strategy that was measured.
    pub measured: Vec<(Strategy, Duration)>,
    /// Why this strategy was chosen.
    pub reason: String,
    /// The CPU that was chosen for commits at the open; see [`auto_pin`](crate::Builder::auto_pin).
    pub cpu: Option<usize>,
    /// Which threads use [`cpu`](Backend::cpu) and why, or why there is none.
    pub pinning: String,
}

impl Backend {
    /// A backend with buffered writes and write-then-sync, which work on every file system.
    pub(crate) fn plain(kind: BackendKind, on: &Filesystem, blocks: Blocks, why: &str) -> Backend {
        Backend {
            kind,
            strategy: Strategy::WriteThenSync,
            direct_io: false,
            may_cache: on.writes_back_exactly,
            unit_bytes: on.cached_unit(),
            blocks,
            fill: fills(blocks),
            copy_on_write: on.copy_on_write,
            filesystem: on.name.clone(),
            is_remote: on.is_remote,
            ring_flags: String::new(),
            refused: Vec::new(),
            warnings: on.warnings.clone(),
            lock_warning: on.lock_warning.clone(),
            measured: Vec::new(),
            reason: why.to_owned(),
            cpu: None,
            pinning: "none, because only io_uring gains from it".to_owned(),
        }
    }

    /// Adds the warnings that only a sync in `dir` has made visible: ext4 shows `fast_commit` once
    /// it has used the feature.
    pub(crate) fn add_warnings_after_sync(&mut self, dir: Option<&File>) {
        if self.filesystem != "ext4" {
            return;
        }
        // The earlier warnings stay, because a lack of descriptors can hide them now.
        for warning in Filesystem::of(dir).warnings {
            if !self.warnings.contains(&warning) {
                self.warnings.push(warning);
            }
        }
    }

    /// The same with direct writes of `unit` bytes, if that is given.
    #[cfg(target_os = "linux")]
    pub(crate) fn with_direct_io(self, unit: Option<u64>) -> Backend {
        let Some(unit_bytes) = unit else { return self };
        let may_cache = self.may_cache && unit_bytes.is_multiple_of(self.unit_bytes);
        Backend { direct_io: true, may_cache, unit_bytes, ..self }
    }
}

/// A feature that is unavailable, such as io_uring or direct I/O, and the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Refusal {
    /// The step that was tried.
    pub step: String,
    /// The errno, if there was one.
    pub errno: Option<i32>,
    /// The error message.
    pub message: String,
    /// What the user can do about it; may be empty.
    pub advice: String,
}

impl Refusal {
    pub(crate) fn new(step: impl Into<String>, error: &io::Error, advice: String) -> Refusal {
        let step = step.into();
        let message = error.to_string();
        Refusal { step, errno: error.raw_os_error(), message, advice }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} was refused: {}", self.step, self.message)?;
        if !self.advice.is_empty() {
            write!(f, "; {}", self.advice)?;
        }
        Ok(())
    }
}

impl fmt::Display for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "backend: {}", self.kind)?;
        if !self.ring_flags.is_empty() {
            write!(f, " ({})", self.ring_flags)?;
        }
        write!(f, "\nstrategy: {}, {}", self.strategy, self.reason)?;
        for (strategy, median) in &self.measured {
            write!(f, "\n  measured {strategy}: {:.0} us", median.as_secs_f64() * 1e6)?;
        }
        write!(f, "\npinning: {}", self.pinning)?;
        let direct = if self.direct_io { "yes" } else { "no, buffered" };
        write!(f, "\ndirect I/O: {direct}; unit {} bytes", self.unit_bytes)?;
        let blocks = match self.blocks {
            Blocks::Written => "segments are prefilled with zeros",
            Blocks::Reserved => "segments are preallocated",
            Blocks::AsTheyCome => "segments are not preallocated",
        };
        write!(f, "\nfile system: {}; {blocks}", self.filesystem)?;
        for refusal in &self.refused {
            write!(f, "\n{refusal}")?;
        }
        for warning in self.warnings.iter().chain(&self.lock_warning) {
            write!(f, "\nwarning: {warning}")?;
        }
        Ok(())
    }
}

//! The backend probe: sets up a ring, writes a test file in the log's directory, and times each
//! strategy unless the disk is slow.
//!
//! The file is prefilled with zeros, so that the probe measures overwrites, as commits are. The
//! file is always removed.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use advice::advice;
use strategies::{Choice, TimedWrites, choose, wanted};

use crate::error::{Error, Result};
use crate::filesystem::Filesystem;
use crate::io::backend::{Refusal, fills};
use crate::io::refuse::{RefuseAt, refused_by_test};
use crate::io::uring::{SetupRefused, UringQueue, open_for_commits};
use crate::io::{
    Access, AlignedBuf, BUF_ALIGN, Backend, BackendKind, Blocks, FileId, IoQueue, Op, QueueOptions,
    Storage, Strategy,
};
use crate::sys;

mod advice;
mod strategies;

/// An io_uring queue and its report, or `None` with the reasons in `refused`.
///
/// # Errors
///
/// The storage's error if the test file cannot be created.
pub(super) fn uring(
    storage: &Arc<dyn Storage>,
    options: &QueueOptions,
    worker_cpu: Option<usize>,
    filesystem: &Filesystem,
    blocks: Blocks,
    name: &str,
    refused: &mut Vec<Refusal>,
) -> Result<Option<(Box<dyn IoQueue>, Backend)>> {
    let fill = fills(blocks);
    let wanted = wanted(options.strategy, filesystem, fill, refused);
    let file = match ProbeFile::new(storage, name, options, filesystem, refused) {
        Ok(file) => file,
        // The probe is optional, so a lack of space or descriptors does not fail the open.
        Err(error) if error.is_shortage() => {
            let advice = "free disk space or descriptors, then reopen the log".to_owned();
            refused.push(Refusal::new("the test file for io_uring", &io_error(error), advice));
            return Ok(without_probe(storage, options, worker_cpu, filesystem, blocks, refused));
        }
        Err(error) => return Err(error),
    };
    let mut unit = file.unit;
    let trial = Trial { wanted: &wanted, name, unit, synced_in: file.synced_in };
    let mut found = attempt(storage, options, worker_cpu, trial, refused);
    if found.is_none() && unit.take().is_some() && only_direct_was_refused(refused) {
        found = attempt(storage, options, worker_cpu, Trial { unit: None, ..trial }, refused);
    }
    drop(file);
    let Some((queue, Choice { strategy, measured, reason })) = found else { return Ok(None) };
    let backend = Backend {
        strategy,
        direct_io: unit.is_some(),
        unit_bytes: unit.unwrap_or_else(|| filesystem.cached_unit()),
        ring_flags: queue.ring_flags(),
        measured,
        ..Backend::plain(BackendKind::Uring, filesystem, blocks, &reason)
    };
    Ok(Some((Box::new(queue), backend)))
}

/// Chooses without a test file. Returns `None`, meaning std, unless io_uring is required; then the
/// ring uses buffered writes with linked syncs, which work everywhere.
fn without_probe(
    storage: &Arc<dyn Storage>,
    options: &QueueOptions,
    worker_cpu: Option<usize>,
    filesystem: &Filesystem,
    blocks: Blocks,
    refused: &mut Vec<Refusal>,
) -> Option<(Box<dyn IoQueue>, Backend)> {
    if options.kind != BackendKind::Uring {
        return None;
    }
    let queue = new_queue(storage, options, worker_cpu, false, refused)?;
    let reason = "because the test file could not be created";
    let backend = Backend::plain(BackendKind::Uring, filesystem, blocks, reason);
    let strategy = Strategy::LinkedFsync;
    let backend = Backend { strategy, ring_flags: queue.ring_flags(), ..backend };
    Some((Box::new(queue), backend))
}

fn new_queue(
    storage: &Arc<dyn Storage>,
    options: &QueueOptions,
    worker_cpu: Option<usize>,
    direct: bool,
    refused: &mut Vec<Refusal>,
) -> Option<UringQueue> {
    let queue = match UringQueue::new(storage.clone(), options.depth, direct) {
        Ok(queue) => queue,
        Err(SetupRefused { step, source }) => {
            refused.push(Refusal::new(step, &source, advice(&source)));
            return None;
        }
    };
    // This must precede the first sync, because the kernel does not move a worker that exists.
    if let Some(cpu) = worker_cpu
        && let Err(error) = queue.pin_workers(cpu)
    {
        let advice = "it needs Linux 5.14; only the ring thread is pinned".to_owned();
        refused.push(Refusal::new("pinning the io_uring workers", &error, advice));
    }
    Some(queue)
}

/// The reason why a ring cannot be set up, if any. Touches no file.
pub(super) fn set_up_refusal(storage: &Arc<dyn Storage>) -> Option<Refusal> {
    let SetupRefused { step, source } = UringQueue::new(storage.clone(), 1, false).err()?;
    Some(Refusal::new(step, &source, advice(&source)))
}

/// A file of zeros that is removed on drop.
struct ProbeFile<'a> {
    storage: &'a Arc<dyn Storage>,
    name: &'a str,
    /// The alignment of direct I/O, if that is wanted and works.
    unit: Option<u64>,
    /// How long the blocking sync of the zeros took.
    synced_in: Duration,
}

impl<'a> ProbeFile<'a> {
    fn new(
        storage: &'a Arc<dyn Storage>,
        name: &'a str,
        options: &QueueOptions,
        filesystem: &Filesystem,
        refused: &mut Vec<Refusal>,
    ) -> Result<ProbeFile<'a>> {
        // A crash may have left this file. If it cannot be removed, creating it reports the error.
        let _absent = storage.remove(name);
        let file = storage.open(name, Access::Create)?;
        let mut probe = ProbeFile { storage, name, unit: None, synced_in: Duration::ZERO };
        if options.direct_io {
            match fill_direct(storage, filesystem, name) {
                Ok(unit) => probe.unit = Some(unit),
                Err((error, advice)) => {
                    // If this fails too, as on a full disk, direct I/O was not the cause.
                    file.write_zeros(0, PROBE_BYTES)?;
                    refused.push(Refusal::new("direct I/O", &error, advice));
                }
            }
        } else {
            file.write_zeros(0, PROBE_BYTES)?;
        }
        let started = Instant::now();
        file.sync()?;
        probe.synced_in = started.elapsed();
        Ok(probe)
    }
}

impl Drop for ProbeFile<'_> {
    fn drop(&mut self) {
        // A leftover has the name of a spare, so the next open removes it.
        let _leftover = self.storage.remove(self.name);
    }
}

/// Zero-fills the test file with direct I/O. Returns its alignment, or an error with advice.
fn fill_direct(
    storage: &Arc<dyn Storage>,
    filesystem: &Filesystem,
    name: &str,
) -> std::result::Result<u64, (Arc<io::Error>, String)> {
    let buffered = "writes use the page cache and are equally durable".to_owned();
    let unsupported =
        |why: String| (io::Error::new(io::ErrorKind::Unsupported, why).into(), buffered.clone());
    if let Some(source) = refused_by_test(RefuseAt::DirectWrite) {
        return Err((source.into(), buffered));
    }
    let file = match open_for_commits(&**storage, name, true) {
        Ok(file) => file,
        Err(Error::Io { source, .. }) => return Err((source, buffered)),
        Err(other) => return Err(unsupported(other.to_string())),
    };
    let mut unit = BUF_ALIGN as u64;
    match sys::direct_alignment(&file) {
        _ if filesystem.copy_on_write => {
            return Err(unsupported(format!("{} is copy-on-write", filesystem.name)));
        }
        Some(known) if known.offset == 0 || known.mem == 0 => {
            return Err(unsupported(format!("{} does not support it here", filesystem.name)));
        }
        Some(known) if known.mem as usize > BUF_ALIGN => {
            let why = format!("it needs memory aligned to {} bytes", known.mem);
            return Err(unsupported(why));
        }
        Some(known) => unit = unit.max(u64::from(known.offset)),
        None if filesystem.direct_known => {}
        None => {
            return Err(unsupported(format!(
                "{} does not report the required alignment",
                filesystem.name
            )));
        }
    }
    if unit > PROBE_BYTES / 2 {
        return Err(unsupported(format!("its unit of {unit} bytes is too large")));
    }
    let zeros = AlignedBuf::zeroed(PROBE_BYTES as usize);
    std::os::unix::fs::FileExt::write_all_at(&file, &zeros, 0)
        .map_err(|source| (source.into(), buffered.clone()))?;
    Ok(unit)
}

/// The strategies to try on the test file `name`.
#[derive(Clone, Copy)]
struct Trial<'a> {
    wanted: &'a [Strategy],
    name: &'a str,
    /// The alignment of direct I/O; `None` for buffered writes.
    unit: Option<u64>,
    /// See [`ProbeFile::synced_in`].
    synced_in: Duration,
}

/// Sets up a ring, and chooses a strategy that works on it.
fn attempt(
    storage: &Arc<dyn Storage>,
    options: &QueueOptions,
    worker_cpu: Option<usize>,
    Trial { wanted, name, unit, synced_in }: Trial<'_>,
    refused: &mut Vec<Refusal>,
) -> Option<(UringQueue, Choice)> {
    let mut queue = new_queue(storage, options, worker_cpu, unit.is_some(), refused)?;
    let mut refuse =
        |step: String, source: &io::Error| refused.push(Refusal::new(step, source, advice(source)));
    match open_for_commits(&**storage, name, unit.is_some()) {
        Ok(file) => queue.adopt(PROBE_FILE, name, file),
        Err(error) => {
            refuse(OPEN_STEP.to_owned(), &io_error(error));
            return None;
        }
    }
    // Buffered writes have one sync in flight at a time.
    let (unit, depth) = unit.map_or((BUF_ALIGN as u64, 1), |unit| (unit, options.depth));
    let kind = options.kind;
    let mut probe =
        ProbeWriter { queue: &mut queue, kind, refuse: &mut refuse, unit, depth, next: 0 };
    let choice = match *wanted {
        [only] => {
            probe.try_out(only)?;
            let is_requested = options.strategy == Some(only);
            Choice::unmeasured(only, if is_requested { "as requested" } else { "as a fallback" })
        }
        _ => choose(wanted, synced_in, &mut probe)?,
    };
    queue.release(PROBE_FILE);
    if queue.has_failed() {
        refuse("measuring".to_owned(), &io::Error::other("the ring failed"));
        return None;
    }
    Some((queue, choice))
}

/// Writes consecutive units of the test file.
struct ProbeWriter<'a> {
    queue: &'a mut UringQueue,
    kind: BackendKind,
    /// Reports a step that failed.
    refuse: &'a mut dyn FnMut(String, &io::Error),
    unit: u64,
    /// The number of batches that the log would have in flight.
    depth: usize,
    next: u64,
}

impl TimedWrites for ProbeWriter<'_> {
    fn try_out(&mut self, strategy: Strategy) -> Option<Duration> {
        if self.queue.has_failed() {
            return None;
        }
        let cancelled = self.queue.cancelled();
        let error = match self.write(strategy, 1) {
            // The write was redone, but each cancellation takes milliseconds: std is faster.
            Ok(_) if self.kind == BackendKind::Auto && self.queue.cancelled() > cancelled => {
                io::Error::from_raw_os_error(libc::ECANCELED).into()
            }
            Ok(took) => return Some(took),
            Err(error) => io_error(error),
        };
        (self.refuse)(format!("{WRITE_STEP} with the strategy {strategy}"), &error);
        None
    }

    fn write(&mut self, strategy: Strategy, batches: usize) -> Result<Duration> {
        if let Some(source) = refused_by_test(RefuseAt::TestWrite) {
            return Err(Error::io("write", "", source));
        }
        let depth = if strategy == Strategy::WriteThenSync { 1 } else { self.depth };
        let len = self.unit as usize;
        let sync = Some(strategy);
        let mut buffers: Vec<_> = (0..batches).map(|_| AlignedBuf::zeroed(len)).collect();
        let started = Instant::now();
        let mut done = Vec::new();
        while done.len() < batches {
            while self.queue.in_flight() < depth
                && let Some(buf) = buffers.pop()
            {
                let offset = self.next * self.unit % PROBE_BYTES;
                self.next += 1;
                self.queue
                    .submit(self.next, Op::Write { file: PROBE_FILE, offset, buf, len, sync });
            }
            self.queue.wait(None, &mut done)?;
        }
        let took = started.elapsed();
        done.into_iter().try_for_each(|completion| completion.result)?;
        Ok(took)
    }
}

/// Extracts the I/O error, or wraps another error as one.
fn io_error(error: Error) -> Arc<io::Error> {
    match error {
        Error::Io { source, .. } => source,
        other => io::Error::other(other.to_string()).into(),
    }
}

/// Whether the test write failed with `EINVAL`, as a misaligned direct write does.
fn only_direct_was_refused(refused: &[Refusal]) -> bool {
    let Some(Refusal { step, errno, .. }) = refused.last() else { return false };
    (step == OPEN_STEP || step.starts_with(WRITE_STEP)) && *errno == Some(libc::EINVAL)
}

const OPEN_STEP: &str = "opening the test file";
const WRITE_STEP: &str = "an io_uring test write";

/// The id of the test file in the queue. The engine's ids count up from the bottom.
const PROBE_FILE: FileId = FileId::MAX;
const PROBE_BYTES: u64 = 1 << 17;

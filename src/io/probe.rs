//! The probe of io_uring: sets up a ring, writes to the [test file](super::test_file), and times
//! each strategy unless the disk is slow.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use advice::advice;
use strategies::{Choice, TimedWrites, choose, wanted};

use crate::error::{Error, Result};
use crate::filesystem::Filesystem;
use crate::io::backend::{Refusal, fills};
use crate::io::raw_file::open_for_commits;
use crate::io::refuse::{RefuseAt, refused_by_test};
use crate::io::test_file::{TEST_BYTES, TestFile, io_error};
use crate::io::uring::{SetupRefused, UringQueue};
use crate::io::{
    AlignedBuf, BUF_ALIGN, Backend, BackendKind, Blocks, FileId, IoQueue, Op, QueueOptions,
    Storage, Strategy,
};

mod advice;
mod disk_cpu;
mod strategies;

/// An io_uring queue and its report, or `None` with the reasons in `refused`.
pub(super) fn uring(
    storage: &Arc<dyn Storage>,
    options: &QueueOptions,
    filesystem: &Filesystem,
    blocks: Blocks,
    file: Option<&TestFile<'_>>,
    refused: &mut Vec<Refusal>,
) -> Option<(Box<dyn IoQueue>, Backend)> {
    let fill = fills(blocks);
    let wanted = wanted(options.strategy, filesystem, fill, refused);
    let Some(file) = file else {
        return without_probe(storage, options, filesystem, blocks, refused);
    };
    let mut unit = file.unit;
    let trial = Trial { wanted: &wanted, name: file.name, unit, synced_in: file.synced_in };
    let mut found = attempt(storage, options, trial, refused);
    if found.is_none() && unit.take().is_some() && only_direct_was_refused(refused) {
        found = attempt(storage, options, Trial { unit: None, ..trial }, refused);
    }
    let (mut queue, Choice { strategy, measured, reason }) = found?;
    let followed = follow_disk(&mut queue, &**storage, file, options);
    let pinning = match &followed {
        Ok(cpu) => format!("CPU {cpu}, which gets the disk's completions, unless it is busy"),
        Err(why) => format!("none, because {why}"),
    };
    let backend = Backend {
        strategy,
        ring_flags: queue.ring_flags(),
        measured,
        cpu: followed.ok(),
        pinning,
        ..Backend::plain(BackendKind::Uring, filesystem, blocks, &reason).with_direct_io(unit)
    };
    Some((Box::new(queue), backend))
}

/// Chooses without a test file. Returns `None`, meaning std, unless io_uring is required; then the
/// ring uses buffered writes with linked syncs, which work everywhere.
fn without_probe(
    storage: &Arc<dyn Storage>,
    options: &QueueOptions,
    filesystem: &Filesystem,
    blocks: Blocks,
    refused: &mut Vec<Refusal>,
) -> Option<(Box<dyn IoQueue>, Backend)> {
    if options.kind != BackendKind::Uring {
        return None;
    }
    let queue = new_queue(storage, options, false, refused)?;
    let reason = "because the test file could not be created";
    let backend = Backend::plain(BackendKind::Uring, filesystem, blocks, reason);
    let strategy = Strategy::LinkedFsync;
    let pinning = format!("none, {reason}");
    let backend = Backend { strategy, ring_flags: queue.ring_flags(), pinning, ..backend };
    Some((Box::new(queue), backend))
}

fn new_queue(
    storage: &Arc<dyn Storage>,
    options: &QueueOptions,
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
    if let Some(cpu) = options.ring_cpu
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

/// The strategies to try on the test file `name`.
#[derive(Clone, Copy)]
struct Trial<'a> {
    wanted: &'a [Strategy],
    name: &'a str,
    /// The alignment of direct I/O; `None` for buffered writes.
    unit: Option<u64>,
    /// See [`TestFile::synced_in`].
    synced_in: Duration,
}

/// Lets `queue` commit on the CPU that gets the disk's completions. Returns that CPU, or why not.
fn follow_disk(
    queue: &mut UringQueue,
    storage: &dyn Storage,
    file: &TestFile<'_>,
    options: &QueueOptions,
) -> Result<usize, String> {
    if !options.auto_pin || options.ring_cpu.is_some() {
        return Err("auto_pin is off".to_owned());
    }
    let cpu = disk_cpu::find(storage, file).map_err(|why| why.to_string())?;
    let moved = queue.follow_disk(cpu).map(|()| cpu);
    moved.map_err(|error| format!("the kernel's workers cannot be moved: {error}"))
}

/// Sets up a ring, and chooses a strategy that works on it.
fn attempt(
    storage: &Arc<dyn Storage>,
    options: &QueueOptions,
    Trial { wanted, name, unit, synced_in }: Trial<'_>,
    refused: &mut Vec<Refusal>,
) -> Option<(UringQueue, Choice)> {
    let mut queue = new_queue(storage, options, unit.is_some(), refused)?;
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
    let mut choice = match *wanted {
        [only] => {
            probe.try_out(only)?;
            let is_requested = options.strategy == Some(only);
            Choice::unmeasured(only, if is_requested { "as requested" } else { "as a fallback" })
        }
        _ => choose(wanted, synced_in, &mut probe)?,
    };
    let mut dsync_refusal = None;
    if choice.strategy == Strategy::Dsync {
        dsync_refusal = leader_refusal(probe.queue, unit);
    }
    if dsync_refusal.is_some() {
        probe.try_out(Strategy::LinkedFsync)?;
        choice = Choice::unmeasured(Strategy::LinkedFsync, "as a fallback");
    }
    queue.release(PROBE_FILE);
    if queue.has_failed() {
        refuse("measuring".to_owned(), &io::Error::other("the ring failed"));
        return None;
    }
    refused.extend(dsync_refusal);
    Some((queue, choice))
}

/// Why a commit leader cannot use the strategy dsync, if it cannot. It writes without the ring,
/// with a call that a system call filter may refuse.
fn leader_refusal(queue: &UringQueue, unit: u64) -> Option<Refusal> {
    let file = queue.commit_file(PROBE_FILE).expect("the queue has adopted the test file");
    let error = file.commit(&AlignedBuf::zeroed(unit as usize), 0, Some(Strategy::Dsync)).err()?;
    let advice = "it needs `pwritev2`; a linked sync is used instead".to_owned();
    Some(Refusal::new("the strategy dsync", &io_error(error), advice))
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
                let offset = self.next * self.unit % TEST_BYTES;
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

/// Whether the test write failed with `EINVAL`, as a misaligned direct write does.
fn only_direct_was_refused(refused: &[Refusal]) -> bool {
    let Some(Refusal { step, errno, .. }) = refused.last() else { return false };
    (step == OPEN_STEP || step.starts_with(WRITE_STEP)) && *errno == Some(libc::EINVAL)
}

const OPEN_STEP: &str = "opening the test file";
const WRITE_STEP: &str = "an io_uring test write";

/// The id of the test file in the queue. The engine's ids count up from the bottom.
const PROBE_FILE: FileId = FileId::MAX;

//! Finds the CPU that gets the disk's completions.
//!
//! Where waking an idle CPU is slow, the scheduler runs a thread that waited for the disk on the
//! CPU that the disk has interrupted. So a thread of the probe starts a blocking write and sync on
//! several CPUs in turn, and looks where it is afterwards.

use std::fmt;
use std::fs;
use std::thread;
use std::time::{Duration, Instant};

use crate::io::raw_file::RawFile;
use crate::io::test_file::TestFile;
use crate::io::{AlignedBuf, BUF_ALIGN, CommitFile, Storage, Strategy};
use crate::sys::cpus::{self, Mask};

const TRIES: usize = 8;

/// The disk is fast if the test file's sync and all tries together take no longer. On a slower one,
/// the hand-offs between CPUs do not matter.
const BUDGET: Duration = Duration::from_millis(4);

/// Why no CPU was found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NotFound {
    Filtered,
    OneCpu,
    Narrowed,
    Slow,
    Spread,
    Failed,
}

impl fmt::Display for NotFound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            NotFound::Filtered => "a seccomp filter may forbid it",
            NotFound::OneCpu => "the log may use only one CPU",
            NotFound::Narrowed => "the log's threads have an affinity of their own",
            NotFound::Slow => "syncs took too long for it to matter",
            NotFound::Spread => "the disk's completions did not all reach one usable CPU",
            NotFound::Failed => "the search for the disk's CPU failed",
        })
    }
}

pub(super) fn find(storage: &dyn Storage, file: &TestFile<'_>) -> Result<usize, NotFound> {
    if cpus::is_filtered() {
        return Err(NotFound::Filtered);
    }
    let allowed = Mask::of_this_thread().map_err(failed)?;
    let cpus: Vec<usize> = allowed.cpus().collect();
    if cpus.len() < 2 {
        return Err(NotFound::OneCpu);
    }
    let deadline = Instant::now() + BUDGET.checked_sub(file.synced_in).ok_or(NotFound::Slow)?;
    let opened = RawFile::open(storage, file.name, file.unit.is_some()).map_err(failed)?;
    let zeros = AlignedBuf::zeroed(file.unit.map_or(BUF_ALIGN, |unit| unit as usize));
    let sync_from = |cpu| {
        // The thread stays on that CPU until it blocks.
        Mask::only(cpu).apply().and_then(|()| allowed.apply()).map_err(failed)?;
        opened.commit(&zeros, 0, Some(Strategy::WriteThenSync)).map_err(failed)?;
        if Instant::now() > deadline {
            return Err(NotFound::Slow);
        }
        cpus::current().map_err(failed)
    };
    let search = || {
        if Mask::ALL.apply().and_then(|()| Mask::of_this_thread()).map_err(failed)? != allowed {
            return Err(NotFound::Narrowed);
        }
        common_cpu(&cpus, sync_from, || fs::read_to_string("/proc/softirqs").ok())
    };
    // The kernel remembers each mask that a thread sets, so the ring thread must not search itself.
    thread::scope(|scope| {
        let builder = thread::Builder::new().name("ringwal-probe".to_owned());
        builder.spawn_scoped(scope, search).map_err(failed)?.join().map_err(failed)?
    })
}

fn failed<E>(_cause: E) -> NotFound {
    NotFound::Failed
}

/// The CPU on which every call of `sync_from` ends, from whichever of `cpus` it starts.
fn common_cpu(
    cpus: &[usize],
    mut sync_from: impl FnMut(usize) -> Result<usize, NotFound>,
    mut softirqs: impl FnMut() -> Option<String>,
) -> Result<usize, NotFound> {
    // Neighbouring CPUs can share a queue of the disk, so the tries alternate between both halves.
    let start = |turn: usize| cpus[(turn % 2 * TRIES + turn / 2 * 2) * cpus.len() / (2 * TRIES)];
    let before = softirqs().ok_or(NotFound::Failed)?;
    let cpu = sync_from(start(0))?;
    for turn in 1..TRIES {
        if sync_from(start(turn))? != cpu {
            return Err(NotFound::Spread);
        }
    }
    // While the disk's CPU is busy, every try can end on the only idle one. Workers on that CPU
    // would be several times slower once it is the busy one, so the kernel's count must agree.
    let after = softirqs().ok_or(NotFound::Failed)?;
    let counts = completions(&after, cpu).zip(completions(&before, cpu)).ok_or(NotFound::Failed)?;
    match counts.0.wrapping_sub(counts.1) as usize {
        TRIES.. => Ok(cpu),
        _ => Err(NotFound::Spread),
    }
}

/// How often `cpu` has handled the completions of block devices, by the text of `/proc/softirqs`.
fn completions(softirqs: &str, cpu: usize) -> Option<u32> {
    let heading = format!("CPU{cpu}");
    let column = softirqs.lines().next()?.split_whitespace().position(|it| it == heading)?;
    let counts = softirqs.lines().find_map(|line| line.trim_start().strip_prefix("BLOCK:"))?;
    counts.split_whitespace().nth(column)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// A sync that starts on a CPU interrupts the CPU `interrupts(it)`, and its thread continues on
    /// `wakes(it)`.
    fn found(
        cpus: &[usize],
        interrupts: impl Fn(usize) -> usize,
        wakes: impl Fn(usize) -> usize,
    ) -> Result<usize, NotFound> {
        let counts = RefCell::new([u32::MAX - 3; 64]);
        let sync_from = |cpu| {
            let count = &mut counts.borrow_mut()[interrupts(cpu)];
            *count = count.wrapping_add(1);
            Ok(wakes(cpu))
        };
        let softirqs = || {
            let heading: String = (0..64).map(|cpu| format!("   CPU{cpu}")).collect();
            let row = counts.borrow().map(|count| count.to_string()).join(" ");
            Some(format!("{heading}\n  TIMER: 1 2\n  BLOCK: {row}\n"))
        };
        common_cpu(cpus, sync_from, softirqs)
    }

    #[test]
    fn a_cpu_is_found_only_if_it_gets_every_completion() {
        for count in [2, 3, 4, 8, 64] {
            let cpus: Vec<usize> = (0..count).collect();
            assert_eq!(found(&cpus, |_| 1, |_| 1), Ok(1));
            assert_eq!(found(&cpus, |cpu| cpu, |cpu| cpu), Err(NotFound::Spread));
            let of_half = |cpu| if cpu < count / 2 { 0 } else { count - 1 };
            assert_eq!(found(&cpus, of_half, of_half), Err(NotFound::Spread));
        }
    }

    #[test]
    fn the_only_idle_cpu_is_not_taken_for_the_disks() {
        assert_eq!(found(&[0, 1], |_| 1, |_| 0), Err(NotFound::Spread));
        assert_eq!(found(&[2, 3], |_| 1, |_| 2), Err(NotFound::Spread));
    }

    #[test]
    fn nothing_is_found_without_the_kernels_counts() {
        for softirqs in [None, Some(""), Some("CPU0\nBLOCK: 7\n")] {
            let found = common_cpu(&[0, 1], |_| Ok(1), || softirqs.map(str::to_owned));
            assert_eq!(found, Err(NotFound::Failed));
        }
    }
}

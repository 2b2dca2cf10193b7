//! CPU affinity on Linux, for the 1,024 CPUs that a `cpu_set_t` can name.

use std::io;

use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::unistd::Pid;

use crate::sys::errno::os_error;

pub(crate) const THIS_THREAD: Pid = Pid::from_raw(0);

/// A set of CPUs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mask(CpuSet);

impl Mask {
    /// The kernel limits this to the thread's cpuset, as it does for a thread without a mask.
    #[cfg(ringwal_uring)]
    // SAFETY: a `CpuSet` is an array of integers.
    pub(crate) const ALL: Mask = unsafe { std::mem::transmute([u8::MAX; size_of::<CpuSet>()]) };

    /// The set of one [allowed] CPU.
    pub(crate) fn only(cpu: usize) -> Mask {
        let mut set = CpuSet::new();
        set.set(cpu).expect("a set can name every allowed CPU");
        Mask(set)
    }

    /// The CPUs on which `thread` may run.
    pub(crate) fn of(thread: Pid) -> io::Result<Mask> {
        Ok(Mask(sched_getaffinity(thread).map_err(os_error)?))
    }

    /// The CPUs on which the calling thread may run.
    pub(crate) fn of_this_thread() -> io::Result<Mask> {
        Mask::of(THIS_THREAD)
    }

    /// The CPUs on which the main thread may run.
    pub(crate) fn of_main_thread() -> io::Result<Mask> {
        Mask::of(Pid::this())
    }

    /// Keeps the calling thread on these CPUs. Threads that it starts afterwards inherit that.
    pub(crate) fn apply(self) -> io::Result<()> {
        self.apply_to(THIS_THREAD)
    }

    pub(crate) fn apply_to(self, thread: Pid) -> io::Result<()> {
        sched_setaffinity(thread, &self.0).map_err(os_error)
    }

    pub(crate) fn cpus(self) -> impl Iterator<Item = usize> {
        (0..CpuSet::count()).filter(move |&cpu| self.0.is_set(cpu) == Ok(true))
    }

    #[cfg(ringwal_uring)]
    pub(crate) fn to_set(self) -> libc::cpu_set_t {
        // SAFETY: a `CpuSet` is a transparent `cpu_set_t`.
        unsafe { std::mem::transmute(self.0) }
    }
}

/// The CPUs on which the calling thread or the main thread may run.
pub(crate) fn allowed() -> io::Result<Vec<usize>> {
    let mut cpus: Vec<usize> = Mask::of_this_thread()?.cpus().collect();
    cpus.extend(Mask::of_main_thread()?.cpus());
    cpus.sort_unstable();
    cpus.dedup();
    Ok(cpus)
}

/// Lets `thread` run on the CPUs `wanted`. It keeps no mask of its own if its cpuset has just
/// those, so that it gains the CPUs that the cpuset gains later.
#[cfg(ringwal_uring)]
pub(crate) fn free(thread: Pid, wanted: Mask) -> io::Result<()> {
    Mask::ALL.apply_to(thread)?;
    if Mask::of(thread)? == wanted { Ok(()) } else { wanted.apply_to(thread) }
}

/// The CPU on which the calling thread runs.
#[cfg(ringwal_uring)]
pub(crate) fn current() -> io::Result<usize> {
    nix::sched::sched_getcpu().map_err(os_error)
}

/// Whether the calling thread may have a seccomp filter. Such a filter can kill the process for
/// [`Mask::apply`], as systemd's `~@resources` does.
#[cfg(ringwal_uring)]
pub(crate) fn is_filtered() -> bool {
    // SAFETY: this operation has no further arguments.
    match unsafe { libc::prctl(libc::PR_GET_SECCOMP) } {
        0 => false,
        // A kernel without seccomp does not know the operation.
        -1 => io::Error::last_os_error().raw_os_error() != Some(libc::EINVAL),
        _ => true,
    }
}

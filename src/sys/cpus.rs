//! CPU affinity on Linux, for the 1,024 CPUs that a `cpu_set_t` can name.

use std::io;

const CPUS_MAX: usize = 8 * size_of::<libc::cpu_set_t>();
const WORD_BITS: usize = libc::c_ulong::BITS as usize;

/// A set of CPUs, in the kernel's layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mask([libc::c_ulong; CPUS_MAX / WORD_BITS]);

impl Mask {
    const EMPTY: Mask = Mask([0; CPUS_MAX / WORD_BITS]);

    /// The kernel limits this to the thread's cpuset, as it does for a thread without a mask.
    #[cfg(ringwal_uring)]
    pub(crate) const ALL: Mask = Mask([libc::c_ulong::MAX; CPUS_MAX / WORD_BITS]);

    /// The set of one [allowed] CPU.
    pub(crate) fn only(cpu: usize) -> Mask {
        let mut mask = Mask::EMPTY;
        mask.0[cpu / WORD_BITS] = 1 << (cpu % WORD_BITS);
        mask
    }

    /// The CPUs on which the calling thread may run.
    pub(crate) fn of_this_thread() -> io::Result<Mask> {
        Mask::of_task(0)
    }

    /// The CPUs on which the main thread may run.
    pub(crate) fn of_main_thread() -> io::Result<Mask> {
        Mask::of_task(std::process::id() as libc::pid_t)
    }

    fn of_task(task: libc::pid_t) -> io::Result<Mask> {
        let mut set = Mask::EMPTY.to_set();
        // SAFETY: the call writes at most the given size to the set.
        if unsafe { libc::sched_getaffinity(task, size_of_val(&set), &mut set) } != 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(Mask::from_set(set))
    }

    /// The CPUs on which `thread` may run.
    #[cfg(ringwal_uring)]
    pub(crate) fn of_thread(thread: &std::thread::JoinHandle<()>) -> io::Result<Mask> {
        use std::os::unix::thread::JoinHandleExt;
        let (thread, mut set) = (thread.as_pthread_t() as libc::pthread_t, Mask::EMPTY.to_set());
        // SAFETY: the handle keeps the thread's id valid, and the call writes at most the given
        // size to the set.
        match unsafe { libc::pthread_getaffinity_np(thread, size_of_val(&set), &mut set) } {
            0 => Ok(Mask::from_set(set)),
            errno => Err(io::Error::from_raw_os_error(errno)),
        }
    }

    /// Keeps the calling thread on these CPUs. Threads that it starts afterwards inherit that.
    pub(crate) fn apply(self) -> io::Result<()> {
        let set = self.to_set();
        // SAFETY: the call reads the given size from the set.
        if unsafe { libc::sched_setaffinity(0, size_of_val(&set), &set) } != 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(())
    }

    pub(crate) fn cpus(self) -> impl Iterator<Item = usize> {
        (0..CPUS_MAX).filter(move |cpu| self.0[cpu / WORD_BITS] >> (cpu % WORD_BITS) & 1 == 1)
    }

    pub(crate) fn to_set(self) -> libc::cpu_set_t {
        // SAFETY: both are arrays of integers, of the same size.
        unsafe { std::mem::transmute(self.0) }
    }

    fn from_set(set: libc::cpu_set_t) -> Mask {
        // SAFETY: both are arrays of integers, of the same size.
        Mask(unsafe {
            std::mem::transmute::<libc::cpu_set_t, [libc::c_ulong; CPUS_MAX / WORD_BITS]>(set)
        })
    }
}

/// The CPUs on which the calling thread or the main thread may run.
pub(crate) fn allowed() -> io::Result<Vec<usize>> {
    let (own, main) = (Mask::of_this_thread()?, Mask::of_main_thread()?);
    Ok(Mask(std::array::from_fn(|word| own.0[word] | main.0[word])).cpus().collect())
}

/// The CPU on which the calling thread runs.
#[cfg(ringwal_uring)]
pub(crate) fn current() -> io::Result<usize> {
    // SAFETY: the call has no arguments.
    usize::try_from(unsafe { libc::sched_getcpu() }).map_err(|_| io::Error::last_os_error())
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

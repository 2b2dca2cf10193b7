//! CPU affinity on Linux, for the 1,024 CPUs that a `cpu_set_t` can name.

use std::io;

const CPUS_MAX: usize = 8 * size_of::<libc::cpu_set_t>();

fn empty_set() -> libc::cpu_set_t {
    // SAFETY: a set is an array of integers.
    unsafe { std::mem::zeroed() }
}

/// The CPUs on which the calling thread or the main thread may run.
pub(crate) fn allowed() -> io::Result<Vec<usize>> {
    let mut sets = [empty_set(), empty_set()];
    for (thread, set) in [0, std::process::id() as libc::pid_t].into_iter().zip(&mut sets) {
        // SAFETY: the call writes at most the given size to the set.
        if unsafe { libc::sched_getaffinity(thread, size_of_val(set), set) } != 0 {
            return Err(io::Error::last_os_error());
        }
    }
    // SAFETY: each number is within the set.
    let is_allowed = |cpu: &usize| sets.iter().any(|set| unsafe { libc::CPU_ISSET(*cpu, set) });
    Ok((0..CPUS_MAX).filter(is_allowed).collect())
}

/// The set of one [allowed] CPU.
pub(crate) fn only(cpu: usize) -> libc::cpu_set_t {
    assert!(cpu < CPUS_MAX, "the CPU was validated");
    let mut set = empty_set();
    // SAFETY: the number is within the set.
    unsafe { libc::CPU_SET(cpu, &mut set) };
    set
}

/// Keeps the calling thread on `cpu`. Threads that it starts afterwards inherit that.
pub(crate) fn pin_thread(cpu: usize) -> io::Result<()> {
    let set = only(cpu);
    // SAFETY: the call reads the given size from the set.
    if unsafe { libc::sched_setaffinity(0, size_of_val(&set), &set) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

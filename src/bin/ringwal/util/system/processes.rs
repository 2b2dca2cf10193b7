//! Other processes.

use std::process::ExitStatus;

/// Whether a process has this id, even one that may not be signalled.
#[cfg(target_os = "linux")]
pub(crate) fn process_exists(pid: u32) -> bool {
    let Ok(pid @ 1..) = libc::pid_t::try_from(pid) else { return false };
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), None) != Err(nix::errno::Errno::ESRCH)
}

/// Reaps every child that has ended, without waiting. If the process `wanted` is among them,
/// returns its status, which nothing else can learn any more.
#[cfg(unix)]
pub(crate) fn reap_children(wanted: Option<u32>) -> Option<ExitStatus> {
    use std::os::unix::process::ExitStatusExt;

    let mut found = None;
    loop {
        let mut status = 0;
        // The `waitpid` of `nix` loses a child that a real-time signal has killed.
        // SAFETY: the call writes one number to a local.
        let pid = unsafe { libc::waitpid(-1, &raw mut status, libc::WNOHANG) };
        if pid <= 0 {
            return found;
        }
        if wanted == Some(pid as u32) {
            found = Some(ExitStatus::from_raw(status));
        }
    }
}

#[cfg(not(unix))]
pub(crate) fn reap_children(_wanted: Option<u32>) -> Option<ExitStatus> {
    None
}

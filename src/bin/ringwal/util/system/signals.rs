//! Ignores and blocks signals, and lets one thread end a read or write in which another is blocked.

use std::mem::DropGuard;
use std::sync::{Mutex, MutexGuard, PoisonError};

use nix::sys::pthread::{Pthread, pthread_kill, pthread_self};
use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, SigmaskHow, Signal, sigaction};

/// Makes a write beyond the file-size limit fail instead of killing the process.
pub(crate) fn ignore_file_size_signal() {
    // SAFETY: no handler is installed: the signal is ignored from now on.
    let _before = unsafe { libc::signal(libc::SIGXFSZ, libc::SIG_IGN) };
}

/// Returns whether `signal` is ignored, as SIGHUP is under `nohup`.
pub(crate) fn is_ignored(signal: i32) -> bool {
    let mut action = std::mem::MaybeUninit::<libc::sigaction>::zeroed();
    // SAFETY: no new action is installed, and `action` is valid for writing the current one.
    let code = unsafe { libc::sigaction(signal, std::ptr::null(), action.as_mut_ptr()) };
    if code != 0 {
        return false;
    }
    // SAFETY: it was zeroed, which is a valid value of this plain C struct, and then filled.
    let action = unsafe { action.assume_init() };
    action.sa_sigaction == libc::SIG_IGN
}

/// Removes the handler of `signal`.
pub(crate) fn restore_default_action(signal: i32) {
    // SAFETY: no handler is installed.
    let _before = unsafe { libc::signal(signal, libc::SIG_DFL) };
}

/// Runs `work` with `signals` blocked in this thread. Threads that it starts keep them blocked.
pub(crate) fn with_blocked<T>(signals: &[i32], work: impl FnOnce() -> T) -> T {
    let set: SigSet = signals.iter().flat_map(|&signal| Signal::try_from(signal)).collect();
    let before = set.thread_swap_mask(SigmaskHow::SIG_BLOCK);
    let result = work();
    let _refused = before.and_then(|before| before.thread_set_mask());
    result
}

/// The signal of [`interrupt`]. It is ignored by default, so a handler that does nothing changes
/// nothing for other senders.
const SIGNAL: Signal = Signal::SIGURG;

/// The thread that is inside [`interruptible`]. With musl, a `pthread_t` is not `Send`.
static THREAD: Mutex<Option<usize>> = Mutex::new(None);

fn thread() -> MutexGuard<'static, Option<usize>> {
    THREAD.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs `work` as the target of [`interrupt`]. There is one target at a time.
pub(crate) fn interruptible<T>(work: impl FnOnce() -> T) -> T {
    // The parent process may have left the signal blocked.
    let _refused = SigSet::from(SIGNAL).thread_unblock();
    let _entered = DropGuard::new((), |()| *thread() = None);
    *thread() = Some(pthread_self() as usize);
    work()
}

/// Makes a blocked call of the target return what it has done so far, or `Interrupted`. A call
/// that has yet to block is not affected, so repeat this.
///
/// Making the stream non-blocking instead would affect every process that shares it.
pub(crate) fn interrupt() {
    extern "C" fn do_nothing(_signal: libc::c_int) {}

    let locked = thread();
    let Some(target) = *locked else { return };
    // Without `SA_RESTART`, the call returns.
    let action = SigAction::new(SigHandler::Handler(do_nothing), SaFlags::empty(), SigSet::empty());
    // SAFETY: the handler does nothing, and the previous one is not used.
    let _before = unsafe { sigaction(SIGNAL, &action) };
    // The thread is alive, because it needs the lock to leave `interruptible`.
    let _refused = pthread_kill(target as Pthread, SIGNAL);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signal_is_ignored_once_it_is() {
        assert!(!is_ignored(libc::SIGXFSZ) && !is_ignored(0));
        ignore_file_size_signal();
        assert!(is_ignored(libc::SIGXFSZ));
    }
}

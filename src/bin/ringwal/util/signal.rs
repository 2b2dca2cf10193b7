//! What SIGINT, SIGTERM and SIGHUP do: end the process, clean up first, or set a stop flag.
//!
//! The first signal or failure sets the flag. A second SIGINT or SIGTERM ends the process.

use std::io;
#[cfg(unix)]
use std::sync::LazyLock;
#[cfg(unix)]
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender};
#[cfg(unix)]
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

#[cfg(unix)]
use crate::util::system::{is_ignored, restore_default_action, with_blocked};

#[cfg(unix)]
const SIGNALS: [i32; 3] = [SIGINT, SIGTERM, SIGHUP];

/// After a signal, a read or write that is blocked inside a record is interrupted at this interval.
pub(crate) const STOP_TICK: Duration = Duration::from_millis(50);
/// The ticks for which a stop waits for the other end of the stream: 2 seconds. They are counted,
/// so that a pause of this process uses up only one of them.
pub(crate) const STOP_TICKS_MAX: u32 = 40;

/// Set by the handler itself, before a thread passes the signal on to a [`Stop`].
static IS_SIGNALLED: AtomicBool = AtomicBool::new(false);

/// The stop flag. Clones share its state.
#[derive(Clone, Debug)]
pub(crate) struct Stop {
    shared: Arc<StopState>,
    receiver: Receiver<()>,
}

#[derive(Debug)]
struct StopState {
    stopped: AtomicBool,
    /// Whether [`Stop::stop`] was called.
    is_requested: AtomicBool,
    /// The sender and the reason for stopping. Dropping the sender wakes every thread that selects
    /// on the receiver.
    inner: Mutex<(Option<Sender<()>>, Option<&'static str>)>,
}

impl Stop {
    pub(crate) fn new() -> Stop {
        let (sender, receiver) = crossbeam_channel::bounded(0);
        let inner = Mutex::new((Some(sender), None));
        let state = StopState { stopped: false.into(), is_requested: false.into(), inner };
        Stop { shared: Arc::new(state), receiver }
    }

    /// Sets the flag and keeps the first reason. Returns whether this call was the first.
    pub(crate) fn stop(&self, reason: &'static str) -> bool {
        let is_first = !self.shared.is_requested.swap(true, Ordering::SeqCst);
        self.wind_down(reason);
        is_first
    }

    /// Like [`stop`](Self::stop), but the next signal still counts as the first. Ctrl-C can close a
    /// pipe before its signal arrives here, and that must not kill a process that is saving data.
    pub(crate) fn wind_down(&self, reason: &'static str) {
        let mut inner = self.shared.inner.lock().unwrap_or_else(PoisonError::into_inner);
        inner.1.get_or_insert(reason);
        // The flag comes first, so that a woken thread sees it.
        self.shared.stopped.store(true, Ordering::Release);
        inner.0 = None;
    }

    /// Waits up to a tick for a signal or [`stop`](Self::stop). If one has come, the flag is set.
    pub(crate) fn is_requested_within_tick(&self) -> bool {
        // A pause of the whole process uses up only one step.
        const STEPS: u32 = 10;
        let is_requested = || {
            IS_SIGNALLED.load(Ordering::SeqCst) || self.shared.is_requested.load(Ordering::SeqCst)
        };
        for _ in 0..STEPS {
            std::thread::park_timeout(STOP_TICK / STEPS);
            if is_requested() {
                // The thread knows the signal's name, but a seccomp filter can keep it from waking.
                let _stopped = self.receiver.recv_timeout(STOP_TICK * STOP_TICKS_MAX);
                self.wind_down("a signal");
                return true;
            }
        }
        false
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.shared.stopped.load(Ordering::Acquire)
    }

    /// A channel that disconnects when the flag is set.
    pub(crate) fn receiver(&self) -> &Receiver<()> {
        &self.receiver
    }

    pub(crate) fn reason(&self) -> Option<&'static str> {
        self.shared.inner.lock().unwrap_or_else(PoisonError::into_inner).1
    }
}

/// Whether no thread has taken the signals over from [`end_on_signals`].
#[cfg(unix)]
static IS_UNHANDLED: LazyLock<Arc<AtomicBool>> = LazyLock::new(|| Arc::new(AtomicBool::new(true)));

/// The exit code with which PID 1 imitates its death by `signal`; `None` in any other process. The
/// kernel drops a signal that PID 1 does not handle, even one that the process raises itself.
#[cfg(unix)]
fn code_of_pid_1(signal: i32) -> Option<i32> {
    if std::process::id() == 1 { Some(128 + signal) } else { None }
}

/// Makes SIGINT, SIGTERM and SIGHUP end the first process of a container, as they end any other.
#[cfg(unix)]
pub(crate) fn end_on_signals() -> io::Result<()> {
    for signal in SIGNALS {
        if let Some(code) = code_of_pid_1(signal)
            && !is_ignored(signal)
        {
            // The handler itself exits, so a reader needs no further thread or descriptor.
            let condition = Arc::clone(&IS_UNHANDLED);
            signal_hook::flag::register_conditional_shutdown(signal, code, condition)?;
        }
    }
    Ok(())
}

/// Ends the process as if `signal` had no handler.
#[cfg(unix)]
pub(crate) fn die_of(signal: i32) -> ! {
    if let Some(code) = code_of_pid_1(signal) {
        signal_hook::low_level::exit(code);
    }
    let result = signal_hook::low_level::emulate_default_handler(signal);
    unreachable!("signal {signal} did not end the process: {result:?}");
}

/// Calls `handle` on a new thread for each SIGINT, SIGTERM and SIGHUP. SIGHUP stays ignored if it
/// was ignored at start, as under `nohup`.
#[cfg(unix)]
fn on_signals(handle: impl Fn(i32) + Send + 'static) -> io::Result<()> {
    let mut signals = signal_hook::iterator::Signals::new([SIGINT, SIGTERM])?;
    if !is_ignored(SIGHUP) {
        signals.add_signal(SIGHUP)?;
    }
    // Only after the registration, or a signal in between would be lost.
    IS_UNHANDLED.store(false, Ordering::SeqCst);
    let thread = std::thread::Builder::new().name("signals".into());
    thread.spawn(move || signals.forever().for_each(handle))?;
    Ok(())
}

/// Makes SIGINT, SIGTERM and SIGHUP set `stop`, for the rest of the process.
#[cfg(unix)]
pub(crate) fn stop_on_signals(stop: &Stop) -> io::Result<()> {
    let stop = stop.clone();
    on_signals(move |signal| {
        let name = match signal {
            SIGINT => "SIGINT",
            SIGHUP => "SIGHUP",
            _ => "SIGTERM",
        };
        // A closing terminal may send SIGHUP more than once.
        if !stop.stop(name) && signal != SIGHUP {
            die_of(signal);
        }
    })?;
    for signal in SIGNALS {
        if !is_ignored(signal) {
            signal_hook::flag::register(signal, &IS_SIGNALLED)?;
        }
    }
    Ok(())
}

/// Makes SIGINT, SIGTERM and SIGHUP remove the unfinished directory of a new log before they end
/// the process.
#[cfg(unix)]
pub(crate) fn clean_up_on_signals() -> io::Result<()> {
    on_signals(|signal| {
        ringwal::remove_unfinished();
        die_of(signal);
    })
}

/// Runs `work`, and keeps SIGINT, SIGTERM and SIGHUP from its thread and from those that it starts.
/// The kernel may give a signal to a thread that is stuck on a hung mount, where no handler runs.
#[cfg(unix)]
pub(crate) fn without_signals<T>(work: impl FnOnce() -> T) -> T {
    with_blocked(&SIGNALS, work)
}

/// While `work` runs, leaves the first SIGINT, SIGTERM or SIGHUP to `finish`, which ends the
/// process or returns after `work`. It runs on a new thread, and gets that signal and a function
/// that waits for a tick and tells whether another has come. Ignored signals stay ignored.
///
/// The handler itself stores each signal in `caught`, which the caller must check afterwards.
#[cfg(unix)]
pub(crate) fn defer_signals<T>(
    caught: &'static AtomicUsize,
    finish: fn(i32, &mut dyn FnMut() -> bool),
    work: impl FnOnce() -> T,
) -> T {
    // Without a thread or descriptors to spare, a signal that acts at once beats not working.
    let Ok(mut signals) = signal_hook::iterator::Signals::new([0; 0]) else { return work() };
    let handle = signals.handle();
    let (running, ended) = crossbeam_channel::bounded::<()>(0);
    // The thread comes first: if it could not start, a handler would swallow the signals.
    let started = std::thread::Builder::new().name("signals".into()).spawn(move || {
        let _running = running;
        let first = signals.forever().next();
        if let Some(signal) = first {
            let mut is_first_tick = true;
            finish(signal, &mut || {
                std::thread::park_timeout(STOP_TICK);
                // `timeout` sends its one signal twice, so the first tick only consumes a repeat.
                let has_another = signals.pending().next().is_some();
                !std::mem::take(&mut is_first_tick) && has_another
            });
        }
    });
    if started.is_err() {
        return work();
    }
    for signal in SIGNALS {
        if !is_ignored(signal) && handle.add_signal(signal).is_ok() {
            // It cannot fail for a signal that already has a handler.
            let _ = signal_hook::flag::register_usize(signal, caught, signal as usize);
        }
    }
    IS_UNHANDLED.store(false, Ordering::SeqCst);
    let result = without_signals(work);

    // Signals act at once again before the thread ends, because the last messages may block.
    IS_UNHANDLED.store(true, Ordering::SeqCst);
    for signal in SIGNALS {
        if !is_ignored(signal) && code_of_pid_1(signal).is_none() {
            restore_default_action(signal);
        }
    }
    // Ctrl-C also ends the other programs of a pipeline. Without the wait, the closed pipe could
    // end this one with code 0 before the thread has run the handler. The wait has a limit, because
    // the thread never wakes if a seccomp filter denies `sendto`.
    handle.close();
    let _ended = ended.recv_timeout(STOP_TICK * STOP_TICKS_MAX);
    result
}

#[cfg(not(unix))]
pub(crate) fn without_signals<T>(work: impl FnOnce() -> T) -> T {
    work()
}

/// Other systems treat all processes alike.
#[cfg(not(unix))]
pub(crate) fn end_on_signals() -> io::Result<()> {
    Ok(())
}

/// On other systems, the next attempt removes the files of an interrupted one.
#[cfg(not(unix))]
pub(crate) fn clean_up_on_signals() -> io::Result<()> {
    Ok(())
}

/// On other systems an interrupt ends the process at once, which a log survives.
#[cfg(not(unix))]
pub(crate) fn stop_on_signals(_: &Stop) -> io::Result<()> {
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_reason_is_kept_and_all_threads_are_woken() {
        let stop = Stop::new();
        let waiting = stop.clone();
        assert!(!waiting.is_stopped());
        let waiter = std::thread::spawn(move || waiting.receiver().recv().is_err());
        assert!(stop.stop("SIGTERM"));
        assert!(!stop.stop("SIGINT"));
        assert!(waiter.join().unwrap());
        assert_eq!((stop.is_stopped(), stop.reason()), (true, Some("SIGTERM")));
    }
}

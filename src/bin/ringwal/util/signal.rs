//! A stop flag that is set by a signal or by the first failure.
//!
//! The first SIGINT, SIGTERM or SIGHUP sets it. A second SIGINT or SIGTERM has its default effect.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use crossbeam_channel::{Receiver, Sender};

/// The stop flag. Clones share its state.
#[derive(Clone, Debug)]
pub(crate) struct Stop {
    shared: Arc<StopState>,
    receiver: Receiver<()>,
}

#[derive(Debug)]
struct StopState {
    stopped: AtomicBool,
    /// The sender and the reason for stopping. Dropping the sender wakes every thread that selects
    /// on the receiver.
    inner: Mutex<(Option<Sender<()>>, Option<&'static str>)>,
}

impl Stop {
    pub(crate) fn new() -> Stop {
        let (sender, receiver) = crossbeam_channel::bounded(0);
        let inner = Mutex::new((Some(sender), None));
        Stop { shared: Arc::new(StopState { stopped: AtomicBool::new(false), inner }), receiver }
    }

    /// Sets the flag and keeps the first reason. Returns whether this call was the first.
    pub(crate) fn stop(&self, reason: &'static str) -> bool {
        let mut inner = self.shared.inner.lock().unwrap_or_else(PoisonError::into_inner);
        let first = inner.0.take().is_some();
        if first {
            inner.1 = Some(reason);
            self.shared.stopped.store(true, Ordering::Release);
        }
        first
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

/// The signals that end the command. SIGHUP stays ignored if it was ignored at start, as under
/// `nohup`.
#[cfg(unix)]
fn ending_signals() -> io::Result<signal_hook::iterator::Signals> {
    use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

    let signals = signal_hook::iterator::Signals::new([SIGINT, SIGTERM])?;
    if !crate::util::system::is_ignored(SIGHUP) {
        signals.add_signal(SIGHUP)?;
    }
    Ok(signals)
}

/// Makes SIGINT, SIGTERM and SIGHUP set `stop`, for the rest of the process.
#[cfg(unix)]
pub(crate) fn stop_on_signals(stop: &Stop) -> io::Result<()> {
    use signal_hook::consts::{SIGHUP, SIGINT};

    let (stop, mut signals) = (stop.clone(), ending_signals()?);
    std::thread::Builder::new().name("signals".into()).spawn(move || {
        for signal in signals.forever() {
            let name = match signal {
                SIGINT => "SIGINT",
                SIGHUP => "SIGHUP",
                _ => "SIGTERM",
            };
            // A closing terminal may send SIGHUP more than once.
            if !stop.stop(name) && signal != SIGHUP {
                // This ends the process. There is no fallback if it fails.
                let _ = signal_hook::low_level::emulate_default_handler(signal);
            }
        }
    })?;
    Ok(())
}

/// Makes SIGINT, SIGTERM and SIGHUP remove the unfinished directory of a new log before they end
/// the process.
#[cfg(unix)]
pub(crate) fn clean_up_on_signals() -> io::Result<()> {
    let mut signals = ending_signals()?;
    std::thread::Builder::new().name("signals".into()).spawn(move || {
        for signal in signals.forever() {
            ringwal::remove_unfinished();
            // This ends the process. There is no fallback if it fails.
            let _ = signal_hook::low_level::emulate_default_handler(signal);
        }
    })?;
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

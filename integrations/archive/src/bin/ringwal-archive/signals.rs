//! SIGINT and SIGTERM, or Ctrl-C on Windows.

use std::sync::atomic::{AtomicBool, Ordering};

#[cfg(unix)]
use tokio::signal::unix::{Signal, SignalKind, signal};
#[cfg(windows)]
use tokio::signal::windows::{CtrlC, ctrl_c};

use crate::exit::Failure;

#[cfg(unix)]
const SIGXFSZ: i32 =
    if cfg!(any(target_arch = "mips", target_arch = "mips64", target_os = "illumos")) {
        31
    } else {
        25
    };

static HAS_ARRIVED: AtomicBool = AtomicBool::new(false);

/// Whether a signal has arrived, for code that blocks and so cannot await one.
pub(crate) fn has_arrived() -> bool {
    HAS_ARRIVED.load(Ordering::Relaxed)
}

/// Receives the signals from its creation on, so they no longer end the process.
#[derive(Debug)]
pub(crate) struct Signals {
    #[cfg(unix)]
    interrupt: Signal,
    #[cfg(unix)]
    terminate: Signal,
    #[cfg(windows)]
    interrupt: CtrlC,
}

impl Signals {
    pub(crate) fn new() -> Result<Signals, Failure> {
        let signals = Signals::register()?;
        let mut watched = Signals::register()?;
        tokio::spawn(async move {
            watched.next().await;
            HAS_ARRIVED.store(true, Ordering::Relaxed);
        });
        Ok(signals)
    }

    fn register() -> Result<Signals, Failure> {
        let failed = |error| Failure::failed(format!("cannot handle signals: {error}"));
        // With a handler, a write beyond the limit on a file's size fails, and is cleaned up after.
        #[cfg(unix)]
        drop(signal(SignalKind::from_raw(SIGXFSZ)).map_err(failed)?);
        Ok(Signals {
            #[cfg(unix)]
            interrupt: signal(SignalKind::interrupt()).map_err(failed)?,
            #[cfg(unix)]
            terminate: signal(SignalKind::terminate()).map_err(failed)?,
            #[cfg(windows)]
            interrupt: ctrl_c().map_err(failed)?,
        })
    }

    /// Waits for the next signal.
    pub(crate) async fn next(&mut self) {
        #[cfg(unix)]
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
        #[cfg(windows)]
        self.interrupt.recv().await;
    }

    /// Runs `work`, and drops it if a signal arrives first.
    pub(crate) async fn cancel<T, E: Into<Failure>>(
        &mut self,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, Failure> {
        tokio::select! {
            biased;
            result = work => result.map_err(Into::into),
            () = self.next() => Err(Failure::failed("a signal stopped the command before its end")),
        }
    }
}

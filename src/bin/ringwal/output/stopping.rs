//! Lets a signal end the process only between two records of standard output.
//!
//! 1. `IS_INSIDE` is set whenever the output may end inside a record.
//! 2. Each side sets its own flag before it reads the other's. So either the signal thread sees
//!    that a write has begun, or the writer sees the signal and does not begin it.
//! 3. After a signal, the writer finishes the record that has begun, and starts no other.
//! 4. While the writer [delays signals](delay_signals), it stops as if its reader had gone, and the
//!    process has another two seconds to end by itself.
//!
//! One thread writes. Without [`end_between_records`], a signal ends the process wherever it is.

use std::io;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use crate::output::intake;
#[cfg(unix)]
use crate::util::signal::{STOP_TICKS_MAX, defer_signals, die_of};
use crate::util::system;

/// The signal that is ending the process, or 0.
static SIGNAL: AtomicUsize = AtomicUsize::new(0);
static IS_INSIDE: AtomicBool = AtomicBool::new(false);
static IS_DELAYED: AtomicBool = AtomicBool::new(false);
/// Set when a signal has waited long enough for the end of a record.
static MAY_TEAR: AtomicBool = AtomicBool::new(false);

/// Runs `print`. Meanwhile, a first signal ends the process at the end of a record.
pub(crate) fn end_between_records<T>(print: impl FnOnce() -> T) -> T {
    let work = || system::interruptible(print);
    intake::identify_sink();
    #[cfg(unix)]
    let result = defer_signals(&SIGNAL, wait_for_writer, work);
    #[cfg(not(unix))]
    let result = work();
    end_if_signalled();
    result
}

/// Whether a signal leaves the writer time for last work, such as a commit. When that ends, a
/// signal that has come ends the process.
pub(crate) fn delay_signals(is_delayed: bool) {
    IS_DELAYED.store(is_delayed, SeqCst);
    if !is_delayed {
        end_if_signalled();
    }
}

pub(crate) fn is_signalled() -> bool {
    SIGNAL.load(SeqCst) != 0
}

/// The writer calls this before each write. `is_torn` says that a part of a record is written.
pub(super) fn begin_write(is_torn: bool) -> io::Result<()> {
    IS_INSIDE.store(true, SeqCst);
    if !is_torn || MAY_TEAR.load(SeqCst) {
        stop_if_signalled()?;
    }
    Ok(())
}

/// The writer calls this once there is no rest of a record that a signal could wait for.
pub(super) fn end_writes() -> io::Result<()> {
    IS_INSIDE.store(false, SeqCst);
    stop_if_signalled()
}

/// Ends the process once the record is whole or its reader has stalled, and any delay is over.
/// Another signal ends it at once.
#[cfg(unix)]
fn wait_for_writer(signal: i32, next_tick: &mut dyn FnMut() -> bool) {
    SIGNAL.store(signal as usize, SeqCst);
    let mut tick = || {
        system::interrupt();
        if next_tick() {
            die_of(signal);
        }
    };
    let mut seen = intake::reader_progress();
    let mut idle_ticks = 0;
    while IS_INSIDE.load(SeqCst) && idle_ticks < STOP_TICKS_MAX {
        tick();
        let now = intake::reader_progress();
        idle_ticks = if now == seen { idle_ticks + 1 } else { 0 };
        seen = now;
    }
    MAY_TEAR.store(true, SeqCst);
    for _ in (0..STOP_TICKS_MAX).take_while(|_| IS_DELAYED.load(SeqCst)) {
        tick();
    }
    die_of(signal)
}

fn end_if_signalled() {
    #[cfg(unix)]
    if let signal @ 1.. = SIGNAL.load(SeqCst) {
        die_of(signal as i32);
    }
}

/// After a signal, ends the process, or only its output if signals are delayed.
fn stop_if_signalled() -> io::Result<()> {
    if !IS_DELAYED.load(SeqCst) {
        end_if_signalled();
    }
    if is_signalled() { Err(io::ErrorKind::BrokenPipe.into()) } else { Ok(()) }
}

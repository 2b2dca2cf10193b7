//! Lets a signal wait for the sink, which may be in the middle of a transaction. If the command
//! left the consumer then, a finished job would repeat, and a second sink could get the same
//! records.
//!
//! The thread that takes the signals limits the wait, because any other can be stuck on a hung
//! mount.

use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use crate::output::intake;
#[cfg(unix)]
use crate::output::stdio::{flush_messages, say_also};
#[cfg(unix)]
use crate::util::signal::{STOP_TICK, STOP_TICKS_MAX, defer_signals, die_of};

/// How long a stop waits for a sink that neither reads nor answers.
#[cfg(unix)]
const PATIENCE: std::time::Duration = std::time::Duration::from_secs(30);

/// The signal that is ending the run, or 0.
static SIGNAL: AtomicUsize = AtomicUsize::new(0);
/// Until this is set, the sink has got nothing, and a signal ends the process at once.
static HAS_BEGUN: AtomicBool = AtomicBool::new(false);
static HAS_ANSWERED: AtomicBool = AtomicBool::new(false);
static IS_SILENT: AtomicBool = AtomicBool::new(false);
static IS_REPEATED: AtomicBool = AtomicBool::new(false);
static IS_DONE: AtomicBool = AtomicBool::new(false);

/// Runs `serve`, which must watch [`is_signalled`] and [`is_wait_over`] once it has called
/// [`begin_output`].
pub(super) fn defer<T>(serve: impl FnOnce() -> T) -> T {
    intake::identify_sink();
    let work = || {
        let served = serve();
        IS_DONE.store(true, SeqCst);
        served
    };
    cfg_select! {
        unix => defer_signals(&SIGNAL, wait_for_sink, work),
        _ => work(),
    }
}

/// Call this before the sink gets a line.
pub(super) fn begin_output() {
    // The other thread sets its flag first too, so it cannot end the process after a line.
    if !HAS_BEGUN.swap(true, SeqCst) && is_signalled() {
        std::process::exit(0);
    }
}

pub(super) fn note_answer() {
    HAS_ANSWERED.store(true, SeqCst);
}

pub(super) fn is_signalled() -> bool {
    SIGNAL.load(SeqCst) != 0
}

/// Whether the run must end without the sink's answer. It then has two seconds for its commit.
pub(super) fn is_wait_over() -> bool {
    IS_SILENT.load(SeqCst) || IS_REPEATED.load(SeqCst)
}

/// Ends the process as a second signal ends every command, if one has come.
pub(super) fn die_if_repeated() {
    #[cfg(unix)]
    if IS_REPEATED.load(SeqCst) {
        flush_messages();
        die_of(SIGNAL.load(SeqCst) as i32);
    }
}

#[cfg(unix)]
fn wait_for_sink(signal: i32, tick: &mut dyn FnMut() -> bool) {
    SIGNAL.store(signal as usize, SeqCst);
    if IS_DONE.load(SeqCst) {
        return;
    }
    if !HAS_BEGUN.load(SeqCst) {
        signal_hook::low_level::exit(0);
    }
    let seconds = PATIENCE.as_secs();
    say_also(format_args!(
        "ringwal: stopping; waiting for the sink to write the last bookmark back, until a second \
         signal, or until it does nothing for {seconds} s"
    ));
    let mut seen = intake::reader_progress();
    let mut idle_ticks = 0;
    while !IS_DONE.load(SeqCst) && !is_wait_over() {
        IS_REPEATED.store(tick(), SeqCst);
        let now = intake::reader_progress();
        let is_active = HAS_ANSWERED.swap(false, SeqCst) || now != seen;
        idle_ticks = if is_active { 0 } else { idle_ticks + 1 };
        seen = now;
        if STOP_TICK * idle_ticks >= PATIENCE {
            say_also(format_args!("ringwal: the sink has not read or answered for {seconds} s"));
            IS_SILENT.store(true, SeqCst);
        }
    }
    for _ in 0..STOP_TICKS_MAX {
        if IS_DONE.load(SeqCst) {
            return;
        }
        if tick() {
            break;
        }
    }
    die_of(signal)
}

//! *Holds* the calling thread on one CPU, until user code is about to run on it.
//!
//! The placement of the io_uring backend begins a hold. Whatever then runs user code on that
//! thread, or starts a thread from it, calls [`release`] first.

use std::cell::Cell;
use std::io;

use crate::sys::cpus::{self, Mask, THIS_THREAD};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Free,
    HeldOn(usize),
    /// Something else has changed the thread's mask, or a seccomp filter forbids that. The thread
    /// is never held again.
    Disturbed,
}

thread_local! {
    static STATE: Cell<State> = const { Cell::new(State::Free) };
}

/// Holds this thread on `cpu`, if it still has its `own` mask. Costs nothing during a hold.
pub(crate) fn begin(cpu: usize, own: &Mask) {
    if STATE.get() != State::Free {
        return;
    }
    let is_held = !cpus::is_filtered()
        && Mask::of_this_thread().is_ok_and(|mask| mask == *own)
        && Mask::only(cpu).apply().is_ok();
    STATE.set(if is_held { State::HeldOn(cpu) } else { State::Disturbed });
}

/// Ends the hold of this thread. Costs nothing without one.
#[inline]
pub(crate) fn release() {
    if let State::HeldOn(cpu) = STATE.get() {
        STATE.set(leave(cpu).unwrap_or(State::Disturbed));
    }
}

pub(crate) fn is_disturbed() -> bool {
    STATE.get() == State::Disturbed
}

fn leave(cpu: usize) -> io::Result<State> {
    // A thread that stays on one CPU is better than a process that is killed.
    if cpus::is_filtered() {
        return Ok(State::Disturbed);
    }
    let mask = Mask::of_this_thread()?;
    if mask != Mask::only(cpu) {
        // A cpuset that loses the CPU only hides the mask of the hold. That would confine the
        // thread, and so the callbacks, once the CPU is back.
        cpus::free(THIS_THREAD, mask)?;
        return Ok(State::Disturbed);
    }
    Mask::ALL.apply()?;
    Ok(State::Free)
}

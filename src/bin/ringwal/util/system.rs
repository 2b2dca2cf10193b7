//! System calls that the standard library does not wrap, through `nix` where it has them. All
//! unsafe code of the command is here, because the library's own wrappers are private.
//!
//! Each function is safe to call with any arguments. On a platform without the call, the function
//! is absent or returns `None`.

#![allow(unsafe_code)]

pub(crate) mod cpu_clock;
#[cfg(unix)]
mod descriptors;
mod limits;
mod processes;
#[cfg(unix)]
mod signals;
mod stdout;

#[cfg(unix)]
pub(crate) use descriptors::*;
pub(crate) use limits::*;
pub(crate) use processes::*;
#[cfg(unix)]
pub(crate) use signals::*;
pub(crate) use stdout::*;

/// On other systems, no signal asks for a clean stop.
#[cfg(not(unix))]
pub(crate) fn interruptible<T>(work: impl FnOnce() -> T) -> T {
    work()
}

#[cfg(not(unix))]
pub(crate) fn interrupt() {}

#[cfg(not(unix))]
pub(crate) fn ignore_file_size_signal() {}

//! Counts forks, and keeps a forked child from sharing its parent's files.
//!
//! A file lock belongs to the open file, which a child shares. A child that unlocked it would admit
//! a second writer, and one that kept it would lock the log after its parent's death. Closing the
//! child's descriptor avoids both. Record locks are not inherited, but a process loses them when it
//! closes any descriptor of the file.
//!
//! 1. A descriptor is in `OWNED` only while a [`ProcessFile`] of this process has it open.
//! 2. A child closes these descriptors before `fork` returns, and never uses their numbers again.
//! 3. The handler takes no lock and does not allocate, so a fork never waits for the library. In
//!    return, it misses a file that another thread is opening at that instant.
//!
//! Threading: any thread.

use std::fs::File;
use std::io;
#[cfg(unix)]
use std::os::fd::{AsFd as Descriptor, AsRawFd};
#[cfg(windows)]
use std::os::windows::io::AsHandle as Descriptor;
#[cfg(unix)]
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::atomic::{AtomicPtr, AtomicU32, Ordering};

static FORKS: AtomicU32 = AtomicU32::new(0);

/// One bit for each of the first 2^20 descriptors. Pages that are never touched take no memory.
#[cfg(unix)]
static OWNED: [AtomicU32; 1 << 15] = [const { AtomicU32::new(0) }; 1 << 15];
/// The length of the part of `OWNED` that has been used.
#[cfg(unix)]
static OWNED_WORDS: AtomicUsize = AtomicUsize::new(0);

/// A number that grows in each forked child, once an ancestor has called [`watch_forks`].
#[inline]
pub(crate) fn forks() -> u32 {
    FORKS.load(Ordering::Relaxed)
}

/// Starts counting forks, and returns [`forks`]. A fork that bypasses the C library is not counted.
pub(crate) fn watch_forks() -> u32 {
    #[cfg(unix)]
    {
        // Not a `Once`, which would block a child that is forked while it runs. Threads that race
        // here install the handler twice, which is harmless.
        static IS_WATCHED: AtomicBool = AtomicBool::new(false);
        if !IS_WATCHED.load(Ordering::Acquire) {
            // SAFETY: the handler uses only atomics and `close`, which are async-signal-safe.
            let code = unsafe { libc::pthread_atfork(None, None, Some(in_the_child)) };
            IS_WATCHED.fetch_or(code == 0, Ordering::Release);
        }
    }
    forks()
}

#[cfg(unix)]
extern "C" fn in_the_child() {
    FORKS.fetch_add(1, Ordering::Relaxed);
    let words = OWNED_WORDS.swap(0, Ordering::SeqCst);
    for (index, word) in (0..).zip(OWNED.iter().take(words)) {
        let bits = word.swap(0, Ordering::SeqCst);
        for bit in (0..u32::BITS).filter(|bit| bits & (1 << bit) != 0) {
            // SAFETY: a `ProcessFile` has the descriptor open (invariant 1). With the new count,
            // that owner neither uses nor closes it.
            unsafe { libc::close((index * u32::BITS + bit).cast_signed()) };
        }
    }
}

#[cfg(unix)]
fn set_owned(file: &impl Descriptor, is_owned: bool) {
    let descriptor = file.as_fd().as_raw_fd().cast_unsigned();
    let index = (descriptor / u32::BITS) as usize;
    let bit = 1 << (descriptor % u32::BITS);
    let Some(word) = OWNED.get(index) else { return };
    if is_owned {
        OWNED_WORDS.fetch_max(index + 1, Ordering::SeqCst);
        word.fetch_or(bit, Ordering::SeqCst);
    } else {
        word.fetch_and(!bit, Ordering::SeqCst);
    }
}

#[cfg(not(unix))]
fn set_owned(_file: &impl Descriptor, _is_owned: bool) {}

/// An open file that a forked child does not inherit. Wrap each file that may be locked.
#[derive(Debug)]
pub(crate) struct ProcessFile<F: Descriptor = File> {
    /// `None` only during the drop.
    file: Option<F>,
    forks: u32,
}

impl<F: Descriptor> ProcessFile<F> {
    pub(crate) fn new(file: F) -> ProcessFile<F> {
        let forks = watch_forks();
        set_owned(&file, true);
        ProcessFile { file: Some(file), forks }
    }

    /// Fails in a forked child. Do not keep the reference while user code runs, which may fork.
    pub(crate) fn get(&self) -> io::Result<&F> {
        match &self.file {
            Some(file) if self.forks == forks() => Ok(file),
            _ => Err(io::Error::other("it was opened before this process was forked")),
        }
    }
}

impl<F: Descriptor> Drop for ProcessFile<F> {
    fn drop(&mut self) {
        match self.get() {
            Ok(file) => set_owned(file, false),
            // The descriptor is closed, and its number may belong to another file by now.
            Err(_) => std::mem::forget(self.file.take()),
        }
    }
}

/// A static value of which each process has its own. A child never sees its parent's, which may
/// have been locked at the fork.
pub(crate) struct PerProcess<T>(AtomicPtr<(u32, T)>);

impl<T: Default + Sync> PerProcess<T> {
    pub(crate) const fn new() -> PerProcess<T> {
        PerProcess(AtomicPtr::new(std::ptr::null_mut()))
    }

    pub(crate) fn get(&self) -> &T {
        let forks = watch_forks();
        loop {
            let current = self.0.load(Ordering::Acquire);
            // SAFETY: the pointer is null or comes from a box that is never freed once stored.
            if let Some((owner, value)) = unsafe { current.as_ref() }
                && *owner == forks
            {
                return value;
            }
            let new = Box::into_raw(Box::new((forks, T::default())));
            if self.0.compare_exchange(current, new, Ordering::AcqRel, Ordering::Acquire).is_err() {
                // SAFETY: the box was not stored, so no other thread has seen it.
                drop(unsafe { Box::from_raw(new) });
            }
        }
    }
}

//! The ring: pushes chains of entries, enters the kernel, and reaps completions.
//!
//! 1. A chain is pushed whole or not at all, and every enter checks that the kernel accepted it
//!    whole. After a partial submission nothing more is submitted, because the sync would run
//!    without its write.
//! 2. Deferred task work runs only inside an enter, so every enter sets `GETEVENTS`.
//! 3. `SQPOLL` is off, so the kernel reads entries only when an enter submits them.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use io_uring::squeue::Entry;
use io_uring::{EnterFlags, IoUring, types};

use crate::io::uring::setup::{self, SetupRefused};

pub(super) struct Ring {
    ring: IoUring,
    pub(super) flags: &'static str,
    pub(super) skips_success: bool,
    /// The kernel accepts `IORING_ENTER_NO_IOWAIT` (Linux 6.15).
    pub(super) has_no_iowait: bool,
    /// Chains that are not yet submitted: the owner and the number of entries.
    pushed: VecDeque<(u64, u32)>,
    /// The kernel accepted only part of a chain, so nothing more is submitted.
    cut: bool,
    #[cfg(test)]
    pub(super) fault: Option<EnterFault>,
}

/// A failure that a test injects into the next enters.
#[cfg(test)]
#[derive(Clone, Copy, Debug)]
pub(super) enum EnterFault {
    /// Submit only this many entries.
    Submit(u32),
    /// Return this errno instead of entering, the given number of times.
    Errno(i32, u32),
}

/// What an enter waits for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wait {
    pub(super) completions: u32,
    pub(super) timeout: Option<Duration>,
    /// Disk I/O is in flight, so the kernel may account the time as I/O wait.
    pub(super) is_io: bool,
}

/// The result of an enter.
#[derive(Debug)]
pub(super) enum Entered {
    /// Submitted, and waited for the completions that were asked for.
    Done,
    TimedOut,
    /// A signal interrupted it; try again.
    Interrupted,
    /// The kernel is out of resources: reap completions and try again.
    Exhausted(io::Error),
    /// The kernel accepted only part of this owner's chain.
    Cut(u64),
}

impl Ring {
    /// A ring with a capacity of at least `entries`.
    pub(super) fn new(entries: u32) -> Result<Ring, SetupRefused> {
        let setup::SetUpRing { ring, flags, skips_success } = setup::set_up(entries)?;
        // SAFETY: the call submits nothing and has no argument.
        let tried =
            unsafe { ring.submitter().enter::<()>(0, 0, EnterFlags::NO_IOWAIT.bits(), None) };
        Ok(Ring {
            has_no_iowait: tried.is_ok(),
            ring,
            flags,
            skips_success,
            pushed: VecDeque::new(),
            cut: false,
            #[cfg(test)]
            fault: None,
        })
    }

    /// How many entries fit in the submission queue.
    pub(super) fn capacity(&self) -> usize {
        self.ring.params().sq_entries() as usize
    }

    /// Appends a chain that belongs to `owner`; returns false if it does not fit now.
    ///
    /// # Safety
    ///
    /// The memory and the descriptors that the entries name must stay valid, and the memory
    /// untouched, until the kernel is done with the whole chain, or until this ring is dropped
    /// without having submitted it.
    pub(super) unsafe fn push(&mut self, owner: u64, chain: &[Entry]) -> bool {
        // SAFETY: the caller upholds the same contract.
        let pushed = unsafe { self.ring.submission().push_multiple(chain) };
        if pushed.is_ok() {
            self.pushed.push_back((owner, chain.len() as u32));
        }
        pushed.is_ok()
    }

    /// Submits the pushed chains if `submit` is set, then waits. Calls `taken` with the owner of
    /// each chain that the kernel accepted.
    pub(super) fn enter(
        &mut self,
        submit: bool,
        wait: Wait,
        mut taken: impl FnMut(u64),
    ) -> io::Result<Entered> {
        let pushed: u32 = self.pushed.iter().map(|&(_, len)| len).sum();
        let to_submit = if submit && !self.cut { pushed } else { 0 };
        let submitted = match self.enter_raw(to_submit, wait) {
            Ok(submitted) => submitted,
            Err(error) => {
                return match error.raw_os_error() {
                    Some(libc::ETIME) => Ok(Entered::TimedOut),
                    Some(libc::EINTR) => Ok(Entered::Interrupted),
                    Some(libc::EAGAIN | libc::EBUSY) => Ok(Entered::Exhausted(error)),
                    _ => Err(error),
                };
            }
        };
        let mut left = submitted;
        while left > 0 {
            let (owner, len) =
                self.pushed.pop_front().expect("the kernel takes only pushed entries");
            if left < len {
                self.cut = true;
                return Ok(Entered::Cut(owner));
            }
            left -= len;
            taken(owner);
        }
        Ok(Entered::Done)
    }

    fn enter_raw(&mut self, to_submit: u32, wait: Wait) -> io::Result<u32> {
        #[cfg(test)]
        let to_submit = match &mut self.fault {
            Some(EnterFault::Submit(most)) if to_submit > *most => {
                let most = *most;
                self.fault = None;
                most
            }
            Some(EnterFault::Errno(errno, times)) if *times > 0 => {
                *times -= 1;
                return Err(io::Error::from_raw_os_error(*errno));
            }
            _ => to_submit,
        };
        let timespec = wait.timeout.map(|timeout| {
            types::Timespec::new().sec(timeout.as_secs()).nsec(timeout.subsec_nanos())
        });
        let mut args = types::SubmitArgs::new();
        if let Some(timespec) = &timespec {
            args = args.timespec(timespec);
        }
        let mut flags = EnterFlags::GETEVENTS | EnterFlags::EXT_ARG;
        flags.set(EnterFlags::NO_IOWAIT, self.has_no_iowait && !wait.is_io);
        let flags = flags.bits();
        let want = wait.completions;
        // SAFETY: `args` has the type that `EXT_ARG` requires, and it and its timespec outlive
        // the call. The contract of `push` covers the entries.
        let taken = unsafe { self.ring.submitter().enter(to_submit, want, flags, Some(&args)) }?;
        Ok(taken as u32)
    }

    pub(super) fn pin_workers(&self, cpu: usize) -> io::Result<()> {
        self.ring.submitter().register_iowq_aff(&crate::sys::cpus::Mask::only(cpu).to_set())
    }

    /// Moves all completions into `reaped`, as user data and result.
    pub(super) fn reap(&mut self, reaped: &mut Vec<(u64, i32)>) {
        reaped.extend(self.ring.completion().map(|cqe| (cqe.user_data(), cqe.result())));
    }
}

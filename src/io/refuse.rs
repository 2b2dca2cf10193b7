//! Kernel errors that tests inject.

use std::io;

/// The step at which to inject an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(not(ringwal_uring), allow(dead_code, reason = "most are steps of a ring"))]
pub(crate) enum RefuseAt {
    Setup,
    /// The kernel lacks the operation of this name.
    Opcode(&'static str),
    DirectWrite,
    TestWrite,
}

#[cfg(test)]
thread_local! {
    /// The step that fails on this thread, and its errno.
    pub(crate) static REFUSE: std::cell::Cell<Option<(RefuseAt, i32)>> =
        const { std::cell::Cell::new(None) };
}

/// The error injected at this step, if any.
pub(crate) fn refused_by_test(at: RefuseAt) -> Option<io::Error> {
    #[cfg(test)]
    if let Some((asked, errno)) = REFUSE.get()
        && asked == at
    {
        return Some(io::Error::from_raw_os_error(errno));
    }
    let _ = at;
    None
}

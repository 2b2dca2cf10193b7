//! Names the resource that a system call lacked, and the consumer that holds it.
//!
//! A log treats a lack of descriptors or memory like a full disk, because each can pass. The user
//! must still learn which it was: freeing disk space does not help with the others.

use std::path::PathBuf;
use std::sync::Arc;
use std::{fmt, io};

use crate::shell::shell_word;
use crate::sys::SHORTAGES;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Resource {
    DiskSpace,
    Descriptors,
    Memory,
}

impl Resource {
    /// What was short, for an error that is known to be a shortage.
    pub(super) fn of(error: &io::Error) -> Resource {
        if let Some(explained) = error.get_ref().and_then(|it| it.downcast_ref::<Explained>()) {
            explained.resource
        } else if error.kind() == io::ErrorKind::OutOfMemory {
            Resource::Memory
        } else if error.raw_os_error().is_some_and(|errno| SHORTAGES.contains(&errno)) {
            Resource::Descriptors
        } else {
            Resource::DiskSpace
        }
    }

    pub(super) fn next_step(self) -> &'static str {
        match self {
            Resource::DiskSpace => "free some space",
            Resource::Descriptors => "close some files or raise their limit",
            Resource::Memory => "free some memory",
        }
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Resource::DiskSpace => "disk space",
            Resource::Descriptors => "file descriptors",
            Resource::Memory => "memory",
        })
    }
}

/// The shortage `cause` with the message `why`. Its kind is always that of a full disk, so that it
/// poisons no log.
pub(crate) fn explained(why: String, cause: &io::Error) -> io::Error {
    io::Error::new(io::ErrorKind::StorageFull, Explained { why, resource: Resource::of(cause) })
}

#[derive(Debug)]
struct Explained {
    why: String,
    resource: Resource,
}

impl fmt::Display for Explained {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.why)
    }
}

impl std::error::Error for Explained {}

/// A consumer that keeps the oldest records of the log in `dir` from being freed.
#[derive(Debug)]
pub(crate) struct Holder {
    pub(crate) name: String,
    pub(crate) bytes: u64,
    pub(crate) dir: PathBuf,
    pub(crate) shard: u16,
}

/// A full disk with its holder. It reads like its cause.
#[derive(Debug)]
struct Held {
    cause: Arc<io::Error>,
    holder: Holder,
}

impl fmt::Display for Held {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.cause.fmt(f)
    }
}

impl std::error::Error for Held {}

/// Makes an `Error::NoSpace` with this `source` name `holder`, if it lacks disk space.
pub(crate) fn add_holder(source: &mut Arc<io::Error>, holder: Holder) {
    if Resource::of(source) == Resource::DiskSpace {
        let held = Held { cause: Arc::clone(source), holder };
        *source = Arc::new(io::Error::new(source.kind(), held));
    }
}

/// The end of the message of an `Error::NoSpace` with this source; empty without a holder.
pub(super) fn holder_advice(source: &io::Error) -> String {
    let Some(held) = source.get_ref().and_then(|it| it.downcast_ref::<Held>()) else {
        return String::new();
    };
    let Holder { name, bytes, dir, shard } = &held.holder;
    let shard = if *shard == 0 { String::new() } else { format!(" --shard {shard}") };
    format!(
        "; consumer {name} holds {bytes} bytes of the log: let it catch up, or if it can do \
         without those records, stop it and run `ringwal consumers {}{shard} --remove {name}`",
        shell_word(dir)
    )
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;
    use crate::Error;

    #[test]
    fn a_shortage_is_called_a_lack_of_disk_space_only_if_it_is_one() {
        for (errno, lacking, next_step) in [
            (libc::ENOSPC, "not enough disk space", "free some"),
            (libc::EDQUOT, "not enough disk space", "free some"),
            (libc::EMFILE, "not enough file descriptors", "close some files"),
            (libc::ENFILE, "not enough file descriptors", "close some files"),
            (libc::ENOMEM, "not enough memory", "free some memory"),
        ] {
            let bare = || io::Error::from_raw_os_error(errno);
            let wrapped = || explained("it must be copied first".to_owned(), &bare());
            let no_space =
                |source| Error::NoSpace { path: "log".into(), bytes: 1, source: Arc::new(source) };
            for error in [no_space(bare()), no_space(wrapped())] {
                assert!(error.to_string().starts_with(lacking), "{error}");
            }
            for error in [no_space(bare()), no_space(wrapped()), Error::io("x", "log", wrapped())] {
                let message = error.to_string();
                assert!(message.contains(next_step), "{message}");
                let advises_space = message.contains("some space") || message.contains("some disk");
                assert_eq!(advises_space, lacking.contains("space"), "{message}");
            }
        }
    }
}

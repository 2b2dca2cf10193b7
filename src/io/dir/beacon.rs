//! Lets any reader of a file see that a process has locked it, without taking that lock.
//!
//! The only way to ask about a `flock` is to take it, and an owner that starts at that moment is
//! then refused. `/proc/locks` hides the processes of other containers. So the holder also puts a
//! read lock on one byte, the *beacon*, about which the kernel answers without locking anything.
//! Its offset is the number that the holder [shows](crate::io::LockGuard::show). It ends with the
//! process, and writes nothing.
//!
//! Only local file systems have beacons. On the others, byte locks may share a table with `flock`,
//! or may not reach another machine, so that a missing beacon would prove nothing.
//!
//! Threading: any thread.

use crate::error::Result;
use crate::io::Storage;

/// What a look at a file has shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "only Linux has beacons"))]
pub(crate) enum Beacon {
    /// The file's holder shows this number.
    Lit(u64),
    Dark,
    /// The file is missing, or this system or file system has no beacons.
    Unknown,
}

impl Beacon {
    /// Looks at the file `name`.
    #[cfg(target_os = "linux")]
    pub(crate) fn of(storage: &dyn Storage, name: &str) -> Result<Beacon> {
        use std::io::ErrorKind::{NotFound, Unsupported};

        use crate::error::Error;
        use crate::filesystem::is_local;
        use crate::io::{Access, OpenMode};
        use crate::sys::byte_locks::find_lock;

        let Some(dir) = storage.dir_file().filter(|dir| is_local(dir)) else {
            return Ok(Beacon::Unknown);
        };
        let opened = OpenMode::Buffered(Access::Read).open_at(dir, name, 0);
        match opened.and_then(|(file, _)| find_lock(&file, 0..i64::MAX.cast_unsigned())) {
            Ok(Some(number)) => Ok(Beacon::Lit(number)),
            Ok(None) => Ok(Beacon::Dark),
            Err(error) if matches!(error.kind(), NotFound | Unsupported) => Ok(Beacon::Unknown),
            Err(error) => Err(Error::io("look for the holder of", storage.dir().join(name), error)),
        }
    }

    #[cfg(not(target_os = "linux"))]
    pub(crate) fn of(_storage: &dyn Storage, _name: &str) -> Result<Beacon> {
        Ok(Beacon::Unknown)
    }
}

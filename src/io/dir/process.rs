//! The umask, the ids and the user namespace of this process, as far as `/proc` shows them.
//!
//! The call `umask` reads the mask only by changing it for all threads.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::sys::open_file;

/// The bit of the capability with which a process keeps the setgid bit of any group.
const CAP_FSETID: u64 = 1 << 4;

fn read(name: &str) -> Option<String> {
    let file = open_file(File::options().read(true), &Path::new("/proc/thread-self").join(name));
    file.and_then(io::read_to_string).ok()
}

fn field<'a>(status: &'a str, name: &str) -> Option<&'a str> {
    status.lines().find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(':')?.trim()))
}

/// The bits of a mode that the umask allows.
pub(crate) fn allowed_by_umask() -> Option<u32> {
    Some(!u32::from_str_radix(field(&read("status")?, "Umask")?, 8).ok()? & 0o777)
}

/// The id with which this process creates files. `name` is `Uid` or `Gid`.
pub(super) fn own_id(name: &str) -> Option<u32> {
    field(&read("status")?, name)?.split_whitespace().next_back()?.parse().ok()
}

/// Whether the user namespace is known to map every id. `map` is `uid_map` or `gid_map`.
pub(super) fn maps_every_id(map: &str) -> bool {
    if !cfg!(target_os = "linux") {
        return true;
    }
    let Some(ranges) = read(map) else { return false };
    let length = |range: &str| range.split_whitespace().next_back()?.parse::<u64>().ok();
    ranges.lines().filter_map(length).sum::<u64>() == u64::from(u32::MAX)
}

/// Whether Linux would clear the setgid bit of `dir` if this process changed its mode or its list.
/// It does that, without an error, for a user who is not in the directory's group.
pub(crate) fn loses_setgid(dir: &Metadata) -> bool {
    let is_outsider = || {
        let status = read("status")?;
        let own = field(&status, "Gid")?.split_whitespace().next_back();
        let mut groups = field(&status, "Groups")?.split_whitespace().chain(own);
        let capabilities = u64::from_str_radix(field(&status, "CapEff")?, 16).ok()?;
        Some(capabilities & CAP_FSETID == 0 && !groups.any(|id| id.parse() == Ok(dir.gid())))
    };
    dir.mode() & 0o2000 != 0 && is_outsider() == Some(true)
}

//! Finds a file's mount in `/proc`, and the options of it that make syncs or locks ineffective.

use std::fs::File;
use std::os::fd::AsRawFd;

pub(super) const UNSYNCED_EFFECT: &str =
    "syncs do not flush the disk and a power failure can lose acknowledged records";

/// Options with which a sync succeeds although the data is not on stable storage. They are spelled
/// as the kernel prints them, which is not always as `mount` takes them.
const UNSYNCED: [&str; 9] = [
    // overlayfs
    "volatile",
    "fsync=volatile",
    // ext4, btrfs, f2fs, gfs2, nilfs2
    "nobarrier",
    // The separate driver of ext3 in old kernels
    "barrier=0",
    // reiserfs
    "barrier=none",
    // f2fs
    "fsync_mode=nobarrier",
    "checkpoint=disable",
    // bcachefs
    "journal_flush_disabled",
    // SMB
    "nostrictsync",
];

/// Options with which other machines do not see a `flock`.
const LOCAL_LOCKS: [&str; 6] = [
    // NFS
    "nolock",
    "local_lock=all",
    "local_lock=flock",
    // SMB
    "nobrl",
    // Lustre
    "localflock",
    // gfs2, ocfs2
    "localflocks",
];

/// The line of `mountinfo` for the mount of `file`.
///
/// It is matched by mount id. A device number fails because btrfs gives each subvolume its own, and
/// a path because a later mount can hide the one that has the longest part of it.
#[cfg_attr(not(feature = "internals"), expect(unreachable_pub, reason = "the command uses it"))]
pub fn mount_line(file: &File) -> Option<String> {
    let info = format!("/proc/thread-self/fdinfo/{}", file.as_raw_fd());
    let info = std::fs::read_to_string(info).ok()?;
    let id = info.lines().find_map(|line| line.strip_prefix("mnt_id:"))?.trim();
    let mounts = std::fs::read("/proc/thread-self/mountinfo").ok()?;
    let mounts = String::from_utf8_lossy(&mounts);
    mounts.lines().find(|line| line.split(' ').next() == Some(id)).map(str::to_owned)
}

pub(super) fn unsynced_option(options: &str) -> Option<&str> {
    // f2fs appends a number, as in `checkpoint=disable:0`.
    options.split(',').find(|option| {
        let name = option.split_once(':').map_or(*option, |(name, _)| name);
        UNSYNCED.contains(&name)
    })
}

pub(super) fn local_lock_option(options: &str) -> Option<&str> {
    options.split(',').find(|option| LOCAL_LOCKS.contains(option))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_found_as_the_kernel_prints_them() {
        for (options, unsynced) in [
            ("rw,lazytime,checkpoint=disable:0,fsync_mode=posix", Some("checkpoint=disable:0")),
            ("rw,checkpoint_merge,fsync_mode=nobarrier", Some("fsync_mode=nobarrier")),
            ("rw,barrier,checkpoint_merge,fsync_mode=strict", None),
            ("rw,barrier=none", Some("barrier=none")),
            ("rw,barrier=1", None),
            ("rw,journal_flush_disabled", Some("journal_flush_disabled")),
            ("rw,lowerdir=/a:volatile", None),
        ] {
            assert_eq!(unsynced_option(options), unsynced, "{options}");
        }
        assert_eq!(local_lock_option("rw,localflocks,,atime_quantum=60"), Some("localflocks"));
        assert_eq!(local_lock_option("rw,flock,lazystatfs"), None);
    }
}

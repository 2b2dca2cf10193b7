//! Finds a file's mount in `/proc`, and the options of it that make syncs or locks ineffective.

use std::fs::File;
use std::os::fd::AsRawFd;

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

/// The device of the ext4 in this line of `mountinfo`, if it is known to run without barriers.
/// The line itself omits every option that `tune2fs` has stored as a default.
pub(super) fn ext4_without_barriers(mount: &str) -> Option<String> {
    // `/sys/dev/block` has the names too, but Podman hides it.
    let partitions = std::fs::read_to_string("/proc/partitions").ok()?;
    let device = device_name(&partitions, mount.split(' ').nth(2)?)?;
    let path = format!("/proc/fs/ext4/{}/options", device.replace('/', "!"));
    let options = std::fs::read_to_string(path).ok()?;
    options.lines().any(|option| option == "nobarrier").then(|| format!("/dev/{device}"))
}

/// The name of the device `major:minor`, from lines of the form `major minor blocks name`.
fn device_name<'a>(partitions: &'a str, numbers: &str) -> Option<&'a str> {
    let wanted = numbers.split_once(':')?;
    for line in partitions.lines() {
        let fields: Vec<&str> = line.split_whitespace().collect();
        if let [major, minor, _, name] = fields[..]
            && (major, minor) == wanted
        {
            return Some(name);
        }
    }
    None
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

    #[test]
    fn a_device_is_named_by_both_of_its_numbers() {
        let partitions = "major minor  #blocks  name\n\n 253  1  800 dm-1\n 253  10  80 dm-10\n";
        assert_eq!(device_name(partitions, "253:10"), Some("dm-10"));
        assert_eq!(device_name(partitions, "253:0"), None);
        assert_eq!(device_name(partitions, "25:1"), None);
    }
}

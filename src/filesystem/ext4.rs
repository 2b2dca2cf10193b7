//! Finds an ext4 that ignores syncs for a reason that `mountinfo` does not show.

use std::ops::RangeInclusive;

use super::mount::UNSYNCED_EFFECT;

/// The kernels whose `ext4_fsync_nojournal` skips the flush if only a file's data has changed. That
/// is the case for every write into a preallocated segment, and for every write of `state`.
const SKIP_FLUSH_WITHOUT_JOURNAL: RangeInclusive<[u32; 2]> = [5, 5]..=[6, 4];

/// Why syncs are known not to flush the ext4 in this line of `mountinfo`. The line itself omits
/// every option that is a default, including those that `tune2fs` has stored.
pub(super) fn warning(mount: &str, kernel: Option<[u32; 2]>) -> Option<String> {
    // `/sys/dev/block` has the names too, but Podman hides it.
    let partitions = std::fs::read_to_string("/proc/partitions").ok()?;
    let device = device_name(&partitions, mount.split(' ').nth(2)?)?;
    let path = format!("/proc/fs/ext4/{}/options", device.replace('/', "!"));
    warning_for(device, &std::fs::read_to_string(path).ok()?, kernel)
}

/// `options` has all options of the file system, one on each line.
fn warning_for(device: &str, options: &str, kernel: Option<[u32; 2]>) -> Option<String> {
    if options.lines().any(|option| option == "nobarrier") {
        return Some(format!(
            "ext4 has `nobarrier` as a stored default, so {UNSYNCED_EFFECT}; mount it with \
             `barrier`, or unmount it and run `tune2fs -o ^nobarrier /dev/{device}`; if `tune2fs \
             -l` lists it on the line `Mount options`, not `Default mount options`, remove it \
             with `-E mount_opts=` instead"
        ));
    }
    // Only a journal has a mode. A sandbox may mask the file with an empty one.
    let has_journal = options.lines().any(|option| option.starts_with("data="));
    if has_journal || options.is_empty() || !SKIP_FLUSH_WITHOUT_JOURNAL.contains(&kernel?) {
        return None;
    }
    Some(format!(
        "ext4 has no journal here, so on Linux 5.5 to 6.4 most {UNSYNCED_EFFECT}; unmount it and \
         add a journal with `tune2fs -O has_journal /dev/{device}`, or use Linux 6.5 or newer"
    ))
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
    fn a_missing_journal_matters_only_on_the_kernels_that_skip_the_flush() {
        let bare = "rw\nbarrier\ndelalloc\ndata_err=abort\nerrors=continue\n";
        for (kernel, warns) in [
            (Some([4, 19]), false),
            (Some([5, 4]), false),
            (Some([5, 5]), true),
            (Some([5, 15]), true),
            (Some([6, 4]), true),
            (Some([6, 5]), false),
            (Some([6, 12]), false),
            (Some([7, 0]), false),
            (None, false),
        ] {
            assert_eq!(warning_for("vda", bare, kernel).is_some(), warns, "{kernel:?}");
            for mode in ["ordered", "writeback", "journal"] {
                assert_eq!(warning_for("vda", &format!("{bare}data={mode}\n"), kernel), None);
            }
            assert_eq!(warning_for("vda", "", kernel), None);
        }
    }

    #[test]
    fn a_device_is_named_by_both_of_its_numbers() {
        let partitions = "major minor  #blocks  name\n\n 253  1  800 dm-1\n 253  10  80 dm-10\n";
        assert_eq!(device_name(partitions, "253:10"), Some("dm-10"));
        assert_eq!(device_name(partitions, "253:0"), None);
        assert_eq!(device_name(partitions, "25:1"), None);
    }
}

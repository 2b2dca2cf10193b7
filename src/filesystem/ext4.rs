//! Finds an ext4 that loses synced data for a reason that `mountinfo` does not show.

use super::mount::{UNSYNCED_EFFECT, unsynced_option};

const EFFECT: &str = "so a crash can lose acknowledged records";

/// Why syncs are known not to be durable on the ext4 in this line of `mountinfo`. The line itself
/// omits every option that is a default, including those that `tune2fs` has stored.
pub(super) fn warnings(mount: &str, kernel: Option<[u32; 3]>) -> Vec<String> {
    // `/sys/dev/block` has the names too, but Podman hides it.
    let partitions = std::fs::read_to_string("/proc/partitions").unwrap_or_default();
    let numbers = mount.split(' ').nth(2).unwrap_or_default();
    let Some(device) = device_name(&partitions, numbers) else { return Vec::new() };
    let read = |file: &str| {
        let path = format!("/proc/fs/ext4/{}/{file}", device.replace('/', "!"));
        std::fs::read_to_string(path).unwrap_or_default()
    };
    let options = read("options");
    let mut warnings = Vec::new();
    // The caller reports an option that `mountinfo` shows.
    let is_shown = unsynced_option(mount.rsplit(' ').next().unwrap_or_default()).is_some();
    if !is_shown && options.lines().any(|option| option == "nobarrier") {
        warnings.push(format!(
            "ext4 has `nobarrier` as a stored default, so {UNSYNCED_EFFECT}; mount it with \
             `barrier`, or unmount it and run `tune2fs -o ^nobarrier /dev/{device}`; if `tune2fs \
             -l` lists it on the line `Mount options`, not `Default mount options`, remove it \
             with `-E mount_opts=` instead, which clears that whole line"
        ));
    }
    if lacks_journal(&options) && !kernel.is_some_and(syncs_without_journal) {
        // After a crash, blocks of a segment can be marked as free, and the new journal would
        // overwrite them. A later mount and unmount do not correct that.
        warnings.push(format!(
            "ext4 has no journal here, {EFFECT}; unmount it, run `e2fsck -f /dev/{device}`, and \
             only then add a journal with `tune2fs -O has_journal /dev/{device}`"
        ));
    }
    if has_used_fast_commit(&read("fc_info")) {
        warnings.push(format!(
            "ext4 has the feature `fast_commit` here, {EFFECT}; unmount it cleanly, and only \
             then remove the feature with `tune2fs -O ^fast_commit /dev/{device}`"
        ));
    }
    if options.lines().any(|option| option == "journal_async_commit") {
        warnings.push(format!(
            "ext4 has the option `journal_async_commit` here, {EFFECT}; unmount it cleanly, and \
             mount it without that option; if `tune2fs -l` lists it on the line `Mount options`, \
             remove it before that mount with `tune2fs -E mount_opts= /dev/{device}`, which clears \
             that whole line"
        ));
    }
    warnings
}

/// Only a journal has a mode. A sandbox may mask the file `options` with an empty one.
fn lacks_journal(options: &str) -> bool {
    !options.is_empty() && !options.lines().any(|option| option.starts_with("data="))
}

/// Whether the kernel is known to have commit 1308255bbf84, "ext4: fix fsync(2) for nojournal
/// mode". Without it, a sync does not write the inode, so a preallocated block stays unwritten.
///
/// The commit is part of 7.0. A backport counts only if its series has been tried with power cuts,
/// because a missing entry costs a needless warning, whereas a wrong one hides a loss.
fn syncs_without_journal(kernel: [u32; 3]) -> bool {
    match kernel {
        [6, 12, patch] => patch >= 80,
        [6, 18, patch] => patch >= 21,
        [major, ..] => major >= 7,
    }
}

/// Whether the file `fc_info` counts a fast commit since the mount, or an attempt at one. No option
/// shows the feature, and the counts stay 0 until a file with changed metadata is synced.
///
/// The reasons to skip one matter where each new file gets an extended attribute, as from SELinux
/// or a default access control list, because no sync of an open is a fast commit there. Linux 7.3
/// can give up an attempt without such a reason, and then counts only its `inodes`. The line
/// `N ineligible` proves nothing: old kernels count there even without the feature.
fn has_used_fast_commit(fc_info: &str) -> bool {
    fc_info.lines().any(|line| {
        let reason = line.split_once("\":\t").map(|(_name, count)| count);
        let total = line.strip_suffix(" commits").or(line.strip_suffix(" inodes"));
        total.or(reason).is_some_and(|count| count != "0")
    })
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
    fn a_journal_is_missing_only_if_the_options_are_known_and_have_no_mode() {
        let bare = "rw\nbarrier\ndelalloc\ndata_err=abort\nerrors=continue\n";
        assert!(lacks_journal(bare) && !lacks_journal(""));
        for mode in ["ordered", "writeback", "journal"] {
            assert!(!lacks_journal(&format!("{bare}data={mode}\n")), "{mode}");
        }
    }

    #[test]
    fn only_a_fast_commit_or_a_reason_to_skip_one_shows_the_feature() {
        for (commits, skips, is_used) in [(0, 0, false), (10, 0, true), (0, 3, true)] {
            let fc_info = format!(
                "fc stats:\n{commits} commits\n7 ineligible\n0 numblks\nIneligible reasons:\n\
                 \"Extended attributes changed\":\t{skips}\n\"Cross rename\":\t0\n"
            );
            assert_eq!(has_used_fast_commit(&fc_info), is_used, "{fc_info}");
        }
        assert!(!has_used_fast_commit(""));
    }

    #[test]
    fn the_inodes_of_an_attempt_show_the_feature() {
        for (inodes, is_used) in [(0, false), (3, true)] {
            let fc_info = format!(
                "fc stats:\n0 commits\nSnapshot stats:\n{inodes} inodes\n0 ranges\n\
                 Snapshot failures:\n0 es_miss\n0 inodes_cap\n"
            );
            assert_eq!(has_used_fast_commit(&fc_info), is_used, "{fc_info}");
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

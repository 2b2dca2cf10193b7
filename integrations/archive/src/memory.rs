//! Checks for memory before a large allocation, because a failed one aborts the process, and a
//! container that exceeds its limit is killed.

use std::path::Path;
use std::sync::LazyLock;

use crate::error::{Error, Result};

/// Smaller allocations are not checked. They come out of the headroom.
const CHECKED_BYTES_MIN: usize = 1 << 20;
const HEADROOM_BYTES: usize = 24 << 20;

/// The limit of this process's control group, unless it can swap.
static LIMIT_BYTES: LazyLock<Option<usize>> = LazyLock::new(|| {
    let has_swap = read("/proc/swaps").is_some_and(|swaps| swaps.lines().count() > 1);
    group_limit(Path::new("/sys/fs/cgroup"), &read("/proc/self/cgroup")?).filter(|_| !has_swap)
});

fn read(path: impl AsRef<Path>) -> Option<String> {
    std::fs::read_to_string(path).ok()
}

/// The lowest limit of the group that `groups` names and of its parents, with cgroup v1 or v2.
fn group_limit(root: &Path, groups: &str) -> Option<usize> {
    let (group, root, file) = match groups.split_once(":memory:/") {
        Some((_, rest)) => (rest.lines().next(), root.join("memory"), "memory.limit_in_bytes"),
        None => (groups.lines().find_map(|it| it.strip_prefix("0::/")), root.into(), "memory.max"),
    };
    let limit = |group| read(root.join(group).join(file))?.trim().parse().ok();
    Path::new(group.unwrap_or_default()).ancestors().filter_map(limit).min()
}

fn used_bytes() -> Option<usize> {
    let status = read("/proc/self/status")?;
    Some(status.split_once("RssAnon:")?.1.split_whitespace().next()?.parse::<usize>().ok()? << 10)
}

/// Fails unless `bytes` more can be allocated now.
pub(crate) fn require(bytes: usize) -> Result<()> {
    if bytes < CHECKED_BYTES_MIN {
        return Ok(());
    }
    let wanted = bytes.saturating_add(HEADROOM_BYTES);
    let mut probe = Vec::<u8>::new();
    let fits = probe.try_reserve_exact(wanted).is_ok()
        && LIMIT_BYTES
            .is_none_or(|limit| wanted <= limit.saturating_sub(used_bytes().unwrap_or(0)));
    // The compiler may remove an allocation that nothing uses.
    std::hint::black_box(&probe);
    fits.ok_or(Error::Memory { bytes: wanted as u64 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_a_group_and_its_parents_counts() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(root.path().join("a/b")).unwrap();
        for (group, limit) in [("", "900\n"), ("a", "500\n"), ("a/b", "max\n")] {
            std::fs::write(root.path().join(group).join("memory.max"), limit).unwrap();
        }
        assert_eq!(group_limit(root.path(), "1:cpu:/\n0::/a/b\n"), Some(500));
        assert_eq!(group_limit(root.path(), "0::/\n"), Some(900));
        assert_eq!(group_limit(root.path(), "4:memory:/a\n0::/\n"), None);
        // A container sees its own group at the root.
        std::fs::create_dir(root.path().join("memory")).unwrap();
        std::fs::write(root.path().join("memory/memory.limit_in_bytes"), "300\n").unwrap();
        assert_eq!(group_limit(root.path(), "4:memory:/docker/a\n0::/\n"), Some(300));
    }
}

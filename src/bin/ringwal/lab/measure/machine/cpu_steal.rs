//! CPU steal and cgroup throttling during a run.

use std::fs;
use std::path::{Path, PathBuf};

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct CpuSteal {
    /// The share of CPU time that the hypervisor withheld.
    pub(crate) stolen_share: Option<f64>,
    /// How often the cgroup exhausted its CPU quota.
    pub(crate) throttled: Option<u64>,
}

/// A snapshot of the counters for [`CpuSteal`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct StealMark {
    ticks: Option<(u64, u64)>,
    throttled: Option<u64>,
}

impl StealMark {
    pub(crate) fn now() -> StealMark {
        let ticks = fs::read_to_string("/proc/stat").ok().and_then(|text| stolen(&text));
        let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let throttled = cpu_stats(&groups).iter().find_map(|path| {
            let text = fs::read_to_string(path).ok()?;
            text.lines().find_map(|line| line.strip_prefix("nr_throttled ")?.parse().ok())
        });
        StealMark { ticks, throttled }
    }

    pub(crate) fn since(&self) -> CpuSteal {
        self.until(&StealMark::now())
    }

    fn until(&self, now: &StealMark) -> CpuSteal {
        let share = || {
            let ((stolen, all), (stolen_now, all_now)) = (self.ticks?, now.ticks?);
            let all = all_now.checked_sub(all).filter(|&all| all > 0)?;
            Some(stolen_now.saturating_sub(stolen) as f64 / all as f64)
        };
        let throttled = self.throttled.and_then(|then| now.throttled?.checked_sub(then));
        CpuSteal { stolen_share: share(), throttled }
    }
}

/// The stolen ticks and all ticks in the first line of `/proc/stat`.
fn stolen(stat: &str) -> Option<(u64, u64)> {
    let ticks = stat.lines().next()?.strip_prefix("cpu ")?.split_ascii_whitespace();
    // Guest time, from the ninth field on, is already included in the first two.
    let ticks: Vec<u64> = ticks.take(8).map(str::parse).collect::<Result<_, _>>().ok()?;
    Some((*ticks.get(7)?, ticks.iter().sum()))
}

/// The candidate `cpu.stat` files for the cgroups in `/proc/self/cgroup`.
fn cpu_stats(groups: &str) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for line in groups.lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(group)) = (fields.next(), fields.next()) else { continue };
        let group = group.trim_start_matches('/');
        if controllers.is_empty() {
            paths.push(Path::new("/sys/fs/cgroup").join(group).join("cpu.stat"));
        } else if controllers.split(',').any(|name| name == "cpu") {
            let root = Path::new("/sys/fs/cgroup").join(controllers);
            // A container has its own cgroup mounted as the root.
            paths.extend([root.join(group).join("cpu.stat"), root.join("cpu.stat")]);
        }
    }
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stolen_time_is_the_eighth_number() {
        assert_eq!(stolen("cpu  10 0 20 60 0 0 0 10 5 0\ncpu0 1"), Some((10, 100)));
        assert_eq!(stolen("intr 5"), None);
        assert_eq!(stolen("cpu  1 2 3"), None);
    }

    #[test]
    fn both_versions_of_groups_are_found() {
        let paths = cpu_stats("4:memory:/a\n1:cpu,cpuacct:/b\n0::/c\n");
        let paths: Vec<_> = paths.iter().map(|path| path.to_str().unwrap()).collect();
        assert_eq!(
            paths,
            [
                "/sys/fs/cgroup/cpu,cpuacct/b/cpu.stat",
                "/sys/fs/cgroup/cpu,cpuacct/cpu.stat",
                "/sys/fs/cgroup/c/cpu.stat"
            ]
        );
    }

    #[test]
    fn the_stolen_share_is_of_the_ticks_between_two_marks() {
        let mark = |ticks, throttled| StealMark { ticks: Some(ticks), throttled: Some(throttled) };
        let before = mark((10, 100), 1);
        let steal = before.until(&mark((60, 300), 4));
        assert_eq!(steal, CpuSteal { stolen_share: Some(0.25), throttled: Some(3) });
        assert_eq!(before.until(&before).stolen_share, None);
    }
}

//! The CPU time that a run did not get: steal, cgroup throttling and other processes.

use std::fs;
use std::path::{Path, PathBuf};

/// More CPU steal than this distorts the measurements.
const STOLEN_MAX: f64 = 0.05;
/// So does a larger share for other processes. The kernel's threads for a run's I/O take less.
const OTHERS_MAX: f64 = 0.25;
/// The kernel samples CPU time, so a shorter run says nothing about other processes.
const TICKS_MIN: u64 = 100;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct CpuSteal {
    /// The share of CPU time that the hypervisor withheld.
    pub(crate) stolen_share: Option<f64>,
    /// How often the cgroup exhausted its CPU quota.
    pub(crate) throttled: Option<u64>,
    /// The share of CPU time that other processes used.
    pub(crate) others_share: Option<f64>,
}

impl CpuSteal {
    /// What has distorted the measurements of `run`, which is a noun.
    pub(crate) fn warnings(&self, run: &str) -> impl Iterator<Item = String> + use<> {
        let percent = |share: Option<f64>, max| Some(100.0 * share.filter(|share| *share > max)?);
        let others = percent(self.others_share, OTHERS_MAX).map(|percent| {
            format!(
                "The machine was busy: other processes used {percent:.0} % of its CPU time. The \
                 figures and the conclusions may be wrong; repeat the {run} on an idle machine."
            )
        });
        let stolen = percent(self.stolen_share, STOLEN_MAX).map(|percent| {
            format!(
                "CPU steal was {percent:.0} % during the {run}. The measured latencies include \
                 that time."
            )
        });
        let throttled = self.throttled.filter(|times| *times > 0).map(|times| {
            format!(
                "The cgroup's CPU quota throttled the {run} {times} times. Raise the quota \
                 (cpu.max, `docker run --cpus`), or expect such pauses."
            )
        });
        [others, stolen, throttled].into_iter().flatten()
    }
}

/// The CPU time of the machine, in clock ticks.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Ticks {
    all: u64,
    stolen: u64,
    /// The time of all processes, without that of interrupts.
    used: u64,
}

/// A snapshot of the counters for [`CpuSteal`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct StealMark {
    ticks: Option<Ticks>,
    own_ticks: Option<u64>,
    throttled: Option<u64>,
}

impl StealMark {
    pub(crate) fn now() -> StealMark {
        let ticks = fs::read_to_string("/proc/stat").ok().and_then(|text| machine_ticks(&text));
        let own_ticks = fs::read_to_string("/proc/self/stat").ok().and_then(|it| own_ticks(&it));
        let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let throttled = cpu_stats(&groups).iter().find_map(|path| {
            let text = fs::read_to_string(path).ok()?;
            text.lines().find_map(|line| line.strip_prefix("nr_throttled ")?.parse().ok())
        });
        StealMark { ticks, own_ticks, throttled }
    }

    pub(crate) fn since(&self) -> CpuSteal {
        self.until(&StealMark::now())
    }

    fn until(&self, now: &StealMark) -> CpuSteal {
        let ticks = self.ticks.zip(now.ticks).filter(|(then, now)| now.all > then.all);
        let stolen_share = ticks.map(|(then, now)| {
            now.stolen.saturating_sub(then.stolen) as f64 / (now.all - then.all) as f64
        });
        let own = self.own_ticks.and_then(|then| now.own_ticks?.checked_sub(then));
        let is_long = |(then, now): &(Ticks, Ticks)| now.all - then.all >= TICKS_MIN;
        let others_share = ticks.filter(is_long).zip(own).map(|((then, now), own)| {
            now.used.saturating_sub(then.used + own) as f64 / (now.all - then.all) as f64
        });
        let throttled = self.throttled.and_then(|then| now.throttled?.checked_sub(then));
        CpuSteal { stolen_share, throttled, others_share }
    }
}

/// Parses the first line of `/proc/stat`.
fn machine_ticks(stat: &str) -> Option<Ticks> {
    let ticks = stat.lines().next()?.strip_prefix("cpu ")?.split_ascii_whitespace();
    // Guest time, from the ninth field on, is already included in the first two.
    let ticks: Vec<u64> = ticks.take(8).map(str::parse).collect::<Result<_, _>>().ok()?;
    Some(Ticks { stolen: *ticks.get(7)?, all: ticks.iter().sum(), used: ticks[..3].iter().sum() })
}

/// The ticks of this process and of the children that it has waited for, from `/proc/self/stat`.
fn own_ticks(stat: &str) -> Option<u64> {
    // The second field is the program's name in parentheses, and may contain anything.
    let fields = stat.rsplit_once(')')?.1.split_ascii_whitespace();
    fields.skip(11).take(4).map(|ticks| ticks.parse::<u64>().ok()).sum()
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
    fn the_ticks_of_the_machine_and_of_this_process_are_parsed() {
        let ticks = machine_ticks("cpu  10 0 20 60 0 0 0 10 5 0\ncpu0 1");
        assert_eq!(ticks, Some(Ticks { all: 100, stolen: 10, used: 30 }));
        assert_eq!(machine_ticks("intr 5"), None);
        assert_eq!(machine_ticks("cpu  1 2 3"), None);
        assert_eq!(own_ticks("7 (a) b) R 1 7 7 0 -1 4 90 0 0 0 1 20 300 4000 20 0"), Some(4321));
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
    fn the_shares_are_of_the_ticks_between_two_marks_and_own_work_causes_no_warning() {
        let mark = |all, stolen, used, own, throttled| StealMark {
            ticks: Some(Ticks { all, stolen, used }),
            own_ticks: Some(own),
            throttled: Some(throttled),
        };
        let before = mark(100, 10, 50, 5, 1);
        let steal = before.until(&mark(300, 60, 170, 25, 4));
        let (stolen_share, others_share) = (Some(0.25), Some(0.5));
        assert_eq!(steal, CpuSteal { stolen_share, throttled: Some(3), others_share });
        assert!(steal.warnings("probe").next().unwrap().contains("other processes used 50 %"));
        assert_eq!(before.until(&mark(300, 10, 250, 195, 1)).warnings("probe").count(), 0);
        assert_eq!(before.until(&before).stolen_share, None);
    }
}

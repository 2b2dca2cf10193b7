//! The kernel's description of the machine.

use std::fs;
use std::path::Path;

use crate::lab::measure::machine::disk::{Fact, yes};

/// A machine as reported by its kernel. None of these values is measured.
#[derive(Clone, Debug)]
pub(crate) struct Host {
    pub(crate) kernel: Fact,
    pub(crate) processors: Fact,
    pub(crate) processor: Fact,
    pub(crate) memory: Fact,
    pub(crate) is_virtual: Fact,
    pub(crate) container: Fact,
    /// The cpuidle driver, which affects wake-up latency.
    pub(crate) idle_driver: Fact,
    pub(crate) frequency_governor: Fact,
}

impl Host {
    pub(crate) fn read() -> Host {
        let cpuinfo = read("/proc/cpuinfo");
        let field = |name: &str| {
            let lines = cpuinfo.as_ref().map_err(Clone::clone)?.lines();
            let found =
                lines.filter_map(|line| line.split_once(':')).find(|it| it.0.trim() == name);
            let missing = || format!("/proc/cpuinfo has no {name:?}");
            found.map(|(_, value)| value.trim().to_owned()).ok_or_else(missing)
        };
        let processors = std::thread::available_parallelism();
        Host {
            kernel: kernel(),
            processors: processors.map(|count| count.to_string()).map_err(|it| it.to_string()),
            processor: field("model name"),
            memory: read("/proc/meminfo").and_then(|text| memory(&text)),
            is_virtual: field("flags").map(|it| yes(it.split(' ').any(|it| it == "hypervisor"))),
            container: container(),
            idle_driver: read("/sys/devices/system/cpu/cpuidle/current_driver"),
            frequency_governor: read("/sys/devices/system/cpu/cpu0/cpufreq/scaling_governor"),
        }
    }

    /// All facts, with their names in JSON.
    pub(crate) fn facts(&self) -> [(&'static str, &Fact); 8] {
        [
            ("kernel", &self.kernel),
            ("processors", &self.processors),
            ("processor", &self.processor),
            ("memory", &self.memory),
            ("is_virtual", &self.is_virtual),
            ("container", &self.container),
            ("idle_driver", &self.idle_driver),
            ("frequency_governor", &self.frequency_governor),
        ]
    }
}

fn read(path: &str) -> Fact {
    let text = fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))?;
    Ok(text.trim().to_owned())
}

fn kernel() -> Fact {
    let release = read("/proc/sys/kernel/osrelease");
    release.map(|release| format!("Linux {release}")).or_else(|why| {
        match cfg!(target_os = "linux") {
            true => Err(why),
            false => Ok(std::env::consts::OS.to_owned()),
        }
    })
}

fn memory(meminfo: &str) -> Fact {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    let kib = line.and_then(|line| line.trim().trim_end_matches("kB").trim().parse::<f64>().ok());
    kib.map(|kib| format!("{:.1} GiB", kib / 1048576.0)).ok_or_else(|| "no MemTotal".to_owned())
}

/// Detects a container by its marker files. Not every container has one.
fn container() -> Fact {
    const TRACES: [(&str, &str); 3] = [
        ("/.dockerenv", "docker"),
        ("/run/.containerenv", "podman"),
        ("/var/run/secrets/kubernetes.io", "kubernetes"),
    ];
    if !cfg!(target_os = "linux") {
        return Err("it is known on Linux only".to_owned());
    }
    let found = TRACES.iter().find(|(path, _)| Path::new(path).try_exists().unwrap_or(false));
    Ok(found.map_or("no trace of one", |(_, name)| name).to_owned())
}

#[cfg(target_os = "linux")]
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_is_described_and_what_is_missing_has_a_reason() {
        let host = Host::read();
        assert!(host.kernel.as_ref().is_ok_and(|kernel| kernel.starts_with("Linux ")), "{host:?}");
        assert!(host.processors.is_ok() && host.memory.is_ok(), "{host:?}");
        assert!(host.facts().iter().all(|(.., fact)| fact.as_ref().err() != Some(&String::new())));
    }
}

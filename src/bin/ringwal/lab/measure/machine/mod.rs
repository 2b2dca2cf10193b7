//! The machine and its disk, and the cost of a measurement in CPU time and device flushes.
//!
//! 1. A figure that is unavailable is `None`, never 0.
//! 2. Device counters include the writes of other programs, so they are an upper bound for the log.
//! 3. The CPU time excludes the background load.

pub(crate) mod cache_drop;
pub(crate) mod cpu;
pub(crate) mod cpu_steal;
pub(crate) mod disk;
pub(crate) mod facts;
pub(crate) mod host;
pub(crate) mod wake_up;

use std::fs;
use std::ops::Add;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::lab::measure::machine::cpu::cpu_time;
use crate::lab::measure::machine::cpu_steal::StealMark;

/// The block device that holds a directory, if it can be determined.
#[derive(Debug)]
pub(crate) struct Device {
    /// Its name, or why it is unknown.
    pub(crate) name: Result<String, String>,
    /// `write back` or `write through`, as the kernel reports it.
    pub(crate) write_cache: Option<String>,
    /// Whether the device supports forced writes (FUA), which are not counted as flushes.
    pub(crate) forced_writes: bool,
    stat: Option<PathBuf>,
}

impl Device {
    /// The device of the file system that `dir` is on.
    pub(crate) fn below(dir: &Path) -> Device {
        match find(dir) {
            Ok((name, path)) => {
                let queue = |entry| fs::read_to_string(path.join("queue").join(entry)).ok();
                Device {
                    name: Ok(name),
                    write_cache: queue("write_cache").map(|text| text.trim().to_owned()),
                    forced_writes: queue("fua").is_some_and(|text| text.trim() == "1"),
                    stat: Some(path.join("stat")),
                }
            }
            Err(reason) => {
                Device { name: Err(reason), write_cache: None, forced_writes: false, stat: None }
            }
        }
    }

    /// Whether every durable write needs a flush that the device counts.
    pub(crate) fn counts_every_flush(&self) -> bool {
        self.write_cache.as_deref() == Some("write back") && !self.forced_writes
    }

    fn figures(&self) -> Option<Figures> {
        parse_stat(&fs::read_to_string(self.stat.as_ref()?).ok()?)
    }
}

/// The device of the file system that `dir` is on, if it counts its flushes.
fn find(dir: &Path) -> Result<(String, PathBuf), String> {
    let (name, whole) = block_device(dir)?;
    let stacked = fs::read_dir(whole.join("slaves")).is_ok_and(|mut below| below.next().is_some());
    if stacked {
        return Err(format!("{name} is stacked on other devices and does not count flushes"));
    }
    Ok((name, whole))
}

/// The name of the block device that `dir` is on, and its directory in `/sys`.
#[cfg(target_os = "linux")]
pub(crate) fn block_device(dir: &Path) -> Result<(String, PathBuf), String> {
    use std::os::unix::fs::MetadataExt;

    let dev = fs::metadata(dir).map_err(|error| error.to_string())?.dev();
    let major = libc::major(dev);
    let minor = libc::minor(dev);
    whole_device(format!("/sys/dev/block/{major}:{minor}").as_ref())
        .ok_or_else(|| "the file system is not on a single block device".to_owned())
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn block_device(_dir: &Path) -> Result<(String, PathBuf), String> {
    Err("it is known on Linux only".to_owned())
}

/// The name and the directory of a device in `/sys`, or for a partition, those of its disk.
fn whole_device(device: &Path) -> Option<(String, PathBuf)> {
    let path = fs::canonicalize(device).ok()?;
    let whole = match path.parent() {
        Some(parent) if path.join("partition").try_exists().unwrap_or(false) => {
            parent.to_path_buf()
        }
        _ => path,
    };
    let name = whole.file_name().unwrap_or_default().to_string_lossy().into_owned();
    Some((name, whole))
}

/// The counters of a device since it was attached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Figures {
    flushes: u64,
    writes: u64,
    merges: u64,
    written_bytes: u64,
}

/// A line of `/sys/block/*/stat`: 5 is the completed writes, 6 the merged ones, 7 the sectors
/// written, and 16 the flushes (Linux 5.5 or newer).
fn parse_stat(text: &str) -> Option<Figures> {
    const SECTOR_BYTES: u64 = 512;
    let mut fields = text.split_ascii_whitespace().map(|field| field.parse::<u64>().ok());
    let writes = fields.nth(4)??;
    let merges = fields.next()??;
    let sectors = fields.next()??;
    let flushes = fields.nth(8)??;
    Some(Figures { flushes, writes, merges, written_bytes: sectors * SECTOR_BYTES })
}

/// A snapshot of the time and the counters.
#[derive(Debug)]
pub(crate) struct Mark {
    at: Instant,
    cpu: Option<Duration>,
    device: Option<Figures>,
    steal: StealMark,
}

/// The difference between a mark and now.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Spent {
    pub(crate) elapsed: Duration,
    pub(crate) cpu: Option<Duration>,
    pub(crate) flushes: Option<u64>,
    pub(crate) device_bytes: Option<u64>,
    /// The write requests that the device completed.
    pub(crate) device_writes: Option<u64>,
    /// The writes that the kernel merged into another request.
    pub(crate) merges: Option<u64>,
    /// CPU steal: the share of CPU time that the hypervisor withheld.
    pub(crate) stolen_share: Option<f64>,
    /// The number of time slices in this sum.
    pub(crate) slices: u64,
}

impl Spent {
    /// The empty sum.
    pub(crate) const NOTHING: Spent = Spent {
        elapsed: Duration::ZERO,
        cpu: Some(Duration::ZERO),
        flushes: Some(0),
        device_bytes: Some(0),
        device_writes: Some(0),
        merges: Some(0),
        stolen_share: None,
        slices: 0,
    };

    pub(crate) fn add(&mut self, other: Spent) {
        fn sum<T: Add<Output = T>>(one: Option<T>, other: Option<T>) -> Option<T> {
            Some(one? + other?)
        }
        let elapsed = self.elapsed + other.elapsed;
        let weight = other.elapsed.div_duration_f64(elapsed);
        // A slice shorter than a kernel tick has no steal value.
        let stolen_share = match (self.stolen_share, other.stolen_share) {
            (Some(one), Some(other)) => Some(one + (other - one) * weight),
            (one, other) => one.or(other),
        };
        *self = Spent {
            elapsed,
            cpu: sum(self.cpu, other.cpu),
            flushes: sum(self.flushes, other.flushes),
            device_bytes: sum(self.device_bytes, other.device_bytes),
            device_writes: sum(self.device_writes, other.device_writes),
            merges: sum(self.merges, other.merges),
            stolen_share,
            slices: self.slices + other.slices,
        };
    }
}

impl Mark {
    pub(crate) fn now(device: &Device) -> Mark {
        let (steal, device, cpu) = (StealMark::now(), device.figures(), cpu_time());
        Mark { at: Instant::now(), cpu, device, steal }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.at.elapsed()
    }

    /// The counters since the mark, for a measurement that lasted `elapsed`. They are read
    /// sequentially, so they may cover slightly more time, but never less.
    pub(crate) fn spent(&self, device: &Device, elapsed: Duration) -> Spent {
        let (cpu, device) = (cpu_time(), device.figures());
        let since = |figure: fn(&Figures) -> u64| {
            let (then, now) = (self.device.as_ref()?, device.as_ref()?);
            Some(figure(now).saturating_sub(figure(then)))
        };
        Spent {
            elapsed,
            cpu: self.cpu.and_then(|then| Some(cpu?.saturating_sub(then))),
            flushes: since(|figures| figures.flushes),
            device_bytes: since(|figures| figures.written_bytes),
            device_writes: since(|figures| figures.writes),
            merges: since(|figures| figures.merges),
            stolen_share: self.steal.since().stolen_share,
            slices: 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flushes_are_the_sixteenth_field() {
        let line = " 10 20 30 40 50 60 70 80 0 100 110 1 2 3 4 160 170\n";
        let figures = Figures { flushes: 160, writes: 50, merges: 60, written_bytes: 70 * 512 };
        assert_eq!(parse_stat(line), Some(figures));
        for older in ["", "1 2 3", "1 2 3 4 5 6 7 8 9 10 11 12 13 14 15"] {
            assert_eq!(parse_stat(older), None, "{older}");
        }
    }

    #[test]
    fn an_unavailable_counter_is_not_zero() {
        let device = Device::below(Path::new("/proc"));
        assert!(device.name.is_err(), "{device:?}");
        let spent = Mark::now(&device).spent(&device, Duration::ZERO);
        assert_eq!((spent.flushes, spent.device_bytes), (None, None));
        assert!(!device.counts_every_flush());
    }
}

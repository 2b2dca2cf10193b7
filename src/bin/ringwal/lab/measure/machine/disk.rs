//! The kernel's description of the block device that holds a directory.

use std::fs;
use std::path::{Path, PathBuf};

use crate::lab::measure::machine::{block_device, whole_device};
use crate::util::mount::Mount;

/// A fact, or why it is not known.
pub(crate) type Fact = Result<String, String>;

/// A block device as reported by sysfs. None of these values is measured.
#[derive(Clone, Debug)]
pub(crate) struct Disk {
    pub(crate) name: Fact,
    pub(crate) model: Fact,
    pub(crate) bytes: Fact,
    /// Whether the kernel considers it rotational. Virtual disks often claim so regardless.
    pub(crate) rotates: Fact,
    pub(crate) scheduler: Fact,
    pub(crate) logical_block_bytes: Fact,
    pub(crate) physical_block_bytes: Fact,
    /// `write back` if the kernel has to flush a volatile cache, else `write through`.
    pub(crate) write_cache: Fact,
    /// Whether it supports Force Unit Access (FUA) writes, which need no flush.
    pub(crate) forced_writes: Fact,
    /// Whether it supports the write-zeroes command.
    pub(crate) zeros_by_command: Fact,
    /// The underlying devices of a stacked device.
    pub(crate) made_of: Vec<String>,
    /// The whole devices at the bottom of that stack, or else the device itself.
    pub(crate) drives: Vec<String>,
}

impl Disk {
    /// The disk that `dir` is on.
    pub(crate) fn below(dir: &Path) -> Disk {
        let found = block_device(dir).or_else(|why| by_source(dir).ok_or(why));
        let path = found.as_ref().map(|(_, path)| path.clone()).map_err(Clone::clone);
        let read = |entry: &str| -> Fact {
            let path = path.clone()?.join(entry);
            let text = fs::read_to_string(&path);
            let text = text.map_err(|error| format!("{}: {error}", path.display()))?;
            Ok(text.trim().to_owned())
        };
        let yes_or_no = |entry: &str| read(entry).map(|text| yes(text != "0"));
        let slaves = path.as_ref().ok().and_then(|path| fs::read_dir(path.join("slaves")).ok());
        let slaves = slaves.into_iter().flatten().flatten();
        Disk {
            name: found.map(|(name, _)| name),
            model: read("device/model"),
            bytes: read("size").and_then(|sectors| bytes_of(&sectors)),
            rotates: yes_or_no("queue/rotational"),
            scheduler: read("queue/scheduler").map(|all| chosen(&all).to_owned()),
            logical_block_bytes: read("queue/logical_block_size"),
            physical_block_bytes: read("queue/physical_block_size"),
            write_cache: read("queue/write_cache"),
            forced_writes: yes_or_no("queue/fua"),
            zeros_by_command: yes_or_no("queue/write_zeroes_max_bytes"),
            made_of: slaves.map(|entry| entry.file_name().to_string_lossy().into()).collect(),
            drives: path.as_deref().map(drives_below).unwrap_or_default(),
        }
    }

    /// The name, with the devices that it is stacked on.
    pub(crate) fn full_name(&self) -> Option<String> {
        let name = self.name.as_ref().ok()?;
        if self.made_of.is_empty() {
            return Some(name.clone());
        }
        Some(format!("{name} (on {})", self.made_of.join(", ")))
    }

    /// All facts, with their names in JSON.
    pub(crate) fn facts(&self) -> [(&'static str, &Fact); 10] {
        [
            ("name", &self.name),
            ("model", &self.model),
            ("bytes", &self.bytes),
            ("rotates", &self.rotates),
            ("scheduler", &self.scheduler),
            ("logical_block_bytes", &self.logical_block_bytes),
            ("physical_block_bytes", &self.physical_block_bytes),
            ("write_cache", &self.write_cache),
            ("forced_writes", &self.forced_writes),
            ("zeros_by_command", &self.zeros_by_command),
        ]
    }
}

pub(crate) fn yes(is_so: bool) -> String {
    if is_so { "yes" } else { "no" }.to_owned()
}

/// Finds the device by the mount's source, for file systems with an anonymous device number.
fn by_source(dir: &Path) -> Option<(String, PathBuf)> {
    let source = Mount::of(dir).ok()?.source;
    let device = fs::canonicalize(source.starts_with("/dev/").then_some(source)?).ok()?;
    whole_device(&Path::new("/sys/class/block").join(device.file_name()?))
}

/// The whole devices at the bottom of the stack whose top has the directory `device` in `/sys`.
fn drives_below(device: &Path) -> Vec<String> {
    let Some((name, whole)) = whole_device(device) else { return Vec::new() };
    let slaves = fs::read_dir(whole.join("slaves")).into_iter().flatten().flatten();
    let below = Vec::from_iter(slaves.flat_map(|entry| drives_below(&entry.path())));
    if below.is_empty() { vec![name] } else { below }
}

/// The kernel counts 512-byte sectors, regardless of the device's block size.
fn bytes_of(sectors: &str) -> Fact {
    let sectors: u64 = sectors.parse().map_err(|_| format!("{sectors:?} is no number"))?;
    Ok((sectors.saturating_mul(512)).to_string())
}

/// The active scheduler is in brackets, as in `none [mq-deadline] kyber`.
fn chosen(all: &str) -> &str {
    let inside = all.split_once('[').and_then(|(_, rest)| rest.split_once(']'));
    inside.map_or(all, |(chosen, _)| chosen)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scheduler_in_brackets_is_the_chosen_one() {
        assert_eq!(chosen("none [mq-deadline] kyber"), "mq-deadline");
        assert_eq!(chosen("none"), "none");
        assert_eq!(bytes_of("8"), Ok("4096".to_owned()));
        assert!(bytes_of("x").is_err());
    }

    #[test]
    fn a_place_without_a_disk_has_reasons_and_no_facts() {
        let disk = Disk::below(Path::new("/proc"));
        for (name, fact) in disk.facts() {
            assert!(fact.as_ref().is_err_and(|why| !why.is_empty()), "{name}: {fact:?}");
        }
        assert!(disk.made_of.is_empty() && disk.drives.is_empty());
    }

    #[cfg(unix)]
    #[test]
    fn an_encrypted_volume_on_a_partition_is_on_the_whole_drive() {
        let sys = tempfile::tempdir().unwrap();
        let path = |name: &str| sys.path().join(name);
        for dir in ["sda/sda2", "dm-0/slaves", "dm-1/slaves"] {
            fs::create_dir_all(path(dir)).unwrap();
        }
        fs::write(path("sda/sda2/partition"), "2").unwrap();
        std::os::unix::fs::symlink(path("sda/sda2"), path("dm-0/slaves/sda2")).unwrap();
        std::os::unix::fs::symlink(path("dm-0"), path("dm-1/slaves/dm-0")).unwrap();
        for device in ["sda", "sda/sda2", "dm-0", "dm-1"] {
            assert_eq!(drives_below(&path(device)), ["sda"], "{device}");
        }
    }
}

//! Describes the machine, the disk and the mount in one line each. Missing facts read `unknown`.

use std::path::Path;

use crate::lab::measure::machine::disk::{Disk, Fact};
use crate::lab::measure::machine::host::Host;
use crate::lab::report::quantity::Bytes;
use crate::util::mount::Mount;

/// Facts with their labels.
pub(crate) type Facts = Vec<(&'static str, String)>;

/// Reads the facts for `dir`.
pub(crate) fn of(dir: &Path) -> Facts {
    lines(&Host::read(), &Disk::below(dir), &Mount::of(dir))
}

pub(crate) fn lines(host: &Host, disk: &Disk, mount: &Result<Mount, String>) -> Facts {
    let machine = format!(
        "{}, {} CPUs ({}), {} of memory, virtual: {}, container: {}",
        known(&host.kernel),
        known(&host.processors),
        known(&host.processor),
        known(&host.memory),
        known(&host.is_virtual),
        known(&host.container),
    );
    let bytes = disk.bytes.as_ref().ok().and_then(|text| text.parse().ok());
    let bytes = bytes.map_or_else(|| "unknown size".to_owned(), |it| Bytes(it).to_string());
    let disk = format!(
        "{}, {bytes}, model: {}, scheduler: {}, block size: {} (physical {}), write \
         cache: {}, FUA: {}, write zeroes: {}",
        disk.full_name().as_deref().unwrap_or("unknown"),
        known(&disk.model),
        known(&disk.scheduler),
        known(&disk.logical_block_bytes),
        known(&disk.physical_block_bytes),
        known(&disk.write_cache),
        known(&disk.forced_writes),
        known(&disk.zeros_by_command),
    );
    let mount = match mount {
        Ok(Mount { point, filesystem, options, .. }) => {
            format!("{filesystem} on {} ({})", point.display(), options.join(","))
        }
        Err(_) => "unknown".to_owned(),
    };
    vec![("machine", machine), ("disk", disk), ("mount", mount)]
}

pub(crate) fn known(fact: &Fact) -> &str {
    fact.as_deref().unwrap_or("unknown")
}

//! Warnings about the disk or the measurement. All thresholds are ringwal's own rules of thumb.

use crate::lab::probe::findings::{DurableWrites, Files, Findings, Io, Method};
use crate::lab::report::quantity::Micros;

/// Why a disk may lose acknowledged writes.
pub(super) struct NotDurable {
    /// A clause for the summary.
    pub(super) brief: &'static str,
    pub(super) full: String,
}

/// Only persistent memory completes a durable write faster than this.
const FASTEST_MICROS: f64 = 8.0;
/// Half a revolution at 15,000 rpm: the mean rotational latency of the fastest hard disks.
const ROTATION_MICROS_MIN: f64 = 2_000.0;
/// Flushing a volatile cache takes longer than this.
const FASTEST_FLUSH_MICROS: f64 = 50.0;
/// A slower wake-up is noticeable in append latency.
const WAKE_UP_MAX_MICROS: f64 = 200.0;
/// No idle state explains a slower wake-up, so the thread must have waited for a CPU.
const BUSY_MICROS: f64 = 1_000.0;

const NETWORK: [&str; 13] = [
    "nfs",
    "nfs4",
    "cifs",
    "smb2",
    "smb3",
    "9p",
    "afs",
    "ceph",
    "glusterfs",
    "lustre",
    "ocfs2",
    "gfs2",
    "fakeowner",
];

/// The first sign, if any, that the disk may lose acknowledged writes.
pub(super) fn not_durable(findings: &Findings) -> Option<NotDurable> {
    if !findings.io.warnings.is_empty() {
        let full = format!("{}.", findings.io.warnings.join("; "));
        return Some(NotDurable { brief: "syncs on this mount do not reach stable storage", full });
    }
    let fastest = fastest(findings)?;
    let is_memory = findings.disk.name.as_ref().is_ok_and(|name| name.starts_with("pmem"));
    if fastest < FASTEST_MICROS && !is_memory {
        let full = format!(
            "A synced write takes {}, which by ringwal's rule of thumb is too fast for a disk. \
             Check for a hypervisor or drive that ignores syncs, or a library that disables \
             fsync (eatmydata).",
            Micros(fastest)
        );
        return Some(NotDurable { brief: "its syncs are implausibly fast", full });
    }
    let says = |fact: &Result<String, String>, word| fact.as_deref() == Ok(word);
    let is_platter = says(&findings.disk.rotates, "yes") && says(&findings.host.is_virtual, "no");
    if is_platter && fastest < ROTATION_MICROS_MIN {
        let full = format!(
            "A synced write takes {}, but a hard disk needs milliseconds per revolution, so its \
             cache is acknowledging writes. Disable the cache (hdparm -W0), unless it has power \
             loss protection.",
            Micros(fastest)
        );
        return Some(NotDurable { brief: "its syncs are too fast for a hard disk", full });
    }
    let unexplained = findings.writes.iter().any(|it| it.unexplained == Some(true));
    unexplained.then(|| NotDurable {
        brief: "it writes out its cache too rarely",
        full: "The disk wrote out its cache too rarely for the writes that were acknowledged: a \
            layer between the file system and the disk drops syncs."
            .to_owned(),
    })
}

/// The warnings that do not affect the grades.
pub(super) fn others(findings: &Findings) -> impl Iterator<Item = String> {
    [network(findings), layered(findings), protected_cache(findings), refused(findings)]
        .into_iter()
        .flatten()
        .chain(findings.steal.warnings("probe"))
        .chain(wake_up(findings))
}

/// The type of the file system, as `mount` names it if it is known.
fn filesystem(findings: &Findings) -> &str {
    findings.mount.as_ref().map_or(&*findings.io.filesystem, |mount| &*mount.filesystem)
}

/// The lowest median latency of any method at queue depth 1.
fn fastest(findings: &Findings) -> Option<f64> {
    let alone = findings.writes.iter().filter(|it| it.job.depth == 1);
    alone.map(|it| it.times.p50).min_by(f64::total_cmp)
}

fn network(findings: &Findings) -> Option<String> {
    let name = filesystem(findings);
    let is_remote = NETWORK.contains(&name) || name.starts_with("fuse");
    is_remote.then(|| {
        format!(
            "The file system is {name}: a server determines durability, and file locks may not be \
             reliable. Make sure that its fsync reaches a disk, and that only one process writes."
        )
    })
}

fn layered(findings: &Findings) -> Option<String> {
    (filesystem(findings) == "overlay").then(|| {
        "The directory is on an overlay. If that is a container's writable layer, it is deleted \
         with the container; put the log on a volume."
            .to_owned()
    })
}

fn protected_cache(findings: &Findings) -> Option<String> {
    let fastest = fastest(findings)?;
    let is_volatile = findings.disk.write_cache.as_deref() == Ok("write back");
    (is_volatile && (FASTEST_MICROS..FASTEST_FLUSH_MICROS).contains(&fastest)).then(|| {
        format!(
            "The disk reports a volatile cache, yet completes a synced write in {}. That requires \
             a protected cache: look for \"power loss protection\" in its data sheet.",
            Micros(fastest)
        )
    })
}

fn refused(findings: &Findings) -> Option<String> {
    let Io { refused, backend, .. } = &findings.io;
    (!refused.is_empty())
        .then(|| format!("{}. The log runs on {backend} here.", refused.join("; ")))
}

fn wake_up(findings: &Findings) -> Option<String> {
    let wake_up = findings.wake_up.p50;
    let is_compared = |it: &&DurableWrites| {
        it.job.method == Method::Direct && it.job.files == Files::Prepared && it.job.depth == 1
    };
    let write = findings.writes.iter().find(is_compared)?.times.p50;
    if wake_up > BUSY_MICROS {
        return Some(format!(
            "Waking a thread takes {}: the CPUs are busy, and the measured latencies include \
             scheduling delay. To grade the disk alone, run the probe on an idle machine.",
            Micros(wake_up)
        ));
    }
    (wake_up > WAKE_UP_MAX_MICROS && wake_up > write / 2.0).then(|| {
        format!(
            "Waking a thread takes {}, compared with {} for a synced write. The CPUs are either \
             busy or in deep idle states, which /dev/cpu_dma_latency can limit.",
            Micros(wake_up),
            Micros(write)
        )
    })
}

//! Warnings about the disk or the measurement. All thresholds are ringwal's own rules of thumb.

use crate::lab::probe::findings::{DurableWrites, Files, Findings, Io, Method};
use crate::lab::report::quantity::{Count, Micros};

/// Why a disk may lose acknowledged writes.
pub(super) struct Forgets {
    /// A clause for the summary.
    pub(super) brief: &'static str,
    pub(super) full: String,
}

/// Only persistent memory completes a durable write faster than this.
const FASTEST_MICROS: f64 = 8.0;
/// Half a revolution at 15,000 rpm: the mean rotational latency of the fastest hard disks.
const FASTEST_TURN_MICROS: f64 = 2_000.0;
/// Flushing a volatile cache takes longer than this.
const FASTEST_FLUSH_MICROS: f64 = 50.0;
/// More CPU steal than this distorts the measurements.
const STOLEN_MAX: f64 = 0.05;
/// A slower wake-up is noticeable in append latency.
const WAKE_UP_MAX_MICROS: f64 = 200.0;
/// No idle state explains a slower wake-up, so the thread must have waited for a CPU.
const BUSY_MICROS: f64 = 1_000.0;

const IN_MEMORY: [&str; 2] = ["tmpfs", "ramfs"];
const NETWORK: [&str; 12] = [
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
];
/// Mount options that disable cache flushes.
const NO_FLUSHES: [&str; 3] = ["nobarrier", "barrier=0", "unsafe_flush"];

/// The first sign, if any, that the disk may lose acknowledged writes.
pub(super) fn forgets(findings: &Findings) -> Option<Forgets> {
    let filesystem = filesystem(findings);
    if IN_MEMORY.contains(&filesystem) {
        let full = format!(
            "The file system is {filesystem}: it is memory, and everything in it is gone after a \
             restart. Name a directory on a disk."
        );
        return Some(Forgets { brief: "it is memory", full });
    }
    let mount = findings.mount.as_ref().ok();
    if let Some(option) = NO_FLUSHES.iter().find(|it| mount.is_some_and(|mount| mount.has(it))) {
        let full = format!(
            "The file system is mounted with {option}, so it flushes no cache of the disk. Mount \
             it without, unless the disk keeps its cache through a loss of power."
        );
        return Some(Forgets { brief: "its file system flushes no cache", full });
    }
    if let Some(warning) = findings.io.warnings.first() {
        let full = format!("This mount is not durable: {warning}.");
        return Some(Forgets { brief: "its mount ignores syncs", full });
    }
    let fastest = fastest(findings)?;
    let is_memory = findings.disk.name.as_ref().is_ok_and(|name| name.starts_with("pmem"));
    if fastest < FASTEST_MICROS && !is_memory {
        let full = format!(
            "A durable write takes {}, which no disk can do: something below acknowledges what it \
             has only in memory. Look for a hypervisor or a drive that ignores flushes, and for a \
             library that turns fsync off (eatmydata).",
            Micros(fastest)
        );
        return Some(Forgets { brief: "it acknowledges faster than any disk can write", full });
    }
    let says = |fact: &Result<String, String>, word| fact.as_deref() == Ok(word);
    let is_platter = says(&findings.disk.rotates, "yes") && says(&findings.host.is_virtual, "no");
    if is_platter && fastest < FASTEST_TURN_MICROS {
        let full = format!(
            "A durable write takes {}, but a disk that rotates needs milliseconds for a turn: its \
             cache answers. Turn the cache off (hdparm -W0), unless it has its own power.",
            Micros(fastest)
        );
        return Some(Forgets { brief: "it acknowledges before its platter has turned", full });
    }
    let unexplained = findings.writes.iter().any(|it| it.unexplained == Some(true));
    unexplained.then(|| Forgets {
        brief: "it flushes less often than it acknowledges",
        full: "More writes were acknowledged than the flushes of the disk can have made durable: \
               something between the file system and the disk drops flushes."
            .to_owned(),
    })
}

/// The warnings that do not affect the grades.
pub(super) fn others(findings: &Findings) -> impl Iterator<Item = String> {
    [
        network(findings),
        layered(findings),
        own_power(findings),
        refused(findings),
        stolen(findings),
        throttled(findings),
        wake_up(findings),
    ]
    .into_iter()
    .flatten()
}

/// The type of the file system, as `mount` names it if it is known.
fn filesystem(findings: &Findings) -> &str {
    findings.mount.as_ref().map_or(&*findings.io.filesystem, |mount| &*mount.filesystem)
}

/// The lowest median latency of any method at queue depth 1.
fn fastest(findings: &Findings) -> Option<f64> {
    let alone = findings.writes.iter().filter(|it| it.depth == 1);
    alone.map(|it| it.times.p50).min_by(f64::total_cmp)
}

fn network(findings: &Findings) -> Option<String> {
    let name = filesystem(findings);
    let is_remote = NETWORK.contains(&name) || name.starts_with("fuse");
    is_remote.then(|| {
        format!(
            "The file system is {name}: a server decides what is durable, and a lock may not keep \
             others out. Make sure that its fsync reaches a disk, and that one process writes."
        )
    })
}

fn layered(findings: &Findings) -> Option<String> {
    (filesystem(findings) == "overlay").then(|| {
        "The directory is in the layer of a container, which goes with the container. Put a log \
         on a volume."
            .to_owned()
    })
}

fn own_power(findings: &Findings) -> Option<String> {
    let fastest = fastest(findings)?;
    let is_volatile = findings.disk.write_cache.as_deref() == Ok("write back");
    (is_volatile && (FASTEST_MICROS..FASTEST_FLUSH_MICROS).contains(&fastest)).then(|| {
        format!(
            "The disk says that its cache is volatile, and flushes it within {}. That takes a \
             cache with its own power: look for \"power loss protection\" in its data sheet.",
            Micros(fastest)
        )
    })
}

fn refused(findings: &Findings) -> Option<String> {
    let Io { refused, backend, .. } = &findings.io;
    (!refused.is_empty())
        .then(|| format!("{}. The log runs on {backend} here.", refused.join("; ")))
}

fn stolen(findings: &Findings) -> Option<String> {
    let share = findings.strain.stolen_share.filter(|share| *share > STOLEN_MAX)?;
    Some(format!(
        "Other virtual machines took {:.0} % of the processor time during the probe. The times \
         above include waiting for them.",
        share * 100.0
    ))
}

fn throttled(findings: &Findings) -> Option<String> {
    let times = findings.strain.throttled.filter(|times| *times > 0)?;
    Some(format!(
        "The container used up its quota of processor time {} times during the probe, and stood \
         still each time. Raise the quota (cpu.max, `docker run --cpus`), or expect such pauses.",
        Count(times as f64)
    ))
}

fn wake_up(findings: &Findings) -> Option<String> {
    let wake_up = findings.wake_up.p50;
    let is_compared = |it: &&DurableWrites| {
        it.method == Method::Direct && it.files == Files::Prepared && it.depth == 1
    };
    let write = findings.writes.iter().find(is_compared)?.times.p50;
    if wake_up > BUSY_MICROS {
        return Some(format!(
            "To wake a thread takes {}: the processors are busy, and all times above include \
             waiting for them. To judge the disk alone, run this again on an idle machine.",
            Micros(wake_up)
        ));
    }
    (wake_up > WAKE_UP_MAX_MICROS && wake_up > write / 2.0).then(|| {
        format!(
            "To wake a thread takes {}, beside {} for a durable write. Either the processors are \
             busy, or they sleep deeply while idle; /dev/cpu_dma_latency limits how deeply.",
            Micros(wake_up),
            Micros(write)
        )
    })
}

use super::*;

use std::path::PathBuf;
use std::time::SystemTime;

use crate::lab::measure::machine::cpu_steal::CpuSteal;
use crate::lab::measure::machine::disk::{Disk, Fact};
use crate::lab::measure::machine::host::Host;
use crate::lab::measure::machine::mount::Mount;
use crate::lab::probe::findings::{DurableWrites, Files, Io, LogLoad, Method, Times};
use crate::lab::probe::logs::LOADS;
use crate::lab::probe::writes::{DEPTHS, RAFT_BYTES, SIZES};

fn fact(text: &str) -> Fact {
    Ok(text.to_owned())
}

/// Latencies with the given median, in microseconds.
fn times(p50: f64) -> Times {
    Times { count: 1000, mean: p50 * 1.1, p50, p99: p50 * 3.0, max: p50 * 8.0 }
}

fn mounted(filesystem: &str, options: &[&str]) -> Result<Mount, String> {
    Ok(Mount {
        point: PathBuf::from("/data"),
        filesystem: filesystem.to_owned(),
        source: "/dev/sda1".to_owned(),
        options: options.iter().map(|&option| option.to_owned()).collect(),
    })
}

/// Durable writes of `micros` by every method.
fn writes_of(micros: f64) -> Vec<DurableWrites> {
    let mut writes = Vec::new();
    for files in [Files::Prepared, Files::Growing] {
        for method in [Method::Cached, Method::Direct, Method::Dsync, Method::Linked] {
            for (size, depth) in SIZES.into_iter().flat_map(|size| DEPTHS.map(|it| (size, it))) {
                writes.push(DurableWrites {
                    files,
                    method,
                    size,
                    depth,
                    times: times(micros),
                    per_second: 1e6 / micros,
                    late_share: 0.0,
                    unexplained: Some(false),
                    merged_share: Some(0.0),
                });
            }
        }
    }
    let times = times(micros * 1.2);
    writes.push(DurableWrites { files: Files::Growing, size: RAFT_BYTES, times, ..writes[0] });
    writes
}

/// A physical disk that takes `micros` for a durable write, by every method.
pub(crate) fn disk_of(micros: f64) -> Findings {
    let unknown = || Err("not in this test".to_owned());
    let load = |(appenders, tasks): (usize, bool)| LogLoad {
        appenders,
        tasks,
        times: times(micros * 1.2),
        per_second: appenders as f64 * 8e5 / micros,
        mib_per_second: 1.0,
        records_per_batch: appenders as f64,
        late_share: 0.0,
        strategy: "write-then-sync".to_owned(),
        compared: 1000,
    };
    Findings {
        dir: "/data".to_owned(),
        at: SystemTime::UNIX_EPOCH,
        host: Host {
            kernel: fact("Linux 6.12"),
            processors: fact("8"),
            processor: unknown(),
            memory: unknown(),
            is_virtual: fact("no"),
            container: fact("no trace of one"),
            idle_driver: unknown(),
            frequency_governor: unknown(),
        },
        disk: Disk {
            name: fact("sda"),
            model: unknown(),
            bytes: fact("1000000000000"),
            rotates: fact("no"),
            scheduler: fact("none"),
            logical_block_bytes: fact("512"),
            physical_block_bytes: fact("4096"),
            write_cache: fact("write back"),
            forced_writes: fact("yes"),
            zeros_by_command: fact("no"),
            made_of: Vec::new(),
        },
        mount: mounted("ext4", &["rw", "relatime"]),
        io: Io {
            backend: "io_uring".to_owned(),
            filesystem: "ext4".to_owned(),
            direct_io: true,
            direct_unit_bytes: fact("512"),
            uring: fact("available"),
            refused: Vec::new(),
            warnings: Vec::new(),
        },
        wake_up: times(20.0),
        writes: writes_of(micros),
        left_out: Vec::new(),
        logs: LOADS.into_iter().map(load).collect(),
        steal: CpuSteal::default(),
    }
}

fn grades(findings: &Findings) -> Vec<Grade> {
    judge(findings).uses.iter().map(|it| it.grade).collect()
}

/// Asserts that no use is recommended, and that a warning says why.
#[track_caller]
fn assert_not_durable(findings: &Findings, why: &str) {
    let verdict = judge(findings);
    assert!(verdict.uses.iter().all(|it| it.grade == Grade::NotDurable), "{verdict:?}");
    assert!(verdict.summary.starts_with("This disk may lose"), "{}", verdict.summary);
    assert!(verdict.warnings[0].contains(why), "{}", verdict.warnings[0]);
}

#[test]
fn a_good_drive_is_good_for_everything_and_raises_no_doubt() {
    let verdict = judge(&disk_of(400.0));
    assert!(verdict.uses.iter().all(|it| it.grade == Grade::Good), "{verdict:?}");
    assert_eq!(
        verdict.summary,
        "This disk is good for a Raft log, an OLTP log and an event store."
    );
    assert_eq!(verdict.warnings, [""; 0]);
    assert!(verdict.uses[0].reason.contains("p99 1.4 ms (limit 10 ms)"), "{verdict:?}");
    assert!(verdict.uses.iter().all(|it| !it.source.is_empty()));
}

#[test]
fn raft_is_graded_by_writes_to_new_blocks_however_fast_a_prepared_log_is() {
    let mut found = disk_of(400.0);
    found.writes.last_mut().unwrap().times = Times { count: 300, ..times(4_000.0) };
    assert_eq!(grades(&found), [Grade::Usable, Grade::Good, Grade::Good]);
    let reason = &judge(&found).uses[0].reason;
    assert!(reason.contains("to new blocks; only 300 samples"), "{reason}");
}

#[test]
fn a_disk_that_syncs_in_5_microseconds_is_not_durable() {
    assert_not_durable(&disk_of(5.0), "5 us, which by ringwal's rule of thumb");
    let mut memory = disk_of(5.0);
    memory.disk.name = fact("pmem0");
    assert_eq!(grades(&memory), [Grade::Good; 3], "memory that keeps its content can");
}

#[test]
fn a_slow_platter_is_too_slow_for_raft_and_still_holds_events() {
    let mut platter = disk_of(10_000.0);
    platter.disk.rotates = fact("yes");
    assert_eq!(grades(&platter), [Grade::Usable, Grade::Usable, Grade::Good]);
    let mut slower = disk_of(60_000.0);
    slower.disk.rotates = fact("yes");
    let verdict = judge(&slower);
    assert_eq!(
        verdict.summary,
        "This disk is usable for an event store, too slow for a Raft log and an OLTP log."
    );
    assert!(verdict.uses[0].reason.contains("216 ms (limit 100 ms)"), "{verdict:?}");
    assert_eq!(verdict.warnings, [""; 0]);
}

#[test]
fn a_hard_disk_that_syncs_faster_than_it_rotates_is_not_durable() {
    let mut platter = disk_of(300.0);
    platter.disk.rotates = fact("yes");
    assert_not_durable(&platter, "needs milliseconds per revolution");
    // Virtual disks often claim to be rotational.
    platter.host.is_virtual = fact("yes");
    assert_eq!(grades(&platter), [Grade::Good; 3]);
    platter.host.is_virtual = Err("unknown".to_owned());
    assert_eq!(grades(&platter), [Grade::Good; 3]);
}

#[test]
fn mounts_and_devices_that_do_not_flush_are_not_durable() {
    let mut found = disk_of(400.0);
    found.io.warnings = vec!["overlayfs is mounted with `volatile`".to_owned()];
    assert_not_durable(&found, "volatile");
    found.io.warnings.clear();
    found.writes[3].unexplained = Some(true);
    assert_not_durable(&found, "drops flushes");
}

#[test]
fn a_network_file_system_is_judged_by_its_speed_with_a_warning() {
    for name in ["nfs4", "cifs", "fuse.sshfs"] {
        let mut found = disk_of(900.0);
        found.mount = mounted(name, &["rw"]);
        let verdict = judge(&found);
        assert_eq!(verdict.uses[0].grade, Grade::Good);
        assert!(verdict.warnings[0].contains(&format!("is {name}: a server")), "{verdict:?}");
    }
}

#[test]
fn what_distorts_the_measurement_or_is_refused_is_a_warning() {
    let mut found = disk_of(400.0);
    found.io.refused = vec!["io_uring was refused: EPERM".to_owned()];
    found.io.backend = "std".to_owned();
    found.steal = CpuSteal { stolen_share: Some(0.2), throttled: Some(7), others_share: None };
    found.wake_up = times(700.0);
    found.mount = mounted("overlay", &[]);
    let warnings = judge(&found).warnings;
    let words = ["volume", "EPERM. The log runs on std", "20 %", "7 times", "Waking a thread"];
    assert_eq!(warnings.len(), words.len(), "{warnings:?}");
    for (warning, words) in warnings.iter().zip(words) {
        assert!(warning.contains(words), "{warning}");
    }
    let mut busy = disk_of(12_000.0);
    busy.wake_up = times(4_000.0);
    assert!(judge(&busy).warnings[0].contains("the CPUs are busy, and"));
    let protected_cache = judge(&disk_of(30.0)).warnings;
    assert!(protected_cache[0].contains("power loss protection"), "{protected_cache:?}");
}

#[test]
fn settings_follow_from_the_measurements() {
    let value = |findings: &Findings, option: &str| {
        let settings = judge(findings).settings;
        let found = settings.iter().find(|it| it.option == option);
        found.unwrap_or_else(|| panic!("no {option} in {settings:?}")).value.clone()
    };
    let mut found = disk_of(400.0);
    for (option, default) in [
        ("strategy", "auto (default)"),
        ("queue_depth", "unset (default)"),
        ("segment_bytes", "32 MiB (default)"),
    ] {
        assert_eq!(value(&found, option), default);
    }
    for row in &mut found.writes {
        if row.method == Method::Dsync && row.depth > 1 {
            row.per_second *= 7.0;
        }
    }
    found.logs[3].mib_per_second = 100.0;
    assert_eq!(value(&found, "queue_depth"), "8, to try");
    assert_eq!(value(&found, "segment_bytes"), "128 MiB for such a load");
    found.writes.iter_mut().for_each(|row| row.merged_share = Some(0.5));
    assert_eq!(value(&found, "queue_depth"), "unset (default)");
}

#[test]
fn every_limit_without_a_published_source_is_called_a_rule_of_thumb() {
    for graded in judge(&disk_of(400.0)).uses {
        assert!(graded.source.contains("ringwal's own rule of thumb"), "{}", graded.source);
    }
}

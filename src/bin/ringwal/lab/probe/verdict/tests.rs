use super::*;

use std::path::PathBuf;
use std::time::SystemTime;

use crate::lab::measure::machine::cpu_steal::CpuSteal;
use crate::lab::measure::machine::disk::{Disk, Fact};
use crate::lab::measure::machine::host::Host;
use crate::lab::measure::sample::QUANTILES;
use crate::lab::probe::findings::{
    Bandwidth, DurableWrites, Files, Io, Job, LogLoad, Method, Times,
};
use crate::lab::probe::logs::LOADS;
use crate::lab::probe::raft;
use crate::lab::probe::writes::{DEPTHS, SIZES};
use crate::lab::report::quantity::Micros;
use crate::util::mount::Mount;

fn fact(text: &str) -> Fact {
    Ok(text.to_owned())
}

/// Latencies with the given median, in microseconds.
fn times(p50: f64) -> Times {
    let distribution = QUANTILES.map(|at| Some(p50 * (0.5 + at)));
    Times { count: 1000, mean: p50 * 1.1, p50, p99: p50 * 3.0, max: p50 * 8.0, distribution }
}

fn mounted(filesystem: &str, options: &[&str]) -> Result<Mount, String> {
    Ok(Mount {
        device: (254, 0),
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
                    job: Job { files, method, size, depth },
                    times: times(micros),
                    sync: None,
                    per_second: 1e6 / micros,
                    late_share: 0.0,
                    unexplained: Some(false),
                    merged_share: Some(0.0),
                });
            }
        }
    }
    let sync = Some(times(micros * 1.1));
    writes.push(DurableWrites { job: raft::JOB, times: times(micros * 1.2), sync, ..writes[0] });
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
            drives: vec!["sda".to_owned()],
        },
        mount: mounted("ext4", &["rw", "relatime"]),
        io: Io {
            backend: "io_uring".to_owned(),
            filesystem: "ext4".to_owned(),
            direct_io: true,
            direct_unit_bytes: fact("512"),
            uring: fact("available"),
            pinning: "none".to_owned(),
            refused: Vec::new(),
            warnings: Vec::new(),
        },
        wake_up: times(20.0),
        writes: writes_of(micros),
        left_out: Vec::new(),
        logs: LOADS.into_iter().map(load).collect(),
        bandwidth: Bandwidth { mib_per_second: 48_000.0 / micros, compared: 1000 },
        steal: CpuSteal::default(),
    }
}

pub(crate) fn report(findings: Findings) -> Report {
    Report { verdict: judge(&findings), findings }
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
    assert!(verdict.uses[0].reason.starts_with("p99 1.3 ms ("), "{verdict:?}");
    assert!(verdict.uses.iter().all(|it| !it.source.is_empty()));
}

#[test]
fn every_grade_comes_with_both_limits_of_each_figure() {
    for micros in [400.0, 10_000.0, 600_000.0] {
        let limits = [
            "(good up to 10 ms, usable up to 100 ms), max ",
            "(good up to 5 ms, usable up to 15 ms)",
            "(good up to 100 ms, usable up to 1 s)",
        ];
        let uses = judge(&disk_of(micros)).uses;
        assert!(uses[0].reason.contains(limits[2]), "{uses:?}");
        for (judged, limits) in uses.iter().zip(limits) {
            assert!(judged.reason.contains(limits), "{judged:?}");
        }
    }
}

#[test]
fn only_the_p99_of_the_syncs_decides_whether_a_disk_fails_the_requirement_of_etcd() {
    for (p99, max, fails) in [(9e3, 9e3, false), (9e3, 2e6, false), (44e3, 50e3, true)] {
        let mut found = disk_of(400.0);
        found.writes[0].times.max = max;
        found.writes.last_mut().unwrap().sync = Some(Times { p99, ..times(400.0) });
        found.logs[3].times.p99 = 2e6;
        let verdict = judge(&found);
        for text in [&verdict.summary, &verdict.uses[0].reason] {
            assert_eq!(text.contains("fails etcd's requirement"), fails, "{text}");
        }
    }
}

#[test]
fn raft_is_graded_by_the_syncs_of_its_own_row_however_fast_a_prepared_log_is() {
    let mut found = disk_of(400.0);
    found.writes.last_mut().unwrap().times = times(5_000.0);
    assert_eq!(grades(&found), [Grade::Good; 3], "the limit for the p99 excludes the write");
    found.writes.last_mut().unwrap().sync = Some(Times { count: 300, ..times(4_000.0) });
    assert_eq!(grades(&found), [Grade::Usable, Grade::Good, Grade::Good]);
    let reason = &judge(&found).uses[0].reason;
    assert!(reason.contains("p99 12 ms") && reason.contains("only 300 samples"), "{reason}");
}

#[test]
fn a_stall_in_any_row_is_named_and_lowers_the_grade_for_raft_if_one_write_was_in_flight() {
    let steady = disk_of(400.0);
    let stalls = [(100.0, Grade::Good), (101.0, Grade::Usable), (1500.0, Grade::TooSlow)];
    for (millis, grade) in stalls {
        for at in 0..steady.writes.len() + steady.logs.len() {
            let mut found = steady.clone();
            let (times, in_flight, name) = if let Some(row) = found.writes.get_mut(at) {
                (&mut row.times, row.job.depth, row.job.method.name().to_owned())
            } else {
                let row = &mut found.logs[at - steady.writes.len()];
                let name = row.describe_appenders();
                (&mut row.times, row.appenders, name)
            };
            times.max = millis * 1e3;
            let verdict = judge(&found);
            let expected = if in_flight == 1 { grade } else { Grade::Good };
            assert_eq!(verdict.uses[0].grade, expected, "{verdict:?}");
            assert_eq!(verdict.warnings.len(), usize::from(grade != Grade::Good), "{verdict:?}");
            let stall = format!("stalled for {} (", Micros(millis * 1e3));
            for warning in &verdict.warnings {
                assert!(warning.contains(&stall) && warning.contains(&name), "{warning}");
            }
        }
    }
}

#[test]
fn a_requirement_is_met_by_its_grade_or_a_better_one() {
    let met = |findings: &Findings, grade: &str| {
        ["raft", "oltp", "events"].map(|name| {
            let requirement = Requirement::parse(&format!("{name}={grade}")).unwrap();
            requirement.missed_by(&judge(findings)).is_none()
        })
    };
    let mut found = disk_of(400.0);
    found.writes[0].times.max = 2e6;
    found.logs[1].times.mean = 10_000.0;
    assert_eq!(grades(&found), [Grade::TooSlow, Grade::Usable, Grade::Good]);
    assert_eq!(met(&found, "good"), [false, false, true]);
    assert_eq!(met(&found, "usable"), [false, true, true]);
    found.io.warnings = vec!["tmpfs keeps files in memory".to_owned()];
    assert_eq!(met(&found, "usable"), [false; 3]);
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
        "This disk is usable for an event store, too slow for a Raft log and an OLTP log. It \
         fails etcd's requirement."
    );
    assert!(verdict.uses[0].reason.contains("p99 198 ms ("), "{verdict:?}");
    assert_eq!(verdict.warnings.len(), 1, "queueing is not a stall: {verdict:?}");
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
    assert_not_durable(&found, "drops syncs");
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
    let mut busy = disk_of(10_000.0);
    busy.wake_up = times(4_000.0);
    assert!(judge(&busy).warnings[0].contains("the CPUs are busy, and"));
    let protected_cache = judge(&disk_of(30.0)).warnings;
    assert!(protected_cache[0].contains("power loss protection"), "{protected_cache:?}");
}

#[test]
fn only_what_was_measured_on_a_log_is_suggested() {
    let mut found = disk_of(400.0);
    for row in found.writes.iter_mut().filter(|it| it.job.depth > 1) {
        row.per_second *= 7.0;
    }
    found.logs[3].mib_per_second = 100.0;
    let options = Vec::from_iter(judge(&found).settings.iter().map(|it| it.option));
    assert_eq!(options, ["appenders"]);
    found.logs.iter_mut().for_each(|row| row.per_second = 1000.0);
    assert_eq!(judge(&found).settings, []);
}

#[test]
fn every_limit_without_a_published_source_is_called_a_rule_of_thumb() {
    for graded in judge(&disk_of(400.0)).uses {
        assert!(graded.source.contains("ringwal's own rule of thumb"), "{}", graded.source);
    }
}

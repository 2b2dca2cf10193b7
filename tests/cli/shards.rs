//! Directories with several shards: `--all-shards`, the option `--shard`, and the manual.

#[cfg(unix)]
mod copies;
mod defaults;
mod listing;
#[cfg(unix)]
mod procedures;
mod selection;
mod service;

use std::fs;
use std::path::Path;
use std::process::Output;

use ringwal::Log;
use ringwal::replication::ShardId;
use serde_json::Value;

use crate::command::{Writer, assert_exit, new_dir, run, run_with, stderr};
use crate::operator::{json, raw_log, stdout};
use service::{KINDS, Kind, Service};

const FOUR: Service = Service { kind: Kind::Raw, count: 4 };

fn verify_all(dir: &Path) -> Output {
    run(&["verify", "--all-shards"], dir)
}

fn back_up_all(dir: &Path, copy: &Path) -> Output {
    run(&["backup", copy.to_str().unwrap(), "--all-shards"], dir)
}

/// The objects of `verify --all-shards --json`, which must exit with `code`.
#[track_caller]
fn reports(dir: &Path, code: i32) -> Vec<Value> {
    let done = run(&["verify", "--all-shards", "--json"], dir);
    assert_exit(&done, code);
    let lines = stdout(&done);
    let reports: Vec<Value> = lines.lines().map(|it| serde_json::from_str(it).unwrap()).collect();
    assert!(reports.iter().all(|report| report["shard"].is_u64()), "{lines}");
    reports
}

fn verdicts(reports: &[Value]) -> Vec<&str> {
    reports.iter().map(|report| report["verdict"].as_str().unwrap()).collect()
}

/// Asserts that both commands fail because of `shard`, and that no copy is left.
#[track_caller]
fn assert_refused(dir: &Path, shard: u16) {
    let checked = verify_all(dir);
    assert_exit(&checked, 1);
    assert!(stderr(&checked).contains(&format!("failed: shard {shard}")), "{}", stderr(&checked));
    let parent = dir.parent().unwrap();
    let before = support::tree(parent);
    let copied = back_up_all(dir, &parent.join("refused"));
    assert_exit(&copied, 1);
    assert!(stderr(&copied).contains(&format!("ringwal: shard {shard}: ")), "{}", stderr(&copied));
    assert_eq!(support::tree(parent), before);
}

#[test]
fn every_kind_of_log_is_checked_and_copied_as_a_whole() {
    for kind in KINDS {
        for count in [1, 3] {
            let service = Service { kind, count };
            let (parent, dir) = new_dir();
            let copy = parent.path().join("copy");
            service.write(&dir, 1..=3);
            let numbers: Vec<_> = reports(&dir, 0).iter().map(|it| it["shard"].clone()).collect();
            assert_eq!(numbers, Vec::from_iter(0..count), "{service:?}");

            let copied = back_up_all(&dir, &copy);
            assert_exit(&copied, 0);
            assert!(!stderr(&copied).contains("left out"), "{}", stderr(&copied));
            assert_eq!(stderr(&copied).contains("not at one instant"), count > 1);
            assert_exit(&verify_all(&copy), 0);
            assert_eq!(service.read(&copy), service.holding(1..=3), "{service:?}");

            service.damage(&dir, count - 1);
            assert_refused(&dir, count - 1);
        }
    }
}

#[test]
fn a_fault_in_any_shard_fails_the_whole_and_the_other_shards_are_still_checked() {
    type Fault = fn(&Path, u16);
    let faults: [(Fault, &str); 4] = [
        (|dir, shard| FOUR.damage(dir, shard), "corrupt"),
        (|dir, shard| FOUR.remove(dir, shard, |_| true), "not-a-log"),
        (|dir, shard| FOUR.remove(dir, shard, |name| name.ends_with("state")), "corrupt"),
        (|dir, shard| FOUR.remove(dir, shard, |name| name.ends_with(".seg")), "corrupt"),
    ];
    let (_parent, healthy) = new_dir();
    FOUR.write(&healthy, 1..=3);
    for (fault, verdict) in faults {
        for shard in [0, 2, 3] {
            let (_parent, dir) = new_dir();
            assert_exit(&back_up_all(&healthy, &dir), 0);
            fault(&dir, shard);
            let mut expected = ["clean"; 4];
            expected[usize::from(shard)] = verdict;
            assert_eq!(verdicts(&reports(&dir, 1)), expected);
            assert_refused(&dir, shard);
        }
    }
    let text = stdout(&verify_all(&healthy));
    assert!((0..4).all(|shard| text.contains(&format!("shard:    {shard}\nverdict:"))), "{text}");
    assert!(text.ends_with("passed:   4 shards\n"), "{text}");
}

#[test]
fn a_shard_with_another_count_fails_and_one_without_a_label_passes() {
    let (parent, dir) = new_dir();
    FOUR.write(&dir, 1..=3);
    let last = || Log::builder(&dir).shard(ShardId::new(3));
    FOUR.remove(&dir, 3, |_| true);
    last().open().unwrap().close().unwrap();
    assert_eq!(reports(&dir, 0).len(), 4);
    assert_exit(&back_up_all(&dir, &parent.path().join("copy")), 0);

    last().label(*b"of-00008").open().unwrap().close().unwrap();
    let reports = reports(&dir, 1);
    assert_eq!(reports.len(), 4);
    assert!(reports[3]["message"].as_str().unwrap().contains("shard count 8"), "{reports:?}");
    assert_refused(&dir, 3);
}

#[test]
fn without_a_router_the_files_show_which_shards_exist() {
    let (parent, dir) = new_dir();
    let copy = parent.path().join("copy");
    for shard in ["3", "65535"] {
        assert_exit(&run_with(&["append", "--shard", shard], &dir, b"one\n"), 0);
    }
    fs::write(dir.join("s00009-lock"), "").unwrap();
    assert_exit(&back_up_all(&dir, &copy), 0);
    for dir in [&dir, &copy] {
        let numbers: Vec<_> = reports(dir, 0).iter().map(|it| it["shard"].clone()).collect();
        assert_eq!(numbers, [3, 65_535]);
    }
    FOUR.remove(&dir, 3, |name| !name.ends_with("history"));
    assert_refused(&dir, 3);
}

#[test]
fn a_log_without_shards_gets_the_same_report_and_a_wrong_request_stays_one() {
    let (parent, dir) = new_dir();
    let [empty, copy] = ["empty", "copy"].map(|name| parent.path().join(name));
    fs::create_dir(&empty).unwrap();
    for path in [&dir, &empty] {
        assert_eq!(verdicts(&reports(path, 2)), ["not-a-log"]);
        assert_exit(&back_up_all(path, &copy), 2);
    }
    raw_log(&dir, 3);
    for args in [&["verify"][..], &["backup", copy.to_str().unwrap()]] {
        assert_exit(&run(&[args, &["--all-shards", "--shard", "0"]].concat(), &dir), 2);
    }
    assert!(!copy.exists());
    let mut plain = json(&run(&["verify", "--json"], &dir));
    assert!(plain.get("shard").is_none());
    let all = reports(&dir, 0);
    plain["shard"] = 0.into();
    plain["elapsed_seconds"] = all[0]["elapsed_seconds"].clone();
    assert_eq!(all, [plain]);

    assert_exit(&back_up_all(&dir, &copy), 0);
    assert_exit(&back_up_all(&dir, &copy), 2);
    assert_exit(&back_up_all(&dir, &dir.join("inside")), 2);
}

#[test]
fn the_advice_for_a_damaged_shard_names_that_shard() {
    let (parent, dir) = new_dir();
    FOUR.write(&dir, 1..=3);
    FOUR.write(&dir, 4..=4);
    assert_exit(&run(&["checkpoint", "--set", "3", "--shard", "2"], &dir), 0);
    FOUR.damage(&dir, 2);
    for done in [verify_all(&dir), back_up_all(&dir, &parent.path().join("copy"))] {
        assert!(stderr(&done).contains(" --shard 2 --before 4 --execute"), "{}", stderr(&done));
    }
    assert_exit(&run(&["truncate", "--shard", "2", "--before", "4", "--execute"], &dir), 0);
    assert_exit(&verify_all(&dir), 0);
}

#[test]
fn a_backup_beside_the_writers_has_what_each_has_acknowledged() {
    let (parent, dir) = new_dir();
    let copy = parent.path().join("copy");
    let writers = ["0", "1", "2"].map(|shard| {
        let mut writer = Writer::start(&["append", "--acks", "--shard", shard], &dir);
        writer.send(format!("in {shard}\n").as_bytes());
        writer.read_acks(1);
        (shard, writer)
    });
    assert_exit(&verify_all(&dir), 0);
    assert_exit(&back_up_all(&dir, &copy), 0);
    for (shard, writer) in writers {
        assert_eq!(stdout(&run(&["dump", "--shard", shard], &copy)), format!("in {shard}\n"));
        assert!(writer.end().success());
    }
}

#[test]
#[cfg(target_os = "linux")]
fn a_backup_syncs_each_file_once() {
    let (parent, dir) = new_dir();
    FOUR.write(&dir, 1..=3);
    let strace = || {
        let mut strace = std::process::Command::new("strace");
        strace.args(["-fy", "-e", "trace=fsync,fdatasync", "-o", "trace"]).current_dir(&parent);
        strace
    };
    if !crate::container::can_run("a_backup_syncs_each_file_once", strace().arg("true")) {
        return;
    }
    let backup = [env!("CARGO_BIN_EXE_ringwal"), "backup", "log", "copy", "--all-shards"];
    assert_exit(&strace().args(backup).output().unwrap(), 0);
    let trace = fs::read_to_string(parent.path().join("trace")).unwrap();
    let files = support::files(&parent.path().join("copy"));
    assert_eq!(files.len(), 12);
    for name in files {
        assert_eq!(trace.matches(&format!("/{name}>")).count(), 1, "{name}: {trace}");
    }
}

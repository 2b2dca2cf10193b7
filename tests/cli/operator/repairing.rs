//! `repair` on real directories and exports. `tests/simulation/repair.rs` has every kind of damage.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;

use ringwal::cli_support::log_dir;
use ringwal::replication::ShardId;
use ringwal::{Batch, Log, Seq};
use serde_json::json;
use support::snapshot;

use super::exports::import;
use super::imported::KINDS;
use super::procedures::{commands, paste};
use super::{flip_bit_in, json, raw_log, stdout};
use crate::command::{assert_exit, damage_the_middle, new_dir, run, run_with, segments, stderr};

fn repair(dir: &Path, copy: &Path, options: &[&str]) -> Output {
    run(&[&["repair", "--from", copy.to_str().unwrap()], options].concat(), dir)
}

fn repair_from_pipe(dir: &Path, export: impl AsRef<[u8]>) -> Output {
    run_with(&["repair", "--from", "-"], dir, export.as_ref())
}

fn backup(dir: &Path, name: &str) -> PathBuf {
    let backup = dir.with_file_name(name);
    assert_exit(&run(&["backup", backup.to_str().unwrap()], dir), 0);
    backup
}

/// The files of a log, without its lock and the files that a repair keeps.
fn own_files(dir: &Path) -> Vec<(String, Vec<u8>)> {
    let mut files = snapshot(&log_dir(dir));
    files.retain(|(name, _)| !name.ends_with("lock") && !name.contains("damaged-"));
    files
}

#[track_caller]
fn assert_refused(dir: &Path, repair: impl Fn() -> Output, reason: &str) {
    let before = own_files(dir);
    let done = repair();
    assert_exit(&done, 1);
    assert!(stderr(&done).contains(reason), "{}", stderr(&done));
    assert!(own_files(dir) == before);
}

#[test]
fn the_report_on_many_segments_is_short_unless_it_is_json() {
    let parent = crate::command::memory_dir();
    let dir = parent.path().join("log");
    let log = Log::open(&dir).unwrap();
    for nth in 0..25 {
        log.append(format!("<{nth}>")).unwrap();
        log.append("intact").unwrap();
        log.rotate().unwrap();
    }
    log.close().unwrap();
    let copy = backup(&dir, "backup");
    (0..25).for_each(|nth| flip_bit_in(&dir, format!("<{nth}>").as_bytes(), 0));
    let all = json(&repair(&dir, &copy, &["--dry-run", "--json"]));
    assert_eq!(all["repaired"].as_array().unwrap().len(), 25);
    let report = stdout(&repair(&dir, &copy, &[]));
    assert_eq!(
        (report.lines().count(), report.matches("and 15 more").count()),
        (33, 3),
        "{report}"
    );
}

#[test]
fn every_kind_of_log_gets_its_own_bytes_back_from_a_directory_a_file_or_a_pipe() {
    for make in KINDS {
        let (root, dir) = new_dir();
        make(&dir, 9);
        let copies = "ringwal backup log backup && ringwal export backup > export && \
                      ringwal import --from jsonl export imported && \
                      ringwal follow replica --name db2 --once -- ringwal ship log";
        assert_eq!(paste(copies, root.path()), 0);
        let sound = own_files(&dir);
        for copy in ["backup", "replica", "imported", "export", "- < export"] {
            damage_the_middle(&log_dir(&dir));
            assert_eq!(
                paste(&format!("ringwal repair log --from {copy}"), root.path()),
                0,
                "{copy}"
            );
            assert!(own_files(&dir) == sound, "{copy}");
        }
    }
}

#[test]
fn the_commands_of_the_manual_and_those_that_verify_prints_repair_a_log() {
    let (root, dir) = new_dir();
    raw_log(&dir, 9);
    backup(&dir, "log-monday");
    backup(&dir, "db2");
    raw_log(&dir, 2);
    let page = include_str!("../../../docs/recovery.md");
    let mut lines = commands(page, "\n## Repairing from a copy");
    let remote = "ssh db2 ringwal export /srv/log --from 4097 --to 4200";
    lines[1] = lines[1].replace(remote, "ringwal export db2 --from 4 --to 6");
    for line in lines {
        assert!(!line.contains("ssh"), "{line}");
        damage_the_middle(&dir);
        assert_eq!(paste(&line, root.path()), 0, "{line}");
        assert_exit(&run(&["verify"], &dir), 0);
    }

    for nth in 0..2 {
        let damaged = damage_the_middle(&dir) + 1;
        let range = json!({ "from": damaged - 1, "to": damaged + 1 });
        assert_eq!(json(&run(&["verify", "--json"], &dir))["export_range"], range);
        let report = stdout(&run(&["verify"], &dir));
        assert!(report.find("ringwal repair").unwrap() < report.find("salvage").unwrap());
        let line = report.lines().filter(|line| line.contains("COPY")).nth(nth).unwrap();
        let line = line.replace("COPY", "db2").replace(dir.to_str().unwrap(), "log");
        assert_eq!(paste(&line, root.path()), 0, "{line}");
        assert_exit(&run(&["verify"], &dir), 0);
    }
}

#[test]
fn a_dry_run_changes_nothing_and_a_second_copy_repairs_what_the_first_lacks() {
    let (_root, dir) = new_dir();
    let log = Log::open(&dir).unwrap();
    log.append("early").unwrap();
    log.append("between").unwrap();
    let old = backup(&dir, "old");
    log.append("late").unwrap();
    log.append("last").unwrap();
    log.close().unwrap();
    let new = backup(&dir, "new");
    flip_bit_in(&dir, b"early", 0);
    flip_bit_in(&dir, b"late", 0);
    let damaged = fs::read(&segments(&dir)[0]).unwrap();

    let before = snapshot(&dir);
    let planned = json(&repair(&dir, &old, &["--dry-run", "--json"]));
    assert_exit(&repair(&dir, &new, &["--dry-run"]), 0);
    assert!(snapshot(&dir) == before);
    let done = repair(&dir, &old, &["--json"]);
    assert_exit(&done, 1);
    for report in [&planned, &json(&done)] {
        assert_eq!(report["repaired"], json!([{ "first_seq": 1, "last_seq": 1 }]));
        assert_eq!(report["remaining"], json!([{ "first_seq": 3, "last_seq": 3 }]));
    }
    assert!(fs::read(json(&done)["damaged_files"][0].as_str().unwrap()).unwrap() == damaged);
    let again = stdout(&repair(&dir, &old, &[]));
    assert!(again.contains("records 3 to 3") && again.contains("--from 2 --to 4"), "{again}");

    assert_exit(&repair(&dir, &new, &[]), 0);
    assert_eq!(stdout(&run(&["dump"], &dir)), "early\nbetween\nlate\nlast\n");
    let sound = own_files(&dir);
    assert!(stdout(&repair(&dir, &old, &[])).contains("left alone") && own_files(&dir) == sound);
    // The kept files belong to the log.
    assert!(!stderr(&run(&["export"], &dir)).contains("left out"));
}

#[test]
fn a_copy_that_has_gone_its_own_way_repairs_only_what_came_before_and_only_on_request() {
    let (_root, dir) = new_dir();
    let add = |dir: &Path, lines: &str| {
        assert_exit(&run_with(&["append", "--window", "1"], dir, lines.as_bytes()), 0);
    };
    add(&dir, "both1\nboth2\n");
    let other = backup(&dir, "other");
    add(&dir, "ours3\nours4\n");
    add(&other, "them3\nthem4\n");
    flip_bit_in(&dir, b"both1", 0);
    fs::remove_file(&segments(&dir)[1]).unwrap();
    assert_refused(&dir, || repair(&dir, &other, &[]), "--to 2");
    let export = |options: &[&str]| run(&[&["export"], options].concat(), &other).stdout;
    assert_refused(&dir, || repair_from_pipe(&dir, export(&[])), "other records after record 2");
    let done = repair_from_pipe(&dir, export(&["--to", "2"]));
    assert_exit(&done, 1);
    assert!(stdout(&done).contains("repaired: records 1 to 1"), "{}", stdout(&done));
}

#[test]
fn a_salvage_between_the_log_and_its_copy_is_refused_either_way() {
    let (_root, dir) = new_dir();
    raw_log(&dir, 9);
    let old = backup(&dir, "old");
    damage_the_middle(&dir);
    let saved = dir.with_file_name("saved");
    assert_exit(&run(&["salvage", "--to", saved.to_str().unwrap()], &dir), 1);
    assert_refused(&dir, || repair(&dir, &saved, &[]), "a salvage");
    assert_refused(&dir, || repair_from_pipe(&dir, run(&["export"], &saved).stdout), "a salvage");
    damage_the_middle(&saved);
    assert_refused(&saved, || repair(&saved, &old, &[]), "a salvage");
}

#[test]
fn only_one_unchanged_export_of_this_version_is_taken() {
    let (_root, dir) = new_dir();
    raw_log(&dir, 9);
    let export = stdout(&run(&["export"], &dir));
    let lines: Vec<_> = export.split_inclusive('\n').collect();
    damage_the_middle(&dir);
    for (input, reason) in [
        (String::new(), "is empty"),
        (include_str!("golden/export_v2_1.jsonl").to_owned(), "older than this one"),
        (lines[1..].concat(), "does not begin"),
        (lines[..9].concat(), "incomplete"),
        (export[..export.len() - 9].to_owned(), "line 10"),
        (export.replace("\"seq\":9,", "\"seq\":10,"), "changed after the export"),
        (export.repeat(2), "one export at a time"),
    ] {
        assert_refused(&dir, || repair_from_pipe(&dir, &input), reason);
    }
    assert_exit(&repair_from_pipe(&dir, format!("\u{feff}{}", export.replace('\n', "\r\n"))), 0);
}

#[test]
fn batches_of_one_time_stay_apart_and_a_part_of_a_batch_is_not_taken() {
    let (root, dir) = new_dir();
    let mut log = Log::builder(&dir).rebuild(Seq::FIRST).unwrap();
    for batch in [["a", "b"], ["c", "d"], ["e", "f"]] {
        log.push(7, batch).unwrap();
    }
    log.finish().unwrap();
    let copy = root.path().join("copy");
    assert_exit(&import(&copy, &[], run(&["export"], &dir).stdout), 0);
    assert_eq!(json(&run(&["verify", "--json"], &copy))["batches"], 3);

    fs::remove_file(&segments(&dir)[0]).unwrap();
    let part = run(&["export", "--from", "2", "--to", "5"], &copy).stdout;
    let done = run_with(&["repair", "--from", "-", "--json"], &dir, &part);
    assert_eq!(json(&done)["repaired"], json!([{ "first_seq": 3, "last_seq": 4 }]));
    assert_eq!(json(&done)["moved"], json(&done)["repaired"]);
    assert_exit(&repair(&dir, &copy, &[]), 0);
    assert_eq!(json(&run(&["verify", "--json"], &dir))["batches"], 3);
}

#[test]
fn a_writer_or_a_follower_stops_a_repair_but_the_copy_may_be_in_use() {
    let (root, dir) = new_dir();
    raw_log(&dir, 9);
    let follow = "ringwal follow replica --name db2 --once -- ringwal ship log";
    assert_eq!(paste(follow, root.path()), 0);
    let replica = root.path().join("replica");
    let follower = Log::builder(&replica).replica().unwrap();
    let writer = Log::open(&dir).unwrap();
    damage_the_middle(&replica);
    assert_exit(&repair(&dir, &replica, &[]), 1);
    assert_exit(&repair(&replica, &dir, &[]), 1);
    assert_exit(&repair(&replica, &dir, &["--dry-run"]), 0);
    drop(follower);
    writer.append("ten").unwrap();
    assert_exit(&repair(&replica, &dir, &[]), 0);
    writer.close().unwrap();
    assert_eq!(paste(follow, root.path()), 0);
    assert_eq!(run(&["dump"], &replica).stdout, run(&["dump"], &dir).stdout);
}

#[test]
fn a_lost_state_needs_a_salvage_and_a_wrong_path_is_a_wrong_request() {
    let (root, dir) = new_dir();
    raw_log(&dir, 9);
    let copy = backup(&dir, "copy");
    let missing = root.path().join("missing");
    for (log, copy) in [(&*dir, &*missing), (&dir, root.path()), (&missing, &copy)] {
        assert_exit(&repair(log, copy, &[]), 2);
    }
    damage_the_middle(&copy);
    fs::remove_file(dir.join("state")).unwrap();
    assert_refused(&dir, || repair(&dir, &copy, &[]), "salvage the records");
    assert_refused(&copy, || repair(&copy, &dir, &[]), "`state` file is missing");
    assert!(!stdout(&run(&["verify"], &dir)).contains("ringwal repair"));
}

#[test]
fn a_large_batch_of_one_shard_is_repaired_with_the_mode_of_its_log() {
    use std::os::unix::fs::PermissionsExt;

    let (_root, dir) = new_dir();
    raw_log(&dir, 1);
    let shard = || Log::builder(&dir).shard(ShardId::new(2));
    let log = shard().open().unwrap();
    let mut batch = Batch::new();
    (0..3).for_each(|n| _ = batch.push(vec![n; 900_000]));
    log.append(&batch).unwrap();
    log.close().unwrap();
    let copy = backup(&dir, "copy");
    let segment = dir.join("s00002-wal-00000000000000000001.seg");
    fs::remove_file(&segment).unwrap();
    fs::set_permissions(dir.join("s00002-state"), fs::Permissions::from_mode(0o640)).unwrap();
    let names = support::files(&dir).len();

    assert_exit(&repair(&dir, &copy, &["--shard", "2"]), 0);
    assert_eq!(fs::metadata(&segment).unwrap().permissions().mode() & 0o777, 0o640);
    assert_eq!(support::files(&dir).len(), names + 1);
    let records = shard().read_only().unwrap().map(|record| record.unwrap().into_data());
    assert!(records.eq((0..3).map(|n| vec![n; 900_000])));
}

#[test]
fn the_segments_of_every_earlier_format_are_repaired() {
    let releases = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases");
    for golden in ["format-1/raw", "format-2/raw", "format-1/truncated"] {
        for is_removed in [false, true] {
            let (root, dir) = new_dir();
            let copy = root.path().join("copy");
            [&dir, &copy].iter().for_each(|to| support::copy_tree(&releases.join(golden), to));
            if is_removed {
                fs::remove_file(&segments(&dir)[0]).unwrap();
            } else {
                damage_the_middle(&dir);
            }
            assert_exit(&run(&["verify"], &dir), 1);
            assert_exit(&repair(&dir, &copy, &[]), 0);
            assert_exit(&run(&["recover"], &dir), 0);
            assert_eq!(run(&["dump"], &dir).stdout, run(&["dump"], &copy).stdout, "{golden}");
        }
    }
}

#[test]
fn an_old_backup_does_not_pass_for_complete_if_a_consumer_has_committed_later_records() {
    let (root, running) = new_dir();
    raw_log(&running, 3);
    let old = backup(&running, "old");
    // Its watermark stays at record 3, as in the second before a crash.
    let log = Log::builder(&running).note_after(None).open().unwrap();
    (4..=6).for_each(|_| _ = log.append("later").unwrap());
    let mut consumer = log.consumer("billing").unwrap();
    let last = (1..=6).map(|_| consumer.next().unwrap().unwrap()).last().unwrap();
    consumer.commit(last.position()).unwrap();
    let (new, dir) = (backup(&running, "new"), root.path().join("crashed"));
    fs::create_dir(&dir).unwrap();
    for name in ["state", "history", "consumer-billing.cursor"] {
        fs::copy(running.join(name), dir.join(name)).unwrap();
    }

    let partly = repair(&dir, &old, &["--json"]);
    assert_exit(&partly, 1);
    let report: serde_json::Value = serde_json::from_slice(&partly.stdout).unwrap();
    assert_eq!(report["remaining"], json!([{ "first_seq": 4, "last_seq": 6 }]));
    assert_exit(&repair(&dir, &new, &[]), 0);
    assert_eq!(Log::builder(&dir).verify().unwrap().records, 6);
    assert_exit(&run(&["consumers"], &dir), 0);
}

#[test]
fn a_dry_run_finds_the_lost_end_that_only_a_consumer_proves() {
    let (parent, dir) = new_dir();
    let [crashed, old, new] = ["crashed", "old", "new"].map(|name| parent.path().join(name));
    let log = Log::builder(&dir).note_after(None).open().unwrap();
    log.append("one").unwrap();
    log.backup_to(&old).unwrap();
    // The files as a crash leaves them, if the disk then loses the later batch.
    fs::create_dir(&crashed).unwrap();
    let copy = |name: &str| fs::copy(dir.join(name), crashed.join(name)).unwrap();
    support::files(&dir).iter().filter(|it| !it.starts_with("spare")).for_each(|it| _ = copy(it));
    log.append("two").unwrap();
    log.backup_to(&new).unwrap();
    log.close().unwrap();
    assert_exit(&run(&["tail", "--consumer", "billing", "--commit-on-read"], &dir), 0);
    copy("consumer-billing.cursor");

    for (from, code, list) in [(&old, 1, "remaining"), (&new, 0, "repaired")] {
        for options in [&["--dry-run"][..], &[]] {
            let args = [&["repair", "--json", "--from", from.to_str().unwrap()], options].concat();
            let output = run(&args, &crashed);
            assert_exit(&output, code);
            let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
            assert_eq!(report[list], json!([{ "first_seq": 2, "last_seq": 2 }]));
        }
    }
}

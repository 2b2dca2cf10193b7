//! Replacements whose system calls are made to fail, or that are killed at one, with strace.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use ringwal::streams::{StreamBatch, Streams};
use ringwal::{Error, Log};
use support::short_or_full;

use super::{ANEW, RESTORE, SALVAGE, damaged_log_and_backup, old_dir, records};
use crate::command::{assert_exit, damage_the_middle, memory_dir, run, stderr};
use crate::container::can_run;
use crate::operator::procedures::paste;
use crate::operator::raw_log;

/// More calls of one kind than any command here makes.
const CALLS_MAX: usize = 400;

pub(super) fn has_strace(test: &str) -> bool {
    can_run(test, Command::new("strace").args(["-o", "/dev/null", "true"]))
}

/// Runs `command` in `root`, after the words of `wrapper`.
pub(super) fn output(wrapper: &str, command: &str, root: &Path) -> Output {
    let script = format!("exec {wrapper} {}", command.replace("ringwal ", "\"$0\" "));
    let mut shell = Command::new("sh");
    shell.args(["-c", &script, env!("CARGO_BIN_EXE_ringwal")]).current_dir(root).output().unwrap()
}

/// Runs `command` on a new copy of `before`, with `fault` at the nth of `calls`. `None` if it makes
/// fewer.
fn disturbed(command: &str, root: &Path, calls: &str, fault: &str, nth: usize) -> Option<Output> {
    drop(fs::remove_dir_all(root.join("log")));
    support::copy_tree(&root.join("before"), &root.join("log"));
    let strace = format!("strace -o trace -e trace={calls} -e inject={calls}:{fault}:when={nth}");
    let output = output(&strace, command, root);
    let trace = fs::read_to_string(root.join("trace")).unwrap();
    (trace.contains("INJECTED") || trace.contains("killed by")).then_some(output)
}

/// Makes `before`, a log that `command` replaces.
fn prepare(command: &str, root: &Path) {
    if command == ANEW {
        raw_log(&root.join("backup"), 3);
        assert_eq!(paste(ANEW, root), 0);
        damage_the_middle(&root.join("log"));
    } else {
        damaged_log_and_backup(root);
    }
    fs::rename(root.join("log"), root.join("before")).unwrap();
}

fn is_refused(dir: &Path) -> bool {
    matches!(Log::builder(dir).verify(), Err(Error::Replacing { .. }))
}

#[test]
fn a_killed_command_is_finished_under_another_path_and_reports_as_if_it_had_not_been() {
    if !has_strace("a_killed_command_is_finished_under_another_path") {
        return;
    }
    let salvage = "ringwal salvage log --replace --json";
    let salvages = ["--skip-damage", "--up-to-damage"].map(|it| format!("{salvage} {it}"));
    for command in [RESTORE, ANEW, &salvages[0], &salvages[1]] {
        let root = memory_dir();
        let (root, elsewhere) = (root.path(), root.path().join("elsewhere"));
        prepare(command, root);
        support::copy_tree(&root.join("before"), &elsewhere);
        let repeat = || {
            let done = output("", &command.replace(" log", " elsewhere"), root);
            let report = serde_json::from_slice::<serde_json::Value>(&done.stdout).ok();
            let loss = report.map(|it| [&it["lost"], &it["saved"]].map(Clone::clone));
            let result = (done.status.code(), loss, records(&elsewhere));
            assert_exit(&run(&["verify"], &old_dir(&elsewhere)), 1);
            fs::remove_dir_all(&elsewhere).unwrap();
            result
        };
        let expected = repeat();
        let mut finished = 0;
        // A kill at `rmdir` can come after the new `state` is in place.
        for (calls, step) in [("/^rename", short_or_full(2, 1)), ("rmdir", 1)] {
            for nth in (1..CALLS_MAX).step_by(step) {
                if disturbed(command, root, calls, "signal=KILL", nth).is_none() {
                    break;
                }
                let dir = root.join("log");
                let is_staged = |path: &PathBuf| path.ends_with("new") || path.ends_with("moving");
                if support::tree(&dir).iter().any(is_staged) {
                    finished += usize::from(is_refused(&dir));
                    fs::rename(&dir, &elsewhere).unwrap();
                    assert_eq!(repeat(), expected, "{command}, at {calls} {nth}");
                }
            }
        }
        assert!(finished > 2, "{command}");
    }
}

#[test]
fn a_salvage_that_finishes_one_with_other_options_does_not_report_success() {
    let root = memory_dir();
    let (root, dir) = (root.path(), root.path().join("log"));
    damaged_log_and_backup(root);
    assert_eq!(paste("ringwal salvage log --to new --up-to-damage", root), 1);
    super::interrupt(&dir, &root.join("new"), "ringwal salvage /log --replace --up-to-damage");
    let finished = output("", SALVAGE, root);
    assert_exit(&finished, 1);
    let said = stderr(&finished);
    let advice = said.split('`').find(|it| it.starts_with("ringwal salvage")).unwrap();
    let report = output("", &format!("{advice} --up-to-damage"), root).stdout;
    assert!(String::from_utf8(report).unwrap().contains("lost:    3 records"));
    assert_eq!(records(&dir), 2);
}

#[test]
fn a_restore_is_finished_without_its_backup_and_another_backup_is_still_restored() {
    for (backup, code, left) in [("gone", 2, 3), ("other", 0, 1)] {
        let root = memory_dir();
        let (root, dir) = (root.path(), root.path().join("log"));
        damaged_log_and_backup(root);
        raw_log(&root.join("other"), 1);
        assert_eq!(paste("ringwal backup backup new", root), 0);
        let command = format!("ringwal restore {backup} log");
        // The same text does not make it the same backup.
        let absolute = command.replace(" ", &format!(" {}/", root.display()));
        super::interrupt(&dir, &root.join("new"), &absolute);
        let finished = output("", &command, root);
        assert_exit(&finished, code);
        assert!(code == 0 || stderr(&finished).contains("interrupted restore is finished"));
        assert_eq!(records(&dir), left);
    }
}

#[test]
fn a_command_that_finishes_the_replacement_with_a_twin_of_its_source_installs_its_own() {
    let edit = "ringwal export a | sed 's/c2VjcmV0/ZXJhc2Vk/; s/secret/erased/' | \
                ringwal import --from jsonl - ";
    let other_edit = edit.replace("ZXJhc2Vk", "aGlkZGVu").replace("erased", "hidden");
    let follow = "ringwal follow new --name db2 --once -- ringwal ship a";
    for (twins, interrupted, command) in [
        (format!("{edit} b"), "ringwal backup a new", "ringwal restore b log"),
        // Both are marked as edited.
        (format!("{edit} b; {other_edit} c"), "ringwal backup c new", "ringwal restore b log"),
        (format!("{edit} b"), follow, &ANEW.replace("backup", "b")),
        (format!("{edit} b"), follow, "ringwal restore b log"),
        (format!("{edit} b"), "ringwal salvage a --to new", "ringwal restore b log"),
    ] {
        let root = memory_dir();
        let (root, dir) = (root.path(), root.path().join("log"));
        let logs = "printf 'one\\nsecret\\nthree\\n' | ringwal append log; ringwal backup log a";
        assert_eq!(paste(&format!("set -e; {logs}; {twins}; {interrupted}"), root), 0);
        super::interrupt(&dir, &root.join("new"), command);
        assert_exit(&output("", command, root), 0);
        assert_eq!(run(&["tail"], &dir).stdout, b"one\nerased\nthree\n", "{command}");
    }
}

#[test]
fn a_restore_that_finishes_one_of_another_snapshot_has_the_consumers_of_its_own() {
    let root = memory_dir();
    let (root, dir) = (root.path(), root.path().join("log"));
    damaged_log_and_backup(root);
    assert_eq!(paste("ringwal backup backup new && ringwal consumers backup --set audit", root), 0);
    super::interrupt(&dir, &root.join("new"), RESTORE);
    assert_exit(&output("", RESTORE, root), 0);
    assert_eq!(Log::builder(&dir).consumers().list().unwrap()[0].name, "audit");
}

#[test]
fn a_salvage_that_finishes_one_with_as_many_records_does_not_report_its_own_result() {
    let root = memory_dir();
    let (root, dir) = (root.path(), root.path().join("log"));
    let streams = Streams::open(&dir).unwrap();
    let stream = streams.stream(7).unwrap();
    (0..4).for_each(|_| _ = stream.append("data").unwrap());
    let mut batch = StreamBatch::new();
    batch.append(7, "in the").unwrap().append(7, "middle").unwrap();
    streams.write(&batch).unwrap();
    (0..4).for_each(|_| _ = stream.append("data").unwrap());
    drop(stream);
    streams.close().unwrap();
    let segment = &support::segments(&dir)[0];
    let mut bytes = fs::read(segment).unwrap();
    for word in [b"in the", b"middle"] {
        let at = bytes.windows(6).position(|it| it == word).unwrap();
        bytes[at] ^= 1;
    }
    fs::write(segment, bytes).unwrap();
    assert_eq!(paste("ringwal salvage log --to new", root), 1);
    super::interrupt(&dir, &root.join("new"), "ringwal salvage /log --replace");
    // Two empty records take as many numbers as the end of a stream does.
    let finished = output("", "ringwal salvage log --replace --fill-gaps --max-loss 9", root);
    assert_exit(&finished, 1);
    assert!(stderr(&finished).contains("do not give its result"), "{finished:?}");
}

#[test]
fn every_command_names_the_one_that_finishes_a_new_replica() {
    if !has_strace("every_command_names_the_one_that_finishes_a_new_replica") {
        return;
    }
    let root = memory_dir();
    let root = root.path();
    prepare(ANEW, root);
    let mut refusals = 0;
    for nth in 1..CALLS_MAX {
        if disturbed(ANEW, root, "/^rename", "signal=KILL", nth).is_none() {
            break;
        }
        if !is_refused(&root.join("log")) {
            continue;
        }
        refusals += 1;
        for command in [
            "follow log --name db2 --once -- ringwal ship backup",
            "follow log --rewind-to 1",
            "promote log",
            "demote log",
            "append log --generate 1",
            "recover log",
            "follow third --name db3 --once -- ringwal ship log",
            "history log",
            "consumers log",
            "export log",
            "backup log copy",
            "salvage log --replace",
        ] {
            let said = stderr(&output("", &format!("ringwal {command}"), root));
            assert!(said.contains("--once --start-anew -- "), "{command}, at {nth}: {said}");
        }
    }
    assert!(refusals > 3);
}

/// The numbers of the `calls` of a restore that name `state` or a subdirectory of the exchange, and
/// of some others.
fn calls_to_fail(root: &Path, calls: &str) -> Vec<usize> {
    assert!(disturbed(RESTORE, root, calls, "error=EIO", u16::MAX.into()).is_none());
    let trace = fs::read_to_string(root.join("trace")).unwrap();
    let is_chosen = |(line, nth): &(&str, usize)| {
        ["log/state\"", "/new\"", "/moving\""].iter().any(|name| line.contains(name))
            || nth.is_multiple_of(short_or_full(9, 1))
    };
    trace.lines().zip(1..).filter(is_chosen).map(|(_, nth)| nth).collect()
}

#[test]
fn one_failed_call_neither_panics_nor_loses_a_file_of_the_old_log() {
    if !has_strace("one_failed_call_neither_panics_nor_loses_a_file") {
        return;
    }
    let root = memory_dir();
    let (root, dir) = (root.path(), root.path().join("log"));
    prepare(RESTORE, root);
    let mut old = support::snapshot(&root.join("before"));
    old.retain(|(name, _)| name == "state" || name.ends_with(".seg"));
    let mut failures = 0;
    for calls in ["statx", "/^rename", "/^link", "/^unlink", "fsync"] {
        for nth in calls_to_fail(root, calls) {
            let Some(first) = disturbed(RESTORE, root, calls, "error=EIO", nth) else { continue };
            let context = format!("{calls} {nth}: {}", stderr(&first));
            assert!(first.status.code().is_some_and(|code| code <= 2), "{context}");
            if !first.status.success() {
                failures += 1;
                assert_eq!(paste(RESTORE, root), 0, "{context}");
            }
            assert_eq!(records(&dir), 3, "{context}");
            let is_kept = |(name, bytes): &(String, Vec<u8>)| {
                let mut paths = support::tree(&dir).into_iter().filter(|it| it.ends_with(name));
                paths.any(|path| fs::read(path).unwrap() == *bytes)
            };
            assert!(old.iter().all(is_kept), "{context}");
        }
    }
    assert!(failures > 10);
}

#[test]
fn a_guard_that_cannot_be_read_is_not_taken_for_none() {
    let root = memory_dir();
    let (root, dir) = (root.path(), root.path().join("log"));
    damaged_log_and_backup(root);
    assert_eq!(paste("ringwal backup backup new", root), 0);
    super::interrupt(&dir, &root.join("new"), RESTORE);
    let mut guard = fs::read(dir.join("state")).unwrap();
    guard[30] ^= 1;
    fs::write(dir.join("state"), guard).unwrap();
    let before = super::contents(&dir);
    let refused = output("", RESTORE, root);
    assert_exit(&refused, 1);
    assert!(stderr(&refused).contains("rename it and restore") && super::contents(&dir) == before);

    fs::rename(dir.join("state"), dir.join("unreadable")).unwrap();
    assert_eq!(paste(RESTORE, root), 0);
    assert_eq!(records(&dir), 3);
    assert!(dir.join("replaced-17/state").exists());
}

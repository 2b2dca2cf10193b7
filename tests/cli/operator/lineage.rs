//! Which copies a standby takes for its leader, and what keeps that so.

use std::fs;
use std::path::Path;

use ringwal::cli_support::{Lineage, log_dir};
use ringwal::replication::Comparison;
use ringwal::{Consumers, Log, RecoveryPolicy, Seq};
use serde_json::Value;

use super::exports::import;
use super::imported::KINDS;
use super::procedures::paste;
use super::{raw_log, stdout};
use crate::command::{assert_exit, damage_the_middle, new_dir, run, stderr};

fn consumers(dir: &Path) -> Consumers {
    Log::builder(log_dir(dir)).consumers()
}

fn lineage(dir: &Path) -> Lineage {
    consumers(dir).lineage().unwrap()
}

/// Whether the replica `standby` in `root` follows the log `leader` there.
fn follows(root: &Path, leader: &str) -> bool {
    let command = format!("ringwal follow standby --name db2 --once -- ringwal ship {leader}");
    paste(&command, root) == 0
}

/// Parses the lines of an export, lets `change` edit them, and prints them in another format.
fn edited(export: &str, change: impl FnOnce(&mut Vec<Value>)) -> String {
    let mut lines = export.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    change(&mut lines);
    lines.iter().map(|line| format!(" {line}\r\n")).collect()
}

/// Salvages the log in `dir`, which loses a record, and returns the path of the result.
fn salvaged(dir: &Path) -> std::path::PathBuf {
    damage_the_middle(dir);
    let saved = dir.with_file_name("saved");
    assert_exit(&run(&["salvage", "--to", saved.to_str().unwrap()], dir), 1);
    assert!(lineage(&saved).has_mark());
    saved
}

#[test]
fn an_import_of_any_kind_is_marked_unless_its_records_are_those_of_one_export() {
    for make in KINDS {
        let (parent, dir) = new_dir();
        make(&dir, 9);
        let export = stdout(&run(&["export"], &dir));
        let last_seq = consumers(&dir).history_and_end().unwrap().1.get();
        let [to, from] = [last_seq - 1, last_seq].map(|seq| seq.to_string());
        let joined = [["--to", &to], ["--from", &from]]
            .map(|[option, seq]| stdout(&run(&["export", option, seq], &dir)));
        let inputs = [
            (edited(&export, |_| {}), false),
            (edited(&export, |lines| lines[1]["time_nanos"] = 7.into()), true),
            (edited(&export, |lines| lines[0]["marked"] = true.into()), true),
            (export.replace("export_digest", "other"), true),
            (joined.concat(), true),
            ("{\"text\":\"plain\"}\n".to_owned(), true),
        ];
        for (case, (input, is_marked)) in inputs.into_iter().enumerate() {
            let new = parent.path().join(case.to_string());
            let done = import(&new, &[], input);
            assert_exit(&done, 0);
            assert_eq!(lineage(&new).has_mark(), is_marked, "case {case}");
            assert_eq!(stderr(&done).contains("must start anew"), is_marked, "case {case}");
        }
    }
}

#[test]
fn a_standby_follows_an_import_only_if_it_has_the_records_of_the_old_log() {
    let (root, dir) = new_dir();
    raw_log(&dir, 9);
    assert!(follows(root.path(), "log"));
    let export = stdout(&run(&["export"], &dir));
    let inputs = [
        ("changed", edited(&export, |lines| lines[3]["data_b64"] = "b25l".into()), false),
        ("headless", edited(&export, |lines| drop(lines.drain(..3))), false),
        ("of-salvage", stdout(&run(&["export"], &salvaged(&dir))), false),
        ("extended", export + "{\"text\":\"ten\"}\n", true),
    ];
    for (name, input, is_leader) in inputs {
        let new = root.path().join(name);
        assert_exit(&import(&new, &["--up-to-damage"], input), 0);
        raw_log(&new, 1);
        assert_eq!(follows(root.path(), name), is_leader, "{name}");
    }
    let anew = "ringwal follow standby --name db2 --once --start-anew -- ringwal ship changed";
    assert_eq!(paste(anew, root.path()), 0);
}

#[test]
fn an_import_continues_the_exported_history_only_if_it_has_no_other_record() {
    let (parent, dir) = new_dir();
    raw_log(&dir, 9);
    let old = consumers(&dir).history().unwrap().epochs()[0];
    let export = stdout(&run(&["export"], &dir));
    let inputs = [
        (export.clone(), true),
        (edited(&export, |lines| lines[3]["data_b64"] = "b25l".into()), false),
        (export + "{\"text\":\"ten\"}\n", false),
    ];
    for (case, (input, continues)) in inputs.into_iter().enumerate() {
        let new = parent.path().join(case.to_string());
        assert_exit(&import(&new, &[], input), 0);
        assert_eq!(consumers(&new).history().unwrap().epochs().contains(&old), continues);
    }
}

#[test]
fn an_export_that_stops_at_damage_is_a_prefix_and_gets_no_mark() {
    let (parent, dir) = new_dir();
    raw_log(&dir, 9);
    damage_the_middle(&dir);
    let new = parent.path().join("new");
    assert_exit(&import(&new, &["--up-to-damage"], run(&["export"], &dir).stdout), 0);
    assert!(!lineage(&new).has_mark());
}

#[test]
fn a_copy_from_before_the_first_open_of_a_salvage_or_an_import_is_known_to_be_its_prefix() {
    for make in KINDS {
        let (root, dir) = new_dir();
        make(&dir, 9);
        let copy = "ringwal salvage log --to saved && \
                    ringwal export log | ringwal import --from jsonl - imported";
        assert_eq!(paste(copy, root.path()), 0);
        for new in ["saved", "imported"].map(|name| root.path().join(name)) {
            let (first, last_seq) = consumers(&new).history_and_end().unwrap();
            assert_eq!(first.epochs().last().unwrap().after, last_seq);
            (0..2).for_each(|_| assert_exit(&run(&["recover"], &new), 0));
            let later = consumers(&new).history().unwrap();
            assert_eq!(later.compare(last_seq, &first, last_seq, None), Comparison::Prefix);
        }
    }
}

/// Rebuilds the log in `source` as a restore from an archive does.
fn restore(source: &Path, new: &Path, declares_first: bool) {
    let (identity, history) = (consumers(source).identity(), consumers(source).history());
    let (identity, history) = (identity.unwrap(), history.unwrap());
    let first_seq = Seq::new(consumers(source).state().unwrap().first_seq);
    let mut log = Log::builder(new).rebuild(first_seq).unwrap();
    if declares_first {
        log.restores(identity, history.clone());
    }
    for record in Log::builder(source).read_only().unwrap().map(Result::unwrap) {
        log.push(record.time_nanos(), [record.data()]).unwrap();
    }
    if !declares_first {
        log.restores(identity, history);
    }
    log.finish().unwrap();
}

#[test]
fn a_marked_log_and_its_copies_keep_the_mark_without_state_or_without_history() {
    let (root, dir) = new_dir();
    raw_log(&dir, 9);
    let saved = salvaged(&dir);
    type Copy = fn(&Path, &Path);
    let copies: [(Copy, bool); 5] = [
        (|saved, new| support::copy_tree(saved, new), true),
        (|saved, new| assert_exit(&run(&["backup", new.to_str().unwrap()], saved), 0), true),
        (|saved, new| restore(saved, new, true), true),
        (|saved, new| restore(saved, new, false), false),
        (|saved, new| assert_exit(&import(new, &[], run(&["export"], saved).stdout), 0), false),
    ];
    for (case, (copy, stays_related)) in copies.into_iter().enumerate() {
        for lost in ["state", "history"] {
            let new = root.path().join(format!("{case}-{lost}"));
            copy(&saved, &new);
            let id = consumers(&new).identity().unwrap().id;
            fs::remove_file(new.join(lost)).unwrap();
            let log = Log::builder(&new).recovery(RecoveryPolicy::TolerateTail);
            log.open().unwrap().close().unwrap();
            assert_eq!(consumers(&new).identity().unwrap().id, id, "{new:?}");
            assert!(lineage(&new).excludes(lineage(&dir)), "{new:?}");
            assert_eq!(lineage(&new).is_related_to(lineage(&saved)), stays_related, "{new:?}");
        }
    }
}

#[test]
fn the_restore_of_a_log_without_the_mark_has_a_new_id() {
    let (root, dir) = new_dir();
    raw_log(&dir, 3);
    let new = root.path().join("new");
    restore(&dir, &new, true);
    assert_ne!(consumers(&new).identity().unwrap().id, consumers(&dir).identity().unwrap().id);
    assert!(lineage(&new).is_related_to(lineage(&dir)) && !lineage(&new).has_mark());
}

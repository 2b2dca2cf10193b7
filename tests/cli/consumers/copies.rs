//! The commands that copy or replace a log keep its consumers, and say so.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use super::{append, expect, json};
use crate::command::{assert_exit, new_dir, run, run_with, stderr};
use crate::operator::flip_bit_in;
use crate::operator::procedures::paste;

const FOLLOW: &str = "ringwal follow standby --name db2 --once -- ringwal ship log";
const ANEW: &str = "ringwal follow standby --name db2 --once --start-anew -- ringwal ship log";

/// Writes a segment for each record, and puts the consumer `billing` after the first.
fn consumed_log(dir: &Path) {
    ["one\n", "two\n", "three\n", "four\n"].iter().for_each(|line| append(line, dir));
    expect(0, "consumers --set billing --from 2", dir);
}

#[track_caller]
fn backlog(name: &str, dir: &Path) -> String {
    String::from_utf8(expect(0, &format!("tail --consumer {name} --commit-on-read"), dir).stdout)
        .unwrap()
}

#[test]
fn each_command_lists_the_consumers_and_says_how_to_remove_one() {
    let (root, dir) = new_dir();
    consumed_log(&dir);
    assert_exit(&run_with(&["append", "--shard", "1"], &dir, b"other\n"), 0);
    expect(0, "consumers --shard 1 --set audit", &dir);
    let [backup, restored, salvaged] = ["backup", "restored", "salvaged"]
        .map(|name| root.path().join(name).into_os_string().into_string().unwrap());
    for (args, from, to, has_all_shards) in [
        (&["backup", &backup, "--all-shards"][..], &*dir, &backup, true),
        (&["restore", &restored], Path::new(&backup), &restored, true),
        (&["salvage", "--shard", "0", "--to", &salvaged], &dir, &salvaged, false),
    ] {
        let done = run(args, from);
        assert_exit(&done, 0);
        let said = stderr(&done);
        assert!(said.contains("consumers: billing\n") && said.contains("--remove NAME"), "{said}");
        assert_eq!(said.contains("consumers of shard 1: audit\n"), has_all_shards, "{said}");
        assert!(!said.contains("left out: any consumers"), "{said}");
        assert_eq!(
            json(0, "consumers --shard 0", Path::new(to))["consumers"][0]["committed_seq"],
            1
        );
    }
    assert_eq!(backlog("audit --shard 1", Path::new(&restored)), "other\n");
}

#[test]
fn only_the_backup_of_an_earlier_release_gets_a_note_that_it_has_no_consumers() {
    let (root, dir) = new_dir();
    append("one\n", &dir);
    assert_eq!(paste("ringwal backup log new", root.path()), 0);
    // Release 0.1.16 made this one, of a log with a consumer.
    let old = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/format/golden_backup");
    for (backup, name, has_note) in
        [(old, "first", true), (root.path().join("new"), "second", false)]
    {
        let done = run(&["restore", root.path().join(name).to_str().unwrap()], &backup);
        assert_exit(&done, 0);
        assert_eq!(stderr(&done).contains("--set NAME"), has_note, "{}", stderr(&done));
    }
}

#[test]
fn a_cursor_of_the_replaced_log_gets_the_rights_of_the_other_files() {
    let (root, dir) = new_dir();
    consumed_log(&dir);
    for path in support::files(&dir).iter().map(|name| dir.join(name)) {
        fs::set_permissions(path, fs::Permissions::from_mode(0o640)).unwrap();
    }
    // Only root can do this. The new cursor is then created in another group than the log's.
    for path in support::tree(&dir).iter().chain([&dir]) {
        let _changed = std::os::unix::fs::chown(path, None, Some(4711));
    }
    assert_eq!(paste("ringwal backup log backup", root.path()), 0);
    assert_eq!(paste("ringwal restore backup log", root.path()), 0);
    let rights = |name| fs::metadata(dir.join(name)).map(|it| (it.gid(), it.mode())).unwrap();
    assert_eq!(rights("consumer-billing.cursor"), rights("state"));
}

#[test]
fn a_replica_that_starts_anew_keeps_its_own_consumers() {
    let (root, dir) = new_dir();
    let standby = root.path().join("standby");
    consumed_log(&dir);
    assert_eq!(paste(FOLLOW, root.path()), 0);
    expect(0, "consumers --set behind --from 2", &standby);
    expect(0, "consumers --set prompt --from 4", &standby);
    expect(0, "consumers --reset billing --from 3", &dir);
    expect(0, "truncate --before 3 --beyond-checkpoint --execute", &dir);
    flip_bit_in(&standby, b"four", 0);

    assert_eq!(paste(ANEW, root.path()), 0);
    assert_eq!(backlog("prompt", &standby), "four\n");
    let said = stderr(&expect(1, "tail --consumer behind --commit-on-read", &standby));
    assert!(said.contains("missed records 2 to 2"), "{said}");
    assert_eq!(json(1, "consumers", &standby)["leader_consumers"][0]["committed_seq"], 2);
}

#[test]
fn the_consumer_of_a_replica_skips_nothing_of_a_salvaged_leader() {
    let (root, dir) = new_dir();
    let standby = root.path().join("standby");
    consumed_log(&dir);
    assert_eq!(paste(FOLLOW, root.path()), 0);
    // Record 1 becomes record 2, which this consumer would take for one that it has had.
    expect(0, "consumers --set reports --from 3", &standby);
    flip_bit_in(&dir, b"three", 0);
    assert_eq!(paste("ringwal salvage log --replace --skip-damage --max-loss 1", root.path()), 0);
    assert_eq!(backlog("billing", &dir), "two\nfour\n");

    assert_eq!(paste(ANEW, root.path()), 0);
    assert_eq!(json(1, "consumers", &standby)["consumers"][0]["status"], "diverged");
    expect(0, "consumers --reset reports --from first", &standby);
    assert_eq!(backlog("reports", &standby), "one\ntwo\nfour\n");
}

#[test]
fn a_follower_that_has_stopped_at_a_gap_is_refused_until_it_starts_anew() {
    let (root, dir) = new_dir();
    let [standby, snapshot] = ["standby", "snapshot"].map(|name| root.path().join(name));
    append("one\n", &dir);
    assert_eq!(paste(FOLLOW, root.path()), 0);
    support::copy_tree(&standby, &snapshot);
    ["two\n", "three\n"].iter().for_each(|line| append(line, &dir));
    assert_eq!(paste(FOLLOW, root.path()), 0);
    expect(0, "truncate --before 3 --beyond-checkpoint --execute", &dir);
    fs::remove_dir_all(&standby).unwrap();
    fs::rename(&snapshot, &standby).unwrap();

    assert_eq!(paste(FOLLOW, root.path()), 1);
    assert_eq!(json(1, "consumers", &dir)["consumers"][0]["status"], "refused");
    assert_eq!(paste(ANEW, root.path()), 0);
    assert_eq!(json(0, "consumers", &dir)["consumers"][0]["status"], "ok");
}

#[test]
fn a_replica_lists_the_consumers_of_its_leader_and_can_remove_one() {
    let (root, dir) = new_dir();
    let standby = root.path().join("standby");
    consumed_log(&dir);
    assert_eq!(paste(FOLLOW, root.path()), 0);
    let listed = String::from_utf8(expect(0, "consumers", &standby).stdout).unwrap();
    assert!(listed.contains("billing (of the leader)") && listed.contains("record 2"), "{listed}");
    expect(0, "consumers --remove billing", &standby);
    assert_eq!(expect(0, "consumers", &standby).stdout, b"the log has no consumers\n");
    expect(2, "consumers --remove billing", &standby);

    assert_eq!(paste(FOLLOW, root.path()), 0);
    assert_eq!(json(0, "consumers", &standby)["leader_consumers"][0]["name"], "billing");
}

#[test]
fn a_restore_names_a_follower_whose_replica_has_consumers_and_the_command_that_removes_it() {
    let (root, dir) = new_dir();
    append("one\n", &dir);
    for line in [
        FOLLOW,
        "ringwal tail standby --consumer audit --commit-on-read",
        FOLLOW,
        "ringwal backup log b",
    ] {
        assert_eq!(paste(line, root.path()), 0);
    }
    let done = run(&["restore", dir.to_str().unwrap()], &root.path().join("b"));
    assert_exit(&done, 0);
    let said = stderr(&done);
    let line = said.lines().find(|line| line.contains("follower db2")).expect(&said);
    assert!(line.contains("ringwal consumers ") && line.ends_with(" --remove db2"), "{line}");
    expect(0, "consumers --remove db2", &dir);
    assert_eq!(expect(0, "consumers", &dir).stdout, b"the log has no consumers\n");
}

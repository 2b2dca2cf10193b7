//! The manual's commands to free space, salvage a log and restore a backup work as written.
//! `shards/procedures.rs` runs those for a backup, a restore and a salvage on each layout.

use std::path::Path;
use std::process::Command;

use super::{json, raw_log};
use crate::command::{assert_exit, damage_the_middle, run};

/// The commands of one section. As in an interactive shell, a failure stops only the lines that
/// `&&` joins to it, so those count as one command.
pub(crate) fn commands(page: &str, heading: &str) -> Vec<String> {
    let section = page.split_once(heading).unwrap().1.split("\n## ").next().unwrap();
    let blocks = section.split("```sh\n").skip(1);
    let lines: String = blocks.map(|block| block.split_once("```").unwrap().0).collect();
    let lines = lines.replace("&&\n", "&& ");
    lines.lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
}

/// Runs a command with its paths in `root`, and returns its exit code.
pub(crate) fn paste(command: &str, root: &Path) -> i32 {
    let line = command.replace("/srv/", "").replace("/backup/", "").replace("/var/lib/orders/", "");
    assert!(!line.contains(" /"), "{line} has a path outside the test's directory");
    let script = line.replace("ringwal ", "\"$0\" ");
    let mut shell = Command::new("sh");
    shell.args(["-c", &script, env!("CARGO_BIN_EXE_ringwal")]);
    shell.current_dir(root).output().unwrap().status.code().unwrap()
}

/// Runs the commands of one section, and returns their exit codes.
pub(crate) fn follow(page: &str, heading: &str, root: &Path) -> Vec<i32> {
    commands(page, heading).iter().map(|command| paste(command, root)).collect()
}

#[test]
fn the_steps_for_a_full_disk_free_what_a_consumer_held() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("log");
    // Each open starts a segment.
    assert_exit(&run(&["append", "--generate", "4710"], &dir), 0);
    raw_log(&dir, 1);
    assert_exit(&run(&["checkpoint", "--set", "4710"], &dir), 0);
    assert_exit(&run(&["consumers", "--set", "audit"], &dir), 0);

    let page = include_str!("../../../docs/full-disks.md");
    assert_eq!(follow(page, "## Freeing space", root.path()), [0; 3]);
    assert_eq!(json(&run(&["verify", "--json"], &dir))["first_seq"], 1);

    // The page gives the steps that delete in words.
    assert!(page.contains("`ringwal consumers DIR --remove NAME`"));
    assert_exit(&run(&["consumers", "--remove", "audit"], &dir), 0);
    assert!(page.contains("repeat the command with `--execute`"));
    assert_exit(&run(&["truncate", "--before", "4711", "--execute"], &dir), 0);
    assert_eq!(json(&run(&["verify", "--json"], &dir))["first_seq"], 4711);
}

#[test]
fn salvage_advises_the_option_that_leaves_a_replay_without_a_gap() {
    let root = tempfile::tempdir().unwrap();
    let [dir, saved] = ["log", "saved"].map(|name| root.path().join(name));
    raw_log(&dir, 9);
    damage_the_middle(&dir);

    let report = String::from_utf8(run(&["salvage", "--dry-run"], &dir).stdout).unwrap();
    assert!(report.contains("salvage with --up-to-damage"), "{report}");
    assert_exit(&run(&["salvage", "--up-to-damage", "--to", saved.to_str().unwrap()], &dir), 1);
    assert_eq!(json(&run(&["verify", "--json"], &saved))["first_seq"], 1);
}

#[test]
fn the_steps_for_a_restore_copy_a_backup_that_a_link_names() {
    let root = tempfile::tempdir().unwrap();
    let [dir, backup, link] = ["log", "backup", "log-monday"].map(|name| root.path().join(name));
    raw_log(&dir, 3);
    raw_log(&backup, 2);
    std::os::unix::fs::symlink(&backup, link).unwrap();
    assert_eq!(follow(include_str!("../../../docs/backup.md"), "## Restoring", root.path()), [0]);
    assert!(!dir.is_symlink(), "the service would write to the backup");
}

#[test]
fn the_steps_for_an_export_rebuild_the_log() {
    let root = tempfile::tempdir().unwrap();
    raw_log(&root.path().join("log"), 3);
    let page = include_str!("../../../docs/backup.md");
    assert_eq!(follow(page, "## Export", root.path()), [0; 2]);
    assert_eq!(json(&run(&["verify", "--json"], &root.path().join("log.new")))["last_seq"], 3);
}

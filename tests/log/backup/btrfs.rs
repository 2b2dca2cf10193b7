//! Snapshots and reflinks of a real btrfs, in an image of its own. They need root, `mkfs.btrfs` and
//! loop devices; without them the test says that it was skipped.

use std::path::Path;
use std::process::Command;

use super::ways::closed_log_is_copied_in;
use super::{BackendKind, copies_in, new_parent, rounds};
use support::subprocess;

fn run(program: &str, args: &[&str], paths: &[&Path]) {
    let output = Command::new(program).args(args).args(paths).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Runs the case of a test in a process that has mounted a new btrfs.
fn on_btrfs(test: &str, case: fn(&Path)) {
    match subprocess::own_dir() {
        Some(disk) => case(&disk),
        None => {
            let make = "truncate -s 1G \"$IMAGE\" && mkfs.btrfs -q \"$IMAGE\"";
            subprocess::run(test, &new_parent(), Some(make), &[]);
        }
    }
}

#[test]
fn every_btrfs_snapshot_of_a_running_log_opens_with_what_was_acknowledged() {
    let test = "every_btrfs_snapshot_of_a_running_log_opens_with_what_was_acknowledged";
    on_btrfs(test, |disk| {
        run("btrfs", &["subvolume", "create"], &[&disk.join("log")]);
        copies_in(disk, BackendKind::Auto, rounds(), |log, copy| {
            run("btrfs", &["subvolume", "snapshot"], &[log.dir(), copy]);
        });
    });
}

#[test]
fn every_reflink_of_a_closed_log_opens_with_what_was_acknowledged() {
    let test = "every_reflink_of_a_closed_log_opens_with_what_was_acknowledged";
    on_btrfs(test, |disk| {
        closed_log_is_copied_in(disk, |log, copy| {
            run("cp", &["-a", "--reflink=always"], &[log, copy]);
        });
    });
}

//! An overlay gets a warning if its upper layer is in memory, and none if that is on a disk.

use std::process::Command;

use super::{RINGWAL, can_run};
use crate::command::{assert_exit, run};

const WARNING: &str = "overlayfs may keep its files in memory";

/// Runs `script` on an overlay whose lower layer has the log `old`, and whose upper layer is what
/// the command `mount` puts on its last argument. Returns all output, or `None` if it is skipped.
fn on_overlay(test: &str, mount: &str, script: &str) -> Option<String> {
    let dir = tempfile::tempdir().unwrap();
    for name in ["lower", "top", "root"] {
        std::fs::create_dir(dir.path().join(name)).unwrap();
    }
    assert_exit(&run(&["append", "--generate", "1"], &dir.path().join("lower/old")), 0);
    // As in a container, the path of the upper layer leads nowhere. The mounts end with the shell.
    let shell = |script: &str| {
        let script = format!(
            "rm -f image; {mount} top; mkdir top/upper top/work
            mount -t overlay -o lowerdir=lower,upperdir=top/upper,workdir=top/work none root
            umount top; cd root; exec 2>&1; {script}"
        );
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-ec", &script, RINGWAL]).current_dir(&dir);
        command
    };
    if !can_run(test, &mut shell("true")) {
        return None;
    }
    let output = shell(script).output().unwrap();
    assert_exit(&output, 0);
    Some(String::from_utf8(output.stdout).unwrap())
}

#[test]
fn an_overlay_in_memory_gets_a_warning_before_the_first_acknowledgement() {
    let test = "an_overlay_in_memory_gets_a_warning_before_the_first_acknowledgement";
    for (log, ack) in [("new", "\n1 "), ("old", "\n2 ")] {
        let script = format!("\"$0\" append {log} --generate 1 --acks");
        let Some(said) = on_overlay(test, "mount -t tmpfs none", &script) else { return };
        let (before, after) = said.split_once(ack).expect(&said);
        assert!(before.contains(WARNING) && before.contains("on a volume"), "{said}");
        assert!(!after.contains(WARNING), "{said}");
    }
}

#[test]
fn a_volume_in_such_an_overlay_ends_the_warning() {
    let test = "a_volume_in_such_an_overlay_ends_the_warning";
    let mount = format!("mkdir -p volume; {} volume; mount -t tmpfs none", disk("ext4"));
    let script = "mkdir data; mount --bind ../volume data; \"$0\" append data/log --generate 1";
    let Some(said) = on_overlay(test, &mount, script) else { return };
    assert!(!said.contains("warning"), "{said}");
}

#[test]
fn an_overlay_on_a_disk_gets_no_warning() {
    for kind in ["ext4", "xfs", "btrfs"] {
        let test = format!("an_overlay_on_a_disk_gets_no_warning, on {kind}");
        // With one of these names, the size of the directory is that of one in memory.
        let script = "\"$0\" append old; \"$0\" append new; name=x; : >new/x
            for n in $(seq 20); do
                mv new/$name new/x$name; name=x$name; \"$0\" append new --backend std
            done";
        let Some(said) = on_overlay(&test, &disk(kind), script) else { continue };
        assert!(said.contains("file system: overlayfs") && !said.contains("warning"), "{said}");
    }
}

fn disk(kind: &str) -> String {
    format!("truncate -s 1G image; mkfs.{kind} -q image; mount -o loop image")
}

//! A FUSE file system replaces an open file in two renames, of which the second fails here.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{Log, RecoveryPolicy};
use support::subprocess::program;

use crate::orphans::follow_advice;

const PARENT: &str = "RINGWAL_FUSE_PARENT";

/// Runs `test` again, and there returns a directory whose `mount` shows its `disk`. The server
/// fails every rename of the file `copy`.
fn mounted(test: &str, copy: &str) -> Option<PathBuf> {
    if let Some(parent) = std::env::var_os(PARENT) {
        return Some(parent.into());
    }
    let parent = tempfile::tempdir().unwrap();
    // The server ends with the namespace of its process.
    let script = r#"mkdir disk mount || exit
        strace -Df -o /dev/null -P "$0" -e inject=/^rename:error=EIO bindfs disk mount || exit
        echo mounted
        exec "$@""#;
    let mut command = Command::new("unshare");
    command.args(["--mount-proc", "--pid", "--fork", "sh", "-c", script, copy]).args(program(test));
    command.current_dir(parent.path()).env(PARENT, parent.path()).stdin(Stdio::null());
    match command.output() {
        Ok(output) if output.stdout.starts_with(b"mounted") => {
            let [out, err] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
            assert!(out.contains("test result: ok. 1 passed"), "{out}{err}");
        }
        _ => support::skipped!("{test}: it needs root, FUSE, bindfs and strace"),
    }
    None
}

#[test]
fn a_shutdown_replaces_no_segment() {
    let copy = "wal/wal-00000000000000000001.seg.unshare";
    let Some(parent) = mounted("a_shutdown_replaces_no_segment", copy) else { return };
    let open = |name| WalHandle::open(WalConfig { dir: parent.join(name), ..WalConfig::default() });
    let event = SignalEvent { entity_id: 1, signal_type: 1, weight: 1.0, timestamp_nanos: 1 };
    let (wal, _, _) = open("mount").unwrap();
    wal.append(event).and(wal.shutdown()).unwrap();
    assert_eq!(open("mount").unwrap().1, [event]);

    // The manual says how a test tears a batch here.
    let last = support::segments(&parent.join("mount/wal")).pop().unwrap();
    fs::File::options().write(true).open(last).unwrap().set_len(32).unwrap();
    assert_eq!(open("mount").unwrap().2.events_lost, 1);
}

#[test]
fn a_failed_rename_keeps_the_only_copy() {
    let test = "a_failed_rename_keeps_the_only_copy";
    let Some(parent) = mounted(test, "log/state.unshare") else { return };
    let open = |name| Log::builder(parent.join(name)).recovery(RecoveryPolicy::TolerateTail).open();
    let log = open("disk/log").unwrap();
    log.append("kept").and(log.close()).unwrap();
    fs::hard_link(parent.join("disk/log/state"), parent.join("link")).unwrap();
    open("mount/log").unwrap_err();
    follow_advice(&open("disk/log").unwrap_err());
    assert_eq!(support::contents(&open("disk/log").unwrap()), [b"kept"]);
}

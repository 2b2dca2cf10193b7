//! Exit code 2 says that no record, checkpoint or role was changed. A command that loses its rights
//! to a directory exits with it only if it has not begun to write.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::process::{Command, Output};

use ringwal::Log;

use crate::command::{Writer, assert_exit, new_dir, run, stderr};
use crate::operator::raw_log;

const RINGWAL: &str = env!("CARGO_BIN_EXE_ringwal");

/// The command in `dir`, without root's right to ignore modes.
fn command(dir: &Path, line: &str) -> Command {
    let mut command = Command::new("env");
    if dir.metadata().unwrap().uid() == 0 {
        command.args(["setpriv", "--bounding-set=-dac_override,-dac_read_search"]);
    }
    command.arg(RINGWAL).args(line.split(' ')).current_dir(dir);
    command
}

fn chmod(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// Returns false, and reports the skipped test, unless a mode stops the command.
fn modes_apply(test: &str) -> bool {
    let (parent, dir) = new_dir();
    fs::create_dir(&dir).unwrap();
    chmod(&dir, 0o500);
    let refused = command(parent.path(), "append log").output().unwrap();
    let applies = refused.status.code() == Some(2);
    if !applies {
        support::skipped!("{test}: it needs a user other than root, or setpriv");
    }
    applies
}

/// Closes the input of a process that has lost its rights to `dir`, and asserts how it ends.
#[track_caller]
fn assert_fails(process: Writer, dir: &Path) {
    let Writer { child, stdout: _open } = process;
    let output = child.wait_with_output().unwrap();
    chmod(dir, 0o700);
    assert_denied(&output, 1);
}

#[track_caller]
fn assert_denied(output: &Output, code: i32) {
    assert_exit(output, code);
    assert!(stderr(output).contains("Permission denied"), "{}", stderr(output));
}

#[test]
fn a_refusal_at_the_start_is_a_bad_request() {
    if !modes_apply("a_refusal_at_the_start_is_a_bad_request") {
        return;
    }
    let (parent, dir) = new_dir();
    raw_log(&dir, 3);
    let mut follow = command(parent.path(), "follow replica --name standby --once --");
    follow.args([RINGWAL, "ship", "log"]);
    assert_exit(&follow.output().unwrap(), 0);
    raw_log(&dir, 1);
    fs::write(parent.path().join("lines"), run(&["export"], &dir).stdout).unwrap();
    let replica = parent.path().join("replica");
    chmod(&replica, 0o500);
    assert_denied(&follow.output().unwrap(), 2);
    chmod(&dir, 0o500);
    for line in [
        "append log",
        "recover log",
        "checkpoint log --set 1",
        "consumers log --set audit",
        "tail log --consumer audit --commit-on-read",
        "demote log",
        "backup log replica/new",
        "salvage log --to replica/new",
        "import --from jsonl lines replica/new",
    ] {
        let refused = command(parent.path(), line).output().unwrap();
        assert_eq!(refused.status.code(), Some(2), "{line}: {}", stderr(&refused));
    }
    // These create a temporary directory before they read the segment, and remove it again.
    chmod(&support::segments(&dir)[0], 0o000);
    for line in ["backup log new", "salvage log --to new"] {
        assert_denied(&command(parent.path(), line).output().unwrap(), 2);
    }
    [dir, replica].iter().for_each(|dir| chmod(dir, 0o700));
}

#[test]
fn promote_fails_once_the_replica_refuses_its_leader() {
    if !modes_apply("promote_fails_once_the_replica_refuses_its_leader") {
        return;
    }
    let (parent, dir) = new_dir();
    raw_log(&dir, 3);
    let replica = parent.path().join("replica");
    let promote = || command(parent.path(), "promote replica").output().unwrap();
    let mut follow = command(parent.path(), "follow replica --name standby --once --");
    follow.args([RINGWAL, "ship", "log"]);
    assert_exit(&follow.output().unwrap(), 0);

    chmod(&replica.join("state"), 0o400);
    assert_denied(&promote(), 2);
    chmod(&replica.join("state"), 0o600);
    assert_exit(&follow.output().unwrap(), 0);

    chmod(&replica, 0o500);
    assert_denied(&promote(), 1);
    chmod(&replica, 0o700);
    assert!(stderr(&follow.output().unwrap()).contains("superseded"));
    assert_exit(&promote(), 0);
    raw_log(&replica, 1);
}

#[test]
fn append_fails_once_it_has_stored_records() {
    if !modes_apply("append_fails_once_it_has_stored_records") {
        return;
    }
    let (parent, dir) = new_dir();
    let line = "append log --acks --window 1 --segment-bytes 256KiB --first-segment-bytes 256KiB";
    let mut append = Writer::spawn(command(parent.path(), line));
    append.send(b"one\n");
    append.read_acks(1);
    chmod(&dir, 0o500);
    append.send("more\n".repeat(400).as_bytes());
    assert_fails(append, &dir);
}

#[test]
fn follow_fails_once_it_has_stored_records() {
    if !modes_apply("follow_fails_once_it_has_stored_records") {
        return;
    }
    let (parent, dir) = new_dir();
    let log = Log::open(&dir).unwrap();
    let replica = parent.path().join("replica");
    // The first run creates the replica, and the second continues it.
    for _ in 0..2 {
        let seq = log.append("one").unwrap();
        let mut follow = command(parent.path(), "follow replica --name standby --");
        follow.args([RINGWAL, "ship", "log"]);
        let mut follow = Writer::spawn(follow);
        let caught_up = format!("durable up to {seq},");
        support::poll_until(|| follow.read_acks(1).starts_with(caught_up.as_bytes()));
        chmod(&replica, 0o500);
        log.rotate().unwrap();
        log.append("two").unwrap();
        assert_fails(follow, &replica);
        support::poll_until(|| !log.consumers().is_open("standby").unwrap());
    }
}

#[test]
fn a_consumer_fails_once_it_has_committed() {
    if !modes_apply("a_consumer_fails_once_it_has_committed") {
        return;
    }
    let (parent, dir) = new_dir();
    let log = Log::open(&dir).unwrap();
    drop(log.consumer("audit").unwrap());
    let seq = log.append("one").unwrap();
    let mut tail = Writer::spawn(command(
        parent.path(),
        "tail log --consumer audit --commit-on-read --follow",
    ));
    assert_eq!(tail.read_acks(1), b"one\n");
    let committed = || log.consumers().list().unwrap()[0].committed.map(|it| it.seq());
    support::poll_until(|| committed() == Some(seq));
    tail.signal(libc::SIGSTOP);
    log.rotate().unwrap();
    log.append("two").unwrap();
    log.close().unwrap();
    chmod(support::segments(&dir).last().unwrap(), 0o000);
    tail.signal(libc::SIGCONT);
    assert_fails(tail, &dir);
}

#[test]
fn a_copy_fails_if_it_must_leave_its_files_behind() {
    if !modes_apply("a_copy_fails_if_it_must_leave_its_files_behind") {
        return;
    }
    let (parent, dir) = new_dir();
    raw_log(&dir, 3);
    let target = parent.path().join("target");
    fs::create_dir(&target).unwrap();
    let mut import = Writer::spawn(command(parent.path(), "import --from jsonl - target/new"));
    import.send(&run(&["export"], &dir).stdout);
    support::poll_until(|| !support::files(&target).is_empty());
    chmod(&target, 0o500);
    assert_fails(import, &target);
}

#[test]
fn consumers_fails_if_it_cannot_list_them_after_its_change() {
    if !modes_apply("consumers_fails_if_it_cannot_list_them_after_its_change") {
        return;
    }
    let (parent, dir) = new_dir();
    raw_log(&dir, 3);
    for name in ["audit", "billing"] {
        assert_exit(&run(&["consumers", "--set", name], &dir), 0);
    }
    chmod(&support::segments(&dir)[0], 0o000);
    assert_denied(&command(parent.path(), "consumers log").output().unwrap(), 2);
    assert_denied(&command(parent.path(), "consumers log --remove audit").output().unwrap(), 1);
    assert!(!dir.join("consumer-audit.cursor").exists());
}

#[test]
fn probe_and_bench_fail_once_they_measure() {
    if !modes_apply("probe_and_bench_fail_once_they_measure") {
        return;
    }
    for line in ["probe disk --secs 30", "bench disk --secs 0.1 --rounds 100"] {
        let parent = crate::command::memory_dir();
        let disk = parent.path().join("disk");
        fs::create_dir(&disk).unwrap();
        let process = Writer::spawn(command(parent.path(), line));
        support::poll_until(|| !support::files(&disk).is_empty());
        chmod(&disk, 0o000);
        assert_fails(process, &disk);
    }
}

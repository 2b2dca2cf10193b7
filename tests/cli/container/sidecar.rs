//! Messages about a writer in another PID namespace, whose lock is hidden and whose id means
//! another process here.

use std::path::Path;
use std::process::Command;

use super::{RINGWAL, as_pid_1, can_run};
use crate::command::{Writer, assert_exit, new_dir, run, stderr};

fn contained(dir: &Path, line: &str) -> Command {
    let mut command = as_pid_1(dir);
    command.args(["--mount-proc", RINGWAL]).args(line.split(' '));
    command
}

#[test]
fn a_writer_in_another_container_is_neither_denied_nor_mistaken() {
    let test = "a_writer_in_another_container_is_neither_denied_nor_mistaken";
    let (parent, dir) = new_dir();
    if !can_run(test, as_pid_1(parent.path()).args(["--mount-proc", "true"])) {
        return;
    }
    let sidecar = |line| contained(parent.path(), line).output().unwrap();
    let printed = |line| String::from_utf8(sidecar(line).stdout).unwrap();
    let append = "append log --acks --durability written";
    let mut writer = Writer::spawn(contained(parent.path(), append));
    writer.send(b"first\n");
    writer.read_acks(1);

    let stat = printed("stat log");
    assert!(stat.contains("closed:     no; it is in use elsewhere"), "{stat}");
    let json: serde_json::Value = serde_json::from_str(&printed("stat log --json")).unwrap();
    assert!(json["closed"] == false && json["writer_pid"].is_null(), "{json}");

    // `ship` reports a record only until the writer has synced it.
    let mut said = String::new();
    support::poll_until(|| {
        writer.send(b"next\n");
        writer.read_acks(1);
        said = stderr(&sidecar("ship log"));
        said.contains("withheld")
    });
    assert!(said.contains("unless it is still running"), "{said}");

    let mut tail =
        Writer::spawn(contained(parent.path(), "tail log --follow --consumer it --commit-on-read"));
    tail.read_acks(1);
    let second_tail = sidecar("tail log --consumer it --commit-on-read");
    tail.child.kill().unwrap();
    tail.end();

    for refused in [sidecar("append log"), run(&["append"], &dir), second_tail] {
        assert_exit(&refused, 1);
        assert!(stderr(&refused).contains("process 1 of its own container or host"), "{refused:?}");
        // Two of these have the holder's id, which must not pass for proof of an open handle.
        let before_handles = stderr(&refused).split('`').next().unwrap().to_owned();
        if before_handles.contains("this process") {
            assert!(before_handles.contains("in another container"), "{refused:?}");
        }
    }
    assert!(writer.end().success());
    assert!(printed("stat log").contains("closed:     cleanly"));
    assert_exit(&sidecar("append log"), 0);
}

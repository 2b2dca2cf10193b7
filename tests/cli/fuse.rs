//! A log on a FUSE file system whose server does not implement locks, or hangs.

use std::process::{Command, Stdio};

use ringwal::Log;

use crate::command::{assert_exit, new_dir, run, stderr};

#[test]
fn a_second_writer_that_fuse_admits_is_warned() {
    let (parent, dir) = new_dir();
    // Without spares, the first writer changes no file while the second one opens the log.
    let first = Log::builder(&dir).spare_segments(0).note_after(None).open().unwrap();
    first.append("first").unwrap();
    let script = r#"mkdir mount && bindfs log mount || exit
        trap 'umount -l mount' EXIT
        echo mounted
        "$0" append mount"#;
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", script, env!("CARGO_BIN_EXE_ringwal")]);
    match command.current_dir(parent.path()).stdin(Stdio::null()).output() {
        Ok(second) if second.stdout.starts_with(b"mounted") => {
            assert_exit(&second, 0);
            assert!(stderr(&second).contains("warning: fuse keeps locks"), "{}", stderr(&second));
        }
        _ => support::skipped!(
            "a_second_writer_that_fuse_admits_is_warned: it needs root, FUSE and bindfs"
        ),
    }
}

#[test]
fn a_signal_ends_tail_on_a_mount_that_hangs() {
    let (parent, dir) = new_dir();
    assert_exit(&run(&["append", "--generate", "1"], &dir), 0);
    let script = r#"mkdir mount && command -v bindfs >/dev/null || exit
        bindfs -f log mount & server=$!
        trap 'kill -KILL $server' EXIT
        poll() { for _ in $(seq 600); do eval "$1" && return; sleep 0.1; done; false; }
        poll 'test -e mount/state || ! kill -0 $server' && test -e mount/state || exit
        echo mounted
        "$0" tail mount --follow >printed & tail=$!
        poll 'test -s printed' || kill -KILL $tail
        kill -STOP $server
        poll '! grep -qv ") T " /proc/$server/task/*/stat'
        sleep 1 # Its next look at the log hangs.
        kill -TERM $tail
        poll '! kill -0 $tail' || kill -KILL $tail
        wait $tail"#;
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", script, env!("CARGO_BIN_EXE_ringwal")]);
    match command.current_dir(parent.path()).stdin(Stdio::null()).output() {
        Ok(tail) if tail.stdout.starts_with(b"mounted") => assert_exit(&tail, 128 + libc::SIGTERM),
        _ => support::skipped!(
            "a_signal_ends_tail_on_a_mount_that_hangs: it needs root, FUSE and bindfs"
        ),
    }
}

//! A log on a FUSE file system whose server does not implement locks.

use std::process::{Command, Stdio};

use ringwal::Log;

use crate::command::{assert_exit, new_dir, stderr};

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

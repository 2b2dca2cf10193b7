//! A cursor has one owner, holds its records, and says so if it cannot continue.

use std::fs;
use std::path::Path;

use ringwal::{ConsumerOptions, Log};
use serde_json::{Value, json as value};

use super::{append, expect, json};
use crate::command::{new_dir, stderr};

fn limits(dir: &Path) -> Value {
    let info = &json(0, "consumers", dir)["consumers"][0];
    value!([info["lag_bytes_max"], info["idle_seconds_max"]])
}

#[test]
fn tail_refuses_the_name_of_a_copy_and_consumers_changes_it() {
    let (_parent, dir) = new_dir();
    append("one\n", &dir);
    let consumers = Log::builder(&dir).consumers();
    let mut feed = consumers.feed("archive", ConsumerOptions::new(), None).unwrap();
    feed.next(std::time::Duration::ZERO).unwrap();
    feed.commit(feed.position()).unwrap();
    drop(feed);
    append("two\n", &dir);
    for change in ["", " --set archive --idle-max 1h", " --reset archive --from first"] {
        expect(0, &format!("consumers{change}"), &dir);
        let refused = expect(2, "tail --consumer archive --commit-on-read", &dir);
        assert!(refused.stdout.is_empty() && stderr(&refused).contains("--remove archive"));
    }
    expect(0, "consumers --remove archive", &dir);
    assert_eq!(expect(0, "tail --consumer archive --commit-on-read", &dir).stdout, b"one\ntwo\n");
}

/// Makes the cursor one of an earlier release, which did not record that a limit was chosen, and
/// gives it a role and flags.
fn make_old(dir: &Path, role: u8, flags: u8) {
    let path = dir.join("consumer-old.cursor");
    let mut file = fs::read(&path).unwrap();
    for slot in file.chunks_mut(4096) {
        slot[5] = 1;
        slot[81] = role;
        slot[83] = flags;
        for at in [72, 480] {
            let digest = blake3::hash(&slot[..at]);
            slot[at..at + 8].copy_from_slice(&digest.as_bytes()[..8]);
        }
    }
    fs::write(path, file).unwrap();
}

#[test]
fn the_old_default_limits_count_as_none_unless_they_may_be_a_followers_or_are_set_again() {
    const SET: &str = "consumers --set old --lag-bytes-max 1GiB --idle-max 7d";
    let (both, none) = (value!([1 << 30, 604_800.0]), value!([null, null]));
    // An application's cursor, an archiver's, a follower's, and one that may be either.
    for (role, flags, expected) in [(1, 0, &none), (2, 1, &none), (2, 2, &both), (2, 0, &both)] {
        let (_parent, dir) = new_dir();
        append("one\n", &dir);
        expect(0, SET, &dir);
        make_old(&dir, role, flags);
        assert_eq!(limits(&dir), *expected, "{role}, {flags}");
        if (role, flags) == (2, 0) {
            drop(Log::builder(&dir).consumers().feed("old", ConsumerOptions::new(), None).unwrap());
            assert_eq!(limits(&dir), none);
        }
        expect(0, SET, &dir);
        expect(0, "consumers --reset old --from end", &dir);
        assert_eq!(limits(&dir), both, "{role}, {flags}");

        expect(0, "consumers --set old --lag-bytes-max 2GiB", &dir);
        make_old(&dir, role, flags);
        assert_eq!(limits(&dir), value!([2_u64 << 30, 604_800.0]));
    }
}

#[test]
fn consumers_fails_only_for_a_consumer_whose_next_batch_is_damaged() {
    let (_parent, dir) = new_dir();
    for lines in ["one\n", "the damaged one\n", "three\n"] {
        append(lines, &dir);
    }
    let segment = &support::segments(&dir)[1];
    let mut bytes = fs::read(segment).unwrap();
    let at = bytes.windows(7).position(|it| it == b"damaged").unwrap();
    bytes[at] ^= 1;
    fs::write(segment, bytes).unwrap();
    expect(0, "consumers --set billing", &dir);
    expect(0, "consumers", &dir);
    assert_eq!(expect(1, "tail --consumer billing --commit-on-read", &dir).stdout, b"one\n");
    assert_eq!(json(1, "consumers", &dir)["consumers"][0]["status"], "corrupt");
    expect(0, "consumers --reset billing --from 3", &dir);
    expect(0, "consumers", &dir);
}

#[test]
fn stat_names_the_consumer_that_holds_the_oldest_segment() {
    let (_parent, dir) = new_dir();
    append("one\n", &dir);
    expect(0, "tail --consumer current --commit-on-read", &dir);
    assert_eq!(json(0, "stat", &dir)["held_by"], Value::Null);
    append("two\n", &dir);
    expect(0, "consumers --set forgotten", &dir);
    assert_eq!(json(0, "stat", &dir)["held_by"], "forgotten");
    let text = String::from_utf8(expect(0, "stat", &dir).stdout).unwrap();
    assert!(text.contains("for consumer forgotten"), "{text}");
}

#[test]
fn a_consumer_stops_before_a_record_with_a_newline_unless_its_form_is_chosen() {
    for (option, expected) in [
        ("--framing lines", "a\nb\n"),
        ("--format raw", "a\nb\n"),
        ("--framing len32", "\x03\0\0\0a\nb"),
    ] {
        let (_parent, dir) = new_dir();
        append("one\n", &dir);
        Log::open(&dir).unwrap().append("a\nb").unwrap();
        for (more, printed) in [("", "one\n"), (" --follow", ""), (" --timestamps", "")] {
            let output = expect(1, &format!("tail --consumer sink --commit-on-read{more}"), &dir);
            assert_eq!(output.stdout, printed.as_bytes());
            assert!(stderr(&output).contains("record 2 contains a newline"));
        }
        let output = expect(0, &format!("tail --consumer sink --commit-on-read {option}"), &dir);
        assert_eq!(output.stdout, expected.as_bytes());
        assert_eq!(expect(0, "tail", &dir).stdout, b"one\na\nb\n");
    }
}

#[cfg(unix)]
mod rights {
    use std::os::unix::fs::{MetadataExt, PermissionsExt};
    use std::process::Command;

    use super::*;
    use crate::command::assert_exit;

    const PROGRAM: &str = env!("CARGO_BIN_EXE_ringwal");

    fn chmod(path: &Path, mode: u32) {
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }

    fn tail_with_umask(umask: &str, program: &Path, dir: &Path) -> Command {
        let mut command = Command::new("sh");
        let tail = "exec \"$0\" tail \"$1\" --consumer audit --commit-on-read";
        command.args(["-c", &format!("umask {umask}; {tail}")]);
        command.arg(program).arg(dir);
        command
    }

    #[test]
    fn a_consumers_files_have_the_mode_of_state_whatever_the_umask() {
        for (umask, mode) in [("077", 0o664), ("000", 0o600)] {
            let (_parent, dir) = new_dir();
            append("one\n", &dir);
            chmod(&dir.join("state"), mode);
            assert_exit(&tail_with_umask(umask, PROGRAM.as_ref(), &dir).output().unwrap(), 0);
            for ending in ["cursor", "lock", "created"] {
                let found = fs::metadata(dir.join(format!("consumer-audit.{ending}"))).unwrap();
                assert_eq!(found.mode() & 0o777, mode, "{ending}");
            }
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn the_writer_can_read_the_cursor_of_another_user_even_from_outside_the_logs_group() {
        use std::os::unix::fs::chown;
        use std::os::unix::process::CommandExt;

        const WRITER: u32 = 4711;
        const READER: u32 = 4712;
        const READERS: u32 = 4713;
        let (parent, dir) = new_dir();
        append("one\n", &dir);
        if support::tree(&dir).iter().any(|it| chown(it, Some(WRITER), Some(READERS)).is_err()) {
            return support::skipped!("the cursor of another user: only root can change owners");
        }
        support::tree(&dir).iter().for_each(|it| chmod(it, 0o640));
        chmod(&dir, 0o770);
        chmod(parent.path(), 0o755);
        let program = parent.path().join("ringwal");
        assert_exit(&Command::new("cp").arg(PROGRAM).arg(&program).output().unwrap(), 0);
        chmod(&program, 0o755);
        if Command::new(&program).arg("--version").uid(READER).gid(READERS).output().is_err() {
            return support::skipped!("the cursor of another user: TMPDIR is private");
        }
        let output = tail_with_umask("077", &program, &dir).uid(READER).gid(READERS).output();
        assert_exit(&output.unwrap(), 0);
        let cursor = dir.join("consumer-audit.cursor");
        assert_eq!(fs::metadata(&cursor).unwrap().mode() & 0o757, 0o640);
        let list = |group| {
            Command::new(&program).arg("consumers").arg(&dir).uid(WRITER).gid(group).output()
        };
        assert_exit(&list(READERS).unwrap(), 0);

        // In a sticky directory, the reader cannot replace a file that the writer has made for it.
        chmod(&dir, 0o1770);
        for file in [dir.join("consumer-audit.lock"), cursor.clone()] {
            let tail = || tail_with_umask("077", &program, &dir).uid(READER).gid(READERS).output();
            chown(&file, Some(WRITER), None).unwrap();
            let mode = fs::metadata(&file).unwrap().mode();
            chmod(&file, 0o640);
            let refused = tail().unwrap();
            assert_exit(&refused, 2);
            let said = stderr(&refused);
            assert!(said.contains(file.to_str().unwrap()) && said.contains("`chown`"), "{said}");
            chown(&file, Some(READER), None).unwrap();
            chmod(&file, mode);
            assert_exit(&tail().unwrap(), 0);
        }
        let has_lists = Command::new("setfacl").args(["-m", "u:1:r"]).arg(&program).output();
        if !has_lists.is_ok_and(|it| it.status.success()) {
            return support::skipped!("a writer outside the group: it needs setfacl and lists");
        }
        assert_exit(&list(WRITER).unwrap(), 0);
        // The group bits are the list's mask, and no right of the group.
        let can_write = |user, group| {
            Command::new("test").arg("-w").arg(&cursor).uid(user).gid(group).status().unwrap()
        };
        assert!(can_write(WRITER, WRITER).success() && !can_write(4714, READERS).success());
    }
}

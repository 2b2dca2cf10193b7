//! The command on mounts whose locks fail, as a preloaded library imitates them.

use std::fs;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use tempfile::TempDir;

use crate::command::{Writer, assert_exit, new_dir, ringwal, run, run_with, stderr};

const RINGWAL: &str = env!("CARGO_BIN_EXE_ringwal");

/// No lock of the process meets another one, as on the far side of a mount.
const NO_LOCKS: &str = "int flock(int fd, int operation) { return 0; }";

/// Aborts at a lock through a descriptor that has created its file, and reports each other lock.
/// The mark is the signal for asynchronous I/O, which the duplicates of a descriptor share.
const NO_LOCK_BY_CREATOR: &str = r#"
    #define _GNU_SOURCE
    #include <fcntl.h>
    #include <signal.h>
    #include <stdio.h>
    #include <stdlib.h>
    #include <sys/syscall.h>
    #include <unistd.h>

    static int open_and_mark(int dir, const char *path, int flags) {
        int creates = flags & O_CREAT && faccessat(dir, path, F_OK, 0) < 0;
        int fd = syscall(SYS_openat, dir, path, flags | O_LARGEFILE, 0666);
        if (creates && fd >= 0) fcntl(fd, F_SETSIG, SIGUSR2);
        return fd;
    }

    int openat(int dir, const char *path, int flags, ...) {
        return open_and_mark(dir, path, flags);
    }

    int open64(const char *path, int flags, ...) {
        return open_and_mark(AT_FDCWD, path, flags);
    }

    int flock(int fd, int operation) {
        if (fcntl(fd, F_GETSIG) == SIGUSR2) abort();
        fputs("locking\n", stderr);
        return syscall(SYS_flock, fd, operation);
    }
"#;

/// A directory with a library to preload.
struct Mount(TempDir);

impl Mount {
    fn new(test: &str, source: &str) -> Option<Mount> {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("mount.c"), source).unwrap();
        let mut cc = Command::new("cc");
        cc.args(["-shared", "-fPIC", "-o", "mount.so", "mount.c"]).current_dir(&dir);
        let Ok(compiled) = cc.output() else {
            support::skipped!("{test}: it needs a C compiler");
            return None;
        };
        assert_exit(&compiled, 0);
        let mount = Mount(dir);
        let said = stderr(&mount.run("stat missing"));
        if said.contains("cannot be preloaded") {
            support::skipped!("{test}: {said}");
            return None;
        }
        Some(mount)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn run(&self, line: &str) -> Output {
        let words: Vec<_> = line.split(' ').map(|it| it.replace("RINGWAL", RINGWAL)).collect();
        let words: Vec<_> = words.iter().map(String::as_str).collect();
        let mut preloaded = std::env::var_os("LD_PRELOAD").unwrap_or_default();
        preloaded.push(" ./mount.so");
        let mut command = ringwal(&[&words[..1], &words[2..]].concat(), Path::new(words[1]));
        command.current_dir(&self.0).env("LD_PRELOAD", preloaded).output().unwrap()
    }
}

#[test]
fn no_command_locks_through_the_descriptor_that_created_the_file() {
    let test = "no_command_locks_through_the_descriptor_that_created_the_file";
    let Some(mount) = Mount::new(test, NO_LOCK_BY_CREATOR) else { return };
    let locks = |line: &str| {
        let output = mount.run(line);
        assert!(
            output.status.success() && stderr(&output).contains("locking"),
            "{line}: {output:?}"
        );
    };
    locks("append log --generate 3");
    locks("append log --generate 3 --shard 2");
    locks("tail log --consumer audit --commit-on-read --shard 0");
    locks("backup log backup");
    locks("salvage log --to saved --shard 0");
    locks("follow replica --name standby --once -- RINGWAL ship log --shard 0");
    locks("promote replica");
    // These replace locked files with copies.
    locks("append log --generate 3 --durability written --shard 0");
    for name in ["lock", "state", "consumer-audit.cursor"] {
        fs::hard_link(mount.path("log").join(name), mount.path(name)).unwrap();
    }
    locks("append log --generate 3 --shard 0");
    locks("tail log --consumer audit --commit-on-read --shard 0");
}

/// Feeds `writer` until it exits with a failure, and returns its message.
fn last_words(mut writer: Writer) -> String {
    support::poll_until(|| {
        // This fails once the writer has exited.
        let _sent = writer.child.stdin.as_mut().unwrap().write_all(b"more\n");
        writer.child.try_wait().unwrap().is_some()
    });
    let mut said = String::new();
    writer.child.stderr.take().unwrap().read_to_string(&mut said).unwrap();
    assert_eq!(writer.end().code(), Some(1), "{said}");
    said
}

#[test]
fn a_writer_stops_after_each_command_that_opens_its_log_and_the_advice_works() {
    let test = "a_writer_stops_after_each_command_that_opens_its_log";
    let Some(mount) = Mount::new(test, NO_LOCKS) else { return };
    let cases = [
        ("never", "append DIR --generate 2"),
        ("auto", "append DIR --generate 2"),
        ("never", "recover DIR"),
        ("never", "checkpoint DIR --set 1"),
        ("never", "truncate DIR --before 1 --execute"),
    ];
    let mut writers = Vec::new();
    for (nth, (preallocate, second)) in cases.into_iter().enumerate() {
        let line = format!("append --acks --spare-segments 0 --preallocate {preallocate}");
        let dir = mount.path(&nth.to_string());
        let mut writer = Writer::start(&line.split(' ').collect::<Vec<_>>(), &dir);
        writer.send(b"first\n");
        writer.read_acks(1);
        writers.push((writer, dir, second.replace("DIR", &nth.to_string())));
    }
    for (_, dir, second) in &writers {
        // Once a tail sees the record, its writer has stored the watermark and is at rest.
        support::poll_until(|| run(&["tail"], dir).stdout == b"first\n");
        assert_exit(&mount.run(second), 0);
    }
    for (writer, dir, _) in writers {
        let said = last_words(writer);
        assert!(said.contains("another writer") || said.contains("second writer"), "{said}");
        // The first writer may have acknowledged records whose numbers the second one has taken.
        let verified = run(&["verify"], &dir);
        let mut intact = dir.clone();
        if !verified.status.success() {
            intact = dir.with_extension("saved");
            run(&["salvage", "--to", intact.to_str().unwrap()], &dir);
        }
        assert_exit(&run_with(&["append"], &intact, b"last\n"), 0);
        let records = run(&["dump"], &intact).stdout;
        assert!(records.starts_with(b"first\n") && records.ends_with(b"last\n"));
    }
}

#[test]
fn follow_ends_after_a_promotion_that_its_lock_did_not_stop() {
    let test = "follow_ends_after_a_promotion_that_its_lock_did_not_stop";
    let Some(mount) = Mount::new(test, NO_LOCKS) else { return };
    let [log, replica] = ["log", "replica"].map(|name| mount.path(name));
    assert_exit(&run(&["append", "--generate", "3"], &log), 0);
    let follow = ["follow", "--name", "standby", "--", RINGWAL, "ship", log.to_str().unwrap()];
    let follower = Writer::start(&follow, &replica);
    support::poll_until(|| run(&["tail"], &replica).stdout == run(&["dump"], &log).stdout);
    // A promotion is refused if the follower stores a state meanwhile.
    support::repeat_while(|| !mount.run("promote replica").status.success());
    let said = last_words(follower);
    assert!(said.contains("another writer"), "{said}");
    assert_exit(&run(&["append", "--generate", "1"], &replica), 0);
    assert_exit(&run(&["verify"], &replica), 0);
}

#[test]
fn a_dry_run_of_truncate_warns_if_an_open_log_has_no_visible_writer() {
    let (_parent, dir) = new_dir();
    let warns = |options: &[&str]| {
        let output = run(&[&["truncate", "--before", "1"], options].concat(), &dir);
        assert_exit(&output, 0);
        stderr(&output).contains("may be running in a container or on another mount")
    };
    let mut writer = Writer::start(&["append", "--acks"], &dir);
    writer.send(b"record\n");
    writer.read_acks(1);
    let stat = String::from_utf8(run(&["stat", "--json"], &dir).stdout).unwrap();
    assert_eq!(warns(&[]), stat.contains(r#""writer_pid":null"#));
    writer.child.kill().unwrap();
    writer.end();
    assert!(warns(&[]) && warns(&["--json"]));
    assert!(!warns(&["--execute"]));
    assert!(!warns(&[]), "the log is closed now");
}

//! `run` and `restore --follow` with a stalled reader, in a shortage, and while they are idle.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::SystemTime;

use ringwal::Seq;

use crate::fixture::{Fixture, PROGRAM, Running, records};
use crate::signals::terminate;

const RUN: &str = "run log URL --json --metrics-file run.prom";
const FOLLOW: &str = "restore URL standby --follow";
const NOBODY: u32 = 65534;

/// A shell that becomes the command, with the redirections in `line`.
fn through_shell(it: &Fixture, program: &str, line: &str) -> Command {
    let script = format!("exec \"$0\" {}", line.replace("URL", "\"$1\""));
    let mut command = Command::new("/bin/sh");
    command.args(["-c", &script, program, &it.url]).current_dir(it.path("")).env_clear();
    command
}

/// A stream that is full, and its other end.
pub fn stalled() -> (UnixStream, UnixStream) {
    let (mut full, reader) = UnixStream::pair().unwrap();
    full.set_nonblocking(true).unwrap();
    support::repeat_while(|| full.write(&[0; 4096]).is_ok());
    full.set_nonblocking(false).unwrap();
    (full, reader)
}

fn modified(it: &Fixture, name: &str) -> Option<SystemTime> {
    fs::metadata(it.path(name)).and_then(|it| it.modified()).ok()
}

/// Waits until the archiver has written its metrics `count` more times, which it does each second.
fn wait_for_reports(it: &Fixture, run: &mut Running, count: u32) {
    for _ in 0..count {
        let before = modified(it, "run.prom");
        support::poll_until(|| {
            assert_eq!(run.child.try_wait().unwrap(), None);
            modified(it, "run.prom") != before
        });
    }
}

fn wait_for_standby(it: &Fixture, seq: u64, processes: &mut [Running]) {
    support::poll_until(|| {
        assert!(processes.iter_mut().all(|it| it.child.try_wait().unwrap().is_none()));
        it.log("standby").consumers().state().is_ok_and(|state| state.last_seq == seq)
    });
    assert_eq!(it.contents("standby"), records(1..=seq));
}

#[test]
fn a_stalled_reader_holds_up_neither_the_work_nor_a_stop() {
    let it = Fixture::archived();
    // The notice about this file comes from the thread that uploads.
    fs::write(it.path("log/balances"), "").unwrap();
    let (full, _reader) = stalled();
    let mut both = [RUN, FOLLOW].map(|line| {
        let mut command = through_shell(&it, PROGRAM, &format!("{line} >&2"));
        Running::start(command.stderr(OwnedFd::from(full.try_clone().unwrap())))
    });
    for seq in [11, 12] {
        it.append("log", seq..=seq);
        wait_for_standby(&it, seq, &mut both);
    }
    both.iter().for_each(terminate);
    for process in &mut both {
        support::poll_until(|| process.child.try_wait().unwrap().is_some());
        assert!(process.child.wait().unwrap().success());
    }
}

#[test]
fn output_that_fails_changes_only_the_exit_code() {
    let it = Fixture::archived();
    let mut both = [RUN, FOLLOW].map(|line| {
        Running::start(&mut through_shell(&it, PROGRAM, &format!("{line} 2>&1 >/dev/full")))
    });
    both[1].wait_for("caught up to record 10");
    it.append("log", 11..=11);
    wait_for_standby(&it, 11, &mut both);
    for process in &mut both {
        terminate(process);
        process.wait_for("standard output");
        assert_eq!(process.child.wait().unwrap().code(), Some(1));
    }
}

fn has_prlimit(test: &str) -> bool {
    let has_it = Command::new("prlimit").arg("--version").output().is_ok();
    if !has_it {
        support::skipped!("{test}: prlimit is missing");
    }
    has_it
}

/// Sets a soft limit of a child, as the child's own user.
fn limit(process: &Running, setting: &str) {
    let pid = process.child.id().to_string();
    let user = fs::metadata(format!("/proc/{pid}")).unwrap().uid();
    let status = Command::new("prlimit").args(["--pid", &pid, setting]).uid(user).status();
    assert!(status.unwrap().success());
}

#[test]
fn a_shortage_of_descriptors_is_waited_out() {
    if !has_prlimit("a_shortage_of_descriptors_is_waited_out") {
        return;
    }
    let it = Fixture::archived();
    let mut both = [RUN, FOLLOW]
        .map(|line| Running::start(&mut through_shell(&it, PROGRAM, &format!("{line} 2>&1"))));
    both[0].wait_for("started");
    both[1].wait_for("caught up");
    both.iter().for_each(|process| limit(process, "--nofile=3:"));
    it.append("log", 11..=11);
    both.iter_mut().for_each(|process| drop(process.wait_for("ulimit -n")));
    // The shortage outlasts the time for which a refusal of the store is tolerated.
    let clock = Fixture::archived();
    wait_for_reports(&clock, &mut Running::start(&mut clock.command(RUN)), 9);
    both.iter().for_each(|process| limit(process, "--nofile=256:"));
    wait_for_standby(&it, 11, &mut both);
}

#[test]
fn a_replica_that_lacks_descriptors_is_opened_again() {
    if !has_prlimit("a_replica_that_lacks_descriptors_is_opened_again") {
        return;
    }
    let it = Fixture::archived();
    it.append("log", 11..=11);
    it.json("run log URL --once");
    // Damage that goes away, as that of a reply does, makes the command close its replica.
    let entry = it.entries().swap_remove(1);
    let intact = fs::read(&entry).unwrap();
    fs::write(&entry, &intact[..intact.len() - 1]).unwrap();
    let mut standby = Running::start(it.command(FOLLOW).stderr(Stdio::piped()));
    let mut said = BufReader::new(standby.child.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(said.any(|line| line.contains("wrong size") && line.contains("next try")));
    limit(&standby, "--nofile=3:");
    fs::write(&entry, intact).unwrap();
    assert!(said.any(|line| line.contains("ulimit -n")));
    limit(&standby, "--nofile=256:");
    standby.wait_for("caught up to record 11");
}

#[test]
fn an_upload_after_an_idle_time_needs_no_new_thread() {
    const TEST: &str = "an_upload_after_an_idle_time_needs_no_new_thread";
    if !has_prlimit(TEST) {
        return;
    }
    let it = Fixture::archived();
    let log = it.log("log").open().unwrap();
    // The limit does not apply to root, and another user may not reach the build's directory.
    let mut user = fs::metadata(it.path("")).unwrap().uid();
    if user == 0 {
        user = NOBODY;
    }
    let script = format!("cp \"$0\" program; chown -R {user} .");
    let shell = || Command::new("/bin/sh");
    shell().args(["-c", &script, PROGRAM]).current_dir(it.path("")).status().unwrap();
    let probe = Command::new(it.path("program")).arg("--version").uid(user).output();
    if probe.is_err() {
        return support::skipped!("{TEST}: user {user} cannot run a temporary file");
    }
    let mut both =
        [RUN, FOLLOW].map(|line| Running::start(through_shell(&it, "./program", line).uid(user)));
    both[1].wait_for("caught up");
    // By default, Tokio ends a thread that has been idle for ten seconds.
    wait_for_reports(&it, &mut both[0], 14);
    both.iter().for_each(|process| limit(process, "--nproc=1:"));
    log.append("record 11").unwrap();
    wait_for_standby(&it, 11, &mut both);
}

#[test]
fn a_standby_that_loses_its_rights_exits_2_only_if_it_has_stored_nothing() {
    let it = Fixture::archived();
    let mut user = fs::metadata(it.path("")).unwrap().uid();
    if user == 0 {
        user = NOBODY;
    }
    let shell = |script: &str| {
        let mut shell = Command::new("/bin/sh");
        let done = shell.args(["-c", script, PROGRAM]).current_dir(it.path("")).status();
        assert!(done.unwrap().success(), "{script}");
    };
    shell(&format!("cp \"$0\" program; chown -R {user} ."));
    if Command::new(it.path("program")).arg("--version").uid(user).output().is_err() {
        return support::skipped!("a_standby_that_loses_its_rights: {user} cannot run the program");
    }
    let start = || Running::start(through_shell(&it, "./program", FOLLOW).uid(user));
    let mut standby = start();
    standby.wait_for("caught up");
    shell("chmod 500 standby");
    // The new epoch needs a new segment in the standby.
    it.log("log").open().unwrap().append("record 11").unwrap();
    assert!(it.command("run log URL --once").output().unwrap().status.success());
    assert_eq!(standby.child.wait().unwrap().code(), Some(1));
    assert_eq!(start().child.wait().unwrap().code(), Some(2));
    shell("chmod 700 standby");
}

#[test]
fn an_idle_archiver_and_standby_write_nothing_while_a_consumer_advances() {
    let it = Fixture::archived();
    let mut billing = it.log("log").consumers().open("billing").unwrap();
    let entries = it.entries().len();
    let mut run = Running::start(&mut it.command(RUN));
    // The begin entry, and the one with the consumers.
    support::poll_until(|| it.entries().len() == entries + 2);
    wait_for_reports(&it, &mut run, 2);
    let mut standby = Running::start(&mut it.command(FOLLOW));
    standby.wait_for("caught up");
    let times = || {
        let mut names = vec!["log/consumer-archive.cursor".to_owned(), "archive/log".to_owned()];
        names.extend(support::files(&it.path("standby")).iter().map(|it| format!("standby/{it}")));
        Vec::from_iter(names.into_iter().map(|name| (modified(&it, &name).unwrap(), name)))
    };
    let before = times();
    for _ in 0..3 {
        let record = billing.next().unwrap().unwrap();
        billing.commit(record.position()).unwrap();
        wait_for_reports(&it, &mut run, 1);
    }
    assert_eq!(times(), before);

    // A reset needs no record to reach the standby.
    drop(billing);
    it.log("log").consumers().reset("billing", Seq::new(9)).unwrap();
    support::poll_until(|| {
        let listed = it.log("standby").consumers().list_of_leader().unwrap();
        let billing = listed.into_iter().find(|info| info.name == "billing").unwrap();
        billing.committed.is_some_and(|position| position.seq().get() == 8)
    });
}

#[test]
fn a_waiting_archiver_does_not_list_its_directory() {
    const TEST: &str = "a_waiting_archiver_does_not_list_its_directory";
    let it = Fixture::archived();
    drop(it.log("log").demote().unwrap());
    // With -D, the traced program is this process's child, and strace ends with it.
    let traced = |program| {
        let mut command = Command::new("strace");
        command.args(["-Df", "-o", "trace", "-e", "trace=getdents64", program]);
        command.current_dir(it.path(""));
        command
    };
    if !traced("true").output().is_ok_and(|it| it.status.success() && it.stderr.is_empty()) {
        return support::skipped!("{TEST}: strace does not run");
    }
    let mut run = Running::start(traced(PROGRAM).args(it.command(RUN).get_args()));
    run.wait_for("waiting to archive");
    let listings = || fs::read_to_string(it.path("trace")).unwrap().matches("getdents64(").count();
    let at_start = listings();
    assert!(at_start > 0);
    wait_for_reports(&it, &mut run, 3);
    assert_eq!(listings(), at_start);
}

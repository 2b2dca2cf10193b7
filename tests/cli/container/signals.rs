//! A signal has the same effect on PID 1, for which the kernel has no default actions, as on an
//! ordinary process.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Stdio};

use libc::{SIGHUP, SIGINT, SIGTERM};
use ringwal::Log;
use tempfile::TempDir;

use super::{RINGWAL, as_pid_1, can_run};
use crate::command::{assert_exit, memory_dir, run, signal};
use crate::daemons::{Running, stalled};

/// The commands that a signal kills. Each waits for its input, or for the reader of its output.
const KILLED: [&str; 23] = [
    "backup log new",
    "checkpoint log",
    "completions bash",
    "consumers log",
    "demote log",
    "dump log",
    "export log",
    "help",
    "history log",
    "import --from jsonl - new",
    "inspect log --stats",
    "man log/state",
    "promote log",
    "recover log --backend std",
    "repair log --from log",
    "restore log new",
    "salvage log --to new",
    "ship log --timeout 1h",
    "stat log",
    "tail log --follow",
    "tail log --follow --from end",
    "truncate log --before 1",
    "verify log",
];

/// The commands that stop cleanly, with their exit codes.
const STOPPED: [(&str, i32); 6] = [
    ("append log --backend std", 0),
    ("bench scratch --secs 600 --threads 1 --size 100 --drop-caches false", 1),
    ("follow new --name it -- ./ringwal ship log", 0),
    ("probe scratch --secs 600", 1),
    ("soak --duration 1h --work-dir new --log-dir reports", 0),
    ("stat log --watch", 0),
];

#[derive(Clone, Copy, Debug)]
struct Case {
    signal: i32,
    is_pid_1: bool,
}

/// Each signal for both kinds of process; none if `test` has to be skipped.
fn cases(test: &str) -> Vec<Case> {
    let mut cases = Vec::new();
    if can_run(test, as_pid_1("/".as_ref()).args(["env", "--default-signal", "true"])) {
        for signal in [SIGTERM, SIGINT, SIGHUP] {
            cases.extend([false, true].map(|is_pid_1| Case { signal, is_pid_1 }));
        }
    }
    cases
}

/// The command with a silent input, in a directory that has a log and an empty folder `scratch`.
struct Process {
    running: Running,
    /// The command's id in the test's namespace.
    pid: u32,
    case: Case,
    dir: TempDir,
    _unread: UnixStream,
}

impl Process {
    /// Starts a command whose output is blocked, unless `line` redirects it.
    fn start(case: Case, line: &str) -> Process {
        Process::with_env(case, &format!("./ringwal {line}"))
    }

    /// Passes `line` to `env`, and waits until the command sleeps.
    fn with_env(case: Case, line: &str) -> Process {
        println!("{case:?}: {line}");
        let dir = memory_dir();
        let builder = Log::builder(dir.path().join("log")).backend(ringwal::BackendKind::Std);
        let log = builder.segment_bytes(support::sixteen_units()).open().unwrap();
        log.append("record").unwrap();
        log.close().unwrap();
        fs::create_dir(dir.path().join("scratch")).unwrap();
        std::os::unix::fs::symlink(RINGWAL, dir.path().join("ringwal")).unwrap();

        // Tests that a shell has started in the background ignore SIGINT, and pass that on.
        let script = format!(
            "read pid rest </proc/self/stat; echo $pid >pid; exec 2>&1 env --default-signal {line}"
        );
        let (output, _unread) = stalled();
        let mut command = if case.is_pid_1 { as_pid_1(dir.path()) } else { Command::new("env") };
        command.args(["sh", "-c", &script]).current_dir(&dir);
        let mut running = Running::start(command.stdin(Stdio::piped()).stdout(output));
        let written = || fs::read_to_string(dir.path().join("pid")).unwrap_or_default();
        running.run_until(|| written().ends_with('\n'));
        let pid = written().trim().parse().unwrap();
        let status = || fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
        running.run_until(|| status().contains("(ringwal) S"));
        Process { running, pid, case, dir, _unread }
    }

    fn wait_for_signal_thread(&mut self) {
        self.running.run_until(|| {
            let mut threads = fs::read_dir(format!("/proc/{}/task", self.pid)).unwrap().flatten();
            threads.any(|it| fs::read(it.path().join("comm")).unwrap_or_default() == b"signals\n")
        });
    }

    fn signal(&self) {
        signal(self.pid, &format!("-{}", self.case.signal));
    }

    #[track_caller]
    fn assert_killed(&mut self) {
        let status = self.running.wait();
        if self.case.is_pid_1 {
            assert_eq!(status.code(), Some(128 + self.case.signal), "{status}");
        } else {
            assert_eq!(status.signal(), Some(self.case.signal), "{status}");
        }
    }
}

#[test]
fn the_tables_have_every_subcommand() {
    let help = Command::new(RINGWAL).arg("--help").output().unwrap();
    let help = String::from_utf8(help.stdout).unwrap();
    let list = help.split_once("Commands:\n").unwrap().1.split_once("\n\n").unwrap().0;
    let name = |line: &str| line.split_whitespace().next().unwrap().to_owned();
    let listed = list.lines().filter(|line| !line.starts_with("   ")).map(name);
    let tested = KILLED.into_iter().chain(STOPPED.map(|(line, _)| line)).map(name);
    assert_eq!(BTreeSet::from_iter(tested), BTreeSet::from_iter(listed));
}

#[test]
fn a_signal_kills_a_blocked_command() {
    for case in cases("a_signal_kills_a_blocked_command") {
        for line in KILLED {
            let mut process = Process::start(case, line);
            process.signal();
            process.assert_killed();
        }
    }
}

#[test]
fn a_signal_stops_the_other_commands_cleanly() {
    for case in cases("a_signal_stops_the_other_commands_cleanly") {
        for (line, code) in STOPPED {
            let mut process = Process::start(case, &format!("{line} >/dev/null 2>&1"));
            process.wait_for_signal_thread();
            process.signal();
            assert_eq!(process.running.wait().code(), Some(code));
            assert_eq!(support::files(&process.dir.path().join("scratch")), [""; 0]);
            assert!(Log::builder(process.dir.path().join("log")).stats().unwrap().is_closed);
        }
    }
}

#[test]
fn a_second_signal_kills_a_command_whose_clean_stop_is_blocked() {
    let cases = cases("a_second_signal_kills_a_command_whose_clean_stop_is_blocked");
    for case in cases.into_iter().filter(|case| case.signal != SIGHUP) {
        let mut process = Process::start(case, "append log --backend std");
        process.wait_for_signal_thread();
        // Two signals that are pending together count as one.
        support::poll_until(|| {
            process.running.0.try_wait().unwrap().is_some()
                || !support::subprocess::signal(process.pid, &format!("-{} 2>&-", case.signal))
        });
        process.assert_killed();
    }
}

#[test]
fn a_killed_import_removes_its_unfinished_directory() {
    use std::io::Write;

    for case in cases("a_killed_import_removes_its_unfinished_directory") {
        let mut process = Process::start(case, "import --from jsonl - scratch/new");
        let export = run(&["export"], &process.dir.path().join("log"));
        assert_exit(&export, 0);
        process.running.0.stdin.as_mut().unwrap().write_all(&export.stdout).unwrap();
        let scratch = process.dir.path().join("scratch");
        let marked = || support::files(&scratch).pop().map(|name| scratch.join(name));
        process.running.run_until(|| marked().is_some_and(|it| support::files(&it).len() > 1));
        process.signal();
        process.assert_killed();
        assert_eq!(support::files(&scratch), [""; 0]);
    }
}

#[test]
fn an_ignored_signal_stays_ignored() {
    let cases = cases("an_ignored_signal_stays_ignored");
    for case in cases.into_iter().filter(|case| case.signal == SIGTERM) {
        let mut process = Process::with_env(case, "--ignore-signal=HUP,INT ./ringwal dump log");
        signal(process.pid, "-HUP");
        signal(process.pid, "-INT");
        process.signal();
        process.assert_killed();
    }
}

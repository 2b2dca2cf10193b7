//! Signals for a command whose output is blocked, as an ordinary process and as PID 1.

use std::fs;
use std::os::fd::OwnedFd;
use std::process::Command;

use crate::daemons::stalled;
use crate::fixture::{Fixture, PROGRAM, Running};

const AS_PID_1: [&str; 4] = ["unshare", "--map-root-user", "--pid", "--kill-child"];

/// Each command, with its exit code after a signal.
const COMMANDS: [(&str, i32); 8] = [
    ("run log URL", 0),
    ("restore URL new --follow", 0),
    ("restore URL new", 1),
    ("status URL", 1),
    ("verify URL", 1),
    ("fence URL", 1),
    ("prune URL --keep 1h", 1),
    ("restore URL log", 2),
];

#[test]
fn a_signal_ends_every_blocked_command() {
    assert_all_end(&[]);
}

#[test]
fn a_signal_ends_every_blocked_command_as_pid_1() {
    if !Command::new("env").args(AS_PID_1).arg("true").output().unwrap().status.success() {
        return support::skipped!("a_signal_ends_every_blocked_command_as_pid_1: no PID namespace");
    }
    assert_all_end(&AS_PID_1);
}

fn assert_all_end(wrapper: &[&str]) {
    if fs::read("/proc/self/syscall").is_err() {
        return support::skipped!("a_signal_ends_every_blocked_command: no /proc/self/syscall");
    }
    // Together, because each waits a few seconds for its reader.
    std::thread::scope(|scope| {
        for (line, code) in COMMANDS {
            for signal in ["-TERM", "-INT"] {
                scope.spawn(move || {
                    assert_eq!(code_after(signal, wrapper, line), Some(code), "{line}, {signal}");
                });
            }
        }
    });
}

fn code_after(signal: &str, wrapper: &[&str], line: &str) -> Option<i32> {
    let it = Fixture::archived();
    let (full, _reader) = stalled();
    let script = "read pid rest </proc/self/stat; echo $pid; exec env -i \"$0\" \"$@\" >&2";
    let mut command = Command::new("env");
    command.args(wrapper).args(["sh", "-c", script, PROGRAM]).args(it.command(line).get_args());
    let mut running = Running::start(command.current_dir(it.path("")).stderr(OwnedFd::from(full)));
    let pid = running.wait_for("").parse().unwrap();
    support::poll_until(|| is_printing(pid));
    assert!(support::subprocess::signal(pid, signal));
    support::poll_until(|| running.child.try_wait().unwrap().is_some());
    running.child.wait().unwrap().code()
}

/// Whether the command has started its threads, and one is in a system call on descriptor 1 or 2.
fn is_printing(pid: u32) -> bool {
    let threads = Vec::from_iter(fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten());
    let is_in_call = |thread: &fs::DirEntry| {
        let read = |name| fs::read_to_string(thread.path().join(name)).unwrap_or_default();
        read("stat").contains(") S ")
            && matches!(read("syscall").split(' ').nth(1), Some("0x1" | "0x2"))
    };
    threads.len() > 1 && threads.iter().any(is_in_call)
}

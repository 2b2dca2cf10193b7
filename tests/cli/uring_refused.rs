//! The backends `auto` and `uring` when each io_uring system call is denied. Both must report the
//! failure and its remedy.
//!
//! The command runs under a real seccomp filter, as in a container that forbids io_uring.

// The filter is installed between fork and exec, by system calls that have no safe wrapper.
#![allow(unsafe_code)]

use std::fs;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Output};

use crate::command::{assert_exit, memory_dir, new_dir, parse_digests, ringwal, run, stderr};

/// A system call, its errno, and text that the advice must contain.
struct Refusal {
    call: libc::c_long,
    errno: i32,
    remedy: &'static str,
}

impl Refusal {
    const fn new(call: libc::c_long, errno: i32, remedy: &'static str) -> Refusal {
        Refusal { call, errno, remedy }
    }
}

const ALLOW: &str = "allow io_uring_setup";
const SETUP: [Refusal; 5] = [
    Refusal::new(libc::SYS_io_uring_setup, libc::EPERM, ALLOW),
    Refusal::new(libc::SYS_io_uring_setup, libc::EACCES, ALLOW),
    Refusal::new(libc::SYS_io_uring_setup, libc::ENOSYS, ALLOW),
    Refusal::new(libc::SYS_io_uring_setup, libc::EOPNOTSUPP, ALLOW),
    Refusal::new(libc::SYS_io_uring_setup, libc::ENOMEM, "LimitMEMLOCK"),
];
const LATER: [Refusal; 2] = [
    Refusal::new(libc::SYS_io_uring_enter, libc::EPERM, ALLOW),
    Refusal::new(libc::SYS_io_uring_register, libc::EPERM, ALLOW),
];

#[test]
fn auto_goes_on_without_io_uring_and_names_the_errno() {
    for refusal in &SETUP {
        let (_parent, dir) = new_dir();
        let said = append_under(refusal, "auto", &dir);
        assert_eq!(said.status.code(), Some(0), "{}", stderr(&said));
        assert_names(refusal, &said);
        assert_eq!(said.stdout.iter().filter(|byte| **byte == b'\n').count(), 20);
        assert_eq!(dump_lines(&dir), 20);
    }
}

// Checks promise 10.
#[test]
fn auto_keeps_its_promise_whatever_call_is_refused() {
    for refusal in &LATER {
        let (_parent, dir) = new_dir();
        let said = append_under(refusal, "auto", &dir);
        assert_eq!(said.status.code(), Some(0), "{}: {}", refusal.call, stderr(&said));
        assert_names(refusal, &said);
        assert_eq!(dump_lines(&dir), 20, "{}", refusal.call);
    }
}

#[test]
fn a_reservation_that_signals_interrupt_for_ever_is_given_up() {
    let (_parent, dir) = new_dir();
    let refusal = Refusal::new(libc::SYS_fallocate, libc::EINTR, "");
    let said = output_under(append_segments(&dir, "auto"), &refusal);
    assert_eq!(said.status.code(), Some(0), "{}", stderr(&said));
    assert_eq!(dump_lines(&dir), 20);
}

#[test]
fn an_errno_that_only_the_kernel_knows_keeps_its_number() {
    const ENOTSUPP: i32 = 524;
    for call in [libc::SYS_fallocate, libc::SYS_getdents64] {
        let (_parent, dir) = new_dir();
        let refusal = Refusal::new(call, ENOTSUPP, "os error 524");
        let said = output_under(append_segments(&dir, "std"), &refusal);
        assert_exit(&said, 1);
        assert_names(&refusal, &said);
    }
}

#[test]
fn under_a_filter_nothing_is_pinned() {
    if !support::uring_runs("under_a_filter_nothing_is_pinned") {
        return;
    }
    let (_parent, dir) = new_dir();
    let refusal = Refusal::new(libc::SYS_sched_setaffinity, libc::EPERM, "");
    let said = append_under(&refusal, "uring", &dir);
    assert_exit(&said, 0);
    assert!(stderr(&said).contains("pinning: none, because a seccomp filter"), "{said:?}");
}

#[test]
fn uring_says_what_was_refused_and_creates_nothing() {
    for refusal in &SETUP {
        let (_parent, dir) = new_dir();
        let said = append_under(refusal, "uring", &dir);
        assert_eq!(said.status.code(), Some(1), "{}", stderr(&said));
        assert!(stderr(&said).contains("io_uring"), "{}", stderr(&said));
        assert_names(refusal, &said);
        assert!(said.stdout.is_empty());
        assert!(!dir.exists(), "it made {}", dir.display());
    }
}

#[test]
fn a_directory_moves_between_a_kernel_that_refuses_and_one_that_does_not() {
    let (_parent, dir) = new_dir();
    let mut acked = String::new();
    for refusal in SETUP.iter().chain(&LATER) {
        for said in [append_under(refusal, "auto", &dir), append(&dir, "auto").output().unwrap()] {
            assert_eq!(said.status.code(), Some(0), "{}", stderr(&said));
            acked += &String::from_utf8_lossy(&said.stdout);
        }
    }
    let found = run(&["recover", "--format", "digest"], &dir);
    let found = parse_digests(&found.stdout);
    assert_eq!(found.len(), 20 * 2 * (SETUP.len() + LATER.len()));
    assert_eq!(found, parse_digests(acked.as_bytes()));
}

#[test]
fn a_sysctl_that_turns_io_uring_off_is_named_with_its_value() {
    let test = "a_sysctl_that_turns_io_uring_off_is_named_with_its_value";
    for (value, remedy) in [("1", "join the group"), ("2", "set it to 0")] {
        let (parent, dir) = new_dir();
        let shown = parent.path().join("sysctl");
        fs::write(&shown, value).unwrap();
        // The sysctl is machine-wide. So the filter returns its error, and a private bind mount
        // shows the value to this process only.
        let mut command = Command::new("unshare");
        let script =
            "mount --bind \"$0\" /proc/sys/kernel/io_uring_disabled || exit 98; exec \"$@\"";
        command.args(["--mount", "--propagation", "private", "sh", "-c", script]).arg(&shown);
        let appends = append(&dir, "uring");
        command.arg(appends.get_program()).args(appends.get_args());
        // The filter is inherited, and mount needs none of what it refuses.
        let said = output_under(command, &SETUP[0]);
        let why = stderr(&said);
        if said.status.code() == Some(98) || why.starts_with("unshare") {
            support::skipped!("{test}: it needs root and kernel.io_uring_disabled: {why}");
            return;
        }
        assert_eq!(said.status.code(), Some(1), "{why}");
        for part in [&format!("kernel.io_uring_disabled is {value}"), remedy] {
            assert!(why.contains(part), "no {part:?}: {why}");
        }
    }
}

#[test]
fn a_refused_backend_leaves_a_log_as_it_was() {
    let (_parent, dir) = new_dir();
    assert_eq!(append_under(&SETUP[0], "auto", &dir).status.code(), Some(0));
    let before = contents(&dir);
    assert_eq!(append_under(&SETUP[0], "uring", &dir).status.code(), Some(1));
    assert_eq!(contents(&dir), before);
}

#[test]
fn probe_gives_the_reason_for_std_where_direct_io_is_refused_too() {
    let dir = memory_dir();
    let said = output_under(ringwal(&["probe", "--secs", "0.5"], dir.path()), &SETUP[2]);
    assert_exit(&said, 0);
    let text = String::from_utf8(said.stdout).unwrap();
    let line = text.lines().find(|line| line.starts_with("io_uring ")).expect(&text);
    assert!(line.contains("set-up was refused"), "{text}");
    if !text.contains("direct I/O was refused") {
        let test = "probe_gives_the_reason_for_std_where_direct_io_is_refused_too";
        support::skipped!("{test}: direct I/O works in {}", dir.path().display());
    }
}

/// Appends 20 records.
fn append(dir: &Path, backend: &str) -> Command {
    ringwal(&["append", "--generate", "20", "--acks", "--backend", backend], dir)
}

/// The records need several segments, so the command cannot end before it has reserved one.
fn append_segments(dir: &Path, backend: &str) -> Command {
    let mut command = append(dir, backend);
    command.args(["--size", "100KiB", "--preallocate", "reserve"]);
    command
}

/// Appends 20 records in a process in which the call is denied.
fn append_under(refusal: &Refusal, backend: &str, dir: &Path) -> Output {
    output_under(append(dir, backend), refusal)
}

fn output_under(mut command: Command, refusal: &Refusal) -> Output {
    let (call, errno) = (refusal.call, refusal.errno);
    // SAFETY: between fork and exec the closure makes two system calls and nothing else: it takes
    // no lock and allocates nothing.
    unsafe { command.pre_exec(move || refuse(call, errno)) };
    command.output().expect("a child under a seccomp filter")
}

/// Lets the system call `call` fail with `errno` from now on, in this process and after exec.
fn refuse(call: libc::c_long, errno: i32) -> io::Result<()> {
    const LOAD: u16 = (libc::BPF_LD | libc::BPF_W | libc::BPF_ABS) as u16;
    const JUMP_IF_EQUAL: u16 = (libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K) as u16;
    const RETURN: u16 = (libc::BPF_RET | libc::BPF_K) as u16;
    let step = |code, jt, jf, k| libc::sock_filter { code, jt, jf, k };
    let mut steps = [
        // The system call's number is the first field of the filter's input.
        step(LOAD, 0, 0, 0),
        step(JUMP_IF_EQUAL, 0, 1, call as u32),
        step(RETURN, 0, 0, libc::SECCOMP_RET_ERRNO | errno as u32),
        step(RETURN, 0, 0, libc::SECCOMP_RET_ALLOW),
    ];
    let filter = libc::sock_fprog { len: steps.len() as u16, filter: steps.as_mut_ptr() };
    // SAFETY: this option takes plain numbers.
    let unprivileged = unsafe { libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) };
    if unprivileged != 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: `filter` and the steps it points to live until the call returns.
    let installed =
        unsafe { libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &raw const filter) };
    if installed == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Asserts that standard error has the system's text for the errno, and a remedy.
#[track_caller]
fn assert_names(refusal: &Refusal, output: &Output) {
    let text = io::Error::from_raw_os_error(refusal.errno).to_string();
    for part in [&text, refusal.remedy] {
        assert!(stderr(output).contains(part), "no {part:?}: {}", stderr(output));
    }
}

fn dump_lines(dir: &Path) -> usize {
    let output = run(&["dump"], dir);
    output.stdout.iter().filter(|byte| **byte == b'\n').count()
}

/// All files of a directory, sorted by name.
fn contents(dir: &Path) -> Vec<(String, Vec<u8>)> {
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap());
    let mut files: Vec<_> = entries
        .map(|entry| {
            let name = entry.file_name().to_string_lossy().into_owned();
            (name, fs::read(entry.path()).unwrap())
        })
        // The process that last locked the log does not matter.
        .filter(|(name, _)| name != "lock")
        .collect();
    files.sort();
    files
}

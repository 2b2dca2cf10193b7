//! Helpers that run the command as a process.

#![cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "some serve Linux-only tests"))]

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::LazyLock;

use ringwal::Log;
pub(crate) use support::segments;
use tempfile::TempDir;

/// The values of `--backend` under test. Without io_uring, `auto` is `std`.
#[cfg(ringwal_uring)]
pub(crate) const BACKENDS: [&str; 2] = ["auto", "std"];
#[cfg(not(ringwal_uring))]
pub(crate) const BACKENDS: [&str; 1] = ["auto"];

pub(crate) fn ringwal(args: &[&str], dir: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringwal"));
    command.arg(args[0]).arg(dir).args(&args[1..]).stdin(Stdio::null());
    command
}

/// Runs the command with `input` on its standard input.
pub(crate) fn run_with(args: &[&str], dir: &Path, input: &[u8]) -> Output {
    let mut command = ringwal(args, dir);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    let input = input.to_vec();
    let writer = std::thread::spawn(move || {
        // This fails if the command exits before it has read all input.
        let _ = stdin.write_all(&input);
    });
    let output = child.wait_with_output().unwrap();
    writer.join().unwrap();
    output
}

pub(crate) fn run(args: &[&str], dir: &Path) -> Output {
    ringwal(args, dir).output().unwrap()
}

#[track_caller]
pub(crate) fn assert_exit(output: &Output, code: i32) {
    assert_eq!(
        output.status.code(),
        Some(code),
        "stderr: {}\nstdout: {}",
        stderr(output),
        String::from_utf8_lossy(&output.stdout[..output.stdout.len().min(500)])
    );
}

pub(crate) fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Returns a temporary directory and the path of a log in it that does not exist yet.
pub(crate) fn new_dir() -> (TempDir, PathBuf) {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("log");
    (parent, dir)
}

/// A temporary directory for tests of reports and exit codes, which do not depend on the disk.
/// It is in memory if `/dev/shm` has 2 GiB free, because these tests write gigabytes.
pub(crate) fn memory_dir() -> TempDir {
    static HAS_SPACE: LazyLock<bool> = LazyLock::new(|| {
        let Ok(output) = Command::new("df").args(["-Pk", "/dev/shm"]).output() else {
            return false;
        };
        let table = String::from_utf8_lossy(&output.stdout);
        let free_kib = table.lines().nth(1).and_then(|row| row.split_whitespace().nth(3));
        free_kib.and_then(|kib| kib.parse::<u64>().ok()).is_some_and(|kib| kib >= 2 << 20)
    });
    let in_memory = HAS_SPACE.then(|| tempfile::tempdir_in("/dev/shm").ok()).flatten();
    in_memory.unwrap_or_else(|| tempfile::tempdir().unwrap())
}

/// `SEQ DIGEST` lines as a map; a sequence number that comes twice is an error.
pub(crate) fn parse_digests(text: &[u8]) -> BTreeMap<u64, String> {
    let mut map = BTreeMap::new();
    for line in text.lines() {
        let line = line.unwrap();
        let (seq, digest) = line.split_once(' ').unwrap_or_else(|| panic!("no digest: {line}"));
        assert_eq!(digest.len(), 16, "{line}");
        let before = map.insert(seq.parse().unwrap(), digest.to_owned());
        assert_eq!(before, None, "acknowledged twice: {line}");
    }
    map
}

/// Flips a bit of the middle record of a log with one batch per record. Later batches prove that
/// the record was acknowledged. Returns the number of records before it.
pub(crate) fn damage_the_middle(dir: &Path) -> u64 {
    const RECORD_HEADER_BYTES: usize = 8;
    let reader = Log::builder(dir).kind(None).read_only().unwrap();
    let mut places: Vec<_> = reader.map(|record| record.unwrap().record_ref()).collect();
    let first_segment = places[0].segment();
    places.retain(|place| place.segment() == first_segment);
    let before = (places.len() - 1) / 2;
    let segment = segments(dir).remove(0);
    let mut bytes = fs::read(&segment).unwrap();
    bytes[places[before].offset() as usize + RECORD_HEADER_BYTES + 1] ^= 1;
    fs::write(&segment, &bytes).unwrap();
    before as u64
}

/// A running `append` with piped streams. It exits when they are closed.
pub(crate) struct Writer {
    pub(crate) child: Child,
    pub(crate) stdout: BufReader<std::process::ChildStdout>,
}

impl Writer {
    pub(crate) fn start(args: &[&str], dir: &Path) -> Writer {
        Writer::spawn(ringwal(args, dir))
    }

    pub(crate) fn spawn(mut command: Command) -> Writer {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let stdout = BufReader::new(child.stdout.take().unwrap());
        Writer { child, stdout }
    }

    pub(crate) fn send(&mut self, bytes: &[u8]) {
        let stdin = self.child.stdin.as_mut().unwrap();
        stdin.write_all(bytes).unwrap();
        stdin.flush().unwrap();
    }

    /// Reads `lines` acknowledgements.
    pub(crate) fn read_acks(&mut self, lines: usize) -> Vec<u8> {
        let mut acks = Vec::new();
        for line in 0..lines {
            if self.stdout.read_until(b'\n', &mut acks).unwrap() == 0 {
                let mut said = String::new();
                self.child.stderr.take().unwrap().read_to_string(&mut said).unwrap();
                panic!("it ended after {line} acknowledgements: {said}");
            }
        }
        acks
    }

    #[cfg(unix)]
    pub(crate) fn signal(&self, number: libc::c_int) {
        signal(self.child.id(), &format!("-{number}"));
    }

    /// Closes its input and waits for it.
    pub(crate) fn end(mut self) -> std::process::ExitStatus {
        drop(self.child.stdin.take());
        self.child.wait().unwrap()
    }
}

/// Sends a signal, such as `-TERM`, to a process.
pub(crate) fn signal(pid: u32, name: &str) {
    assert!(support::subprocess::signal(pid, name), "{name}");
}

/// Stops a process when its log has several segments, which it may remove at any time.
pub(crate) fn stop_with_segments(pid: u32, log: &Path) {
    let deadline = support::Deadline::start();
    loop {
        deadline.check();
        signal(pid, "-STOP");
        if log.exists() && segments(log).len() > 2 {
            return;
        }
        signal(pid, "-CONT");
        std::thread::yield_now();
    }
}

/// Flips a bit at intervals of `every` bytes, in all segments but the last.
pub(crate) fn damage_most(log: &Path, every: usize) {
    let segments = segments(log);
    assert!(segments.len() > 2, "{segments:?}");
    for segment in &segments[..segments.len() - 1] {
        let mut bytes = fs::read(segment).unwrap();
        bytes.iter_mut().skip(100).step_by(every).for_each(|byte| *byte ^= 1);
        fs::write(segment, bytes).unwrap();
    }
}

/// How often a successful command makes the system call `name`; `None` without strace.
#[cfg(target_os = "linux")]
pub(crate) fn count_calls(name: &str, args: &[&str], dir: &Path) -> Option<u64> {
    let trace = tempfile::NamedTempFile::new().unwrap();
    let strace = || {
        let mut strace = Command::new("strace");
        strace.args(["-f", "-e", name, "-o"]).arg(trace.path());
        strace
    };
    if !strace().arg("true").output().is_ok_and(|tried| tried.status.success()) {
        return None;
    }
    let command = ringwal(args, dir);
    assert_exit(&strace().arg(command.get_program()).args(command.get_args()).output().unwrap(), 0);
    let calls = std::fs::read_to_string(trace).unwrap().matches(&format!("{name}(")).count();
    Some(calls as u64)
}

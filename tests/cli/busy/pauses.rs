//! Pauses the command after chosen system calls, with strace.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use tempfile::TempDir;

use super::words;
use crate::command::{memory_dir, segments, signal};
use crate::daemons::Running;

/// Whether strace works. If not, reports `test` as skipped.
pub(crate) fn can_pause(test: &str) -> bool {
    let trial = Command::new("strace").args(["-D", "-o", "/dev/null", "true"]).output();
    let works = trial.is_ok_and(|it| it.status.success() && it.stderr.is_empty());
    if !works {
        support::skipped!("{test}: it needs strace");
    }
    works
}

pub(crate) struct Paused {
    process: Running,
    /// Has the files `trace`, `out` and `err`.
    files: TempDir,
    pauses: usize,
}

impl Paused {
    fn start(line: &str, dir: &Path, options: &[&str]) -> Paused {
        let files = memory_dir();
        let file = |name| File::create(files.path().join(name)).unwrap();
        file("trace");
        let mut strace = Command::new("strace");
        // With -D, the command itself is the child.
        strace.args(["-Dy", "-o"]).arg(files.path().join("trace")).args(options);
        strace.arg(env!("CARGO_BIN_EXE_ringwal")).args(words(line)).arg(dir);
        // With cargo's paths, most traced calls would be those of the loader.
        strace.env_remove("LD_LIBRARY_PATH");
        // An empty pipe, because `tail --bookmark` refuses any other input.
        strace.stdin(std::io::pipe().unwrap().0).stdout(file("out")).stderr(file("err"));
        Paused { process: Running::start(&mut strace), files, pauses: 0 }
    }

    fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.files.path().join(name)).unwrap()
    }

    fn trace(&self) -> String {
        String::from_utf8_lossy(&self.read("trace")).into_owned()
    }

    /// Starts a command that pauses each time that it has closed `file`.
    pub(super) fn at_each_close(line: &str, dir: &Path, file: &Path) -> Paused {
        let only = format!("-P{}", file.display());
        Paused::start(line, dir, &[&only, "-etrace=close", "-einject=close:signal=STOP"])
    }

    /// Starts a command that pauses once, when it has opened `file` for the `nth` time.
    pub(super) fn at_open(line: &str, dir: &Path, file: &Path, nth: u32) -> Paused {
        let only = format!("-P{}", file.display());
        let inject = format!("-einject=openat:signal=STOP:when={nth}");
        Paused::start(line, dir, &[&only, "-etrace=openat", &inject])
    }

    /// Starts a command that has 64 descriptors, and pauses at its first read of `file`.
    pub(super) fn with_few_descriptors(line: &str, dir: &Path, file: &Path) -> Paused {
        let only = format!("-P{}", file.display());
        let pause = [&only, "-etrace=pread64", "-einject=pread64:signal=STOP:when=1"];
        let shell = ["sh", "-c", "ulimit -n 64 && exec \"$0\" \"$@\""];
        Paused::start(line, dir, &[pause, shell].concat())
    }

    /// Starts a command whose calls on `file` get an `injection`, such as `fsync:signal=STOP`.
    pub(crate) fn injecting(line: &str, dir: &Path, file: &Path, injection: &str) -> Paused {
        let only = format!("-P{}", file.display());
        Paused::start(line, dir, &[&only, &format!("-einject={injection}")])
    }

    pub(crate) fn id(&self) -> u32 {
        self.process.0.id()
    }

    /// Lets the command run to its next pause. Returns false if it ends instead.
    pub(crate) fn run_to_pause(&mut self) -> bool {
        if self.pauses > 0 && self.process.0.try_wait().unwrap().is_none() {
            signal(self.process.0.id(), "-CONT");
        }
        self.pauses += 1;
        let mut is_paused = false;
        support::poll_until(|| {
            is_paused = self.trace().matches("stopped by SIGSTOP").count() == self.pauses;
            is_paused || self.process.0.try_wait().unwrap().is_some()
        });
        is_paused
    }

    pub(crate) fn finish(&mut self) -> Output {
        support::repeat_while(|| self.run_to_pause());
        Output { status: self.process.wait(), stdout: self.read("out"), stderr: self.read("err") }
    }
}

/// Options for strace, each of which pauses the command after another call on the log's files.
/// They end before it opens the oldest segment for the last time, which is to read its records.
fn early_pauses(line: &str, dir: &Path) -> Vec<String> {
    let calls = support::short_or_full("openat", "openat,getdents64,pread64");
    let mut command = Paused::start(line, dir, &[&format!("-etrace={calls}")]);
    command.finish();
    let oldest = segments(dir).remove(0);
    let oldest = oldest.file_name().unwrap().to_str().unwrap();
    let mut counts = BTreeMap::new();
    let mut pauses = Vec::new();
    let mut early = 0;
    for traced in command.trace().lines() {
        let Some((call, arguments)) = traced.split_once('(') else { continue };
        let count = counts.entry(call.to_owned()).or_insert(0);
        *count += 1;
        if call == "openat" && arguments.contains(oldest) {
            early = pauses.len();
        }
        if arguments.contains("/wal") {
            pauses.push(format!("-etrace={call} -einject={call}:signal=STOP:when={count}"));
        }
    }
    assert!(early > 2, "{}", command.trace());
    pauses.truncate(early);
    pauses
}

/// Runs the command on copies of the log that `create` makes, and calls `write` at another of its
/// [early pauses](early_pauses) each time.
pub(super) fn at_each_early_call(
    line: &str,
    create: impl Fn(&Path),
    write: impl Fn(&Path),
    check: impl Fn(&Path, Output),
) {
    let (_parent, original) = new_log_dir();
    create(&original);
    let copy = || {
        let (parent, dir) = new_log_dir();
        support::copy_tree(&original, &dir);
        (parent, dir)
    };
    for pause in early_pauses(line, &copy().1) {
        println!("{line}, {pause}");
        let (_parent, dir) = copy();
        let mut command = Paused::start(line, &dir, &words(&pause));
        assert!(command.run_to_pause());
        write(&dir);
        check(&dir, command.finish());
    }
}

/// The directory has the name that an event log needs.
fn new_log_dir() -> (TempDir, PathBuf) {
    let parent = memory_dir();
    let dir = parent.path().join("wal");
    (parent, dir)
}

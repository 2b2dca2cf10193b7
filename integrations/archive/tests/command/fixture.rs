//! A log, an archive, and ways to run the command on them.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Lines};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};

use ringwal::Log;
use serde_json::Value;
use tempfile::TempDir;

use crate::server::{Server, fresh_prefix};

pub const PROGRAM: &str = env!("CARGO_BIN_EXE_ringwal-archive");

/// A working directory. The log is `log`, and a local archive is `archive`.
pub struct Fixture {
    dir: TempDir,
    pub url: String,
    pub prefix: String,
    pub server: Option<Server>,
}

impl Fixture {
    pub fn local() -> Fixture {
        let dir = tempfile::tempdir().unwrap();
        let url = url::Url::from_file_path(dir.path().join("archive")).unwrap().into();
        Fixture { dir, url, prefix: String::new(), server: None }
    }

    pub fn on(server: &Server) -> Fixture {
        let prefix = fresh_prefix("test");
        Fixture { url: server.url(&prefix), prefix, server: Some(server.clone()), ..Self::local() }
    }

    /// A local archive of records 1 to 10, each in a batch of its own.
    pub fn archived() -> Fixture {
        let fixture = Fixture::local();
        fixture.append("log", 1..=10);
        fixture.json("run log URL --once");
        fixture
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn append(&self, name: &str, numbers: RangeInclusive<u64>) {
        let log = Log::open(self.path(name)).unwrap();
        for record in records(numbers) {
            log.append(record).unwrap();
        }
        log.close().unwrap();
    }

    pub fn contents(&self, name: &str) -> Vec<Vec<u8>> {
        let reader = Log::builder(self.path(name)).read_only().unwrap();
        reader.map(|record| record.unwrap().into_data()).collect()
    }

    /// The command with the words of `line`, in which `URL` stands for the archive.
    pub fn command(&self, line: &str) -> Command {
        let mut command = match &self.server {
            Some(server) => server.process(PROGRAM),
            None => {
                let mut command = Command::new(PROGRAM);
                command.env_clear();
                command
            }
        };
        let words = line.split(' ').map(|word| word.replace("URL", &self.url));
        command.args(words).current_dir(self.dir.path()).stdin(Stdio::null());
        command
    }

    /// Checks the exit code, and returns standard output and standard error.
    #[track_caller]
    pub fn exits(&self, code: i32, line: &str) -> (String, String) {
        let output = self.command(line).output().unwrap();
        let [out, err] = [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
        assert_eq!(output.status.code(), Some(code), "{line}\n{out}{err}");
        (out, err)
    }

    #[track_caller]
    pub fn json(&self, line: &str) -> Value {
        self.json_of(0, line)
    }

    /// Adds `--json`, checks that every line is JSON, and returns the last.
    #[track_caller]
    pub fn json_of(&self, code: i32, line: &str) -> Value {
        let (out, _) = self.exits(code, &format!("{line} --json"));
        let lines = out.lines().map(|line| serde_json::from_str(line).unwrap());
        lines.collect::<Vec<Value>>().pop().unwrap()
    }

    /// Checks that the command fails for `reason` and changes no file. Returns its message.
    #[track_caller]
    pub fn refuses(&self, code: i32, line: &str, reason: &str) -> String {
        let before = tree(self.dir.path());
        let (out, err) = self.exits(code, line);
        assert!(out.is_empty() && err.contains(reason), "{line}\n{out}{err}");
        let after = tree(self.dir.path());
        let names = before.keys().chain(after.keys());
        let changed: Vec<_> = names.filter(|name| before.get(*name) != after.get(*name)).collect();
        assert!(changed.is_empty(), "{line} changed {changed:?}");
        err
    }

    /// The files of a local archive's entries, oldest first.
    pub fn entries(&self) -> Vec<PathBuf> {
        let dir = self.path("archive/log");
        support::files(&dir).into_iter().map(|name| dir.join(name)).collect()
    }
}

pub fn records(numbers: RangeInclusive<u64>) -> Vec<Vec<u8>> {
    numbers.map(|number| format!("record {number}").into_bytes()).collect()
}

/// Everything below `dir`, with the hash of each file.
fn tree(dir: &Path) -> BTreeMap<PathBuf, Option<blake3::Hash>> {
    let mut found = BTreeMap::new();
    for path in std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            found.extend(tree(&path));
        }
        let hash = std::fs::read(&path).ok().map(|bytes| blake3::hash(&bytes));
        found.insert(path, hash);
    }
    found
}

/// A child process, which is killed when this is dropped.
pub struct Running {
    pub child: Child,
    pub lines: Lines<BufReader<ChildStdout>>,
}

impl Running {
    pub fn start(command: &mut Command) -> Running {
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Running { child, lines }
    }

    /// Reads up to the first line that contains `text`, and returns that line.
    #[track_caller]
    pub fn wait_for(&mut self, text: &str) -> String {
        let found = self.lines.by_ref().map(Result::unwrap).find(|line| line.contains(text));
        found.unwrap_or_else(|| panic!("the process ended before it printed {text}"))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

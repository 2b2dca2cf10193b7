//! The manual's Python program, unchanged, through kills, truncations, restores and failovers.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Command, Stdio};

use support::rng::Rng;

use super::*;
use crate::command::signal;

const RINGWAL: &str = env!("CARGO_BIN_EXE_ringwal");

/// What happens to the log after a run of the writer and the sink.
#[derive(Clone, Copy)]
enum Event {
    Truncation,
    Restore,
    Failover,
}

/// A directory with the program, its database, and the logs.
struct Site {
    root: TempDir,
    leader: PathBuf,
    rng: Rng,
    /// The leader's records, also those that it has freed.
    records: Vec<String>,
}

impl Site {
    fn new(seed: u64) -> Site {
        let root = memory_dir();
        let page = include_str!("../../../docs/consumers.md");
        let program = page.split_once("```python\n").unwrap().1.split_once("```").unwrap().0;
        fs::write(root.path().join("sink.py"), program).unwrap();
        // The program finds this on its `PATH`, which tells the test which process to kill.
        let wrapper = root.path().join("ringwal");
        let script = format!("#!/bin/sh\necho $$ > new && mv new pid\nexec '{RINGWAL}' \"$@\"\n");
        fs::write(&wrapper, script).unwrap();
        fs::set_permissions(wrapper, fs::Permissions::from_mode(0o755)).unwrap();
        let leader = root.path().join("log");
        Log::open(&leader).unwrap().consumer("sqlite").unwrap();
        Site { root, leader, rng: Rng::new(seed), records: Vec::new() }
    }

    fn python(&self) -> Command {
        let path = format!("{}:{}", self.root.path().display(), std::env::var("PATH").unwrap());
        let mut python = Command::new("python3");
        python.current_dir(self.root.path()).env("PATH", path).stderr(Stdio::piped());
        python
    }

    fn program(&self) -> Command {
        let mut python = self.python();
        python.args(["sink.py", "orders.db"]).arg(&self.leader);
        python
    }

    /// Appends a few records, which are unlike all others.
    fn write(&mut self, writer: &mut Writer, program: &mut Child) {
        if program.try_wait().unwrap().is_some() {
            panic!("{}", std::io::read_to_string(program.stderr.take().unwrap()).unwrap());
        }
        let count = self.rng.between(1, 20) as usize;
        let lines = String::from_iter((0..count).map(|_| format!("é {}\n", self.rng.next_u64())));
        writer.send(lines.as_bytes());
        writer.read_acks(count);
    }

    /// Runs the writer and the program, and kills them. The program first gets a record after
    /// `passed`, if that is given.
    fn run_and_kill(&mut self, passed: Option<u64>) {
        let mut writer = Writer::start(&["append", "--acks", "--segment-bytes=1MiB"], &self.leader);
        let mut program = self.program().arg("--follow").spawn().unwrap();
        let pid_file = self.root.path().join("pid");
        poll_until(|| pid_file.exists() || program.try_wait().unwrap().is_some());
        let consumers = Log::builder(&self.leader).consumers();
        if let Some(passed) = passed {
            poll_until(|| {
                self.write(&mut writer, &mut program);
                let sink = consumers.list().unwrap().remove(0);
                sink.error.is_none() && sink.committed.unwrap().seq().get() > passed
            });
        }
        for _ in 0..self.rng.between(1, 60) {
            self.write(&mut writer, &mut program);
        }
        writer.send("in flight\n".repeat(50).as_bytes());
        if self.rng.percent(50) {
            writer.child.kill().unwrap();
        }
        if self.rng.percent(50) {
            program.kill().unwrap();
        } else {
            signal(fs::read_to_string(&pid_file).unwrap().trim().parse().unwrap(), "-KILL");
        }
        writer.child.kill().unwrap();
        writer.child.wait().unwrap();
        // The command shares the program's standard error, so this waits for both.
        assert!(!program.wait_with_output().unwrap().status.success());
        fs::remove_file(pid_file).unwrap();
        // A dying process closes its files one by one.
        poll_until(|| !consumers.is_open("sqlite").unwrap());
    }

    /// Recovers the leader, and takes its records as the expected ones.
    fn open(&mut self) -> Log {
        let log = Log::open(&self.leader).unwrap();
        self.records.truncate(log.first_seq().prev().get() as usize);
        let contents = support::contents(&log);
        self.records.extend(contents.into_iter().map(|data| String::from_utf8(data).unwrap()));
        log
    }

    fn round(&mut self, event: Event, copy: &Path) {
        let end = Some(self.records.len() as u64);
        let leader = self.leader.to_str().unwrap().to_owned();
        match event {
            Event::Truncation => {
                self.run_and_kill(None);
                let log = self.open();
                log.truncate_before(log.appended_seq()).unwrap();
            }
            Event::Restore => {
                assert_exit(&run(&["backup", copy.to_str().unwrap()], &self.leader), 0);
                self.run_and_kill(end);
                assert_exit(&run(&["restore", &leader], copy), 0);
            }
            Event::Failover => {
                let follow = ["follow", "--name=standby", "--once", "--", RINGWAL, "ship", &leader];
                assert_exit(&run(&follow, copy), 0);
                self.run_and_kill(end);
                assert_exit(&run(&["promote"], copy), 0);
                self.leader = copy.to_owned();
            }
        }
        self.open().close().unwrap();
    }
}

// Checks promise 25.
#[test]
fn the_manuals_program_ends_with_exactly_the_records_of_the_log() {
    let has_python = Command::new("python3").args(["-c", "import sqlite3"]).output();
    if !has_python.is_ok_and(|done| done.status.success()) {
        let test = "the_manuals_program_ends_with_exactly_the_records_of_the_log";
        return support::skipped!("{test}: it needs python3 with sqlite3");
    }
    let seed = std::env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("to repeat the choices of this run: PROPTEST_RNG_SEED={seed}");
    let mut site = Site::new(seed);
    let events = [Event::Truncation, Event::Restore, Event::Truncation, Event::Failover];
    for (round, event) in events.repeat(support::short_or_full(2, 25)).into_iter().enumerate() {
        site.round(event, &site.root.path().join(format!("copy-{round}")));
        // This reuses the number of a lost record before the program has undone it.
        let log = site.open();
        log.append(format!("round {round}")).unwrap();
        site.records.push(format!("round {round}"));
        log.close().unwrap();
    }
    assert_exit(&site.program().output().unwrap(), 0);
    assert!(site.open().first_seq().get() > 1, "nothing was freed");

    let select = "import sqlite3, sys\n\
                  for (line,) in sqlite3.connect('orders.db').execute(\
                  'SELECT json FROM records ORDER BY seq'): sys.stdout.buffer.write(line.encode())";
    let table = stdout(&site.python().args(["-c", select]).output().unwrap());
    let rows = table.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let rows = rows.map(|row| (seq_of(&row), row["text"].as_str().unwrap().to_owned()));
    assert_eq!(Vec::from_iter(rows), Vec::from_iter((1..).zip(site.records)));
}

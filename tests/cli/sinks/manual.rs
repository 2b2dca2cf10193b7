//! The manual's Python program, unchanged, through kills, signals, second copies, rewinds,
//! truncations, restores and failovers.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Command, Stdio};

use support::rng::Rng;

use super::*;
use crate::command::signal;

const RINGWAL: &str = env!("CARGO_BIN_EXE_ringwal");

/// The program finds this on its `PATH`. It tells the test which process to signal. While the file
/// `$GATE` exists, it holds back all lines but the first.
const WRAPPER: &str = r#"#!/bin/sh
if [ -n "$GATE" ]; then
    GATE= "$0" "$@" | {
        IFS= read -r line && printf '%s\n' "$line"
        while [ -e "$GATE" ]; do sleep 0.01; done
        cat
    }
    exit
fi
echo $$ > new && mv new pid
exec "$RINGWAL" "$@"
"#;

/// What happens in a round. The first three follow a run of the writer and the sink.
#[derive(Clone, Copy)]
enum Event {
    Truncation,
    Restore,
    Failover,
    SecondCopy,
    Rewind,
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
        assert!(program.lines().count() < 35);
        fs::write(root.path().join("sink.py"), program).unwrap();
        let wrapper = root.path().join("ringwal");
        fs::write(&wrapper, WRAPPER).unwrap();
        fs::set_permissions(wrapper, fs::Permissions::from_mode(0o755)).unwrap();
        let leader = root.path().join("log");
        Log::open(&leader).unwrap().consumer("sqlite").unwrap();
        Site { root, leader, rng: Rng::new(seed), records: Vec::new() }
    }

    fn python(&self) -> Command {
        let path = format!("{}:{}", self.root.path().display(), std::env::var("PATH").unwrap());
        let mut python = Command::new("python3");
        python.current_dir(self.root.path()).env("PATH", path).env("RINGWAL", RINGWAL);
        python.stderr(Stdio::piped());
        python
    }

    fn program(&self) -> Command {
        let mut python = self.python();
        python.args(["sink.py", "orders.db"]).arg(&self.leader);
        python
    }

    /// Starts the program, and returns it with the process id of its command.
    fn start(&self, program: &mut Command) -> (Child, u32) {
        let pid_file = self.root.path().join("pid");
        let _absent = fs::remove_file(&pid_file);
        let mut program = program.spawn().unwrap();
        poll_until(|| program.try_wait().unwrap().is_some() || pid_file.exists());
        if !pid_file.exists() {
            panic!("{}", stderr(&program.wait_with_output().unwrap()));
        }
        (program, fs::read_to_string(pid_file).unwrap().trim().parse().unwrap())
    }

    /// A dying process closes its files one by one.
    fn await_release(&self) {
        let consumers = Log::builder(&self.leader).consumers();
        poll_until(|| !consumers.is_open("sqlite").unwrap());
    }

    /// Runs the program up to the end of the log, and compares its table with the records.
    fn catch_up(&self, options: &[&str]) {
        assert_exit(&self.program().args(options).output().unwrap(), 0);
        let select = "import sqlite3, sys\n\
                      for (line,) in sqlite3.connect('orders.db').execute(\
                      'SELECT json FROM records ORDER BY seq'): \
                      sys.stdout.buffer.write(line.encode())";
        let table = stdout(&self.python().args(["-c", select]).output().unwrap());
        let rows = table.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        let rows = rows.map(|row| (seq_of(&row), row["text"].as_str().unwrap().to_owned()));
        assert_eq!(Vec::from_iter(rows), Vec::from_iter((1..).zip(self.records.clone())));
    }

    /// Starts a second copy while the first, whose command has got `name`, is in a transaction.
    fn run_two_copies(&mut self, name: &str) {
        self.catch_up(&[]);
        let next = (self.records.len() + 1).to_string();
        Log::open(&self.leader).unwrap().append(format!("both {next}")).unwrap();
        let gate = self.root.path().join("gate");
        fs::write(&gate, "").unwrap();
        let (first, pid) = self.start(self.program().arg("--follow").env("GATE", &gate));
        poll_until(|| self.root.path().join("orders.db-journal").exists());
        signal(pid, name);
        if name == "-KILL" {
            self.await_release();
        }
        // Its first line would set the bookmark back, and leave the first copy's row.
        let (mut second, _) = self.start(self.program().args(["--bookmark=none", "--from", &next]));
        if name == "-TERM" {
            poll_until(|| second.try_wait().unwrap().is_some());
        }
        fs::remove_file(gate).unwrap();
        let first = first.wait_with_output().unwrap();
        let second = second.wait_with_output().unwrap();
        assert_exit(&second, 1);
        if name == "-TERM" {
            assert_fails(&first, 0, &[&format!("the last committed record is {next}")]);
            assert_fails(&second, 1, &["in use"]);
        }
        self.await_release();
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

    /// Runs the writer and the program, and kills or stops them. The program first gets a record
    /// after `passed`, if that is given.
    fn run_and_kill(&mut self, passed: Option<u64>) {
        let mut writer = Writer::start(&["append", "--acks", "--segment-bytes=1MiB"], &self.leader);
        let (mut program, pid) = self.start(self.program().arg("--follow"));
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
        // Until the command has printed a record, it may have no handler for a signal.
        let is_stop = passed.is_some() && self.rng.percent(50);
        if is_stop {
            signal(pid, "-TERM");
        } else if self.rng.percent(50) {
            program.kill().unwrap();
        } else {
            signal(pid, "-KILL");
        }
        writer.child.kill().unwrap();
        writer.child.wait().unwrap();
        // The command shares the program's standard error, so this waits for both.
        let ended = program.wait_with_output().unwrap();
        assert_eq!(ended.status.success(), is_stop, "{}", stderr(&ended));
        self.await_release();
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
            Event::SecondCopy => {
                for name in ["-TERM", "-KILL"] {
                    self.run_two_copies(name);
                    self.open().close().unwrap();
                }
            }
            Event::Rewind => {
                self.catch_up(&[]);
                let first = self.open().first_seq().get();
                let seq = self.rng.between(first, self.records.len() as u64).to_string();
                let from = if self.rng.percent(30) { "first" } else { &seq };
                let rewind = ["--bookmark=none", "--from", from];
                let (killed, pid) = self.start(self.program().args(rewind).arg("--follow"));
                signal(pid, "-KILL");
                killed.wait_with_output().unwrap();
                self.await_release();
                self.catch_up(&rewind);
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
    let events = [
        Event::Truncation,
        Event::Restore,
        Event::Truncation,
        Event::Failover,
        Event::SecondCopy,
        Event::Rewind,
    ];
    for (round, event) in events.repeat(support::short_or_full(2, 25)).into_iter().enumerate() {
        site.round(event, &site.root.path().join(format!("copy-{round}")));
        // This reuses the number of a lost record before the program has undone it.
        let log = site.open();
        log.append(format!("round {round}")).unwrap();
        site.records.push(format!("round {round}"));
        log.close().unwrap();
    }
    site.catch_up(&[]);
    assert!(site.open().first_seq().get() > 1, "nothing was freed");
}

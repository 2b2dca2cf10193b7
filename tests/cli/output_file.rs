//! `tail --output` commits only what is durable in the file that its path names.

mod changes;
mod fragments;
mod seeded;

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use ringwal::{Batch, Log};
use tempfile::TempDir;

use crate::command::{assert_exit, memory_dir, ringwal, stderr};
use crate::daemons::Running;
use crate::full_disk::on_a_small_disk;
use crate::stdio::terminal::terminal;

/// A directory with a log, whose consumer `audit` writes to the file `audit` beside it.
struct Audit {
    parent: TempDir,
    dir: PathBuf,
    path: PathBuf,
}

impl Audit {
    /// The log does not exist yet.
    fn without_log() -> Audit {
        let parent = memory_dir();
        let [dir, path] = ["log", "audit"].map(|name| parent.path().join(name));
        Audit { parent, dir, path }
    }

    fn new(records: &[&str]) -> Audit {
        let audit = Audit::without_log();
        audit.append(records);
        audit
    }

    fn at(&self, name: &str) -> PathBuf {
        self.parent.path().join(name)
    }

    fn append(&self, records: &[&str]) {
        let mut batch = Batch::new();
        for record in records {
            batch.push(record).unwrap();
        }
        let log = Log::open(&self.dir).unwrap();
        log.append(&batch).unwrap();
        log.close().unwrap();
    }

    fn command(&self, options: &[&str]) -> Command {
        let mut command = ringwal(&["tail", "--consumer", "audit", "--output"], &self.dir);
        command.arg(&self.path).args(options).current_dir(self.parent.path());
        command
    }

    /// Runs the command, which must end with `code`, and returns its messages.
    #[track_caller]
    fn tail(&self, code: i32, options: &[&str]) -> String {
        let output = self.command(options).output().unwrap();
        assert_exit(&output, code);
        assert!(output.stdout.is_empty());
        stderr(&output)
    }

    /// Starts a tail whose messages go to the file `err`, and waits until it has committed `seq`.
    fn follow(&self, seq: u64) -> Running {
        let mut command = self.command(&["--follow"]);
        let mut tail = Running::start(command.stderr(File::create(self.at("err")).unwrap()));
        tail.run_until(|| self.committed() == Some(seq));
        tail
    }

    /// `None` if there is no consumer.
    fn committed(&self) -> Option<u64> {
        let consumers = Log::builder(&self.dir).consumers().list().unwrap();
        Some(consumers.first()?.committed?.seq().get())
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.at(name)).unwrap()
    }

    /// Appends to the file, as another program would.
    fn add(&self, bytes: impl AsRef<[u8]>) {
        let mut file = File::options().append(true).create(true).open(&self.path).unwrap();
        file.write_all(bytes.as_ref()).unwrap();
    }

    fn shell(&self, script: &str) -> Output {
        let script = format!("ringwal() {{ \"$0\" \"$@\"; }}; {script}");
        let mut shell = Command::new("sh");
        shell.args(["-ec", &script, env!("CARGO_BIN_EXE_ringwal")]);
        shell.current_dir(self.parent.path()).output().unwrap()
    }
}

#[test]
fn the_refusal_of_a_bare_consumer_shows_a_command_that_works() {
    for (options, start) in [("", "one\n"), ("--framing len32", "{\"seq\":1,")] {
        let audit = Audit::new(&["one"]);
        fs::rename(&audit.dir, audit.at("my log")).unwrap();
        let refused = audit.shell(&format!("ringwal tail 'my log' --consumer a {options} >> FILE"));
        assert_exit(&refused, 2);
        assert_exit(&audit.shell(stderr(&refused).lines().nth(1).unwrap()), 0);
        assert!(audit.read("FILE").starts_with(start), "{options}");
    }
}

#[test]
fn the_file_gets_the_exact_bytes_whatever_standard_output_is() {
    let audit = Audit::new(&["first"]);
    let mut expected = "first\n".to_owned();
    let (_person, screen) = terminal();
    let (_unread, mut holding) = std::io::pipe().unwrap();
    holding.write_all(&[0; 512]).unwrap();
    let closed = std::io::pipe().unwrap().1;
    for (seq, out) in (2..).zip([screen.into(), holding.into(), closed.into(), Stdio::null()]) {
        audit.append(&["\x1b[2J"]);
        expected += "\x1b[2J\n";
        assert_exit(&audit.command(&[]).stdout(out).output().unwrap(), 0);
        assert_eq!((audit.read("audit"), audit.committed()), (expected.clone(), Some(seq)));
    }
}

#[test]
fn a_bad_request_creates_no_consumer_and_changes_no_file() {
    let mut audit = Audit::new(&["one"]);
    let setup = "echo kept > file; ln -s file link; ln -s none dangling; mkfifo fifo; mkdir dir; \
                 ln -s log alias";
    assert_exit(&audit.shell(setup), 0);
    let files = |audit: &Audit| (support::snapshot(&audit.dir), support::files(&audit.at("")));
    let before = files(&audit);
    for (options, cause) in [
        (&["--framing", "len32"][..], "--format jsonl"),
        (&["--acks"], "cannot be used with"),
        (&["--bookmark", "none"], "cannot be used with"),
        (&["--commit-on-read"], "cannot be used with"),
    ] {
        assert!(audit.tail(2, options).contains(cause), "{options:?}");
    }
    for options in ["", "--from 1", "--since 1h", "-n 1"] {
        assert_exit(&audit.shell(&format!("ringwal tail log --output new {options}")), 2);
    }
    for (path, cause) in [
        ("link", "symbolic link"),
        ("dangling", "symbolic link"),
        ("/dev/stdout", "symbolic link"),
        ("-", "needs a file"),
        ("fifo", "not a regular file"),
        ("dir", "not a regular file"),
        ("/dev/null", "not a regular file"),
        ("log/new", "the log's directory"),
        ("log/state", "the log's directory"),
        ("alias/new", "the log's directory"),
        ("dir/../log/new", "the log's directory"),
        ("missing/new", "No such file"),
    ] {
        audit.path = path.into();
        assert!(audit.tail(2, &[]).contains(cause), "{path}");
    }
    assert!(files(&audit) == before && audit.read("file") == "kept\n");

    symlink("dir", audit.at("linked")).unwrap();
    audit.path = "linked/new".into();
    audit.tail(0, &[]);
    assert_eq!(audit.read("dir/new"), "one\n");
}

#[test]
fn a_second_tail_cannot_use_the_file_until_the_first_has_ended() {
    let audit = Audit::new(&["one"]);
    let first = audit.follow(1);
    let second = "ringwal tail log --consumer second --output audit";
    let refused = audit.shell(second);
    assert_exit(&refused, 1);
    assert!(stderr(&refused).contains("audit is in use"), "{}", stderr(&refused));
    assert_eq!(Log::builder(&audit.dir).consumers().list().unwrap().len(), 1);
    drop(first);
    assert_exit(&audit.shell(second), 0);
    assert_eq!(audit.read("audit"), "one\none\n");
}

#[test]
fn a_record_with_a_newline_stops_it_with_advice_that_works() {
    let audit = Audit::new(&["one", "two\nlines"]);
    let said = audit.tail(1, &[]);
    assert!(said.contains("--format jsonl") && !said.contains("len32"), "{said}");
    assert_eq!(audit.committed(), Some(1));
    audit.tail(0, &["--format", "jsonl"]);
    assert_eq!(audit.read("audit"), "one\n{\"seq\":2,\"bytes\":9,\"text\":\"two\\nlines\"}\n");
}

#[test]
fn a_full_disk_leaves_whole_records_for_the_next_run_to_follow() {
    for record_bytes in [1000, 700_000] {
        let record = "x".repeat(record_bytes);
        let audit = Audit::new(&vec![record.as_str(); 2_100_000 / record_bytes]);
        let tail = format!("\"$R\" tail '{}' --consumer audit --output", audit.dir.display());
        let script = format!(
            "cd \"$D\"; head -c 11000000 /dev/zero > filler
            if {tail} audit; then exit 1; fi
            cp audit '{0}.full'; rm filler; {tail} audit; cp audit '{0}'",
            audit.path.display()
        );
        let Some(output) = on_a_small_disk("a_full_disk_leaves_whole", &script, "") else { return };
        assert_exit(&output, 0);
        assert!(stderr(&output).contains("audit: No space left"), "{}", stderr(&output));
        let left = audit.read("audit.full");
        assert!(left.ends_with('\n') && left.lines().all(|line| line == record));
        assert!(audit.read("audit") == left + &(record + "\n").repeat(2_100_000 / record_bytes));
    }
}

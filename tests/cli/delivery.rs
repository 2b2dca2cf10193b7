//! `tail --consumer` needs `--commit-on-read` for standard output, and then commits a record only
//! once it has left a pipe or a socket.

mod files;

use std::fs::File;
use std::io::Read;
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};

use ringwal::{Batch, Log};
use support::poll_until;
use tempfile::TempDir;

use crate::command::{assert_exit, memory_dir, ringwal, run, signal, stderr};
use crate::stdio::terminal::terminal;

const LINE_BYTES: usize = 100;
/// Any pipe holds so many lines.
const FEW: usize = 20;
/// No pipe or socket holds so many.
const MANY: usize = 20_000;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Stream {
    Pipe,
    Socket,
}

/// Each stream, without and with `--follow`.
const CASES: [(Stream, bool); 4] =
    [(Stream::Pipe, false), (Stream::Pipe, true), (Stream::Socket, false), (Stream::Socket, true)];

fn lines(numbers: std::ops::Range<usize>) -> String {
    numbers.map(|number| format!("{number:099}\n")).collect()
}

/// A running `tail --consumer`, and its log.
struct Tail {
    _parent: TempDir,
    dir: PathBuf,
    records: usize,
    stream: Stream,
    child: Child,
    reader: Option<File>,
    shared_writer: OwnedFd,
}

impl Tail {
    fn start(records: usize, (stream, follows): (Stream, bool)) -> Tail {
        let parent = memory_dir();
        let dir = parent.path().join("log");
        let mut batch = Batch::new();
        for line in lines(0..records).lines() {
            batch.push(line).unwrap();
        }
        Log::open(&dir).unwrap().append(&batch).unwrap();
        let (reader, writer): (OwnedFd, OwnedFd) = match stream {
            Stream::Pipe => std::io::pipe().map(|(a, b)| (a.into(), b.into())).unwrap(),
            Stream::Socket => UnixStream::pair().map(|(a, b)| (a.into(), b.into())).unwrap(),
        };
        let shared_writer = writer.try_clone().unwrap();
        let mut command = ringwal(&["tail", "--consumer", "sink", "--commit-on-read"], &dir);
        command.args(follows.then_some("--follow")).stderr(Stdio::piped());
        let child = command.stdout(writer).spawn().unwrap();
        Tail {
            _parent: parent,
            dir,
            records,
            stream,
            child,
            reader: Some(reader.into()),
            shared_writer,
        }
    }

    fn read(&mut self, bytes: usize) {
        self.reader.as_ref().unwrap().read_exact(&mut vec![0; bytes]).unwrap();
    }

    fn committed(&self) -> usize {
        let consumers = Log::builder(&self.dir).consumers().list().unwrap();
        consumers[0].committed.map_or(0, |it| it.seq().get() as usize)
    }

    fn wait(&mut self) -> ExitStatus {
        poll_until(|| self.child.try_wait().unwrap().is_some());
        self.child.wait().unwrap()
    }

    /// Checks that the ended run has named the records that it has committed.
    #[track_caller]
    fn assert_warns(&mut self) {
        let said = std::io::read_to_string(self.child.stderr.take().unwrap()).unwrap();
        let records = match self.committed() {
            0 => "committed no record;".to_owned(),
            1 => "committed record 1;".to_owned(),
            last => format!("committed records 1 to {last};"),
        };
        assert!(said.contains(&records) && said.contains("use --acks"), "{said}");
    }

    /// Checks that the next run continues after `read` records, or earlier with a socket, which
    /// does not count single bytes.
    #[track_caller]
    fn assert_continues_after(&self, read: usize) {
        let committed = self.committed();
        assert!(
            committed == read || self.stream == Stream::Socket && committed < read,
            "{committed}"
        );
        let again = run(&["tail", "--consumer", "sink", "--commit-on-read"], &self.dir);
        assert_exit(&again, 0);
        assert!(committed == self.records || again.stderr.is_empty());
        assert!(again.stdout == lines(committed..self.records).as_bytes());
    }
}

impl Drop for Tail {
    fn drop(&mut self) {
        let _ended = self.child.kill().and_then(|()| self.child.wait());
    }
}

#[test]
fn without_an_option_no_output_gets_the_records() {
    let parent = memory_dir();
    let dir = parent.path().join("log");
    Log::open(&dir).unwrap().append("one").unwrap();
    let before = support::files(&dir);
    let tail = |name: &str, out: Stdio| {
        ringwal(&["tail", "--consumer", name], &dir).stdout(out).output().unwrap()
    };
    let (_reader, socket) = UnixStream::pair().unwrap();
    let (_person, screen) = terminal();
    let mut closed = Command::new("sh");
    closed.args(["-c", "exec \"$0\" tail \"$1\" --consumer sink >&-"]);
    for refused in [
        tail("sink", File::create(parent.path().join("file")).unwrap().into()),
        tail("sink", tempfile::tempfile().unwrap().into()),
        tail("sink", Stdio::piped()),
        tail("sink", Stdio::null()),
        tail("sink", OwnedFd::from(socket).into()),
        tail("sink", screen.try_clone().unwrap().into()),
        closed.arg(env!("CARGO_BIN_EXE_ringwal")).arg(&dir).output().unwrap(),
    ] {
        assert_exit(&refused, 2);
        let said = stderr(&refused);
        let options = ["--output", "--acks", "--bookmark", "--commit-on-read"];
        assert!(options.iter().all(|it| said.contains(it)));
    }
    assert_eq!(support::files(&dir), before);

    // This file has never had a name.
    for (name, out) in [("screen", screen), ("file", tempfile::tempfile().unwrap().into())] {
        let mut on_read = ringwal(&["tail", "--consumer", name, "--commit-on-read"], &dir);
        assert_exit(&on_read.stdout(out).output().unwrap(), 0);
    }
    let listed = Log::builder(&dir).consumers().list().unwrap();
    assert_eq!(Vec::from_iter(listed.iter().map(|it| it.lag_records)), [0, 0]);
}

#[test]
fn a_reader_that_closes_gets_again_what_it_has_not_read_whole() {
    for case in CASES {
        for (records, read) in [(FEW, 0), (FEW, 3), (MANY, 1500)] {
            let mut tail = Tail::start(records, case);
            tail.read(read * LINE_BYTES + 1);
            tail.reader = None;
            assert!(tail.wait().success(), "{case:?}");
            tail.assert_warns();
            tail.assert_continues_after(read);
        }
    }
}

#[test]
fn a_socket_whose_pending_error_another_process_takes_loses_no_record() {
    let mut tail = Tail::start(FEW, (Stream::Socket, false));
    tail.read(1);
    // The tail must not see the error before it is taken.
    signal(tail.child.id(), "-STOP");
    let stat = format!("/proc/{}/stat", tail.child.id());
    poll_until(|| std::fs::read_to_string(&stat).unwrap().contains(") T "));
    tail.reader = None;
    let shared = UnixStream::from(tail.shared_writer.try_clone().unwrap());
    // Another test's child may hold the reader's descriptor until it executes its program.
    poll_until(|| shared.take_error().unwrap().is_some());
    signal(tail.child.id(), "-CONT");
    assert!(tail.wait().success());
    tail.assert_continues_after(0);
}

#[test]
fn a_datagram_socket_is_refused_before_the_consumer_is_created() {
    let parent = memory_dir();
    let dir = parent.path().join("log");
    Log::open(&dir).unwrap().append("one").unwrap();
    let (_reader, writer) = UnixDatagram::pair().unwrap();
    let mut command = ringwal(&["tail", "--consumer", "sink", "--commit-on-read"], &dir);
    assert_exit(&command.stdout(OwnedFd::from(writer)).output().unwrap(), 2);
    assert!(Log::builder(&dir).consumers().list().unwrap().is_empty());
}

#[test]
fn a_tail_of_an_idle_log_ends_when_its_reader_has_gone() {
    for stream in [Stream::Pipe, Stream::Socket] {
        let mut tail = Tail::start(FEW, (stream, true));
        tail.read(FEW * LINE_BYTES);
        poll_until(|| tail.committed() == FEW);
        tail.reader = None;
        assert!(tail.wait().success(), "{stream:?}");
        tail.assert_warns();
    }
}

#[test]
fn a_signal_ends_the_wait_and_commits_what_was_read() {
    for case in CASES {
        for (records, read) in [(FEW, 3), (MANY, 1500)] {
            let mut tail = Tail::start(records, case);
            tail.read(read * LINE_BYTES + 1);
            signal(tail.child.id(), "-TERM");
            assert_eq!(tail.wait().signal(), Some(libc::SIGTERM), "{case:?}");
            tail.assert_continues_after(read);
        }
    }
}

#[test]
fn tail_waits_for_a_slow_reader_and_then_commits_every_record() {
    for case @ (stream, follows) in CASES {
        let mut tail = Tail::start(FEW, case);
        tail.read(3 * LINE_BYTES);
        poll_until(|| stream == Stream::Socket || tail.committed() == 3);
        assert!(tail.child.try_wait().unwrap().is_none(), "{case:?}");
        tail.read((FEW - 3) * LINE_BYTES);
        // A pipe shows that a close after the last byte has discarded nothing.
        if stream == Stream::Pipe {
            tail.reader = None;
        }
        poll_until(|| tail.committed() == FEW);
        assert!(follows || tail.wait().success(), "{case:?}");
    }
}

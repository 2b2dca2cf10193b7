//! `follow`, `ship` and `tail --follow` with stalled readers, and without threads or descriptors.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use ringwal::Log;
use support::poll_until;
use tempfile::TempDir;

use crate::command::{assert_exit, signal};

const FOLLOW: &str = "follow replica --name it -- ./ringwal ship log";

/// A stream that is full of empty lines, and its other end.
pub(crate) fn stalled() -> (Stdio, UnixStream) {
    let (mut writer, reader) = UnixStream::pair().unwrap();
    writer.set_nonblocking(true).unwrap();
    assert!((0..1 << 20).any(|_| writer.write(&[b'\n'; 512]).is_err()));
    writer.set_nonblocking(false).unwrap();
    reader.set_read_timeout(Some(Duration::from_secs(120))).unwrap();
    (OwnedFd::from(writer).into(), reader)
}

/// A process that does not outlive its test.
pub(crate) struct Running(pub(crate) Child);

impl Running {
    pub(crate) fn start(command: &mut Command) -> Running {
        Running(command.spawn().unwrap())
    }

    pub(crate) fn run_until(&mut self, mut is_done: impl FnMut() -> bool) {
        poll_until(|| {
            assert_eq!(self.0.try_wait().unwrap(), None);
            is_done()
        });
    }

    fn terminate(&mut self) -> ExitStatus {
        signal(self.0.id(), "-TERM");
        self.wait()
    }

    pub(crate) fn wait(&mut self) -> ExitStatus {
        poll_until(|| self.0.try_wait().unwrap().is_some());
        self.0.wait().unwrap()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _killed = self.0.kill();
        let _reaped = self.0.wait();
    }
}

/// A directory with the command, a log of five records, and the files `out` and `err`.
struct Host {
    dir: TempDir,
    user: Option<u32>,
}

impl Host {
    fn new() -> Host {
        Host::of(None).unwrap()
    }

    /// A host whose processes obey limits, which root's do not. `None` if that is not possible.
    fn with_limits() -> Option<Host> {
        Command::new("prlimit").output().ok()?;
        let is_root = Command::new("id").arg("-u").output().unwrap().stdout == b"0\n";
        Host::of(if is_root { Some(65_534) } else { None })
    }

    fn of(user: Option<u32>) -> Option<Host> {
        let host = Host { dir: tempfile::tempdir().unwrap(), user };
        std::os::unix::fs::chown(host.dir.path(), user, user).ok()?;
        // Another user may have no access to the build directory.
        let mut copy = Command::new("cp");
        if user.is_none() {
            copy.arg("-s");
        }
        copy.arg(env!("CARGO_BIN_EXE_ringwal")).arg(host.path("ringwal"));
        assert_exit(&copy.output().unwrap(), 0);
        host.program("./ringwal").arg("--version").output().ok()?;
        host.append_five();
        Some(host)
    }

    fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.dir.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    fn program(&self, name: &str) -> Command {
        let mut command = Command::new(name);
        command.current_dir(&self.dir).stdin(Stdio::null());
        if let Some(user) = self.user {
            command.uid(user).gid(user);
        }
        command
    }

    fn ringwal(&self, args: &str) -> Command {
        let mut command = self.program("./ringwal");
        command.args(args.split(' '));
        command.stdout(File::create(self.path("out")).unwrap());
        command.stderr(File::create(self.path("err")).unwrap());
        command
    }

    fn append_five(&self) {
        let args = "append log --generate 5 --backend std --segment-bytes 64KiB";
        assert_exit(&self.program("./ringwal").args(args.split(' ')).output().unwrap(), 0);
    }

    /// The last record that the log's only consumer has committed.
    fn committed(&self) -> Option<u64> {
        let listed = Log::builder(self.path("log")).consumers().list().unwrap();
        Some(listed.first()?.committed?.seq().get())
    }

    /// Sets a soft limit of a process, and returns the previous one.
    fn limit(&self, process: &Running, resource: &str, value: &str) -> String {
        let prlimit = |args: &[&str]| {
            let pid = format!("--pid={}", process.0.id());
            let output = self.program("prlimit").arg(pid).args(args).output().unwrap();
            assert_exit(&output, 0);
            String::from_utf8(output.stdout).unwrap().trim().to_owned()
        };
        let before = prlimit(&[resource, "--noheadings", "--output=SOFT"]);
        prlimit(&[&format!("{resource}={value}:")]);
        before
    }
}

#[test]
fn follow_replicates_and_stops_while_nothing_reads_its_output() {
    let host = Host::new();
    let (out, _unread) = stalled();
    let (err, messages) = stalled();
    let mut command = host.ringwal("follow replica --name it -- sh -c");
    // The first connection fails, and the second says more than a pipe holds.
    command.arg("mkdir tried && exit 1; seq 30000 >&2; exec ./ringwal ship log");
    let mut follow = Running::start(command.stdout(out).stderr(err));
    follow.run_until(|| host.committed() == Some(5));
    host.append_five();
    follow.run_until(|| host.committed() == Some(10));

    let mut lines = BufReader::new(&messages).lines().map(Result::unwrap);
    assert!(lines.any(|line| line.starts_with("ringwal: dropped ")));
    assert_eq!(follow.terminate().code(), Some(0));
}

#[test]
fn follow_replicates_while_its_output_fails_and_reports_that_at_the_end() {
    let host = Host::new();
    let full = File::options().write(true).open("/dev/full").unwrap();
    let mut follow = Running::start(host.ringwal(FOLLOW).stdout(full));
    follow.run_until(|| host.committed() == Some(5));
    host.append_five();
    follow.run_until(|| host.committed() == Some(10));
    assert_eq!(follow.terminate().code(), Some(1));
    assert!(host.read("err").contains("standard output: "));
}

#[test]
fn ship_serves_and_ends_while_nothing_reads_its_messages() {
    use ringwal::replication::{Follower, StreamTransport};

    let host = Host::new();
    fs::write(host.path("log/snapshot"), "causes a message").unwrap();
    let (err, _unread) = stalled();
    let mut command = host.ringwal("ship log");
    let mut ship = Running::start(command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(err));
    let replies = ship.0.stdout.take().unwrap();
    let transport = StreamTransport::from_halves(replies, ship.0.stdin.take().unwrap()).unwrap();
    let mut follower = Follower::open(host.path("replica"), "it").unwrap();
    assert_eq!(follower.catch_up(transport).unwrap().durable_seq.get(), 5);
    poll_until(|| ship.0.try_wait().unwrap().is_some());
}

#[test]
fn tail_prints_records_while_nothing_reads_its_messages() {
    let host = Host::new();
    fs::write(host.path("log/replica.incomplete"), "causes a warning").unwrap();
    let (err, _unread) = stalled();
    let mut tail = Running::start(host.ringwal("tail log -f --format digest").stderr(err));
    tail.run_until(|| host.read("out").lines().count() == 5);
}

#[test]
fn a_signal_ends_a_blocked_tail_which_has_committed_nothing_unwritten() {
    let host = Host::new();
    let mut append = host.ringwal("append log --generate 100 --size 30000");
    assert!(append.status().unwrap().success());
    let mut command = host.ringwal("tail log -f --consumer it --commit-on-read --format jsonl");
    let mut tail = Running::start(command.stdout(Stdio::piped()));
    tail.0.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    assert_eq!(tail.terminate().signal(), Some(libc::SIGTERM));
    assert_eq!(host.committed(), Some(0));
}

#[test]
fn follow_continues_after_a_lack_of_threads_or_descriptors() {
    let Some(host) = Host::with_limits() else {
        let test = "follow_continues_after_a_lack_of_threads_or_descriptors";
        return support::skipped!("{test}: it needs prlimit, and a user other than root");
    };
    let mut command = host.ringwal("follow replica --name it -- sh -c");
    // The third run ends like a shell that cannot fork.
    command.arg("echo $$ >>pids; [ $(wc -l <pids) = 3 ] && exit 2; exec ./ringwal ship log");
    let mut follow = Running::start(&mut command);
    follow.run_until(|| host.committed() == Some(5));

    let before = host.limit(&follow, "--nproc", "1");
    signal(host.read("pids").trim().parse().unwrap(), "-TERM");
    follow.run_until(|| host.read("err").contains("to start a thread"));
    host.limit(&follow, "--nproc", &before);
    host.append_five();
    follow.run_until(|| host.committed() == Some(10));

    // The replica cannot create its next segment.
    let before = host.limit(&follow, "--nofile", "3");
    host.append_five();
    follow.run_until(|| host.read("err").contains("ulimit -n"));
    host.limit(&follow, "--nofile", &before);
    follow.run_until(|| host.committed() == Some(15));
    assert_eq!(follow.terminate().code(), Some(0));
}

#[test]
fn tail_prints_each_record_once_despite_a_lack_of_threads_or_descriptors() {
    let Some(host) = Host::with_limits() else {
        let test = "tail_prints_each_record_once_despite_a_lack_of_threads_or_descriptors";
        return support::skipped!("{test}: it needs prlimit, and a user other than root");
    };
    let mut last = 5;
    for start in ["--from first", "--consumer it --commit-on-read"] {
        let (out, records) = stalled();
        let mut command = host.ringwal(&format!("tail log -f --format digest {start}"));
        let mut tail = Running::start(command.stdout(out));
        drop(command);
        let lines = BufReader::new(records).lines().map(Result::unwrap);
        let mut seqs = lines.filter_map(|line| line.split_once(' ')?.0.parse::<u64>().ok());
        // The tail cannot have waited for a record yet, so it has no thread for that.
        host.limit(&tail, "--nproc", "1");
        assert!(seqs.by_ref().take(last as usize).eq(1..=last));
        host.append_five();
        assert!(seqs.by_ref().take(5).eq(last + 1..=last + 5), "{}", host.read("err"));

        let before = host.limit(&tail, "--nofile", "3");
        host.append_five();
        tail.run_until(|| host.read("err").contains("trying again"));
        host.limit(&tail, "--nofile", &before);
        assert!(seqs.take(5).eq(last + 6..=last + 10), "{}", host.read("err"));
        last += 10;
    }
}

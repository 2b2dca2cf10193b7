//! `append` and `tail` stop between two records, so that they can be restarted at any moment.

mod acks;
mod append;
mod tail;

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{ChildStdout, Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use libc::{SIGHUP, SIGINT, SIGTERM};
use support::rng::Rng;

use crate::command::{assert_exit, memory_dir, run, run_with, signal};
use crate::daemons::Running;

const SIGNALS: [i32; 3] = [SIGINT, SIGTERM, SIGHUP];
const FRAMINGS: [&str; 2] = ["lines", "len32"];

/// The test was held up for so long that the command was right to stop waiting for it.
struct Late;

/// Fails if the command's 2 seconds may have run out since `start`.
fn in_time(start: Instant) -> Result<(), Late> {
    if start.elapsed() < Duration::from_millis(1900) { Ok(()) } else { Err(Late) }
}

/// Repeats `attempt` until the machine has not held it up.
#[track_caller]
fn undisturbed(mut attempt: impl FnMut() -> Result<(), Late>) {
    assert!((0..20).any(|_| attempt().is_ok()), "the command gave up in every attempt");
}

/// Whether [`command`] works. If not, reports `test` as skipped.
fn can_reset_signals(test: &str) -> bool {
    let trial = Command::new("env").args(["--default-signal", "true"]).output();
    let works = trial.is_ok_and(|it| it.status.success());
    if !works {
        support::skipped!("{test}: it needs env --default-signal");
    }
    works
}

/// The command with no signal ignored, even if the tests run in the background or under `nohup`.
fn command(line: &str, log: &Path) -> Command {
    println!("{line}");
    let mut command = Command::new("env");
    command.args(["--default-signal", env!("CARGO_BIN_EXE_ringwal")]);
    command.args(line.split_whitespace()).arg(log).stdin(Stdio::null());
    command
}

fn send(process: &Running, number: i32) {
    signal(process.0.id(), &format!("-{number}"));
}

fn framed(record: &[u8], framing: &str) -> Vec<u8> {
    if framing == "lines" {
        return [record, b"\n"].concat();
    }
    [&u32::try_from(record.len()).unwrap().to_le_bytes(), record].concat()
}

/// The records of a stream, with their framing.
fn split<'a>(mut stream: &'a [u8], framing: &str) -> Vec<&'a [u8]> {
    let mut records = Vec::new();
    while !stream.is_empty() {
        let bytes = if framing == "lines" {
            { stream }.skip_until(b'\n').unwrap()
        } else {
            4 + u32::from_le_bytes(*stream.first_chunk().unwrap()) as usize
        };
        records.push(stream.split_off(..bytes).unwrap());
    }
    records
}

/// A running `append --acks`.
struct Appender {
    process: Running,
    acks: BufReader<ChildStdout>,
    acked: usize,
}

impl Appender {
    /// The caller keeps `input` open, as a supervisor does.
    fn start(options: &str, log: &Path, input: &OwnedFd) -> Appender {
        let mut command = command(&format!("append --acks {options}"), log);
        command.stdin(input.try_clone().unwrap()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = Running::start(&mut command);
        let acks = BufReader::new(process.0.stdout.take().unwrap());
        Appender { process, acks, acked: 0 }
    }

    fn wait_for_acks(&mut self, records: usize) {
        assert_eq!((&mut self.acks).lines().take(records).count(), records);
        self.acked += records;
    }

    /// Waits for exit code 0, and returns the messages.
    fn finish(&mut self) -> String {
        self.acked += (&mut self.acks).lines().count();
        let said = std::io::read_to_string(self.process.0.stderr.take().unwrap()).unwrap();
        assert_eq!(self.process.wait().code(), Some(0), "{said}");
        said
    }
}

fn stored(log: &Path, framing: &str) -> Vec<u8> {
    let dump = run(&["dump", "--framing", framing], log);
    assert_exit(&dump, 0);
    dump.stdout
}

/// The reading and the writing end of a pipe or a socket.
fn stream(is_pipe: bool) -> (OwnedFd, File) {
    if is_pipe {
        let (reader, writer) = std::io::pipe().unwrap();
        return (reader.into(), OwnedFd::from(writer).into());
    }
    let (reader, writer) = UnixStream::pair().unwrap();
    (reader.into(), OwnedFd::from(writer).into())
}

#[test]
fn append_and_tail_lose_and_tear_nothing_when_they_are_restarted_at_random() {
    let test = "append_and_tail_lose_and_tear_nothing_when_they_are_restarted_at_random";
    if !can_reset_signals(test) {
        return;
    }
    for seed in 0..support::short_or_full(2, 20) {
        for framing in FRAMINGS {
            // The large records exceed the buffers of a pipe and of both commands.
            for (count, bytes_max) in [(8000, 160), (16, 400_000)] {
                println!("seed {seed}, {framing}, up to {bytes_max} bytes");
                undisturbed(|| {
                    let mut rng = Rng::of_step(seed, bytes_max + framing.as_bytes()[1] as u64);
                    let mut records = Vec::new();
                    for number in 0..count {
                        let filler = "x".repeat(rng.below(bytes_max) as usize);
                        records.push(framed(format!("{number} {filler}").as_bytes(), framing));
                    }
                    let dir = memory_dir();
                    let log = dir.path().join("log");
                    restart_append(&mut rng, &log, &records, framing, stream(seed % 2 == 0))?;
                    restart_tail(&mut rng, &log, framing)
                });
            }
        }
    }
}

/// Appends `records` in four runs, of which a signal ends the first three.
fn restart_append(
    rng: &mut Rng,
    log: &Path,
    records: &[Vec<u8>],
    framing: &str,
    (input, mut feed): (OwnedFd, File),
) -> Result<(), Late> {
    let (pieces, queue) = mpsc::channel::<Vec<u8>>();
    // It fails once the test has closed the input.
    std::thread::spawn(move || queue.iter().try_for_each(|piece| feed.write_all(&piece)));
    let threads = rng.pick(&[1, 1, 3]);
    let start = |window: u64| {
        let options = format!("--framing {framing} --threads {threads} --window {window}");
        Appender::start(&options, log, &input)
    };
    let mut shares = records.chunks(records.len() / 4);
    for (number, share) in SIGNALS.into_iter().zip(&mut shares) {
        let whole = rng.between(1, share.len() as u64 - 1) as usize;
        let cut = share[..whole].concat().len() + rng.below(share[whole].len() as u64) as usize;
        let bytes = share.concat();
        let mut append = start(rng.pick(&[1, 16, 1024]));
        pieces.send(bytes[..cut].to_vec()).unwrap();
        append.wait_for_acks(rng.between(1, whole.min(300) as u64) as usize);
        let sent = Instant::now();
        send(&append.process, number);
        pieces.send(bytes[cut..].to_vec()).unwrap();
        let said = append.finish();
        if said.contains("dropped") {
            in_time(sent)?;
            panic!("it did not wait for the end of the record: {said}");
        }
    }
    pieces.send(shares.next().unwrap().concat()).unwrap();
    drop(pieces);
    start(1024).finish();

    let stored = stored(log, framing);
    let mut found = split(&stored, framing);
    let mut expected: Vec<&[u8]> = records.iter().map(Vec::as_slice).collect();
    if threads > 1 {
        found.sort_unstable();
        expected.sort_unstable();
    }
    assert!(found == expected, "{} records were stored for {}", found.len(), expected.len());
    Ok(())
}

/// Stops `tail` with each signal on its way to a file and to a stream, and lets a consumer resume.
fn restart_tail(rng: &mut Rng, log: &Path, framing: &str) -> Result<(), Late> {
    let mut formats = vec![format!("--framing {framing}")];
    if framing == "lines" {
        formats.push(format!("--format {}", rng.pick(&["jsonl", "digest"])));
    }
    let dump = |format| command(&format!("dump {format}"), log).output().unwrap().stdout;
    let outputs: Vec<_> = formats.iter().map(dump).collect();
    for (round, number) in SIGNALS.into_iter().chain(SIGNALS).enumerate() {
        let format = &formats[round % formats.len()];
        let all = &outputs[round % formats.len()][..];
        let is_consumer = rng.percent(50);
        let from = if is_consumer {
            format!("--consumer c{round} --commit-on-read")
        } else {
            "--from 1".to_owned()
        };
        let follow = rng.pick(&["--follow", ""]);
        let mut tail = command(&format!("tail {format} {from} {follow}"), log);
        let enough = rng.between(1, all.len() as u64 / 2);

        let mut printed = Vec::new();
        let sent;
        let mut process;
        if round < SIGNALS.len() {
            let path = log.with_extension("out");
            process = Running::start(tail.stdout(File::create(&path).unwrap()));
            support::poll_until(|| fs::metadata(&path).unwrap().len() >= enough);
            sent = Instant::now();
            send(&process, number);
            process.wait();
            printed = fs::read(&path).unwrap();
        } else {
            let (reader, writer) = stream(rng.percent(70));
            process = Running::start(tail.stdout(writer));
            drop(tail);
            let mut reader = File::from(reader);
            (&mut reader).take(enough).read_to_end(&mut printed).unwrap();
            sent = Instant::now();
            send(&process, number);
            reader.read_to_end(&mut printed).unwrap();
        }
        let status = process.wait();
        let was_done = follow.is_empty() && status.success() && printed == all;
        assert!(was_done || status.signal() == Some(number), "{status}");

        let mut ends = vec![0];
        for record in split(all, framing) {
            ends.push(ends[ends.len() - 1] + record.len());
        }
        assert!(all.starts_with(&printed));
        if !ends.contains(&printed.len()) {
            in_time(sent)?;
            panic!("the output ends inside a record, at byte {}", printed.len());
        }
        if is_consumer {
            let rest = command(&format!("tail {format} {from}"), log).output().unwrap().stdout;
            let resumed = all.len() - rest.len();
            assert!(all.ends_with(&rest) && ends.contains(&resumed) && resumed <= printed.len());
        }
    }
    Ok(())
}

/// `command` under strace, which injects `fault` into a system call; `None` if it cannot trace.
fn injected(fault: &str, command: &Command) -> Option<Command> {
    let strace = || {
        let mut strace = Command::new("strace");
        strace.args(["-Df", "-o", "/dev/null", "-e", &format!("inject={fault}")]);
        strace
    };
    if !strace().arg("true").output().is_ok_and(|it| it.status.success() && it.stderr.is_empty()) {
        return None;
    }
    let mut strace = strace();
    strace.arg(command.get_program()).args(command.get_args());
    Some(strace)
}

#[test]
fn both_commands_end_although_their_signal_thread_cannot_be_woken() {
    let test = "both_commands_end_although_their_signal_thread_cannot_be_woken";
    if !can_reset_signals(test) {
        return;
    }
    let dir = memory_dir();
    let log = dir.path().join("log");
    let denied = |line| injected("sendto:error=EPERM", &command(line, &log));
    let (Some(mut append), Some(mut tail)) = (denied("append"), denied("tail")) else {
        return support::skipped!("{test}: it needs strace");
    };
    let (input, mut feed) = stream(true);
    feed.write_all(b"one\nha").unwrap();
    let mut append = Running::start(append.stdin(input).stderr(Stdio::null()));
    support::poll_until(|| run(&["dump"], &log).stdout == b"one\n");
    send(&append, SIGTERM);
    drop(feed);
    assert!(append.wait().success());
    assert!(Running::start(tail.stdout(Stdio::null())).wait().success());
}

//! What `append --acks` stores and prints if its reader fails, leaves or waits.

use std::io::Seek;
use std::num::NonZeroU32;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;

use super::*;
use crate::command::{ringwal, stderr};

fn file_with(dir: &Path, bytes: &[u8]) -> File {
    fs::write(dir.join("input"), bytes).unwrap();
    File::open(dir.join("input")).unwrap()
}

fn full_device() -> File {
    File::options().write(true).open("/dev/full").unwrap()
}

#[test]
fn all_that_was_read_is_stored_if_acks_cannot_be_written() {
    let input = b"a record\n".repeat(100_000);
    for options in [["--window", "1"], ["--window", "64"], ["--threads", "3"]] {
        let (_, closed_pipe) = stream(true);
        for output in [closed_pipe, full_device()] {
            let dir = memory_dir();
            let log = dir.path().join("log");
            let mut file = file_with(dir.path(), &input);
            let mut append = ringwal(&["append", "--acks"], &log);
            append.args(options).stdin(file.try_clone().unwrap()).stdout(output);
            let done = append.output().unwrap();
            assert_exit(&done, 1);
            assert!(stderr(&done).contains("standard output"), "{}", stderr(&done));
            let offset = file.stream_position().unwrap() as usize;
            assert!(offset < input.len(), "it did not stop");
            assert!(stored(&log, "lines") == input[..offset], "{options:?}: {offset}");
        }
    }
}

#[test]
fn after_a_failed_ack_the_first_signal_does_not_kill() {
    if !can_reset_signals("after_a_failed_ack_the_first_signal_does_not_kill") {
        return;
    }
    let dir = memory_dir();
    let log = dir.path().join("log");
    let (input, mut feed) = stream(true);
    // The unfinished line keeps it running. The second record follows the failure.
    feed.write_all(b"one\ntwo\nthr").unwrap();
    let mut command = command("append --acks --window 1", &log);
    let mut append =
        Running::start(command.stdin(input).stdout(full_device()).stderr(Stdio::null()));
    support::poll_until(|| run(&["dump"], &log).stdout == b"one\ntwo\n");
    send(&append, SIGINT);
    assert_eq!(append.wait().code(), Some(1));
}

#[test]
fn a_parent_that_reads_only_after_the_exit_gets_every_ack() {
    if !can_reset_signals("a_parent_that_reads_only_after_the_exit_gets_every_ack") {
        return;
    }
    for (is_pipe, records) in [(true, 6000), (false, 10_000)] {
        let dir = memory_dir();
        let log = dir.path().join("log");
        let input = file_with(dir.path(), &b"x\n".repeat(records));
        let (reader, writer) = stream(is_pipe);
        // The delay keeps the stream from filling before the signal.
        let line = "append --acks --window 1 --batch-delay-us 200ms";
        let mut append =
            Running::start(command(line, &log).stdin(input).stdout(writer).stderr(Stdio::null()));
        let mut reader = File::from(reader);
        let mut acks = vec![0];
        reader.read_exact(&mut acks).unwrap();
        send(&append, SIGTERM);
        assert!(append.wait().success());
        reader.read_to_end(&mut acks).unwrap();
        assert_eq!(acks.lines().count(), records);
        assert!(acks == run(&["dump", "--format", "digest"], &log).stdout);
    }
}

#[test]
fn a_stop_prints_each_ack_before_it_waits_for_the_next_batch() {
    if !can_reset_signals("a_stop_prints_each_ack_before_it_waits_for_the_next_batch") {
        return;
    }
    let dir = memory_dir();
    let log = dir.path().join("log");
    let input = file_with(dir.path(), &b"x\n".repeat(40));
    // The first ack waits for space in this pipe, and only a stop enlarges it. So the stop comes
    // before all later acks, however the threads are scheduled.
    let (reader, writer) = stream(true);
    let mut filler = non_blocking(&writer, File::options().write(true));
    support::repeat_while(|| filler.write(&[0; 4096]).is_ok());
    // The ring thread syncs each record alone, and strace holds its thirtieth sync up.
    let line = "append --acks --window 1 --batch-records 1 --depth 1 --inline false --backend std";
    let fault = "fdatasync:delay_enter=1000000000:when=30";
    let Some(mut append) = injected(fault, &command(line, &log)) else {
        return support::skipped!("a_stop_prints_each_ack_before_it_waits: it needs strace");
    };
    let mut append = Running::start(append.stdin(input).stdout(writer).stderr(Stdio::null()));
    let records = || run(&["dump"], &log).stdout.lines().count();
    support::poll_until(|| records() > 0);
    send(&append, SIGTERM);
    support::poll_until(|| records() > 1);

    let mut reader = non_blocking(&reader, File::options().read(true));
    let mut printed = Vec::new();
    let mut acks = || {
        let error = reader.read_to_end(&mut printed).unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::WouldBlock);
        printed.iter().filter(|byte| **byte == b'\n').count()
    };
    // The command cannot end, so only its wait for that sync can have printed these.
    support::poll_until(|| acks() >= 20);

    // Without its tracer, the sync returns.
    let status = fs::read_to_string(format!("/proc/{}/status", append.0.id())).unwrap();
    let tracer = status.lines().find_map(|line| line.strip_prefix("TracerPid:")).unwrap();
    let tracer: NonZeroU32 = tracer.trim().parse().unwrap();
    signal(tracer.get(), "-KILL");
    assert!(append.wait().success());
    assert_eq!(acks(), 40);
}

/// Opens a pipe again, which leaves its other descriptors blocking.
fn non_blocking(pipe: &impl AsRawFd, options: &mut fs::OpenOptions) -> File {
    let path = format!("/proc/self/fd/{}", pipe.as_raw_fd());
    options.custom_flags(libc::O_NONBLOCK).open(path).unwrap()
}

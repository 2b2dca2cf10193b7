//! Where writes end, and how long a stopped `tail` waits for the reader of a record.

use std::net::{TcpListener, TcpStream};

use tempfile::TempDir;

use super::*;
use crate::stdio::terminal::do_not_block;

/// More than a pipe and the command's buffer hold.
const RECORD_BYTES: usize = 2 << 20;

/// A directory with a log of two large lines.
fn large_log() -> TempDir {
    let dir = memory_dir();
    let input = framed(&vec![b'x'; RECORD_BYTES], "lines").repeat(2);
    assert_exit(&run_with(&["append"], &dir.path().join("log"), &input), 0);
    dir
}

/// Starts `tail`, and reads the first byte of its output.
fn begin(mut tail: Command) -> (Running, ChildStdout) {
    let mut process = Running::start(tail.stdout(Stdio::piped()));
    let mut output = process.0.stdout.take().unwrap();
    output.read_exact(&mut [0]).unwrap();
    (process, output)
}

#[test]
fn a_slow_reader_gets_the_rest_of_its_record_and_no_other() {
    if !can_reset_signals("a_slow_reader_gets_the_rest_of_its_record_and_no_other") {
        return;
    }
    let dir = large_log();
    undisturbed(|| {
        let (mut tail, mut output) = begin(command("tail --follow", &dir.path().join("log")));
        let mut last_read = Instant::now();
        let mut pace = Ok(());
        send(&tail, SIGTERM);
        // For longer than the limit, it takes too little for the pipe to accept more.
        for _ in 0..30 {
            std::thread::park_timeout(Duration::from_millis(100));
            let now = Instant::now();
            output.read_exact(&mut [0]).unwrap();
            pace = pace.and(in_time(last_read));
            last_read = now;
        }
        let bytes = 31 + output.read_to_end(&mut Vec::new()).unwrap();
        assert_eq!(tail.wait().signal(), Some(SIGTERM));
        if bytes != RECORD_BYTES + 1 {
            pace.and(in_time(last_read))?;
            panic!("the output has {bytes} bytes");
        }
        Ok(())
    });
}

#[test]
fn a_second_signal_ends_tail_while_its_reader_takes_bytes() {
    if !can_reset_signals("a_second_signal_ends_tail_while_its_reader_takes_bytes") {
        return;
    }
    let dir = large_log();
    for number in SIGNALS {
        let (mut tail, mut output) = begin(command("tail", &dir.path().join("log")));
        // Two signals that are pending together count as one.
        support::poll_until(|| {
            send(&tail, number);
            output.read(&mut [0]).unwrap() == 0 || tail.0.try_wait().unwrap().is_some()
        });
        assert_eq!(tail.wait().signal(), Some(number));
    }
}

#[test]
fn a_signal_that_is_repeated_within_the_first_tick_tears_no_record() {
    let test = "a_signal_that_is_repeated_within_the_first_tick_tears_no_record";
    if !can_reset_signals(test) {
        return;
    }
    let dir = large_log();
    undisturbed(|| {
        // The signal thread begins each tick by interrupting the write.
        let tail = command("tail", &dir.path().join("log"));
        let Some(tail) = injected("tgkill:signal=TERM:when=1", &tail) else {
            support::skipped!("{test}: it needs strace");
            return Ok(());
        };
        let (mut tail, mut output) = begin(tail);
        let start = Instant::now();
        send(&tail, SIGTERM);
        // The reader is slower than a tick.
        std::thread::park_timeout(Duration::from_millis(300));
        let bytes = 1 + output.read_to_end(&mut Vec::new()).unwrap();
        assert_eq!(tail.wait().signal(), Some(SIGTERM));
        if bytes != RECORD_BYTES + 1 {
            in_time(start)?;
            panic!("the output has {bytes} bytes");
        }
        Ok(())
    });
}

#[test]
fn a_reader_that_leaves_after_the_signal_does_not_change_the_exit_status() {
    if !can_reset_signals("a_reader_that_leaves_after_the_signal_does_not_change_the_exit_status") {
        return;
    }
    let dir = large_log();
    let (mut tail, output) = begin(command("tail", &dir.path().join("log")));
    send(&tail, SIGINT);
    drop(output);
    assert_eq!(tail.wait().signal(), Some(SIGINT));
}

#[test]
fn tail_goes_on_after_the_signals_that_it_was_started_to_ignore() {
    let dir = large_log();
    let mut command = Command::new("sh");
    command.args(["-c", "trap '' HUP INT TERM; exec \"$@\"", "sh", env!("CARGO_BIN_EXE_ringwal")]);
    command.arg("tail").arg(dir.path().join("log"));
    let (mut tail, mut output) = begin(command);
    for number in SIGNALS {
        send(&tail, number);
    }
    assert_eq!(1 + output.read_to_end(&mut Vec::new()).unwrap(), 2 * (RECORD_BYTES + 1));
    assert!(tail.wait().success());
}

/// A directory with a log of 8 MB, in records that a pipe takes whole.
fn small_records() -> TempDir {
    let dir = memory_dir();
    let append = ["append", "--generate", "8000", "--size", "996"];
    assert_exit(&run(&append, &dir.path().join("log")), 0);
    dir
}

#[test]
fn another_writer_of_the_same_file_splits_no_record() {
    let dir = small_records();
    let log = dir.path().join("log");
    // These fit in the buffer, but not two at a time.
    assert_exit(&run(&["append", "--generate", "20", "--size", "200000"], &log), 0);
    let expected = String::from_utf8(stored(&log, "lines")).unwrap();
    for args in [&["tail", "--from", "first"][..], &["dump"], &["recover", "--format", "raw"]] {
        let path = dir.path().join(args[0]);
        let mut file = File::options().create(true).append(true).open(&path).unwrap();
        let mut command = crate::command::ringwal(args, &log);
        command.stderr(Stdio::null());
        let mut process = Running::start(command.stdout(file.try_clone().unwrap()));
        support::poll_until(|| {
            file.write_all(b"\n").unwrap();
            process.0.try_wait().unwrap().is_some()
        });
        let mixed = fs::read_to_string(path).unwrap();
        assert!(mixed.lines().filter(|line| !line.is_empty()).eq(expected.lines()), "{args:?}");
    }
}

#[test]
fn a_stop_among_small_records_needs_no_reader_to_end_at_a_record() {
    let test = "a_stop_among_small_records_needs_no_reader_to_end_at_a_record";
    if !can_reset_signals(test) {
        return;
    }
    let dir = small_records();
    let log = dir.path().join("log");
    let all = stored(&log, "lines");
    let mut streams = vec![stream(true), stream(false), stream(true), stream(false)];
    for (_, writer) in &streams[2..] {
        do_not_block(writer);
    }
    match loopback() {
        Ok(tcp) => streams.push(tcp),
        Err(error) => support::skipped!("{test} over TCP: {error}"),
    }
    for (index, (reader, writer)) in streams.into_iter().enumerate() {
        let mut tail = Running::start(command("tail --follow --from 1", &log).stdout(writer));
        let mut reader = File::from(reader);
        let mut printed = vec![0];
        reader.read_exact(&mut printed).unwrap();
        wait_until_asleep(&tail);
        send(&tail, SIGTERM);
        assert_eq!(tail.wait().signal(), Some(SIGTERM));
        reader.read_to_end(&mut printed).unwrap();
        assert!(all.starts_with(&printed) && printed.ends_with(b"\n"), "stream {index}");
    }
}

#[test]
fn a_reader_that_leaves_while_tail_is_blocked_is_no_failure() {
    let dir = small_records();
    for is_pipe in [true, false] {
        let (reader, writer) = stream(is_pipe);
        let mut tail = crate::command::ringwal(&["tail", "--from", "1"], &dir.path().join("log"));
        let mut tail = Running::start(tail.stdout(writer));
        let mut reader = File::from(reader);
        reader.read_exact(&mut [0]).unwrap();
        wait_until_asleep(&tail);
        drop(reader);
        assert!(tail.wait().success(), "pipe: {is_pipe}");
    }
}

#[test]
fn a_reader_that_closes_a_full_unix_socket_fails_no_command() {
    let dir = small_records();
    for args in [&["dump"][..], &["export"], &["recover", "--format", "raw"], &["stat"]] {
        // Only a write that has sent nothing yet gets a reset instead of a short count.
        let (full, reader) = crate::daemons::stalled();
        let mut command = crate::command::ringwal(args, &dir.path().join("log"));
        let mut process = Running::start(command.stdout(full).stderr(Stdio::null()));
        wait_until_asleep(&process);
        drop(reader);
        assert!(process.wait().success(), "{args:?}");
    }
}

/// Like [`stream`], over TCP.
fn loopback() -> std::io::Result<(OwnedFd, File)> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let writer = TcpStream::connect(listener.local_addr()?)?;
    Ok((listener.accept()?.0.into(), OwnedFd::from(writer).into()))
}

/// Waits until the main thread seems to be blocked.
fn wait_until_asleep(process: &Running) {
    let mut streak = 0;
    support::poll_until(|| {
        let stat = fs::read_to_string(format!("/proc/{}/stat", process.0.id())).unwrap();
        streak = if stat.contains(") S ") { streak + 1 } else { 0 };
        streak == 10
    });
}

#[test]
fn a_signal_ends_tail_while_its_last_message_is_blocked() {
    if !can_reset_signals("a_signal_ends_tail_while_its_last_message_is_blocked") {
        return;
    }
    let dir = memory_dir();
    let (messages, _unread) = crate::daemons::stalled();
    let mut tail = Running::start(command("tail", &dir.path().join("absent")).stderr(messages));
    wait_until_asleep(&tail);
    send(&tail, SIGTERM);
    assert_eq!(tail.wait().signal(), Some(SIGTERM));
}

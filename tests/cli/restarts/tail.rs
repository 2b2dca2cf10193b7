//! How long a stopped `tail` waits for the reader of a record.

use tempfile::TempDir;

use super::*;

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

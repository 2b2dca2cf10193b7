//! What a stopped `append` leaves in each kind of input.

use std::io::Seek;

use super::*;
use crate::stdio::terminal::{do_not_block, terminal};

#[test]
fn a_stop_leaves_the_offset_of_a_file_after_the_last_stored_record() {
    if !can_reset_signals("a_stop_leaves_the_offset_of_a_file_after_the_last_stored_record") {
        return;
    }
    for (framing, options) in FRAMINGS.into_iter().zip(["--window 1", "--window 64"]) {
        let dir = memory_dir();
        let (log, path) = (dir.path().join("log"), dir.path().join("input"));
        let record = |number| framed(format!("record {number:06}").as_bytes(), framing);
        let input: Vec<u8> = (0..100_000).flat_map(record).collect();
        fs::write(&path, &input).unwrap();
        let mut file = File::open(path).unwrap();
        let shared = file.try_clone().unwrap().into();
        for number in SIGNALS {
            // The unread acknowledgements hold it up while its buffers are full.
            let mut append =
                Appender::start(&format!("--framing {framing} {options}"), &log, &shared);
            append.wait_for_acks(1);
            send(&append.process, number);
            append.finish();
            let offset = file.stream_position().unwrap() as usize;
            assert!(stored(&log, framing) == input[..offset], "{offset}");
            if offset == input.len() {
                break;
            }
        }
    }
}

#[test]
fn a_stop_inside_a_long_line_of_a_file_ends_after_that_line() {
    if !can_reset_signals("a_stop_inside_a_long_line_of_a_file_ends_after_that_line") {
        return;
    }
    let dir = memory_dir();
    let (log, path) = (dir.path().join("log"), dir.path().join("input"));
    let input = framed(&vec![b'x'; 3_000_000], "lines").repeat(10);
    fs::write(&path, &input).unwrap();
    let mut file = File::open(path).unwrap();
    let mut append = Appender::start("", &log, &file.try_clone().unwrap().into());
    support::poll_until(|| file.stream_position().unwrap() > 0);
    send(&append.process, SIGTERM);
    append.finish();
    let offset = file.stream_position().unwrap() as usize;
    assert!(stored(&log, "lines") == input[..offset], "{offset}");
}

#[test]
fn a_stop_between_records_takes_nothing_from_a_terminal_a_socket_or_a_pipe() {
    let test = "a_stop_between_records_takes_nothing_from_a_terminal_a_socket_or_a_pipe";
    if !can_reset_signals(test) {
        return;
    }
    let (person, program) = terminal();
    let non_blocking = stream(true);
    do_not_block(&non_blocking.0);
    for (input, mut feed) in [(program, person), stream(false), stream(true), non_blocking] {
        let dir = memory_dir();
        let log = dir.path().join("log");
        for number in SIGNALS {
            feed.write_all(b"line\n").unwrap();
            let mut append = Appender::start("", &log, &input);
            append.wait_for_acks(1);
            send(&append.process, number);
            assert!(!append.finish().contains("dropped"));
        }
        assert_eq!(stored(&log, "lines"), b"line\nline\nline\n");
    }
}

#[test]
fn a_stop_counts_the_bytes_of_a_record_whose_end_does_not_come() {
    if !can_reset_signals("a_stop_counts_the_bytes_of_a_record_whose_end_does_not_come") {
        return;
    }
    let dir = memory_dir();
    let mut stopped = Vec::new();
    for (framing, bytes) in [("lines", 5), ("len32", 2), ("len32", 7)] {
        let log = dir.path().join(format!("log{bytes}"));
        let (input, mut feed) = stream(true);
        if bytes == 7 {
            do_not_block(&input);
        }
        let begun = &framed(b"unfinished", framing)[..bytes];
        feed.write_all(&[&framed(b"one", framing), begun].concat()).unwrap();
        let mut append = Appender::start(&format!("--framing {framing}"), &log, &input);
        append.wait_for_acks(1);
        send(&append.process, SIGTERM);
        stopped.push((append, feed, log, bytes));
    }
    for (mut append, _feed, log, bytes) in stopped {
        let said = append.finish();
        assert!(said.contains(&format!("dropped {bytes} bytes")), "{said}");
        assert_eq!(stored(&log, "lines"), b"one\n");
    }
}

#[test]
fn a_line_that_trickles_in_does_not_hold_up_a_stop() {
    if !can_reset_signals("a_line_that_trickles_in_does_not_hold_up_a_stop") {
        return;
    }
    let dir = memory_dir();
    let log = dir.path().join("log");
    let (input, mut feed) = stream(true);
    feed.write_all(b"one\nx").unwrap();
    let mut append = Appender::start("", &log, &input);
    append.wait_for_acks(1);
    send(&append.process, SIGTERM);
    let mut fed = 1;
    support::poll_until(|| {
        fed += feed.write(b"x").unwrap();
        append.process.0.try_wait().unwrap().is_some()
    });
    drop(feed);
    let dropped = fed - std::io::read_to_string(File::from(input)).unwrap().len();
    let said = append.finish();
    assert!(said.contains(&format!("dropped {dropped} bytes")), "{said}");
    assert_eq!(stored(&log, "lines"), b"one\n");
}

#[test]
fn the_unreadable_input_that_nohup_leaves_is_empty() {
    let dir = memory_dir();
    let mut append = crate::command::ringwal(&["append"], &dir.path().join("log"));
    append.stdin(File::options().write(true).open("/dev/null").unwrap());
    assert_exit(&append.output().unwrap(), 0);
}

#[test]
fn half_a_record_is_dropped_if_a_signal_comes_with_the_end_of_a_pipe() {
    if !can_reset_signals("half_a_record_is_dropped_if_a_signal_comes_with_the_end_of_a_pipe") {
        return;
    }
    for framing in FRAMINGS.repeat(10) {
        let dir = memory_dir();
        let log = dir.path().join("log");
        let (input, mut feed) = stream(true);
        feed.write_all(&[&framed(b"one", framing)[..], b"ha"].concat()).unwrap();
        let mut append = Appender::start(&format!("--framing {framing}"), &log, &input);
        append.wait_for_acks(1);
        // It finds both events when it continues.
        send(&append.process, libc::SIGSTOP);
        send(&append.process, SIGTERM);
        drop(feed);
        send(&append.process, libc::SIGCONT);
        assert!(append.finish().contains("dropped 2 bytes"));
        assert_eq!(stored(&log, "lines"), b"one\n");
    }
}

#[test]
fn without_a_signal_the_end_of_a_pipe_completes_a_line() {
    for (output, code) in [("/dev/null", 0), ("/dev/full", 1)] {
        let dir = memory_dir();
        let log = dir.path().join("log");
        let (input, mut feed) = stream(true);
        feed.write_all(b"one\nx").unwrap();
        drop(feed);
        let mut append = crate::command::ringwal(&["append", "--acks", "--window", "1"], &log);
        append.stdin(input).stdout(File::options().write(true).open(output).unwrap());
        assert_exit(&append.output().unwrap(), code);
        assert_eq!(stored(&log, "lines"), b"one\nx\n");
    }
}

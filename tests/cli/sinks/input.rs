//! The options and the lines that are accepted, and the messages for the others.

use std::process::Stdio;

use super::*;
use crate::command::ringwal;

#[test]
fn blanks_line_ends_and_padding_do_not_change_a_bookmark() {
    let (_parent, dir) = log_of(2);
    let bookmark = Sink::start(&["--acks"], &dir).finish(1..=2);
    let bare = bookmark.trim_end_matches('=');
    raw_log(&dir, 1);
    for end in ["\r\n", " \t \n", "==\n", ""] {
        let mut sink = Sink::start(&["--bookmark", &format!(" {bare}{end}")], &dir);
        let last = sink.read(3..=3);
        assert_eq!(committed(&dir), 2);
        sink.0.send(format!("\u{feff}{}{end}", last.trim_end_matches('=')).as_bytes());
        assert_exit(&sink.leave(), 0);
        assert_eq!(committed(&dir), 3, "{end:?}");
    }
}

#[test]
fn any_other_line_is_refused_after_the_earlier_ones_are_committed() {
    let (_other_parent, other) = log_of(1);
    let mut sink = Sink::start(&["--bookmark", "none"], &other);
    let other_start = sink.bookmark();
    let other_record = sink.finish(1..=1);

    let (_parent, dir) = log_of(2);
    let own = Sink::start(&["--acks"], &dir).finish(1..=2);
    for (line, cause) in [
        ("", "is empty"),
        ("ok, 2", "not a bookmark in URL-safe base64 (`ok, 2`)"),
        (&format!("\"{own}\""), "has quotes"),
        (&format!("{{\"bookmark\":\"{own}\"}}"), "has quotes or JSON"),
        (&own[..40], "not a whole, unchanged bookmark"),
        (&"A".repeat(2000), "longer than 1024 bytes"),
        (&other_start, "another log"),
        (&other_record, "another log"),
    ] {
        let mut sink = Sink::start(&["--bookmark", "none", "--follow"], &dir);
        sink.bookmark();
        let bookmark = sink.read(1..=2);
        sink.ack(&format!("{bookmark}\n{line}"));
        let parts = ["line 2 of standard input", cause, "bare string", "committed record is 2"];
        assert_fails(&sink.wait(), 1, &parts);
    }
}

#[test]
fn the_bookmark_of_a_record_that_was_not_printed_commits_nothing() {
    let (_parent, dir) = backlog_of(8);
    let mut sink = Sink::start(&["--acks"], &dir);
    sink.read(1..=4 * BATCH_RECORDS);
    let last = sink.finish(4 * BATCH_RECORDS + 1..=8 * BATCH_RECORDS);
    let mut sink = Sink::start(&["--bookmark", "none"], &dir);
    sink.ack(&last);
    assert_fails(&sink.wait(), 1, &["not printed", "no record is committed"]);
}

#[test]
fn a_sink_that_dies_inside_a_line_has_gone_away() {
    let (_parent, dir) = log_of(1);
    let mut sink = Sink::start(&["--acks"], &dir);
    let bookmark = sink.read(1..=1);
    sink.0.send(&bookmark.as_bytes()[..40]);
    assert_fails(&sink.leave(), 1, &["the sink went away", "no record is committed"]);
}

#[test]
fn a_sink_that_does_not_answer_is_told_what_the_command_waits_for() {
    let (_parent, dir) = log_of(1);
    let mut sink = Sink::start(&["--acks"], &dir);
    let mut messages = std::io::BufReader::new(sink.0.child.stderr.take().unwrap()).lines();
    assert!(messages.next().unwrap().unwrap().contains("flush it"));
    sink.finish(1..=1);
}

#[test]
fn a_bad_request_is_refused_before_the_consumer_is_created() {
    let (_other_parent, other) = log_of(1);
    let bookmark = Sink::start(&["--acks"], &other).finish(1..=1);
    let (_parent, dir) = log_of(1);
    for (options, told) in [
        (&["--acks", "--format", "raw"][..], "choose jsonl"),
        (&["--bookmark", "none", "--framing", "len32"], "remove --framing"),
        (&["--acks", "--from", "1"], "pass --bookmark none"),
        (&["--from", "1"], "remove --from"),
        (&["--bookmark-every", "1"], "needs --acks or --bookmark"),
        (&["--acks", "--bookmark-every", "0"], "--bookmark-every"),
        (&["--acks", "--commit-on-read"], "cannot be used with"),
        (&["--bookmark", &bookmark, "--from", "1"], "remove --from"),
        (&["--bookmark", ""], "is empty; pass the bare string"),
        (&["--bookmark", &format!("'{bookmark}'")], "has quotes"),
        (&["--bookmark", "None"], "or none if"),
        (&["--bookmark", "none", "--from", "9"], "9"),
    ] {
        assert_fails(&Sink::start(options, &dir).wait(), 2, &[told]);
    }
    for options in [&["--acks"][..], &["--bookmark=none"], &["--acks", "-n", "1"]] {
        assert_exit(&run(&[&["tail"], options].concat(), &dir), 2);
    }
    let assert_refuses = |input: Stdio| {
        let mut command = ringwal(&["tail", "--consumer", "sink", "--acks"], &dir);
        let output = command.stdin(input).output().unwrap();
        assert_fails(&output, 2, &["not a pipe or a socket", "a pipe in each direction"]);
    };
    if cfg!(unix) {
        assert_refuses(Stdio::null());
        assert_refuses(tempfile::tempfile().unwrap().into());
    }
    #[cfg(target_os = "linux")]
    {
        let (_person, terminal) = crate::stdio::terminal::terminal();
        assert_refuses(terminal.into());
    }
    assert!(Log::builder(&dir).consumers().list().unwrap().is_empty());
}

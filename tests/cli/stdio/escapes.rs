//! Control characters in records, keys, names and arguments do not reach a terminal unescaped.

use ringwal::kv::DataWal;
use ringwal::streams::Streams;
use ringwal::{BackendKind, Log};

use super::*;

/// Contains C0 and C1 controls, DEL and a bidirectional override.
const TEXT: &str = "a\x1b]0;title\x07\x08\x7f\u{9b}\u{202e}z";
const ESCAPED: &str = r"a\u001b]0;title\u0007\u0008\u007f\u009b\u202ez";

fn on_terminal(args: &[&str], dir: &Path) -> Done {
    run_into(ringwal(args, dir), Sink::Terminal, Sink::Terminal)
}

/// Asserts that the command prints [`TEXT`] in some form, but none of its control characters.
#[track_caller]
fn assert_escaped(args: &[&str], dir: &Path) {
    let done = on_terminal(args, dir);
    let shown = format!("{}{}", done.stdout, done.stderr);
    for control in ["\x1b]", "\x07", "\x08", "\x7f", "\u{9b}", "\u{202e}"] {
        assert!(!shown.contains(control), "{args:?}: {shown:?}");
    }
    assert!(shown.contains("202e") || shown.contains(r"\xe2\x80\xae"), "{args:?}: {shown:?}");
}

#[test]
fn records_are_escaped_on_a_terminal_unless_raw_bytes_were_requested() {
    let (_parent, dir) = new_dir();
    let log = Log::builder(&dir).backend(BackendKind::Std).open().unwrap();
    let seq = log.append(TEXT).unwrap();
    log.append(b"two\nlines\r\x9b").unwrap();
    log.checkpoint(seq, TEXT).unwrap();
    log.close().unwrap();
    for command in ["dump", "tail"] {
        assert_eq!(
            on_terminal(&[command], &dir).stdout,
            format!("{ESCAPED}\ntwo\\nlines\\r\\x9b\n")
        );
        assert_eq!(
            run(&[command], &dir).stdout,
            [TEXT.as_bytes(), b"\ntwo\nlines\r\x9b\n"].concat()
        );
        for raw in [["--format", "raw"], ["--framing", "lines"]] {
            assert!(on_terminal(&[command, raw[0], raw[1]], &dir).stdout.starts_with(TEXT));
        }
    }
    assert_escaped(&["dump", "--format", "jsonl"], &dir);
    assert_escaped(&["dump", "--decode", "cat"], &dir);
    assert_escaped(&["inspect", "--seq", "1"], &dir);
    assert_escaped(&["checkpoint"], &dir);
    assert_escaped(&["checkpoint", "--json"], &dir);
}

#[test]
fn keys_values_and_stream_names_are_escaped_on_a_terminal() {
    let (_parent, kv) = new_dir();
    let store = DataWal::builder(&kv).backend(BackendKind::Std).open().unwrap();
    store.put(TEXT, TEXT).unwrap();
    store.close().unwrap();
    let (_parent, dir) = new_dir();
    let streams = Streams::builder(&dir).backend(BackendKind::Std).open().unwrap();
    assert_eq!(streams.stream(TEXT).unwrap().append(TEXT).unwrap(), 0);
    streams.close().unwrap();
    for log in [&kv, &dir] {
        assert_escaped(&["dump"], log);
        assert_escaped(&["tail"], log);
    }
    assert_escaped(&["stat", "--streams"], &dir);
    assert_escaped(&["stat", "--streams", "--json"], &dir);
    let piped = String::from_utf8(run(&["dump"], &kv).stdout).unwrap();
    assert!(piped.contains("\x7f\u{9b}\u{202e}"), "{piped:?}");
}

#[test]
fn file_names_and_arguments_are_escaped_in_reports_and_messages() {
    let parent = memory_dir();
    let dir = parent.path().join(TEXT);
    assert_escaped(&["dump"], &dir);
    damaged(&dir);
    // The message names a file that it found in the directory.
    assert_escaped(&["dump"], parent.path());
    for args in [&["stat"][..], &["verify"], &["inspect", "--damage"], &["salvage", "--dry-run"]] {
        assert_escaped(args, &dir);
    }
    assert_escaped(&["dump", "--since", TEXT], parent.path());
    assert_escaped(&["dump", TEXT], parent.path());
}

#[test]
fn a_suggested_command_quotes_its_path() {
    let parent = memory_dir();
    let dir = parent.path().join("my log; true");
    damaged(&dir);
    let report = String::from_utf8(run(&["inspect", "--damage"], &dir).stdout).unwrap();
    assert!(report.contains(&format!("ringwal salvage '{}' ", dir.display())), "{report}");
}

//! Where `--bookmark` starts, and the way on if the log lacks that place.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE;
use ringwal::{Bookmark, Seq};

use super::*;

/// The options at the end of the `next:` line of a run that has printed nothing.
fn advised_options(sink: Sink, cause: &str) -> String {
    let said = sink.refusal();
    assert!(said.contains(cause) && said.contains("\nnext: "), "{said}");
    let options = said.rsplit_once(" with ").unwrap().1;
    options.split(',').next().unwrap().trim().to_owned()
}

#[test]
fn the_bookmark_decides_where_a_sink_starts_and_has_the_bytes_of_the_library() {
    let (_parent, dir) = log_of(5);
    let mut sink = Sink::start(&["--bookmark", "none", "--from", "3"], &dir);
    let start = sink.bookmark();
    let end = sink.finish(3..=5);
    Sink::start(&["--bookmark", &start], &dir).finish(3..=5);

    let stored = Bookmark::from_bytes(&URL_SAFE.decode(end).unwrap()).unwrap();
    assert_eq!(Log::builder(&dir).consumer_after("sink", stored).unwrap().next_seq().get(), 6);
    let second = Log::builder(&dir).consumers().bookmark_before(Seq::new(2)).unwrap();
    Sink::start(&["--bookmark", &URL_SAFE.encode(second.to_bytes())], &dir).finish(2..=5);
}

#[test]
fn the_start_of_an_empty_log_is_acknowledged_like_any_bookmark() {
    let (_parent, dir) = log_of(0);
    let mut sink = Sink::start(&["--bookmark", "none"], &dir);
    sink.bookmark();
    assert_fails(&sink.leave(), 1, &["the sink went away"]);

    let mut sink = Sink::start(&["--bookmark", "none", "--follow"], &dir);
    let start = sink.bookmark();
    raw_log(&dir, 1);
    let first = sink.read(1..=1);
    sink.ack(&start);
    sink.ack(&first);
    assert_fails(&sink.leave(), 1, &["the sink went away", "last committed record is 1"]);
}

#[test]
fn after_a_restore_the_cursor_moves_only_once_the_undo_is_acknowledged() {
    let (parent, dir) = log_of(2);
    let backup = parent.path().join("backup");
    assert_exit(&run(&["backup", backup.to_str().unwrap()], &dir), 0);
    raw_log(&dir, 2);
    let stored = Sink::start(&["--acks"], &dir).finish(1..=4);
    assert_exit(&run(&["restore", dir.to_str().unwrap()], &backup), 0);
    raw_log(&dir, 3);

    let begin_undo = || {
        let mut sink = Sink::start(&["--bookmark", &stored], &dir);
        let bookmark = sink.undo(2);
        (sink, bookmark)
    };
    assert_fails(&begin_undo().0.leave(), 1, &["undo of the records after 2"]);
    let (mut sink, _) = begin_undo();
    sink.ack(&stored);
    assert_fails(&sink.wait(), 1, &["not the bookmark that followed undo_after"]);
    assert_eq!(committed(&dir), 4);

    let (mut sink, bookmark) = begin_undo();
    sink.ack(&bookmark);
    sink.finish(3..=5);
}

#[test]
fn a_cut_during_a_run_leads_to_an_undo_in_the_next() {
    let (_parent, dir) = log_of(3);
    let mut sink = Sink::start(&["--bookmark", "none", "--follow"], &dir);
    sink.bookmark();
    let stored = sink.read(1..=3);
    Log::open(&dir).unwrap().truncate_after(Seq::new(1)).unwrap();
    assert_eq!(sink.line(), None);
    sink.ack(&stored);
    assert_fails(&sink.wait(), 1, &["the log was cut", "start the sink again"]);

    let mut sink = Sink::start(&["--bookmark", &stored], &dir);
    let bookmark = sink.undo(1);
    sink.ack(&bookmark);
    assert_exit(&sink.wait(), 0);
    assert_eq!(committed(&dir), 1);
}

#[test]
fn a_sink_whose_records_were_freed_continues_with_the_advised_options() {
    let (_parent, dir) = log_of(2);
    let old = Sink::start(&["--acks"], &dir).finish(1..=2);
    raw_log(&dir, 2);
    raw_log(&dir, 1);
    Sink::start(&["--acks"], &dir).finish(3..=5);
    free_before(5, &dir);

    for stale in [&["--bookmark", &old][..], &["--bookmark", "none", "--from", "3"]] {
        let options = advised_options(Sink::start(stale, &dir), "needs records 3 to 4");
        assert_eq!(committed(&dir), 5);
        // A program adds them after its own.
        let options = Vec::from_iter(["--bookmark", &old].into_iter().chain(options.split(' ')));
        let mut sink = Sink::start(&options, &dir);
        let start = sink.bookmark();
        sink.finish(5..=5);
        Sink::start(&["--bookmark", &start], &dir).finish(5..=5);
    }
}

#[test]
fn each_shard_has_its_own_bookmarks_and_the_advice_names_the_shard() {
    let (_parent, dir) = log_of(1);
    assert_exit(&run(&["append", "--shard", "1", "--generate", "3"], &dir), 0);
    let of_zero = Sink::start(&["--acks", "--shard", "0"], &dir).finish(1..=1);

    let sink = Sink::start(&["--bookmark", &of_zero, "--shard", "1"], &dir);
    let options = advised_options(sink, " --shard 1`").replace("SEQ", "2") + " --shard 1";
    let mut sink = Sink::start(&Vec::from_iter(options.split(' ')), &dir);
    sink.bookmark();
    sink.finish(2..=3);
    assert_eq!(committed(&dir), 1);
}

//! No option and no advice for a sink that starts elsewhere loses its rows, or repeats them.

use ringwal::kv::DataWal;
use ringwal::{ConsumerOptions, Seq};

use super::*;

/// A log with a segment for every two of its records, and the bookmark of a sink that has them all.
fn loaded(records: u64) -> (TempDir, PathBuf, String) {
    let (parent, dir) = log_of(2);
    for _ in 1..records / 2 {
        raw_log(&dir, 2);
    }
    let own = Sink::start(&["--acks"], &dir).finish(1..=records);
    (parent, dir, own)
}

fn restart(own: &str, from: &str, dir: &Path) -> Sink {
    Sink::start(&["--bookmark", own, "--bookmark", "none", "--from", from], dir)
}

#[track_caller]
fn assert_says(said: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| said.contains(part)), "{said}");
}

#[test]
fn a_rewound_sink_undoes_what_it_gets_again_and_the_log_holds_that_first() {
    let (_parent, dir, own) = loaded(6);
    free_before(3, &dir);
    for (from, after) in [("6", 5), ("4", 3), ("first", 2)] {
        let mut sink = restart(&own, from, &dir);
        let bookmark = sink.undo(after);
        assert_eq!(committed(&dir), after);
        sink.ack(&bookmark);
        sink.finish(after + 1..=6);
    }
    // A sink that dies in the undo continues where it was.
    let mut sink = restart(&own, "3", &dir);
    sink.undo(2);
    free_before(7, &dir);
    assert_exit(&sink.leave(), 1);
    assert_eq!(Log::open(&dir).unwrap().first_seq().get(), 3);
    raw_log(&dir, 1);
    Sink::start(&["--bookmark", &own], &dir).finish(7..=7);
}

#[test]
fn no_other_start_undoes_anything_and_skipped_records_are_named() {
    let (_other_parent, _other, foreign) = loaded(4);
    let (_parent, dir, own) = loaded(4);
    raw_log(&dir, 3);
    let diverged = Sink::start(&["--acks"], &dir).finish(5..=7);
    Log::open(&dir).unwrap().truncate_after(Seq::new(5)).unwrap();
    raw_log(&dir, 2);
    for (stored, from, told) in [
        (&own[..], Some(5), ""),
        (&own, Some(7), "skips records 5 to 6"),
        (&own, None, "nothing is undone"),
        ("none", Some(3), "skips records 1 to 2"),
        (&foreign, Some(1), "nothing is undone"),
        (&diverged, None, "nothing is undone"),
    ] {
        let mut sink = match from {
            Some(from) => restart(stored, &u64::to_string(&from), &dir),
            None => Sink::start(&["--bookmark", stored, "--bookmark", "none"], &dir),
        };
        sink.bookmark();
        let last = sink.read(from.unwrap_or(1)..=7);
        sink.ack(&last);
        let said = stderr(&sink.wait());
        assert!(said.contains(told) && said.is_empty() == told.is_empty(), "{from:?}: {said}");
    }
}

#[test]
fn a_sink_that_has_diverged_is_moved_only_after_its_undo() {
    let (_parent, dir, own) = loaded(6);
    Log::open(&dir).unwrap().truncate_after(Seq::new(4)).unwrap();
    raw_log(&dir, 4);
    for from in ["first", "5", "7"] {
        let said = restart(&own, from, &dir).refusal();
        assert_says(&said, &["lost the sink's records 5 to 6", "only its own bookmark"]);
        assert_eq!(committed(&dir), 6);
    }
    let mut sink = Sink::start(&["--bookmark", &own], &dir);
    let common = sink.undo(4);
    sink.ack(&common);
    let own = sink.finish(5..=8);
    let mut sink = restart(&own, "3", &dir);
    sink.undo(2);
    sink.finish(3..=8);
}

#[test]
fn a_rewind_beyond_a_limit_is_refused_until_that_is_lifted() {
    let (_parent, dir, own) = loaded(6);
    let limit = ConsumerOptions::new().lag_bytes_max(Some(1));
    Log::builder(&dir).consumers().set("sink", limit).unwrap();
    let said = restart(&own, "first", &dir).refusal();
    assert_says(&said, &["would exceed a limit at record 1"]);
    assert_eq!(committed(&dir), 6);

    let advised = said.split_once("--set ").unwrap().1.split_once('`').unwrap().0;
    let set = ["consumers", "--set"].into_iter().chain(advised.split(' '));
    assert_exit(&run(&Vec::from_iter(set), &dir), 0);
    let mut sink = restart(&own, "first", &dir);
    sink.undo(0);
    sink.finish(1..=6);
}

#[test]
fn a_sink_keeps_the_rows_that_damage_or_a_salvage_has_taken_from_the_log() {
    let (parent, dir) = log_of(9);
    raw_log(&dir, 2);
    let own = Sink::start(&["--acks"], &dir).finish(1..=11);
    damage_the_middle(&dir);
    assert_says(&restart(&own, "first", &dir).refusal(), &["only copy", "later --from"]);
    let mut sink = restart(&own, "10", &dir);
    sink.undo(9);
    sink.finish(10..=11);

    // The sink's last record keeps its number, but those before the gap do not.
    let salvaged = parent.path().join("salvaged");
    assert_exit(&run(&["salvage", "--to", salvaged.to_str().unwrap()], &dir), 1);
    assert_says(&restart(&own, "first", &salvaged).refusal(), &["salvage", "new table"]);
    let mut sink = restart("none", "2", &salvaged);
    sink.bookmark();
    sink.finish(2..=11);
}

#[test]
fn the_sink_of_a_log_that_was_created_anew_is_told_to_keep_its_rows() {
    let (_old_parent, _old, own) = loaded(4);
    for (records, first) in [(2, 1), (4, 1), (8, 3), (8, 5), (8, 7)] {
        let (_parent, dir, _) = loaded(records);
        free_before(first, &dir);
        let said = Sink::start(&["--bookmark", &own], &dir).refusal();
        assert_says(
            &said,
            &["keep the sink's rows", "new table with --bookmark none --from first"],
        );
        assert!(!said.contains("delete") && !said.contains("undo"), "{said}");
        let mut sink = restart("none", "first", &dir);
        sink.bookmark();
        sink.finish(first..=records);
    }
}

#[test]
fn an_emptied_sink_is_told_of_freed_records_but_a_new_one_starts() {
    let (_parent, dir, _) = loaded(4);
    free_before(3, &dir);
    let assert_refused = || {
        let said = Sink::start(&["--bookmark", "none"], &dir).refusal();
        assert_says(&said, &["no longer has records 1 to 2", "--bookmark none --from first"]);
    };
    assert_refused();
    assert_eq!(committed(&dir), 4);
    assert_exit(&run(&["consumers", "--reset", "sink", "--from", "first"], &dir), 0);
    assert_refused();
    std::fs::write(dir.join("consumer-sink.cursor"), "damage").unwrap();
    assert_refused();
    let mut sink = restart("none", "first", &dir);
    sink.bookmark();
    sink.finish(3..=4);

    assert_exit(&run(&["consumers", "--remove", "sink"], &dir), 0);
    // The first run creates the consumer, and commits nothing.
    for _ in 0..2 {
        let mut sink = Sink::start(&["--bookmark", "none"], &dir);
        sink.bookmark();
        assert_fails(&sink.leave(), 1, &["the log begins at record 3"]);
    }
}

#[test]
fn a_lost_mirror_of_a_store_or_streams_is_told_to_empty_itself() {
    type Change = fn(&Path);
    let kinds: [(Change, bool); 3] = [
        (|dir| raw_log(dir, 1), false),
        (
            |dir| {
                let store = DataWal::open(dir).unwrap();
                store.put("key", "value").unwrap();
                store.compact().unwrap();
            },
            true,
        ),
        (
            |dir| {
                let streams = Streams::builder(dir).open().unwrap();
                streams.stream(7).unwrap().append("record").unwrap();
                streams.compact().unwrap();
            },
            true,
        ),
    ];
    for (change, is_mirrored) in kinds {
        let parent = memory_dir();
        let dir = parent.path().join("log");
        change(&dir);
        let mut sink = Sink::start(&["--acks"], &dir);
        let old = sink.part().1;
        sink.ack(&old);
        assert_exit(&sink.wait(), 0);
        assert_exit(&run(&["consumers", "--set", "sink", "--lag-bytes-max", "1"], &dir), 0);
        for _ in 0..3 {
            change(&dir);
        }
        if !is_mirrored {
            free_before(4, &dir);
        }
        let said = Sink::start(&["--bookmark", &old], &dir).refusal();
        assert_eq!(said.contains("mirror, empty it first"), is_mirrored, "{said}");
        // The library's message, which does not know the kind of log.
        let listed = stdout(&run(&["consumers", "--json"], &dir));
        for said in [Sink::start(&["--acks"], &dir).refusal(), listed] {
            assert_says(&said, &["empty a mirror of a store or streams"]);
        }
    }
}

#[test]
fn the_run_whose_bookmark_undoes_a_reset_says_so() {
    let (_parent, dir, own) = loaded(4);
    raw_log(&dir, 2);
    let said_by_run = || {
        let mut sink = Sink::start(&["--bookmark", &own], &dir);
        let bookmark = sink.read(5..=6);
        sink.ack(&bookmark);
        stderr(&sink.wait())
    };
    for (from, is_damaged) in [("6", false), ("1", false), ("2", true), ("5", false)] {
        if is_damaged {
            std::fs::write(dir.join("consumer-sink.cursor"), "damage").unwrap();
        }
        assert_exit(&run(&["consumers", "--reset", "sink", "--from", from], &dir), 0);
        let told = format!("reset to record {from}, but the sink's bookmark decides");
        assert_eq!(said_by_run().contains(&told), from != "5", "{from}");
        assert_eq!(said_by_run(), "");
    }
}

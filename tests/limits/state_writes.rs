//! Writes to `state` that fail for lack of space.

use std::assert_matches;

use super::*;

#[test]
fn a_note_for_which_there_is_no_room_ends_nothing_and_is_tried_again() {
    let test = "a_note_for_which_there_is_no_room_ends_nothing_and_is_tried_again";
    run_case(test, no_room_for_a_note, None);
}

fn no_room_for_a_note(dir: &Path, backend: BackendKind) {
    ignore_file_size_signal();
    let pause = Some(Duration::from_millis(10));
    let log = builder(dir, backend).segment_bytes(32 << 10).note_after(pause).open().unwrap();
    if !has_short_segments(&log) {
        return;
    }
    append(&log, 1);
    // One of the two slots of `state` lies beyond the limit, and no segment does.
    Limit::FileBytes.set(Some(48 << 10));
    let start = Instant::now();
    let until = |what: &dyn Fn() -> bool| {
        while !what() {
            assert!(start.elapsed() < Duration::from_secs(60), "it never comes");
            std::thread::yield_now();
        }
    };
    for _ in 0..3 {
        let tried = || log.metrics().notes + log.metrics().notes_refused;
        let before = tried();
        append(&log, 1);
        until(&|| tried() > before);
    }
    assert!(log.metrics().notes_refused > 0);
    append(&log, 10);
    // Count first, because the only write that is due may succeed as soon as the limit is gone.
    let noted = log.metrics().notes;
    Limit::FileBytes.set(None);
    until(&|| log.metrics().notes > noted);
    append(&log, 10);
    let last = log.appended_seq();
    drop(log);
    assert_goes_on(dir, backend, last);
}

// Checks promise 10.
#[test]
fn a_change_of_state_without_room_changes_nothing_and_the_log_goes_on() {
    let test = "a_change_of_state_without_room_changes_nothing_and_the_log_goes_on";
    run_case(test, no_room_for_state, None);
}

/// Simulates a full copy-on-write file system, where even an overwrite needs space.
fn no_room_for_state(dir: &Path, backend: BackendKind) {
    ignore_file_size_signal();
    let log = builder(dir, backend).segment_bytes(32 << 10).note_after(None).open().unwrap();
    if !has_short_segments(&log) {
        return;
    }
    append(&log, 10);
    type Change = fn(&Log) -> Result<(), Error>;
    let changes: [Change; 4] = [
        |log| log.checkpoint(Seq::FIRST, b"note"),
        |log| log.truncate_before(log.durable_seq()).map(drop),
        |log| log.truncate_after(log.durable_seq().prev()),
        |log| log.restart_at(Seq::new(log.durable_seq().get() + 5), b"snapshot"),
    ];
    // The second slot of `state` is beyond the first limit, and the other one lies inside of it.
    for limit in [48 << 10, SECOND_SLOT + 100] {
        Limit::FileBytes.set(Some(limit));
        let deadline = support::Deadline::start();
        // Writes alternate between the slots.
        while log.checkpoint(Seq::FIRST, b"first").is_ok() {
            deadline.check();
        }
        let mut reader = log.reader().unwrap();
        for change in changes {
            let seen = || (log.first_seq(), log.durable_seq(), log.last_checkpoint());
            let before = seen();
            let refused = change(&log).unwrap_err();
            assert_matches!(refused, Error::NoSpace { .. });
            assert_names(&refused, &dir.join("state"), "too large");
            assert_eq!(seen(), before);
            append(&log, 1);
        }
        assert_eq!(reader.by_ref().map(Result::unwrap).count() as u64, reader.end_seq().get());
    }
    // A later torn write must not be able to complete the failed one.
    let second = SECOND_SLOT as usize;
    assert_eq!(fs::read(dir.join("state")).unwrap()[second..][..100], [0; 100]);
    Limit::FileBytes.set(None);
    changes.iter().for_each(|change| change(&log).unwrap());
    let first = log.first_seq();
    append(&log, 1);
    log.close().unwrap();
    drop(log);
    let log = builder(dir, backend).open().unwrap();
    assert_eq!((log.first_seq(), log.durable_seq()), (first, first));
}

/// Where the second slot of `state` begins.
const SECOND_SLOT: u64 = 64 << 10;

/// Whether a limit on the length of files can stop a write to `state` and none to a segment. If
/// not, reports the case as skipped.
fn has_short_segments(log: &Log) -> bool {
    let is_short = log.backend().unit_bytes < SECOND_SLOT;
    if !is_short {
        skip("one batch is as long as the first slot of `state`");
    }
    is_short
}

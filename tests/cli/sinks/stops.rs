//! What a signal does to a sink's command.

use std::io::BufReader;
use std::os::unix::process::ExitStatusExt;

use super::*;

/// A closed log of `batches` batches of `records` records, each of which prints as over 100 bytes.
fn small_records(batches: u64, records: u64) -> (TempDir, PathBuf) {
    let (parent, dir) = log_of(0);
    let mut batch = Batch::new();
    for _ in 0..records {
        batch.push("x".repeat(70)).unwrap();
    }
    let log = Log::open(&dir).unwrap();
    for _ in 0..batches {
        log.append(&batch).unwrap();
    }
    (parent, dir)
}

impl Sink {
    /// Sends a signal, and waits until the command has said what it waits for.
    fn stop(&mut self) {
        self.0.signal(libc::SIGTERM);
        // Without a buffer, which would take later lines away.
        let messages = BufReader::with_capacity(1, self.0.child.stderr.as_mut().unwrap());
        assert!(messages.lines().any(|line| line.unwrap().contains("stopping; waiting for")));
    }

    /// Reads to the end, which must be a bookmark. Returns that and its record.
    fn read_rest(&mut self) -> (u64, String) {
        let lines = Vec::from_iter(std::iter::from_fn(|| self.line()));
        let [.., record, bookmark] = &lines[..] else { panic!("{lines:?}") };
        (seq_of(record), bookmark["bookmark"].as_str().unwrap().to_owned())
    }

    /// Waits until the command is blocked, or soon will be.
    fn await_output(&mut self) {
        assert!(!self.0.stdout.fill_buf().unwrap().is_empty());
    }
}

#[test]
fn a_stop_finishes_the_batch_or_the_count_and_keeps_the_consumer_until_the_answer() {
    // The records in a pipe, in this test's buffer and in one more write.
    let in_flight = (pipe_bytes() + (16 << 10)) / 100;
    let count = 5 * in_flight;
    for (records, options, step) in [
        (50, &[][..], 50),
        (count / 2, &["--follow"], count / 2),
        (count, &["--bookmark-every", "37"], 37),
        (50, &["--bookmark-every", "1", "--follow"], 1),
    ] {
        let (_parent, dir) = small_records(count / records, records);
        let mut sink = Sink::start(&[&["--acks"], options].concat(), &dir);
        sink.await_output();
        sink.stop();
        let (last, bookmark) = sink.read_rest();
        assert!(last.is_multiple_of(step) && last < in_flight + step, "{options:?}: {last}");
        assert!(Sink::start(&["--acks"], &dir).refusal().contains("in use"));
        // This answer ends the run, so only the last commit can store it.
        sink.ack(&bookmark);
        assert_fails(&sink.wait(), 0, &[&format!("the last committed record is {last}")]);
        assert_eq!(committed(&dir), last);
    }
}

/// A pipe holds 16 pages.
fn pipe_bytes() -> u64 {
    let page = stdout(&std::process::Command::new("getconf").arg("PAGESIZE").output().unwrap());
    16 * page.trim().parse::<u64>().unwrap()
}

#[test]
fn the_wait_ends_if_the_sink_goes_away_and_at_a_second_signal() {
    let (_parent, dir) = log_of(1);
    let mut idle = Sink::start(&["--acks", "--follow"], &dir);
    idle.read(1..=1);
    idle.stop();
    assert_eq!(idle.line(), None);
    assert_fails(&idle.leave(), 0, &["no record is committed"]);

    let (_parent, dir) = backlog_of(9);
    let mut blocked = Sink::start(&["--acks"], &dir);
    let bookmark = blocked.read(1..=4 * BATCH_RECORDS);
    blocked.await_output();
    blocked.ack(&bookmark);
    blocked.stop();
    // A signal within a tick of the first one counts as its repeat.
    poll_until(|| {
        let has_ended = blocked.0.child.try_wait().unwrap().is_some();
        if !has_ended && committed(&dir) > 0 {
            blocked.0.signal(libc::SIGTERM);
        }
        has_ended
    });
    assert_eq!(blocked.wait().status.signal(), Some(libc::SIGTERM));
    assert_eq!(committed(&dir), 4 * BATCH_RECORDS);
}

#[test]
fn a_stop_waits_for_the_answer_to_an_undo() {
    let (_parent, dir) = log_of(3);
    let stored = Sink::start(&["--acks"], &dir).finish(1..=3);
    Log::open(&dir).unwrap().truncate_after(ringwal::Seq::new(1)).unwrap();
    raw_log(&dir, 1);
    let mut sink = Sink::start(&["--bookmark", &stored], &dir);
    sink.undo(1);
    sink.stop();
    assert_fails(&sink.leave(), 0, &["nothing was committed"]);

    let mut sink = Sink::start(&["--bookmark", &stored], &dir);
    let bookmark = sink.undo(1);
    sink.stop();
    sink.ack(&bookmark);
    assert_eq!(sink.line(), None);
    assert_fails(&sink.wait(), 0, &["the last committed record is 1"]);
}

#[test]
fn a_last_commit_that_fails_after_a_signal_is_reported() {
    let (_parent, dir) = log_of(3);
    let mut sink = Sink::start(&["--acks", "--follow"], &dir);
    let bookmark = sink.read(1..=3);
    sink.stop();
    assert_eq!(sink.line(), None);
    Log::open(&dir).unwrap().truncate_after(ringwal::Seq::new(1)).unwrap();
    sink.ack(&bookmark);
    assert_fails(&sink.wait(), 1, &["no record is committed", "--reset sink"]);
}

#[test]
#[cfg(target_os = "linux")]
fn the_wait_lasts_while_the_sink_reads_and_ends_when_it_has_long_done_nothing() {
    use std::io::Read;

    if support::short_or_full(true, false) {
        let test = "the_wait_lasts_while_the_sink_reads_and_ends_when_it_has_long_done_nothing";
        return support::skipped!("{test}: it takes 40 s, so it needs RINGWAL_FULL_TESTS=1");
    }
    let (_parent, dir) = small_records(1, 200);
    let (_other_parent, other) = log_of(1);
    let mut slow = Sink::start(&["--acks"], &dir);
    slow.await_output();
    slow.stop();
    let mut silent = Sink::start(&["--acks"], &other);
    silent.read(1..=1);
    silent.stop();
    // The other command is the clock. All of the slow sink's output is in its pipe.
    let mut text = Vec::from(slow.0.stdout.buffer());
    for _ in 0..1000 {
        if silent.0.child.try_wait().unwrap().is_some() {
            break;
        }
        slow.0.stdout.get_mut().take(1).read_to_end(&mut text).unwrap();
        std::thread::park_timeout(std::time::Duration::from_millis(200));
    }
    assert_fails(
        &silent.wait(),
        0,
        &["has not read or answered for 30 s", "no record is committed"],
    );
    slow.0.stdout.get_mut().read_to_end(&mut text).unwrap();
    let last: Value = serde_json::from_str(&text.lines().last().unwrap().unwrap()).unwrap();
    slow.ack(last["bookmark"].as_str().unwrap());
    assert_fails(&slow.wait(), 0, &["the last committed record is 200"]);
}

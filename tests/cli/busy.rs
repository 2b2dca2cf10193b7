//! The reading commands, and a writer that overtakes them. The writer acts while the command is
//! paused at a system call or blocked by its output, so no test depends on timing.

mod exports;
pub(crate) mod pauses;
mod tail;

use std::fs;
use std::io::Read;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use ringwal::replication::ShardId;
use ringwal::streams::Streams;
use ringwal::{Log, Seq};

use crate::command::{assert_exit, memory_dir, ringwal, run, segments, stderr};
use crate::daemons::Running;
use crate::operator::{flip_bit_in, json, stdout};
use pauses::{Paused, at_each_early_call, can_pause};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Appends segments of three records, each of which names its sequence number.
fn add_segments(dir: &Path, count: u32) {
    let log = Log::open(dir).unwrap();
    for _ in 0..count {
        log.rotate().unwrap();
        for _ in 0..3 {
            log.append(format!("<{}>", log.appended_seq().next())).unwrap();
        }
    }
    log.close().unwrap();
}

fn nine_records(dir: &Path) {
    add_segments(dir, 3);
}

fn free_before(dir: &Path, seq: u64) {
    let freed = Log::open(dir).unwrap().truncate_before(Seq::new(seq)).unwrap();
    assert_eq!(freed.first_seq.get(), seq);
}

/// Turns records 1 to 9 into records 4 to 15.
fn move_on(dir: &Path) {
    add_segments(dir, 2);
    free_before(dir, 4);
}

/// Checks that `write` gives the same result during the start of a command as before it.
fn assert_as_if_begun_later(line: &str, write: fn(&Path), code: i32) {
    at_each_early_call(line, nine_records, write, |dir, output| {
        assert_exit(&output, code);
        assert_eq!(output, run(&words(line), dir));
    });
}

#[test]
fn a_truncation_before_the_first_record_fails_no_dump() {
    if can_pause("a_truncation_before_the_first_record_fails_no_dump") {
        for line in ["dump", "dump --limit 1", "dump --since 1d --to 14"] {
            assert_as_if_begun_later(line, move_on, 0);
        }
        assert_as_if_begun_later("dump --reverse --to 2", move_on, 0);
    }
}

#[test]
fn a_check_that_is_overtaken_beyond_its_open_segments_finds_a_sound_log() {
    if !can_pause("a_check_that_is_overtaken_beyond_its_open_segments_finds_a_sound_log") {
        return;
    }
    let backup = memory_dir();
    add_segments(backup.path(), 1);
    for line in ["verify", &format!("repair --dry-run --from {}", backup.path().display())] {
        let dir = memory_dir();
        add_segments(dir.path(), 30);
        let mut command = Paused::with_few_descriptors(line, dir.path(), &segments(dir.path())[1]);
        assert!(command.run_to_pause());
        free_before(dir.path(), 85);
        assert_exit(&command.finish(), 0);
    }
}

#[test]
fn a_cut_before_the_first_record_fails_no_dump() {
    if !can_pause("a_cut_before_the_first_record_fails_no_dump") {
        return;
    }
    let replace_the_end = |dir: &Path| {
        let log = Log::open(dir).unwrap();
        log.truncate_after(Seq::new(5)).unwrap();
        log.append("another").unwrap();
    };
    assert_as_if_begun_later("dump", replace_the_end, 0);
}

/// Creates a log of three records.
fn from_1970(dir: &Path) {
    let line = r#"{"data_b64":"b2xk","time_nanos":1}"#.to_owned() + "\n";
    let file = dir.with_extension("jsonl");
    fs::write(&file, line.repeat(3)).unwrap();
    assert_exit(&run(&["import", dir.to_str().unwrap(), "--from", "jsonl"], &file), 0);
}

#[test]
fn a_cut_of_records_after_the_time_range_fails_no_output() {
    if !can_pause("a_cut_of_records_after_the_time_range_fails_no_output") {
        return;
    }
    let parent = memory_dir();
    let dir = parent.path().join("log");
    from_1970(&dir);
    add_segments(&dir, 1);
    // A cut follows each view, until the command keeps one whose newest record is already gone.
    let mut command = Paused::at_each_close("dump --until 1d", &dir, &dir.join("state"));
    let log = Log::open(&dir).unwrap();
    support::repeat_while(|| {
        log.truncate_after(Seq::new(6)).unwrap();
        log.append("replaced").unwrap();
        command.run_to_pause()
    });
    let output = command.finish();
    assert_exit(&output, 0);
    assert_eq!(stdout(&output), "old\n".repeat(3));
}

#[test]
fn a_new_view_selects_new_and_replaced_records_by_their_own_times() {
    if !can_pause("a_new_view_selects_new_and_replaced_records_by_their_own_times") {
        return;
    }
    let replace_the_end = |dir: &Path| {
        Log::open(dir).unwrap().truncate_after(Seq::FIRST).unwrap();
        add_segments(dir, 1);
    };
    at_each_early_call("dump --until 1d", from_1970, replace_the_end, |_, output| {
        assert_exit(&output, 0);
        assert_eq!(stdout(&output), "old\n");
    });
}

#[test]
fn a_freed_record_that_from_names_is_an_error() {
    if can_pause("a_freed_record_that_from_names_is_an_error") {
        for line in ["dump --from 2", "tail --from 2"] {
            assert_as_if_begun_later(line, move_on, 1);
        }
    }
}

#[test]
fn a_record_that_from_names_is_printed_while_its_file_can_be_read() {
    if !can_pause("a_record_that_from_names_is_printed_while_its_file_can_be_read") {
        return;
    }
    let parent = memory_dir();
    let dir = parent.path().join("log");
    nine_records(&dir);
    let oldest = segments(&dir).remove(0);
    let bytes = fs::read(&oldest).unwrap();
    let mut command = Paused::at_each_close("dump --from 2 --limit 1", &dir, &oldest);
    assert!(command.run_to_pause());
    // A writer records a truncation before it removes the file.
    free_before(&dir, 4);
    fs::write(&oldest, bytes).unwrap();
    let output = command.finish();
    assert_exit(&output, 0);
    assert_eq!(stdout(&output), "<2>\n");
}

#[test]
fn a_stream_that_only_an_overtaken_view_has_is_reported_as_missing() {
    if !can_pause("a_stream_that_only_an_overtaken_view_has_is_reported_as_missing") {
        return;
    }
    let mut nth = 0;
    support::repeat_while(|| {
        nth += 1;
        let parent = memory_dir();
        let dir = parent.path().join("log");
        let streams = Streams::open(&dir).unwrap();
        let stream = streams.stream("gone").unwrap();
        stream.append([7; 5000]).unwrap();
        stream.delete().unwrap();
        streams.close().unwrap();
        let oldest = segments(&dir).remove(0);
        // The last of these opens comes after the command has found the stream's first record.
        let mut command = Paused::at_open("dump --stream gone", &dir, Path::new("state"), nth);
        if !command.run_to_pause() {
            return false;
        }
        Streams::open(&dir).unwrap().compact().unwrap();
        assert!(!oldest.exists());
        let output = command.finish();
        assert_exit(&output, 2);
        assert!(stderr(&output).contains("has no stream"), "{}", stderr(&output));
        true
    });
    assert!(nth > 2);
}

#[test]
fn a_new_view_reports_old_and_new_damage() {
    if !can_pause("a_new_view_reports_old_and_new_damage") {
        return;
    }
    let check = |dir: &Path, output: Output| {
        assert_exit(&output, 1);
        assert!(stdout(&output).starts_with("<4>\n"));
        assert_eq!(output, run(&["dump"], dir));
    };
    let write_damage = |dir: &Path| {
        move_on(dir);
        flip_bit_in(dir, b"<11>", 0);
    };
    for line in ["dump", "dump --to 14"] {
        at_each_early_call(line, nine_records, write_damage, check);
    }

    let damaged = |dir: &Path| {
        add_segments(dir, 4);
        flip_bit_in(dir, b"<8>", 0);
    };
    let free_unawares = |dir: &Path| {
        let log = Log::builder(dir).fast_open(true).open().unwrap();
        log.truncate_before(Seq::new(4)).unwrap();
    };
    at_each_early_call("dump", damaged, free_unawares, check);
}

#[test]
fn a_truncation_fails_no_statistics_and_counts_no_record_twice() {
    if !can_pause("a_truncation_fails_no_statistics_and_counts_no_record_twice") {
        return;
    }
    let free = |dir: &Path| free_before(dir, 7);
    at_each_early_call("inspect --stats --json", nine_records, free, |_, output| {
        assert_exit(&output, 0);
        let report = json(&output);
        assert!(report["record_bytes"]["count"] == 3 || report["record_bytes"]["count"] == 9);
        assert_eq!(report["batch_bytes"]["count"], report["record_bytes"]["count"]);
    });
}

#[test]
fn a_command_begins_again_several_times_and_then_gives_the_next_step() {
    if !can_pause("a_command_begins_again_several_times_and_then_gives_the_next_step") {
        return;
    }
    // Each attempt closes the segment `index` after it has chosen its first record. A tail opens
    // only the last one until then, but does so repeatedly.
    for (line, count, index, advice) in
        [("dump", 14, 12, "`ringwal backup "), ("tail --from first", 150, 149, "--consumer NAME")]
    {
        for (truncations, code) in [(index as u64 / 4, 0), (index as u64, 1)] {
            let parent = memory_dir();
            let dir = parent.path().join("log");
            add_segments(&dir, count);
            let mut command = Paused::at_each_close(line, &dir, &segments(&dir)[index]);
            let log = Log::open(&dir).unwrap();
            let mut freed = 0;
            while command.run_to_pause() && freed < truncations {
                freed += 1;
                log.truncate_before(Seq::new(3 * freed + 1)).unwrap();
            }
            let output = command.finish();
            assert_exit(&output, code);
            assert_eq!(stderr(&output).contains(advice), code == 1, "{}", stderr(&output));
        }
    }
}

#[test]
fn looking_for_truncations_does_not_block_on_a_fifo() {
    let parent = memory_dir();
    let state = parent.path().join("state");
    nine_records(parent.path());
    fs::remove_file(&state).unwrap();
    assert!(Command::new("mkfifo").arg(state).status().unwrap().success());
    for line in ["dump", "export", "inspect --stats"] {
        let mut command = ringwal(&words(line), parent.path());
        assert_eq!(Running::start(command.stderr(Stdio::null())).wait().code(), Some(2));
    }
}

/// Appends a segment with one record, which is more than a pipe and the command's buffer hold.
fn add_large(log: &Log) -> Seq {
    log.rotate().unwrap();
    log.append(vec![b'x'; 2 << 20]).unwrap()
}

/// Runs `meanwhile` with the command's process id while a large first record blocks its output.
fn blocked(line: &str, dir: &Path, meanwhile: impl FnOnce(u32)) -> Output {
    let mut command = ringwal(&words(line), dir);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut first = [0];
    child.stdout.as_mut().unwrap().read_exact(&mut first).unwrap();
    meanwhile(child.id());
    let mut output = child.wait_with_output().unwrap();
    output.stdout.insert(0, first[0]);
    output
}

/// The commands that a message advises, without the program and the log's directory.
fn advised(output: &Output, dir: &Path) -> Vec<String> {
    let said = stderr(output).replace(&format!(" {}", dir.display()), "");
    said.split('`').filter_map(|it| it.strip_prefix("ringwal ")).map(str::to_owned).collect()
}

fn open_segments(pid: u32) -> usize {
    let links = fs::read_dir(format!("/proc/{pid}/fd")).unwrap();
    let paths = links.map(|link| fs::read_link(link.unwrap().path()).unwrap());
    paths.filter(|path| path.extension().is_some_and(|it| it == "seg")).count()
}

#[test]
fn an_overtaken_output_fails_and_the_advised_backup_can_be_read() {
    for line in ["dump --shard 3", "export --shard 3"] {
        let parent = memory_dir();
        let (dir, copy) = (parent.path().join("log"), parent.path().join("copy"));
        let log = Log::builder(&dir).shard(ShardId::new(3)).open().unwrap();
        let overtake = |pid| {
            assert_eq!(open_segments(pid), 1, "it holds no segment that it has not reached");
            log.truncate_before(add_large(&log)).unwrap();
            add_large(&log);
        };
        add_large(&log);
        add_large(&log);
        let failed = blocked(line, &dir, overtake);
        assert_exit(&failed, 1);
        assert!(stderr(&failed).contains("record 2 was truncated"), "{}", stderr(&failed));
        assert!(!stdout(&failed).contains("export_records"));

        let backup = advised(&failed, &dir)[0].replace("NEWDIR", copy.to_str().unwrap());
        assert_exit(&run(&words(&backup), &dir), 0);
        let expected = stdout(&run(&words(line), &dir));
        let of_copy = blocked(line, &copy, overtake);
        assert_exit(&of_copy, 0);
        assert!(without_history(&stdout(&of_copy)) == without_history(&expected));
    }
}

#[test]
fn a_reverse_output_fails_only_if_it_reaches_a_record_that_is_gone() {
    let free: fn(&Log) = |log| assert_eq!(log.truncate_before(Seq::new(2)).unwrap().segments, 1);
    let replace: fn(&Log) = |log| {
        log.truncate_after(Seq::FIRST).unwrap();
        log.append("another").unwrap();
    };
    for (line, write, records, gone) in [
        ("dump --reverse", free, 2, Some(1)),
        ("dump --reverse --limit 2", free, 2, None),
        ("dump --reverse --from 2", free, 2, None),
        ("dump --reverse", replace, 1, Some(2)),
    ] {
        let dir = memory_dir();
        let log = Log::open(dir.path()).unwrap();
        for _ in 0..3 {
            add_large(&log);
        }
        let output = blocked(line, dir.path(), |_| write(&log));
        assert_exit(&output, gone.is_some().into());
        assert_eq!(stdout(&output).lines().count(), records, "{line}");
        if let Some(seq) = gone {
            let said = stderr(&output);
            assert!(said.contains(&format!("record {seq} ")), "{line}: {said}");
            assert!(advised(&output, dir.path())[0].starts_with("backup"), "{line}: {said}");
        }
    }
}

/// The text around the history in an export, which has one more epoch in a backup.
fn without_history(output: &str) -> (&str, &str) {
    match output.split_once("\"history_b64\":\"") {
        Some((before, rest)) => (before, rest.split_once('"').unwrap().1),
        None => (output, ""),
    }
}

#[test]
fn a_selection_by_time_does_not_skip_records_that_are_freed_during_its_output() {
    let parent = memory_dir();
    let dir = parent.path().join("log");
    // Each open begins an epoch, which is searched by itself.
    for _ in 0..3 {
        add_large(&Log::open(&dir).unwrap());
    }
    let whole = run(&["export"], &dir).stdout;
    let output = blocked("export --since 1d", &dir, |_| free_before(&dir, 3));
    // The search has left the freed file open.
    assert_exit(&output, 0);
    assert!(output.stdout == whole);
}

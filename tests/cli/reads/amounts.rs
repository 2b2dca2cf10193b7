//! Counts the bytes that each command reads.

mod statistics;

use std::path::Path;
use std::process::Command;

use ringwal::{BackendKind, Durability, Log};

use super::{printed, time_of};
use crate::command::{assert_exit, memory_dir};
use crate::operator::stdout;

const SEGMENT_BYTES: u64 = 256 << 10;
const RECORD_BYTES: usize = 8000;
const RECORDS: u64 = 3000;
const LOG_BYTES: u64 = RECORDS * RECORD_BYTES as u64;

/// Creates a log of about a hundred segments, with one record in each batch.
fn large_log(dir: &Path, durability: Durability, segment_bytes: u64) {
    let builder = Log::builder(dir).backend(BackendKind::Std).durability(durability);
    let log = builder.first_segment_bytes(segment_bytes).segment_bytes(segment_bytes);
    let log = log.open().unwrap();
    for _ in 0..RECORDS {
        log.append([b'x'; RECORD_BYTES]).unwrap();
    }
    log.close().unwrap();
}

/// Whether the kernel counts reads. If not, reports `test` as skipped.
fn can_count(test: &str) -> bool {
    let counts = support::usage::proc_number(std::process::id(), "io", "rchar:").is_some();
    if !counts {
        support::skipped!("{test}: no I/O counters");
    }
    counts
}

/// The bytes that a command reads, which must succeed.
fn bytes_read(line: &str, dir: &Path) -> u64 {
    counter("rchar:", line, dir)
}

fn counter(label: &str, line: &str, dir: &Path) -> u64 {
    // A shell's counters include those of its finished children.
    let script = format!(r#""$@" >/dev/null && grep {label} /proc/$$/io"#);
    let mut words = line.split(' ');
    let mut shell = Command::new("sh");
    shell.args(["-c", &script, "sh", env!("CARGO_BIN_EXE_ringwal")]).args(words.next());
    let output = shell.arg(dir).args(words).output().unwrap();
    assert_exit(&output, 0);
    stdout(&output).strip_prefix(label).unwrap().trim().parse().unwrap()
}

#[test]
fn stat_reads_no_batch_for_a_lagging_consumer() {
    const BATCH_BYTES: u64 = 800_000;
    if !can_count("stat_reads_no_batch_for_a_lagging_consumer") {
        return;
    }
    let parent = memory_dir();
    let dir = parent.path().join("log");
    let mut batch = ringwal::Batch::new();
    (0..BATCH_BYTES / 1000).for_each(|_| _ = batch.push([b'x'; 1000]).unwrap());
    let log = Log::builder(&dir).first_segment_bytes(8 << 20).open().unwrap();
    (0..4).for_each(|_| _ = log.append(&batch).unwrap());
    let options = ringwal::ConsumerOptions::new().start(ringwal::Seq::new(2000));
    let options = options.idle_max(Some(std::time::Duration::from_hours(1)));
    log.close().unwrap();
    let [one, five] = [&["a"][..], &["b", "c", "d", "e"]].map(|names| {
        names.iter().for_each(|it| Log::builder(&dir).consumers().set(it, options).unwrap());
        // The cursors are then from an earlier epoch.
        Log::open(&dir).unwrap().close().unwrap();
        bytes_read("stat", &dir)
    });
    assert!(five < one + BATCH_BYTES, "{one} and {five} bytes");
}

#[test]
fn a_command_that_needs_a_few_records_reads_a_few_segments() {
    if !can_count("a_command_that_needs_a_few_records_reads_a_few_segments") {
        return;
    }
    for durability in [Durability::Synced, Durability::Written] {
        let parent = memory_dir();
        let dir = parent.path().join("log");
        large_log(&dir, durability, SEGMENT_BYTES);
        let [early, middle, later, late] = [5, 1500, 1505, 2995].map(|seq| time_of(&dir, seq));
        for line in [
            "dump --limit 1",
            "dump --to 5",
            "dump --from 1500 --limit 10",
            &format!("dump --since {middle} --limit 10"),
            &format!("dump --since {middle} --until {later}"),
            &format!("dump --until {early}"),
            "dump --reverse --limit 10",
            "dump --reverse --to 1500 --limit 10",
            &format!("dump --reverse --until {middle} --limit 10"),
            &format!("dump --reverse --since {late}"),
            "export --from 1500 --to 1510",
            &format!("export --since {late}"),
            &format!("tail --since {late}"),
            "tail -n 3",
            "inspect --seq 1500",
            "checkpoint --set 5",
            "demote",
            "follow --fast-open --rewind-to 2999",
            "promote --fast-open",
        ] {
            let bytes = bytes_read(line, &dir);
            assert!(bytes < LOG_BYTES / 8, "{durability:?}, {line}: {bytes} bytes");
        }
        printed("demote", &dir);
        assert!(bytes_read("promote", &dir) > LOG_BYTES, "it verifies the replica by default");
    }
}

#[test]
fn a_range_of_times_reads_no_batch_of_the_other_epochs() {
    if !can_count("a_range_of_times_reads_no_batch_of_the_other_epochs") {
        return;
    }
    let parent = memory_dir();
    let dir = parent.path().join("log");
    const BATCH_BYTES: u64 = 1 << 20;
    for epoch in 0..16 {
        let log = Log::builder(&dir).backend(BackendKind::Std).fast_open(true).open().unwrap();
        let bytes = if epoch % 5 == 0 { 1 } else { BATCH_BYTES as usize };
        log.append(vec![b'x'; bytes]).unwrap();
    }
    let line = format!("dump --since {} --until {}", time_of(&dir, 6), time_of(&dir, 7));
    assert_eq!(printed(&line, &dir), "x\n");
    let bytes = bytes_read(&line, &dir);
    assert!(bytes < 6 * BATCH_BYTES, "{bytes} bytes");
}

#[test]
fn neither_batches_nor_consumers_multiply_the_reads_of_one_segment() {
    if !can_count("neither_batches_nor_consumers_multiply_the_reads_of_one_segment") {
        return;
    }
    let parent = memory_dir();
    let dir = parent.path().join("log");
    large_log(&dir, Durability::Written, 2 * LOG_BYTES);
    let bytes = bytes_read("inspect --stats", &dir);
    assert!(bytes < LOG_BYTES * 5 / 4, "{bytes} bytes");

    for line in ["dump", "tail"] {
        let reads = counter("syscr:", line, &dir);
        assert!(reads < RECORDS / 10, "{line}: {reads} reads");
    }

    let consumers = Log::builder(&dir).consumers();
    let add = |number: u64| {
        let options = ringwal::ConsumerOptions::new().start(ringwal::Seq::new(RECORDS - number));
        consumers.open_with(&format!("c{number}"), options).unwrap();
    };
    add(1);
    let of_one = bytes_read("consumers", &dir);
    (2..=4).for_each(add);
    let of_four = bytes_read("consumers", &dir);
    assert!(of_four < of_one + LOG_BYTES / 4, "{of_one} and {of_four} bytes");
}

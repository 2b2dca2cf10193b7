//! An unfinished last line is cut off only if it begins an uncommitted record.

use std::fs::{self, File};
use std::path::Path;

use super::Audit;
use crate::command::{assert_exit, run};
use crate::operator::machines::machine_log;
use crate::operator::{event_log, store};

/// The record `one` is committed and in the file, and these are neither.
fn after_one(records: &[&str]) -> Audit {
    let audit = Audit::new(&["one"]);
    audit.tail(0, &[]);
    audit.append(records);
    audit
}

#[test]
fn the_start_of_any_uncommitted_line_is_cut_off() {
    let long = "0123456789".repeat(30_000);
    let zeros = "\0".repeat(200_000);
    let records = ["two", "a\0b", &long, "last\nlines"];
    for (whole, fragment) in [
        ("", "t"),
        ("", "two"),
        ("", "\0"),
        ("", &zeros),
        ("", &format!("tw{zeros}")),
        ("two\n", "a\0"),
        ("two\n", &long[..250_001]),
        ("last\n", "lin"),
    ] {
        let audit = after_one(&records);
        audit.add(format!("{whole}{fragment}"));
        let said = audit.tail(0, &["--framing", "lines"]);
        assert!(said.contains("cut an unfinished last line"), "{said}");
        assert!(audit.read("audit") == format!("one\n{whole}{}\n", records.join("\n")));
    }
}

#[test]
fn any_other_fragment_stays_until_the_file_is_renamed() {
    // The first begins a committed record, and the last a line that this format does not print.
    for fragment in ["on", "other", "twos", "wo", "t\0o", "\0two", "other\0\0", "{\"seq\":2"] {
        let audit = after_one(&["two"]);
        audit.add(fragment);
        let said = audit.tail(1, &[]);
        assert!(said.contains("rename it") && !said.contains("cut"), "{said}");
        assert_eq!((audit.read("audit"), audit.committed()), (format!("one\n{fragment}"), Some(1)));
        fs::rename(&audit.path, audit.at("old")).unwrap();
        audit.tail(0, &[]);
        assert_eq!(audit.read("audit"), "two\n");
    }
}

#[test]
fn nothing_is_cut_off_without_an_uncommitted_record() {
    for fragment in ["on", "\0"] {
        let audit = Audit::new(&["one"]);
        audit.tail(0, &[]);
        audit.add(fragment);
        audit.tail(1, &[]);
        assert_eq!(audit.read("audit"), format!("one\n{fragment}"));
    }
}

#[test]
fn a_refused_file_leaves_no_new_consumer() {
    let audit = Audit::new(&["one"]);
    audit.add("other");
    audit.tail(1, &[]);
    assert_eq!(audit.committed(), None);
}

#[test]
fn a_fragment_is_recognized_in_each_kind_of_log_and_each_format() {
    let raw = |dir: &Path| crate::operator::raw_log(dir, 3);
    let streams = |dir: &Path| {
        let streams = ringwal::streams::Streams::open(dir).unwrap();
        streams.stream(7).unwrap().append("record").unwrap();
    };
    let logs: [&dyn Fn(&Path); 5] =
        [&raw, &streams, &|dir| store(dir, 3), &|dir| event_log(dir, 3), &machine_log];
    for make in logs {
        for options in [&[][..], &["--timestamps"], &["--format", "digest"]] {
            let audit = Audit::without_log();
            make(&audit.dir);
            let lines = run(&[&["tail", "--from", "first"], options].concat(), &audit.dir).stdout;
            let fragment = lines.split(|byte| *byte == b'\n').next().unwrap();
            audit.add(fragment);
            assert!(audit.tail(0, options).contains("cut an unfinished last line"));
            assert!(fs::read(&audit.path).unwrap() == lines, "{options:?}");
        }
    }
}

#[test]
fn the_start_reads_only_the_end_of_a_huge_file() {
    const HOLE_BYTES: u64 = 1 << 40;
    for (end, code) in [("\n", 0), ("\ntw", 0), ("tw", 1), ("", 1)] {
        let audit = after_one(&["two"]);
        if File::options().write(true).open(&audit.path).unwrap().set_len(HOLE_BYTES).is_err() {
            return support::skipped!("the_start_reads_only_the_end: it needs sparse files");
        }
        audit.add(end);
        assert_exit(
            &audit.shell("timeout 120 \"$0\" tail log --consumer audit --output audit"),
            code,
        );
        let added = if code == 0 { "\ntwo\n" } else { end };
        assert_eq!(fs::metadata(&audit.path).unwrap().len(), HOLE_BYTES + added.len() as u64);
    }
}

#[test]
fn a_fragment_is_compared_with_the_records_that_its_shard_still_has() {
    let audit = Audit::new(&["of shard 0"]);
    let log = ringwal::Log::builder(&audit.dir).shard(1.into()).open().unwrap();
    log.append("freed").unwrap();
    log.rotate().unwrap();
    log.truncate_before(log.append("kept").unwrap()).unwrap();
    log.close().unwrap();
    for (fragment, code, left) in [("of", 1, "of"), ("fr", 1, "fr"), ("ke", 0, "kept\n")] {
        fs::write(&audit.path, fragment).unwrap();
        audit.tail(code, &["--shard", "1"]);
        assert_eq!(audit.read("audit"), left);
    }
}

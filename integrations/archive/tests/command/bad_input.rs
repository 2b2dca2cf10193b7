//! Bad requests and damaged archives get a clear error, and no file changes.

use std::fs;

use crate::fixture::{Fixture, records};

const READERS: [&str; 6] = [
    "status URL",
    "verify URL",
    "restore URL new",
    "restore URL new --follow",
    "fence URL",
    "prune URL --keep 1d --execute",
];

#[test]
fn bad_options_are_refused() {
    let it = Fixture::archived();
    for (line, reason) in [
        ("run log URL --interval 2h", "expected a duration"),
        ("run log URL --lag-bytes-max 1,5G", "comma"),
        ("run log URL --name a/b", "name"),
        ("run log URL --metrics-file missing/a.prom", "cannot write metrics"),
        ("run log URL --metrics-file log", "not a regular file"),
        ("run log archive", "file:///"),
        ("prune URL --keep 5m", "from 1h"),
        ("restore URL new --to-time yesterday", "expected a date"),
        ("restore URL new --to-time 1h --to-seq 1", "cannot be used with"),
        ("restore URL new --follow --to-seq 1", "cannot be used with"),
        ("restore URL new --to-seq 11", "ends before that record"),
        ("restore URL new --to-time 2500-01-01", "as late as that time"),
        ("restore URL new --timeline 99", "does not exist"),
    ] {
        it.refuses(2, line, reason);
    }
}

#[test]
fn a_missing_log_creates_no_archive() {
    let it = Fixture::local();
    it.refuses(2, "run log URL --once", "cannot open the log");
    fs::create_dir(it.path("log")).unwrap();
    it.refuses(2, "run log URL --once", "log");
    it.append("log", 1..=1);
    it.refuses(2, "run log URL --once --shard 3", "log");
}

#[test]
fn only_run_creates_the_directory_and_never_its_parent() {
    let it = Fixture::local();
    it.append("log", 1..=1);
    it.refuses(2, "run log URL/inner --once", "parent");
    for line in READERS {
        it.refuses(2, line, "cannot open the archive");
    }
    fs::create_dir(it.path("archive")).unwrap();
    for line in READERS {
        it.refuses(2, line, "nothing is archived");
    }
}

#[test]
fn a_foreign_prefix_is_left_alone() {
    let it = Fixture::local();
    it.append("log", 1..=1);
    fs::create_dir(it.path("archive")).unwrap();
    fs::write(it.path("archive/holiday.jpg"), "photo").unwrap();
    it.refuses(2, "run log URL --once", "holiday.jpg");
}

#[test]
fn the_archive_of_another_log_is_left_alone() {
    let it = Fixture::archived();
    it.append("other", 50..=60);
    it.refuses(2, "run other URL --once", "another log");
    it.refuses(2, "run other URL --once --take-over", "common");
    assert!(it.exits(1, "status URL --log other").0.contains("another log"));
}

#[test]
fn a_newer_archive_is_left_alone() {
    let it = Fixture::archived();
    let format = fs::read_to_string(it.path("archive/format")).unwrap();
    fs::write(it.path("archive/format"), format.replace('1', "2")).unwrap();
    for line in READERS.into_iter().chain(["run log URL --once"]) {
        it.refuses(2, line, "version");
    }
}

#[test]
fn a_target_that_is_not_empty_is_left_alone() {
    let it = Fixture::archived();
    fs::create_dir(it.path("new")).unwrap();
    fs::write(it.path("new/notes"), "keep").unwrap();
    it.refuses(2, "restore URL new", "not empty");
    it.refuses(2, "restore URL new --dry-run", "not empty");
    it.refuses(2, "restore URL log", "not empty");
    it.refuses(2, "restore URL new --follow", "new");
    it.refuses(2, "restore URL log --follow", "replica");
}

#[test]
fn a_damaged_or_missing_entry_is_named_and_can_be_avoided() {
    for is_missing in [false, true] {
        let it = Fixture::archived();
        it.append("log", 11..=20);
        it.json("run log URL --once");
        let path = it.entries().pop().unwrap();
        it.append("log", 21..=30);
        it.json("run log URL --once");
        let mut bytes = fs::read(&path).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        if is_missing { fs::remove_file(&path) } else { fs::write(&path, bytes) }.unwrap();

        let number: u64 = path.file_name().unwrap().to_str().unwrap().parse().unwrap();
        let problems = it.json_of(1, "verify URL")["problems"].to_string();
        assert!(problems.contains(&number.to_string()), "{problems}");
        it.refuses(1, "restore URL new", &number.to_string());
        it.json(&format!("restore URL new --last-entry {}", number - 1));
        assert_eq!(it.contents("new"), records(1..=10));
    }
}

#[test]
fn a_url_with_a_password_is_not_printed() {
    let it = Fixture::local();
    for line in ["status file://me:hunter2@/a", "status URL?key=hunter2", "status URL URL?hunter2"]
    {
        assert!(!it.refuses(2, line, "").contains("hunter2"), "{line}");
    }
}

#[test]
fn control_characters_are_escaped() {
    let message = Fixture::local().refuses(2, "run a\u{1b}[2J\nb URL", "a\\u001b[2J\\nb");
    assert_eq!(message.lines().count(), 1);
}

//! Directories as operators create them, risky settings, and limits on memory and disk.

use std::fs;
use std::process::Command;

use ringwal::Log;

use crate::fixture::{Fixture, PROGRAM, Running, records};

#[test]
fn the_top_of_a_new_file_system_can_hold_an_archive_or_a_restored_log() {
    let it = Fixture::local();
    it.append("log", 1..=10);
    for dir in ["archive/lost+found", "new/lost+found"] {
        fs::create_dir_all(it.path(dir)).unwrap();
    }
    fs::write(it.path("archive/.keep"), "").unwrap();
    it.json("run log URL --once");
    it.json("restore URL new --dry-run");
    it.json("restore URL new");
    assert_eq!(it.contents("new"), records(1..=10));
    // What a crash leaves while the files are moved into place.
    for name in support::files(&it.path("new")).iter().filter(|name| name.ends_with(".seg")) {
        fs::remove_file(it.path("new").join(name)).unwrap();
    }
    assert!(Log::open(it.path("new")).is_err());
    // The error names what the crash left, and not the directory that belongs there.
    fs::create_dir_all(it.path("again/lost+found")).unwrap();
    fs::create_dir(it.path("again/other")).unwrap();
    it.refuses(2, "restore URL again", "contains \"other\"");
}

#[test]
fn a_restore_leaves_harmless_entries_alone_and_refuses_other_hidden_ones() {
    let it = Fixture::local();
    it.append("log", 1..=10);
    it.json("run log URL --once");
    support::harmless::create(&it.path("new"));
    it.json("restore URL new --dry-run");
    it.json("restore URL new");
    assert_eq!(it.contents("new"), records(1..=10));
    support::harmless::assert_intact(&it.path("new"));

    support::harmless::create(&it.path("other"));
    fs::write(it.path("other/.state.icloud"), "").unwrap();
    it.refuses(2, "restore URL other --dry-run", "is not empty");
    it.refuses(2, "restore URL other", ".state.icloud");
}

#[test]
fn settings_that_would_leave_a_gap_are_reported_at_the_start() {
    let it = Fixture::archived();
    assert!(it.exits(2, "run log URL-second --once").1.contains("its own --name"));
    assert!(!it.exits(0, "run log URL-third --once --name third").1.contains("gap"));
    it.append("log", 11..=20);
    let (_, said) = it.exits(0, "run log URL --once --lag-bytes-max 1 --idle-max 0");
    assert!(said.contains("exceeds --lag-bytes-max") && said.contains("--idle-max"), "{said}");
}

#[test]
fn an_archiver_has_no_limits_until_they_are_given_and_then_keeps_them() {
    let it = Fixture::archived();
    let limits = |options: &str| {
        it.exits(0, &format!("run log URL --once{options}"));
        let info = Log::builder(it.path("log")).consumers().list().unwrap().remove(0);
        (info.lag_bytes_max, info.idle_max.map(|idle| idle.as_secs()))
    };
    assert_eq!(limits(""), (None, None));
    assert_eq!(limits(" --lag-bytes-max 1GiB --idle-max 1h"), (Some(1 << 30), Some(3600)));
    assert_eq!(limits(""), (Some(1 << 30), Some(3600)));
    assert_eq!(limits(" --lag-bytes-max none"), (None, Some(3600)));
}

#[test]
fn a_limit_on_memory_or_on_files_gives_an_error_and_leaves_nothing() {
    let it = Fixture::local();
    let log = Log::builder(it.path("log")).record_bytes_max(48 << 20).open().unwrap();
    log.append(vec![7; 48 << 20]).unwrap();
    log.close().unwrap();
    for limit in ["-d 80000", "-d 120000"] {
        let (code, said) = limited(&it, limit, "run log \"$1\" --once --retry-for 0");
        assert!(code == Some(1) && said.contains("raise the process's limit"), "{limit}: {said}");
    }
    it.json("run log URL --once");
    for (limit, reason) in
        [("-d 30000", "out of memory"), ("-d 90000", "out of memory"), ("-f 1000", "too large")]
    {
        let (code, said) = limited(&it, limit, "restore \"$1\" new");
        assert!(code == Some(1) && said.contains(reason), "{limit}: {said}");
        assert_eq!(support::files(&it.path("")), ["archive", "log"]);
    }
}

#[test]
fn an_archiver_with_little_memory_makes_smaller_entries_or_gives_an_error() {
    let it = Fixture::local();
    let log = Log::open(it.path("log")).unwrap();
    for _ in 0..20 {
        log.append(vec![7; 1 << 20]).unwrap();
    }
    log.close().unwrap();
    let run = |limit| limited(&it, limit, "run log \"$1\" --once --retry-for 0");
    for (code, said) in ["-d 53000", "-d 70000"].map(run) {
        // The stack of a thread counts towards the limit too.
        let is_named = said.contains("out of memory") || said.contains("start a thread");
        assert!(code == Some(0) || code == Some(1) && is_named, "{said}");
    }
    let (code, said) = run("-d 90000");
    assert_eq!(code, Some(0), "{said}");
    assert_eq!(it.json("verify URL")["records"], 20);
}

#[test]
fn few_descriptors_slow_each_command_down_or_stop_it_at_its_start() {
    let it = Fixture::local();
    let log = Log::builder(it.path("log")).segment_bytes(64 << 10).open().unwrap();
    for record in records(1..=40) {
        log.append(record).unwrap();
        log.rotate().unwrap();
    }
    log.close().unwrap();
    for line in ["run log \"$1\" --once", "restore \"$1\" new", "verify \"$1\""] {
        let (code, said) = limited(&it, "-n 24", line);
        assert!(code == Some(1) && said.contains("ulimit -n"), "{line}: {said}");
        let (code, said) = limited(&it, "-n 40", &format!("{line} --retry-for 0"));
        assert_eq!(code, Some(0), "{line}: {said}");
    }
    assert_eq!(it.contents("new"), records(1..=40));
}

#[test]
fn a_standby_waits_for_disk_space() {
    let it = Fixture::local();
    Log::open(it.path("log")).unwrap().append(vec![7; 1 << 20]).unwrap();
    it.json("run log URL --once");
    let script = "ulimit -f 500 && exec \"$0\" restore \"$1\" standby --follow 2>&1";
    let mut command = Command::new("/bin/sh");
    command.args(["-c", script, PROGRAM, &it.url]).current_dir(it.path("")).env_clear();
    let mut standby = Running::start(&mut command);
    assert!(standby.wait_for("next try").contains("disk space"));
    assert!(standby.child.try_wait().unwrap().is_none());
}

/// The exit code and the messages of the command under a `ulimit`. `$1` is the archive's URL.
fn limited(it: &Fixture, limit: &str, line: &str) -> (Option<i32>, String) {
    let script = format!("ulimit {limit} && exec \"$0\" {line}");
    let mut command = Command::new("/bin/sh");
    command.args(["-c", &script, PROGRAM, &it.url]).current_dir(it.path("")).env_clear();
    let output = command.output().unwrap();
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into())
}

//! `ringwal probe` as a process: it reports its findings and a verdict, and cleans up. The grading
//! is tested in `probe/verdict/tests.rs`.

use std::fs;

#[cfg(unix)]
use crate::command::Writer;
use crate::command::{assert_exit, run, stderr};
use crate::lab;
use serde_json::Value;

#[test]
fn a_probe_ends_in_a_verdict_and_leaves_nothing_behind() {
    let text = &lab::PROBE.stdout;
    for part in ["machine ", "disk ", "io_uring ", "write+fdatasync", "1,000 tasks", "Settings"] {
        assert!(text.contains(part), "no {part}: {text}");
    }
    for what in ["for a Raft log: ", "for an OLTP log: ", "for an event store: "] {
        assert_eq!(text.matches(what).count(), 1, "{what}: {text}");
    }
    // The first line is as long as the path of the directory.
    assert!(text.lines().skip(1).all(|line| line.chars().count() <= 110), "{text}");
}

#[test]
fn everything_is_there_as_json_and_what_is_unknown_has_a_reason() {
    assert_is_complete(&lab::JSON_PROBE.json, &lab::JSON_PROBE.dir);
    assert_is_complete(&lab::data_of(&lab::PROBE.html), &lab::PROBE.dir);
}

fn assert_is_complete(found: &Value, dir: &str) {
    assert_eq!(found["dir"], dir);
    for part in ["machine", "disk"] {
        for (name, fact) in found[part].as_object().unwrap() {
            let why = &found[part]["unknown"][name];
            assert_eq!(fact.is_null(), why.is_string(), "{part} {name}: {fact} {why}");
        }
    }
    let writes = found["writes"].as_array().unwrap();
    for files in ["prepared", "growing"] {
        for bytes in [4096, 65536] {
            let is_asked = |it: &&Value| {
                it["files"] == files && it["bytes"] == bytes && it["method"] == "write+fdatasync"
            };
            let row = writes.iter().find(is_asked).unwrap();
            let figure = |name: &str| row[name].as_f64().unwrap();
            assert!(figure("p50_micros") > 0.0 && figure("p50_micros") <= figure("p99_micros"));
            assert!(figure("p99_micros") <= figure("max_micros"), "{row}");
            assert!((0.0..=1.0).contains(&figure("late_share")), "{row}");
        }
    }
    let for_raft = writes.iter().find(|it| it["bytes"] == 2300).unwrap();
    assert_eq!(for_raft["files"], "growing");
    assert_eq!(for_raft["few_samples"], for_raft["count"].as_u64().unwrap() < 1000);
    let logs = found["log"].as_array().unwrap();
    let appenders: Vec<_> = logs.iter().map(|it| it["appenders"].as_u64().unwrap()).collect();
    assert_eq!(appenders, [1, 16, 256, 1000]);
    assert!(logs.iter().all(|it| it["records_compared"].as_u64() >= it["count"].as_u64()));
    assert_eq!(found["verdict"]["uses"].as_array().unwrap().len(), 3);
}

#[cfg(unix)]
#[test]
fn a_signal_ends_a_probe_and_leaves_nothing_behind() {
    for (signal, name) in [(libc::SIGINT, "SIGINT"), (libc::SIGTERM, "SIGTERM")] {
        let parent = tempfile::tempdir().unwrap();
        let mut probe = Writer::start(&["probe", "--secs", "600"], parent.path());
        let scratch = parent.path().join(format!("ringwal-probe-{}", probe.child.id()));
        let deadline = support::Deadline::start();
        while !scratch.exists() {
            deadline.check();
            assert_eq!(probe.child.try_wait().unwrap(), None, "it ended by itself");
            std::thread::yield_now();
        }
        probe.signal(signal);
        assert_eq!(probe.end().code(), Some(1), "{name}");
        assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 0, "{name}");
    }
}

#[test]
fn a_missing_directory_is_named_and_not_made() {
    let parent = tempfile::tempdir().unwrap();
    let missing = parent.path().join("missing");
    let output = run(&["probe", "--secs", "0.5"], &missing);
    assert_exit(&output, 2);
    assert!(stderr(&output).contains("missing"), "{}", stderr(&output));
    assert!(!missing.exists());
}

#[cfg(target_os = "linux")]
#[test]
fn a_disk_with_too_little_space_is_refused() {
    let parent = tempfile::tempdir().unwrap();
    // Mount a small tmpfs in a private namespace, which ends with the process.
    let script = r#"mount -t tmpfs -o size=10m none "$1" && exec "$2" probe "$1""#;
    let mut probe = std::process::Command::new("unshare");
    probe.args(["--user", "--map-root-user", "--mount", "sh", "-c", script, "sh"]);
    let probe = probe.arg(parent.path()).arg(env!("CARGO_BIN_EXE_ringwal")).output();
    let message = probe.map_or_else(|error| error.to_string(), |output| stderr(&output));
    if !message.contains("ringwal:") {
        support::skipped!("a_disk_with_too_little_space_is_refused: {message}");
        return;
    }
    assert!(message.contains("a probe takes up to 512 MiB: free some space"), "{message}");
}

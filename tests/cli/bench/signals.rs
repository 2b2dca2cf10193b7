//! A signal ends `bench`, which reports the cases that had finished.

use std::fs;
use std::io::Read;
use std::process::Command;

use serde_json::Value;

use crate::command::{Writer, memory_dir};
use crate::lab;

/// Interrupts a run as soon as `file` exists in its scratch directory.
#[track_caller]
fn assert_interrupted(more: &[&str], file: &str) {
    let parent = memory_dir();
    let args = [&["bench", "--secs", "600", "--drop-caches", "false"], more].concat();
    let mut writer = Writer::start(&args, parent.path());
    let scratch = parent.path().join(format!("ringwal-bench-{}", writer.child.id()));
    support::poll_until(|| {
        assert_eq!(writer.child.try_wait().unwrap(), None, "it ended by itself");
        scratch.join(file).exists()
    });
    writer.signal(libc::SIGINT);
    assert_eq!(writer.end().code(), Some(1));
    assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 0);
}

#[test]
fn a_signal_ends_it_early_and_leaves_nothing_behind() {
    assert_interrupted(&[], "raw/raw-direct");
    assert_interrupted(&["--mode", "age", "--size", "100", "--ages", "9999"], "old");
}

#[test]
fn a_signal_before_any_result_keeps_an_old_file_and_leaves_no_empty_one() {
    let dir = memory_dir();
    let [json, html] = ["old.json", "new.html"].map(|name| dir.path().join(name));
    fs::write(&json, "old results").unwrap();
    let files = ["--json", json.to_str().unwrap(), "--html", html.to_str().unwrap()];
    assert_interrupted(&files, "raw/raw-direct");
    assert_eq!(fs::read_to_string(json).unwrap(), "old results");
    assert!(!html.exists());
}

#[test]
fn the_cases_that_had_finished_are_written_and_marked_as_partial() {
    // In each run, one case finishes, and then the aging of a log takes hours.
    for (modes, list) in [("blocking", "cases"), ("ingest", "ingests"), ("recovery", "recoveries")]
    {
        let dir = memory_dir();
        let [json, html] = ["run.json", "run.html"].map(|name| dir.path().join(name));
        let line = format!(
            "bench --mode {modes},age --ages 1000000 --secs 1ms --rounds 2 --threads 1 --size 100 \
             --floors false --drop-caches false --bytes 512KiB --segment-bytes 64KiB"
        );
        let mut args = Vec::from_iter(line.split(' '));
        args.extend(["--json", json.to_str().unwrap(), "--html", html.to_str().unwrap()]);
        let mut bench = Writer::start(&args, dir.path());
        let aged = dir.path().join(format!("ringwal-bench-{}/old", bench.child.id()));
        support::poll_until(|| {
            assert_eq!(bench.child.try_wait().unwrap(), None, "it ended by itself");
            aged.exists()
        });
        bench.signal(libc::SIGTERM);
        let mut table = String::new();
        bench.stdout.read_to_string(&mut table).unwrap();
        assert_eq!(bench.end().code(), Some(1));

        let results: Value = serde_json::from_slice(&fs::read(&json).unwrap()).unwrap();
        assert_eq!(results["partial"], true);
        assert_eq!(results[list][0]["rounds"].as_array().unwrap().len(), 2, "{results}");
        assert!(results["ages"].as_array().unwrap().is_empty(), "{results}");
        let page = fs::read_to_string(html).unwrap();
        assert!(table.contains("PARTIAL: ") && page.contains("<h1>Partial run: "), "{table}");
        assert_eq!(lab::data_of(&page), results);
        if list == "cases" {
            let mut compare = Command::new(env!("CARGO_BIN_EXE_ringwal"));
            let output = compare.args(["bench", "--compare"]).args([&json, &json]).output();
            assert!(String::from_utf8(output.unwrap().stdout).unwrap().contains("PARTIAL in "));
        }
    }
    assert_eq!(lab::BENCH.json["partial"], false);
}

#[cfg(target_os = "linux")]
#[test]
fn a_case_is_kept_even_if_its_round_has_not_finished() {
    let dir = memory_dir();
    let json = dir.path().join("run.json");
    let line = "bench --mode blocking,tasks --threads 1 --think-us 1ms --size 100 --secs 0.5 \
                --rounds 1000 --floors false --by-hand false --segment-bytes 4MiB --json";
    let args = Vec::from_iter(line.split(' ').chain([json.to_str().unwrap()]));
    let mut bench = Writer::start(&args, dir.path());
    let threads = format!("/proc/{}/task", bench.child.id());
    // Only the second case has a thread of this name.
    support::poll_until(|| {
        assert_eq!(bench.child.try_wait().unwrap(), None, "it ended by itself");
        let mut threads = fs::read_dir(&threads).unwrap().flatten();
        threads.any(|it| fs::read(it.path().join("comm")).is_ok_and(|name| name == b"tasks\n"))
    });
    bench.signal(libc::SIGINT);
    assert_eq!(bench.end().code(), Some(1));
    let results: Value = serde_json::from_slice(&fs::read(&json).unwrap()).unwrap();
    assert_eq!(results["partial"], true);
    assert_eq!(results["cases"][0]["mode"], "blocking");
}

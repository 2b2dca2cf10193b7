//! `ringwal probe` as a process: it reports its findings and a verdict, and cleans up. The grading
//! is tested in `probe/verdict/tests.rs`.

use std::fs;

#[cfg(unix)]
use crate::command::Writer;
use crate::command::{assert_exit, memory_dir, run, stderr};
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
    assert_eq!(text.matches("This grades ").count(), 3, "{text}");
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
    assert_eq!(for_raft["files"], "preallocated");
    assert_eq!(for_raft["sync"]["count"], for_raft["count"]);
    assert!(for_raft["sync"]["mean_micros"].as_f64() < for_raft["mean_micros"].as_f64());
    assert_eq!(for_raft["few_samples"], for_raft["count"].as_u64().unwrap() < 1000);
    let logs = found["log"].as_array().unwrap();
    let appenders: Vec<_> = logs.iter().map(|it| it["appenders"].as_u64().unwrap()).collect();
    assert_eq!(appenders, [1, 16, 256, 1000]);
    assert!(logs.iter().all(|it| it["records_compared"].as_u64() >= it["count"].as_u64()));
    assert_eq!(found["verdict"]["uses"].as_array().unwrap().len(), 3);
}

#[test]
fn every_report_has_the_bandwidth_and_warns_of_burst_credits() {
    let ingest = &lab::JSON_PROBE.json["ingest"];
    assert!(ingest["mib_per_second"].as_f64() > Some(0.0), "{ingest}");
    assert!(ingest["records_compared"].as_u64() > Some(0), "{ingest}");
    let (_, table) = lab::SEVERAL.stdout.split_once("measured disks").unwrap();
    let row = table.lines().find_map(|line| line.strip_prefix("ingest, MiB/s")).unwrap();
    assert_eq!(row.split_whitespace().count(), 3, "{table}");
    for report in [&lab::PROBE.stdout, &lab::PROBE.html, table, &lab::SEVERAL.html] {
        assert!(report.contains("MiB/s") && report.contains("credits"), "{report}");
    }
}

#[cfg(target_os = "linux")]
#[test]
fn a_comparison_names_the_devices_and_the_directories_that_share_one() {
    let (_, table) = lab::SEVERAL.stdout.split_once("measured disks").unwrap();
    assert!(table.contains("\ndevice "), "{table}");
    for report in [table, &lab::SEVERAL.html] {
        assert!(report.contains("1, 2 and 3 share "), "{report}");
    }
}

/// Delays the first `pwrite` of 64 KiB of data, which is in neither the row for Raft nor a log.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
const STALL: &str = r#"
    #define _GNU_SOURCE
    #include <dlfcn.h>
    #include <stdio.h>
    #include <unistd.h>

    ssize_t pwrite64(int fd, const void *data, size_t bytes, off64_t offset) {
        static int has_stalled;
        if (bytes == 65536 && *(const int *)data != 0 && !has_stalled) {
            has_stalled = 1;
            fputs("injected\n", stderr);
            usleep(1100000);
        }
        ssize_t (*next)(int, const void *, size_t, off64_t) = dlsym(RTLD_NEXT, "pwrite64");
        return next(fd, data, bytes, offset);
    }
"#;

#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[test]
fn an_injected_stall_is_named_and_fails_a_requirement_for_raft() {
    let dir = tempfile::tempdir().unwrap();
    let args = ["probe", "--secs", "0.1", "--json", "--only", "raft", "--require", "raft=usable"];
    let test = "an_injected_stall_is_named";
    let Some(output) = lab::run_injected(test, STALL, &args, dir.path()) else { return };
    let messages = stderr(&output);
    assert_exit(&output, 1);
    let verdict = &serde_json::from_slice::<Value>(&output.stdout).unwrap()["verdict"];
    assert!(verdict["warnings"].to_string().contains("A write stalled for "), "{verdict}");
    if verdict["uses"][0]["grade"] == "not durable" {
        support::skipped!("an_injected_stall_is_named: its grade needs a durable TMPDIR");
        return;
    }
    assert!(messages.contains("raft=usable is not met: this disk is too slow"), "{messages}");
}

#[test]
fn exactly_the_missed_requirements_are_named_and_decide_the_exit_code() {
    for dir in [tempfile::tempdir().unwrap(), memory_dir()] {
        let line = "probe --secs 0.1 --json --require oltp=usable --require events=usable";
        let output = run(&Vec::from_iter(line.split(' ')), dir.path());
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        let mut missed = Vec::new();
        for judged in &report["verdict"]["uses"].as_array().unwrap()[1..] {
            if judged["grade"] != "good" && judged["grade"] != "usable" {
                missed.push(judged["name"].as_str().unwrap());
            }
        }
        if report["io"]["filesystem"] == "tmpfs" {
            assert_eq!(missed, ["oltp", "events"]);
        }
        assert_exit(&output, i32::from(!missed.is_empty()));
        let messages = stderr(&output);
        assert_eq!(messages.matches("is not met").count(), missed.len(), "{messages}");
        for name in missed {
            assert!(messages.contains(&format!("--require {name}=usable is not")), "{messages}");
        }
    }
}

#[test]
fn several_directories_get_a_report_each_and_then_one_table() {
    let text = &lab::SEVERAL.stdout;
    assert_eq!(text.matches("for a Raft log: p99 ").count(), 3, "{text}");
    assert!(!text.contains(['\u{1b}', '\u{202e}']), "{text:?}");
    let (_, table) = text.split_once("Good for a Raft log: ").unwrap();
    let heading = table.lines().nth(3).unwrap();
    assert_eq!(heading.matches(&lab::SEVERAL.dir).count(), 3, "{table}");
    assert!(table.contains("\nraft ") && !table.contains("\noltp "), "{table}");
    assert!(!lab::PROBE.stdout.contains("measured disks"), "one directory has no such table");
}

#[test]
fn several_directories_print_a_line_of_json_each_and_a_requirement_applies_to_all() {
    let dirs = [memory_dir(), tempfile::tempdir().unwrap(), memory_dir()];
    let [first, second, third] = dirs.each_ref().map(|dir| dir.path().to_str().unwrap());
    let mut args = vec!["probe", second, third, "--secs", "0.1", "--json"];
    args.extend(["--only", "oltp", "--require", "oltp=usable"]);
    let output = run(&args, first.as_ref());
    let lines = str::from_utf8(&output.stdout).unwrap().lines();
    let reports = Vec::from_iter(lines.map(|line| serde_json::from_str::<Value>(line).unwrap()));
    assert_eq!(Vec::from_iter(reports.iter().map(|it| &it["dir"])), [first, second, third]);
    let mut is_met = true;
    for report in &reports {
        let grade = &report["verdict"]["uses"][0]["grade"];
        let passes = grade == "good" || grade == "usable";
        let message = format!("is not met in {}: ", report["dir"].as_str().unwrap());
        assert_eq!(stderr(&output).contains(&message), !passes, "{}", stderr(&output));
        is_met &= passes;
    }
    assert_exit(&output, i32::from(!is_met));
}

#[test]
fn only_grades_one_use_and_keeps_the_rows_with_one_write_in_flight() {
    let all = lab::JSON_PROBE.json["writes"].as_array().unwrap();
    let alone = all.iter().filter(|row| row["at_once"] == 1).count();
    for (name, writes, loads) in [
        ("raft", alone, &[1][..]),
        ("oltp", alone - 1, &[1, 16]),
        ("events", alone - 1, &[1, 1000]),
    ] {
        let report = lab::Run::of(&format!("probe --secs 0.2 --json --only {name}")).json;
        let list = |value: &Value, key: &str| {
            Vec::from_iter(value.as_array().unwrap().iter().map(|row| row[key].clone()))
        };
        assert_eq!(list(&report["verdict"]["uses"], "name"), [name]);
        assert_eq!(list(&report["writes"], "at_once"), vec![1; writes], "{name}");
        assert_eq!(list(&report["log"], "appenders"), loads, "{name}");
        if report["io"]["filesystem"] == "tmpfs" {
            assert_eq!(report["verdict"]["uses"][0]["grade"], "not durable");
        }
        if name == "raft" {
            let job = report["writes"].as_array().unwrap().last().unwrap();
            let seconds = job["count"].as_f64().unwrap() / job["per_second"].as_f64().unwrap();
            assert!(seconds > 0.1, "most of the time, even if that takes several files: {job}");
        }
    }
}

#[test]
fn a_wrong_request_for_one_use_or_one_wrong_directory_is_refused_before_any_measurement() {
    let dir = tempfile::tempdir().unwrap();
    let missing = dir.path().join("missing");
    for (more, cause) in [
        (&["--only", "etcd"][..], "raft, oltp, events"),
        (&["--only", "raft", "--require", "raft=good,oltp=good"], "--require oltp=good"),
        (&[missing.to_str().unwrap()], "missing"),
    ] {
        let output = run(&[&["probe"], more].concat(), dir.path());
        assert_exit(&output, 2);
        assert!(stderr(&output).contains(cause), "{}", stderr(&output));
        assert!(output.stdout.is_empty() && fs::read_dir(&dir).unwrap().count() == 0);
    }
}

#[test]
fn an_unknown_use_or_grade_is_refused_before_any_measurement() {
    let dir = tempfile::tempdir().unwrap();
    let page = dir.path().join("page.html");
    for (value, advice) in [
        ("etcd=good", "raft, oltp, events"),
        ("raft=fast", "good or usable"),
        ("raft=not durable", "good or usable"),
        ("raft", "such as raft=good"),
    ] {
        let args = ["probe", "--html", page.to_str().unwrap(), "--require", value];
        let output = run(&args, dir.path());
        assert_exit(&output, 2);
        assert!(stderr(&output).contains(advice), "{}", stderr(&output));
        assert!(output.stdout.is_empty() && !page.exists());
    }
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

#[cfg(target_os = "linux")]
#[test]
fn the_mount_is_found_beside_a_hidden_one_and_one_whose_name_is_not_utf8() {
    let script = r#"
        cd "$D"; other=$(printf 'caf\351')
        mkdir -p "$other" disk/data
        mount -t tmpfs other "$other"
        mount -t tmpfs hidden disk/data
        mount -t tmpfs -o size=1g shown disk; mkdir disk/data
        "$R" probe disk/data --secs 0.5 --json
    "#;
    let test = "the_mount_is_found_beside_a_hidden_one";
    let Some(output) = crate::full_disk::on_a_small_disk(test, script, "auto") else { return };
    assert_exit(&output, 0);
    let found: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(found["mount"]["source"], "shown");
}

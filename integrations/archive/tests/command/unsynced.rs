//! What is written but not durable, in the log or in a `file://` archive, never counts as archived.

use ringwal::{Durability, Log};

use crate::fixture::{Fixture, Running};

#[test]
fn a_single_run_fails_while_written_records_are_not_durable() {
    let it = Fixture::archived();
    let log = Log::builder(it.path("log")).sync_after(None).open().unwrap();
    for _ in 0..3 {
        log.at(Durability::Written).append("unsynced").unwrap();
    }
    let (out, err) = it.exits(1, "run log URL --once");
    assert!(out.contains("3 records not archived") && err.contains("after 10 are"), "{out}{err}");

    let mut run = Running::start(&mut it.command("run log URL --json"));
    assert!(run.wait_for("started").contains("\"lag_records\":3"));
    assert_eq!(it.json("status URL --log log --max-lag 1h")["lag_records"], 3);
    drop(run);
    log.close().unwrap();
    let closed = it.json("run log URL --once");
    assert!(closed["archived_seq"] == 13 && closed["lag_records"] == 0, "{closed}");
}

/// The system calls of `run --once` that sync, name or write a file; `None` without strace.
#[cfg(target_os = "linux")]
fn traced(it: &Fixture) -> Option<Vec<String>> {
    let strace = |args: &[&str]| {
        let mut command = std::process::Command::new("strace");
        command.args(["-fy", "-o", "trace", "-e", "trace=fsync,fdatasync,linkat,pwrite64,write"]);
        command.args(args).current_dir(it.path("")).output().is_ok_and(|it| it.status.success())
    };
    if !strace(&["true"]) {
        return None;
    }
    assert!(strace(&[crate::fixture::PROGRAM, "run", "log", &it.url, "--once"]));
    Some(std::fs::read_to_string(it.path("trace")).unwrap().lines().map(Into::into).collect())
}

#[cfg(target_os = "linux")]
#[test]
fn the_cursor_moves_only_after_the_entries_and_their_directories_are_synced() {
    const TEST: &str = "the_cursor_moves_only_after_the_entries_and_their_directories_are_synced";
    let it = Fixture::local();
    for (numbers, is_first) in [(1..=2, true), (3..=4, false)] {
        it.append("log", numbers);
        let Some(calls) = traced(&it) else {
            return support::skipped!("{TEST}: strace does not run");
        };
        // The second run cannot know that the first was not killed before its syncs.
        let mut unsynced = if is_first { vec![] } else { vec!["/archive>", "/archive/log>"] };
        let (mut links, mut commits) = (0, 0);
        for (at, call) in calls.iter().enumerate() {
            if call.contains("sync(") {
                unsynced.retain(|name| !call.contains(name));
            } else if call.contains("write(") && call.contains("/archive/log/") {
                unsynced.push("/archive/log/");
            } else if call.contains("linkat(") && call.contains("/archive/log/") {
                assert!(unsynced.is_empty(), "{unsynced:?} in {:#?}", &calls[..=at]);
                unsynced.push("/archive/log>");
                links += 1;
            } else if call.contains("write") && call.contains("consumer-archive.cursor") {
                assert!(unsynced.is_empty(), "{unsynced:?} in {:#?}", &calls[..=at]);
                commits += 1;
            }
        }
        assert!(links >= 2 && commits >= 2, "{calls:#?}");
    }
}

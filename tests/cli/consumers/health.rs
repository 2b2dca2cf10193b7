//! What `stat` and `consumers` show of a consumer's owner and lag, and of the disk.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use ringwal::replication::ShardId;
use ringwal::{ConsumerOptions, Error, Kind, Log, TailFrom};
use serde_json::{Value, json as value};

use super::{append, expect, json};
use crate::command::{Writer, assert_exit, memory_dir, new_dir, ringwal, run, run_with, stderr};
use crate::full_disk::fixtures::{Disk, SEGMENT_BYTES, Service, with_own_mounts};
use crate::operator::stdout;

const PROGRAM: &str = env!("CARGO_BIN_EXE_ringwal");

/// The fields `names` of the first entry of `list`, on which both commands must agree.
#[track_caller]
fn first(dir: &Path, options: &str, list: &str, names: &[&str]) -> Value {
    let [of_stat, of_consumers] = ["stat", "consumers"].map(|command| {
        let report = json(0, &format!("{command}{options}"), dir);
        Value::from_iter(names.iter().map(|name| report[list][0][name].clone()))
    });
    assert_eq!(of_stat, of_consumers);
    of_stat
}

#[track_caller]
fn assert_both_say(dir: &Path, text: &str) {
    for command in ["stat", "consumers"] {
        let said = stdout(&expect(0, command, dir));
        assert!(said.contains(text), "{said}");
    }
}

/// A log in which the consumer `billing` exists. `None` if its owner cannot be seen here.
fn watched_log(test: &str) -> Option<(tempfile::TempDir, std::path::PathBuf)> {
    let (parent, dir) = new_dir();
    append("one\n", &dir);
    if json(0, "consumers --set billing", &dir)["consumers"][0]["open"].is_null() {
        let kind = Command::new("stat").args(["-fc", "%T"]).arg(&dir).output().unwrap();
        assert!(!stdout(&kind).starts_with("ext") || cfg!(target_pointer_width = "32"));
        support::skipped!("{test}: this file system does not show its locks");
        return None;
    }
    Some((parent, dir))
}

#[test]
fn a_follower_is_open_until_it_is_killed_and_then_falls_behind() {
    let Some((parent, dir)) = watched_log("a_follower_is_open_until_it_is_killed") else { return };
    expect(0, "consumers --remove billing", &dir);
    let replica = parent.path().join("replica");
    let mut follow = ringwal(&["follow", "--name", "standby", "--", PROGRAM, "ship"], &replica);
    follow.arg(&dir);
    let mut follower = Writer::spawn(follow);
    let standby = || json(0, "stat", &dir)["consumers"][0].clone();
    support::poll_until(|| standby()["lag_seconds"] == 0.0 && standby()["open"] == true);
    assert_eq!(first(&dir, "", "consumers", &["role", "open"]), value!(["follower", true]));
    assert_both_say(&dir, "follower, open");
    assert_both_say(&dir, "caught up");

    follower.child.kill().unwrap();
    follower.end();
    support::poll_until(|| standby()["open"] == false);
    append("two\n", &dir);
    assert_both_say(&dir, "follower, not open");
    assert!(standby()["lag_seconds"].as_f64().unwrap() > 0.0);
}

#[test]
fn a_replica_does_not_know_whether_a_consumer_of_its_leader_is_open() {
    let (parent, dir) = new_dir();
    append("one\n", &dir);
    expect(0, "tail --consumer billing --commit-on-read", &dir);
    let _open = Log::builder(&dir).consumer("billing").unwrap();
    let replica = parent.path().join("replica");
    let leader = dir.to_str().unwrap();
    let follow = ["follow", "--name", "standby", "--once", "--", PROGRAM, "ship", leader];
    assert_exit(&run(&follow, &replica), 0);
    let shown = first(&replica, "", "leader_consumers", &["name", "status", "role", "open"]);
    assert_eq!(shown, value!(["billing", "ok", "application", null]));
    assert_both_say(&replica, "application, unknown whether open");
    assert_both_say(&replica, "caught up with this replica");
}

#[test]
fn a_consumer_that_has_diverged_has_not_caught_up() {
    let (_parent, dir) = new_dir();
    let log = Log::open(&dir).unwrap();
    let first = log.append("one").unwrap();
    log.append("two").unwrap();
    log.consumers().set("billing", ConsumerOptions::new().start(TailFrom::END)).unwrap();
    log.truncate_after(first).unwrap();
    log.close().unwrap();
    let billing = &json(0, "stat", &dir)["consumers"][0];
    assert_eq!(value!([billing["status"], billing["lag_seconds"]]), value!(["diverged", null]));
    assert!(stdout(&expect(0, "stat", &dir)).contains("lost or diverged"));
}

#[test]
fn stat_names_a_consumer_that_damage_has_stopped_and_the_command_that_says_more() {
    for damaged in ["consumer-billing.cursor", "wal-00000000000000000002.seg"] {
        let (_parent, dir) = new_dir();
        append("one\n", &dir);
        expect(0, "tail --consumer billing --commit-on-read", &dir);
        append("two\n", &dir);
        append("three\n", &dir);
        let bytes = fs::read(dir.join(damaged)).unwrap().len();
        fs::write(dir.join(damaged), vec![7; bytes]).unwrap();
        let said = stdout(&run(&["stat"], &dir));
        assert!(said.contains("cannot be read; see `ringwal consumers"), "{damaged}: {said}");
        let status = |code, command| json(code, command, &dir)["consumers"][0]["status"].clone();
        assert_eq!(status(0, "stat"), status(1, "consumers"));
    }
}

#[test]
fn each_shard_has_its_own_owner_of_a_name() {
    let Some((_parent, dir)) = watched_log("each_shard_has_its_own_owner") else { return };
    let other = Log::builder(&dir).shard(ShardId::new(1)).open().unwrap();
    let _open = other.consumers().feed("billing", ConsumerOptions::new(), None).unwrap();
    let shown = |options| first(&dir, options, "consumers", &["role", "open"]);
    assert_eq!(shown(" --shard 0"), value!(["application", false]));
    assert_eq!(shown(" --shard 1"), value!(["archiver", true]));
}

#[test]
fn the_lag_is_the_age_of_the_next_record_and_unknown_once_that_is_freed() {
    const DAY_SECONDS: u64 = 24 * 3600;
    let (_parent, dir) = new_dir();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let lines = [9, 5].map(|days| {
        let nanos = (now - days * DAY_SECONDS) * 1_000_000_000;
        format!("{}\n", value!({ "time_nanos": nanos.to_string(), "data_b64": "" }))
    });
    let import = ["import", "--from", "jsonl", dir.to_str().unwrap()];
    assert_exit(&run_with(&import, Path::new("-"), lines.concat().as_bytes()), 0);
    let days = |line| {
        let seconds = json(0, line, &dir)["consumers"][0]["lag_seconds"].as_f64();
        seconds.map(|it| (it / DAY_SECONDS as f64).round())
    };
    assert_eq!(days("consumers --set billing --lag-bytes-max 0"), Some(9.0));
    assert_eq!(days("consumers --reset billing --from 2"), Some(5.0));
    assert_both_say(&dir, "5d behind");
    append("three\n", &dir);
    expect(0, "truncate --before 3 --beyond-checkpoint --execute", &dir);
    assert_eq!(days("stat"), None);
    assert_eq!(json(0, "stat", &dir)["consumers"][0]["status"], "lost");
}

#[test]
fn a_look_never_makes_an_open_fail() {
    let parent = memory_dir();
    let dir = parent.path().join("log");
    append("one\n", &dir);
    let consumers = Log::builder(&dir).consumers();
    consumers.set("billing", ConsumerOptions::new().start(TailFrom::END)).unwrap();
    std::thread::scope(|scope| {
        let monitor = scope.spawn(|| {
            for _ in 0..10 {
                expect(0, "stat", &dir);
                expect(0, "consumers", &dir);
                // A process looks too rarely to meet an open.
                (0..50).for_each(|_| drop(consumers.activity().unwrap()));
            }
        });
        let deadline = support::Deadline::start();
        while !monitor.is_finished() {
            deadline.check();
            drop(consumers.open("billing").unwrap());
        }
    });
}

#[test]
fn a_reader_in_another_container_sees_the_owner_and_says_unknown_without_access() {
    const TEST: &str = "a_reader_in_another_container_sees_the_owner";
    let Some((parent, dir)) = watched_log(TEST) else { return };
    let as_reader = |words: &[&str]| {
        let mut command = Command::new("unshare");
        command.args(["--pid", "--fork", "--mount-proc", "setpriv", "--reuid=5002"]);
        command.args(["--regid=5002", "--clear-groups"]).args(words);
        command.current_dir(&parent).output()
    };
    // The reader may have no access to the build directory.
    assert!(Command::new("cp").arg(PROGRAM).arg(parent.path()).status().unwrap().success());
    assert!(
        Command::new("chmod").args(["-R", "o=rX"]).arg(parent.path()).status().unwrap().success()
    );
    if !as_reader(&["./ringwal", "--version"]).is_ok_and(|it| it.status.success()) {
        return support::skipped!("{TEST}: it needs root, unshare and setpriv");
    }
    let look = || {
        let output = as_reader(&["./ringwal", "stat", "log", "--json"]).unwrap();
        assert_exit(&output, 0);
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert!(report["free_bytes"].is_u64(), "{report}");
        let billing = &report["consumers"][0];
        (value!([billing["role"], billing["open"], billing["pid"]]), stderr(&output))
    };
    assert_eq!(look(), (value!(["application", false, null]), String::new()));
    let _open = Log::builder(&dir).consumer("billing").unwrap();
    assert_eq!(look(), (value!(["application", true, null]), String::new()));

    let private = fs::Permissions::from_mode(0o600);
    fs::set_permissions(dir.join("consumer-billing.cursor"), private.clone()).unwrap();
    fs::set_permissions(dir.join("lock"), private).unwrap();
    let (shown, said) = look();
    assert_eq!(shown, value!([null, null, null]));
    assert!(said.contains("consumer-billing.cursor"), "{said}");
}

#[test]
fn the_next_segment_fits_exactly_if_the_writer_gets_it() {
    let Some(root) = with_own_mounts("the_next_segment_fits_exactly_if_the_writer_gets_it") else {
        return;
    };
    for kind in [Kind::Raw, Kind::Kv] {
        eprintln!("with {kind}");
        let disk = Disk::new(&root);
        let dir = disk.0.join("log");
        let service = Service::open(kind, &dir);
        drop(service.consumers().open("audit").unwrap());
        let fits = || {
            let [of_stat, of_consumers] = ["stat", "consumers"].map(|it| json(0, it, &dir));
            value!([of_stat["next_segment_fits"], of_consumers["next_segment_fits"]])
        };
        disk.resize(disk.used_bytes() + 8 * SEGMENT_BYTES);
        assert_eq!(fits(), value!([true, true]));
        (0..u8::MAX)
            .find(|key| matches!(service.put(*key, 1), Err(Error::NoSpace { .. })))
            .unwrap();
        // The compactor of a store may be trying to get a segment.
        support::poll_until(|| fits() == value!([false, false]));
        if kind != Kind::Raw {
            continue;
        }
        assert_both_say(&dir, "the next segment does not fit");

        // Only the writer knows that its segments have stopped growing.
        let free_bytes = 3 * SEGMENT_BYTES / 2;
        disk.resize(disk.used_bytes() + free_bytes);
        assert_eq!(json(0, "stat", &dir)["free_bytes"], free_bytes);
        assert_eq!(fits(), value!([true, true]));
        service.put(0, 2).unwrap();
        drop(service);
        for (halves, expected) in [(0, value!(false)), (3, Value::Null), (9, value!(true))] {
            disk.resize(disk.used_bytes() + halves * SEGMENT_BYTES / 2);
            assert_eq!(fits(), value!([expected, expected]), "{halves}");
        }
    }
}

#[test]
fn a_stopped_log_may_get_a_segment_that_is_smaller_than_its_last() {
    let Some(root) = with_own_mounts("a_stopped_log_may_get_a_segment_that_is_smaller") else {
        return;
    };
    let disk = Disk::new(&root);
    let dir = disk.0.join("log");
    expect(0, "append --generate 45 --size 120000 --segment-bytes 2MiB --window 1", &dir);
    disk.resize(disk.used_bytes() + (3 << 19));
    assert_eq!(json(0, "stat", &dir)["next_segment_fits"], Value::Null);
    append("one\n", &dir);
}

#[test]
fn the_next_segment_does_not_fit_without_an_inode() {
    let Some(root) = with_own_mounts("the_next_segment_does_not_fit_without_an_inode") else {
        return;
    };
    let disk = Disk::new(&root);
    disk.mount(&["-o", "remount,nr_inodes=64"]);
    let dir = disk.0.join("log");
    append("one\n", &dir);
    expect(0, "consumers --set billing", &dir);
    let filler = |number: u32| disk.0.join(number.to_string());
    let files = (0..64).find(|&number| fs::write(filler(number), "").is_err()).unwrap();
    assert_both_say(&dir, "but no inode; the next segment does not fit");
    assert_exit(&run_with(&["append"], &dir, b"two\n"), 1);

    (0..files).for_each(|number| fs::remove_file(filler(number)).unwrap());
    assert_both_say(&dir, "free; the next segment fits");
    append("two\n", &dir);
}

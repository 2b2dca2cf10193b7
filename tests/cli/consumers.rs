//! `consumers`, `tail --consumer`, and the retention options of `append` and `truncate`.

#[cfg(unix)]
mod copies;
#[cfg(target_os = "linux")]
mod health;
mod owners;
mod spools;

use std::io::{BufRead, Read};
use std::path::Path;
use std::process::Output;

use serde_json::Value;

use crate::command::{Writer, assert_exit, damage_most, new_dir, run, run_with, stderr};

/// Runs a command that must exit with `code`.
#[track_caller]
fn expect(code: i32, line: &str, dir: &Path) -> Output {
    let output = run(&line.split(' ').collect::<Vec<_>>(), dir);
    assert_exit(&output, code);
    output
}

#[track_caller]
fn json(code: i32, line: &str, dir: &Path) -> Value {
    serde_json::from_slice(&expect(code, &format!("{line} --json"), dir).stdout).unwrap()
}

/// Appends lines, in a segment of their own.
fn append(lines: &str, dir: &Path) {
    assert_exit(&run_with(&["append"], dir, lines.as_bytes()), 0);
}

#[test]
fn tail_prints_each_record_once_and_truncate_waits_for_it() {
    let (_parent, dir) = new_dir();
    append("one\ntwo\n", &dir);
    assert_eq!(expect(0, "tail --consumer audit --commit-on-read", &dir).stdout, b"one\ntwo\n");
    append("three\n", &dir);
    for line in ["", " --execute"].map(|it| format!("truncate --before 4 --beyond-checkpoint{it}"))
    {
        let freed = json(0, &line, &dir);
        assert_eq!((&freed["first_seq"], &freed["held_segments"]), (&3.into(), &1.into()));
    }
    assert_eq!(json(0, "consumers", &dir)["consumers"][0]["lag_records"], 1);

    let mut follower =
        Writer::start(&["tail", "--consumer", "audit", "--commit-on-read", "--follow"], &dir);
    assert_eq!(follower.stdout.by_ref().lines().next().unwrap().unwrap(), "three");
    for line in ["tail --consumer audit --commit-on-read", "consumers --remove audit"] {
        let said = stderr(&expect(1, line, &dir));
        assert!(said.contains("consumer audit is in use"), "{said}");
        assert!(cfg!(windows) || said.contains(&follower.child.id().to_string()), "{said}");
    }
    let deadline = support::Deadline::start();
    while json(0, "consumers", &dir)["consumers"][0]["committed_seq"] != 3 {
        deadline.check();
    }
    follower.child.kill().unwrap();
    follower.end();
    assert_eq!(expect(0, "tail --consumer audit --commit-on-read", &dir).stdout, b"");
    expect(0, "consumers --remove audit", &dir);
    assert_eq!(expect(0, "consumers", &dir).stdout, b"the log has no consumers\n");
}

#[test]
fn a_lost_consumer_fails_until_it_is_reset() {
    let (_parent, dir) = new_dir();
    append("one\n", &dir);
    let set = json(0, "consumers --set audit --lag-bytes-max 0 --idle-max none", &dir);
    let help = String::from_utf8(expect(0, "consumers --help", &dir).stdout).unwrap();
    let manual = help + include_str!("../../docs/monitoring.md");
    let fields = set["consumers"][0].as_object().unwrap();
    assert!(
        fields.keys().all(|field| manual.contains(field)) && fields["idle_seconds_max"].is_null()
    );
    append("two\n", &dir);
    expect(0, "truncate --before 2 --beyond-checkpoint --execute", &dir);
    let said = stderr(&expect(1, "tail --consumer audit --commit-on-read", &dir));
    assert!(said.contains("missed records 1 to 1") && said.contains("--reset audit"), "{said}");
    assert_eq!(json(1, "consumers", &dir)["consumers"][0]["status"], "lost");
    for bad in ["--set ../x", "--reset audit", "--reset typo --from end", "--reset audit --from 9"]
    {
        expect(2, &format!("consumers {bad}"), &dir);
    }
    assert!(!stderr(&expect(2, "tail --commit-on-read --consumer \x1b[2J", &dir)).contains('\x1b'));
    expect(0, "consumers --reset audit --from first", &dir);
    assert_eq!(expect(0, "tail --consumer audit --commit-on-read", &dir).stdout, b"two\n");
    std::fs::remove_file(dir.join("consumer-audit.cursor")).unwrap();
    for line in ["tail --consumer audit --commit-on-read", "consumers --set audit --from end"] {
        let said = stderr(&expect(1, line, &dir));
        assert!(said.contains("has vanished") && said.contains("--reset audit"), "{said}");
    }
    assert_eq!(json(1, "consumers", &dir)["consumers"][0]["status"], "damaged");
    expect(0, "consumers --reset audit --from 2", &dir);
    assert_eq!(expect(0, "tail --consumer audit --commit-on-read", &dir).stdout, b"two\n");
    std::fs::remove_file(dir.join("consumer-audit.cursor")).unwrap();
    expect(0, "consumers --remove audit", &dir);
    let said = stderr(&expect(0, "tail --consumer audit --commit-on-read", &dir));
    assert!(said.contains("created consumer audit; the log begins at record 2"), "{said}");
}

#[test]
fn the_status_and_the_writer_warn_before_a_consumer_is_lost() {
    let (_parent, dir) = new_dir();
    append("one\n", &dir);
    expect(0, "consumers --set audit --lag-bytes-max 1MiB", &dir);
    for (kib, status) in [(500, "ok"), (400, "near_limit"), (200, "over_limit")] {
        let line = format!("append --generate 1 --size {kib}KiB --retain-bytes 1GiB");
        let said = stderr(&expect(0, &line, &dir));
        assert_eq!(said.contains("consumer audit"), status != "ok", "{said}");
        let audit = &json(0, "consumers", &dir)["consumers"][0];
        assert_eq!(audit["status"], status);
        // serde_json may parse the last digit inexactly.
        let used_bytes = audit["limit_used"].as_f64().unwrap() * 1_048_576.0;
        assert_eq!(audit["lag_bytes"], used_bytes.round() as u64);
    }
    std::fs::write(dir.join("consumer-audit.cursor"), "no cursor").unwrap();
    let said = stderr(&expect(0, "append --generate 1 --retain-bytes 1MiB", &dir));
    assert!(said.contains("consumer-audit.cursor") && said.contains("every record"), "{said}");
}

/// The kernel calls files under `/proc` regular, but cannot sync them.
#[cfg(target_os = "linux")]
#[test]
fn tail_commits_only_after_its_output_file_is_synced() {
    let (_parent, dir) = new_dir();
    append("one\n", &dir);
    let tail_to = |path: &Path| {
        let file = std::fs::File::create(path).unwrap();
        let mut tail = crate::command::ringwal(&["tail", "--consumer", "audit"], &dir);
        tail.arg("--commit-on-read");
        let is_success = tail.stdout(file).output().unwrap().status.success();
        (is_success, json(0, "consumers", &dir)["consumers"][0]["committed_seq"].as_u64())
    };
    assert_eq!(tail_to(Path::new("/proc/thread-self/comm")), (false, Some(0)));
    assert_eq!(tail_to(&dir.with_extension("out")), (true, Some(1)));
}

#[test]
fn reading_an_incomplete_replica_gives_a_warning() {
    let (_parent, dir) = new_dir();
    append("one\n", &dir);
    expect(0, "demote", &dir);
    assert!(!stderr(&expect(0, "tail", &dir)).contains("incomplete"));
    std::fs::rename(dir.join("replica"), dir.join("replica.incomplete")).unwrap();
    for line in ["tail", "tail --consumer audit --commit-on-read"] {
        let said = stderr(&expect(0, line, &dir));
        assert!(said.contains("is an incomplete replica"), "{line}: {said}");
    }
}

#[test]
fn truncating_a_damaged_log_waits_for_its_consumers_too() {
    let (_parent, dir) = new_dir();
    ["one", "two", "three"].iter().for_each(|line| append(&line.repeat(50), &dir));
    expect(0, "consumers --set audit", &dir);
    damage_most(&dir, 4096);
    let truncate = "truncate --before 3 --beyond-checkpoint --execute";
    assert!(stderr(&expect(1, truncate, &dir)).contains("consumer audit still needs"));
    expect(0, "consumers --reset audit --from 3", &dir);
    expect(0, truncate, &dir);
    assert_eq!(expect(0, "tail --consumer audit --commit-on-read", &dir).stdout.len(), 251);
}

#[test]
fn append_and_truncate_apply_retention_up_to_the_checkpoint() {
    let (_parent, dir) = new_dir();
    let append = "append --generate 300 --size 10000 --retain-bytes";
    expect(2, &format!("{append} 1000"), &dir);
    assert!(stderr(&expect(0, &format!("{append} 1MiB"), &dir)).contains("no checkpoint"));
    assert_eq!(json(0, "truncate --retain-age 0 --execute", &dir)["segments"], 0);
    assert_eq!(json(0, "truncate --retain-age 1h --beyond-checkpoint", &dir)["segments"], 0);
    expect(0, "checkpoint --set 300", &dir);
    expect(0, "truncate --retain-bytes 2MiB --execute", &dir);
    assert!((1_900_000..=2 << 20).contains(&support::disk_bytes(&dir)));
    expect(0, &format!("{append} 1MiB --beyond-checkpoint"), &dir);
    assert!(support::disk_bytes(&dir) <= 1 << 20);
    let emptied = json(0, "truncate --retain-age 0 --beyond-checkpoint --execute", &dir);
    assert_eq!(emptied["first_seq"], 601);
    expect(0, "append --generate 1 --size 2MiB", &dir);
    let said = stderr(&expect(2, "truncate --retain-bytes 1MiB --beyond-checkpoint", &dir));
    assert!(said.contains("would delete every record"), "{said}");
}

#[test]
#[cfg(feature = "sim")]
fn truncate_counts_the_last_block_of_each_segment_whatever_its_size() {
    const LIMIT: u64 = 1 << 20;
    const RECORD_BYTES: u64 = 33_000;
    for block_bytes in [4 << 10, 16 << 10, 64 << 10] {
        for is_closed in [true, false] {
            let disk = ringwal::SimDisk::new(1);
            disk.set_unit(block_bytes);
            let builder = ringwal::Log::builder("sim").segment_bytes(256 << 10);
            let log = builder.disk(&disk).open().unwrap();
            for _ in 0..30 {
                log.rotate().unwrap();
                log.append([7; RECORD_BYTES as usize]).unwrap();
            }
            if is_closed {
                log.close().unwrap();
            }
            let dir = tempfile::tempdir().unwrap();
            for name in disk.names() {
                std::fs::write(dir.path().join(&name), disk.content(&name).unwrap()).unwrap();
            }

            expect(0, "truncate --retain-bytes 1MiB --beyond-checkpoint --execute", dir.path());
            let bytes = support::disk_bytes(dir.path());
            // The limit rounds up the three small files too.
            let slack = RECORD_BYTES.next_multiple_of(block_bytes) + 3 * 4096;
            assert!((LIMIT - slack..=LIMIT).contains(&bytes), "{bytes} in blocks of {block_bytes}");
        }
    }
}

#[test]
fn a_full_spool_stops_append_and_no_command_frees_what_its_consumer_needs() {
    let (_parent, dir) = new_dir();
    append("", &dir);
    expect(0, "consumers --set audit --lag-bytes-max 0 --idle-max 0", &dir);
    expect(2, "append --refuse-when-full", &dir);
    // Padding is no lag, so a batch fills its blocks, whatever their size.
    let spool = "append --retain-bytes 1MiB --refuse-when-full --size 65000 --generate";
    let said = stderr(&expect(1, &format!("{spool} 30"), &dir));
    assert!(said.contains("or if only consumers need them, use --beyond-checkpoint"), "{said}");
    assert_ne!(json(0, "verify", &dir)["last_seq"], 0);
    assert!(said.contains("an append was refused") && !said.contains("nothing was"), "{said}");
    let said = stderr(&expect(1, &format!("{spool} 30 --beyond-checkpoint"), &dir));
    assert!(said.contains("consumer audit has not committed"), "{said}");
    assert!(said.contains("of the log's byte limit") && !said.contains("--set"), "{said}");

    let listed = &json(0, "consumers", &dir)["consumers"][0];
    assert!(listed["status"] == "near_limit" && listed["lag_bytes_max"].is_null(), "{listed}");
    let said = stderr(&expect(0, "consumers --set audit --lag-bytes-max 1", &dir));
    assert!(said.contains("ignores it"), "{said}");
    expect(0, "recover", &dir);
    for execute in ["", " --execute"] {
        let freed = json(0, &format!("truncate --before 9 --beyond-checkpoint{execute}"), &dir);
        assert_eq!(freed["segments"], 0);
    }
    let backup = run(&["backup", dir.with_extension("copy").to_str().unwrap()], &dir);
    assert!(!stderr(&backup).contains("other files"), "{}", stderr(&backup));

    expect(0, "tail --consumer audit --commit-on-read", &dir);
    expect(0, &format!("{spool} 5 --beyond-checkpoint"), &dir);
    assert_eq!(json(0, "consumers", &dir)["consumers"][0]["status"], "ok");
}

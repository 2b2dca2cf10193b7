//! The commands warn of a mount that can lose records.

use std::process::Command;

use crate::command::{assert_exit, new_dir};
use crate::container::can_run;
use crate::operator::{event_log, raw_log};

/// Runs `script` beside the logs `log` and `events`, after the command `mount` has put a file
/// system on its last argument, `disk`. Returns all output, or `None` if the test is skipped.
fn on_mount(test: &str, mount: &str, script: &str) -> Option<String> {
    let (parent, dir) = new_dir();
    raw_log(&dir, 2);
    event_log(&parent.path().join("events"), 2);
    let shell = |script: &str| {
        let script = format!(
            "mkdir -p disk beneath; rm -f image; {mount} disk; trap 'umount -l disk' EXIT
            exec 2>&1; {script}"
        );
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-ec", &script, env!("CARGO_BIN_EXE_ringwal")]);
        command.current_dir(&parent);
        command
    };
    if !can_run(test, &mut shell("true")) {
        return None;
    }
    let output = shell(script).output().unwrap();
    assert_exit(&output, 0);
    Some(String::from_utf8(output.stdout).unwrap())
}

fn ext4(features: &str, options: &str) -> String {
    format!("truncate -s 1G image; mkfs.ext4 -q -O {features} image; mount -o loop{options} image")
}

fn warnings(said: &str) -> Vec<&str> {
    said.lines().filter(|line| line.starts_with("warning: ")).collect()
}

#[test]
fn follow_gives_the_warnings_of_append_for_a_new_and_an_existing_replica() {
    let script = r#""$0" append disk/log --generate 1
        for log in log log events events; do
            echo NEXT; "$0" follow disk/of-$log --name standby --once -- "$0" ship $log
        done"#;
    for (mount, count) in [
        ("mount -t tmpfs none".to_owned(), 1),
        ("bindfs beneath".to_owned(), 1),
        (ext4("has_journal", ""), 0),
        (ext4("fast_commit", ",nobarrier"), 2),
    ] {
        let test = format!("follow_gives_the_warnings_of_append, after `{mount}`");
        let Some(said) = on_mount(&test, &mount, script) else { continue };
        let runs: Vec<_> = said.split("NEXT").map(warnings).collect();
        assert_eq!((runs.len(), runs[0].len()), (5, count), "{said}");
        assert!(runs.iter().all(|run| *run == runs[0]), "{said}");
    }
}

#[test]
fn follow_warns_once_however_often_it_connects() {
    // The second session ends at once, and the third ends the follower.
    let script = r#"cat >ship <<'END'
        [ ! -e two ] || { kill -TERM $PPID; exit; }
        [ ! -e one ] || { touch two; exit; }
        touch one; exec 3<&0; "$@" <&3 &
        for _ in $(seq 600); do [ ! -e disk/replica/history ] || break; sleep 0.1; done
        kill -KILL $!
END
        "$0" follow disk/replica --name standby -- sh ship "$0" ship log"#;
    let test = "follow_warns_once_however_often_it_connects";
    let Some(said) = on_mount(test, "mount -t tmpfs none", script) else { return };
    assert!(said.matches("connection lost").count() >= 2, "{said}");
    assert_eq!(warnings(&said).len(), 1, "{said}");
}

#[test]
fn probe_and_bench_find_fast_commit_as_the_first_programs_after_a_mount() {
    let script = r#""$0" probe disk --secs 0.2 --require raft=usable || echo "exit $?"
        umount disk; mount -o loop image disk; echo NEXT
        "$0" bench disk --secs 0.01 --rounds 1 --threads 1 --size 100"#;
    let test = "probe_and_bench_find_fast_commit_as_the_first_programs_after_a_mount";
    let Some(said) = on_mount(test, &ext4("fast_commit", ""), script) else { return };
    let (probe, bench) = said.split_once("NEXT").unwrap();
    assert!(probe.contains("^fast_commit") && probe.contains("exit 1"), "{probe}");
    assert!(bench.contains("NOT DURABLE") && bench.contains("^fast_commit"), "{bench}");
}

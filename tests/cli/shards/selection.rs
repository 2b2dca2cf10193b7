//! A command covers every shard, or needs `--shard`.

use std::path::Path;
use std::process::{Command, Stdio};

use super::FOUR;
use super::service::{Kind, Service};
use crate::command::{assert_exit, new_dir, run, stderr};
use crate::operator::{raw_log, stdout};

/// Every command that works on one shard of an existing directory, in an order in which each
/// succeeds.
const COMMANDS: [&str; 18] = [
    "recover log",
    "append log",
    "dump log",
    "tail log",
    "recover log --must-exist",
    "inspect log --damage",
    "salvage log --to saved",
    "stat log",
    "inspect log --stats",
    "salvage log --dry-run",
    "export log",
    "checkpoint log",
    "consumers log --set audit",
    "truncate log --before 1",
    "repair log --from log",
    "demote log",
    "follow log --rewind-to 3",
    "promote log",
];

fn command(root: &Path, line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringwal"));
    command.args(line.split(' ')).current_dir(root).stdin(Stdio::null());
    command
}

#[test]
fn a_command_that_works_on_one_shard_of_several_is_refused_until_it_is_given_one() {
    for (kind, shard) in [(Kind::Raw, 0), (Kind::Raw, 2), (Kind::Events, 0), (Kind::Events, 2)] {
        let (parent, dir) = new_dir();
        Service { kind, count: 4 }.write(&dir, 1..=3);
        let assert_refused = |line: &str| {
            let before = support::tree(parent.path());
            let refused = command(parent.path(), line).output().unwrap();
            assert_exit(&refused, 2);
            assert!(stderr(&refused).contains("has shards 0, 1, 2, 3, and"), "{refused:?}");
            assert_eq!(stdout(&refused), "");
            assert_eq!(support::tree(parent.path()), before, "{line}");
        };
        ["ship log", "follow log --name a -- false", "salvage log --replace"]
            .into_iter()
            .for_each(assert_refused);
        for line in COMMANDS {
            assert_refused(line);
            let done = command(parent.path(), &format!("{line} --shard {shard}")).output().unwrap();
            assert_exit(&done, if (kind, line) == (Kind::Events, "append log") { 2 } else { 0 });
        }
    }
}

#[test]
fn no_command_creates_shard_0_among_others_by_default() {
    let (parent, dir) = new_dir();
    FOUR.write(&dir, 1..=3);
    let removals =
        [(0, "has shards 1, 2, 3, and"), (1, "has shards 2, 3, and"), (2, "but shard 3")];
    for (shard, named) in removals {
        FOUR.remove(&dir, shard, |_| true);
        for line in ["stat log", "recover log", "append log", "follow log --name a -- false"] {
            let done = command(parent.path(), line).output().unwrap();
            assert_exit(&done, 2);
            assert!(stderr(&done).contains(named), "{done:?}");
        }
    }
    assert_exit(&run(&["append", "--shard", "0", "--generate", "1"], &dir), 0);
}

#[test]
fn a_verdict_covers_every_shard() {
    let (parent, dir) = new_dir();
    FOUR.write(&dir, 1..=3);
    let run = |line: &str, code| {
        let done = command(parent.path(), line).output().unwrap();
        assert_exit(&done, code);
        done
    };
    run("consumers log --set audit --shard 2", 0);
    run("backup log copy", 0);
    let verdicts = ["consumers log", "history log copy"];
    for line in verdicts.iter().chain(&["history log"]) {
        let lines = stdout(&run(&format!("{line} --json"), 0));
        let shard = |line| serde_json::from_str::<serde_json::Value>(line).unwrap()["shard"].take();
        assert_eq!(Vec::from_iter(lines.lines().map(shard)), [0, 1, 2, 3], "{line}");
        assert_eq!(stdout(&run(line, 0)).matches("shard:    ").count(), 4, "{line}");
    }

    run("backup log single --shard 2", 0);
    assert!(stdout(&run("consumers single", 0)).starts_with("consumer:  audit"));

    run("append log --shard 2 --generate 1", 0);
    run("append copy --shard 2 --generate 2", 0);
    let cursor = support::files(&dir).into_iter().find(|name| name.ends_with(".cursor")).unwrap();
    std::fs::write(dir.join(cursor), [7; 8192]).unwrap();
    for line in verdicts {
        assert!(stderr(&run(line, 1)).contains("1 of 4 shards failed: shard 2"), "{line}");
        assert!(!stdout(&run(&format!("{line} --shard 0 --json"), 0)).contains("shard"), "{line}");
    }
    FOUR.remove(&dir, 3, |_| true);
    for line in verdicts {
        assert!(stderr(&run(line, 1)).contains("2 of 4 shards failed: shard 2, 3"), "{line}");
    }
}

#[test]
fn the_advice_for_shard_0_of_several_names_it() {
    let (parent, dir) = new_dir();
    FOUR.write(&dir, 1..=3);
    assert_exit(&run(&["demote", "--shard", "0"], &dir), 0);
    let said = stderr(&command(parent.path(), "recover log --shard 0").output().unwrap());
    assert!(said.contains("(ringwal promote DIR --shard 0)"), "{said}");
}

#[test]
fn salvage_names_its_shard_and_does_not_send_the_service_to_it() {
    let (parent, dir) = new_dir();
    FOUR.write(&dir, 1..=3);
    FOUR.damage(&dir, 2);
    let intact = stdout(&run(&["salvage", "--dry-run", "--shard", "0"], &dir));
    assert!(intact.starts_with("damage:  shard 0: none;") && !intact.contains("opens"), "{intact}");
    for (shard, code) in [("0", 0), ("2", 1)] {
        // The second salvage reads the first, whose label still counts the other shards.
        let mut source = dir.clone();
        for (round, code) in [code, 0].into_iter().enumerate() {
            let saved = parent.path().join(format!("saved-{shard}-{round}"));
            let done =
                run(&["salvage", "--shard", shard, "--to", saved.to_str().unwrap()], &source);
            assert_exit(&done, code);
            let report = stdout(&done);
            assert!(report.starts_with(&format!("damage:  shard {shard}: ")), "{report}");
            assert!(
                report.contains("ringwal restore ") && report.contains(" --shard "),
                "{report}"
            );
            source = saved;
        }
    }
    let [plain, saved] = ["plain", "saved"].map(|name| parent.path().join(name));
    raw_log(&plain, 1);
    let report = stdout(&run(&["salvage", "--to", saved.to_str().unwrap()], &plain));
    assert!(report.contains("start the service") && !report.contains("shard"), "{report}");
}

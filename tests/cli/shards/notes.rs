//! What a command that works on one shard says about the others.

use std::path::Path;
use std::process::{Command, Stdio};

use super::FOUR;
use super::service::{Kind, Service};
use crate::command::{assert_exit, new_dir, run, stderr};
use crate::operator::{raw_log, stdout};

const NOTE: &str = "left out: shard 1, 2, 3; ";

/// Every command that works on one shard of an existing directory, in an order in which each
/// succeeds.
const COMMANDS: [&str; 15] = [
    "recover log",
    "append log",
    "dump log",
    "tail log",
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

/// Those that do not take shard 0 of several by default.
const NEED_A_SHARD: [&str; 5] = [
    "export log",
    "consumers log --set audit",
    "repair log --from log",
    "demote log",
    "promote log",
];

fn command(root: &Path, line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringwal"));
    command.args(line.split(' ')).current_dir(root).stdin(Stdio::null());
    command
}

#[test]
fn without_the_option_every_command_names_the_other_shards_once_or_is_refused() {
    for kind in [Kind::Raw, Kind::Events] {
        for (option, notes) in [("", 1), (" --shard 0", 0), (" --shard 2", 0)] {
            let (parent, dir) = new_dir();
            Service { kind, count: 4 }.write(&dir, 1..=3);
            for line in COMMANDS {
                let done = command(parent.path(), &format!("{line}{option}")).output().unwrap();
                if option.is_empty() && NEED_A_SHARD.contains(&line) {
                    assert_exit(&done, 2);
                    assert!(stderr(&done).contains("has shards 0, 1, 2, 3, and"), "{done:?}");
                    assert_eq!(stdout(&done), "");
                    let mut named = command(parent.path(), &format!("{line} --shard 0"));
                    assert_exit(&named.output().unwrap(), 0);
                    continue;
                }
                assert_exit(
                    &done,
                    if (kind, line) == (Kind::Events, "append log") { 2 } else { 0 },
                );
                let said = stderr(&done);
                assert_eq!(said.matches("left out: shard").count(), notes, "{line}: {said}");
                assert_eq!(said.matches(NOTE).count(), notes, "{line}: {said}");
                assert!(!stdout(&done).contains(NOTE), "{line}");
            }
        }
    }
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
    for line in ["recover log", "recover log --shard 0"] {
        let said = stderr(&command(parent.path(), line).output().unwrap());
        assert!(said.contains("(ringwal promote DIR --shard 0)"), "{said}");
    }
}

#[test]
fn without_shard_0_the_others_are_named_once_too() {
    let (parent, dir) = new_dir();
    FOUR.write(&dir, 1..=3);
    FOUR.remove(&dir, 0, |_| true);
    for (line, code) in [("stat log", 2), ("recover log --must-exist", 2), ("append log", 0)] {
        let done = command(parent.path(), line).output().unwrap();
        assert_exit(&done, code);
        assert_eq!(stderr(&done).matches("shard 1, 2, 3").count(), 1, "{}", stderr(&done));
    }
}

#[test]
#[cfg(target_os = "linux")]
fn a_note_that_cannot_be_written_neither_fails_nor_blocks_a_command() {
    use crate::daemons::{Running, stalled};

    let (parent, dir) = new_dir();
    FOUR.write(&dir, 1..=3);
    let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
    assert_exit(&command(parent.path(), "stat log").stderr(full).output().unwrap(), 0);

    let (blocked, _unread) = stalled();
    let mut tail = command(parent.path(), "tail log --follow --consumer audit --commit-on-read");
    let mut tail = Running::start(tail.stdout(Stdio::null()).stderr(blocked));
    let consumers = ringwal::Log::builder(&dir).consumers();
    let committed = || Some(consumers.list().unwrap().first()?.committed?.seq().get());
    tail.run_until(|| committed() == Some(3));
}

#[test]
fn salvage_names_its_shard_and_does_not_send_the_service_to_it() {
    let (parent, dir) = new_dir();
    FOUR.write(&dir, 1..=3);
    FOUR.damage(&dir, 2);
    let intact = stdout(&run(&["salvage", "--dry-run"], &dir));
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

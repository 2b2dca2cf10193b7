//! Blocks of a log's small files that stay unreadable.

use std::fs;

use support::faults::{Case, Fault, Faults};

use super::logs::raw_logs;

const APPEND: &str = "append log --segment-bytes 1MiB --backend std --window 1";
const FOLLOW: &str = "follow replica --name standby --once -- PROGRAM ship log";

/// The offset of the slot of `history` that has the current epochs, and that of the other.
fn slots(it: &Faults, log: &str) -> (u64, u64) {
    let history = ringwal::Log::builder(it.original(log)).consumers().history().unwrap();
    let stored = fs::read(it.original(log).join("history")).unwrap();
    if stored.starts_with(&history.to_bytes()) { (0, 16 << 10) } else { (16 << 10, 0) }
}

fn new_logs(test: &str) -> Option<Faults> {
    // With larger pages, a direct read of one block covers the others too.
    if support::cached_unit_bytes() > 4096 {
        support::skipped!("{test}: it needs pages of 4 KiB");
        return None;
    }
    raw_logs(test)
}

#[test]
fn a_bad_block_that_holds_nothing_changes_nothing() {
    let Some(it) = new_logs("a_bad_block_that_holds_nothing_changes_nothing") else { return };
    let (current, other) = slots(&it, "log");
    let of_replica = slots(&it, "replica").1;
    let of_log = [("log/history", current + 4096), ("log/history", other), ("log/lock", 0)];
    for (case, blocks) in [
        (Case::new(APPEND), &of_log[..]),
        (Case::new("verify log"), &of_log),
        (Case::new("backup log new"), &of_log),
        (Case::new(FOLLOW), &[("replica/history", of_replica), ("replica/lock", 0)]),
        (Case::new("promote replica"), &[("replica/history", of_replica), ("replica/lock", 0)]),
        (Case::failing("promote behind"), &[("behind/replica", 0)]),
    ] {
        let sound = it.run(case, Fault::None);
        for &(file, offset) in blocks {
            let difference = it.run(case, Fault::Block { file, offset }).difference(&sound);
            assert_eq!(difference, None, "{}: {file} at {offset}", case.line);
        }
    }
}

#[test]
fn an_unreadable_history_is_given_up_only_with_a_warning() {
    let Some(it) = new_logs("an_unreadable_history_is_given_up_only_with_a_warning") else {
        return;
    };
    let run = |line, log: &str| {
        let file = &format!("{log}/history");
        it.run(Case::new(line), Fault::Block { file, offset: slots(&it, log).0 })
    };
    for (line, log) in [
        (APPEND, "log"),
        (FOLLOW, "replica"),
        ("verify log", "log"),
        ("dump log", "log"),
        ("dump log --since 1h", "log"),
        ("salvage log --to new", "log"),
        ("repair damaged --from backup", "damaged"),
        ("repair damaged --from backup", "backup"),
    ] {
        let found = run(line, log);
        assert_eq!(found.code, Some(0), "{line}: {}", found.said);
        assert_eq!(found.said.matches("history counts as lost").count(), 1, "{line}: {found:?}");
    }
    assert!(run(APPEND, "log").files.contains("log, shard 0: epoch 0: Open after 9"));
    assert!(run(FOLLOW, "replica").files.contains("replica, shard 0: epoch 2"));
    assert_eq!(run("restore backup log", "log").code, Some(0));

    let refused = ["backup log new", "export log", "history log", "tail log --since 1h"];
    for line in refused {
        let found = run(line, "log");
        assert_eq!(found.code, Some(1), "{line}: {}", found.said);
        assert!(found.said.contains("remove that file"), "{line}: {}", found.said);
    }
    fs::remove_file(it.original("log/history")).unwrap();
    for line in refused {
        assert_eq!(it.run(Case::new(line), Fault::None).code, Some(0), "{line}");
    }
}

#[test]
fn an_unreadable_note_does_not_stop_a_failover_but_is_reported() {
    let Some(it) = new_logs("an_unreadable_note_does_not_stop_a_failover") else { return };
    let fault = Fault::Block { file: "behind/replica", offset: 4096 };
    let found = it.run(Case::new("promote behind"), fault);
    assert!(found.code == Some(0) && found.said.contains("may be behind"), "{found:?}");
}

#[test]
fn only_an_error_of_the_disk_counts_as_damage() {
    let Some(it) = new_logs("only_an_error_of_the_disk_counts_as_damage") else { return };
    // The current epochs must be in the first slot.
    if slots(&it, "log").0 != 0 {
        it.prepare("recover log");
    }
    let history = fs::read(it.original("log/history")).unwrap();
    let of_disk = [libc::EILSEQ, libc::EREMOTEIO, libc::EBADMSG, libc::EUCLEAN];
    for errno in of_disk.into_iter().chain([libc::ETIMEDOUT, libc::ENOLINK, libc::EACCES]) {
        let is_damage = of_disk.contains(&errno);
        let run = |line, file| it.run(Case::new(line), Fault::Errno { file, errno });
        let segment = "log/wal-00000000000000000004.seg";
        let repaired = run("repair log --from backup", segment);
        assert_eq!(repaired.code == Some(0), is_damage, "{errno}: {}", repaired.said);
        let salvaged = run("salvage log --skip-damage --to new", segment);
        assert_eq!(it.root().join("new/state").exists(), is_damage, "{errno}: {}", salvaged.said);

        let opened = run(APPEND, "log/history");
        assert_eq!(opened.code == Some(0), is_damage, "{errno}: {}", opened.said);
        assert!(opened.said.contains("history"), "{errno}: {}", opened.said);
        let is_kept = fs::read(it.root().join("log/history")).unwrap() == history;
        assert_eq!(is_kept, !is_damage, "{errno}");
    }
}

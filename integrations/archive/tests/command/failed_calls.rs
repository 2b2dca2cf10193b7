//! A failed look is not an absence: every command on a local archive, with each open, read, `stat`
//! and listing failing once.

use std::fs;
use std::ops::RangeInclusive;
use std::os::unix::fs::PermissionsExt;

use ringwal::Log;
use support::faults::{Case, Fault, Faults};

use crate::fixture::{PROGRAM, records};

const RESTORE: &str = "restore file://ROOT/archive new";

fn append(it: &Faults, numbers: RangeInclusive<u64>) {
    let log = Log::builder(it.original("log")).segment_bytes(support::sixteen_units());
    let log = log.spare_segments(0).open().unwrap();
    for record in records(numbers) {
        log.append(record).unwrap();
    }
    log.close().unwrap();
}

/// A private `log` of six records with a consumer, and its `archive`, which has four.
fn archived(test: &str) -> Option<Faults> {
    let it = Faults::new(test, PROGRAM)?;
    for name in ["log", "empty", "foreign"] {
        fs::create_dir(it.original(name)).unwrap();
    }
    fs::set_permissions(it.original("log"), fs::Permissions::from_mode(0o700)).unwrap();
    fs::write(it.original("foreign/photo"), "").unwrap();
    append(&it, 1..=2);
    drop(Log::builder(it.original("log")).consumers().open("billing").unwrap());
    it.prepare("run log file://ROOT/archive --once");
    append(&it, 3..=4);
    it.prepare("run log file://ROOT/archive --once");
    append(&it, 5..=6);
    Some(it)
}

#[test]
fn no_failed_call_changes_what_is_archived_without_a_word() {
    let Some(it) = archived("no_failed_call_changes_what_is_archived") else { return };
    let restored = |line, then| Case { then: Some(then), ..Case::new(line) };
    it.fail_calls_of(&[
        restored("run log file://ROOT/archive --once", RESTORE),
        restored("run log file://ROOT/empty --once --name second", "restore file://ROOT/empty new"),
        Case { code: 2, ..Case::new("run log file://ROOT/foreign --once --name second") },
        restored("fence file://ROOT/archive", RESTORE),
        restored("prune file://ROOT/archive --keep 1h --execute", RESTORE),
    ]);
}

#[test]
fn no_failed_call_changes_what_is_read_from_the_archive_without_a_word() {
    let Some(it) = archived("no_failed_call_changes_what_is_read") else { return };
    it.fail_calls_of(&[
        Case::new(RESTORE),
        Case::new("restore file://ROOT/archive log --replace"),
        Case::new("restore file://ROOT/archive new --from-seq 2 --to-seq 3"),
        Case { code: 2, ..Case::new("restore file://ROOT/archive foreign --dry-run") },
        Case { until: Some("caught up"), ..Case::new("restore file://ROOT/archive new --follow") },
        Case::new("status file://ROOT/archive"),
        Case::failing("status file://ROOT/archive --log log"),
        Case::new("verify file://ROOT/archive"),
    ]);
}

#[test]
fn an_entry_whose_stat_keeps_failing_is_not_taken_for_absent() {
    let Some(it) = archived("an_entry_whose_stat_keeps_failing") else { return };
    let newest = support::files(&it.original("archive/log")).pop().unwrap();
    let file = &format!("archive/log/{newest}");
    for command in [RESTORE, "status file://ROOT/archive", "verify file://ROOT/archive"] {
        let line = format!("{command} --retry-for 0");
        let found = it.run(Case::new(&line), Fault::Inode { file });
        assert!(found.code == Some(1) && found.said.contains(&newest), "{line}: {found:?}");
    }
}

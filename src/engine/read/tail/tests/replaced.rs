//! A tail in another process fails when its log is replaced or rolled back.

use std::fs;
use std::path::PathBuf;

use super::*;

fn files(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect()
}

/// `cp from/* to`: an existing file keeps its inode.
fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for file in files(from) {
        fs::copy(&file, to.join(file.file_name().unwrap())).unwrap();
    }
}

fn remove_files_absent_from(from: &Path, to: &Path) {
    let is_absent = |file: &PathBuf| !from.join(file.file_name().unwrap()).try_exists().unwrap();
    files(to).into_iter().filter(is_absent).for_each(|file| fs::remove_file(file).unwrap());
}

/// Replaces the log at the symbolic link `to` with the log in `from`.
type Restore = fn(from: &Path, to: &Path);

const RESTORES: [(&str, Restore); 6] = [
    ("rm and cp", |from, to| {
        files(to).into_iter().for_each(|file| fs::remove_file(file).unwrap());
        copy(from, to);
    }),
    ("cp", copy),
    ("rsync --inplace --delete", |from, to| {
        copy(from, to);
        remove_files_absent_from(from, to);
    }),
    ("rsync --delete", |from, to| {
        for file in files(from) {
            fs::copy(&file, to.join("temp")).unwrap();
            fs::rename(to.join("temp"), to.join(file.file_name().unwrap())).unwrap();
        }
        remove_files_absent_from(from, to);
    }),
    ("mv", |from, to| {
        let real = fs::read_link(to).unwrap();
        fs::rename(&real, real.with_extension("old")).unwrap();
        copy(from, &real);
    }),
    ("ln -sfn", |from, to| {
        fs::remove_file(to).unwrap();
        std::os::unix::fs::symlink(from, to).unwrap();
    }),
];

/// Appends records that differ from those of [`append`], and writes `state` after each.
fn diverge(dir: &Path, records: u64) {
    let log = builder(dir).open().unwrap();
    for _ in 0..records {
        log.checkpoint(log.append("other").unwrap(), "").unwrap();
    }
    log.close().unwrap();
}

fn assert_replaced(tail: &mut Tail, case: &str) {
    let end = std::iter::from_fn(|| tail.next_timeout(Duration::ZERO).transpose())
        .find(|read| !read.as_ref().is_ok_and(|record| record.data() != b"other"));
    let Some(Err(error @ Error::Io { .. })) = end else { panic!("{case}: {end:?}") };
    assert!(error.to_string().contains("replaced or rolled back"), "{case}: {error}");
}

#[test]
fn every_way_to_replace_a_log_ends_its_tails_with_an_error() {
    let parent = tempfile::tempdir().unwrap();
    let path = |name: &str| parent.path().join(name);
    let log = builder(&path("original")).open().unwrap();
    append(&log, 1..=3);
    log.backup_to(path("backup")).unwrap();
    append(&log, 4..=6);
    log.close().unwrap();
    // It has more records than the original, and a later generation of `state`.
    copy(&path("backup"), &path("regrown"));
    diverge(&path("regrown"), 8);
    diverge(&path("unrelated"), 8);
    for (how, restore) in RESTORES {
        for source in ["backup", "regrown", "unrelated"] {
            let case = format!("{source} by {how}");
            let (real, link) = (path(&case), path(&format!("link to {case}")));
            copy(&path("original"), &real);
            std::os::unix::fs::symlink(&real, &link).unwrap();
            let mut tails = [TailFrom::First, TailFrom::Last(1), TailFrom::END]
                .map(|from| builder(&link).tail(from).unwrap());
            assert_eq!(now_there(&mut tails[1]), [6]);
            restore(&path(source), &link);
            tails.iter_mut().for_each(|tail| assert_replaced(tail, &case));
        }
    }
}

#[test]
fn a_rollback_that_leaves_state_unchanged_ends_a_tail_with_an_error() {
    let parent = tempfile::tempdir().unwrap();
    let (dir, snapshot) = (parent.path().join("log"), parent.path().join("snapshot"));
    let log = builder(&dir).segment_bytes(1 << 20).open().unwrap();
    append(&log, 1..=2);
    copy(&dir, &snapshot);
    append(&log, 3..=5);
    let mut tail = builder(&dir).tail(TailFrom::First).unwrap();
    assert_eq!(now_there(&mut tail), seqs(1..=4));
    copy(&snapshot, &dir);
    assert_replaced(&mut tail, "snapshot of a live log");
}

#[test]
fn a_tail_of_a_copy_that_rsync_updates_ends_with_an_error_and_reports_no_damage() {
    let parent = tempfile::tempdir().unwrap();
    let (dir, mirror) = (parent.path().join("log"), parent.path().join("mirror"));
    let log = builder(&dir).segment_bytes(1 << 20).open().unwrap();
    append(&log, 1..=2);
    copy(&dir, &mirror);
    let mut tail = builder(&mirror).tail(TailFrom::First).unwrap();
    now_there(&mut tail);
    append(&log, 3..=3);
    log.close().unwrap();
    let (how, restore) = RESTORES[3];
    restore(&dir, &mirror);
    assert_replaced(&mut tail, how);
}

#[test]
fn deleting_state_or_the_last_segment_ends_a_tail_with_an_error() {
    for name in ["state".to_owned(), segment_filename(ShardId::SINGLE, 1)] {
        let dir = tempfile::tempdir().unwrap();
        append(&builder(dir.path()).open().unwrap(), 1..=1);
        let mut tail = builder(dir.path()).tail(TailFrom::First).unwrap();
        assert_eq!(now_there(&mut tail), [1]);
        fs::remove_file(dir.path().join(&name)).unwrap();
        assert_replaced(&mut tail, &name);
    }
}

#[test]
fn a_tail_continues_when_only_records_that_were_never_durable_disappear() {
    let parent = tempfile::tempdir().unwrap();
    let path = |name: &str| parent.path().join(name);
    let log = builder(&path("writer")).segment_bytes(1 << 20).open().unwrap();
    append(&log, 1..=2);
    copy(&path("writer"), &path("after power loss"));
    log.at(Durability::Written).append("lost").unwrap();
    copy(&path("writer"), &path("log"));
    let mut tail = builder(&path("log")).tail(TailFrom::First).unwrap();
    assert_eq!(now_there(&mut tail), [1, 2]);
    copy(&path("after power loss"), &path("log"));
    let log = builder(&path("log")).segment_bytes(1 << 20).open().unwrap();
    append(&log, 3..=5);
    assert_eq!(now_there(&mut tail), [3, 4]);
}

#[test]
fn refreshing_the_statistics_of_a_replaced_log_fails() {
    let parent = tempfile::tempdir().unwrap();
    let path = |name: &str| parent.path().join(name);
    diverge(&path("original"), 2);
    diverge(&path("unrelated"), 3);
    for (how, restore) in RESTORES {
        let link = path(&format!("link to {how}"));
        copy(&path("original"), &path(how));
        std::os::unix::fs::symlink(path(how), &link).unwrap();
        let mut stats = builder(&link).stats().unwrap();
        restore(&path("unrelated"), &link);
        let error = stats.refresh().expect_err(how).to_string();
        assert!(error.contains("replaced or rolled back"), "{how}: {error}");
    }
}

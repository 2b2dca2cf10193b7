//! A copy has its source's access control lists, within what its target and the directories above
//! the source allow.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use ringwal::kv::DataWal;
use support::tree;

use super::permissions::{COPIES, chmod, give_to_service, prepared};
use super::procedures::paste;
use super::{raw_log, stdout, store};
use crate::command::{assert_exit, damage_the_middle, new_dir, ringwal, run};

/// One extra reader, and nothing for the owning group.
const READER: &str = "u:4712:rX,g::-,o::-";
/// Everybody but one user.
const DENIED: &str = "u:4712:-";

/// Every way to export a key-value log to a file.
const EXPORTS: [fn(&Path, &Path); 3] = [
    |dir, new| _ = DataWal::open(dir).unwrap().export_jsonl(new).unwrap(),
    |dir, new| ringwal::datawal::DataWal::open(dir).unwrap().export_jsonl(new).unwrap(),
    |dir, new| {
        let file = File::create(new).unwrap();
        assert_exit(&ringwal(&["export"], dir).stdout(file).output().unwrap(), 0);
    },
];

fn try_setfacl(path: &Path, entries: &str) -> bool {
    let done = Command::new("setfacl").args(["-m", entries]).arg(path).output();
    done.is_ok_and(|done| done.status.success())
}

fn setfacl(path: &Path, entries: &str) {
    assert!(try_setfacl(path, entries), "{path:?}: {entries}");
}

/// Returns false, and reports the skipped test, unless files in `dir` can have lists.
fn has_lists(dir: &Path, test: &str) -> bool {
    let works = try_setfacl(tempfile::tempdir_in(dir).unwrap().path(), READER);
    if !works {
        support::skipped!("{test}: it needs setfacl, and a file system with access control lists");
    }
    works
}

/// The entries of the lists of `path`, each with the rights that it has after the mask.
fn entries(path: &Path) -> Vec<String> {
    let done = Command::new("getfacl").arg("-cnpe").arg(path).output().unwrap();
    assert_exit(&done, 0);
    let entry = |line: &str| match line.split_once("#effective:") {
        Some((entry, rights)) => format!("{}:{rights}", entry.rsplit_once(':').unwrap().0),
        None => line.to_owned(),
    };
    let lines = stdout(&done);
    lines.lines().filter(|line| !line.is_empty() && !line.contains("mask::")).map(entry).collect()
}

/// Whether the user 4712, the owning group and others may read `path`, if that user is in no group.
fn readers(path: &Path) -> [bool; 3] {
    let entries = entries(path);
    let reads = |class| entries.iter().find_map(|it| Some(it.strip_prefix(class)?.contains('r')));
    let others = reads("other::").unwrap();
    [reads("user:4712:").unwrap_or(others), reads("group::").unwrap(), others]
}

/// Those who may read every file of `copy`, given the directories on its path.
fn readers_of_copy(copy: &Path) -> [bool; 3] {
    let each = tree(copy).into_iter().map(|path| readers(&path));
    each.fold([true; 3], |all, one| std::array::from_fn(|at| all[at] && one[at]))
}

/// The files of the log in `dir` that have records or positions.
fn log_files(dir: &Path) -> Vec<PathBuf> {
    [support::segments(dir), vec![dir.join("state"), dir.join("history")]].concat()
}

fn import(lines: &Path, new: &Path) {
    assert_exit(&run(&["import", new.to_str().unwrap(), "--from", "jsonl"], lines), 0);
}

/// Creates a store that everybody may read, whatever the umask is.
fn public_store(dir: &Path) {
    store(dir, 2);
    tree(dir).iter().for_each(|path| chmod(path, if path.is_dir() { 0o755 } else { 0o644 }));
}

#[test]
fn every_copy_has_the_lists_of_its_source_and_none_of_its_parent() {
    let (parent, _) = new_dir();
    if !has_lists(parent.path(), "every_copy_has_the_lists_of_its_source_and_none_of_its_parent") {
        return;
    }
    let target = prepared(parent.path().join("target"), 0o755);
    setfacl(&target, "d:u:4713:rwx");
    let long: String = (5000..5040).map(|user| format!("u:{user}:r,g:{user}:r,")).collect();
    let lists = [READER, DENIED, &(long + READER), "u:4712:rwX,g::w,m::rX,o::-", "o::-"];
    for (case, list) in lists.iter().enumerate() {
        let dir = parent.path().join(format!("log-{case}"));
        public_store(&dir);
        tree(&dir).iter().for_each(|path| setfacl(path, list));
        if case % 2 == 1 {
            setfacl(&dir, "d:u:4712:-");
        }
        for (index, copy) in COPIES.iter().enumerate() {
            // Opening a store creates files.
            let source = dir.with_extension(index.to_string());
            let copied = Command::new("cp").arg("-a").args([&dir, &source]).output().unwrap();
            assert_exit(&copied, 0);
            if index >= 2 && case != 1 {
                setfacl(&source, &format!("d:{}", list.replace(',', ",d:")));
            }
            let new = target.join(format!("{case}-{index}"));
            copy(&source, &new);
            assert_eq!(entries(&new), entries(&source), "{new:?}");
            for file in support::segments(&new).iter().chain([&new.join("state")]) {
                assert_eq!(entries(file), entries(&source.join("state")), "{file:?}");
            }
        }
    }
}

#[test]
fn a_list_counts_on_a_directory_above_the_log_on_its_own_and_on_one_file() {
    let (parent, _) = new_dir();
    if !has_lists(parent.path(), "a_list_counts_on_a_directory_above_the_log") {
        return;
    }
    for (index, copy) in COPIES.iter().chain(&EXPORTS).enumerate() {
        for (case, listed) in [".", "log", "log/state"].iter().enumerate() {
            for (list, kept_out) in [(READER, 1..3), (DENIED, 0..1)] {
                let name = format!("{index}-{case}-{}", kept_out.start);
                let above = prepared(parent.path().join(name), 0o755);
                public_store(&above.join("log"));
                setfacl(&above.join(listed), list);
                let new = above.with_extension("copy");
                copy(&above.join("log"), &new);
                let guard = if new.is_dir() && case == 2 { new.join("state") } else { new };
                assert!(!readers(&guard)[kept_out].contains(&true), "{guard:?}");
            }
        }
    }
}

#[test]
fn a_list_counts_on_the_source_of_an_import_and_on_what_a_copy_replaces() {
    let (parent, dir) = new_dir();
    if !has_lists(parent.path(), "a_list_counts_on_the_source_of_an_import") {
        return;
    }
    for (case, (list, expected)) in
        [(READER, [true, false, false]), (DENIED, [false, true, true])].into_iter().enumerate()
    {
        let path = |name: &str| parent.path().join(format!("{name}-{case}"));
        let dir = dir.with_extension(case.to_string());
        public_store(&dir);
        EXPORTS[2](&dir, &path("lines"));
        chmod(&path("lines"), 0o644);
        setfacl(&path("lines"), list);
        import(&path("lines"), &path("imported"));
        assert_eq!(readers_of_copy(&path("imported")), expected, "{list}");

        for (index, copy) in COPIES.iter().enumerate() {
            let new = prepared(path(&index.to_string()), 0o755);
            setfacl(&new, list);
            copy(&dir, &new);
            assert_eq!(readers(&new), expected, "{new:?}");
        }
        tree(&dir).iter().skip(1).for_each(|file| chmod(file, 0o644));
        File::create(path("pairs")).unwrap();
        chmod(&path("pairs"), 0o644);
        setfacl(&path("pairs"), list);
        let before = entries(&path("pairs"));
        EXPORTS[0](&dir, &path("pairs"));
        assert!(!readers(&path("pairs")).iter().zip(expected).any(|(has, may)| *has && !may));
        assert_eq!(entries(&path("pairs")).len(), before.len(), "{list}");
    }
}

#[test]
fn a_private_directory_above_the_log_or_in_place_of_the_copy_keeps_a_listed_user_out() {
    let (parent, _) = new_dir();
    if !has_lists(parent.path(), "a_private_directory_above_the_log_or_in_place_of_the_copy") {
        return;
    }
    for (above, replaced) in [(0o700, 0o755), (0o755, 0o700)] {
        let dir = prepared(parent.path().join(format!("{above:o}")), above).join("log");
        public_store(&dir);
        tree(&dir).iter().for_each(|path| setfacl(path, READER));
        let new = prepared(parent.path().join(format!("copy-{above:o}")), replaced);
        COPIES[0](&dir, &new);
        assert_eq!(readers(&new), [false; 3], "{new:?}");
    }
}

#[test]
fn the_files_of_a_restore_keep_out_the_users_that_the_directory_of_the_backup_did() {
    let (parent, _) = new_dir();
    if !has_lists(parent.path(), "the_files_of_a_restore_keep_out_the_users") {
        return;
    }
    let lists =
        [("g::-,o::-", [false; 3]), (READER, [true, false, false]), (DENIED, [false, true, true])];
    for (case, (list, allowed)) in lists.into_iter().enumerate() {
        for guard in ["backup", "."] {
            let above = prepared(parent.path().join(format!("{case}-{}", guard.len())), 0o755);
            let (backup, dir) = (above.join("backup"), above.with_extension("log"));
            public_store(&backup);
            public_store(&dir);
            setfacl(&above.join(guard), list);
            let before = entries(&dir);
            assert_exit(&run(&["restore", dir.to_str().unwrap()], &backup), 0);
            assert_eq!(entries(&dir), before);
            for file in log_files(&dir) {
                let gains = readers(&file).iter().zip(allowed).any(|(has, may)| *has && !may);
                assert!(!gains, "{file:?}: {:?}", entries(&file));
            }
        }
    }
}

#[test]
fn a_log_that_is_replaced_keeps_its_lists_whatever_the_umask_is() {
    let (parent, _) = new_dir();
    if !has_lists(parent.path(), "a_log_that_is_replaced_keeps_its_lists_whatever_the_umask_is") {
        return;
    }
    for (case, list) in [READER, DENIED, "u:4712:rwX,g::rX,o::-"].iter().enumerate() {
        let root = prepared(parent.path().join(case.to_string()), 0o755);
        let dir = root.join("log");
        public_store(&dir);
        tree(&dir).iter().for_each(|path| setfacl(path, list));
        let (of_dir, of_files) = (entries(&dir), entries(&dir.join("state")));
        for command in ["backup log monday", "restore monday log", "salvage log --replace"] {
            let is_salvage = command.starts_with("salvage");
            if is_salvage {
                damage_the_middle(&dir);
            }
            // A backup is a copy in a new place, and obeys the umask.
            let umask = if command.starts_with("backup") { "022" } else { "077" };
            let code = paste(&format!("umask {umask} && ringwal {command}"), &root);
            assert_eq!(code, i32::from(is_salvage), "{command}");
            assert_eq!(entries(&dir), of_dir, "{command}");
            for file in log_files(&dir) {
                assert_eq!(entries(&file), of_files, "{command}: {file:?}");
            }
        }
        // The old files are as accessible as they were.
        let old: Vec<_> = tree(&dir).into_iter().skip(1).filter(|path| path.is_dir()).collect();
        assert_eq!(old.len(), 2);
        old.iter().for_each(|aside| assert_eq!(readers(aside), readers(&dir), "{aside:?}"));
    }
}

#[test]
fn a_new_file_in_a_log_gets_the_list_of_the_file_that_it_is_made_like() {
    const TEST: &str = "a_new_file_in_a_log_gets_the_list_of_the_file_that_it_is_made_like";
    let (parent, _) = new_dir();
    if !has_lists(parent.path(), TEST) {
        return;
    }
    for (case, default) in [None, Some("d:u:4713:r,d:g::r")].into_iter().enumerate() {
        let dir = parent.path().join(case.to_string());
        let state = dir.join("state");
        raw_log(&dir, 1);
        if let Some(default) = default {
            setfacl(&dir, default);
        }
        setfacl(&state, READER);
        let before = entries(&state);
        fs::hard_link(&state, dir.with_extension("link")).unwrap();
        if give_to_service(&dir, TEST) {
            assert_exit(&run(&["consumers", "--set", "audit"], &dir), 0);
            assert_eq!(entries(&dir.join("consumer-audit.cursor")), before);
        }
        assert_exit(&run(&["recover"], &dir), 0);
        assert_eq!(entries(&state), before);
    }
}

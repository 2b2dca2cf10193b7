//! Copies are no more accessible than their source, and root never locks the owner out.

#[cfg(target_os = "linux")]
mod consumers;
#[cfg(target_os = "linux")]
mod containers;
#[cfg(target_os = "linux")]
mod namespaces;
#[cfg(target_os = "linux")]
mod users;

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use ringwal::kv::DataWal;
use ringwal::streams::Streams;
use support::tree;

use super::procedures::paste;
use super::{event_log, raw_log, store};
use crate::command::{assert_exit, damage_the_middle, new_dir, ringwal, run, run_with, stderr};

const SERVICE: u32 = 4711;

pub(super) fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().mode() & 0o777
}

pub(super) fn chmod(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

pub(super) fn prepared(path: PathBuf, mode: u32) -> PathBuf {
    fs::create_dir(&path).unwrap();
    chmod(&path, mode);
    path
}

/// Gives a tree to the service. Returns false, and reports the skipped test, unless this is root.
pub(super) fn give_to_service(path: &Path, test: &str) -> bool {
    let is_root = tree(path).iter().all(|it| chown(it, Some(SERVICE), Some(SERVICE)).is_ok());
    if !is_root {
        support::skipped!("{test}: only root can change owners");
    }
    is_root
}

#[track_caller]
fn assert_owned_by_service(path: &Path) {
    for path in tree(path) {
        let found = fs::metadata(&path).unwrap();
        assert_eq!((found.uid(), found.gid()), (SERVICE, SERVICE), "{path:?}");
    }
}

#[test]
fn the_files_of_a_consumer_that_root_creates_belong_to_the_owner_of_the_log() {
    let (_parent, dir) = new_dir();
    raw_log(&dir, 1);
    if give_to_service(&dir, "the_files_of_a_consumer_that_root_creates") {
        chmod(&dir.join("state"), 0o640);
        assert_exit(&run(&["tail", "--consumer", "audit", "--commit-on-read"], &dir), 0);
        assert_owned_by_service(&dir);
        assert_eq!(mode(&dir.join("consumer-audit.cursor")), 0o640);
    }
}

#[test]
fn a_new_file_of_a_restricted_log_is_restricted_whatever_the_umask() {
    for allowed in [0o600, 0o640] {
        let (parent, dir) = new_dir();
        raw_log(&dir, 1);
        tree(&dir).iter().skip(1).for_each(|file| chmod(file, allowed));
        let before = support::segments(&dir);
        assert_eq!(paste("umask 0 && echo secret | ringwal append log", parent.path()), 0);
        assert_ne!(support::segments(&dir), before);
        tree(&dir).iter().skip(1).for_each(|file| assert_eq!(mode(file), allowed, "{file:?}"));
    }
}

/// Every way to copy a key-value log to a directory.
pub(super) const COPIES: [fn(&Path, &Path); 4] = [
    |dir, new| drop(run(&["backup", new.to_str().unwrap()], dir)),
    |dir, new| drop(run(&["salvage", "--to", new.to_str().unwrap()], dir)),
    |dir, new| _ = DataWal::open(dir).unwrap().compact_to(new).unwrap(),
    |dir, new| _ = ringwal::datawal::DataWal::open(dir).unwrap().compact_to(new).unwrap(),
];

#[test]
fn a_copy_has_no_permission_that_its_source_or_its_prepared_directory_lacks() {
    let (parent, dir) = new_dir();
    store(&dir, 2);
    tree(&dir).iter().skip(1).for_each(|file| chmod(file, 0o600));
    for (index, copy) in COPIES.iter().enumerate() {
        for (source, target) in [(0o755, 0o700), (0o700, 0o755)] {
            chmod(&dir, source);
            let new = prepared(parent.path().join(format!("{index}-{source}")), target);
            copy(&dir, &new);
            assert_eq!(mode(&new), 0o700, "{new:?}");
            assert!(new.join("state").exists());
            tree(&new).iter().skip(1).for_each(|file| assert_eq!(mode(file), 0o600, "{file:?}"));
        }
    }
}

#[test]
fn a_log_that_is_protected_by_a_directory_above_it_has_a_private_copy() {
    let (parent, dir) = new_dir();
    event_log(&dir, 2);
    chmod(&dir, 0o700);
    let [backup, saved] = ["backup", "saved"].map(|name| parent.path().join(name));
    COPIES[0](&dir, &backup);
    COPIES[1](&dir, &saved);
    assert_eq!([mode(&backup), mode(&saved)], [0o700; 2]);
}

#[test]
fn exports_and_imports_of_a_private_log_are_private() {
    let (parent, dir) = new_dir();
    store(&dir, 2);
    chmod(&dir, 0o700);
    let [pairs, compat, lines, new, piped] =
        ["pairs", "compat", "lines", "new", "piped"].map(|name| parent.path().join(name));
    DataWal::open(&dir).unwrap().export_jsonl(&pairs).unwrap();
    ringwal::datawal::DataWal::open(&dir).unwrap().export_jsonl(&compat).unwrap();
    let file = File::create(&lines).unwrap();
    assert_exit(&ringwal(&["export"], &dir).stdout(file).output().unwrap(), 0);
    assert_eq!([mode(&pairs), mode(&compat), mode(&lines)], [0o600; 3]);
    assert_exit(&run(&["import", new.to_str().unwrap(), "--from", "jsonl"], &lines), 0);
    let args = ["import", piped.to_str().unwrap(), "--from", "jsonl"];
    assert_exit(&run_with(&args, "-".as_ref(), &fs::read(&lines).unwrap()), 0);
    assert_eq!([mode(&new), mode(&piped)], [0o700; 2]);
}

#[test]
fn an_import_from_a_pipe_closes_a_directory_that_admits_every_user() {
    let (parent, _) = new_dir();
    for (before, after) in [(0o755, 0o700), (0o775, 0o770), (0o750, 0o750), (0o777, 0o777)] {
        let new = prepared(parent.path().join(before.to_string()), before);
        let args = ["import", new.to_str().unwrap(), "--from", "jsonl"];
        assert_exit(&run_with(&args, "-".as_ref(), b"no JSON\n"), 1);
        assert_eq!(mode(&new), before);
        let done = run_with(&args, "-".as_ref(), b"{\"text\":\"one\"}\n");
        assert_exit(&done, 0);
        assert_eq!(mode(&new), after);
        assert_eq!(stderr(&done).contains("to other users"), before != after, "{done:?}");
    }
}

#[test]
fn copies_that_root_makes_belong_to_the_service() {
    let (parent, dir) = new_dir();
    store(&dir, 2);
    if !give_to_service(&dir, "copies_that_root_makes_belong_to_the_service") {
        return;
    }
    for (index, copy) in COPIES.iter().enumerate() {
        let new = parent.path().join(index.to_string());
        copy(&dir, &new);
        assert_owned_by_service(&new);
    }
    let new = prepared(parent.path().join("imported"), 0o700);
    give_to_service(&new, "");
    let args = ["import", new.to_str().unwrap(), "--from", "jsonl"];
    assert_exit(&run_with(&args, "-".as_ref(), b"{\"text\":\"one\"}\n"), 0);
    assert_owned_by_service(&new);

    // A salvage appends records to a log of streams.
    let [dir, new] = ["streams", "saved"].map(|name| parent.path().join(name));
    let streams = Streams::open(&dir).unwrap();
    (0..9).for_each(|_| _ = streams.stream(7).unwrap().append("data").unwrap());
    streams.close().unwrap();
    damage_the_middle(&dir);
    give_to_service(&dir, "");
    COPIES[1](&dir, &new);
    assert_owned_by_service(&new);
}

#[test]
fn files_that_root_creates_in_a_log_belong_to_the_service() {
    let (_parent, dir) = new_dir();
    fs::create_dir(&dir).unwrap();
    if !give_to_service(&dir, "files_that_root_creates_in_a_log_belong_to_the_service") {
        return;
    }
    raw_log(&dir, 2);
    assert_owned_by_service(&dir);
    tree(&dir).iter().skip(1).for_each(|file| chmod(file, 0o600));
    for args in [
        &["append", "--generate", "2"][..],
        &["checkpoint", "--set", "3"],
        &["truncate", "--before", "3", "--execute"],
        &["recover"],
    ] {
        // A restored backup has no lock file.
        fs::remove_file(dir.join("lock")).unwrap();
        assert_exit(&run(args, &dir), 0);
        assert_owned_by_service(&dir);
        tree(&dir).iter().skip(1).for_each(|file| assert_eq!(mode(file), 0o600, "{file:?}"));
    }
}

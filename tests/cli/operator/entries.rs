//! Entries that other programs put in a log's directory: harmless ones, and symbolic links.

use std::fs;
use std::os::unix::fs::symlink;

use support::{files, harmless};

use super::permissions::{COPIES, chmod, mode};
use super::{event_log, raw_log, store};
use crate::command::{assert_exit, new_dir, run, stderr};

#[test]
fn a_copy_neither_takes_nor_reports_harmless_entries() {
    for (make, inner) in [(raw_log as fn(&_, _), "."), (event_log, "wal")] {
        let (_parent, dir) = new_dir();
        make(&dir, 2);
        harmless::create(&dir);
        harmless::create(&dir.join(inner));
        for command in [&["backup"][..], &["salvage", "--to"]] {
            let new = dir.with_extension(command[0]);
            let done = run(&[command, &[new.to_str().unwrap()]].concat(), &dir);
            assert_exit(&done, 0);
            assert!(!stderr(&done).contains("other files"), "{}", stderr(&done));
            let copied = [files(&new), files(&new.join(inner))].concat();
            assert!(!copied.iter().any(|name| name.starts_with('.')), "{copied:?}");
        }
        harmless::assert_intact(&dir);
        harmless::assert_intact(&dir.join(inner));
    }
}

#[test]
fn every_copy_reports_a_file_named_snapshot_which_a_new_log_accepts() {
    for (make, inner) in [(raw_log as fn(&_, _), "."), (event_log, "."), (event_log, "wal")] {
        let (_parent, dir) = new_dir();
        let saved = dir.join(inner).join(".snapshot");
        fs::create_dir_all(saved.parent().unwrap()).unwrap();
        fs::write(&saved, "balance 200").unwrap();
        make(&dir, 2);
        let [backup, salvage] = ["backup", "salvage"].map(|name| dir.with_extension(name));
        let (backup, salvage) = (backup.to_str().unwrap(), salvage.to_str().unwrap());
        for command in
            [&["backup", backup][..], &["salvage", "--to", salvage], &["export"], &["ship"]]
        {
            let said = stderr(&run(command, &dir));
            assert_eq!(said.matches("\".snapshot\"").count(), 1, "{command:?}: {said}");
        }
        let log = if dir.join("wal").exists() { dir.join("wal") } else { dir };
        assert_eq!(ringwal::Log::builder(log).consumers().other_files().unwrap(), [saved]);
    }
}

#[test]
fn a_copy_does_not_take_its_mode_from_a_harmless_file() {
    let (parent, dir) = new_dir();
    store(&dir, 2);
    let [before, after] = ["before", "after"].map(|name| parent.path().join(name));
    COPIES[0](&dir, &before);
    harmless::create(&dir);
    chmod(&dir.join(".DS_Store"), 0o600);
    COPIES[0](&dir, &after);
    assert_eq!(mode(&after.join("state")), mode(&before.join("state")));
}

#[test]
fn a_copy_does_not_replace_a_directory_with_harmless_entries() {
    let (parent, dir) = new_dir();
    raw_log(&dir, 2);
    let new = parent.path().join("new");
    harmless::create(&new);
    for command in [&["backup"][..], &["salvage", "--to"]] {
        assert_exit(&run(&[command, &[new.to_str().unwrap()]].concat(), &dir), 2);
        harmless::assert_intact(&new);
    }
}

#[test]
fn a_directory_without_a_log_is_described_by_a_file_that_counts() {
    let (_parent, dir) = new_dir();
    harmless::create(&dir);
    fs::write(dir.join(".state.icloud"), "").unwrap();
    for command in ["append", "dump"] {
        let refused = run(&[command], &dir);
        assert_exit(&refused, 2);
        assert!(stderr(&refused).contains(".state.icloud"), "{}", stderr(&refused));
    }
}

#[test]
fn every_command_calls_a_symbolic_link_a_link() {
    for name in ["state", "wal-00000000000000000001.seg"] {
        let (parent, dir) = new_dir();
        raw_log(&dir, 2);
        let [real, new] = ["real", "new"].map(|name| parent.path().join(name));
        fs::rename(dir.join(name), &real).unwrap();
        symlink(&real, dir.join(name)).unwrap();
        let new = new.to_str().unwrap();
        let commands = ["append", "recover", "dump", "verify", "stat", "export", "tail"];
        let copies = [vec!["backup", new], vec!["salvage", "--to", new]];
        for command in commands.map(|it| vec![it]).iter().chain(&copies) {
            let refused = run(command, &dir);
            assert_exit(&refused, 2);
            let said = stderr(&refused);
            for part in [name, "is a symbolic link", "put the file itself back"] {
                assert!(said.contains(part), "{command:?}: {said}");
            }
        }
        fs::rename(&real, dir.join(name)).unwrap();
        assert_exit(&run(&["verify"], &dir), 0);
    }
}

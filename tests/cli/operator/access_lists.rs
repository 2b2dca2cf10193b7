//! With an access control list, the group bits of a mode are a mask. No copy grants them to the
//! owning group, and a copy with a list of its own keeps them for its named users.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use ringwal::kv::DataWal;
use support::tree;

use super::permissions::{COPIES, chmod, give_to_service, mode, prepared};
use super::{raw_log, store};
use crate::command::{assert_exit, new_dir, ringwal, run};

/// One extra reader, and nothing for the owning group.
const READER: &str = "u:4712:rX,g::-,o::-";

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

/// The group bits of a directory, and the union of those of its files.
fn group_bits(dir: &Path) -> [u32; 2] {
    let files = tree(dir).iter().skip(1).fold(0, |all, file| all | mode(file));
    [mode(dir) >> 3 & 7, files >> 3 & 7]
}

/// Creates a store that everybody may read, whatever the umask is.
fn public_store(dir: &Path) {
    store(dir, 2);
    tree(dir).iter().for_each(|path| chmod(path, if path.is_dir() { 0o755 } else { 0o644 }));
}

#[test]
fn the_group_of_a_copy_gets_what_both_its_entry_and_the_mask_allow() {
    let (parent, _) = new_dir();
    if !has_lists(parent.path(), "the_group_of_a_copy_gets_what_both_its_entry_and_the_mask") {
        return;
    }
    let long: String = (5000..5040).map(|user| format!("u:{user}:r,g:{user}:r,")).collect();
    let lists = [
        (READER.to_owned(), 0),
        (long + READER, 0),
        ("u:4712:rwX,g::rX,o::-".to_owned(), 5),
        ("u:4712:rX,g::rwX,m::rX,o::-".to_owned(), 5),
        ("u:4712:rX,g::w,m::rX,o::-".to_owned(), 0),
    ];
    for (case, (list, allowed)) in lists.iter().enumerate() {
        for (index, copy) in COPIES.iter().enumerate() {
            let dir = parent.path().join(format!("log-{case}-{index}"));
            public_store(&dir);
            tree(&dir).iter().for_each(|path| setfacl(path, list));
            let new = dir.with_extension("copy");
            copy(&dir, &new);
            let [of_dir, of_files] = group_bits(&new);
            assert_eq!([of_dir, of_files & !allowed], [*allowed, 0], "{new:?}");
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
            let above = prepared(parent.path().join(format!("{index}-{case}")), 0o755);
            public_store(&above.join("log"));
            setfacl(&above.join(listed), READER);
            let new = above.with_extension("copy");
            copy(&above.join("log"), &new);
            let guard = if new.is_dir() && case == 2 { new.join("state") } else { new };
            assert_eq!(mode(&guard) & 0o077, 0, "{guard:?}");
        }
    }
}

#[test]
fn a_list_counts_on_the_source_of_an_import_and_on_what_a_copy_replaces() {
    let (parent, dir) = new_dir();
    if !has_lists(parent.path(), "a_list_counts_on_the_source_of_an_import") {
        return;
    }
    public_store(&dir);
    for (index, copy) in COPIES.iter().enumerate() {
        let new = prepared(parent.path().join(index.to_string()), 0o700);
        setfacl(&new, READER);
        copy(&dir, &new);
        assert_eq!(mode(&new), 0o700, "{new:?}");
    }
    let [pairs, lines, new] = ["pairs", "lines", "new"].map(|name| parent.path().join(name));
    File::create(&pairs).unwrap();
    setfacl(&pairs, READER);
    EXPORTS[0](&dir, &pairs);
    assert_eq!(mode(&pairs), 0o600);

    EXPORTS[2](&dir, &lines);
    setfacl(&lines, READER);
    assert_exit(&run(&["import", new.to_str().unwrap(), "--from", "jsonl"], &lines), 0);
    assert_eq!(group_bits(&new), [0, 0]);
}

/// Whether the mask of everything in `copy` lets the users that its list names read it.
fn admits_readers(copy: &Path) -> bool {
    if copy.is_file() {
        return mode(copy) & 0o040 != 0;
    }
    tree(copy).iter().all(|path| {
        let needed = if path.is_dir() { 0o050 } else { 0o040 };
        mode(path) & needed == needed
    })
}

#[test]
fn a_copy_that_inherits_a_list_keeps_the_mask_unless_its_group_would_gain() {
    let (parent, _) = new_dir();
    if !has_lists(parent.path(), "a_copy_that_inherits_a_list_keeps_the_mask") {
        return;
    }
    let import: fn(&Path, &Path) = |dir, new| {
        let lines = dir.with_extension("lines");
        EXPORTS[2](dir, &lines);
        chmod(&lines, 0o600);
        if mode(dir) != 0o700 {
            setfacl(&lines, READER);
        }
        assert_exit(&run(&["import", new.to_str().unwrap(), "--from", "jsonl"], &lines), 0);
    };
    // Whether the log has a list, the default entries of the copy's owning group, and the result.
    let by_name = format!("-,d:g:{}:rx", parent.path().metadata().unwrap().gid());
    let cases =
        [(true, "-", true), (true, "rx", false), (true, &by_name, false), (false, "-", false)];
    for (case, (has_list, group, is_admitted)) in cases.into_iter().enumerate() {
        let target = prepared(parent.path().join(case.to_string()), 0o755);
        setfacl(&target, &format!("d:u:4712:rx,d:g::{group},d:o::-"));
        for (index, copy) in COPIES.iter().chain([&import]).chain(&EXPORTS).enumerate() {
            let dir = prepared(parent.path().join(format!("log-{case}-{index}")), 0o700);
            store(&dir, 2);
            if has_list {
                // The default list is for the files that an open of the store creates.
                setfacl(&dir, "d:u:4712:rx,d:g::-,d:o::-");
                tree(&dir).iter().for_each(|path| setfacl(path, READER));
            }
            let [new, replaced] =
                ["new", "replaced"].map(|it| target.join(format!("{it}-{index}")));
            match index <= COPIES.len() {
                true => fs::create_dir(&replaced).unwrap(),
                false => drop(File::create(&replaced).unwrap()),
            }
            for path in [new, replaced] {
                copy(&dir, &path);
                assert_eq!(admits_readers(&path), is_admitted, "{path:?}");
                assert!(is_admitted || mode(&path) & 0o077 == 0, "{path:?}");
            }
        }
    }
}

#[test]
fn the_default_list_that_the_manual_gives_admits_the_reader() {
    let (parent, dir) = new_dir();
    if !has_lists(parent.path(), "the_default_list_that_the_manual_gives_admits_the_reader") {
        return;
    }
    public_store(&dir);
    tree(&dir).iter().for_each(|path| setfacl(path, READER));
    let target = prepared(parent.path().join("target"), 0o755);
    let page = include_str!("../../../docs/backup.md");
    let options = page.split_once("`setfacl ").unwrap().1.split_once(" DIR`").unwrap().0;
    let options = options.replace("USER", "4712");
    assert!(
        Command::new("setfacl").args(options.split(' ')).arg(&target).status().unwrap().success()
    );
    let new = target.join("new");
    COPIES[0](&dir, &new);
    assert!(admits_readers(&new));
    assert_eq!(mode(&new) & 0o007, 0);
}

#[test]
fn a_private_directory_above_the_log_or_in_place_of_the_copy_withholds_the_mask() {
    let (parent, _) = new_dir();
    if !has_lists(parent.path(), "a_private_directory_above_the_log_or_in_place_of_the_copy") {
        return;
    }
    let target = prepared(parent.path().join("target"), 0o755);
    setfacl(&target, "d:u:4712:rx,d:g::-,d:o::-");
    for (above, replaced) in [(0o700, 0o750), (0o755, 0o700)] {
        let dir = prepared(parent.path().join(format!("{above:o}")), above).join("log");
        public_store(&dir);
        tree(&dir).iter().for_each(|path| setfacl(path, READER));
        let new = prepared(target.join(format!("{above:o}")), replaced);
        COPIES[0](&dir, &new);
        assert_eq!(mode(&new), 0o700, "{new:?}");
    }
}

#[test]
fn a_new_file_in_a_log_gets_the_mask_only_with_a_list_of_its_own() {
    const TEST: &str = "a_new_file_in_a_log_gets_the_mask_only_with_a_list_of_its_own";
    let (parent, _) = new_dir();
    if !has_lists(parent.path(), TEST) {
        return;
    }
    // No umask gives a new file this mask.
    for (default, expected) in [(None, 0o600), (Some("d:u:4712:r,d:g::-"), 0o650)] {
        let dir = parent.path().join(format!("{expected:o}"));
        let state = dir.join("state");
        raw_log(&dir, 1);
        if let Some(default) = default {
            setfacl(&dir, default);
        }
        setfacl(&state, "u:4712:rx,g::-,o::-");
        fs::hard_link(&state, dir.with_extension("link")).unwrap();
        if give_to_service(&dir, TEST) {
            assert_exit(&run(&["consumers", "--set", "audit"], &dir), 0);
            assert_eq!(mode(&dir.join("consumer-audit.cursor")), expected & 0o666);
        }
        assert_exit(&run(&["recover"], &dir), 0);
        assert_eq!(mode(&state), expected);
    }
}

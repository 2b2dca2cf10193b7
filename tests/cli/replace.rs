//! The commands that replace a log: what they refuse, what they leave alone, and interruptions.

#[cfg(target_os = "linux")]
mod interrupted;
#[cfg(target_os = "linux")]
mod limits;
mod readers;

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use ringwal::Log;
use ringwal::kv::DataWal;

use crate::command::{assert_exit, damage_the_middle, new_dir, run, signal, stderr};
use crate::operator::procedures::paste;
use crate::operator::raw_log;

const RESTORE: &str = "ringwal restore backup log";
const SALVAGE: &str = "ringwal salvage log --replace --skip-damage --max-loss 1";
const ANEW: &str = "ringwal follow log --name db2 --once --start-anew -- ringwal ship backup";

/// The only subdirectory with the files of a replaced log.
#[track_caller]
pub(crate) fn old_dir(dir: &Path) -> PathBuf {
    let mut names = support::files(dir);
    names.retain(|name| name.starts_with("replaced-"));
    assert_eq!(names.len(), 1, "{names:?}");
    dir.join(&names[0])
}

/// Every path below `dir` with its bytes, except lock files, which name their last holder.
fn contents(dir: &Path) -> Vec<(PathBuf, Option<Vec<u8>>)> {
    let paths = support::tree(dir).into_iter().filter(|it| !it.to_str().unwrap().ends_with("lock"));
    paths.map(|path| (path.clone(), fs::read(path).ok())).collect()
}

/// A log of five records that each of the commands would replace, and another of three.
fn damaged_log_and_backup(root: &Path) {
    raw_log(&root.join("log"), 5);
    raw_log(&root.join("backup"), 3);
    damage_the_middle(&root.join("log"));
}

fn records(dir: &Path) -> usize {
    Log::builder(dir).read_only().unwrap().map(Result::unwrap).count()
}

#[test]
fn a_restore_names_the_position_that_the_cursor_of_an_unrelated_log_displaces() {
    let (root, dir) = new_dir();
    raw_log(&root.path().join("backup"), 3);
    assert_eq!(paste("ringwal tail backup --consumer billing --commit-on-read", root.path()), 0);
    raw_log(&dir, 5);
    assert_eq!(paste("ringwal tail log --consumer billing --commit-on-read", root.path()), 0);
    assert_eq!(paste(&format!("{RESTORE} 2> report"), root.path()), 0);
    assert_exit(&run(&["consumers"], &dir), 1);
    let report = fs::read_to_string(root.path().join("report")).unwrap();
    let advice = report.lines().find(|line| line.ends_with("--reset billing --from 4"));
    assert_eq!(paste(advice.expect(&report), root.path()), 0);
    assert_exit(&run(&["consumers"], &dir), 0);
}

#[test]
fn a_restore_warns_of_a_source_that_is_no_copy_of_the_log_and_names_the_way_back() {
    let import = |filter: &str| {
        format!("ringwal export log | {filter} > lines && ringwal import --from jsonl lines backup")
    };
    for (make_source, warning) in [
        ("ringwal backup log backup", None),
        (&import("cat"), None),
        ("ringwal salvage log --to backup", None),
        ("echo other | ringwal append backup", Some("is not known to be a copy")),
        (
            &import("sed s/export_digest/other/"),
            Some("comes from a salvage, an edited import or an excerpt"),
        ),
    ] {
        for has_state in [true, false] {
            let (root, dir) = new_dir();
            raw_log(&dir, 5);
            assert_eq!(paste(make_source, root.path()), 0);
            if !has_state {
                fs::remove_file(dir.join("state")).unwrap();
            }
            assert_eq!(paste(&format!("{RESTORE} 2> report"), root.path()), 0);
            let report = fs::read_to_string(root.path().join("report")).unwrap();
            assert_eq!(report.contains("warning:"), warning.is_some(), "{make_source}: {report}");
            let Some(warning) = warning else { continue };
            assert!(report.contains(warning), "{report}");
            // No archive of the old log accepts a marked one, even with --take-over.
            assert_eq!(report.contains("new prefix"), warning.contains("salvage"), "{report}");
            if has_state {
                let back = report.lines().find(|line| line.contains("ringwal restore"));
                assert_eq!(paste(back.expect(&report), root.path()), 0);
                assert_eq!(records(&dir), 5);
            }
        }
    }
}

#[test]
fn the_way_back_from_a_wrong_restore_leaves_a_standby_a_standby() {
    let (root, dir) = new_dir();
    raw_log(&root.path().join("leader"), 5);
    let follow = "ringwal follow log --name db2 --once -- ringwal ship leader";
    for line in [follow, "echo other | ringwal append backup", &format!("{RESTORE} 2> report")] {
        assert_eq!(paste(line, root.path()), 0, "{line}");
    }
    let report = fs::read_to_string(root.path().join("report")).unwrap();
    let back = report.lines().find(|line| line.contains("ringwal restore"));
    assert_eq!(paste(back.expect(&report), root.path()), 0);
    assert!(Log::builder(&dir).consumers().is_replica().unwrap());
    assert_eq!(paste(follow, root.path()), 0);
    assert_eq!(records(&dir), 5);
}

#[test]
fn nothing_is_replaced_while_a_writer_or_a_consumer_runs() {
    for command in [RESTORE, SALVAGE, ANEW] {
        let (root, dir) = new_dir();
        raw_log(&dir, 5);
        raw_log(&root.path().join("backup"), 3);
        let log = Log::builder(&dir).note_after(None).open().unwrap();
        let consumer = log.consumer("billing").unwrap();
        damage_the_middle(&dir);
        let assert_refused = || {
            let before = support::segments(&dir);
            assert_eq!(paste(command, root.path()), 1, "{command}");
            assert_eq!(support::segments(&dir), before);
            assert!(support::files(&dir).iter().all(|name| !name.starts_with("replace")));
        };
        assert_refused();
        fs::remove_file(dir.join("lock")).unwrap();
        assert_refused();
        log.close().unwrap();
        assert_refused();
        drop(consumer);
        assert_eq!(paste(command, root.path()), 0, "{command}");
    }
}

#[test]
fn a_restore_refuses_a_wrong_path_and_changes_nothing() {
    let (root, dir) = new_dir();
    let [backup, store, own, empty] =
        ["backup", "store", "own", "empty"].map(|it| root.path().join(it));
    damaged_log_and_backup(root.path());
    DataWal::open(&store).unwrap().close().unwrap();
    [&own, &empty].iter().for_each(|dir| fs::create_dir(dir).unwrap());
    fs::write(own.join("notes"), "").unwrap();
    let before = contents(root.path());
    for (from, to, code, cause) in [
        (&backup, &store, 2, "key-value"),
        (&backup, &own, 2, "other files"),
        (&backup, &backup, 2, "the backup itself"),
        (&backup, &root.path().join("unmounted/log"), 2, "mount its file system"),
        (&own, &backup, 2, "is not a log"),
        (&dir, &backup, 1, "damaged"),
        (&dir, &empty, 1, "damaged"),
    ] {
        let refused = run(&["restore", to.to_str().unwrap()], from);
        assert_exit(&refused, code);
        assert!(stderr(&refused).contains(cause), "{}", stderr(&refused));
        assert!(contents(root.path()) == before, "{cause}");
    }
    assert!(support::files(&empty).is_empty());
}

#[test]
fn the_directory_and_its_other_files_stay_and_a_private_copy_is_not_exposed() {
    for (command, left) in [(RESTORE, 3), (SALVAGE, 4), (ANEW, 3)] {
        let (root, link) = new_dir();
        let volume = root.path().join("volume");
        fs::create_dir(&volume).unwrap();
        fs::set_permissions(&volume, fs::Permissions::from_mode(0o755)).unwrap();
        symlink(&volume, &link).unwrap();
        damaged_log_and_backup(root.path());
        fs::write(volume.join("own"), "of the program").unwrap();
        fs::set_permissions(root.path().join("backup"), fs::Permissions::from_mode(0o700)).unwrap();
        let place = || fs::metadata(&volume).map(|it| (it.ino(), it.mode())).unwrap();
        let (inode, mode) = place();
        // Only its directory keeps others from the segments that a replica gets later.
        let before = (inode, if command == ANEW { mode & !0o077 } else { mode });

        assert_eq!(paste(command, root.path()), 0, "{command}");
        assert_eq!((place(), records(&link)), (before, left));
        assert!(link.is_symlink() && volume.join("own").exists());
        assert_exit(&run(&["verify"], &old_dir(&volume)), 1);
        assert_eq!(Log::builder(&volume).consumers().other_files().unwrap(), [volume.join("own")]);
        for segment in support::segments(&volume).iter().filter(|_| command == RESTORE) {
            assert_eq!(fs::metadata(segment).unwrap().mode() & 0o077, 0, "{command}");
        }
    }
}

/// Leaves `dir` as a replacement with the log `new` does that is killed after its guard.
fn interrupt(dir: &Path, new: &Path, command: &str) {
    let aside = dir.join("replaced-17");
    fs::create_dir(&aside).unwrap();
    support::copy_tree(new, &aside.join("new"));
    fs::rename(dir.join("state"), aside.join("state")).unwrap();
    let text = format!("replaced-17/{command}");
    let digest = blake3::hash(text.as_bytes());
    let len = (text.len() as u16).to_le_bytes();
    let mut guard = [b"RWST\xff\x01", &len[..], &digest.as_bytes()[..16], text.as_bytes()].concat();
    guard.resize(8192, 0);
    fs::write(dir.join("state"), guard).unwrap();
}

#[test]
fn an_interrupted_replacement_is_refused_until_its_command_is_repeated() {
    for command in [RESTORE, SALVAGE, ANEW] {
        let (root, dir) = new_dir();
        let root = root.path().canonicalize().unwrap();
        damaged_log_and_backup(&root);
        let make = match command {
            ANEW => "ringwal follow new --name db2 --once -- ringwal ship backup",
            SALVAGE => "ringwal salvage log --to new --skip-damage",
            _ => "ringwal backup backup new",
        };
        assert_eq!(paste(make, &root), i32::from(command == SALVAGE));
        let stored = match command {
            ANEW => command.to_owned(),
            _ => command.replace(" backup", &format!(" {}/backup", root.display())),
        };
        let stored = stored.replace(" log", &format!(" {}/log", root.display()));
        interrupt(&dir, &root.join("new"), &stored);
        for reader in [
            &["verify"][..],
            &["dump"],
            &["tail"],
            &["stat"],
            &["consumers", "--set", "billing"],
            &["checkpoint"],
            &["salvage", "--dry-run"],
            &["append", "--recovery", "tolerate-tail"],
            &["demote"],
            &["truncate", "--before", "3", "--beyond-checkpoint", "--execute"],
        ] {
            let refused = run(reader, &dir);
            assert_exit(&refused, 1);
            assert!(stderr(&refused).contains(&stored), "{reader:?}: {}", stderr(&refused));
        }
        assert_eq!(paste(command, &root), 0, "{command}");
        let left = if command == SALVAGE { 4 } else { 3 };
        assert_eq!((records(&dir), old_dir(&dir)), (left, dir.join("replaced-17")));
    }
}

#[test]
fn a_restore_finishes_the_replacement_of_another_command_and_a_salvage_is_refused() {
    for has_new_files in [true, false] {
        let (root, dir) = new_dir();
        damaged_log_and_backup(root.path());
        raw_log(&root.path().join("other"), 1);
        assert_eq!(paste("ringwal backup other new", root.path()), 0);
        interrupt(&dir, &root.path().join("new"), "ringwal restore /new /log");
        if !has_new_files {
            fs::remove_dir_all(dir.join("replaced-17/new")).unwrap();
        }
        let before = contents(&dir);
        assert_eq!(paste(SALVAGE, root.path()), 1);
        assert!(contents(&dir) == before);
        assert_eq!(paste(RESTORE, root.path()), 0);
        assert_eq!(records(&dir), 3);
    }
}

#[test]
fn a_cursor_that_vanishes_after_a_replacement_is_reported() {
    for command in [RESTORE, SALVAGE] {
        let (root, dir) = new_dir();
        damaged_log_and_backup(root.path());
        assert_exit(&run(&["consumers", "--set", "billing"], &dir), 0);
        assert_eq!(paste(command, root.path()), 0, "{command}");
        fs::remove_file(dir.join("consumer-billing.cursor")).unwrap();
        assert_exit(&run(&["consumers"], &dir), 1);
    }
}

#[test]
fn a_new_replica_takes_a_name_on_the_leader_only_from_the_one_that_it_replaces() {
    let (root, dir) = new_dir();
    let leader = root.path().join("backup");
    raw_log(&leader, 5);
    for (replica, name) in [("log", "db3"), ("other", "db2")] {
        let follow =
            format!("ringwal follow {replica} --name {name} --once -- ringwal ship backup");
        assert_eq!(paste(&follow, root.path()), 0);
    }
    damage_the_middle(&dir);
    let before = contents(&dir);
    assert_eq!(paste(ANEW, root.path()), 1);
    assert!(contents(&dir) == before);
    assert_eq!(paste(&ANEW.replace("db2", "db3"), root.path()), 0);
    assert_eq!(records(&dir), 5);
}

#[test]
fn a_salvage_does_not_make_a_replica_writable_and_both_ways_on_work() {
    const LEADER_IS_GONE: &str =
        "ringwal salvage log --to new --skip-damage; ringwal restore new log";
    for (way_on, left, is_replica) in [(ANEW, 5, true), (LEADER_IS_GONE, 4, false)] {
        let (root, dir) = new_dir();
        raw_log(&root.path().join("backup"), 5);
        assert_eq!(paste(ANEW, root.path()), 0);
        damage_the_middle(&dir);
        let before = contents(&dir);
        for options in [&[][..], &["--dry-run"]] {
            let refused =
                run(&[&["salvage", "--replace", "--skip-damage"], options].concat(), &dir);
            assert_exit(&refused, 2);
            let said = stderr(&refused);
            assert!(said.contains("--start-anew") && said.contains("--to NEWDIR"), "{said}");
        }
        let advice = String::from_utf8(run(&["salvage", "--dry-run"], &dir).stdout).unwrap();
        assert!(advice.contains("--to NEWDIR") && !advice.contains("--replace"), "{advice}");
        assert!(contents(&dir) == before);

        assert_eq!(paste(way_on, root.path()), 0);
        assert_eq!(records(&dir), left);
        assert_eq!(Log::builder(&dir).consumers().is_replica().unwrap(), is_replica);
    }
}

#[test]
fn a_follower_that_has_continued_never_starts_anew() {
    for may_continue in [true, false] {
        let (root, dir) = new_dir();
        raw_log(&root.path().join("backup"), 5);
        raw_log(&root.path().join("other"), 1);
        assert_eq!(paste(ANEW, root.path()), 0);
        // The first session, if it reaches the leader, lasts until the test ends its shipper.
        let script = r#"if [ -e pid ]; then exec "$0" ship other; fi
            echo $$ > pid; [ "$1" = true ] && exec "$0" ship backup"#;
        let command = env!("CARGO_BIN_EXE_ringwal");
        let mut follow = Command::new(command);
        follow.args(["follow", "log", "--name", "db2", "--start-anew", "--", "sh", "-c", script]);
        follow.args([command, &may_continue.to_string()]).current_dir(&root);
        let mut follower = follow.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let mut progress = BufReader::new(follower.stdout.take().unwrap());
        assert_ne!(progress.read_line(&mut String::new()).unwrap(), 0);
        if may_continue {
            let pid = fs::read_to_string(root.path().join("pid")).unwrap();
            signal(pid.trim().parse().unwrap(), "-KILL");
            support::poll_until(|| {
                let is_replaced = support::files(&dir).iter().any(|it| it.starts_with("replace"));
                is_replaced || follower.try_wait().unwrap().is_some()
            });
        } else {
            support::poll_until(|| {
                Log::builder(&dir).verify().is_ok_and(|found| found.records == 1)
            });
        }
        follower.kill().unwrap();
        let code = follower.wait().unwrap().code();
        let expected = if may_continue { (Some(2), 5) } else { (None, 1) };
        assert_eq!((code, records(&dir)), expected);
    }
}

#[test]
fn the_new_files_get_the_rights_of_their_source_and_of_the_old_files_or_else_of_the_umask() {
    let chmod = |dir: &Path, files: u32| {
        for path in support::tree(dir) {
            let mode = if path.is_dir() { 0o775 } else { files };
            fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
        }
    };
    for (command, old, backup, expected) in [
        (RESTORE, Some(0o664), 0o660, 0o660),
        (RESTORE, Some(0o640), 0o666, 0o640),
        (SALVAGE, Some(0o660), 0o600, 0o660),
        (ANEW, Some(0o664), 0o664, 0o664),
        (RESTORE, None, 0o660, 0o660),
        ("mkdir log && ringwal restore backup log", None, 0o660, 0o660),
    ] {
        for umask in ["077", "000"] {
            let expected = if old.is_none() && umask == "077" { 0o600 } else { expected };
            let (root, dir) = new_dir();
            fs::set_permissions(&root, fs::Permissions::from_mode(0o755)).unwrap();
            damaged_log_and_backup(root.path());
            chmod(&root.path().join("backup"), backup);
            match old {
                Some(mode) => chmod(&dir, mode),
                None => fs::remove_dir_all(&dir).unwrap(),
            }
            assert_eq!(paste(&format!("umask {umask}; {command}"), root.path()), 0);
            // A new replica is closed to others if a directory above its leader is.
            let shown = if command == ANEW && fs::metadata(&dir).unwrap().mode() & 0o7 == 0 {
                0o770
            } else {
                0o777
            };
            // A lock file that was there stays as it is.
            let is_new = |name: &&String| {
                !name.starts_with("replaced-") && (old.is_none() || *name != "lock")
            };
            for name in support::files(&dir).iter().filter(is_new) {
                let mode = fs::metadata(dir.join(name)).unwrap().mode();
                assert_eq!(mode & shown, expected & shown, "{command}, {umask}: {name}");
            }
        }
    }
}

#[test]
fn stat_lists_each_replaced_log_with_its_size() {
    let (root, dir) = new_dir();
    damaged_log_and_backup(root.path());
    assert_eq!([RESTORE; 2].map(|command| paste(command, root.path())), [0; 2]);
    let text = String::from_utf8(run(&["stat"], &dir).stdout).unwrap();
    let report: serde_json::Value =
        serde_json::from_slice(&run(&["stat", "--json"], &dir).stdout).unwrap();
    let listed = report["replaced"].as_array().unwrap();
    assert_eq!(listed.len(), 2);
    for old in listed {
        let path = old["path"].as_str().unwrap();
        let files = support::snapshot(Path::new(path));
        assert_eq!(old["bytes"], files.iter().map(|(_, bytes)| bytes.len()).sum::<usize>());
        assert!(text.contains(path), "{text}");
    }
}

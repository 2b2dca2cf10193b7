//! Directories with foreign files, paths that cannot be created, and replaced files.

use std::assert_matches;

use super::*;

#[test]
fn a_log_whose_state_was_removed_or_replaced_goes_no_further_than_its_segment() {
    for (backend, replaced) in BACKENDS.iter().flat_map(|&it| [(it, false), (it, true)]) {
        let dir = tempfile::tempdir().unwrap();
        let builder = || Log::builder(dir.path()).backend(backend).segment_bytes(8192);
        let log = builder().spare_segments(1).open().unwrap();
        for n in 0..6_u8 {
            log.append([n; 1000]).unwrap();
        }
        let state = dir.path().join("state");
        let bytes = std::fs::read(&state).unwrap();
        // The process that has it open keeps it.
        let kept = dir.path().with_extension("kept");
        std::fs::rename(&state, &kept).unwrap();
        if replaced {
            std::fs::write(&state, &bytes).unwrap();
        }
        // At most, spares have been renamed to segments.
        let appends = (20..120_u8).map(|n| log.append([n; 1000]));
        let error = appends.filter_map(Result::err).next().expect("no error");
        let message = error.root_cause().to_string();
        let shown = format!("{error}: {message}");
        assert!(shown.contains("state") && shown.contains("open the log again"), "{shown}");
        let last = log.durable_seq();
        assert!(log.close().is_err());
        drop(log);
        std::fs::rename(&kept, &state).unwrap();
        let log = builder().open().unwrap();
        assert!(log.durable_seq() >= last);
    }
}

/// Restoring a backup file by file replaces the segment in which a running log writes.
#[cfg(unix)]
// Checks promise 16.
#[test]
fn a_log_whose_active_segment_was_replaced_goes_no_further_and_leaves_the_new_file_alone() {
    for (backend, closes) in BACKENDS.iter().flat_map(|&it| [(it, false), (it, true)]) {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::builder(dir.path()).backend(backend).segment_bytes(1 << 18).open().unwrap();
        log.append("one").unwrap();
        let path = dir.path().join(segment_filename(ShardId::SINGLE, 1));
        let (restored, kept) = (dir.path().join("restored"), dir.path().with_extension("kept"));
        std::fs::copy(&path, &restored).unwrap();
        let bytes = std::fs::read(&restored).unwrap();
        std::fs::rename(&path, &kept).unwrap();
        std::fs::rename(&restored, &path).unwrap();
        // The periodic check of the files may find the loss before this append.
        let appended = log.append("two");
        assert_matches!(appended, Ok(_) | Err(ringwal::Error::Poisoned(_)));
        let told = match closes {
            true => log.close(),
            false => (0..200).try_for_each(|_| log.append([7; 5000]).map(drop)),
        };
        let error = told.expect_err("no error");
        let shown = format!("{error}: {}", error.root_cause());
        assert!(shown.contains("replaced while the log was open"), "{shown}");
        assert!(shown.contains(path.to_str().unwrap()), "{shown}");
        assert_eq!(std::fs::read(&path).unwrap(), bytes);
        let _poisoned = log.close();
        std::fs::remove_file(kept).unwrap();
    }
}

/// All visible properties of the files below a directory.
#[cfg(unix)]
fn tree(dir: &Path) -> Vec<String> {
    use std::os::unix::fs::MetadataExt;
    let mut seen = Vec::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let entry = entry.unwrap();
        let found = std::fs::symlink_metadata(entry.path()).unwrap();
        let content = if found.is_file() { std::fs::read(entry.path()).unwrap() } else { vec![] };
        let (mode, times) = (found.mode(), (found.mtime_nsec(), found.ctime_nsec()));
        seen.push(format!("{:?} {mode:o} {times:?} {content:?}", entry.file_name()));
    }
    seen.sort();
    seen
}

#[cfg(unix)]
// Checks promise 16.
#[test]
fn a_directory_of_somebody_else_is_refused_and_nothing_in_it_changes() {
    use std::os::unix::fs::symlink;
    type Make = fn(&Path);
    let makers: [(&str, Make); 5] = [
        ("a file called lock", |dir| std::fs::write(dir.join("lock"), "somebody's").unwrap()),
        ("files next to lost+found", |dir| {
            std::fs::create_dir(dir.join("lost+found")).unwrap();
            std::fs::write(dir.join("notes"), "mine").unwrap();
        }),
        ("files next to one named like a spare", |dir| {
            std::fs::write(dir.join("spare-00000000000000000003.tmp"), "mine").unwrap();
            std::fs::write(dir.join("notes"), "mine").unwrap();
        }),
        ("a link called lock", |dir| {
            std::fs::create_dir(dir.join("lost+found")).unwrap();
            symlink("lost+found/target", dir.join("lock")).unwrap();
            std::fs::write(dir.join("lost+found/target"), "12").unwrap();
        }),
        ("a FIFO called state", |dir| {
            let made = std::process::Command::new("mkfifo").arg(dir.join("state")).status();
            assert!(made.unwrap().success());
        }),
    ];
    for (what, make) in makers {
        for backend in BACKENDS {
            comes_back(move || {
                let dir = tempfile::tempdir().unwrap();
                make(dir.path());
                let before = tree(dir.path());
                let builder = || Log::builder(dir.path()).backend(backend);
                let refused = builder().open().err().unwrap_or_else(|| panic!("{what}: opened"));
                assert!(refused.to_string().contains(dir.path().to_str().unwrap()), "{refused}");
                let _looked = builder().verify();
                let _looked = builder().read_only();
                assert_eq!(tree(dir.path()), before, "{what}: {refused}");
            });
        }
    }
}

// Checks promise 16.
#[test]
fn a_path_that_cannot_be_made_is_refused_and_nothing_of_it_is_left() {
    let parent = tempfile::tempdir().unwrap();
    let long = "x".repeat(300);
    let deep: std::path::PathBuf = std::iter::repeat_n("new/".repeat(50), 30).collect();
    for path in [Path::new("new/still/new").join(&long), Path::new(&long).to_path_buf(), deep] {
        for backend in BACKENDS {
            let dir = parent.path().join(&path);
            let refused = Log::builder(&dir).backend(backend).open().unwrap_err();
            assert!(refused.to_string().contains(parent.path().to_str().unwrap()), "{refused}");
            assert_eq!(std::fs::read_dir(parent.path()).unwrap().count(), 0, "{refused}");
        }
    }
}

#[test]
fn a_log_begins_where_the_power_failed_before_there_was_one() {
    for backend in BACKENDS {
        let dir = tempfile::tempdir().unwrap();
        // ext4 had the length of the lock file, and not its content.
        std::fs::write(dir.path().join("lock"), [0; 5]).unwrap();
        std::fs::write(dir.path().join("state.tmp"), [0; 5000]).unwrap();
        let log = Log::builder(dir.path()).backend(backend).open().unwrap();
        assert_eq!(log.append("one").unwrap(), Seq::FIRST);
    }
}

#[test]
fn a_checkpoint_and_a_close_fail_if_state_was_removed() {
    let calls: [fn(&Log) -> ringwal::Result<()>; 2] =
        [|log| log.checkpoint(log.durable_seq(), "").map(drop), Log::close];
    for call in calls {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::open(dir.path()).unwrap();
        log.append("one").unwrap();
        std::fs::remove_file(dir.path().join("state")).unwrap();
        let message = call(&log).unwrap_err().to_string();
        assert!(message.contains("state") && message.contains("removed or replaced"), "{message}");
    }
}

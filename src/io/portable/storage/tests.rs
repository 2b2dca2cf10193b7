use super::*;

fn storage() -> (tempfile::TempDir, StdStorage) {
    let dir = tempfile::tempdir().unwrap();
    let storage = StdStorage::new(dir.path());
    (dir, storage)
}

#[test]
fn zeros_fill_exactly_the_asked_range() {
    let (_dir, storage) = storage();
    let file = storage.open("a", Access::Create).unwrap();
    file.write_at(&[7; 5000], 0).unwrap();
    file.write_zeros(4990, 3 << 20 | 5).unwrap();
    file.write_at(&[7], 3 << 20 | 5).unwrap();
    file.write_zeros(4991, 3 << 20 | 5).unwrap();
    file.sync().unwrap();
    file.drop_cache();
    let mut bytes = vec![1; (3 << 20) + 100];
    let len = file.read_at(&mut bytes, 0).unwrap();
    assert_eq!(len, (3 << 20) + 6);
    assert!(bytes[..4990].iter().all(|&b| b == 7));
    assert!(bytes[4990..len - 1].iter().all(|&b| b == 0));
    assert_eq!(bytes[len - 1], 7);
    file.write_zeros(5, 5).unwrap();
}

#[test]
fn zeros_go_to_the_open_file_although_its_name_went_to_another() {
    let (_dir, storage) = storage();
    let file = storage.open("a", Access::Create).unwrap();
    storage.rename("a", "b").unwrap();
    let other = storage.open("a", Access::Create).unwrap();
    file.write_zeros(0, 1 << 20).unwrap();
    assert_eq!(file.bytes().unwrap(), 1 << 20);
    assert_eq!(other.bytes().unwrap(), 0);
}

#[test]
fn a_second_lock_is_refused_with_the_pid_and_changes_nothing() {
    let (dir, storage) = storage();
    let guard = storage.lock("lock").unwrap();
    let bytes = std::fs::metadata(dir.path().join("lock")).unwrap().len();
    assert_eq!(bytes, 0, "a power cut has nothing to garble before the log exists");
    guard.sign().unwrap();
    let before = std::fs::read(dir.path().join("lock")).ok();
    match storage.lock("lock") {
        Err(Error::Locked { pid, path }) => {
            assert!(cfg!(windows) || pid == Some(std::process::id()));
            assert_eq!(path, dir.path().join("lock"));
        }
        other => panic!("{other:?}"),
    }
    assert_eq!(std::fs::read(dir.path().join("lock")).ok(), before);
    drop(guard);
    storage.lock("lock").unwrap();
}

#[test]
fn holes_are_found_where_the_file_system_knows_them_and_nothing_else_is_taken_for_one() {
    const FAR: u64 = 1 << 30;
    let (_dir, storage) = storage();
    let file = storage.open("a", Access::Create).unwrap();
    file.write_at(b"here", 100).unwrap();
    file.write_at(b"there", FAR).unwrap();
    file.set_bytes(2 * FAR).unwrap();
    assert_eq!(file.next_data(100).unwrap(), Some(100));
    let next = file.next_data(1 << 20).unwrap().unwrap();
    assert!((1 << 20..=FAR).contains(&next), "{next}");
    let last = file.next_data(FAR + (1 << 20)).unwrap();
    assert!(last.is_none_or(|at| at >= FAR + (1 << 20)), "{last:?}");
    assert!(file.next_data(u64::MAX).unwrap().is_none_or(|at| at == u64::MAX));
}

#[cfg(unix)]
#[test]
fn an_open_file_is_locked_by_one_and_only_while_its_name_leads_to_it() {
    let (_dir, storage) = storage();
    let file = storage.open("a", Access::Create).unwrap();
    let again = || storage.open("a", Access::Write).unwrap();
    let guard = file.lock().unwrap().unwrap();
    assert!(matches!(again().lock(), Err(Error::Locked { .. })));
    assert!(again().write_at(b"x", 0).is_ok(), "the lock is advisory");
    // The lock outlives the handle.
    drop(file);
    assert!(matches!(again().lock(), Err(Error::Locked { .. })));
    drop(guard);
    let (replaced, new) = (again(), storage.open("b", Access::Create).unwrap());
    let guard = again().lock().unwrap();
    storage.rename("b", "a").unwrap();
    drop(guard);
    assert!(matches!(replaced.lock(), Err(Error::Locked { .. })));
    assert!(matches!(new.lock(), Err(Error::Locked { .. })), "opened by another name");
    assert!(again().lock().unwrap().is_some());
    let removed = again();
    storage.remove("a").unwrap();
    assert!(matches!(removed.lock(), Err(Error::Locked { .. })));
}

#[test]
fn create_refuses_a_taken_name_and_read_a_missing_one() {
    let (_dir, storage) = storage();
    storage.open("a", Access::Create).unwrap();
    assert!(storage.open("a", Access::Create).is_err());
    assert!(storage.open("b", Access::Read).is_err());
    storage.rename("a", "b").unwrap();
    storage.sync_dir().unwrap();
    assert_eq!(storage.list().unwrap(), ["b"]);
    storage.remove("b").unwrap();
    assert!(storage.list().unwrap().is_empty());
}

/// A file size limit shortens one write and fails the next. The limit applies to a whole process,
/// so the test runs itself in a child.
#[cfg(unix)]
#[test]
fn a_write_that_ends_short_is_an_error() {
    const NAME: &str = "io::portable::storage::tests::a_write_that_ends_short_is_an_error";
    const CHILD: &str = "RINGWAL_TEST_WRITES_SHORT";
    if std::env::var_os(CHILD).is_some() {
        let (_dir, storage) = storage();
        let file = storage.open("a", Access::Create).unwrap();
        let error = file.write_at(&[7; 1 << 20], 0).unwrap_err();
        assert!(error.is_shortage(), "{error}");
        let written = file.bytes().unwrap();
        return assert!((1..1 << 20).contains(&written), "{written} bytes were written");
    }
    let child = std::process::Command::new("sh")
        .args(["-c", "trap '' XFSZ; ulimit -f 8; exec \"$@\"", "sh"])
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", NAME, "--nocapture"])
        .env(CHILD, "1")
        .output()
        .unwrap();
    // 126 means that the shell cannot execute the program, as under QEMU user emulation.
    if child.status.code() == Some(126) {
        return skipped!("{NAME}: a test program cannot be started here: {child:?}");
    }
    let said = String::from_utf8_lossy(&child.stdout);
    assert!(child.status.success() && said.contains("1 passed"), "{said}{child:?}");
}

#[cfg(unix)]
#[test]
fn a_file_is_pinned_or_recycled_whichever_comes_first() {
    let (_dir, storage) = storage();
    let [early, late] = ["early", "late"].map(|name| storage.open(name, Access::Create).unwrap());
    assert!(early.pin().unwrap());
    assert!(!storage.recycle("early", "spare").unwrap());
    assert!(storage.recycle("late", "spare").unwrap());
    assert!(!late.pin().unwrap());
    assert!(!early.is_renamed().unwrap());
}

/// On SMB a lock fails I/O through other descriptors, so only the `lock` file may be locked.
#[cfg(unix)]
#[test]
fn with_mandatory_locks_no_data_file_is_locked_or_recycled() {
    let (dir, mut storage) = storage();
    Arc::get_mut(&mut storage.dir).unwrap().has_mandatory_locks = true;
    let file = storage.open("a", Access::Create).unwrap();
    assert!(file.lock().unwrap().is_none());
    assert!(file.pin().unwrap());
    assert!(!storage.recycle("a", "spare").unwrap());
    File::open(dir.path().join("a")).unwrap().try_lock().unwrap();
    let _guard = storage.lock("lock").unwrap();
    assert!(matches!(storage.lock("lock"), Err(Error::Locked { .. })));
}

#[cfg(unix)]
#[test]
fn sealed_files_are_checked_in_steps_and_only_those_that_the_storage_still_has() {
    let (dir, storage) = storage();
    for name in ["a", "b", "c", "d", "e"] {
        storage.open(name, Access::Create).unwrap();
        storage.keep_sealed(name).unwrap();
    }
    storage.remove("a").unwrap();
    assert!(storage.recycle("b", "spare").unwrap());
    storage.open("c", Access::Write).unwrap().set_bytes(7).unwrap();
    assert_eq!([(); 2].map(|()| storage.check_present(2).unwrap()), [false, true]);
    std::fs::remove_file(dir.path().join("e")).unwrap();
    assert!(!storage.check_present(2).unwrap());
    assert!(storage.check_present(2).unwrap_err().to_string().contains("removed or replaced"));
}

#[cfg(unix)]
#[test]
fn sealed_files_are_checked_without_haste_while_the_directory_is_unchanged() {
    let (dir, storage) = storage();
    storage.open("a", Access::Create).unwrap().write_at(b"batch", 0).unwrap();
    storage.keep_sealed("a").unwrap();
    let mut passes = 0;
    for _ in 0..10 {
        // A step without any file asks for another one only in an urgent pass.
        passes +=
            usize::from(!storage.check_present(0).unwrap() && storage.check_present(1).unwrap());
    }
    assert_eq!(passes, 3);
    std::fs::write(dir.path().join("a"), "").unwrap();
    assert!(storage.check_present(1).unwrap_err().to_string().contains("0 of its 5 bytes"));
}

#[cfg(unix)]
#[test]
fn a_shorter_file_replaces_a_kept_one_except_on_smb_and_leaves_no_other_file() {
    for is_smb in [false, true] {
        let (dir, mut storage) = storage();
        let is_atomic = crate::filesystem::Filesystem::of(storage.dir_file()).renames_atomically;
        let expected = if is_atomic && !is_smb { "batch" } else { "batch and padding" };
        Arc::get_mut(&mut storage.dir).unwrap().has_mandatory_locks = is_smb;
        let file = storage.open("a", Access::Create).unwrap();
        file.write_at(b"batch and padding", 0).unwrap();
        storage.keep_sealed("a").unwrap();
        file.replace_with(b"batch").unwrap();
        assert_eq!(std::fs::read_to_string(dir.path().join("a")).unwrap(), expected);
        assert_eq!(storage.list().unwrap(), ["a"]);
        storage.check_present(1).unwrap();
    }
}

#[cfg(unix)]
#[test]
fn on_smb_a_linked_file_is_not_changed_until_the_other_link_is_deleted() {
    let (dir, mut storage) = storage();
    Arc::get_mut(&mut storage.dir).unwrap().has_mandatory_locks = true;
    let file = storage.open("a", Access::Create).unwrap();
    file.write_at(b"old", 0).unwrap();
    let link = dir.path().join("link");
    std::fs::hard_link(dir.path().join("a"), &link).unwrap();
    let at_open = file.lock().unwrap_err();
    assert!(at_open.to_string().contains("delete the other links"), "{at_open}");
    for refused in [file.write_at(b"new", 0), file.set_bytes(1)] {
        assert!(refused.unwrap_err().is_shortage(), "it must not poison an open log");
    }
    assert_eq!(std::fs::read(&link).unwrap(), b"old");
    std::fs::remove_file(link).unwrap();
    file.lock().unwrap();
    file.write_at(b"new", 0).unwrap();
}

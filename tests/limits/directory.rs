//! A log whose directory is replaced, or whose process changes its working directory.

use std::os::unix::fs::PermissionsExt;

use super::*;

// Checks promise 16.
#[test]
fn a_directory_that_is_replaced_underneath_is_told_at_the_next_segment() {
    let test = "a_directory_that_is_replaced_underneath_is_told_at_the_next_segment";
    run_case(test, directory_replaced, None);
}

/// A backup is restored over the log of a running service.
fn directory_replaced(dir: &Path, backend: BackendKind) {
    let log = builder(dir, backend).open().unwrap();
    append(&log, 30);
    log.close().unwrap();
    drop(log);
    let (copy, away) = (dir.with_extension("copy"), dir.with_extension("away"));
    support::copy_tree(dir, &copy);
    let log = builder(dir, backend).open().unwrap();
    append(&log, 3);
    fs::rename(dir, &away).unwrap();
    fs::rename(&copy, dir).unwrap();
    let error = append_until_refused(&log);
    assert_names(&error, dir, "another directory is there now");
    let acked = log.durable_seq();
    // The periodic check of the files reports the same error, but many segments later.
    assert!(acked.get() - 33 <= SEGMENT_BYTES / RECORD_BYTES as u64, "{acked} is acknowledged");
    assert_failed_for_good(&log, "another directory is there now");
    drop(log);
    // Both logs are whole: no record of one is in the other.
    assert_goes_on(dir, backend, Seq::new(30));
    assert_goes_on(&away, backend, acked);
}

// Checks promise 16.
#[test]
fn a_log_of_a_relative_path_stays_in_its_directory_when_the_process_changes_to_another() {
    let test =
        "a_log_of_a_relative_path_stays_in_its_directory_when_the_process_changes_to_another";
    run_case(test, working_directory_changed, None);
}

fn working_directory_changed(dir: &Path, backend: BackendKind) {
    let (first, second) = (dir.join("first"), dir.join("second"));
    let relative = Path::new("log");
    for place in [&first, &second] {
        fs::create_dir_all(place).unwrap();
        std::env::set_current_dir(place).unwrap();
        append(&builder(relative, backend).open().unwrap(), 3);
    }
    let before = support::files(&second.join(relative));
    std::env::set_current_dir(&first).unwrap();
    let log = builder(relative, backend).open().unwrap();
    append(&log, 3);
    std::env::set_current_dir(&second).unwrap();
    // The other directory has a log with the same relative path: this log must not continue in it.
    append(&log, 100);
    log.close().unwrap();
    drop(log);
    assert_eq!(support::files(&second.join(relative)), before);
    assert_goes_on(&first.join(relative), backend, Seq::new(106));
    assert_goes_on(&second.join(relative), backend, Seq::new(3));
}

#[test]
fn a_log_begins_where_this_process_may_make_directories_and_not_list_them() {
    let test = "a_log_begins_where_this_process_may_make_directories_and_not_list_them";
    run_case(test, parent_without_reading, None);
}

/// The name of a new log's directory has to be made durable, and its parent cannot be opened.
fn parent_without_reading(dir: &Path, backend: BackendKind) {
    let set_mode = |path: &Path, mode| {
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    };
    fs::create_dir(dir).unwrap();
    set_mode(dir.parent().unwrap(), 0o755);
    set_mode(dir, 0o333);
    become_nobody();
    if fs::metadata(dir).is_err() {
        return skip(format!("another user finds no {}", dir.display()));
    }
    assert_eq!(fs::read_dir(dir).unwrap_err().kind(), std::io::ErrorKind::PermissionDenied);
    for log in [dir.join("log"), dir.join("deeper/still")] {
        for appended in [3, 6] {
            let log = builder(&log, backend).open().unwrap();
            append(&log, 3);
            assert_eq!(log.durable_seq(), Seq::new(appended));
        }
    }
    // Its owner removes it, unless that is root.
    let _not_mine = fs::set_permissions(dir, fs::Permissions::from_mode(0o755));
}

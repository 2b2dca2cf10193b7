//! System call filters that forbid the calls for access control lists.

use std::os::unix::fs::{MetadataExt, PermissionsExt};

use ringwal::replication::{Follower, WalShipper};

use super::*;

/// Creates a log whose directory has this mode, and whose files have it without the right to run.
fn log_with_mode(dir: &Path, backend: BackendKind, mode: u32) -> Log {
    append(&builder(dir, backend).open().unwrap(), 1);
    let log = builder(dir, backend).spare_segments(0).open().unwrap();
    for path in support::tree(dir) {
        let mode = if path.is_dir() { mode } else { mode & 0o666 };
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }
    log
}

#[test]
fn a_copy_whose_list_cannot_be_read_is_private() {
    let case: Case = |dir, backend| {
        let action = libc::SECCOMP_RET_ERRNO | libc::EPERM as u32;
        if let Err(error) = resource::filter_call(libc::SYS_getxattr, action) {
            return skip(format!("no system call filter: {error}"));
        }
        let copy = dir.with_extension("backup");
        assert_eq!(log_with_mode(dir, backend, 0o750).backup_to(&copy).unwrap().records, 1);
        assert_eq!(copy.metadata().unwrap().mode() & 0o777, 0o700);
    };
    run_case("a_copy_whose_list_cannot_be_read_is_private", case, None);
}

#[test]
fn a_service_that_cannot_read_or_set_lists_continues_with_narrower_files() {
    let case: Case = |dir, backend| {
        let action = libc::SECCOMP_RET_ERRNO | libc::EPERM as u32;
        let log = log_with_mode(dir, backend, 0o770);
        log.close().unwrap();
        for call in [libc::SYS_getxattr, libc::SYS_fsetxattr] {
            if let Err(error) = resource::filter_call(call, action) {
                return skip(format!("no system call filter: {error}"));
            }
        }
        let log = builder(dir, backend).open().unwrap();
        log.append("two").unwrap();
        let replica = Log::builder(dir.with_extension("replica")).replica().unwrap();
        let mut follower = Follower::new(replica, "standby").unwrap();
        support::catch_up(&mut follower, &WalShipper::new(log.consumers())).unwrap();
        let newest = support::segments(dir).pop().unwrap();
        assert_eq!(newest.metadata().unwrap().mode() & 0o777, 0o600);
    };
    run_case("a_service_that_cannot_read_or_set_lists_continues_with_narrower_files", case, None);
}

#[test]
fn a_service_that_loses_the_right_to_read_lists_keeps_its_readers() {
    let case: Case = |dir, backend| {
        let log = log_with_mode(dir, backend, 0o750);
        log.append("two").unwrap();
        drop(log.consumer("first").unwrap());
        let action = libc::SECCOMP_RET_ERRNO | libc::ENOENT as u32;
        if let Err(error) = resource::filter_call(libc::SYS_getxattr, action) {
            return skip(format!("no system call filter: {error}"));
        }
        drop(log.consumer("second").unwrap());
        assert_eq!(dir.join("consumer-second.cursor").metadata().unwrap().mode() & 0o777, 0o640);
    };
    run_case("a_service_that_loses_the_right_to_read_lists_keeps_its_readers", case, None);
}

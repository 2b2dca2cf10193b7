//! System call filters that forbid the call with which a copy reads an access control list.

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
fn no_list_is_read_to_serve_a_follower() {
    let case: Case = |dir, backend| {
        let action = libc::SECCOMP_RET_KILL_PROCESS;
        if let Err(error) = resource::filter_call(libc::SYS_getxattr, action) {
            return skip(format!("no system call filter: {error}"));
        }
        let log = log_with_mode(dir, backend, 0o750);
        let replica = Log::builder(dir.with_extension("replica")).replica().unwrap();
        let mut follower = Follower::new(replica, "standby").unwrap();
        support::catch_up(&mut follower, &WalShipper::new(log.consumers())).unwrap();
    };
    run_case("no_list_is_read_to_serve_a_follower", case, None);
}

//! The real backends call the kernel's syncs, which no simulation and no kill can show.

use ringwal::io::{StdStorage, Storage};

use super::*;

// Checks promises 8 and 9.
#[test]
fn a_commit_leader_and_a_directory_sync_call_the_kernel() {
    let case: Case = |dir, backend| {
        let log = builder(dir, backend).queue_depth(1).open().unwrap();
        // The filter applies to this thread, and not to those that the log has started.
        for call in [libc::SYS_fdatasync, libc::SYS_fsync] {
            let action = libc::SECCOMP_RET_ERRNO | libc::EIO as u32;
            if let Err(error) = resource::filter_call(call, action) {
                return skip(format!("no system call filter: {error}"));
            }
        }
        assert_names(&StdStorage::new(dir).sync_dir().unwrap_err(), dir, "os error 5");
        let error = support::rounds().find_map(|_| {
            assert_eq!(log.metrics().inline_batches, 0, "a batch was not synced");
            log.append("one").err()
        });
        assert_names(&error.unwrap(), dir, "os error 5");
    };
    run_fault_case("a_commit_leader_and_a_directory_sync_call_the_kernel", case, None);
}

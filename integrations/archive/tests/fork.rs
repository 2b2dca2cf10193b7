//! A forked child inherits an archiver but not its threads. The test needs a process of its own.

#![cfg(unix)]
#![allow(unsafe_code, reason = "the standard library cannot fork")]

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use futures_util::FutureExt;
use ringwal::Log;
use ringwal_archive::object_store::memory::InMemory;
use ringwal_archive::{Archive, Error, Result};

// SAFETY: these are the signatures of POSIX, and the safe functions take only a number.
unsafe extern "C" {
    fn fork() -> i32;
    fn waitpid(pid: i32, status: *mut i32, options: i32) -> i32;
    safe fn alarm(seconds: u32) -> u32;
    safe fn _exit(status: i32) -> !;
}

fn is_forked<T>(call: impl Future<Output = Result<T>>) -> bool {
    matches!(call.now_or_never(), Some(Err(Error::Log(ringwal::Error::Forked { .. }))))
}

#[tokio::test]
async fn a_child_leaves_an_archiver_and_a_standby_alone() {
    let dir = tempfile::tempdir().unwrap();
    let log = Log::open(dir.path().join("log")).unwrap();
    let archive = Archive::new(Arc::new(InMemory::new()), "log");
    let archiver = archive.archiver(log.consumers()).start().await.unwrap();
    let mut standby = archive.standby(Log::builder(dir.path().join("copy")).replica().unwrap());
    let seq = log.append("one").unwrap();
    // SAFETY: the child runs no code of the test runner, and ends itself below.
    let pid = unsafe { fork() };
    assert!(pid >= 0);
    if pid == 0 {
        // Only a child that hangs gets the signal.
        alarm(60);
        let checked = catch_unwind(AssertUnwindSafe(move || {
            assert!(archiver.status().stopped.is_some());
            assert!(is_forked(archiver.wait_archived(seq)));
            assert!(is_forked(archiver.stopped().map(Err::<(), _>)));
            assert!(is_forked(archiver.close()));
            assert!(is_forked(standby.catch_up()));
        }));
        _exit(checked.is_err().into());
    }
    let mut status = 0;
    // SAFETY: the child is ours, and `status` is a local.
    assert_eq!(unsafe { waitpid(pid, &raw mut status, 0) }, pid);
    assert_eq!(status, 0);
    archiver.wait_archived(seq).await.unwrap();
    assert_eq!(standby.catch_up().await.unwrap(), seq);
}

//! A child shares no file lock with its parent.

use std::fs::{self, File};
use std::io::{Read, Write, pipe};
use std::path::Path;

use ringwal::{BackendKind, ConsumerOptions, Log, Seq};

use crate::{fork, in_a_child};

/// Opens one handle of each kind that locks a file.
fn lock_everything(dir: &Path, backend: BackendKind) -> impl Sized {
    let log = Log::builder(dir.join("log")).backend(backend).open().unwrap();
    log.append("one").unwrap();
    let consumer = log.consumer("consumer").unwrap();
    let consumers = Log::builder(log.dir()).consumers();
    let feed = consumers.feed("feed", ConsumerOptions::new(), None).unwrap();
    let reader = Log::builder(log.dir()).read_only().unwrap();
    let mut replica = Log::builder(dir.join("replica")).replica().unwrap();
    if replica.identity().is_none() {
        replica.create(consumers.identity().unwrap(), Seq::FIRST).unwrap();
    }
    let rebuild = Log::builder(dir.join("rebuilt")).rebuild(Seq::FIRST).unwrap();
    let handles = (log, consumer, feed, reader, replica, rebuild);
    #[cfg(feature = "datawal")]
    let handles =
        (handles, ringwal::datawal::lock::DirLock::acquire(&dir.join("datawal")).unwrap());
    handles
}

/// The number of locked files and directories at and below `path`.
fn locks(path: &Path) -> usize {
    let is_locked = File::open(path).is_ok_and(|file| file.try_lock().is_err());
    let entries = fs::read_dir(path).into_iter().flatten();
    usize::from(is_locked) + entries.map(|it| locks(&it.unwrap().path())).sum::<usize>()
}

pub(crate) fn an_orphan_holds_no_lock(backend: BackendKind) {
    let dir = tempfile::tempdir().unwrap();
    let (mut has_started, mut start) = pipe().unwrap();
    let (mut has_ended, end) = pipe().unwrap();
    let mut end = Some(end);
    in_a_child(|| {
        drop(end.take());
        // The service ends without closing anything, and its worker lives until the test ends.
        std::mem::forget(lock_everything(dir.path(), backend));
        fork(|| start.write_all(&[0]).is_ok() && has_ended.read(&mut [0]).is_ok());
        has_started.read_exact(&mut [0]).is_ok()
    });
    assert_eq!(locks(dir.path()), 0);

    let mut handles = Some(lock_everything(dir.path(), backend));
    let held = locks(dir.path());
    assert!(held >= 7, "{held} locks");
    in_a_child(|| handles.take().is_some());
    assert_eq!(locks(dir.path()), held, "a living parent keeps its locks");
}

/// The child's files take the descriptor numbers that the fork has freed.
pub(crate) fn a_child_keeps_its_own_files_when_it_drops_a_handle_or_forks() {
    let dir = tempfile::tempdir().unwrap();
    let mut inherited = Some(lock_everything(dir.path(), BackendKind::Auto));
    in_a_child(|| {
        let files: Vec<_> = (0..64).map(|_| File::open("/dev/null").unwrap()).collect();
        let are_open = || files.iter().all(|file| file.metadata().is_ok());
        let own_dir = dir.path().join("child");
        let _own = lock_everything(&own_dir, BackendKind::Auto);
        in_a_child(are_open);
        drop(inherited.take());
        are_open()
    });
}

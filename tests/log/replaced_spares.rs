//! Another program replaces or links a spare, as tools that deduplicate files do.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ringwal::{BackendKind, ConsumerOptions, Log, Seq};
use support::{contents, files};
use tempfile::tempdir;

/// The spare that becomes the first segment.
fn spare(dir: &Path) -> PathBuf {
    dir.join(files(dir).iter().find(|name| name.starts_with("spare-")).unwrap())
}

fn replace(path: &Path) {
    let equal = path.with_extension("equal");
    fs::copy(path, &equal).unwrap();
    fs::rename(equal, path).unwrap();
}

#[test]
fn a_replaced_spare_loses_no_record() {
    for backend in [BackendKind::Std, BackendKind::Auto] {
        let dir = tempdir().unwrap();
        let log = Log::builder(&dir).backend(backend).open().unwrap();
        replace(&spare(dir.path()));
        log.append("one").unwrap();
        log.append("two").unwrap();
        assert_eq!(contents(&log), [b"one", b"two"]);
        log.close().unwrap();
    }
}

#[test]
fn a_linked_spare_does_not_become_a_segment() {
    let dir = tempdir().unwrap();
    let log = Log::open(dir.path().join("log")).unwrap();
    let link = dir.path().join("link");
    fs::hard_link(spare(&dir.path().join("log")), &link).unwrap();
    log.append("one").unwrap();
    fs::write(link, "the other owner's data").unwrap();
    assert_eq!(contents(&log), [b"one"]);
    log.close().unwrap();
}

#[test]
fn a_replica_confirms_nothing_in_a_replaced_spare_and_continues_once_it_is_reopened() {
    let leader = tempdir().unwrap();
    let standby = tempdir().unwrap();
    let log = Log::open(&leader).unwrap();
    let mut feed = log.consumers().feed("copy", ConsumerOptions::new(), None).unwrap();
    log.append("one").unwrap();
    let mut next = || feed.next(Duration::from_millis(50)).unwrap().batches;
    let batches = support::rounds().find_map(|_| next()).unwrap();
    let mut replica = Log::builder(&standby).replica().unwrap();
    replica.create(log.consumers().identity().unwrap(), Seq::FIRST).unwrap();
    replica.append(&batches).unwrap();
    replace(&spare(standby.path()));
    let error = replica.sync().unwrap_err();
    assert!(error.to_string().contains("open the replica again"), "{error}");
    drop(replica);

    let mut replica = Log::builder(&standby).replica().unwrap();
    replica.append(&batches).unwrap();
    replica.sync().unwrap();
    assert_eq!(Log::builder(&standby).verify().unwrap().records, 1);
}

/// When the spare is needed, its records have their numbers, and a full disk would poison the log.
#[test]
fn a_linked_spare_is_given_up_before_it_is_needed() {
    let dir = tempdir().unwrap();
    let log = Log::open(dir.path().join("log")).unwrap();
    let linked = spare(log.dir());
    fs::hard_link(&linked, dir.path().join("link")).unwrap();
    support::poll_until(|| !linked.exists());
    log.append("one").unwrap();
    log.close().unwrap();
}

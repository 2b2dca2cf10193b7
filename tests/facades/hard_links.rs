//! A file with another hard link is never changed, whichever of the two logs is used.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use ringwal::kv::DataWal;
use ringwal::replication::{Follower, InProcessTransport, ShardId, WalShipper};
use ringwal::streams::Streams;
use ringwal::{BackendKind, Builder, ConsumerOptions, Durability, Error, Log, Seq, TailFrom};
use support::releases::{edit, segment};
use support::{contents, files, poll_until, snapshot};

/// `cp -al`, to a sibling of `dir`.
fn link(dir: &Path, extension: &str) -> PathBuf {
    let copy = dir.with_extension(extension);
    fs::create_dir(&copy).unwrap();
    for name in files(dir) {
        // An open log may rename a spare meanwhile.
        let linked = fs::hard_link(dir.join(&name), copy.join(&name));
        assert!(linked.is_ok() || name.contains("spare"), "{name}: {linked:?}");
    }
    copy
}

/// Runs `change` while every file of `dir` has another link.
#[track_caller]
fn assert_links_unchanged(dir: &Path, change: impl FnOnce()) {
    let copy = link(dir, "links");
    let before = snapshot(&copy);
    change();
    for (name, bytes) in before {
        assert!(fs::read(copy.join(&name)).unwrap() == bytes, "{name} has changed");
    }
    fs::remove_dir_all(copy).unwrap();
}

fn builder(dir: &Path) -> Builder {
    Log::builder(dir).segment_bytes(support::sixteen_units())
}

fn append(log: &Log, records: u64) {
    for _ in 0..records {
        log.append("record").unwrap();
    }
}

/// A closed log with `records` batches.
fn closed_log(records: u64) -> (tempfile::TempDir, PathBuf) {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("log");
    append(&builder(&dir).open().unwrap(), records);
    (parent, dir)
}

fn consume_one(log: &Log) {
    let mut consumer = log.consumer("reader").unwrap();
    let record = consumer.next_timeout(Duration::ZERO).unwrap().unwrap();
    consumer.commit(record.position()).unwrap();
}

#[test]
fn truncating_a_log_at_both_ends_leaves_its_links_unchanged() {
    for (backend, shard) in [(BackendKind::Auto, 0), (BackendKind::Std, 7)] {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("log");
        let options = builder(&dir).backend(backend).shard(ShardId::new(shard));
        let options = options.segment_bytes(16 * support::unit_bytes(backend));
        let open = || options.clone().open().unwrap();
        append(&open(), 40);
        consume_one(&open());
        assert_links_unchanged(&dir, || {
            let log = open();
            consume_one(&log);
            log.consumers().remove("reader").unwrap();
            log.truncate_after(Seq::new(36)).unwrap();
            assert!(log.checkpoint_and_truncate(Seq::new(34), "").unwrap().segments > 0);
            // These would overwrite a recycled segment.
            append(&log, 70);
            log.close().unwrap();
        });
        assert_eq!(open().durable_seq().get(), 106);
        assert_links_unchanged(&dir, || {
            builder(&dir).shard(ShardId::new(shard)).truncate_damaged(Seq::new(100)).unwrap();
        });
    }
}

#[test]
fn stores_and_streams_get_emergency_segments_of_their_own() {
    let kinds: [fn(&Path); 2] = [
        |dir| DataWal::open(dir).unwrap().put("key", "value").unwrap(),
        |dir| Streams::open(dir).unwrap().stream(1).unwrap().append("entry").map(drop).unwrap(),
    ];
    let emergency = "spare-04000000000000000000.tmp";
    let is_own = |dir: &Path| dir.join(emergency).metadata().is_ok_and(|it| it.nlink() == 1);
    let parent = tempfile::tempdir().unwrap();
    for (nth, write) in kinds.into_iter().enumerate() {
        let dir = parent.path().join(nth.to_string());
        write(&dir);
        assert_links_unchanged(&dir, || {
            write(&dir);
            assert!(is_own(&dir));
        });
    }
    let store = DataWal::open(parent.path().join("0")).unwrap();
    link(store.dir(), "while open");
    poll_until(|| is_own(store.dir()));
}

#[test]
fn a_replica_follows_rewinds_and_changes_roles_without_changing_its_links() {
    let (parent, leader) = closed_log(5);
    let log = builder(&leader).open().unwrap();
    let dir = parent.path().join("replica");
    let follow = |name| {
        consume_one(&log);
        append(&log, 3);
        let shipper = WalShipper::new(log.consumers());
        let (near, far) = InProcessTransport::pair();
        std::thread::scope(|scope| {
            scope.spawn(|| shipper.serve(near));
            let followed = Follower::open(&dir, name).unwrap().follow(far, |progress| {
                if progress.durable_seq < log.durable_seq() {
                    return std::ops::ControlFlow::Continue(());
                }
                std::ops::ControlFlow::Break(())
            });
            followed.unwrap();
        });
    };
    follow("first");
    assert_links_unchanged(&dir, || follow("second"));
    let replica = || builder(&dir).replica().unwrap();
    assert_links_unchanged(&dir, || replica().rewind(Seq::new(3)).unwrap());
    assert_links_unchanged(&dir, || assert_eq!(replica().promote(u64::MAX).unwrap().get(), 3));
    assert_links_unchanged(&dir, || drop(builder(&dir).demote().unwrap()));
    let copy = link(&dir, "copy");
    let _both = (replica(), builder(&copy).replica().unwrap());
}

#[test]
fn a_tail_continues_when_an_open_replica_gets_links() {
    let (parent, leader) = closed_log(0);
    let log = builder(&leader).open().unwrap();
    let dir = parent.path().join("replica");
    let mut feed = log.consumers().feed("copy", ConsumerOptions::new(), None).unwrap();
    let mut replica = builder(&dir).replica().unwrap();
    replica.create(log.consumers().identity().unwrap(), Seq::FIRST).unwrap();
    let mut tail = builder(&dir).tail(TailFrom::First).unwrap();
    for round in 0..3 {
        let seq = log.append("record").unwrap();
        poll_until(|| {
            let update = feed.next(Duration::ZERO).unwrap();
            update.batches.iter().for_each(|batches| replica.append(batches).unwrap());
            replica.sync().unwrap().seq() == seq
        });
        replica.publish().unwrap();
        assert_eq!(tail.next_timeout(Duration::ZERO).unwrap().unwrap().seq(), seq);
        link(&dir, &round.to_string());
    }
}

#[test]
fn both_logs_can_be_open_and_each_has_only_one_writer() {
    let (_parent, dir) = closed_log(3);
    consume_one(&builder(&dir).open().unwrap());
    fs::set_permissions(dir.join("state"), fs::Permissions::from_mode(0o640)).unwrap();
    let dirs = [link(&dir, "copy"), dir];
    let logs = dirs.each_ref().map(|dir| builder(dir).open().unwrap());
    let _consumers = logs.each_ref().map(|log| log.consumer("reader").unwrap());
    for (dir, log) in dirs.iter().zip(&logs) {
        assert!(matches!(builder(dir).open(), Err(Error::Locked { pid: Some(_), .. })));
        fs::remove_file(dir.join("lock")).unwrap();
        assert!(matches!(builder(dir).open(), Err(Error::Locked { .. })));
        assert_eq!(dir.join("state").metadata().unwrap().mode() & 0o777, 0o640);
        assert_eq!(log.append("own").unwrap().get(), 4);
    }
}

#[test]
fn links_to_an_open_log_disturb_neither_it_nor_its_consumers() {
    let (_parent, dir) = closed_log(3);
    let log = builder(&dir).note_after(None).open().unwrap();
    let mut consumer = builder(&dir).consumers().open("reader").unwrap();
    append(&log, 3);
    let copy = link(&dir, "copy");
    let all_but_spares = || {
        let mut files = snapshot(&copy);
        files.retain(|(name, _)| !name.starts_with("spare"));
        files
    };
    let before = all_but_spares();
    log.truncate_after(Seq::new(5)).unwrap();
    log.checkpoint(log.append("other").unwrap(), "").unwrap();
    for _ in 0..6 {
        let record = consumer.next_timeout(Duration::ZERO).unwrap().unwrap();
        consumer.commit(record.position()).unwrap();
    }
    assert!(matches!(builder(&copy).open(), Err(Error::Locked { .. })));
    fs::remove_file(dir.join("lock")).unwrap();
    assert!(matches!(builder(&dir).open(), Err(Error::Locked { .. })));
    log.close().unwrap();
    assert!(all_but_spares() == before);
    assert_eq!(contents(&builder(&copy).open().unwrap()), [b"record"; 6]);
    assert_eq!(contents(&builder(&dir).open().unwrap())[5], b"other");
}

#[test]
fn readers_stay_with_their_log_when_the_copy_inherits_its_state_file() {
    let (_parent, dir) = closed_log(4);
    let mut tail = builder(&dir).tail(TailFrom::First).unwrap();
    let mut stats = builder(&dir).stats().unwrap();
    let [whole, cut] = [(); 2].map(|()| builder(&dir).read_only().unwrap());
    let copy = link(&dir, "copy");
    let log = builder(&dir).open().unwrap();
    builder(&copy).open().unwrap().truncate_after(Seq::FIRST).unwrap();
    log.checkpoint(Seq::NONE, "").unwrap();
    append(&log, 2);
    for seq in 1..=5 {
        assert_eq!(tail.next_timeout(Duration::ZERO).unwrap().unwrap().seq().get(), seq);
    }
    stats.refresh().unwrap();
    assert_eq!(whole.collect::<Result<Vec<_>, _>>().unwrap().len(), 4);
    log.truncate_after(Seq::new(2)).unwrap();
    assert!(matches!(cut.collect::<Result<Vec<_>, _>>(), Err(Error::Truncated { .. })));
}

#[test]
fn recovery_copies_a_segment_to_cut_a_torn_tail_but_not_to_cut_zeros() {
    for (byte, links) in [(0, 2), (7, 1)] {
        let (_parent, dir) = closed_log(3);
        let last = segment(&dir, 1);
        edit(&last, |bytes| bytes.extend(vec![byte; 200_000]));
        assert_links_unchanged(&dir, || {
            for records in [3, 4] {
                let log = builder(&dir).open().unwrap();
                assert_eq!(contents(&log).len(), records);
                append(&log, 1);
            }
            assert_eq!(last.metadata().unwrap().nlink(), links);
        });
    }
}

#[test]
fn a_dense_replica_copies_no_segment_to_cut_its_filler() {
    let parent = tempfile::tempdir().unwrap();
    let log = builder(&parent.path().join("log")).durability(Durability::Written).open().unwrap();
    for _ in 0..3 {
        append(&log, 2);
        log.rotate().unwrap();
    }
    let dir = parent.path().join("replica");
    let shipper = WalShipper::new(log.consumers());
    support::catch_up(&mut Follower::open(&dir, "copy").unwrap(), &shipper).unwrap();
    let segments = support::segments(&dir);
    assert!(segments.iter().all(|it| fs::read(it).unwrap().ends_with(b"~")));
    link(&dir, "links");
    assert_eq!(builder(&dir).replica().unwrap().promote(u64::MAX).unwrap().get(), 6);
    assert_eq!(contents(&builder(&dir).open().unwrap()).len(), 6);
    let links: Vec<_> = segments.iter().map(|it| it.metadata().unwrap().nlink()).collect();
    assert_eq!(links, [2; 3]);
}

#[test]
fn the_copies_that_a_crash_leaves_unfinished_are_removed() {
    let (_parent, dir) = closed_log(3);
    for name in files(&dir) {
        fs::write(dir.join(name + ".unshare"), "unfinished").unwrap();
    }
    assert_links_unchanged(&dir, || assert_eq!(contents(&builder(&dir).open().unwrap()).len(), 3));
    assert!(!files(&dir).iter().any(|name| name.ends_with(".unshare")));
}

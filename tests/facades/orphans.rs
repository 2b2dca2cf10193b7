//! A replacement in two renames is interrupted, so that a file exists only as its `.unshare` copy.

use std::assert_matches;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use ringwal::RecoveryPolicy::{Strict, TolerateTail};
use ringwal::kv::DataWal;
use ringwal::replication::ShardId;
use ringwal::streams::Streams;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{Builder, Error, Log, Retention, Seq, Verdict};
use support::{contents, files, segments, snapshot};

fn builder(dir: &Path) -> Builder {
    Log::builder(dir).segment_bytes(support::sixteen_units()).spare_segments(0).note_after(None)
}

/// An open log with four segments of two records.
fn filled(builder: Builder) -> Log {
    let log = builder.open().unwrap();
    for _ in 0..4 {
        log.rotate().and(log.append("one")).and(log.append("two")).unwrap();
    }
    log
}

fn copy_of(path: &Path) -> PathBuf {
    path.with_added_extension("unshare")
}

fn interrupt(path: &Path) {
    fs::rename(path, copy_of(path)).unwrap();
}

fn has_copies(dir: &Path) -> bool {
    files(dir).iter().any(|name| name.ends_with(".unshare"))
}

/// Runs the command that an error gives.
#[track_caller]
pub(crate) fn follow_advice(error: &Error) {
    let message = error.to_string();
    let Some(command) = message.split('`').find(|part| part.starts_with("mv ")) else {
        panic!("no command in: {message}");
    };
    assert!(Command::new("sh").args(["-c", command]).status().unwrap().success(), "{command}");
}

#[test]
fn every_open_refuses_without_a_change_and_its_command_repairs_the_log() {
    for shard in [0, 7] {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("it's a $log; true");
        let builder = || builder(&dir).shard(ShardId::new(shard));
        filled(builder()).close().unwrap();
        let mut needed = files(&dir);
        needed.retain(|name| name.ends_with(".seg") || name.ends_with("state"));
        assert_eq!(needed.len(), 5);
        for name in needed {
            interrupt(&dir.join(&name));
            let before = snapshot(&dir);
            let damage = builder().verify().unwrap().corruption.unwrap();
            for policy in [Strict, TolerateTail] {
                let builder = || builder().recovery(policy);
                assert_eq!(builder().verify().unwrap().corruption.as_ref(), Some(&damage));
                for is_fast in [false, true] {
                    let error = builder().fast_open(is_fast).open().unwrap_err();
                    assert_matches!(&error, Error::Corrupt(it) if *it == damage);
                }
            }
            assert!(snapshot(&dir) == before, "{name}");
            follow_advice(&Error::Corrupt(damage));
            assert_eq!(contents(&builder().open().unwrap()).len(), 8, "{name}");
        }
    }
}

#[test]
fn each_kind_of_log_is_repaired_at_its_default_options() {
    // Each adds an item, and returns how many there were.
    let kinds: [fn(&Path) -> ringwal::Result<u64>; 3] = [
        |dir| {
            let config = WalConfig { dir: dir.into(), ..WalConfig::default() };
            let (wal, events, _) = WalHandle::open(config)?;
            let entity_id = events.len() as u64;
            wal.append(SignalEvent { entity_id, signal_type: 1, weight: 1.0, timestamp_nanos: 1 })?;
            wal.shutdown().and(Ok(entity_id))
        },
        |dir| {
            let store = DataWal::open(dir.join("wal"))?;
            let len = store.len()? as u64;
            store.put(len.to_string(), "value").and(Ok(len))
        },
        |dir| Streams::open(dir.join("wal"))?.stream(1)?.append("entry"),
    ];
    for add in kinds {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("wal");
        add(parent.path()).unwrap();
        for count in 1..=3 {
            let last = segments(&dir).pop().unwrap();
            interrupt(&if count < 3 { last } else { dir.join("state") });
            follow_advice(&add(parent.path()).unwrap_err());
            assert_eq!(add(parent.path()).unwrap(), count);
        }
    }
}

#[test]
fn the_copy_of_a_segment_that_no_watermark_proves_is_kept_too() {
    let parent = tempfile::tempdir().unwrap();
    let (dir, crashed) = (parent.path().join("log"), parent.path().join("crashed"));
    let _running = filled(builder(&dir));
    support::copy_tree(&dir, &crashed);
    interrupt(&segments(&crashed).pop().unwrap());
    follow_advice(&builder(&crashed).open().unwrap_err());
    assert_eq!(contents(&builder(&crashed).open().unwrap()).len(), 8);
}

#[test]
fn a_damaged_copy_of_a_lost_segment_is_left_to_the_policy_once_it_has_its_name() {
    let dir = tempfile::tempdir().unwrap();
    filled(builder(dir.path())).close().unwrap();
    let last = segments(dir.path()).pop().unwrap();
    fs::write(&last, "damaged").unwrap();
    interrupt(&last);
    let open = || builder(dir.path()).recovery(TolerateTail).open();
    follow_advice(&open().unwrap_err());
    assert_eq!(contents(&open().unwrap()).len(), 6);
}

#[test]
fn damage_to_any_segment_lets_no_open_delete_the_copy_of_a_live_one() {
    let dir = tempfile::tempdir().unwrap();
    filled(builder(dir.path())).close().unwrap();
    let all = segments(dir.path());
    for orphan in &all {
        for damaged in &all {
            // The first batch of an orphan, and the last one of any other segment.
            let intact = fs::read(damaged).unwrap();
            let mut bytes = intact.clone();
            bytes[if damaged == orphan { 0 } else { support::batches_end(&intact) - 1 }] ^= 1;
            fs::write(damaged, bytes).unwrap();
            interrupt(orphan);
            let builder = builder(dir.path()).recovery(TolerateTail).fast_open(true);
            follow_advice(&builder.open().unwrap_err());
            fs::write(damaged, intact).unwrap();
        }
    }
    assert_eq!(contents(&builder(dir.path()).open().unwrap()).len(), 8);
}

#[test]
fn a_log_without_records_keeps_the_copy_of_its_state() {
    let dir = tempfile::tempdir().unwrap();
    let identity = builder(dir.path()).open().unwrap().consumers().identity().unwrap();
    for creates in [false, true] {
        interrupt(&dir.path().join("state"));
        follow_advice(&builder(dir.path()).create_if_missing(creates).open().unwrap_err());
        assert_eq!(builder(dir.path()).open().unwrap().consumers().identity().unwrap(), identity);
    }
}

#[test]
fn the_copies_of_freed_and_cut_segments_stop_nothing() {
    for (last_kept, first_kept, appended) in [(8, 5, 0), (4, 1, 0), (3, 1, 4), (3, 4, 0), (0, 1, 0)]
    {
        let dir = tempfile::tempdir().unwrap();
        let log = filled(builder(dir.path()));
        for path in segments(dir.path()) {
            fs::copy(&path, copy_of(&path)).unwrap();
        }
        log.truncate_after(Seq::new(last_kept)).unwrap();
        log.truncate_before(Seq::new(first_kept)).unwrap();
        for _ in 0..appended {
            log.append("new").unwrap();
        }
        let expected = contents(&log);
        log.close().unwrap();
        assert_eq!(builder(dir.path()).verify().unwrap().verdict, Verdict::Clean);
        assert_eq!(contents(&builder(dir.path()).open().unwrap()), expected);
        assert!(!has_copies(dir.path()));
    }
}

#[test]
fn a_replica_is_repaired_and_never_becomes_a_leader() {
    let dir = tempfile::tempdir().unwrap();
    let builder = || builder(dir.path());
    drop(filled(builder()).consumer("sink").unwrap());
    drop(builder().demote().unwrap());
    let last = segments(dir.path()).pop().unwrap();
    for path in [dir.path().join("replica"), dir.path().join("state"), last] {
        interrupt(&path);
        builder().open().unwrap_err();
        follow_advice(&builder().replica().unwrap_err());
    }
    interrupt(&dir.path().join("consumer-sink.leader"));
    assert_eq!(builder().replica().unwrap().promote(u64::MAX).unwrap().get(), 8);
    assert!(builder().consumers().list().unwrap()[0].error.is_none());
}

#[test]
fn the_history_the_limit_of_a_spool_and_a_cursor_survive_an_open() {
    let dir = tempfile::tempdir().unwrap();
    let spool = Retention::new().bytes(1 << 30).refuse_when_full(true);
    let log = filled(builder(dir.path()).retention(spool));
    let mut consumer = log.consumer("sink").unwrap();
    let record = consumer.next_timeout(Duration::ZERO).unwrap().unwrap();
    consumer.commit(record.position()).unwrap();
    let history = log.consumers().history().unwrap();
    drop(consumer);
    log.close().unwrap();
    let cursor = dir.path().join("consumer-sink.cursor");
    for path in [&dir.path().join("history"), &dir.path().join("consumers.unlimited"), &cursor] {
        interrupt(path);
    }

    let log = builder(dir.path()).open().unwrap();
    assert_eq!(log.consumers().history().unwrap().epochs()[0], history.epochs()[0]);
    log.consumer("sink").unwrap_err();
    fs::rename(copy_of(&cursor), cursor).unwrap();
    let sink = log.consumers().list().unwrap().remove(0);
    assert_eq!((sink.committed, sink.lag_bytes_max), (Some(record.position()), None));
    assert!(!has_copies(dir.path()));
}

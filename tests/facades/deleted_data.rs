//! Where deleted data can still be read, as the manual's section "Deleted data" says.

use std::assert_matches;
use std::fs;
use std::path::Path;

use ringwal::kv::DataWal;
use ringwal::streams::{Compacted, StreamBatch, Streams};
use ringwal::{ConsumerOptions, Error};

/// The names of the files that contain `text`.
fn files_with(dir: &Path, text: &str) -> Vec<String> {
    let has_text = |bytes: &[u8]| bytes.windows(text.len()).any(|it| it == text.as_bytes());
    // The log may rename or remove a spare at any time, and Windows cannot read its lock file.
    let has = |name: &String| std::fs::read(dir.join(name)).is_ok_and(|bytes| has_text(&bytes));
    support::files(dir).into_iter().filter(has).collect()
}

#[test]
fn a_deleted_key_and_its_value_stay_until_compact_and_a_consumer_release_them() {
    let dir = tempfile::tempdir().unwrap();
    let store = DataWal::builder(dir.path()).compact_above_percent(None).open().unwrap();
    drop(store.consumer("audit").unwrap());
    store.put("other", "stays").unwrap();
    store.put("secret key", "secret value").unwrap();
    store.delete("secret key").unwrap();
    assert!(store.compact().unwrap().deleted_remain);
    assert!(!files_with(dir.path(), "secret value").is_empty());
    store.consumers().remove("audit").unwrap();
    assert!(!store.compact().unwrap().deleted_remain);
    assert_eq!(files_with(dir.path(), "secret"), [""; 0]);
}

const LIVE_RECORDS: u64 = 1000;

/// Streams with so many live bytes that a small stream is not worth a compaction.
fn large_streams(dir: &Path) -> Streams {
    let streams = Streams::open(dir).unwrap();
    let mut batch = StreamBatch::new();
    for _ in 0..LIVE_RECORDS {
        batch.append("large", vec![7; support::sixteen_units() as usize / 32]).unwrap();
    }
    streams.write(&batch).unwrap();
    streams
}

fn small_segments(dir: &Path) -> Streams {
    Streams::builder(dir).segment_bytes(support::sixteen_units()).open().unwrap()
}

/// Streams with one live record in each of four segments.
fn four_segments(dir: &Path) -> Streams {
    let streams = small_segments(dir);
    let record = vec![7; support::sixteen_units() as usize * 29 / 32];
    for _ in 0..4 {
        streams.stream("large").unwrap().append(&record).unwrap();
    }
    streams
}

fn write_and_delete(streams: &Streams, name: &str) {
    let mut batch = StreamBatch::new();
    streams.write(batch.append(name, name).unwrap().set_meta(name, name).unwrap()).unwrap();
    streams.stream(name).unwrap().delete().unwrap();
}

/// The copied records, and whether deleted ones remain.
fn compact(streams: &Streams) -> (u64, bool) {
    let Compacted { copied_records, deleted_remain, .. } = streams.compact().unwrap();
    (copied_records, deleted_remain)
}

#[test]
fn compact_copies_once_to_remove_a_deleted_stream_also_after_a_restart() {
    for restarts in [false, true] {
        let (dir, backup) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let mut streams = large_streams(dir.path());
        assert_eq!(compact(&streams), (0, false));
        write_and_delete(&streams, "secret");
        if restarts {
            streams.close().unwrap();
            streams = Streams::open(dir.path()).unwrap();
        }
        assert_eq!(compact(&streams), (LIVE_RECORDS, false));
        assert_eq!(files_with(dir.path(), "secret"), [""; 0]);
        let backup = backup.path().join("log");
        streams.backup_to(&backup).unwrap();
        assert_eq!(files_with(&backup, "secret"), [""; 0]);
        assert_eq!(compact(&streams), (0, false));

        streams.close().unwrap();
        let streams = Streams::open(dir.path()).unwrap();
        assert_eq!(compact(&streams), (0, false));
        let large = streams.find("large").unwrap().entries(..).unwrap();
        assert_eq!(large.map(Result::unwrap).count() as u64, LIVE_RECORDS);
    }
}

#[test]
fn compact_reports_the_deleted_streams_that_a_consumer_holds_and_copies_nothing_for_them() {
    let dir = tempfile::tempdir().unwrap();
    let streams = large_streams(dir.path());
    let mut consumer = streams.consumer("audit").unwrap();
    write_and_delete(&streams, "first secret");
    assert_eq!([compact(&streams), compact(&streams)], [(0, true); 2]);
    assert!(!files_with(dir.path(), "first secret").is_empty());

    // A consumer that is always behind the newest deletion does not keep the earlier ones.
    let deletion = consumer.nth(LIVE_RECORDS as usize + 2).unwrap().unwrap();
    consumer.commit(deletion.position()).unwrap();
    streams.close().unwrap();
    let streams = Streams::open(dir.path()).unwrap();
    write_and_delete(&streams, "second secret");
    assert_eq!(compact(&streams), (LIVE_RECORDS, true));
    assert_eq!(files_with(dir.path(), "first secret"), [""; 0]);

    drop(consumer);
    streams.consumers().remove("audit").unwrap();
    assert!(!compact(&streams).1);
    assert_eq!(files_with(dir.path(), "secret"), [""; 0]);
}

#[test]
fn compact_reports_a_deleted_stream_that_an_iterator_holds_and_does_not_copy_again() {
    let dir = tempfile::tempdir().unwrap();
    let streams = large_streams(dir.path());
    let entries = streams.find("large").unwrap().entries(..).unwrap();
    write_and_delete(&streams, "secret");
    assert_eq!([compact(&streams), compact(&streams)], [(LIVE_RECORDS, true), (0, true)]);
    drop(entries);
    assert_eq!(compact(&streams), (0, false));
    assert_eq!(files_with(dir.path(), "secret"), [""; 0]);
}

#[test]
fn compact_finds_out_whether_a_consumer_over_its_limit_is_open() {
    let dir = tempfile::tempdir().unwrap();
    let streams = large_streams(dir.path());
    // As in another process, nothing but the files connects it to the writer.
    let consumers = ringwal::Log::builder(dir.path()).consumers();
    let consumer = consumers.open_with("mirror", ConsumerOptions::new().lag_bytes_max(Some(1)));
    write_and_delete(&streams, "secret");
    assert_eq!(compact(&streams), (0, true));
    drop(consumer.unwrap());
    assert_eq!(compact(&streams), (LIVE_RECORDS, false));
}

/// A call waits only so long for a read, so one that this thread's pause has cut short is repeated.
#[test]
fn one_call_erases_beside_short_reads_that_overlap() {
    let dir = tempfile::tempdir().unwrap();
    let streams = four_segments(dir.path());
    let large = streams.stream("large").unwrap();
    support::poll_until(|| {
        write_and_delete(&streams, "secret");
        let mut reader = large.entries(..).unwrap();
        std::thread::scope(|scope| {
            let erasure = scope.spawn(|| compact(&streams));
            support::poll_until(|| {
                drop(std::mem::replace(&mut reader, large.entries(..).unwrap()));
                erasure.is_finished()
            });
            erasure.join().unwrap() == (4, false)
        })
    });
    assert_eq!(files_with(dir.path(), "secret"), [""; 0]);
}

#[test]
fn deleting_a_stream_that_was_emptied_erases_it_also_after_a_restart() {
    for restarts in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let mut streams = four_segments(dir.path());
        let emptied = streams.stream("secret name").unwrap();
        emptied.append("secret record").unwrap();
        emptied.truncate_after(None).unwrap();
        assert_matches!(emptied.delete(), Err(Error::NoStream { .. }));
        if restarts {
            streams.close().unwrap();
            streams = small_segments(dir.path());
        }
        assert_eq!(compact(&streams), (4, false));
        assert_eq!(files_with(dir.path(), "secret"), [""; 0]);
    }
}

#[test]
fn deleted_records_remain_until_the_files_that_are_kept_as_evidence_are_removed() {
    let number = "00000000000000000001";
    let evidence = [
        format!("torn-{number}-{number}.bin"),
        format!("lost-{number}-{number}-000.bin"),
        format!("lost-{number}-{number}-000.seen"),
        format!("damaged-{number}-000.bin"),
        format!("replaced-1/wal-{number}.seg"),
        format!("replacement.1.partial/wal-{number}.seg"),
    ];
    let parent = tempfile::tempdir().unwrap();
    let streams = Streams::open(parent.path().join("streams")).unwrap();
    let store = DataWal::open(parent.path().join("store")).unwrap();
    let remain = || [compact(&streams).1, store.compact().unwrap().deleted_remain];
    write_and_delete(&streams, "secret");
    for name in evidence {
        let paths = [streams.dir(), store.dir()].map(|dir| dir.join(&name));
        for path in &paths {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "secret").unwrap();
        }
        // The second call knows of no deletion, as after a restart.
        assert_eq!([remain(), remain()], [[true; 2]; 2], "{name}");
        for path in &paths {
            fs::remove_file(path).unwrap();
            if name.contains('/') {
                fs::remove_dir(path.parent().unwrap()).unwrap();
            }
        }
        assert_eq!(remain(), [false; 2], "{name}");
    }
}

/// The longer the log runs after the first compaction, the further a recycled file gets: into the
/// pool, into a spare, and into the active segment, whose end still has the old records.
#[test]
fn compact_removes_a_deleted_stream_from_recycled_files() {
    let segment_bytes = support::sixteen_units();
    for later_records in 0..4 {
        let dir = tempfile::tempdir().unwrap();
        let builder = Streams::builder(dir.path()).segment_bytes(segment_bytes);
        let streams = builder.recycle_segments(4).open().unwrap();
        let secret = streams.stream(1).unwrap();
        for _ in 0..6 {
            secret.append("secret".repeat(segment_bytes as usize / 7)).unwrap();
        }
        secret.truncate_before(6).unwrap();
        streams.compact().unwrap();
        for _ in 0..later_records {
            streams.stream(2).unwrap().append(vec![7; segment_bytes as usize / 2]).unwrap();
        }
        secret.delete().unwrap();
        assert!(!compact(&streams).1);
        assert_eq!(files_with(dir.path(), "secret"), [""; 0], "{later_records} later records");
        assert_eq!(streams.stream(2).unwrap().append("public").unwrap(), later_records);
    }
}

#[cfg(feature = "sim")]
#[test]
fn compact_removes_a_deleted_stream_from_a_full_disk() {
    let disk = ringwal::SimDisk::new(1);
    disk.set_capacity(Some(1 << 20));
    let streams = Streams::builder("sim").segment_bytes(64 << 10).disk(&disk).open().unwrap();
    let [secret, large] = [1, 2].map(|id| streams.stream(id).unwrap());
    secret.append("secret").unwrap();
    support::repeat_while(|| large.append([7; 8000]).is_ok());
    secret.delete().unwrap();
    assert_eq!(compact(&streams), (large.range().unwrap().end, false));
    for name in disk.names() {
        assert!(!disk.content(&name).unwrap().windows(6).any(|it| it == b"secret"), "{name}");
    }
    large.delete().unwrap();
    streams.compact().unwrap();
    large.append([7; 8000]).unwrap();
}

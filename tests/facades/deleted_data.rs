//! Where deleted data can still be read, as the manual's section "Deleted data" says.

use std::path::Path;

use ringwal::kv::DataWal;
use ringwal::streams::{Compacted, StreamBatch, Streams};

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
    store.compact().unwrap();
    assert!(!files_with(dir.path(), "secret value").is_empty());
    store.consumers().remove("audit").unwrap();
    store.compact().unwrap();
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
    let streams = Streams::builder("sim").segment_bytes(64 << 10).open_sim(&disk).unwrap();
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

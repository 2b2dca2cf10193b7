//! With default options, a change of a store or of a stream is durable when its call returns.

use ringwal::kv::{DataWal, WriteBatch};
use ringwal::streams::{Stream, StreamBatch, Streams};
use ringwal::{Durability, Result, SimDisk};
use support::executor::run_stepped;

/// A power cut keeps a random part of what is not synced, so one seed may hide a missing sync.
const SEEDS: u64 = 8;

fn store(disk: &SimDisk) -> DataWal {
    DataWal::builder("sim").segment_bytes(64 << 10).disk(disk.holding_compaction()).open().unwrap()
}

fn streams(disk: &SimDisk) -> Streams {
    Streams::builder("sim").segment_bytes(64 << 10).disk(disk.holding_compaction()).open().unwrap()
}

#[test]
fn every_write_of_a_store_survives_a_power_cut() {
    fn batch() -> WriteBatch {
        let mut batch = WriteBatch::new();
        batch.put("new", "1").unwrap().delete("old").unwrap();
        batch
    }

    let writes: [fn(&DataWal) -> Result<()>; 7] = [
        |store| store.put("new", "1"),
        |store| store.delete("old").map(drop),
        |store| store.write(&batch()),
        |store| run_stepped(|| store.step(), store.put_async("new", "1")),
        |store| run_stepped(|| store.step(), store.delete_async("old")).map(drop),
        |store| run_stepped(|| store.step(), store.write_async(&batch())),
        |store| run_stepped(|| store.step(), store.submit(&batch())?).map(drop),
    ];
    for (nth, write) in writes.iter().enumerate() {
        for seed in 0..SEEDS {
            let disk = SimDisk::new(seed);
            let open = store(&disk);
            open.put("old", "0").unwrap();
            write(&open).unwrap();
            let expected = open.items().unwrap();
            assert_ne!(expected, [(b"old".to_vec(), b"0".to_vec())]);
            assert_eq!(store(&disk.crash()).items().unwrap(), expected, "write {nth}, seed {seed}");
        }
    }
}

#[test]
fn an_import_and_a_compaction_share_their_syncs() {
    const KEYS: u64 = 200;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("pairs.jsonl");
    let line = |key| format!("{{\"key_b64\": \"{key:04}\", \"value_b64\": \"\"}}\n");
    std::fs::write(&path, (0..KEYS).map(line).collect::<String>()).unwrap();

    let disk = SimDisk::new(1);
    let open = store(&disk);
    assert_eq!(open.import_jsonl(&path).unwrap(), KEYS);
    assert_eq!(store(&disk.fork().crash()).len().unwrap() as u64, KEYS);
    open.delete(&open.keys().unwrap()[0]).unwrap();
    assert_eq!(open.compact().unwrap().copied.keys, KEYS - 1);
    assert!(open.metrics().batches <= 4, "{:?}", open.metrics());
}

type Removal = fn(&Streams, &Stream) -> Result<()>;

fn submit(streams: &Streams, batch: &StreamBatch) -> Result<()> {
    streams.submit(batch).map(drop)
}

const REMOVALS: [Removal; 9] = [
    |_, stream| stream.truncate_after(1),
    |_, stream| stream.truncate_after(None),
    |_, stream| stream.truncate_before(2),
    |_, stream| stream.delete(),
    |all, stream| run_stepped(|| all.step(), stream.truncate_before_async(2)),
    |all, _| all.write(StreamBatch::new().truncate_after(7, 1)?),
    // These find nothing to remove, because of a change that is still in the queue.
    |all, stream| {
        submit(all, StreamBatch::new().truncate_after(7, 1)?)?;
        stream.truncate_after(1)
    },
    |all, stream| {
        submit(all, StreamBatch::new().delete(7)?)?;
        stream.truncate_after(None)
    },
    |all, stream| {
        submit(all, StreamBatch::new().truncate_before(7, 2)?)?;
        run_stepped(|| all.step(), stream.truncate_before_async(2))
    },
];

/// Checks each removal at `level` against the disk that `fail` leaves.
fn assert_removals_survive(level: Durability, fail: fn(&SimDisk) -> SimDisk) {
    for (nth, remove) in REMOVALS.iter().enumerate() {
        for seed in 0..SEEDS {
            let disk = SimDisk::new(seed);
            let open = streams(&disk);
            (0..4).for_each(|_| _ = open.stream(7).unwrap().append("entry").unwrap());
            let open = open.at(level);
            let stream = open.stream(7).unwrap();
            remove(&open, &stream).unwrap();
            let expected = stream.range().unwrap();
            assert_ne!(expected, 0..4);
            let found = streams(&fail(&disk)).stream(7).unwrap().range().unwrap();
            assert_eq!(found, expected, "removal {nth}, seed {seed}");
        }
    }
}

#[test]
fn every_removal_from_a_stream_survives_a_power_cut() {
    assert_removals_survive(Durability::Synced, SimDisk::crash);
}

#[test]
fn every_written_removal_from_a_stream_survives_a_process_crash() {
    assert_removals_survive(Durability::Written, SimDisk::kill);
}

#[test]
fn a_truncation_takes_one_sync_or_none_if_it_is_written_or_removes_nothing() {
    let open = streams(&SimDisk::new(1));
    let stream = open.stream(7).unwrap();
    (0..4).for_each(|_| _ = stream.append("entry").unwrap());
    let before = open.metrics().synced_batches;
    stream.truncate_after(2).unwrap();
    stream.truncate_after(2).unwrap();
    open.at(Durability::Written).stream(7).unwrap().truncate_after(1).unwrap();
    assert_eq!(open.metrics().synced_batches, before + 1);
}

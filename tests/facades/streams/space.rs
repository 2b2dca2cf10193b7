//! Disk use follows live data while the background compactor runs.

use ringwal::Durability;
use ringwal::streams::{StreamBatch, Streams};
use support::executor::{block_on, run_all};

use super::open;
use crate::kv::damage;

pub(super) fn segment_bytes() -> u64 {
    (4 * support::cached_unit_bytes()).max(64 << 10)
}

#[test]
fn a_fast_queue_cannot_outrun_the_compaction_of_many_small_records() {
    let each = support::short_or_full(50, 100);
    let dir = tempfile::tempdir().unwrap();
    let streams = open(dir.path()).at(Durability::Written);
    let mut batch = StreamBatch::new();
    for _ in 0..1000 {
        batch.append("idle", [7; 20]).unwrap();
    }
    (0..20).for_each(|_| streams.write(&batch).unwrap());
    let bound = streams.stats().unwrap().live_bytes * 17 / 8 + 5 * segment_bytes();
    let queue = streams.stream("queue").unwrap();
    for n in 0..3 * each {
        let index = match n / each {
            0 => queue.append([7; 16 << 10]).unwrap(),
            1 => block_on(queue.append_async([7; 16 << 10])).unwrap(),
            _ => queue.submit([7; 16 << 10]).unwrap().0,
        };
        queue.truncate_before(index).unwrap();
        let bytes = segment_file_bytes(dir.path());
        assert!(bytes <= bound, "{bytes} bytes after {n} appends, bound {bound}");
    }
}

fn segment_file_bytes(dir: &std::path::Path) -> u64 {
    let names = support::files(dir).into_iter().filter(|name| name.starts_with("wal-"));
    names.filter_map(|name| dir.join(name).metadata().ok()).map(|file| file.len()).sum()
}

#[test]
fn throttled_threads_and_tasks_all_finish() {
    let dir = tempfile::tempdir().unwrap();
    let streams = open(dir.path());
    let consume = async |id: u64| {
        let queue = streams.stream(id).unwrap();
        for _ in 0..10 {
            let index = queue.append_async([7; 16 << 10]).await.unwrap();
            let mut purge = StreamBatch::new();
            drop(streams.submit_async(purge.truncate_before(id, index).unwrap()).await.unwrap());
        }
        queue.range().unwrap()
    };
    std::thread::scope(|scope| {
        for first in [0, 10] {
            scope.spawn(move || {
                assert_eq!(run_all((first..first + 8).map(consume)), vec![9..10; 8])
            });
        }
        let position = streams.stream("position").unwrap();
        (0..100).for_each(|_| drop(position.set_meta([7; 4000]).unwrap()));
    });
    assert!(streams.compaction_failure().is_none());
}

#[test]
fn damage_that_stops_compaction_names_the_stream_and_index_and_does_not_block_writers() {
    let dir = tempfile::tempdir().unwrap();
    // No compaction may begin before the records are damaged.
    let segment_bytes = support::sixteen_units();
    let streams = Streams::builder(dir.path()).segment_bytes(segment_bytes).cache_bytes(0);
    let streams = streams.open().unwrap();
    let (orders, active) = (streams.stream("orders").unwrap(), streams.stream(7).unwrap());
    for record in ["intact", "a needle", "intact"] {
        orders.append(record).unwrap();
    }
    active.set_meta("a position").unwrap().wait().unwrap();
    let idle = streams.stream(8).unwrap();
    idle.set_meta("a vote").unwrap().wait().unwrap();
    damage(dir.path(), b"needle", b"nEEdle");
    damage(dir.path(), b"a vote", b"a vOte");
    let record = vec![7; segment_bytes as usize / 8 - 200];
    for _ in 0..100 {
        active.truncate_before(active.append(&record).unwrap()).unwrap();
    }
    let message = streams.compaction_failure().unwrap().to_string();
    assert!(message.contains(r#"index 1 of stream "orders""#), "{message}");
    assert!(message.contains("truncate_before(2)"), "{message}");
    orders.truncate_before(2).unwrap();
    let message = streams.compact().unwrap_err().to_string();
    assert!(message.contains("metadata of stream 8"), "{message}");
    drop(idle.set_meta("a vote").unwrap());
    streams.compact().unwrap();
    assert!(streams.stats().unwrap().log_bytes < 3 * segment_bytes);
}

#[test]
#[cfg(feature = "metrics")]
fn a_gauge_is_set_until_the_damage_that_stops_compaction_is_truncated() {
    let dir = tempfile::tempdir().unwrap();
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    let builder = Streams::builder(dir.path()).segment_bytes(support::sixteen_units());
    let builder = builder.cache_bytes(0);
    let streams = metrics::with_local_recorder(&recorder, || builder.open()).unwrap();
    let (idle, active) = (streams.stream("idle").unwrap(), streams.stream("active").unwrap());
    idle.append("a needle").unwrap();
    assert!(!crate::kv::is_compaction_failing(&recorder));
    damage(dir.path(), b"needle", b"nEEdle");
    support::repeat_while(|| {
        active.truncate_before(active.append([7; 4000]).unwrap()).unwrap();
        !crate::kv::is_compaction_failing(&recorder)
    });
    idle.truncate_before(idle.append("sound").unwrap()).unwrap();
    streams.compact().unwrap();
    support::poll_until(|| !crate::kv::is_compaction_failing(&recorder));
}

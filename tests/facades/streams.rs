//! The guarantees of streams other than crash safety: errors, disk space and statistics.

use ringwal::kv::DataWal;
use ringwal::streams::{META_BYTES_MAX, NAME_BYTES_MAX, StreamBatch, Streams, StreamsStats};
use ringwal::{BackendKind, Error, Log};

#[cfg(target_os = "linux")]
mod cold;
#[cfg(feature = "sim")]
mod reads;
mod space;

fn open(dir: &std::path::Path) -> Streams {
    let builder = Streams::builder(dir);
    builder.segment_bytes(space::segment_bytes()).backend(BackendKind::Std).open().unwrap()
}

#[test]
fn strict_entries_start_at_the_requested_index_or_fail() {
    use std::ops::Bound::{Excluded, Included, Unbounded};
    use support::executor::block_on;

    let dir = tempfile::tempdir().unwrap();
    let streams = open(dir.path());
    let stream = streams.stream("orders").unwrap();
    let indexes = |start| -> ringwal::Result<Vec<u64>> {
        stream.entries_strict((start, Excluded(99)))?.map(|entry| Ok(entry?.index())).collect()
    };
    assert!(indexes(Included(0)).unwrap().is_empty());
    assert!(matches!(indexes(Included(1)), Err(Error::NoStream { .. })));
    (0..5).for_each(|index| assert_eq!(stream.append("record").unwrap(), index));
    block_on(stream.truncate_before_async(3)).unwrap();
    block_on(stream.truncate_before_async(1)).unwrap();
    assert!(matches!(block_on(stream.truncate_before_async(u64::MAX)), Err(Error::Option { .. })));

    for start in [Included(3), Excluded(2), Unbounded] {
        assert_eq!(indexes(start).unwrap(), [3, 4]);
    }
    assert!(indexes(Included(5)).unwrap().is_empty());
    let truncated = indexes(Included(2));
    assert!(matches!(truncated, Err(Error::IndexTruncated { index: 2, first_index: 3, .. })));
    assert!(matches!(indexes(Excluded(5)), Err(Error::IndexAhead { index: 6, next_index: 5, .. })));
    assert_eq!(stream.entries(2..).unwrap().count(), 2);
    streams.close().unwrap();
    assert!(matches!(indexes(Included(2)), Err(Error::Closed)));
    assert_eq!(open(dir.path()).stream("orders").unwrap().range().unwrap(), 3..5);
}

#[test]
fn each_bad_request_has_an_error_of_its_own_and_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    // All records fit in one segment, so no compaction adds copies of them.
    let streams = Streams::builder(dir.path()).segment_bytes(support::sixteen_units());
    let streams = streams.open().unwrap();
    let stream = streams.stream("orders").unwrap();
    for _ in 0..5 {
        stream.append("record").unwrap();
    }
    stream.truncate_before(2).unwrap();
    streams.flush().unwrap();
    let before = (streams.ids().unwrap(), streams.metrics().records);

    assert!(
        matches!(streams.find("other"), Err(Error::NoStream { stream }) if stream == "\"other\"")
    );
    let other = streams.stream("other").unwrap();
    assert!(matches!(other.read(0), Err(Error::NoStream { .. })));
    for (stream, last) in [(&other, None), (&stream, Some(4))] {
        stream.truncate_after(last).unwrap();
        stream.truncate_before(0).unwrap();
    }
    for name in ["", &"n".repeat(NAME_BYTES_MAX + 1)] {
        assert!(matches!(streams.stream(name), Err(Error::StreamName { .. })));
        assert!(matches!(StreamBatch::new().append(name, ""), Err(Error::StreamName { .. })));
    }
    let truncated = stream.read(1).unwrap_err();
    assert!(matches!(truncated, Error::IndexTruncated { index: 1, first_index: 2, .. }));
    assert!(truncated.to_string().contains("record 1 of stream \"orders\""), "{truncated}");
    assert!(matches!(stream.read(5), Err(Error::IndexAhead { index: 5, next_index: 5, .. })));
    let long = [0; META_BYTES_MAX + 1];
    assert!(matches!(stream.set_meta(long), Err(Error::ValueTooLarge { .. })));
    assert!(matches!(stream.truncate_before(u64::MAX), Err(Error::Option { .. })));
    assert!(matches!(streams.write(&StreamBatch::new()), Err(Error::BatchEmpty)));
    streams.flush().unwrap();
    assert_eq!((streams.ids().unwrap(), streams.metrics().records), before);
}

#[test]
fn a_log_of_raw_records_that_claims_to_have_streams_is_refused_and_not_changed() {
    let dir = tempfile::tempdir().unwrap();
    let raw = Log::builder(dir.path()).kind(Some(ringwal::Kind::Streams)).open().unwrap();
    raw.append("no step of a stream").unwrap();
    raw.close().unwrap();
    let before = support::snapshot(dir.path());
    assert!(matches!(Streams::open(dir.path()), Err(Error::NotALog { .. })));
    assert!(matches!(StreamsStats::of(Log::builder(dir.path())), Err(Error::NotALog { .. })));
    assert_eq!(support::snapshot(dir.path()), before);

    let store = tempfile::tempdir().unwrap();
    DataWal::open(store.path()).unwrap().put("key", "value").unwrap();
    assert!(matches!(StreamsStats::of(Log::builder(store.path())), Err(Error::OtherKind { .. })));
}

#[test]
fn a_deleted_stream_begins_again_with_index_0_and_one_that_was_purged_does_not() {
    let dir = tempfile::tempdir().unwrap();
    let streams = open(dir.path());
    let (deleted, purged) = (streams.stream(1).unwrap(), streams.stream(2).unwrap());
    for stream in [&deleted, &purged] {
        stream.append("record").unwrap();
        drop(stream.set_meta("meta").unwrap());
    }
    deleted.delete().unwrap();
    purged.truncate_before(100).unwrap();
    assert_eq!(streams.ids().unwrap(), [2.into()]);
    assert_eq!((deleted.append("new").unwrap(), purged.append("new").unwrap()), (0, 100));
    assert!(deleted.meta().unwrap().is_empty());
    streams.close().unwrap();
    drop((deleted, purged, streams));
    let streams = open(dir.path());
    assert_eq!(streams.find(1).unwrap().range().unwrap(), 0..1);
    assert_eq!(streams.find(2).unwrap().range().unwrap(), 100..101);
    assert_eq!(&*streams.find(2).unwrap().meta().unwrap(), b"meta");
}

#[test]
fn a_stream_that_begins_as_late_as_it_can_takes_records() {
    let dir = tempfile::tempdir().unwrap();
    let streams = open(dir.path());
    let (stream, first) = (streams.stream(1).unwrap(), i64::MAX as u64);
    stream.truncate_before(first).unwrap();
    assert_eq!((stream.append("one").unwrap(), stream.append("two").unwrap()), (first, first + 1));
    stream.truncate_after(first).unwrap();
    stream.append("three").unwrap();
    streams.close().unwrap();
    drop((stream, streams));
    let entries = open(dir.path()).find(1).unwrap().entries(..).unwrap();
    let found: Vec<_> = entries.map(|entry| entry.unwrap().into_data()).collect();
    assert_eq!(found, [&b"one"[..], b"three"]);
}

#[test]
fn shares_out_of_range_are_refused_and_nothing_is_made() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    for shares in [0, 1025] {
        let refused = Streams::builder(&path).queue_shares(shares).open();
        assert!(matches!(refused, Err(Error::Option { name: "queue_shares", .. })), "{shares}");
        assert!(!path.exists());
    }
}

#[test]
fn an_idle_stream_does_not_keep_the_log_and_the_compactor_needs_no_call() {
    let dir = tempfile::tempdir().unwrap();
    let streams = open(dir.path());
    let idle = streams.stream("idle").unwrap();
    idle.append("here since the beginning").unwrap();
    let active = streams.stream("active").unwrap();
    let first = streams.stats().unwrap().segments[0].first_seq;
    let is_there = || streams.stats().unwrap().segments.iter().any(|it| it.first_seq == first);
    for _ in (0..100_000).take_while(|_| is_there()) {
        let index = active.append([7; 4000]).unwrap();
        active.truncate_before(index).unwrap();
        assert!(streams.compaction_failure().is_none());
    }
    assert!(!is_there(), "the first segment is never freed");
    assert_eq!(idle.read(0).unwrap().data(), b"here since the beginning");
    let stats = streams.stats().unwrap();
    let of_idle = stats.streams.iter().find(|stream| stream.id == "idle".into()).unwrap();
    assert!(of_idle.oldest_segment > Some(first), "{stats:?}");
    streams.close().unwrap();
    let found = StreamsStats::of(Log::builder(dir.path())).unwrap();
    assert_eq!(found.live_bytes, stats.live_bytes);
    assert_eq!(found.streams.len(), 2);
}

#[test]
fn threads_get_dense_indexes_and_each_reads_what_it_appended_at_once() {
    let each: u64 = support::short_or_full(15, 50);
    let dir = tempfile::tempdir().unwrap();
    let streams = open(dir.path());
    std::thread::scope(|scope| {
        for thread in 0..8_u64 {
            let streams = &streams;
            scope.spawn(move || {
                let shared = streams.stream("shared").unwrap();
                let own = streams.stream(thread).unwrap();
                for n in 0..each {
                    let record = format!("{thread} {n}");
                    let (index, commit) = shared.submit(&record).unwrap();
                    assert_eq!(shared.read(index).unwrap().data(), record.as_bytes());
                    assert_eq!(own.append(&record).unwrap(), n);
                    commit.wait().unwrap();
                }
            });
        }
    });
    let entries = streams.find("shared").unwrap().entries(..).unwrap();
    let mut found: Vec<_> = entries.map(|entry| entry.unwrap().into_data()).collect();
    assert_eq!(found.len() as u64, 8 * each);
    found.sort_unstable();
    found.dedup();
    assert_eq!(found.len() as u64, 8 * each);
}

#[test]
fn tasks_on_one_thread_get_through_a_full_queue_and_full_shares_while_others_give_up() {
    use support::executor::{poll_and_drop, run_all};

    let dir = tempfile::tempdir().unwrap();
    let streams = Streams::builder(dir.path()).batch_bytes(4096).queue_bytes(8192).open().unwrap();
    let stream = |task: u8| streams.stream(u64::from(task % 20)).unwrap();
    let indexes = run_all((0..200).map(async |task| {
        poll_and_drop(stream(task).append_async([255; 900]), 1);
        stream(task).append_async([task; 900]).await.unwrap()
    }));
    for (task, index) in (0..).zip(indexes) {
        assert_eq!(stream(task).read(index).unwrap().data(), [task; 900]);
    }
}

#[cfg(feature = "sim")]
mod on_a_simulated_disk {
    use std::assert_matches;

    use super::*;
    use ringwal::streams::Stream;
    use ringwal::{SimDisk, SimFault};

    fn open(disk: &SimDisk) -> ringwal::Result<Streams> {
        let builder = Streams::builder("sim").segment_bytes(16 << 10);
        builder.cache_bytes(0).disk(disk.holding_compaction()).open()
    }

    #[test]
    fn a_stream_with_its_share_of_the_queue_waits_and_the_others_go_on() {
        let ways: [fn(&Stream); 3] = [
            |stream| drop(stream.submit([7; 3000]).unwrap()),
            |stream| drop(stream.set_meta([7; 3000]).unwrap()),
            |stream| (0..200).for_each(|_| drop(stream.submit("").unwrap())),
        ];
        for ask_for_more in ways {
            // A share is 4 KiB. This disk writes only while somebody waits.
            let builder = Streams::builder("sim").queue_bytes(4 << 20);
            let streams = builder.queue_shares(1024).disk(&SimDisk::new(7)).open().unwrap();
            let (greedy, other) = (streams.stream(1).unwrap(), streams.stream(2).unwrap());
            let (_, first) = greedy.submit([7; 3000]).unwrap();
            // The record is still in the queue afterwards.
            let mut purge = StreamBatch::new();
            purge.truncate_before(1, 1).unwrap().set_meta(1, [7; 2000]).unwrap();
            drop(streams.submit(&purge).unwrap());
            drop(streams.submit(StreamBatch::new().delete(1).unwrap()).unwrap());
            ask_for_more(&other);
            assert!(!first.is_done(), "nobody has waited yet");
            ask_for_more(&greedy);
            assert!(first.is_done(), "the queue was full before");
        }
    }

    #[test]
    fn a_reader_on_a_full_disk_holds_the_log_up_only_until_it_is_dropped() {
        let disk = SimDisk::new(7);
        disk.set_capacity(Some(1 << 20));
        let streams = open(&disk).unwrap();
        let stream = |nth: u64| streams.stream(nth % 2).unwrap();
        let count =
            support::rounds().take_while(|&nth| stream(nth).append([7; 700]).is_ok()).count();
        let entries = stream(1).entries(..).unwrap();
        stream(0).delete().unwrap();
        let stopped = streams.compact().unwrap();
        assert!(stopped.deleted_remain && stopped.freed_segments == 0, "{stopped:?}");
        assert_eq!(entries.filter(Result::is_ok).count(), count / 2);
        stream(1).truncate_before(1).unwrap();
        streams.compact().unwrap();
        stream(0).append([7; 700]).unwrap();
    }

    #[test]
    fn a_log_that_is_full_of_live_records_takes_truncations_and_then_records() {
        let disk = SimDisk::new(7);
        disk.set_capacity(Some(1 << 20));
        let streams = open(&disk).unwrap();
        let mut count = 0_u64;
        let refused = loop {
            assert!(count < 100_000, "the disk never fills");
            match streams.stream(count % 10).unwrap().append([7; 700]) {
                Ok(_) => count += 1,
                Err(refused) => break refused,
            }
        };
        assert_matches!(refused, Error::NoSpace { .. });
        assert!(count > 500, "{count}");
        // Nine streams give up all but their last record, so every segment has live ones.
        for id in 0..9 {
            let last = streams.stream(id).unwrap().range().unwrap().end - 1;
            // As a Raft log is purged.
            let mut purge = StreamBatch::new();
            purge.truncate_before(id, last).unwrap().set_meta(id, [7; 1000]).unwrap();
            streams.write(&purge).unwrap();
        }
        let done = streams.compact().unwrap();
        assert!(done.freed_bytes > 500_000 && done.copied_bytes < done.freed_bytes, "{done:?}");
        let kept = streams.stream(9).unwrap().range().unwrap();
        assert_eq!(kept, 0..count / 10);
        for _ in 0..100 {
            streams.stream(3).unwrap().append([8; 700]).unwrap();
        }
        let streams = open(&disk.crash()).unwrap();
        assert_eq!(streams.stream(9).unwrap().range().unwrap(), kept);
    }

    #[test]
    fn compaction_copies_records_that_are_larger_than_the_log_takes_by_now() {
        let disk = SimDisk::new(7);
        let limited = |bytes| {
            let log = Streams::builder("sim").segment_bytes(64 << 10).first_segment_bytes(64 << 10);
            log.batch_bytes(4096)
                .record_bytes_max(bytes)
                .disk(disk.holding_compaction())
                .open()
                .unwrap()
        };
        let streams = limited(1000);
        let (live, dead) = (streams.stream("live").unwrap(), streams.stream("dead").unwrap());
        for _ in 0..20 {
            live.append([7; 900]).unwrap();
        }
        for _ in 0..200 {
            dead.append([8; 900]).unwrap();
        }
        dead.truncate_before(200).unwrap();
        streams.close().unwrap();
        let streams = limited(100);
        let done = streams.compact().unwrap();
        assert!(done.copied_records >= 20 && done.freed_segments > 1, "{done:?}");
        let entries = streams.find("live").unwrap().entries(..).unwrap();
        assert_eq!(entries.filter(|entry| entry.as_ref().unwrap().data() == [7; 900]).count(), 20);
    }

    #[test]
    fn what_a_failed_log_has_in_memory_is_not_shown_as_its_entries() {
        let disk = SimDisk::new(7);
        let streams = Streams::builder("sim").disk(disk.holding_compaction()).open().unwrap();
        let stream = streams.stream("orders").unwrap();
        stream.append("order 17").unwrap();
        drop(stream.submit("order 18").unwrap());
        let mut entries = stream.entries(..).unwrap();
        disk.fail_from(0, SimFault::Errno(libc::EIO));
        assert!(streams.flush().is_err());
        assert!(matches!(entries.next(), Some(Err(Error::Poisoned(_)))));
        assert!(entries.next().is_none());
    }

    #[test]
    fn a_damaged_live_record_keeps_its_segment_until_it_is_truncated() {
        let disk = SimDisk::new(7);
        let streams = open(&disk).unwrap();
        let (damaged, other) = (streams.stream(1).unwrap(), streams.stream(2).unwrap());
        damaged.append(b"damaged: ".repeat(9)).unwrap();
        for _ in 0..20 {
            other.append([7; 4000]).unwrap();
        }
        other.truncate_before(19).unwrap();
        let name = disk.names().into_iter().find(|name| name.ends_with(".seg")).unwrap();
        let content = disk.content(&name).unwrap();
        let at = content.windows(9).position(|bytes| bytes == b"damaged: ").unwrap();
        disk.damage(&name, at as u64, b"D");
        let refused = streams.compact().unwrap_err();
        assert_matches!(refused, Error::Corrupt(_));
        assert!(matches!(damaged.read(0), Err(Error::Corrupt(_))));
        assert_eq!(other.read(19).unwrap().data(), [7; 4000]);
        damaged.truncate_before(1).unwrap();
        assert!(streams.compact().unwrap().freed_segments > 2);
    }
}

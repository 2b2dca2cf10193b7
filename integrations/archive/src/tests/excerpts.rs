//! Restores that begin at a chosen record or time.

use std::assert_matches;
use std::ops::RangeInclusive;

use object_store::ObjectStoreExt;
use ringwal::{Log, Seq};
use support::rng::Rng;

use super::cases::{start, upload};
use super::faulty::Faulty;
use super::sample::{Sample, records_of};
use crate::store::LOG;
use crate::{Archive, Error, Restore, Start, Target, pack};

fn from(archive: &Archive, seq: u64) -> Restore {
    archive.restore().from(Start::Seq(Seq::new(seq)))
}

fn since(archive: &Archive, nanos: u64) -> Restore {
    archive.restore().from(Start::TimeNanos(nanos))
}

fn to(seq: u64) -> Target {
    Target::Seq(Seq::new(seq))
}

/// The first and the last record that a restore downloads.
async fn range_of(restore: Restore) -> RangeInclusive<u64> {
    let records = records_of(restore).await.unwrap();
    let range = records[0].0..=records[records.len() - 1].0;
    assert!(records.iter().map(|it| it.0).eq(range.clone()));
    range
}

async fn assert_refused(restore: Restore, reason: &str) {
    let error = restore.plan().await.unwrap_err();
    assert!(error.is_request() && error.to_string().contains(reason), "{error}");
}

/// The time of each record of the newest timeline, from the first that is not pruned.
async fn times_of(archive: &Archive) -> Vec<u64> {
    let first_seq = archive.status().await.unwrap().timelines.pop().unwrap().first_seq;
    let plan = from(archive, first_seq.get()).plan().await.unwrap();
    let mut times = Vec::new();
    let read = plan.read(|batches| {
        times.extend(batches.iter().flat_map(|it| it.positions()).map(|it| it.time_nanos()));
        Ok(())
    });
    read.await.unwrap();
    times
}

#[tokio::test]
async fn every_range_of_records_or_times_is_restored_across_a_cut() {
    for is_packed in [false, true] {
        let it = Sample::new().await;
        let archive = it.store.direct();
        if is_packed {
            archive.pack().await.unwrap();
        }
        let count = it.records.len() as u64;
        assert_eq!(range_of(archive.restore()).await, 7..=count);
        let times = times_of(&archive).await;
        for first in 1..=count {
            let at = first as usize - 1;
            assert_eq!(records_of(from(&archive, first)).await.unwrap(), it.records[at..]);
            assert_eq!(range_of(since(&archive, times[at])).await, first..=count);
            let after_previous = if at == 0 { 0 } else { times[at - 1] + 1 };
            assert_eq!(range_of(since(&archive, after_previous)).await, first..=count);
            for last in [first, first.midpoint(count), count] {
                let until = Target::TimeNanos(times[last as usize - 1]);
                for start in [from(&archive, first), since(&archive, times[at])] {
                    assert_eq!(range_of(start.clone().to(to(last))).await, first..=last);
                    assert_eq!(range_of(start.to(until)).await, first..=last);
                }
            }
        }
        assert_eq!(range_of(since(&archive, 1)).await, 1..=count);

        // The first timeline has the record that the cut removed.
        let old = records_of(from(&archive, 2).timeline(1)).await.unwrap();
        assert_eq!(old[..11], it.records[1..12]);
        assert_eq!((old.len(), old[11].0), (12, 13));
        assert_ne!(old[11], it.records[12]);
    }
}

#[tokio::test]
async fn an_excerpt_begins_and_ends_inside_a_batch() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = Log::builder(dir.path().join("log")).rebuild(Seq::FIRST).unwrap();
    // As in any import, the times may be in any order.
    for (time, records) in [(10, ["1", "2", "3"]), (30, ["4", "5", "6"]), (20, ["7", "8", "9"])] {
        log.push(time, records).unwrap();
    }
    log.finish().unwrap();
    let (store, log) = (Faulty::new(0), Log::open(dir.path().join("log")).unwrap());
    upload(&mut start(&store, &log, "archive").await.unwrap()).await.unwrap();
    let archive = store.direct();
    for (first, last, time) in [(2, 2, 10), (2, 4, 30), (5, 6, 30), (6, 8, 20), (9, 9, 20)] {
        let plan = from(&archive, first).to(to(last)).plan().await.unwrap();
        assert_eq!(plan.last_time_nanos, time);
        let new = dir.path().join(format!("{first}-{last}"));
        plan.run(&new, |_, _| ()).await.unwrap();
        let records = Log::builder(new).read_only().unwrap().map(Result::unwrap);
        let records: Vec<_> = records.map(|it| (it.seq().get(), it.into_data())).collect();
        let expected = (first..=last).map(|seq| (seq, seq.to_string().into_bytes()));
        assert_eq!(records, Vec::from_iter(expected));
    }
    for (time, first) in [(5, 1), (10, 1), (11, 4), (20, 4), (30, 4)] {
        assert_eq!(range_of(since(&archive, time)).await, first..=9, "{time}");
    }
    assert_refused(since(&archive, 31), "no batch as late as --from-time").await;
}

#[tokio::test]
async fn an_excerpt_without_records_is_refused() {
    let mut it = Sample::empty().await;
    let archive = it.store.direct();
    assert_refused(from(&archive, 1), "ends before the record of --from-seq").await;
    for nanos in [0, 1, u64::MAX] {
        assert_refused(since(&archive, nanos), "no batch as late as --from-time").await;
    }
    it.add(5).await;
    let times = times_of(&archive).await;
    assert_refused(from(&archive, 0), "pass --from-seq 1").await;
    for seq in [6, u64::MAX] {
        assert_refused(from(&archive, seq), "ends before the record of --from-seq").await;
    }
    for nanos in [times[4] + 1, times[4] + 2, u64::MAX] {
        assert_refused(since(&archive, nanos), "no batch as late as --from-time").await;
    }
    for start in [from(&archive, 3), since(&archive, times[2])] {
        for end in [to(0), to(2), Target::TimeNanos(times[2] - 1)] {
            assert_refused(start.clone().to(end), "choose an earlier start or a later end").await;
        }
        assert_refused(start.to(to(6)), "ends before that record").await;
    }
}

#[tokio::test]
async fn an_excerpt_begins_after_the_pruned_records_or_is_refused() {
    let it = Sample::new().await;
    let archive = it.store.direct();
    let (times, count) = (times_of(&archive).await, it.records.len() as u64);
    let planned = from(&archive, 1).plan().await.unwrap();
    assert!(archive.prune_before(u64::MAX, true, |_, _| ()).await.unwrap().entries > 0);

    let timelines = archive.status().await.unwrap().timelines;
    assert!(timelines.iter().all(|it| it.first_seq == Seq::new(7)), "{timelines:?}");
    assert_eq!(range_of(from(&archive, 7)).await, 7..=count);
    assert_eq!(range_of(since(&archive, times[5] + 1)).await, 7..=count);
    assert_refused(from(&archive, 6), "was pruned").await;
    for nanos in [1, times[5]] {
        assert_refused(since(&archive, nanos), "pass its first record as --from-seq").await;
    }
    let error = planned.read(|_| Ok(())).await.unwrap_err();
    assert_matches!(error, Error::NotRestorable { .. });
}

#[tokio::test]
async fn an_excerpt_has_either_side_of_a_gap_and_never_spans_it() {
    let mut it = Sample::empty().await;
    it.add(3).await;
    let archive = it.store.direct();
    let before = times_of(&archive).await;
    drop(it.writer);
    it.log.consumers().remove("archive").unwrap();
    let lost = it.log.append("never archived").unwrap();
    it.log.rotate().unwrap();
    it.log.checkpoint_and_truncate(lost, "").unwrap();
    it.writer = start(&it.store, &it.log, "archive").await.unwrap();
    it.add(3).await;
    let after = times_of(&archive).await;

    let timelines = archive.status().await.unwrap().timelines;
    let ranges: Vec<_> =
        timelines.iter().map(|it| it.first_seq.get()..=it.last_seq.get()).collect();
    assert_eq!(ranges, [1..=3, 5..=7]);
    assert_eq!(range_of(from(&archive, 5)).await, 5..=7);
    assert_eq!(range_of(since(&archive, after[1])).await, 6..=7);
    for seq in [2, 4] {
        assert_refused(from(&archive, seq), "--timeline selects an earlier timeline").await;
    }
    for nanos in [before[1], after[0] - 1] {
        assert_refused(since(&archive, nanos), "may lack records from --from-time on").await;
    }
    assert_eq!(range_of(from(&archive, 2).timeline(1)).await, 2..=3);
    assert_eq!(range_of(since(&archive, before[1]).timeline(1)).await, 2..=3);
    assert_refused(from(&archive, 4).timeline(1), "ends before").await;
}

#[tokio::test]
async fn a_lost_entry_fails_only_the_excerpts_that_need_it() {
    let mut it = Sample::empty().await;
    it.add(4).await;
    let lost = it.writer.head.number;
    it.add(4).await;
    let archive = it.store.direct();
    let times = times_of(&archive).await;
    it.store.memory.delete(&archive.path(LOG, lost)).await.unwrap();

    assert_eq!(range_of(from(&archive, 5)).await, 5..=8);
    assert_eq!(range_of(since(&archive, times[4])).await, 5..=8);
    assert_eq!(range_of(from(&archive, 2).to(to(3))).await, 2..=3);
    assert_eq!(range_of(from(&archive, 2).last_entry(lost - 1)).await, 2..=3);
    for restore in [from(&archive, 3), from(&archive, 4), since(&archive, times[3])] {
        let error = records_of(restore).await.unwrap_err();
        assert_matches!(error, Error::Damaged { entry, .. } if entry == lost);
    }
}

#[tokio::test]
async fn a_short_excerpt_downloads_a_small_part_of_the_archive() {
    const RECORDS: u64 = 260;
    const RECORD_BYTES: u64 = 28 << 10;
    const { assert!(RECORD_BYTES < pack::ENTRY_BYTES_MAX) };
    let mut it = Sample::empty().await;
    it.store.state().pack_entries = 256;
    let mut rng = Rng::new(1);
    for _ in 0..RECORDS {
        let record = (0..RECORD_BYTES / 8).flat_map(|_| rng.next_u64().to_le_bytes());
        it.append(record.collect()).await;
    }
    let times = times_of(&it.store.direct()).await;
    for is_packed in [false, true] {
        if is_packed {
            it.store.direct().pack().await.unwrap();
        }
        for first in [1, 130, RECORDS - 6] {
            let (at, last) = (first as usize - 1, first + 4);
            let by_time = (Start::TimeNanos(times[at]), Target::TimeNanos(times[at + 4]));
            for (start, end) in [(Start::Seq(Seq::new(first)), to(last)), by_time] {
                let store = it.store.fork();
                let restore = store.archive().restore().from(start).to(end);
                assert_eq!(records_of(restore).await.unwrap(), it.records[at..at + 5]);
                let (requests, bytes) = {
                    let state = store.state();
                    (state.requests, state.downloaded_bytes)
                };
                let case = format!("packed: {is_packed}, {start:?}: {requests}, {bytes} bytes");
                // One pack has nearly all entries. Most of these bytes are headers and indexes.
                assert!(requests < RECORDS / 2 && bytes < RECORDS * RECORD_BYTES / 6, "{case}");
            }
        }
    }
}

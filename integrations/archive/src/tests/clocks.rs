//! Machines whose clocks contradict the store's. The tests move the store's clock instead. And
//! logs whose clock is set while they are open.

use std::time::Duration;

use bytes::Bytes;
use object_store::ObjectStoreExt;
use ringwal::Seq;
use ringwal::io::sim::SimClock;

use super::cases::start;
use super::faulty::Faulty;
use super::sample::{HOUR_SECS, Sample, listen, objects, records_of};
use crate::begin::wall_nanos;
use crate::store::LOG;
use crate::{Start, Target, entry};

const DAY_SECS: i64 = 24 * HOUR_SECS;
const KEEP: Duration = Duration::from_hours(24);

/// An archive whose first records are freed, with the given ages by each of the two clocks.
async fn aged(archiver_secs: i64, store_secs: i64) -> Sample {
    let store = Faulty::new(0);
    store.state().ahead_secs = -store_secs;
    let mut it = Sample::on(store).await;
    it.add(6).await;
    it.log.rotate().unwrap();
    it.add(2).await;
    it.free(6).await;
    let (archive, mut digest) = (it.store.direct(), [0; 32]);
    for number in 1..=it.writer.head.number {
        let (mut header, batches) = archive.entry(number).await.unwrap();
        header.written_nanos =
            header.written_nanos.strict_sub_signed(archiver_secs * 1_000_000_000);
        header.previous_digest = digest;
        let bytes = Bytes::from(entry::encode(&mut header, &Default::default(), &batches).unwrap());
        it.store.memory.put(&archive.path(LOG, number), bytes.into()).await.unwrap();
        digest = header.digest;
    }
    it.store.state().ahead_secs = 0;
    it
}

#[tokio::test]
async fn a_prune_deletes_only_what_all_three_clocks_show_to_be_old() {
    let old = 2 * DAY_SECS;
    for (archiver_secs, store_secs, pruner_ahead_secs, warning) in [
        (old, old, 0, None),
        (old, 0, 0, Some("the archiver's clock")),
        (-old, old, 0, Some("the archiver's clock")),
        // Nothing is old, and the clock of the machine that prunes is ahead of the other two.
        (old, old, old, Some("this machine's clock")),
    ] {
        for is_packed in [false, true] {
            let it = aged(archiver_secs, store_secs).await;
            it.store.state().ahead_secs = -pruner_ahead_secs;
            let (archive, notices) = listen(it.store.archive());
            if is_packed {
                archive.pack().await.unwrap();
            }
            let pruned = archive.prune(KEEP, true, |_, _| ()).await.unwrap();
            assert_eq!(pruned.entries > 0, warning.is_none(), "{pruned:?}");
            assert!(
                warning.map_or(notices().is_empty(), |it| notices().contains(it)),
                "{}",
                notices()
            );
            assert!(objects(&it.store, "clock").await.is_empty());
        }
    }
}

/// The last record of a restore to the time of record 2, and the notices.
async fn restore_to_second(it: &Sample) -> (u64, String) {
    let time = it.log.consumers().position(Seq::new(2)).unwrap().unwrap().time_nanos();
    let (archive, notices) = listen(it.store.archive());
    let records = records_of(archive.restore().to(Target::TimeNanos(time))).await.unwrap();
    (records.last().unwrap().0, notices())
}

#[tokio::test]
async fn a_restore_to_a_time_keeps_what_the_store_had_by_then_and_warns() {
    for (ahead_secs, last_seq, warning) in [
        ([0, 0], 2, ""),
        ([-HOUR_SECS, 0], 4, "ahead of the store's"),
        ([-HOUR_SECS, -HOUR_SECS], 6, "ahead of the store's"),
        ([HOUR_SECS, 0], 2, "s behind the store's, unless"),
        ([0, HOUR_SECS], 2, "this machine's clock is at least"),
    ] {
        let mut it = Sample::empty().await;
        for (ahead_secs, count) in ahead_secs.into_iter().zip([4, 2]) {
            it.store.state().ahead_secs = ahead_secs;
            it.add(count).await;
        }
        let (found, notices) = restore_to_second(&it).await;
        assert_eq!((found, notices.is_empty()), (last_seq, warning.is_empty()), "{notices}");
        assert!(notices.contains(warning), "{notices}");
    }
}

#[tokio::test]
async fn a_clock_that_was_ahead_does_not_make_an_archive_look_fresh() {
    let written_nanos =
        aged(-DAY_SECS, 0).await.store.archive().status().await.unwrap().written_nanos;
    assert!(written_nanos <= wall_nanos());
}

/// Sets the log's wall clock. Each boot has an id of its own, so that only what the log has stored
/// shows a step.
fn set_clock(error_hours: i64, boot: u64) {
    SimClock { wall_seconds: error_hours * HOUR_SECS, boot: Some(boot), ..SimClock::default() }
        .set();
}

/// Archives two records under each error of the log's clock. Returns the real time after each.
async fn stepped(error_hours: [i64; 3]) -> (Sample, Vec<u64>) {
    set_clock(error_hours[0], 1);
    let (mut it, mut times) = (Sample::empty().await, Vec::new());
    for hours in error_hours.into_iter().flat_map(|hours| [hours; 2]) {
        set_clock(hours, 1);
        it.add(1).await;
        times.push(wall_nanos());
    }
    (it, times)
}

#[tokio::test]
async fn a_restore_to_a_time_is_right_or_warns_after_the_logs_clock_was_set() {
    // The records up to `doubted` were written before the clock was corrected.
    for (error_hours, doubted) in [([-1, 0, 0], 2), ([1, 1, 0], 4), ([0, 1, 0], 0), ([0, -1, 0], 0)]
    {
        let (it, times) = stepped(error_hours).await;
        set_clock(0, 2);
        for (seq, &time) in (1..).zip(&times[..5]) {
            let (archive, notices) = listen(it.store.archive());
            let plan = archive.restore().to(Target::TimeNanos(time)).plan().await;
            let is_right = plan.is_ok_and(|plan| {
                let error = Duration::from_nanos(time.abs_diff(plan.last_time_nanos));
                plan.last_seq.get() == seq && (seq <= doubted || error < Duration::from_mins(30))
            });
            let is_warned = notices().contains("uncertain by 3600s");
            let case = format!("{error_hours:?}, record {seq}: {}", notices());
            assert!(is_right || is_warned && seq <= doubted, "{case}");
            assert!(seq <= doubted || notices().is_empty(), "{case}");
        }
    }
}

#[tokio::test]
async fn an_excerpt_from_a_time_is_right_or_warns_after_the_logs_clock_was_set() {
    for (error_hours, doubted) in [([-1, 0, 0], 2), ([1, 1, 0], 4), ([0, 1, 0], 0), ([0, -1, 0], 0)]
    {
        let (it, times) = stepped(error_hours).await;
        set_clock(0, 2);
        for (before, &time) in (1..).zip(&times[..5]) {
            let (archive, notices) = listen(it.store.archive());
            let plan = archive.restore().from(Start::TimeNanos(time)).plan().await;
            let is_right = plan.is_ok_and(|plan| plan.first_seq.get() == before + 1);
            let is_warned = notices().contains("may begin too early or too late; --from-seq");
            let case = format!("{error_hours:?}, after record {before}: {}", notices());
            assert!(is_right || is_warned && before <= doubted, "{case}");
        }
    }
}

#[tokio::test]
async fn a_restore_finds_the_clock_of_records_that_the_log_has_freed() {
    let (mut it, times) = stepped([-1, 0, 0]).await;
    it.log.rotate().unwrap();
    set_clock(5, 1);
    it.add(1).await;
    it.free(6).await;
    set_clock(0, 1);
    it.add(1).await;
    assert_eq!(it.log.consumers().history().unwrap().wall_time_of(Seq::new(4), 1), None);
    set_clock(0, 2);
    let plan = it.store.archive().restore().to(Target::TimeNanos(times[3])).plan().await;
    assert_eq!(plan.unwrap().last_seq, Seq::new(4));
}

#[tokio::test]
async fn a_step_of_the_clock_neither_makes_a_lag_nor_hides_one() {
    for error_hours in [-24, 24] {
        let (it, _) = stepped([error_hours, 0, 0]).await;
        it.log.append("not archived").unwrap();
        SimClock { uptime: Duration::from_hours(2), boot: Some(1), ..SimClock::default() }.set();
        let status = it.store.archive().status().await.unwrap();
        let lag = status.lag_of(&it.log.consumers(), "archive").unwrap();
        drop(it.writer);
        let writer = start(&it.store, &it.log, "archive").await.unwrap();
        for age in [lag.age, writer.oldest_age().unwrap()] {
            assert_eq!(age.as_secs() / 3600, 2);
        }
    }
}

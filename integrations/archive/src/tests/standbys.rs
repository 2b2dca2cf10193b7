//! A standby that stops while it catches up knows how many records it lacks.

use ringwal::{Log, SimDisk};

use super::cases::start;
use super::sample::Sample;

/// Stops a standby at each request, after `prepare` has given it something to catch up with.
async fn stop_at_each_request(is_running: bool, prepare: impl AsyncFn(&mut Sample)) {
    let mut stopped_midway = 0;
    for request in support::rounds() {
        let mut it = Sample::empty().await;
        it.add(2).await;
        let disk = SimDisk::new(2);
        let open = || Log::builder("sim").segment_bytes(64 << 10).disk(&disk).replica().unwrap();
        let mut standby = it.store.archive().standby(open());
        standby.catch_up().await.unwrap();
        if !is_running {
            drop(standby);
            standby = it.store.archive().standby(open());
        }
        prepare(&mut it).await;
        let first = it.store.state().requests + 1 + request;
        it.store.state().outage = first..u64::MAX;
        let is_done = standby.catch_up().await.is_ok();
        drop(standby);

        let replica = open();
        let last_seq = replica.position().unwrap().seq().get();
        let lacking = it.records.len() as u64 - last_seq;
        // Before its first new record, it may not have learnt the end yet.
        if last_seq > 2 || replica.missing_records() > 0 {
            assert_eq!(replica.missing_records(), lacking, "request {request}");
            stopped_midway += u64::from(lacking > 0);
        }
        if is_done {
            assert_eq!(lacking, 0);
            break;
        }
    }
    assert!(stopped_midway > 0);
}

#[tokio::test(start_paused = true)]
async fn a_standby_notes_the_end_of_the_archive_before_it_applies_a_record() {
    for is_running in [false, true] {
        stop_at_each_request(is_running, async |it| it.add(3).await).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_note_covers_the_entries_after_a_restart_of_the_archiver() {
    let restart = async |it: &mut Sample| {
        it.add(2).await;
        let second = start(&it.store, &it.log, "second").await.unwrap();
        it.writer = second;
        it.add(2).await;
    };
    for is_running in [false, true] {
        stop_at_each_request(is_running, restart).await;
    }
}

#[tokio::test(start_paused = true)]
async fn records_that_a_cut_has_removed_are_not_missing() {
    let mut it = Sample::empty().await;
    it.add(1).await;
    let replica = Log::builder("sim").disk(&SimDisk::new(2)).replica().unwrap();
    let mut standby = it.store.archive().standby(replica);
    standby.catch_up().await.unwrap();
    it.add(4).await;
    standby.catch_up().await.unwrap();
    it.log.truncate_after(ringwal::Seq::new(2)).unwrap();
    it.add(1).await;
    assert_eq!(standby.catch_up().await.unwrap().get(), 3);
    assert_eq!(standby.into_replica().missing_records(), 0);
}

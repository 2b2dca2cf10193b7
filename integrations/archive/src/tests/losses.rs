//! The loss of one object costs at most the records in it and after it, and nothing if it had none.

use std::assert_matches;
use std::time::Duration;

use object_store::ObjectStoreExt;
use object_store::path::Path;
use ringwal::{Log, Seq, SimDisk};

use super::cases::start;
use super::faulty::Faulty;
use super::sample::{Records, Sample, objects, records_of};
use crate::store::LOG;
use crate::{Error, Target};

/// The first entry with records of which the object is the only copy.
async fn first_with_records(it: &Sample, path: &Path) -> Option<u64> {
    let (archive, loose) = (it.store.direct(), objects(&it.store, LOG).await);
    let number: u64 = path.filename()?.parse().ok()?;
    let has_records = |number: &u64| !it.store.state().entries[number].1.is_empty();
    match path.parts().nth(1)?.as_ref() {
        "log" => Some(number).filter(has_records),
        "pack" => {
            let is_only_here = |number: &u64| !loose.contains(&archive.path(LOG, *number));
            archive.entries_of(number).filter(is_only_here).find(has_records)
        }
        _ => None,
    }
}

/// Every command works as if nothing were lost.
async fn assert_unharmed(it: &Sample, store: &Faulty, expected: &Records) {
    let (archive, last_seq) = (store.direct(), Seq::new(it.records.len() as u64));
    let restore = archive.restore();
    for (seq, _) in expected {
        let plan = restore.clone().to(Target::Seq(Seq::new(*seq))).plan().await;
        let Some(plan) = plan.map(Some).or_else(pruned).unwrap() else { continue };
        let timed = restore.clone().to(Target::TimeNanos(plan.last_time_nanos));
        assert!(records_of(timed).await.unwrap().last() == it.records.get(*seq as usize - 1));
    }
    let replica = Log::builder("sim").disk(&SimDisk::new(2)).replica().unwrap();
    assert_eq!(archive.standby(replica).catch_up().await.unwrap(), last_seq);
    assert_eq!(archive.status().await.unwrap().last.seq(), last_seq);
    archive.pack().await.unwrap();
    archive.prune_before(u64::MAX, true, |_, _| ()).await.unwrap();
    assert_eq!(archive.fence().await.unwrap(), last_seq);
    assert!(records_of(restore).await.unwrap() == *expected);
}

/// The log had not freed its first records at such an early point, and the prune took them.
fn pruned<T>(error: Error) -> crate::Result<Option<T>> {
    if matches!(error, Error::NotRestorable { .. }) { Ok(None) } else { Err(error) }
}

async fn assert_every_loss_is_contained(it: &Sample) {
    let (expected, newest) = (it.retained(), objects(&it.store, LOG).await.pop().unwrap());
    for path in objects(&it.store, "").await {
        let intact = it.store.memory.get(&path).await.unwrap().bytes().await.unwrap();
        let lost_entry = first_with_records(it, &path).await;
        for damaged in [None, Some(Vec::new()), Some(vec![0x55; intact.len()])] {
            println!("{path}: {:?} bytes", damaged.as_ref().map(Vec::len));
            let store = it.store.fork();
            match damaged {
                Some(bytes) => drop(store.memory.put(&path, bytes.into()).await.unwrap()),
                None => store.memory.delete(&path).await.unwrap(),
            }
            let restore = store.direct().restore();
            store.direct().verify(|_, _| ()).await.unwrap();
            let (records, entry) = match records_of(restore.clone()).await {
                Ok(records) if records == expected && lost_entry.is_none() => {
                    assert_unharmed(it, &store, &expected).await;
                    continue;
                }
                // Its records were freed, or removed by the truncation.
                Ok(records) if records == expected => continue,
                Ok(records) if path == newest => (records, lost_entry.unwrap()),
                Err(error @ Error::Damaged { entry, .. }) => {
                    assert!(error.to_string().contains(&format!("--last-entry {}", entry - 1)));
                    let rest = records_of(restore.last_entry(entry - 1)).await;
                    // Only a prune can have taken what is needed for so early an end.
                    if rest.is_err() && store.direct().floor().await.unwrap() > 1 {
                        continue;
                    }
                    (rest.unwrap(), lost_entry.unwrap())
                }
                other => panic!("{:?}", other.map(|it| it.len())),
            };
            let before = it.store.state().entries[&entry].0.after.seq().get();
            assert_eq!(records.last().map_or(0, |it| it.0), before);
        }
    }
}

#[tokio::test]
async fn losing_any_object_costs_at_most_its_records_and_the_later_ones() {
    let it = Sample::new().await;
    assert_every_loss_is_contained(&it).await;
    it.store.archive().pack().await.unwrap();
    assert_every_loss_is_contained(&it).await;
    it.store.direct().prune_before(u64::MAX, true, |_, _| ()).await.unwrap();
    assert_every_loss_is_contained(&it).await;
}

#[tokio::test]
async fn the_only_floor_of_an_earlier_release_and_the_newest_point_can_be_lost() {
    let mut it = Sample::empty().await;
    it.add(60).await;
    it.log.rotate().unwrap();
    it.add(2).await;
    it.free(60).await;
    it.store.direct().prune_before(u64::MAX, true, |_, _| ()).await.unwrap();
    let point = vec![it.store.direct().path(LOG, it.writer.head.number)];
    for lost in [objects(&it.store, "floor").await, point] {
        let archive = it.store.fork().direct();
        archive.delete(lost).await.unwrap();
        assert!(records_of(archive.restore()).await.unwrap() == it.retained());
    }
}

#[tokio::test]
async fn an_earlier_timeline_does_not_end_silently_before_a_lost_entry() {
    let it = Sample::new().await;
    let (archive, lost) = (it.store.direct(), it.writer.head.timeline_entry - 1);
    archive.delete([archive.path(LOG, lost)]).await.unwrap();
    let planned = archive.restore().timeline(1).plan().await;
    assert_matches!(planned, Err(Error::Damaged { entry, .. }) if entry == lost);
}

#[tokio::test(start_paused = true)]
async fn an_archiver_continues_after_the_loss_of_any_object_without_records() {
    let paths = ["a/format".into(), Faulty::new(0).direct().path(LOG, 1)];
    for (path, restarts) in paths.iter().flat_map(|path| [(path, false), (path, true)]) {
        let mut it = Sample::empty().await;
        it.add(2).await;
        it.store.memory.delete(path).await.unwrap();
        tokio::time::advance(Duration::from_secs(1)).await;
        if restarts {
            drop(it.writer);
            it.writer = start(&it.store, &it.log, "archive").await.unwrap();
        }
        it.add(1).await;
        assert_eq!(objects(&it.store, "format").await.len(), 1);
        assert!(records_of(it.store.direct().restore()).await.unwrap() == it.records);
    }
}

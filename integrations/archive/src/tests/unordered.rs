//! Archives of imported logs, whose times can be in any order.

use std::time::Duration;

use ringwal::{Log, Seq};

use super::cases::{start, upload};
use super::faulty::Faulty;
use super::sample::records_of;
use crate::begin::wall_nanos;
use crate::{Error, Target};

const HOUR_NANOS: i64 = 3_600_000_000_000;

/// Imports one record for each time, and archives two in each entry.
async fn archived(dir: &tempfile::TempDir, times: &[u64]) -> (Faulty, Log) {
    let dir = dir.path().join("log");
    let mut log = Log::builder(&dir).segment_bytes(100).rebuild(Seq::FIRST).unwrap();
    for &time in times {
        log.push(time, ["imported"]).unwrap();
    }
    log.finish().unwrap();
    let (store, log) = (Faulty::new(0), Log::open(&dir).unwrap());
    let mut writer = start(&store, &log, "archive").await.unwrap();
    for _ in times {
        writer.read(Duration::ZERO).unwrap();
        if writer.has_work() {
            writer.upload().await.unwrap();
        }
    }
    assert_eq!(writer.head.last.seq(), log.durable_seq());
    (store, log)
}

async fn last_seq_at(store: &Faulty, time: u64) -> crate::Result<u64> {
    Ok(store.archive().restore().to(Target::TimeNanos(time)).plan().await?.last_seq.get())
}

#[tokio::test]
async fn a_restore_ends_before_the_first_later_batch_and_a_prune_keeps_them_all() {
    let now = wall_nanos();
    let at = |hours: i64| now.strict_add_signed(hours * HOUR_NANOS);
    let dir = tempfile::tempdir().unwrap();
    let (store, log) = archived(&dir, &[-9, -5, -8, -7, 3, -6].map(at)).await;
    let ends = [(-9, 1), (-7, 1), (-6, 1), (-5, 4), (-1, 4)];
    for (hours, last_seq) in ends {
        assert_eq!(last_seq_at(&store, at(hours)).await.unwrap(), last_seq, "{hours}");
    }
    assert!(matches!(last_seq_at(&store, at(4)).await, Err(Error::NotRestorable { .. })));

    // The import precedes the log's own records, although one of its times is still to come.
    let own = [log.append("own").unwrap(), log.append("own").unwrap()];
    upload(&mut start(&store, &log, "archive").await.unwrap()).await.unwrap();
    let time = log.consumers().position(own[0]).unwrap().unwrap().time_nanos();
    assert_eq!(last_seq_at(&store, time).await.unwrap(), own[0].get());
    for (hours, last_seq) in ends {
        assert_eq!(last_seq_at(&store, at(hours)).await.unwrap(), last_seq, "{hours}");
    }

    log.checkpoint_and_truncate(own[1], "").unwrap();
    upload(&mut start(&store, &log, "archive").await.unwrap()).await.unwrap();
    let pruned = store.archive().prune(Duration::from_hours(1), true, |_, _| ()).await.unwrap();
    assert_eq!(pruned.entries, 0);
    let restore = store.archive().restore().to(Target::Seq(own[0]));
    assert_eq!(records_of(restore).await.unwrap().len(), 7);
}

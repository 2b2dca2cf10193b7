//! Named consumers on a real disk: delivery, limits, histories that differ, and bad input.

use std::assert_matches;
use std::fs;
use std::path::Path;
use std::time::Duration;

use ringwal::replication::ShardId;
use ringwal::{
    BackendKind, Batch, Builder, Consumer, ConsumerError, ConsumerOptions, Error, Log, Position,
    Seq, TailFrom,
};
use support::executor::{block_on, poll_and_drop};

fn builder(dir: &Path) -> Builder {
    Log::builder(dir).backend(BackendKind::Std).segment_bytes(4096)
}

/// Appends records that each fill a segment.
fn append(log: &Log, count: u8) {
    (0..count).for_each(|n| assert!(log.append([n; 3000]).is_ok()));
}

/// Reads `count` records, and commits the last.
fn consume(consumer: &mut Consumer, count: usize) -> Position {
    let position = consumer.by_ref().take(count).last().unwrap().unwrap().position();
    consumer.commit(position).unwrap();
    position
}

/// Frees all that the consumers allow. Returns the first record that is left.
fn free_all(log: &Log) -> u64 {
    log.rotate().unwrap();
    log.truncate_before(log.durable_seq().next()).unwrap().first_seq.get()
}

#[track_caller]
fn problem<T: std::fmt::Debug>(outcome: ringwal::Result<T>) -> ConsumerError {
    match outcome {
        Err(Error::Consumer(problem)) => problem,
        other => panic!("{other:?}"),
    }
}

fn lost(name: &str, first: u64, last: u64) -> ConsumerError {
    ConsumerError::Lost { name: name.into(), first_seq: Seq::new(first), last_seq: Seq::new(last) }
}

#[test]
fn truncation_follows_the_slowest_consumer_of_its_own_shard() {
    let dir = tempfile::tempdir().unwrap();
    let shard = builder(dir.path()).shard(ShardId::new(7));
    let log = shard.clone().open().unwrap();
    let (mut near, mut far) = (log.consumer("near").unwrap(), shard.consumer("far").unwrap());
    let other = builder(dir.path()).open().unwrap();
    append(&log, 6);
    append(&other, 2);
    consume(&mut near, 4);
    consume(&mut far, 2);
    let freed = log.checkpoint_and_truncate(Seq::new(5), "").unwrap();
    assert_eq!((freed.first_seq.get(), free_all(&other)), (3, 3));
    assert!(freed.held_segments >= 2, "{freed:?}");
    assert!(matches!(problem(log.restart_at(Seq::new(9), "")), ConsumerError::Behind { .. }));
    drop(far);
    log.consumers().remove("far").unwrap();
    assert_eq!(free_all(&log), 5);
    consume(&mut near, 2);
    log.restart_at(Seq::new(9), "").unwrap();
    assert_eq!(problem(near.next().unwrap()), lost("near", 7, 8));
}

#[test]
fn a_task_reads_whole_batches_and_commits_after_the_log_is_closed() {
    let dir = tempfile::tempdir().unwrap();
    let log = builder(dir.path()).open().unwrap();
    let mut consumer = log.consumer("task").unwrap();
    let task = async move {
        let (mut sizes, mut ends) = (Vec::new(), Vec::new());
        while let Some(batch) = consumer.next_batch_async().await.unwrap() {
            sizes.push(batch.len());
            ends.push(batch[batch.len() - 1].position());
        }
        poll_and_drop(consumer.commit_async(ends[0]), 1);
        consumer.commit_async(ends[1]).await.unwrap();
        assert!(matches!(consumer.commit(ends[0]), Err(Error::OutOfRange { .. })));
        sizes
    };
    let task = std::thread::spawn(|| block_on(task));
    for size in [3, 1, 2] {
        let mut batch = Batch::new();
        (0..size).for_each(|n| _ = batch.push([n]).unwrap());
        log.append(&batch).unwrap();
    }
    drop(log);
    assert_eq!(task.join().unwrap(), [3, 1, 2]);
    let listed = builder(dir.path()).consumers().list().unwrap();
    assert_eq!((listed[0].committed.unwrap().seq().get(), listed[0].lag_records), (4, 2));
}

#[test]
fn a_consumer_over_a_limit_is_told_what_it_missed_until_it_is_reset() {
    let none = ConsumerOptions::new();
    for options in [none.lag_bytes_max(Some(10_000)), none.idle_max(Some(Duration::ZERO))] {
        let dir = tempfile::tempdir().unwrap();
        let log = builder(dir.path()).open().unwrap();
        append(&log, 1);
        consume(&mut log.consumers().open_with("slow", options).unwrap(), 1);
        // Opening without options keeps the stored limits.
        let mut slow = log.consumer("slow").unwrap();
        append(&log, 5);
        assert_eq!(free_all(&log), 7);
        assert_eq!(problem(slow.next().unwrap()), lost("slow", 2, 6));
        drop(slow);
        assert_eq!(problem(log.consumer("slow")), lost("slow", 2, 6));
        assert_eq!(log.consumers().reset("slow", TailFrom::First).unwrap(), Seq::new(7));
        assert_eq!(log.consumer("slow").unwrap().next_seq(), Seq::new(7));
    }
}

#[test]
fn a_log_restored_from_a_backup_says_where_the_histories_differ() {
    let parent = tempfile::tempdir().unwrap();
    let (dir, copy) = (parent.path().join("log"), parent.path().join("copy"));
    let log = builder(&dir).open().unwrap();
    append(&log, 3);
    let mut billing = log.consumer("billing").unwrap();
    let common = consume(&mut billing, 2);
    log.backup_to(&copy).unwrap();
    append(&log, 2);
    let position = Position::from_bytes(consume(&mut billing, 3).to_bytes());
    assert_eq!(builder(&copy).consumers().list().unwrap()[0].committed, Some(common));
    let cursor = "consumer-billing.cursor";
    fs::copy(dir.join(cursor), copy.join(cursor)).unwrap();
    let restored = builder(&copy).open().unwrap();
    assert_eq!(restored.tail_after(common).unwrap().next_seq(), Seq::new(3));
    // First the log is too short. Then it has equal bytes under the same numbers.
    for count in [0, 2] {
        append(&restored, count);
        let error = restored.consumer("billing").unwrap_err();
        assert!(error.to_string().contains("differ from record 4 on"), "{error}");
        // A position alone does not say which of the log's pasts it is from.
        let error = builder(&copy).tail_after(position).unwrap_err();
        assert_matches!(error, Error::Unmatched { consumer: None, .. });
    }
    assert_eq!(free_all(&restored), 4, "the records that it has never seen stay");
    let error = restored.consumer("billing").unwrap_err();
    assert!(error.to_string().contains("differ from record 4 on"), "{error}");
}

#[test]
fn a_bad_name_or_start_and_a_second_owner_change_nothing() {
    let dir = tempfile::tempdir().unwrap();
    assert!(matches!(builder(dir.path()).consumer("a"), Err(Error::NotALog { .. })));
    assert!(support::files(dir.path()).is_empty());
    let log = builder(dir.path()).open().unwrap();
    for name in ["", "../state", "a/b", "Billing", ".a", "-a", "a b", "é", "a\0", &"a".repeat(65)]
    {
        assert!(matches!(problem(log.consumer(name)), ConsumerError::InvalidName { .. }));
    }
    let ahead = log.consumers().open_with("a", ConsumerOptions::new().start(Seq::new(2)));
    assert!(matches!(ahead, Err(Error::OutOfRange { .. })));
    assert!(matches!(problem(log.consumers().remove("a")), ConsumerError::NotFound { .. }));
    assert!(!support::files(dir.path()).iter().any(|name| name.starts_with("consumer")));

    let _owner = log.consumer("a").unwrap();
    let is_in_use = |problem| matches!(problem, ConsumerError::InUse { .. });
    assert!(is_in_use(problem(builder(dir.path()).consumer("a"))));
    assert!(is_in_use(problem(log.consumers().reset("a", TailFrom::END))));
    if cfg!(unix) {
        fs::remove_file(dir.path().join("consumer-a.lock")).unwrap();
        assert!(is_in_use(problem(log.consumers().remove("a"))));
    }
    let cursor = fs::read(dir.path().join("consumer-a.cursor")).unwrap();
    for n in 1..256 {
        fs::write(dir.path().join(format!("consumer-{n}.cursor")), &cursor).unwrap();
    }
    assert_eq!(problem(log.consumer("b")), ConsumerError::TooMany { limit: 256 });
}

#[test]
fn a_cursor_that_names_no_record_does_not_resume_in_an_unrelated_history() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let logs = dirs.each_ref().map(|dir| builder(dir.path()).open().unwrap());
    logs.iter().for_each(|log| append(log, 4));
    logs[0].truncate_before(Seq::new(3)).unwrap();
    drop(logs[0].consumer("a").unwrap());
    let [from, to] = dirs.each_ref().map(|dir| dir.path().join("consumer-a.cursor"));
    fs::copy(from, to).unwrap();
    assert!(matches!(logs[1].consumer("a"), Err(Error::Unmatched { .. })));
}

#[test]
fn a_damaged_cursor_file_keeps_every_record_until_the_consumer_is_reset() {
    let dir = tempfile::tempdir().unwrap();
    let log = builder(dir.path()).open().unwrap();
    append(&log, 4);
    let position = consume(&mut log.consumer("billing").unwrap(), 2);
    let path = dir.path().join("consumer-billing.cursor");
    let intact = fs::read(&path).unwrap();
    let damage = |offsets: &[usize]| {
        let mut bytes = intact.clone();
        offsets.iter().for_each(|&at| bytes[at] ^= 1);
        fs::write(&path, bytes).unwrap();
    };
    for at in [16, 4096 + 16] {
        damage(&[at]);
        assert_eq!(log.consumer("billing").unwrap().committed(), position);
    }
    damage(&[16, 4096 + 16]);
    assert!(matches!(problem(log.consumer("billing")), ConsumerError::Damaged { .. }));
    fs::write(&path, "").unwrap();
    assert!(matches!(problem(log.consumer("billing")), ConsumerError::Damaged { .. }));
    assert_eq!(free_all(&log), 1);
    log.consumers().reset("billing", Seq::new(2)).unwrap();
    assert_eq!((free_all(&log), log.consumer("billing").unwrap().next_seq().get()), (2, 2));
}

#[test]
fn a_consumer_that_is_created_during_truncations_starts_at_a_record_that_stays() {
    let dir = tempfile::tempdir().unwrap();
    let log = builder(dir.path()).open().unwrap();
    std::thread::scope(|scope| {
        let creator = scope.spawn(|| {
            for consumers in
                [log.consumers(), builder(dir.path()).consumers()].iter().cycle().take(30)
            {
                let next = consumers.open("new").unwrap().next_seq();
                assert!(log.truncate_before(next).unwrap().first_seq <= next);
                consumers.remove("new").unwrap();
            }
        });
        let deadline = support::Deadline::start();
        while !creator.is_finished() {
            deadline.check();
            append(&log, 1);
            log.truncate_before(log.durable_seq()).unwrap();
        }
    });
}

#[cfg(feature = "metrics")]
#[test]
fn the_gauges_follow_a_dead_consumer_that_another_handle_created() {
    let Some(dir) = support::subprocess::own_dir() else {
        let name = "consumers::the_gauges_follow_a_dead_consumer_that_another_handle_created";
        return support::subprocess::run(name, &tempfile::tempdir().unwrap(), None, &[]);
    };
    let recorder =
        metrics_exporter_prometheus::PrometheusBuilder::new().install_recorder().unwrap();
    let wait_for = |expected: [(&str, u64); 2]| {
        let has = |(gauge, value): &(&str, u64)| {
            let (start, end) =
                (format!("ringwal_consumer_{gauge}{{"), format!("\"dead\"}} {value}"));
            recorder.render().lines().any(|it| it.starts_with(&start) && it.ends_with(&end))
        };
        support::poll_until(|| expected.iter().all(has));
    };
    let log = builder(&dir).open().unwrap();
    let options = ConsumerOptions::new().lag_bytes_max(Some(10_000));
    drop(builder(&dir).consumers().open_with("dead", options).unwrap());
    append(&log, 2);
    log.rotate().unwrap();
    wait_for([("lag_records", 2), ("lag_bytes", log.segments().iter().map(|it| it.bytes).sum())]);
    append(&log, 3);
    free_all(&log);
    wait_for([("lag_records", 5), ("lost", 1)]);
    log.consumers().remove("dead").unwrap();
    wait_for([("lag_records", 0), ("lost", 0)]);
}

#[cfg(all(feature = "metrics", unix))]
#[test]
fn the_end_of_a_log_clears_every_gauge_of_an_alert_except_that_of_a_failure() {
    let Some(parent) = support::subprocess::own_dir() else {
        let name =
            "consumers::the_end_of_a_log_clears_every_gauge_of_an_alert_except_that_of_a_failure";
        return support::subprocess::run(name, &tempfile::tempdir().unwrap(), None, &[]);
    };
    let recorder =
        metrics_exporter_prometheus::PrometheusBuilder::new().install_recorder().unwrap();
    let alerts = include_str!("../../examples/prometheus-alerts.yml");
    for ending in ["close", "drop", "failure"] {
        let dir = parent.join(ending);
        let raised = || -> Vec<String> {
            let scraped = recorder.render();
            let is_raised =
                |line: &&str| line.contains(&format!("{ending}\"")) && !line.ends_with(" 0");
            let names = scraped.lines().filter(is_raised).map(|it| it.split('{').next().unwrap());
            let has_alert = |name: &str| alerts.split_whitespace().any(|word| word == name);
            let is_wanted = |name: &&str| name.contains("consumer") || has_alert(name);
            names.filter(is_wanted).map(str::to_owned).collect()
        };
        let log = builder(&dir).open().unwrap();
        let options = ConsumerOptions::new().lag_bytes_max(Some(1000));
        drop(log.consumers().open_with("dead", options).unwrap());
        append(&log, 2);
        free_all(&log);
        append(&log, 1);
        support::poll_until(|| raised().len() == 4);
        match ending {
            "close" => log.close().unwrap(),
            "drop" => drop(log),
            _ => {
                fs::remove_file(support::segments(&dir).pop().unwrap()).unwrap();
                support::poll_until(|| raised().len() == 5);
                assert!(log.close().is_err());
                assert_eq!(raised(), ["ringwal_poisoned"]);
                assert!(builder(&dir).open().is_err());
                assert_eq!(raised(), ["ringwal_poisoned"], "the log has not been opened again");
                fs::remove_dir_all(&dir).unwrap();
                builder(&dir).open().unwrap().close().unwrap();
            }
        }
        assert_eq!(raised(), [""; 0], "{ending}");
    }
}

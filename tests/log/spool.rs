//! A retention that refuses appends at its byte limit.

use std::assert_matches;
use std::fs;
use std::path::Path;
use std::time::Duration;

use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{
    BackendKind, Batch, Builder, Consumer, ConsumerOptions, Durability, Error, Log, Result,
    Retention, Seq, TailFrom,
};
use support::executor::block_on;
use support::{disk_bytes, files, poll_until};

const LIMIT: u64 = 2 << 20;
/// It fills most of a segment.
const RECORD: &[u8] = &[7; 100_000];
/// More of those records than the limit holds.
const TOO_MANY: usize = 30;

fn retention() -> Retention {
    Retention::spool(LIMIT)
}

fn builder(dir: &Path) -> Builder {
    Log::builder(dir).retention(retention())
}

#[track_caller]
fn assert_full<T>(result: Result<T>, advice: &str) {
    let error = result.err().expect("the log is full");
    assert_matches!(error, Error::LogFull { limit: LIMIT, .. });
    assert!(error.is_out_of_space() && error.to_string().contains(advice), "{error}");
}

/// Appends until the log refuses, and checks that it has kept its limit and its records.
#[track_caller]
fn fill(log: &Log, advice: &str) {
    assert_full((0..TOO_MANY).try_for_each(|_| log.append(RECORD).map(drop)), advice);
    assert!(disk_bytes(log.dir()) <= LIMIT);
}

fn catch_up(log: &Log, consumer: &mut Consumer) {
    let waiting = log.flush().unwrap().next().get() - consumer.next_seq().get();
    if let Some(last) = consumer.take(waiting as usize).map(Result::unwrap).last() {
        consumer.commit(last.position()).unwrap();
    }
}

/// Repeats a call that does not wait until the log has decided.
fn decided<T>(mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let mut result = Err(Error::QueueFull);
    poll_until(|| {
        result = attempt();
        !matches!(result, Err(Error::QueueFull))
    });
    result
}

#[test]
fn every_form_of_append_is_refused_until_the_consumer_commits() {
    type Append = fn(&Log) -> Result<Seq>;
    let forms: [Append; 8] = [
        |log| log.append(RECORD),
        |log| log.submit(RECORD)?.wait(),
        |log| decided(|| log.try_submit(RECORD))?.wait(),
        |log| block_on(log.append_async(RECORD)),
        |log| block_on(log.submit_async(RECORD))?.wait(),
        |log| block_on(log.reserve(RECORD.len()))?.submit(RECORD)?.wait(),
        |log| log.append(vec![7; 500_000]),
        |log| {
            let mut batch = Batch::new();
            batch.push(RECORD)?;
            batch.push(RECORD)?;
            log.append(&batch)
        },
    ];
    // With the smaller batch size, every record takes the path of large ones.
    for (backend, batch_bytes) in [(BackendKind::Auto, 1 << 20), (BackendKind::Std, 4096)] {
        for (form, append) in forms.into_iter().enumerate() {
            let dir = tempfile::tempdir().unwrap();
            let log = builder(dir.path()).backend(backend).batch_bytes(batch_bytes).open().unwrap();
            let mut consumer = log.consumer("slow").unwrap();
            fill(&log, "consumer slow has not committed");
            let last = log.appended_seq();
            assert!(last.get() >= 10, "most of the limit holds records");
            assert_full(append(&log), "consumer slow has not committed");
            assert_eq!((log.first_seq(), log.appended_seq()), (Seq::FIRST, last));
            catch_up(&log, &mut consumer);
            if form == 2 {
                // `try_submit` may still report the check that its previous call has started.
                poll_until(|| append(&log).is_ok());
            } else {
                assert!(append(&log).unwrap() > last);
            }
            assert!(disk_bytes(dir.path()) <= LIMIT);
            assert_eq!(log.metrics().spares_refused, 0, "the disk was never full");
        }
    }
}

#[test]
fn a_permit_keeps_its_space_while_the_log_fills_up() {
    let dir = tempfile::tempdir().unwrap();
    let log = builder(dir.path()).open().unwrap();
    let permit = block_on(log.reserve(100)).unwrap();
    assert_full((0..1000).try_for_each(|_| log.append("small").map(drop)), "no consumer");
    permit.submit("reserved").unwrap().wait().unwrap();
    assert!(disk_bytes(dir.path()) <= LIMIT);
}

#[test]
fn no_limit_of_the_consumer_and_no_age_frees_an_uncommitted_record() {
    let dir = tempfile::tempdir().unwrap();
    let log = builder(dir.path()).retention(retention().age(Duration::ZERO)).open().unwrap();
    let options = ConsumerOptions::new().lag_bytes_max(Some(0)).idle_max(Some(Duration::ZERO));
    let mut consumer = log.consumers().open_with("slow", options).unwrap();
    fill(&log, "consumer slow");
    assert_eq!(log.apply_retention().unwrap().first_seq, Seq::FIRST);
    assert_eq!(log.truncate_before(log.durable_seq()).unwrap().first_seq, Seq::FIRST);
    for consumers in [log.consumers(), Log::builder(dir.path()).consumers()] {
        let info = &consumers.list().unwrap()[0];
        assert_eq!((info.lag_bytes_max, info.idle_max), (None, None));
        assert!((0.75..=1.0).contains(&info.limit_used), "{info:?}");
    }
    let third = consumer.nth(2).unwrap().unwrap();
    consumer.commit(third.position()).unwrap();
    assert_eq!(log.apply_retention().unwrap().first_seq, Seq::new(4));
}

#[test]
fn the_limits_of_consumers_apply_again_only_under_another_retention() {
    let dir = tempfile::tempdir().unwrap();
    let log = builder(dir.path()).open().unwrap();
    log.consumers().open_with("slow", ConsumerOptions::new().lag_bytes_max(Some(0))).unwrap();
    fill(&log, "consumer slow");
    drop(log);
    let freed = |builder: Builder| builder.open().unwrap().truncate_before(Seq::new(5)).unwrap();
    assert_eq!(freed(Log::builder(dir.path())).segments, 0);
    let dropping = builder(dir.path()).retention(retention().refuse_when_full(false));
    assert_eq!(freed(dropping).first_seq, Seq::new(5));

    // The consumer is lost now, and has committed none of the remaining records.
    let log = builder(dir.path()).open().unwrap();
    fill(&log, "reset or remove it");
    assert_eq!(log.first_seq(), Seq::new(5));
    log.consumers().reset("slow", TailFrom::END).unwrap();
    log.append(RECORD).unwrap();
}

#[test]
fn a_damaged_cursor_holds_every_record_until_it_is_removed() {
    let dir = tempfile::tempdir().unwrap();
    let log = builder(dir.path()).open().unwrap();
    let mut healthy = log.consumer("healthy").unwrap();
    drop(log.consumer("damaged").unwrap());
    fs::write(dir.path().join("consumer-damaged.cursor"), "garbage").unwrap();
    fill(&log, "consumer damaged");
    catch_up(&log, &mut healthy);
    assert_full(log.append(RECORD), "consumer damaged");
    log.consumers().remove("damaged").unwrap();
    log.append(RECORD).unwrap();
}

#[test]
fn without_a_consumer_nothing_is_freed_beyond_the_checkpoint() {
    let dir = tempfile::tempdir().unwrap();
    let log = builder(dir.path()).open().unwrap();
    fill(&log, "it has no consumer; create one");
    log.checkpoint(Seq::new(2), "").unwrap();
    fill(&log, "it has no consumer");
    assert_eq!(log.first_seq(), Seq::new(3));
    catch_up(&log, &mut log.consumer("late").unwrap());
    log.append(RECORD).unwrap();
}

#[test]
fn the_checkpoint_holds_records_like_a_consumer() {
    let dir = tempfile::tempdir().unwrap();
    let log = builder(dir.path()).retention(retention().beyond_checkpoint(false)).open().unwrap();
    let mut consumer = log.consumer("fast").unwrap();
    fill(&log, "set a later one");
    catch_up(&log, &mut consumer);
    assert_full(log.append(RECORD), "no checkpoint covers");
    log.checkpoint(log.durable_seq(), "").unwrap();
    log.append(RECORD).unwrap();
}

#[test]
fn restarts_and_crashes_at_the_limit_do_not_grow_the_log() {
    let rounds: u64 = support::short_or_full(50, 60);
    let root = tempfile::tempdir().unwrap();
    let mut dir = root.path().join("0");
    drop(builder(&dir).open().unwrap().consumer("slow").unwrap());
    let mut refusals = 0;
    for round in 1..=rounds {
        let log = builder(&dir).open().unwrap();
        assert!(disk_bytes(&dir) <= LIMIT);
        let appended = log.append(&RECORD[..50_000]);
        assert!(disk_bytes(&dir) <= LIMIT);
        if appended.is_err() {
            assert_full(appended, "consumer slow");
            refusals += 1;
        }
        // A copy of the open log is what a kill would leave, with an untrimmed last segment.
        if round % 2 == 0 {
            let copy = root.path().join(round.to_string());
            fs::create_dir(&copy).unwrap();
            for name in files(&dir).iter().filter(|name| !name.contains("lock")) {
                fs::copy(dir.join(name), copy.join(name)).unwrap();
            }
            dir = copy;
        }
    }
    assert!(refusals > 5);
    let log = builder(&dir).open().unwrap();
    assert_eq!((log.first_seq(), log.durable_seq().get()), (Seq::FIRST, rounds - refusals));
    catch_up(&log, &mut log.consumer("slow").unwrap());
    log.append(RECORD).unwrap();
}

#[test]
fn records_of_over_half_the_limit_take_turns() {
    let dir = tempfile::tempdir().unwrap();
    let log = builder(dir.path()).open().unwrap();
    let mut consumer = log.consumer("slow").unwrap();
    let large = vec![7; LIMIT as usize * 6 / 10];
    for _ in 0..3 {
        log.append(&large).unwrap();
        assert_full(log.append(&large), "consumer slow");
        assert!(disk_bytes(dir.path()) <= LIMIT);
        catch_up(&log, &mut consumer);
    }
}

#[test]
fn a_record_that_can_never_fit_frees_nothing_and_stops_no_other() {
    let dir = tempfile::tempdir().unwrap();
    let log = builder(dir.path()).spare_segments(0).open().unwrap();
    let mut consumer = log.consumer("fast").unwrap();
    for _ in 0..5 {
        let refused = log.append(vec![7; LIMIT as usize]).unwrap_err();
        assert_matches!(refused, Error::RecordTooLarge { limit: ..LIMIT, .. });
        log.append(RECORD).unwrap();
        catch_up(&log, &mut consumer);
    }
    assert_eq!(log.first_seq(), Seq::FIRST);
    drop((consumer, log));
    let log = builder(dir.path()).retention(retention().bytes(2 * LIMIT)).open().unwrap();
    log.append(vec![7; LIMIT as usize]).unwrap();
}

#[test]
fn only_a_record_that_can_never_fit_is_told_so_whatever_else_fills_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let log = builder(dir.path()).open().unwrap();
    let mut consumer = log.consumer("slow").unwrap();
    let huge = vec![7; LIMIT as usize];
    let is_too_large = |error: Error| matches!(error, Error::RecordTooLarge { .. });
    assert!(log.append(&huge).is_err_and(is_too_large));
    fill(&log, "consumer slow");
    assert!(block_on(log.append_async(&huge)).is_err_and(is_too_large));
    assert!(block_on(log.submit_async(&huge)).is_err_and(is_too_large));
    assert!(block_on(log.reserve(huge.len())).is_err_and(is_too_large));
    assert!(decided(|| log.try_submit(&huge)).is_err_and(is_too_large));
    // This call takes the refusal of the spare that the last one has asked for.
    assert_full(decided(|| log.try_submit(RECORD)), "consumer slow");
    // No size is left that is refused forever without being told.
    for percent in (84..100).step_by(3) {
        catch_up(&log, &mut consumer);
        poll_until(|| match log.append(&huge[..huge.len() * percent / 100]) {
            Ok(_) => true,
            Err(error) => is_too_large(error),
        });
    }
    drop((consumer, log));
    let log = builder(dir.path()).record_bytes_max(huge.len() / 2).open().unwrap();
    assert!(matches!(log.append(&huge), Err(Error::RecordTooLarge { .. })));
}

// Checks promise 32.
#[test]
fn the_limit_holds_and_no_record_is_missed_while_producers_outrun_the_consumer() {
    let records: u64 = support::short_or_full(20, 150);
    for (backend, spares) in [(BackendKind::Auto, 1), (BackendKind::Std, 0), (BackendKind::Std, 4)]
    {
        let dir = tempfile::tempdir().unwrap();
        let builder = builder(dir.path()).backend(backend).spare_segments(spares);
        let log = builder.durability(Durability::Written).open().unwrap();
        let options = ConsumerOptions::new().lag_bytes_max(Some(0));
        let mut consumer = log.consumers().open_with("slow", options).unwrap();
        let is_taken = |bytes| match log.append(vec![7; bytes]) {
            Err(Error::LogFull { .. }) => false,
            appended => appended.map(|_| true).unwrap(),
        };
        std::thread::scope(|scope| {
            for bytes in [100, 20_000, 150_000] {
                scope.spawn(move || (0..records).for_each(|_| poll_until(|| is_taken(bytes))));
            }
            for seq in 1..=3 * records {
                let record = consumer.next().unwrap().unwrap();
                assert_eq!(record.seq().get(), seq);
                assert!(disk_bytes(dir.path()) <= LIMIT);
                consumer.commit(record.position()).unwrap();
            }
        });
    }
}

#[test]
fn a_refused_event_is_no_duplicate_later() {
    let dir = tempfile::tempdir().unwrap();
    let config = WalConfig { dir: dir.path().to_path_buf(), ..WalConfig::default() };
    let retention = retention().beyond_checkpoint(false);
    let (wal, _, _) = WalHandle::builder(config).retention(retention).open().unwrap();
    let event =
        |entity_id| SignalEvent { entity_id, signal_type: 0, weight: 1.0, timestamp_nanos: 5 };
    let refused = (1..1000).find(|&id| wal.append(event(id)).is_err()).unwrap();
    assert_full(wal.append(event(refused)), "checkpoint");
    assert_full(decided(|| wal.try_submit(event(refused))), "checkpoint");
    assert_full(block_on(wal.append_async(event(refused))), "checkpoint");
    assert!(disk_bytes(wal.log_dir()) <= LIMIT);
    wal.checkpoint(refused - 1).unwrap();
    assert_eq!(wal.append(event(refused)).unwrap(), refused);
}

#[test]
fn the_option_needs_a_byte_limit() {
    let dir = tempfile::tempdir().unwrap();
    let retention = Retention::new().age(Duration::from_hours(1)).refuse_when_full(true);
    let error = Log::builder(dir.path()).retention(retention).open().unwrap_err();
    assert!(error.to_string().contains("expected a byte limit"), "{error}");
    assert!(files(dir.path()).is_empty());
}

#[cfg(feature = "sim")]
#[test]
fn a_simulated_log_refuses_appends_until_retention_is_applied() {
    let disk = ringwal::SimDisk::new(1);
    let log = builder(Path::new("sim")).disk(&disk).open().unwrap();
    let append_many = || (0..TOO_MANY).try_for_each(|_| log.append(RECORD).map(drop));
    assert_full(append_many(), "call apply_retention");
    log.checkpoint(log.durable_seq(), "").unwrap();
    log.apply_retention().unwrap();
    log.append(RECORD).unwrap();
}

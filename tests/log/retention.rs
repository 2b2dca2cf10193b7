//! Retention on a real disk, with its background thread.

use std::path::Path;
use std::time::Duration;

use ringwal::{BackendKind, Durability, Error, Kind, Log, Retention, Seq};
use support::{disk_bytes, poll_until};

const LIMIT: u64 = Retention::BYTES_MIN;

fn open(dir: &Path, retention: Retention) -> Log {
    Log::builder(dir).backend(BackendKind::Std).retention(retention).open().unwrap()
}

#[test]
fn the_byte_limit_holds_while_appends_run_at_full_speed() {
    let count: u64 = support::short_or_full(2500, 4000);
    for (backend, spares) in [(BackendKind::Auto, 1), (BackendKind::Std, 0), (BackendKind::Std, 4)]
    {
        let dir = tempfile::tempdir().unwrap();
        let retention = Retention::new().bytes(LIMIT).beyond_checkpoint(true);
        let builder = Log::builder(dir.path()).backend(backend).spare_segments(spares);
        let log = builder.retention(retention).durability(Durability::Queued).open().unwrap();
        std::thread::scope(|scope| {
            let writer =
                scope.spawn(|| (0..count).for_each(|_| _ = log.append([7; 1000]).unwrap()));
            poll_until(|| {
                let bytes = disk_bytes(dir.path());
                assert!(bytes <= LIMIT, "{bytes} bytes with {backend:?} and {spares} spares");
                writer.is_finished()
            });
        });
        log.flush().unwrap();
        let deadline = support::Deadline::start();
        // Retention may still free a segment while it is being read.
        let records = loop {
            deadline.check();
            match log.reader().and_then(|reader| reader.collect::<Result<Vec<_>, _>>()) {
                Err(Error::Truncated { .. }) => {}
                read => break read.unwrap(),
            }
        };
        // Each pause of the writer ends a batch, whose padding grows with the unit.
        let records_min = 400 * 4096 / support::unit_bytes(backend) as usize;
        assert!(records.len() > records_min, "the limit is mostly used for records");
        // The thread has ended and the lock is free when the last handle is dropped.
        drop(log);
        assert_eq!(Log::open(dir.path()).unwrap().durable_seq(), Seq::new(count));
    }
}

#[test]
fn the_checkpoint_and_a_consumer_keep_records_beyond_the_limit_and_block_no_append() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path(), Retention::new().bytes(LIMIT));
    let mut consumer = log.consumer("slow").unwrap();
    // The excess varies by a segment or two with the spare and the seal in progress. It is so far
    // above ten segments that only the checkpoint decides how many are to be freed.
    (0..35).for_each(|_| _ = log.append([7; 50_000]).unwrap());
    assert_eq!(log.apply_retention().unwrap().first_seq, Seq::FIRST);
    log.checkpoint(Seq::new(10), "").unwrap();
    assert_eq!(log.apply_retention().unwrap().held_segments, 10);
    let last = consumer.nth(34).unwrap().unwrap();
    consumer.commit(last.position()).unwrap();
    assert_eq!(log.apply_retention().unwrap().first_seq, Seq::new(11));
    log.checkpoint(Seq::new(35), "").unwrap();
    poll_until(|| disk_bytes(dir.path()) <= LIMIT);
}

#[test]
fn a_checkpoint_of_a_record_that_is_not_durable_advises_a_flush() {
    let dir = tempfile::tempdir().unwrap();
    let log = Log::builder(dir.path()).durability(Durability::Written).sync_after(None);
    let log = log.open().unwrap();
    let seq = log.append("one").unwrap();
    let refusal = log.checkpoint(seq, "").unwrap_err().to_string();
    assert!(refusal.contains("flush the log"), "{refusal}");
    log.flush().and(log.checkpoint(seq, "")).unwrap();
}

#[test]
fn a_consumer_is_placed_only_after_a_durable_record() {
    let dir = tempfile::tempdir().unwrap();
    let log = Log::builder(dir.path()).durability(Durability::Written).sync_after(None);
    let log = log.open().unwrap();
    let seq = log.append("one").unwrap();
    let options = ringwal::ConsumerOptions::new().start(seq.next());
    drop(log.consumers().open_with("late", options).unwrap());
    assert_eq!(log.durable_seq(), seq);
}

#[test]
fn an_idle_log_drops_its_records_by_the_times_of_their_batches() {
    let parent = tempfile::tempdir().unwrap();
    let (dir, hour) = (parent.path().join("log"), Duration::from_hours(1));
    let now = std::time::UNIX_EPOCH.elapsed().unwrap();
    let mut rebuild = Log::builder(&dir).segment_bytes(4096).rebuild(Seq::FIRST).unwrap();
    for hours in [5, 4, 2, 1] {
        rebuild.push((now - hours * hour).as_nanos() as u64, [[7; 4000]]).unwrap();
    }
    rebuild.finish().unwrap();
    let retention = Retention::new().beyond_checkpoint(true);
    assert_eq!(open(&dir, retention.age(3 * hour)).first_seq(), Seq::new(3));
    let log = open(&dir, retention.age(Duration::from_millis(100)));
    log.append("in the active segment").unwrap();
    poll_until(|| log.first_seq() == Seq::new(6));
    assert_eq!(log.append("the next record").unwrap(), Seq::new(6));
}

#[test]
fn without_recycling_no_file_keeps_an_expired_record() {
    let dir = tempfile::tempdir().unwrap();
    let builder = Log::builder(dir.path()).segment_bytes(support::sixteen_units());
    let builder = builder.retention(Retention::new().age(Duration::ZERO)).recycle_segments(0);
    let log = builder.open().unwrap();
    for _ in 0..3 {
        log.append("expired!".repeat(support::sixteen_units() as usize / 9)).unwrap();
    }
    log.rotate().and(log.checkpoint(log.durable_seq(), "")).unwrap();
    assert_eq!(log.apply_retention().unwrap().first_seq, Seq::new(4));
    for name in support::files(dir.path()) {
        // The open log may rename a spare, and on Windows nobody can read its lock.
        let bytes = std::fs::read(dir.path().join(&name)).unwrap_or_default();
        assert!(!bytes.windows(8).any(|it| it == b"expired!"), "{name}");
    }
}

#[test]
fn a_limit_that_cannot_be_honoured_is_refused_before_the_log_is_created() {
    let parent = tempfile::tempdir().unwrap();
    let builder = Log::builder(parent.path().join("log"));
    let of_a_store =
        builder.clone().kind(Some(Kind::Streams)).retention(Retention::new().bytes(LIMIT));
    for builder in [builder.retention(Retention::new().bytes(LIMIT - 1)), of_a_store] {
        assert!(matches!(builder.open(), Err(Error::Option { name: "retention", .. })));
    }
    assert!(support::files(parent.path()).is_empty());
}

#[test]
fn saved_tails_leave_most_of_the_byte_limit_to_the_records() {
    let dir = tempfile::tempdir().unwrap();
    let retention = Retention::new().bytes(LIMIT).refuse_when_full(true);
    drop(open(dir.path(), retention));
    let path = |time: u64| dir.path().join(format!("torn-{time:020}-{:020}.bin", 1));
    std::fs::write(path(1), vec![1; LIMIT as usize]).unwrap();
    std::fs::write(path(2), [1; 4096]).unwrap();
    let log = open(dir.path(), retention);
    assert_eq!(log.recovery().torn_tails, [path(2)]);
    log.append("there is space").unwrap();
}

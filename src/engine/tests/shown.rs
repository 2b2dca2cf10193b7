//! A writer shows its durable watermark while another process follows the log.

use std::fs;
use std::path::Path;
use std::time::Duration;

use crate::io::{Announcement, BackendKind, TailLocks};
use crate::shard::ShardId;
use crate::{Builder, ConsumerOptions, Durability, Log, Seq, Tail, TailFrom};

const FILE: &str = "state.durable";
/// A timeout that only a hung test reaches.
const LONG: Duration = Duration::from_secs(60);

/// A log whose last batch nothing else would prove.
fn builder(dir: &Path) -> Builder {
    Log::builder(dir).note_after(None).sync_after(None)
}

/// A tail that the writer takes for one of another process.
fn follow(dir: &Path, shard: ShardId) -> (Tail, Announcement) {
    let tail = builder(dir).shard(shard).tail(TailFrom::First).unwrap();
    (tail, TailLocks::of_another_process(dir).announce(shard, Seq::FIRST).unwrap())
}

fn next_seq(tail: &mut Tail, timeout: Duration) -> Option<Seq> {
    tail.next_timeout(timeout).unwrap().map(|record| record.seq())
}

#[test]
fn a_tail_gets_each_record_once_it_is_durable_without_a_write_of_state() {
    for backend in [BackendKind::Auto, BackendKind::Std] {
        for durability in [Durability::Synced, Durability::Written] {
            let dir = tempfile::tempdir().unwrap();
            let shard = ShardId::new(u16::from(durability == Durability::Written));
            let builder = builder(dir.path()).shard(shard).backend(backend);
            let log = builder.durability(durability).open().unwrap();
            let (mut tail, _announcement) = follow(dir.path(), shard);
            for round in 0..4 {
                let seq = log.at(Durability::Written).append("record").unwrap();
                assert_eq!(next_seq(&mut tail, Duration::ZERO), None, "{seq} is only written");
                log.flush().unwrap();
                assert_eq!(next_seq(&mut tail, LONG), Some(seq));
                if round == 1 {
                    log.rotate().unwrap();
                }
            }
            assert_eq!(log.metrics().notes, 0);
            log.close().unwrap();
            let names = fs::read_dir(dir.path()).unwrap().map(|it| it.unwrap().file_name());
            assert!(!names.into_iter().any(|it| it.to_string_lossy().ends_with(FILE)));
        }
    }
}

#[test]
fn a_log_that_no_other_process_follows_shows_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let log = Log::builder(dir.path()).note_after(Some(Duration::from_millis(10))).open().unwrap();
    let _of_another_shard =
        TailLocks::of_another_process(dir.path()).announce(ShardId::new(1), Seq::FIRST).unwrap();
    log.append("one").unwrap();
    // In each round, the thread shows the watermark before it stores it.
    spin_until!(log.metrics().notes > 0);
    assert!(!dir.path().join(FILE).try_exists().unwrap());
}

#[test]
fn a_removed_file_is_made_again() {
    let dir = tempfile::tempdir().unwrap();
    let log = builder(dir.path()).open().unwrap();
    let (mut tail, _announcement) = follow(dir.path(), ShardId::SINGLE);
    for _ in 0..2 {
        let seq = log.append("record").unwrap();
        assert_eq!(next_seq(&mut tail, LONG), Some(seq));
        let mut later = builder(dir.path()).tail(seq).unwrap();
        assert_eq!(next_seq(&mut later, LONG), Some(seq));
        fs::remove_file(dir.path().join(FILE)).unwrap();
    }
    assert_eq!(log.metrics().notes, 0);
}

#[test]
fn a_replica_shows_its_watermark_too() {
    let dir = tempfile::tempdir().unwrap();
    let copy = dir.path().join("copy");
    let log = Log::open(dir.path().join("log")).unwrap();
    let mut feed = log.consumers().feed("copy", ConsumerOptions::new(), None).unwrap();
    let mut replica = Log::builder(&copy).replica().unwrap();
    replica.create(log.consumers().identity().unwrap(), Seq::FIRST).unwrap();
    let (mut tail, _announcement) = follow(&copy, ShardId::SINGLE);
    for _ in 0..3 {
        let seq = log.append("record").unwrap();
        replica.append(&feed.next(LONG).unwrap().batches.unwrap()).unwrap();
        assert_eq!(next_seq(&mut tail, Duration::ZERO), None, "{seq} is only written");
        replica.sync().unwrap();
        assert_eq!(next_seq(&mut tail, Duration::ZERO), Some(seq));
    }
}

//! A cursor is placed only on a durable record, and a commit proves that its record was durable.

use ringwal::{Durability, RecoveryPolicy, Verdict, Witness};

use super::*;

#[test]
fn another_process_places_nothing_after_a_record_that_is_not_proven_durable() {
    let disk = SimDisk::new(1);
    append(&disk, 2);
    consume(&disk, NAME, 1, 1);
    let log = builder().disk(&disk).open().unwrap();
    let unsynced = log.at(Durability::Written).append("order").unwrap();
    let other = consumers(&disk);
    let options = ConsumerOptions::new().start(unsynced.next());
    let places: [&dyn Fn() -> Result<()>; 4] = [
        &|| other.reset(NAME, unsynced.next()).map(drop),
        &|| other.open_with("new", options).map(drop),
        &|| other.set("set", options),
        &|| other.bookmark_before(unsynced.next()).map(drop),
    ];
    let refusal = ConsumerError::NotDurable { seq: unsynced, durable_seq: unsynced.prev() };
    for place in places {
        assert_matches!(place(), Err(Error::Consumer(error)) if error == refusal);
    }
    assert_eq!((other.list().unwrap().len(), next_of(&disk, NAME).unwrap()), (1, 2));
    assert_eq!(other.bookmark_before(TailFrom::END).unwrap().position().seq(), unsynced.prev());

    let stored = other.position(unsynced).unwrap().unwrap();
    assert_eq!(other.open_after("sink", stored, options).unwrap().committed(), stored);
    log.close().unwrap();
    places.iter().for_each(|place| place().unwrap());
}

#[test]
fn a_placement_waits_for_the_proof_of_a_running_writer() {
    let dir = tempfile::tempdir().unwrap();
    let log = Log::open(dir.path()).unwrap();
    let seq = log.at(Durability::Written).append("order").unwrap();
    let other = Log::builder(dir.path()).consumers();
    let deadline = support::Deadline::start();
    // A busy machine can delay the writer beyond the wait.
    while let Err(error) = other.bookmark_before(seq.next()) {
        assert_matches!(error, Error::Consumer(ConsumerError::NotDurable { .. }));
        deadline.check();
    }
    assert_eq!(log.durable_seq(), seq);
}

const SEGMENT: &str = "s00003-wal-00000000000000000001.seg";

/// A log whose writer is killed after it has appended three records and called `last`.
fn killed(last: impl FnOnce(&Log, &SimDisk)) -> SimDisk {
    let disk = SimDisk::new(1);
    // `state` keeps the mark of a clean close until the next watermark.
    append(&disk, 0);
    let log = builder().disk(&disk).open().unwrap();
    for order in ["one", "two", "three"] {
        log.append(order).unwrap();
    }
    last(&log, &disk);
    disk.kill()
}

fn commit_all(log: &Log) {
    let mut consumer = log.consumer(NAME).unwrap();
    let last = consumer.by_ref().take(3).last().unwrap().unwrap();
    consumer.commit(last.position()).unwrap();
}

/// Overwrites the last record, or with `is_zeroed` its whole batch.
fn lose_last(disk: &SimDisk, is_zeroed: bool) {
    let bytes = disk.content(SEGMENT).unwrap();
    let at = bytes.windows(5).position(|it| it == b"three").unwrap();
    let batch = bytes[..at].windows(4).rposition(|it| it == b"RWAL").unwrap();
    let from = if is_zeroed { batch } else { at };
    disk.damage(SEGMENT, from as u64, &vec![0; at + 5 - from]);
}

#[test]
fn the_loss_of_a_committed_record_is_damage_with_three_exits() {
    let commits: [fn(&Log, &SimDisk); 3] = [
        |log, _| commit_all(log),
        |log, _| {
            drop(log.consumer(NAME).unwrap());
            let bookmark = log.consumers().bookmark_before(TailFrom::END).unwrap();
            log.consumer_after(NAME, bookmark).unwrap();
        },
        |log, _| {
            let mut feed = log.consumers().feed(NAME, ConsumerOptions::new(), None).unwrap();
            feed.next(Duration::ZERO).unwrap();
            feed.commit(feed.position()).unwrap();
        },
    ];
    let lost = Seq::new(3);
    for (commit, is_zeroed) in commits.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let disk = killed(commit);
        lose_last(&disk, is_zeroed);
        assert_eq!(builder().disk(&disk).verify().unwrap().rule, "R-C9");
        let Err(Error::Corrupt(damage)) = builder().disk(&disk).open() else { panic!("it opens") };
        assert_eq!((damage.first_seq, damage.last_seq), (lost, lost));
        assert_eq!(damage.witness, Witness::Consumer);
        assert_matches!(builder().disk(&disk).demote(), Err(Error::Corrupt(_)));
        assert_eq!(builder().disk(&disk).salvage().unwrap().lost[0].first_seq, lost);

        let tolerated = disk.fork();
        let tolerant = builder().recovery(RecoveryPolicy::TolerateTail);
        assert!(tolerant.disk(&tolerated).open().unwrap().recovery().tolerated.is_some());
        let [reset, removed] = [disk.fork(), disk.fork()];
        consumers(&reset).reset(NAME, lost).unwrap();
        consumers(&removed).remove(NAME).unwrap();
        for disk in [tolerated, reset, removed] {
            assert_eq!(builder().disk(&disk).open().unwrap().append("new").unwrap(), lost);
        }
    }
}

#[test]
fn a_cursor_that_was_only_placed_or_cannot_be_read_stops_no_open() {
    let places: [fn(&Log, &SimDisk); 5] = [
        |log, _| log.consumers().set(NAME, ConsumerOptions::new().start(TailFrom::END)).unwrap(),
        |log, _| {
            commit_all(log);
            log.consumers().reset(NAME, TailFrom::END).unwrap();
        },
        |log, _| {
            log.consumers().feed(NAME, ConsumerOptions::new(), None).unwrap();
            log.consumers().reset(NAME, TailFrom::END).unwrap();
        },
        |log, disk| {
            drop(log.consumer(NAME).unwrap());
            let unproven = log.consumers().position(Seq::new(3)).unwrap().unwrap();
            consumers(disk).open_after(NAME, unproven, ConsumerOptions::new()).unwrap();
        },
        |log, disk| {
            commit_all(log);
            [16, 4096 + 16].into_iter().for_each(|at| disk.damage(FILE, at, b"garbage"));
        },
    ];
    for place in places {
        let disk = killed(place);
        lose_last(&disk, false);
        assert_eq!(builder().disk(&disk).open().unwrap().recovery().verdict, Verdict::TornTail);
    }
}

#[test]
fn a_cursor_that_is_ahead_because_of_a_cut_or_a_restore_stops_no_open() {
    let cut = killed(|log, _| {
        commit_all(log);
        log.truncate_after(Seq::new(2)).unwrap();
    });
    let disk = SimDisk::new(1);
    let log = builder().disk(&disk).open().unwrap();
    log.append("one").unwrap();
    log.append("two").unwrap();
    let backup = backup_of(&disk);
    log.append("three").unwrap();
    commit_all(&log);
    for disk in [cut, restored(&disk.kill(), &backup)] {
        let log = builder().disk(&disk).open().unwrap();
        assert_matches!(log.consumer(NAME), Err(Error::Diverged { .. }));
        builder().disk(&disk.kill()).open().unwrap();
    }
}

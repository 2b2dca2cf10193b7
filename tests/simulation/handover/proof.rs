//! A cursor is placed only on a durable record.

use ringwal::Durability;

use super::*;

#[test]
fn another_process_places_nothing_after_a_record_that_is_not_proven_durable() {
    let disk = SimDisk::new(1);
    append(&disk, 2);
    consume(&disk, NAME, 1, 1);
    let log = builder().open_sim(&disk).unwrap();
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

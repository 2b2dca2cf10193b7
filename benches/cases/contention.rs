//! Small records from several threads, on a tmpfs, where the queue's lock is the limit.

use std::cell::Cell;

use ringwal::{Batch, Log};

use crate::records::{record, verify_and_free};
use crate::rounds::{Bound, Figure, Outcome, Setup, interleave, seconds};

/// The records of one slice fit in the two segments that a log recycles.
const RECORDS: u64 = 512_000;
const SLICES: u32 = 3;
const BATCH_RECORDS: u64 = 32;

type Submit = fn(&Log, u8, u64) -> ringwal::Result<()>;

fn one_by_one(log: &Log, thread: u8, records: u64) -> ringwal::Result<()> {
    (0..records).try_for_each(|nth| log.submit(record(thread, nth)).map(drop))
}

fn in_batches(log: &Log, thread: u8, records: u64) -> ringwal::Result<()> {
    let mut batch = Batch::new();
    for nth in 0..records {
        batch.push(record(thread, nth))?;
        if (nth + 1).is_multiple_of(BATCH_RECORDS) {
            drop(log.submit(&batch)?);
            batch.clear();
        }
    }
    Ok(())
}

pub(crate) fn contention(setup: &Setup) -> Outcome<Vec<Figure>> {
    let dir = tempfile::tempdir_in(&setup.tmpfs)
        .map_err(|error| format!("{error}; set RINGWAL_BENCH_TMPFS to a directory in memory"))?;
    let log = Log::open(dir.path())?;
    let verified = Cell::new(log.durable_seq());
    // Millions of records per second, until the last one is durable.
    let rate = |threads: u8, submit: Submit| {
        let (log, each, mut time) = (&log, RECORDS / u64::from(threads), 0.0);
        for _ in 0..SLICES {
            time += seconds(|| {
                std::thread::scope(|scope| {
                    let spawn = |thread| scope.spawn(move || submit(log, thread, each));
                    let all: Vec<_> = (0..threads).map(spawn).collect();
                    all.into_iter().try_for_each(|it| it.join().expect("no appender panics"))
                })?;
                Ok(log.flush().map(drop)?)
            })?;
            verified.set(verify_and_free(log, verified.get(), threads, each)?);
        }
        Ok(f64::from(SLICES) * RECORDS as f64 / time / 1e6)
    };
    rate(1, one_by_one)?;
    let [one, eight, batches] =
        interleave([&|_| rate(1, one_by_one), &|_| rate(8, one_by_one), &|_| rate(8, in_batches)])?;
    println!("submit from 1 thread: {:.2} million records/s", one.median());
    println!("submit from 8 threads: {} of one thread", eight.over(&one));
    println!("the same with {BATCH_RECORDS} records in a Batch: {}", batches.over(&one));
    let name = "submit from 8 threads, of one thread";
    Ok(vec![Figure::new(name, eight.over(&one).median(), Bound::Speed(0.69))])
}

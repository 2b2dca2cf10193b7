//! Stores with many keys and logs with many streams: how to fill them, and how to verify them.

pub(crate) mod memory;
pub(crate) mod pauses;

use std::ops::Range;

use ringwal::kv::{DataWal, WriteBatch};
use ringwal::streams::{StreamBatch, Streams};

use crate::records::{RECORD_BYTES, numbered};
use crate::rounds::Outcome;

const KEYS: [u64; 2] = [1_000_000, 10_000_000];
const STREAMS: [u64; 2] = [50_000, 500_000];
/// A round at the larger size takes a minute or more.
const ROUNDS: usize = 3;
const BATCH_RECORDS: u64 = 1000;

fn batches(count: u64) -> impl Iterator<Item = Range<u64>> {
    let firsts = (0..count).step_by(BATCH_RECORDS as usize);
    firsts.map(move |first| first..count.min(first + BATCH_RECORDS))
}

fn fill_store(store: &DataWal, keys: u64) -> Outcome<()> {
    for numbers in batches(keys) {
        let mut batch = WriteBatch::new();
        for number in numbers {
            batch.put(numbered::<16>(number), number.to_le_bytes())?;
        }
        store.write(&batch)?;
    }
    Ok(store.fsync()?)
}

fn verify_store(store: &DataWal, keys: u64) -> Outcome<()> {
    for number in 0..keys {
        let value = store.get(numbered::<16>(number))?;
        assert_eq!(value.as_deref(), Some(&number.to_le_bytes()[..]));
    }
    Ok(())
}

/// Appends one record to each stream.
fn fill_streams(streams: &Streams, count: u64) -> Outcome<()> {
    for numbers in batches(count) {
        let mut batch = StreamBatch::new();
        for number in numbers {
            batch.append(number, numbered::<RECORD_BYTES>(number))?;
        }
        streams.write(&batch)?;
    }
    Ok(())
}

fn verify_streams(streams: &Streams, count: u64) -> Outcome<()> {
    for number in 0..count {
        let stream = streams.find(number)?;
        assert_eq!(stream.range()?, 0..1);
        assert_eq!(stream.read(0)?.data(), numbered::<RECORD_BYTES>(number));
    }
    Ok(())
}

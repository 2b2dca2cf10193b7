//! The latency of a service during a whole background compaction of a store, and of streams.
//!
//! Most of the live data is never overwritten, and lies at the start of the log, so the compaction
//! copies all of it before it frees anything. Writes of 1 KiB arrive at random times, from just
//! before that compaction is due until it has ended. The log has default options, and every live
//! record is verified afterwards. `RINGWAL_BENCH_MBPS` sets the rate of the writes.

use std::cell::Cell;
use std::env;
use std::path::Path;
use std::time::{Duration, Instant};

use ringwal::Commit;
use ringwal::kv::{DataReader, DataWal, WriteBatch};
use ringwal::streams::{Stream, StreamBatch, Streams};

use crate::loads::appenders::paced_latencies;
use crate::loads::subject::Ticket;
use crate::records::numbered;
use crate::rounds::{Bound, Figure, Outcome, Samples, Setup};

const RECORD_BYTES: usize = 1024;
/// The rate of the writes in MB/s, and their goals at that rate on the cloud volume.
const RATE: f64 = 10.0;
const P99_MILLIS_MAX: f64 = 25.0;
const LONGEST_MILLIS_MAX: f64 = 100.0;

/// The keys that are overwritten, or the records that the busy stream keeps.
const HOT_RECORDS: u64 = 4096;
/// The garbage at the start, relative to the live data.
const GARBAGE: f64 = 0.6;
/// The writes continue for this long after the last cold record is freed.
const AFTERWARDS: Duration = Duration::from_secs(3);
const TIME_MAX: Duration = Duration::from_secs(600);

trait Compacting: Sized {
    const NAME: &str;

    fn open(dir: &Path) -> Outcome<Self>;
    /// Writes a record that stays live. They are numbered from 0.
    fn write_cold(&self, nth: u64) -> Outcome<Commit>;
    /// Writes a record that a later one makes garbage.
    fn write_hot(&self, nth: u64) -> Outcome<Commit>;
    fn first_seq(&self) -> Outcome<u64>;
    fn verify(self, dir: &Path, cold: u64, hot: u64) -> Outcome<()>;
}

pub(crate) fn compaction(setup: &Setup) -> Outcome<Vec<Figure>> {
    let rate = env::var("RINGWAL_BENCH_MBPS").map_or(Ok(RATE), |text| text.parse())?;
    let live_bytes = 4 * setup.log_bytes;
    println!("writes at {rate} MB/s during a compaction of {} MiB, in ms:", live_bytes >> 20);
    let cold = live_bytes / RECORD_BYTES as u64;
    let mut figures = measure::<DataWal>(setup, cold, rate)?;
    figures.extend(measure::<TwoStreams>(setup, cold, rate)?);
    // Other disks and rates have no goal.
    Ok(if setup.disk == "gp3" && rate == RATE { figures } else { Vec::new() })
}

fn measure<L: Compacting>(setup: &Setup, cold: u64, rate: f64) -> Outcome<Vec<Figure>> {
    let dir = setup.new_dir()?;
    let log = L::open(dir.path())?;
    for nth in 0..cold {
        drop(log.write_cold(nth)?);
    }
    let mut hot = (cold as f64 * GARBAGE) as u64;
    for nth in 0..hot - 1 {
        drop(log.write_hot(nth)?);
    }
    log.write_hot(hot - 1)?.wait()?;

    let start = Instant::now();
    let next_look = Cell::new(start);
    let freed_at = Cell::new(None);
    let is_over = || {
        let now = Instant::now();
        if freed_at.get().is_none() && now >= next_look.get() {
            next_look.set(now + Duration::from_secs(1));
            freed_at.set(log.first_seq().is_ok_and(|seq| seq > cold).then_some(now));
        }
        now >= freed_at.get().map_or(start + TIME_MAX, |at| at + AFTERWARDS)
    };
    let write = |_: &mut [u8]| {
        hot += 1;
        Ok(Ticket::Ringwal(log.write_hot(hot - 1)?))
    };
    let gap = Duration::from_secs_f64(RECORD_BYTES as f64 / (rate * 1e6));
    let latencies = paced_latencies(write, RECORD_BYTES, gap, 1, is_over)?;
    let seconds = freed_at.get().ok_or("the compaction has not ended")?.duration_since(start);
    log.verify(dir.path(), cold, hot)?;

    let millis = Samples(latencies.iter().map(|took| took.as_secs_f64() * 1e3).collect());
    let mean = millis.0.iter().sum::<f64>() / millis.0.len() as f64;
    let [p99, longest] = [0.99, 1.0].map(|share| millis.quantile(share));
    let name = L::NAME;
    println!("  {name:<8} mean {mean:7.1}  p99 {p99:7.1}  longest {longest:7.1}  in {seconds:.0?}");
    Ok(vec![
        Figure::new(format!("{name}: p99 in ms"), p99, Bound::AtMost(P99_MILLIS_MAX)),
        Figure::new(format!("{name}: longest in ms"), longest, Bound::AtMost(LONGEST_MILLIS_MAX)),
    ])
}

fn hot_key(nth: u64) -> [u8; 8] {
    (u64::MAX - nth % HOT_RECORDS).to_le_bytes()
}

fn put(store: &DataWal, key: [u8; 8], nth: u64) -> Outcome<Commit> {
    Ok(store.submit(WriteBatch::new().put(key, numbered::<RECORD_BYTES>(nth))?)?)
}

impl Compacting for DataWal {
    const NAME: &str = "a store";

    fn open(dir: &Path) -> Outcome<DataWal> {
        Ok(DataWal::open(dir)?)
    }

    fn write_cold(&self, nth: u64) -> Outcome<Commit> {
        put(self, nth.to_le_bytes(), nth)
    }

    fn write_hot(&self, nth: u64) -> Outcome<Commit> {
        put(self, hot_key(nth), nth)
    }

    fn first_seq(&self) -> Outcome<u64> {
        Ok(self.consumers().state()?.first_seq)
    }

    fn verify(self, dir: &Path, cold: u64, hot: u64) -> Outcome<()> {
        self.close()?;
        let store = DataReader::open(dir)?;
        let mut count = 0;
        for pair in store.iter() {
            let (key, value) = pair?;
            let key = u64::from_le_bytes(key[..].try_into()?);
            let last_write = || hot - 1 - (hot - 1 - (u64::MAX - key)) % HOT_RECORDS;
            let nth = if key < cold { key } else { last_write() };
            assert_eq!(value, numbered::<RECORD_BYTES>(nth));
            count += 1;
        }
        assert_eq!(count, cold + HOT_RECORDS);
        Ok(())
    }
}

/// As among Raft groups, one stream is truncated promptly, and another keeps its entries.
struct TwoStreams {
    all: Streams,
    cold: Stream,
    hot: Stream,
}

impl Compacting for TwoStreams {
    const NAME: &str = "streams";

    fn open(dir: &Path) -> Outcome<TwoStreams> {
        let all = Streams::open(dir)?;
        Ok(TwoStreams { cold: all.stream("cold")?, hot: all.stream("hot")?, all })
    }

    fn write_cold(&self, nth: u64) -> Outcome<Commit> {
        Ok(self.cold.submit(numbered::<RECORD_BYTES>(nth))?.1)
    }

    fn write_hot(&self, nth: u64) -> Outcome<Commit> {
        if nth.is_multiple_of(HOT_RECORDS) {
            let mut batch = StreamBatch::new();
            batch.truncate_before("hot", nth.saturating_sub(HOT_RECORDS))?;
            drop(self.all.submit(&batch)?);
        }
        Ok(self.hot.submit(numbered::<RECORD_BYTES>(nth))?.1)
    }

    fn first_seq(&self) -> Outcome<u64> {
        Ok(self.all.consumers().state()?.first_seq)
    }

    fn verify(self, dir: &Path, cold: u64, hot: u64) -> Outcome<()> {
        self.all.close()?;
        let log = TwoStreams::open(dir)?;
        assert_eq!((log.cold.range()?, log.hot.range()?.end), (0..cold, hot));
        for entry in log.cold.entries(..)?.chain(log.hot.entries(..)?) {
            let entry = entry?;
            assert_eq!(entry.data(), numbered::<RECORD_BYTES>(entry.index()));
        }
        Ok(log.all.close()?)
    }
}
